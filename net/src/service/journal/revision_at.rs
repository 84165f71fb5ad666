//! Finds the revision at a time, for `get --at` and `revert --at`.
//!
//! The times in the log decide, so all members give the same answer or none. The member's own journal is asked only
//! about revisions that have no time in the log: those from before state version 5, and compacted ones.

use std::time::Duration;

use holdfast_api::clock::time_text;
use holdfast_api::proto::etcdserverpb::ResponseHeader;
use holdfast_core::Status as Refusal;
use holdfast_core::internal::changes::{CLOCK_DIFFERENCE_MS_MAX, ChangesAnswer, ChangesQuery, TimeInLog};
use holdfast_core::internal::stamp::{Beginning, UnknownTime};
use tokio::time::{Instant, sleep};
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

use crate::core_handle::CoreHandle;
use crate::journal::{Journal, JournalRequest, Moment};
use crate::service::{ask_about_changes, refusal};

/// How long a request waits for a later time in the log. The command line's timeout is 5 s.
const PATIENCE: Duration = Duration::from_secs(3);

/// The pause between two looks at the log doubles between these limits.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A client's question for the revision at `unix_ms`.
pub(super) struct TimeQuestion<'a> {
    pub core_handle: &'a CoreHandle,
    pub metadata: MetadataMap,
    pub extensions: Extensions,
    pub unix_ms: i64,
}

impl TimeQuestion<'_> {
    /// `client_ms`: the time on the client's clock, or 0.
    pub async fn answer(
        &self,
        journal: &Journal,
        client_ms: i64,
    ) -> Result<(ResponseHeader, Moment), Status> {
        // This comes first, since it checks the caller's rights.
        let (header, first) = self.read_log().await?;

        let own_ms = self.core_handle.identity().wall.unix_ms();
        if client_ms > 0 && client_ms.abs_diff(own_ms) > CLOCK_DIFFERENCE_MS_MAX.unsigned_abs() {
            let (own, client) = (time_text(own_ms), time_text(client_ms));
            return Err(unknown(&format!(
                "the clock of this member shows {own}, that of the client {client}"
            )));
        }
        if self.unix_ms > own_ms.max(client_ms) {
            return Err(unknown(&format!(
                "{} is in the future of this member's clock",
                time_text(self.unix_ms)
            )));
        }

        let finding = self.wait_for_log(first, own_ms).await?;
        Ok((header, moment_of(&finding, journal, self.unix_ms, client_ms).await?))
    }

    async fn read_log(&self) -> Result<(ResponseHeader, TimeInLog), Status> {
        let query = ChangesQuery::RevisionAt { unix_ms: self.unix_ms };
        match ask_about_changes(self.core_handle, &self.metadata, &self.extensions, query).await? {
            (header, ChangesAnswer::RevisionAt(finding)) => Ok((header, finding)),
            _ => unreachable!("an answer has the kind of its query"),
        }
    }

    /// Asks until the log reaches beyond the time. Each question has the leader log its clock.
    async fn wait_for_log(&self, mut finding: TimeInLog, own_ms: i64) -> Result<TimeInLog, Status> {
        let core_handle = self.core_handle;
        let deadline = Instant::now() + PATIENCE;
        let mut pause = PAUSE_MIN;
        while !finding.is_final(self.unix_ms, own_ms) {
            let now = finding
                .now_ms
                .map_or_else(|| "has no time".to_owned(), |it| format!("ends at {}", time_text(it)));
            if !core_handle.is_leader_known() && !core_handle.wait_for_next_leader(PATIENCE).await {
                return Err(unknown(&format!("this member has no leader, and its log {now}")));
            }
            if Instant::now() >= deadline {
                return Err(unknown(&format!(
                    "the log of this member {now}, but its clock shows {}: it lags, or the leader's clock is wrong",
                    time_text(core_handle.identity().wall.unix_ms())
                )));
            }

            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            (_, finding) = self.read_log().await?;
        }
        Ok(finding)
    }
}

async fn moment_of(
    finding: &TimeInLog,
    journal: &Journal,
    unix_ms: i64,
    client_ms: i64,
) -> Result<Moment, Status> {
    let time = time_text(unix_ms);
    let ask_journal =
        || journal.request(|reply| JournalRequest::MomentAt { unix_ms, asked_ms: client_ms, reply });
    match finding.revision {
        Ok((revision, changed_ms)) => {
            Ok(Moment { unix_ms: changed_ms.unwrap_or(unix_ms), revision: revision.0 })
        }
        Err(UnknownTime::Compacted) => {
            let moment = ask_journal().await.and_then(Result::ok);
            let moment = moment.filter(|moment| moment.revision < finding.compacted.0);
            moment.ok_or_else(|| refusal(Refusal::Compacted))
        }
        Err(UnknownTime::BeforeFirst) => {
            let first = finding.beginning.map_or(i64::MAX, |beginning| beginning.revision.0);
            match ask_journal().await {
                Some(Ok(moment)) if moment.revision < first => Ok(moment),
                Some(Err(why)) if first > 2 => {
                    Err(unknown(&format!("{}; {why}", before_first(finding, &time))))
                }
                _ => Err(unknown(&before_first(finding, &time))),
            }
        }
        Err(UnknownTime::WrongClock | UnknownTime::NotReached) => Err(unknown(&format!(
            "the leader's clock was wrong or was set between the changes before and after {time}"
        ))),
    }
}

fn before_first(finding: &TimeInLog, time: &str) -> String {
    match finding.beginning {
        Some(Beginning { unix_ms, .. }) => {
            format!("the time in the log does not go back to {time}: it begins at {}", time_text(unix_ms))
        }
        None => "the log has no times until all members have started, and run a release that records them"
            .to_owned(),
    }
}

fn unknown(why: &str) -> Status {
    Status::out_of_range(format!("holdfast: {why}"))
}
