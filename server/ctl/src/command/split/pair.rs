//! Finds the two sides among endpoints and directories, and reads what differs between them.

use holdfast_api::proto::holdfast::v1::Stamp;
use holdfast_client::Client;
use tokio::join;

use super::accounts;
use super::comparison::Comparison;
use super::log::{Log, SideChange};
use super::origin::{OriginKind, SplitOrigin};
use super::running;
use super::source::{SideSource, SideStore};
use super::stopped::{self, StoppedSide};
use super::unread::{self, UnreadEndpoint};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::Exit;

pub enum FoundSides {
    /// The description of the only history.
    One(String),
    Two(Box<[SideSource; 2]>),
}

/// Two sides that have been compared.
pub struct Pair {
    pub sources: [SideSource; 2],
    pub logs: [Log; 2],
    pub comparison: Comparison,
    /// The time of the last change that both sides have.
    pub shared_ms: Option<i64>,
    pub origin: Option<SplitOrigin>,
}

/// Also returns the named endpoints that cannot be read.
/// Errors: there are more than two sides, or one of them refuses the user.
pub async fn find(
    parsed: &ParsedArgs,
    client: Option<Client>,
    directories: Vec<StoppedSide>,
) -> Result<(FoundSides, Vec<UnreadEndpoint>), Exit> {
    let timeouts = globals::timeouts(parsed);
    let stopped = stopped::sources(directories);
    let (mut sides, unread) = match &client {
        Some(client) => unread::histories(client, timeouts).await?,
        None => (Vec::new(), Vec::new()),
    };

    // A side that was only found in a list of members counts if the user has named no second one.
    if stopped.len() + sides.iter().filter(|side| side.is_given()).count() > 1 {
        sides.retain(|side| side.is_given());
    }
    let descriptions =
        sides.iter().map(|side| side.describe()).chain(stopped.iter().map(|it| it.description.clone()));
    match &descriptions.collect::<Vec<_>>()[..] {
        [only] => return Ok((FoundSides::One(only.clone()), unread)),
        [_, _] => {}
        all => {
            return Err(Exit::error(format!(
                "there are {} histories: {}; name the endpoints or directories of two at a time{}",
                all.len(),
                all.join("; "),
                unread::as_cause(&unread)
            )));
        }
    }

    let mut sources = Vec::new();
    if let Some(client) = &client {
        for side in &sides {
            sources.push(running::source(side, client, timeouts.call).await?);
        }
    }
    sources.extend(stopped);
    Ok((FoundSides::Two(sources.try_into().ok().expect("there are two descriptions")), unread))
}

#[derive(Debug, thiserror::Error)]
#[error(
    "Users and roles were not compared, which needs a leader on each side and the role root: {}.",
    .0.text.as_deref().unwrap_or_default()
)]
pub struct AccountsUnknown(Exit);

impl Pair {
    pub async fn compare(sources: [SideSource; 2]) -> Result<Pair, Exit> {
        // One after the other, since the work for one side would use up the timeouts of the other's requests.
        let logs = [sources[0].log().await?, sources[1].log().await?];
        let mut comparison = Comparison::of(&logs, i64::MAX);
        if let Some(first) = first_made_twice(&sources, logs[0].until(comparison.shared_revision)).await {
            comparison = Comparison::of(&logs, first - 1);
        }

        // A restored side has no stamps from before its backup.
        let mut shared_ms = None;
        for (source, log) in sources.iter().zip(&logs) {
            let last: Vec<&SideChange> = log.until(comparison.shared_revision).last().into_iter().collect();
            let stamps = source.stamps(&last).await.unwrap_or_default();
            shared_ms = shared_ms.max(stamps.first().map(|stamp| stamp.unix_ms).filter(|ms| *ms != 0));
        }

        let origin = SplitOrigin::find(&sources, shared_ms);
        let mut pair = Pair { sources, logs, comparison, shared_ms, origin };
        if pair.lagging_side().is_none() {
            pair.settle_doubts(0).await;
            pair.settle_doubts(1).await;
        }
        Ok(pair)
    }

    /// A key that a side has created after the start of the split is its own, whatever a compaction hides.
    async fn settle_doubts(&mut self, side: usize) {
        let Some(origin) = &self.origin else { return };
        let comparison = &self.comparison;
        let doubtful = comparison.differences.iter().filter(|it| comparison.is_in_doubt(it, side));
        let doubtful: Vec<&SideChange> = doubtful.filter_map(|it| it.last[side].as_ref()).collect();

        // Without stamps, the doubts remain.
        let stamps = self.sources[side].stamps(&doubtful).await.unwrap_or_default();
        let is_later = |(_, stamp): &(&&SideChange, &Stamp)| stamp.unix_ms >= origin.at_ms;
        let first_own =
            doubtful.iter().zip(&stamps).filter(is_later).map(|(change, _)| change.revision).min();

        let Some(first_own) = first_own else { return };
        self.comparison.first_own[side] = self.comparison.first_own[side].min(first_own);
        for difference in &mut self.comparison.differences {
            let put = difference.last[side].as_ref().and_then(|change| change.put);
            difference.is_doubtful &= put.is_none_or(|put| put.create_revision < first_own);
        }
    }

    /// Describes the two sources as one history, unless they are two sides.
    pub fn one_history(&self) -> Option<String> {
        let side = self.lagging_side()?;
        let [behind, ahead] = [side, 1 - side].map(|side| &self.sources[side].description);
        let reservation =
            if self.comparison.is_exact { "" } else { ", as far as a compaction lets that be seen" };
        Some(format!("{ahead}, and {behind}, which only lags{reservation}"))
    }

    /// The side that may only be a stopped member of the other one, since nothing shows a write or a start of its own.
    fn lagging_side(&self) -> Option<usize> {
        (0..2).find(|&side| {
            let [own, other] = [side, 1 - side].map(|side| &self.sources[side]);
            let shared_count = own.member_ids().iter().filter(|id| other.member_ids().contains(id)).count();
            let is_member = own.cluster_id == other.cluster_id && shared_count > 1;

            // The first start of a member that has founded or joined the cluster looks like the start of a side.
            let has_left = self.origin.as_ref().is_some_and(|origin| match origin.kind {
                OriginKind::Forced => true,
                OriginKind::Restored => origin.side != side,
                OriginKind::Empty => false,
            });
            let has_own_writes = self.comparison.first_own[side] <= own.revision;
            let is_behind = matches!(own.store, SideStore::Stopped(_)) && own.revision <= other.revision;
            is_member && is_behind && !has_left && !has_own_writes
        })
    }

    /// A sentence for each difference of users and roles. `names`: what the sides are called.
    pub async fn account_differences(&self, names: [&str; 2]) -> Result<Vec<String>, AccountsUnknown> {
        let (first, second) = join!(self.sources[0].accounts(), self.sources[1].accounts());
        Ok(accounts::differences(&[first.map_err(AccountsUnknown)?, second.map_err(AccountsUnknown)?], names))
    }

    /// Sentences about what the comparison may lack.
    pub fn doubts(&self) -> Vec<String> {
        let compacted = (!self.comparison.is_exact).then(|| {
            "A compaction has removed the changes around the fork, so the keys were compared. Writes that were \
             overwritten or deleted before it are missing, and some listed ones may be from before the fork."
                .to_owned()
        });
        compacted.into_iter().chain(self.sources.iter().flat_map(|source| source.doubts.clone())).collect()
    }
}

/// The first revision among some equal changes that each side has made by itself, as different stamps show.
async fn first_made_twice(sources: &[SideSource; 2], equal: &[SideChange]) -> Option<i64> {
    let is_made_twice = async |change: &SideChange| {
        let mut recorded = Vec::new();
        for source in sources {
            let stamps = source.stamps(&[change]).await.unwrap_or_default();
            recorded.extend(stamps.into_iter().filter(|stamp| stamp.unix_ms != 0));
        }
        matches!(&recorded[..], [one, other] if one.unix_ms != other.unix_ms)
    };
    if !is_made_twice(equal.last()?).await {
        return None;
    }

    let (mut low, mut high) = (0, equal.len() - 1);
    while low < high {
        let middle = low.midpoint(high);
        if is_made_twice(&equal[middle]).await {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Some(equal[high].revision)
}
