//! The data directories of stopped members, which holdfastutl has read.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use holdfast_api::proto::holdfast::v1::stamp::Lack;
use holdfast_api::proto::holdfast::v1::{Author, Stamp, author};
use holdfast_core::base::{KeyRange, KeyValue, Revision};
use holdfast_core::internal::changes::{NoStamp, stamp_of};
use holdfast_core::internal::stamp::Cause;
use holdfast_core::internal::state::State;
use holdfast_core::storage::wal::Identity;
use holdfast_incident::Timeline;

use super::log::SideChange;
use super::source::{SideSource, SideStore};
use crate::screen::plain;

/// The data of a stopped member.
pub struct StoppedSide {
    pub path: String,
    pub owner: Identity,
    pub state: State,
    /// Later changes in `state` do not count.
    pub revision: i64,
    pub timeline: Option<Timeline>,
    /// Sentences about what may be missing or wrong in its data.
    pub doubts: Vec<String>,
}

/// Sorts directories into sides. Each side is read from the one with the most changes.
pub(super) fn sources(mut directories: Vec<StoppedSide>) -> Vec<SideSource> {
    directories.sort_by_key(|directory| Reverse(directory.revision));
    let mut sides: Vec<Vec<StoppedSide>> = Vec::new();
    for directory in directories {
        match sides.iter_mut().find(|side| side.iter().all(|other| directory.follows(other))) {
            Some(side) => side.push(directory),
            None => sides.push(vec![directory]),
        }
    }

    sides.sort_by(|one, other| one[0].path.cmp(&other[0].path));
    sides.into_iter().map(source).collect()
}

fn source(mut side: Vec<StoppedSide>) -> SideSource {
    let places: Vec<String> = side.iter().map(|directory| directory.path.clone()).collect();
    let timelines = side.iter_mut().filter_map(|directory| directory.timeline.take()).collect();
    let mut newest = side.swap_remove(0);

    let mut doubts = std::mem::take(&mut newest.doubts);
    let names = plain(places.join(", ").as_bytes());
    if places.len() * 2 <= newest.state.members.voters().count() {
        doubts.push(format!(
            "Other members on the side of {names} may have later writes. Name their directories too."
        ));
    }

    let cluster_id = newest.owner.cluster_id.0;
    SideSource {
        description: format!("{names} (cluster {cluster_id:x}, stopped, revision {})", newest.revision),
        places,
        cluster_id,
        members: newest.members(),
        revision: newest.revision,
        timelines,
        doubts,
        store: SideStore::Stopped(Box::new(newest)),
    }
}

impl StoppedSide {
    fn members(&self) -> Vec<(u64, String)> {
        self.state.members.iter().map(|member| (member.id.0, member.name.clone())).collect()
    }

    /// Whether this is another member of the cluster of `newer`, and has nothing which that lacks.
    fn follows(&self, newer: &StoppedSide) -> bool {
        let last_changes = |directory: &StoppedSide| -> Vec<SideChange> {
            let records = directory.state.kv.history(self.revision, 0);
            records.take_while(|it| it.main == self.revision).map(|it| SideChange::of(&it.to_kv())).collect()
        };
        let is_compacted = |directory: &StoppedSide| directory.state.kv.compact_revision() >= self.revision;
        let lists =
            |one: &StoppedSide, other: &StoppedSide| one.state.members.get(other.owner.member_id).is_some();

        self.owner.cluster_id == newer.owner.cluster_id
            && self.owner.member_id != newer.owner.member_id
            && lists(self, newer)
            && lists(newer, self)
            && (is_compacted(self) || is_compacted(newer) || last_changes(self) == last_changes(newer))
    }

    /// Visits the puts that a compaction has kept, and the later changes. Returns the compact revision.
    pub(super) fn visit_log(&self, visit: &mut dyn FnMut(&KeyValue)) -> i64 {
        let compacted = self.state.kv.compact_revision().max(0);
        if compacted > 0 {
            self.visit_keys(compacted, visit);
        }

        let records =
            self.state.kv.history(compacted + 1, 0).take_while(|record| record.main <= self.revision);
        // The mark that etcd's `--bump-revision` leaves has no key.
        records.filter(|record| !record.key.is_empty()).for_each(|record| visit(&record.to_kv()));
        compacted
    }

    pub(super) fn visit_keys(&self, revision: i64, visit: &mut dyn FnMut(&KeyValue)) {
        let mut from = None;
        loop {
            let mut work = u32::MAX;
            from = self.state.kv.scan(&KeyRange::all(), revision, from.as_ref(), &mut work, &mut |record| {
                visit(&record.to_kv());
                ControlFlow::Continue(())
            });
            if from.is_none() {
                return;
            }
        }
    }

    pub(super) fn stamp(&self, change: &SideChange) -> Stamp {
        let stamp = match stamp_of(&self.state, &change.key, Revision(change.revision)) {
            Ok(stamp) => stamp,
            Err(NoStamp::NotRecorded) => return Stamp { lack: Lack::NotRecorded.into(), ..Stamp::default() },
            Err(NoStamp::NoSuchChange) => return Stamp { lack: Lack::Compacted.into(), ..Stamp::default() },
        };

        let (cause, lease) = match stamp.author.cause {
            Cause::Request => (author::Cause::Request, 0),
            Cause::Revocation(lease) => (author::Cause::Revocation, lease.0),
            Cause::Expiry(lease) => (author::Cause::Expiry, lease.0),
        };
        let client = stamp.author.client;
        let address = client.address.map(|address| address.to_string()).unwrap_or_default();
        let author = Author { cause: cause.into(), user: client.user, address, lease };
        let lack = if stamp.unix_ms.is_some() { Lack::None } else { Lack::WrongClock };
        Stamp { unix_ms: stamp.unix_ms.unwrap_or(0), lack: lack.into(), author: Some(author) }
    }
}
