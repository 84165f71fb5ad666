//! Clusters that move from etcd, one member at a time.
//!
//! A member that runs etcd is a node that logs its commands as etcd's, and so may lead anyone and applies every repeat.
//! It keeps running after the takeover, which is harder for the others than being dismissed.

use std::collections::VecDeque;

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{EtcdDifference, Input};
use holdfast_core::internal::apply::Applier;
use holdfast_core::internal::backup::{Backup, Restore};
use holdfast_core::internal::etcd_peer::{may_come_from_etcd, may_reach_etcd};
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::peer::PeerMessage;
use holdfast_core::storage::checkpoint::Checkpoints;
use holdfast_core::storage::recover::Found;
use holdfast_core::storage::wal::segment::DIR as LOG;
use holdfast_core::storage::wal::{Entry, HardState, Identity, Layout, LogResume};

use super::World;
use super::boot::recover_disk;
use super::disasters::with_history;
use super::machines::machine::Directory;
use super::machines::storage::Append;
use super::network::MessageInFlight;
use crate::checks::cluster::takeover::check_passed;
use crate::disk::{DiskFaults, SimDisk};
use crate::marks::Mark;
use crate::record::Class;
use crate::rng::derive;

/// What the directory of an etcd contains.
struct EtcdFiles {
    identity: Identity,
    database: State,
    hard: HardState,
    tail: Vec<Entry>,
}

impl World {
    /// Whether the programs that have sent and received a message can exchange it.
    pub(super) fn is_understood(&mut self, sent: &MessageInFlight) -> bool {
        let [from_etcd, to_etcd] =
            [sent.from, sent.to].map(|m| self.machines[m].etcd.has_run_at(sent.sent_ns));
        let receiver = &mut self.machines[sent.to].etcd;
        if to_etcd && !receiver.has_run_at(self.env.clock.now_ns) {
            return false;
        }
        // etcd relies on TCP, which delivers no message twice.
        if let (true, PeerMessage::Forward { commands }) = (to_etcd, &sent.message)
            && !receiver.forwards.insert((sent.sent_ns, commands[0].bytes().clone()))
        {
            return false;
        }
        let is_passed = match (from_etcd, to_etcd) {
            (true, false) => may_come_from_etcd(&sent.message),
            (false, true) => may_reach_etcd(&sent.message),
            _ => return true,
        };
        check_passed(&mut self.env, &sent.message, to_etcd, is_passed);
        is_passed
    }

    /// Sometimes tells a new process that it differs from etcd, as the server does after a comparison.
    pub(super) fn compare_with_etcd(&mut self, m: usize) {
        let node = &self.machines[m].process.as_ref().expect("it has just started").node;
        if node.state().follows_etcd()
            && !self.env.plan.member(m).runs_etcd
            && let Some(mut rng) =
                self.env.draw_irregularity(m, b"difference", self.env.plan.settings.differs_from_etcd)
        {
            self.env.marks.hit(Mark::DiffersFromEtcd);
            self.set_etcd_difference(m, Some(*rng.pick(&[EtcdDifference::Members, EtcdDifference::Data])));
        }
    }

    pub(crate) fn set_etcd_difference(&mut self, m: usize, difference: Option<EtcdDifference>) {
        if let Some(process) = &mut self.machines[m].process {
            process.inbox.news.push(Input::ComparedWithEtcd(difference));
            self.checks.runs[m].etcd_difference = difference;
        }
    }

    /// Before a start: converts the directory if the member's previous program was etcd, and the next one is not.
    pub(super) fn convert_directory(&mut self, m: usize) {
        let now_ns = self.env.clock.now_ns;
        let etcd = &mut self.machines[m].etcd;
        if self.env.plan.member(m).runs_etcd {
            etcd.until_ns = Some(u64::MAX);
        } else if etcd.until_ns == Some(u64::MAX) {
            etcd.until_ns = Some(now_ns);
            if let Some(files) = self.read_etcd_files(m) {
                self.replace_files(m, files);
            }
        }
    }

    /// The database ends at a random committed entry. `None`: it has no command yet, so the files stay as they are,
    /// like those of a member that has received etcd's log from its beginning.
    fn read_etcd_files(&mut self, m: usize) -> Option<EtcdFiles> {
        let found = recover_disk(&self.machines[m].disk, STATE_VERSION).ok()?.found?;
        self.checks.logs[m].restart(Some(&found)).ok()?;
        let Found { identity, checkpoint, log, .. } = found;
        let mut database = checkpoint.map_or_else(State::new, |(state, ..)| state);
        let mut hard = HardState { commit: log.hard.commit.max(database.applied), ..log.hard };
        if database.applied_term > hard.term {
            (hard.term, hard.vote) = (database.applied_term, MemberId(0));
        }
        let mut tail = log.after_checkpoint(database.applied, database.applied_term)?;
        let committed = hard.commit.0.min(self.env.history.log.len() as u64) - database.applied.0;
        let count = self.env.random.rng_for("database of etcd", m as u64, 0).between(0, committed);
        let mut applied: VecDeque<_> = tail.drain(..count as usize).map(Into::into).collect();
        let mut applier = Applier::new(STATE_VERSION);
        while applier.step(&mut database, &mut applied, &mut u32::MAX.clone()).ok()?.is_some() {}
        database.follows_etcd().then_some(EtcdFiles { identity, database, hard, tail })
    }

    fn replace_files(&mut self, m: usize, EtcdFiles { identity, database, hard, tail }: EtcdFiles) {
        self.env.marks.hit_if(
            Mark::UncommittedEntriesConverted,
            tail.last().is_some_and(|last| last.index > hard.commit),
        );
        let has_leases = database.leases.iter(None).next().is_some();
        self.env.marks.hit_if(Mark::UsersAndLeasesConverted, database.auth.is_enabled() && has_leases);
        self.env.log(Some(m), Class::Disk, |names| {
            format!("{m} converts the database of etcd at entry {}", database.applied, m = names.of(m))
        });
        self.write_directory(m, identity, &converted(&database), hard, tail);
        self.checks.logs[m].on_copied();
    }

    /// Writes a new directory with the code that the server uses. Real processes test a crash in between.
    pub(super) fn write_directory(
        &mut self,
        m: usize,
        identity: Identity,
        state: &State,
        hard: HardState,
        tail: Vec<Entry>,
    ) {
        let mut checkpoints = Checkpoints::new(Vec::new(), Vec::new());
        let mut encoder = StateEncoder::begin(state, identity);
        let mut ops = Vec::new();
        while !encoder.is_finished() {
            ops.extend(checkpoints.plan(encoder.next_step(&state.kv, 64 << 10)));
        }
        let seed = derive(derive(self.env.plan.seed, m as u64), self.env.clock.now_ns);
        ops.extend(
            Layout::new(identity, self.env.plan.member(m).layout, LogResume::default())
                .begin_with(hard, tail, seed),
        );
        let mut disk = SimDisk::new(seed, DiskFaults::default());
        for op in &ops {
            let performed = disk.begin(op).and_then(|flush| flush.map_or(Ok(()), |flush| disk.end(flush)));
            performed.expect("this disk has no faults");
        }
        let machine = &mut self.machines[m];
        machine.disk.take_files_of(disk);
        let segment = machine.disk.list(LOG).into_iter().rfind(|name| name.ends_with(".wal"));
        let last_append = Append { file: segment.expect("the log was just written"), ..Append::default() };
        machine.directory = Directory { has_received: true, last_append, ..Directory::default() };
    }
}

/// Passes a state through what etcd's database contains of it.
fn converted(database: &State) -> State {
    let restore = Restore::from_etcd(Backup::of(database), database.versions.cluster);
    with_history(restore.expect("the state is valid"), database).finish()
}
