//! Finds the revision at a time, for `get --at` and `revert --at`.
//!
//! The times in the log decide, so all members give the same answer or none. The member's own journal is asked only
//! about revisions that have no time in the log: those from before state version 5, and compacted ones.

use std::time::Duration;

use holdfast_api::clock::time_text;
use holdfast_core::base::Revision;
use holdfast_core::changes;
use holdfast_core::stamp::{Beginning, UnknownTime};
use holdfast_core::state::{STAMPS_SINCE, State};
use holdfast_core::status::Status as Refusal;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::core_handle::CoreHandle;
use crate::journal::{Journal, JournalRequest, Moment};
use crate::service::{read_state, refusal};

/// If two clocks differ by more, one of them is wrong.
const CLOCK_DIFFERENCE_MS_MAX: i64 = 60_000;

/// How long a request waits for a later time in the log. The command line's timeout is 5 s.
const PATIENCE: Duration = Duration::from_secs(3);

/// The pause between two looks at the log doubles between these limits.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// What the log says about a time.
struct Finding {
    moment: Result<Moment, UnknownTime>,
    now_ms: Option<i64>,
    beginning: Option<Beginning>,
    compacted: Revision,
    has_stamps: bool,
}

impl Finding {
    fn of(state: &State, unix_ms: i64) -> Finding {
        let clock = &state.kv.stamps.clock;
        let moment = changes::revision_at(state, unix_ms).map(|revision| {
            let stamp = changes::stamp_of_revision(state, revision);
            Moment { unix_ms: stamp.and_then(|stamp| stamp.unix_ms).unwrap_or(unix_ms), revision: revision.0 }
        });

        Finding {
            moment,
            now_ms: clock.now_ms(),
            beginning: clock.beginning(),
            compacted: Revision(state.kv.compact_revision()),
            has_stamps: state.version >= STAMPS_SINCE,
        }
    }

    /// Whether the answer needs no newer reading of the leader's clock. One that was ahead may have been set since.
    fn is_final(&self, unix_ms: i64, true_ms: i64) -> bool {
        let is_plausible = |now_ms| unix_ms < now_ms && now_ms <= true_ms + CLOCK_DIFFERENCE_MS_MAX;
        !self.has_stamps || self.now_ms.is_some_and(is_plausible)
    }
}

/// `client_ms`: the time on the client's clock, or 0.
pub(super) async fn find(
    core_handle: &CoreHandle,
    journal: &Journal,
    unix_ms: i64,
    client_ms: i64,
) -> Result<Moment, Status> {
    let time = time_text(unix_ms);
    let own_ms = core_handle.identity().wall.unix_ms();
    if client_ms > 0 && client_ms.abs_diff(own_ms) > CLOCK_DIFFERENCE_MS_MAX.unsigned_abs() {
        let (own, client) = (time_text(own_ms), time_text(client_ms));
        return Err(unknown(&format!("the clock of this member shows {own}, that of the client {client}")));
    }
    if unix_ms > own_ms.max(client_ms) {
        return Err(unknown(&format!("{time} is in the future of this member's clock")));
    }

    let finding = read_log(core_handle, unix_ms, own_ms).await?;
    let ask_journal =
        || journal.request(|reply| JournalRequest::MomentAt { unix_ms, asked_ms: client_ms, reply });
    match finding.moment {
        Ok(moment) => Ok(moment),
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
                    Err(unknown(&format!("{}; {why}", before_first(&finding, &time))))
                }
                _ => Err(unknown(&before_first(&finding, &time))),
            }
        }
        Err(UnknownTime::WrongClock | UnknownTime::NotReached) => Err(unknown(&format!(
            "the leader's clock was wrong or was set between the changes before and after {time}"
        ))),
    }
}

/// Has the leader log its time, until the log reaches beyond `unix_ms`.
async fn read_log(core_handle: &CoreHandle, unix_ms: i64, own_ms: i64) -> Result<Finding, Status> {
    let deadline = Instant::now() + PATIENCE;
    let mut pause = PAUSE_MIN;
    loop {
        let finding = read_state(core_handle, move |state| Finding::of(state, unix_ms)).await?;
        if finding.is_final(unix_ms, own_ms) {
            return Ok(finding);
        }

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

        core_handle.want_time();
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

fn before_first(finding: &Finding, time: &str) -> String {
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
