//! The start of a member with which one side has left the other, as the timelines show it.

use holdfast_incident::words::{date_and_time, printable};
use holdfast_incident::{Event, Timeline, TimelineEntry};

use super::source::SideSource;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginKind {
    Forced,
    Restored,
    Empty,
}

pub struct SplitOrigin {
    pub side: usize,
    pub kind: OriginKind,
    pub member: String,
    pub at_ms: i64,
}

impl OriginKind {
    pub fn name(self) -> &'static str {
        match self {
            OriginKind::Forced => "forced",
            OriginKind::Restored => "restored",
            OriginKind::Empty => "new_start",
        }
    }
}

impl SplitOrigin {
    /// `shared_ms`: the time of the last change that both sides have, if that is known.
    pub fn find(sources: &[SideSource; 2], shared_ms: Option<i64>) -> Option<SplitOrigin> {
        let mut candidates = Vec::new();
        for (side, source) in sources.iter().enumerate() {
            let others = &sources[1 - side].timelines;
            let forced = starts(side, &source.timelines).filter(|start| start.kind == OriginKind::Forced);
            // A copy of a directory has the timeline of its original.
            let is_own = |start: &SplitOrigin| !starts(side, others).any(|it| it.is_same_as(start));
            candidates.extend(forced.filter(is_own));

            let is_later = |begin: &SplitOrigin| match first_start(side, others) {
                Some(other) => other.at_ms < begin.at_ms && !other.is_same_as(begin),
                None => shared_ms.is_some() || !others.is_empty(),
            };
            candidates.extend(first_start(side, &source.timelines).filter(is_later));
        }

        // A member that has joined later begins with older data too, so a forced start is the better explanation.
        candidates
            .retain(|start| shared_ms.is_none_or(|shared_ms| start.at_ms + CLOCKS_APART_MS_MAX >= shared_ms));
        candidates.into_iter().max_by_key(|start| (start.kind == OriginKind::Forced, start.at_ms))
    }

    fn is_same_as(&self, other: &SplitOrigin) -> bool {
        self.kind == other.kind && self.member == other.member && self.at_ms == other.at_ms
    }

    /// `side`: what its side is called.
    pub fn sentence(&self, side: &str) -> String {
        let how = match self.kind {
            OriginKind::Forced => "with --force-new-cluster",
            OriginKind::Restored => "with older data, as after the restore of a backup",
            OriginKind::Empty => "as a new cluster, with an empty directory",
        };
        format!(
            "{} was started {how} at {}. That began {side}.",
            printable(&self.member),
            date_and_time(self.at_ms)
        )
    }
}

/// Stamps have the time of a leader, and timelines that of the reader or of a stopped member.
const CLOCKS_APART_MS_MAX: i64 = 5000;

/// The starts that are forced, or the first ones of their members.
fn starts(side: usize, timelines: &[Timeline]) -> impl Iterator<Item = SplitOrigin> {
    let entries = timelines.iter().flat_map(|timeline| timeline.entries.iter().enumerate());
    entries.filter_map(move |(index, entry)| start(side, entry, index == 0))
}

fn start(side: usize, entry: &TimelineEntry, is_first: bool) -> Option<SplitOrigin> {
    let Event::Started(run) = &entry.event else { return None };
    let kind = match run.founds_cluster {
        _ if run.is_forced => OriginKind::Forced,
        Some(true) if is_first => OriginKind::Empty,
        Some(false) if is_first => OriginKind::Restored,
        _ => return None,
    };
    Some(SplitOrigin { side, kind, member: run.name.clone(), at_ms: entry.at_ms })
}

/// The oldest start of a side. `None`: no timeline has all its entries.
fn first_start(side: usize, timelines: &[Timeline]) -> Option<SplitOrigin> {
    let has_dropped = |timeline: &Timeline| {
        timeline.entries.iter().any(|entry| entry.event == Event::Dropped { of_leases: false })
    };
    let oldest = timelines
        .iter()
        .filter_map(|it| Some((it.entries.first()?, it)))
        .min_by_key(|(first, _)| first.at_ms);
    let (first, _) = oldest.filter(|(_, timeline)| !has_dropped(timeline))?;
    start(side, first, true)
}
