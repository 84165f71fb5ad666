//! The end of every small world: without clients and faults, nothing is left over, and each member has stored what it
//! believes that it has stored.

use holdfast_core::Request;
use holdfast_core::base::{LogIndex, Lsn};
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::RangeRequest;
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_core::storage::ledger::Ledger;
use holdfast_core::storage::recover::Found;

use super::calls::{NEVER, bytes, end_of};
use super::cluster::{Cluster, LEDGER_NS, RECOVERY_NS};
use super::watchers::WatcherState;
use super::{Outcome, require};
use crate::plan::SECOND;
use crate::record::Class;
use crate::world::World;
use crate::world::boot::recover_disk;

impl Cluster {
    pub(super) fn come_to_rest(&mut self) -> Outcome {
        let env = &mut self.world.env;
        env.history.recovery_since = env.moment();
        env.log(None, Class::Phase, |_| "recovery".to_owned());
        self.load.interval_ns = None;
        self.heal();
        self.settle("a cluster without faults")?;

        self.dismiss_clients()?;
        self.catch_up()?;
        self.read_everything()?;
        self.audit()?;
        self.await_same_entry()?;
        self.check_times()?;

        (0..self.watchers.len()).for_each(|number| self.close_watcher(number));
        self.running().try_for_each(|m| self.check_account_is_empty(m))?;
        self.await_empty_hands()?;
        self.check_ledgers()?;
        self.running().try_for_each(|m| self.check_stored(m))?;
        self.check_members()?;
        self.restart_all()?;
        self.check_members()
    }

    /// The checks with which the full mix ends.
    fn check_members(&mut self) -> Outcome {
        self.await_same_entry()?;
        let World { env, machines, checks, .. } = &mut self.world;
        if !checks.have_ended {
            checks.check_members_at_rest(env, machines);
            checks.check_log_matching(env, machines);
            checks.check_version(env, machines);
        }
        self.follow_world()
    }

    /// Waits for the open calls, and ends the clients that do not read.
    fn dismiss_clients(&mut self) -> Outcome {
        for number in 0..self.watchers.len() {
            let watcher = &self.watchers[number];
            if watcher.reading_ns == NEVER || watcher.state == WatcherState::Canceled {
                self.close_watcher(number);
            }
        }
        for number in 0..self.calls.list.len() {
            self.set_reading_ns(number, 0);
            self.release_response(number);
        }

        let open: Vec<usize> =
            (0..self.calls.list.len()).filter(|it| self.calls.list[*it].is_open()).collect();
        open.into_iter().try_for_each(|number| self.await_reply(number).map(drop))
    }

    /// Waits until all members and their watchers have all that the leader has.
    fn catch_up(&mut self) -> Outcome {
        let leader = self.settle("a cluster without clients")?;
        let last_index = self.node(leader).gauges().last_index;

        for m in self.running() {
            let has_caught_up = |cluster: &Cluster| {
                let node = cluster.node(m);
                node.gauges().applied >= last_index && node.watch_counts().2 == 0
            };
            let has_caught_up = self.pass_until(RECOVERY_NS, has_caught_up)?;
            let applied = self.node(m).gauges().applied;
            require!(
                "no_progress",
                "small-catches-up",
                has_caught_up,
                "m{m} has applied {applied} of {last_index} entries, and {} of its watchers lag",
                self.node(m).watch_counts().2
            );
        }
        Ok(())
    }

    /// A leader goes on without clients, for example with an automatic compaction.
    fn await_same_entry(&mut self) -> Outcome {
        let have_same_entry = |cluster: &Cluster| {
            let applied: Vec<u64> = cluster.running().map(|m| cluster.node(m).gauges().applied).collect();
            applied.iter().all(|index| *index == applied[0])
        };
        let has_happened = self.pass_until(RECOVERY_NS, have_same_entry)?;

        require!("no_progress", "small-same-entry", has_happened, "the members are never at the same entry");
        Ok(())
    }

    /// Periodic work may never leave all queues empty at once, so it is enough that each is empty at some time.
    fn await_empty_hands(&mut self) -> Outcome {
        for m in self.running() {
            let holdings = |cluster: &Cluster| cluster.holdings(m);
            let mut left = holdings(self);
            self.pass_until(RECOVERY_NS, |cluster| {
                let held = holdings(cluster);
                left.retain(|(name, _)| held.iter().any(|(held, _)| held == name));
                left.is_empty()
            })?;
            require!(
                "leftover",
                "small-nothing-left",
                left.is_empty(),
                "without clients, m{m} keeps {left:?}"
            );
        }
        Ok(())
    }

    /// Reads all keys at each voter, in as many parts as they have first letters, since the memory may be tight.
    fn read_everything(&mut self) -> Outcome {
        let leader = self.leader().unwrap_or(0);
        let keys = self.node(leader).state().kv.history(0, 0).map(|record| record.key[0]);
        let letters: std::collections::BTreeSet<u8> = keys.chain([b'l']).collect();

        for m in self.running() {
            for letter in letters.iter().map(|letter| char::from(*letter).to_string()) {
                let serializable = self.node(m).gauges().is_learner;
                let range = RangeRequest {
                    key: bytes(&letter),
                    range_end: end_of(&letter),
                    serializable,
                    ..RangeRequest::default()
                };
                // A refusal for lack of memory is judged by the world of memory.
                let _refused = self.call(m, Request::Range(range))?;
            }
        }
        Ok(())
    }

    /// Checks that each member has stored how far the others have come.
    fn check_ledgers(&mut self) -> Outcome {
        let frames: Vec<Lsn> =
            self.world.machines.iter().map(|it| it.directory.last_append.through).collect();
        self.pass(LEDGER_NS + SECOND / 2)?;

        for m in self.running() {
            let contents = self.machine(m).directory.ledger.clone();
            let ledger = contents.and_then(|contents| Ledger::decode(contents).ok()).unwrap_or_default();

            // A member that has recovered from a loss gives other numbers to its runs and frames.
            for other in self.running().filter(|other| *other != m && !self.past.bad_disks.contains(other)) {
                let stored = ledger.frame_of(self.id(other), self.node(other).epoch());
                require!(
                    "durability",
                    "small-ledger-is-stored",
                    stored >= Some(frames[other]) && ledger.doubt().is_none(),
                    "m{other} has had frame {} for 11 s, but m{m} has stored {stored:?}, in {ledger:?}",
                    frames[other]
                );
            }
        }
        Ok(())
    }

    /// What a member would find after a power failure.
    fn found_after_power_loss(&self, m: usize) -> Outcome<Found> {
        let mut disk = self.machine(m).disk.clone();
        disk.lose_power();

        let found = recover_disk(&disk, STATE_VERSION).map(|recovered| recovered.found);
        let problem = found.as_ref().err();
        require!(
            "recovery",
            "small-could-start",
            matches!(found, Ok(Some(_))),
            "m{m} could not start: {problem:?}"
        );
        Ok(found.ok().flatten().expect("that was required"))
    }

    /// Compares the files of an idle member with its memory.
    fn check_stored(&mut self, m: usize) -> Outcome {
        self.pass_until(RECOVERY_NS, |cluster| {
            cluster.holdings(m).is_empty() && cluster.storage(m).is_idle()
        })?;
        let found = self.found_after_power_loss(m)?;
        let node = self.node(m);
        let storage = self.storage(m);

        let gauges = node.gauges();
        let vote = node.election_status().vote;
        let believed = (gauges.term, vote, gauges.last_index, storage.checkpoints.indexes().max());

        // A member that may have forgotten its vote stores one for no member.
        let stored_vote = (0..self.size()).map(|m| self.id(m)).find(|id| *id == found.log.hard.vote);
        let checkpoint = found.checkpoint.as_ref().map(|(_, index, _)| *index);
        let stored = (found.log.hard.term.0, stored_vote, last_index_of(&found).0, checkpoint);
        require!(
            "durability",
            "small-stored-as-believed",
            stored == believed && found.skipped.is_empty(),
            "m{m} believes in the term, vote, last entry and checkpoint {believed:?}, but has stored {stored:?}, \
             and the damaged checkpoints {:?}",
            found.skipped
        );

        let checkpoints = storage.checkpoints.indexes().map(checkpoint_file);
        let mut known: Vec<String> = storage.layout.files().chain(checkpoints).collect();
        known.sort();
        let files: Vec<&str> = self.machine(m).disk.names().filter(|name| !name.contains("spare")).collect();
        require!(
            "leftover",
            "small-files-are-known",
            files == known,
            "m{m} knows {known:?}, but has {files:?}"
        );
        Ok(())
    }

    /// Checks that all members have the same data after a power failure as before it.
    fn restart_all(&mut self) -> Outcome {
        let running: Vec<usize> = self.running().collect();
        let data = |cluster: &Cluster, m: usize| {
            let gauges = cluster.node(m).gauges();
            (gauges.revision, gauges.keys)
        };
        let before = data(self, running[0]);
        running.iter().try_for_each(|m| {
            let applied = self.node(*m).gauges().applied;
            self.compare_state(*m, applied)
        })?;

        self.log(|| "the last check: all data must survive a power failure".to_owned());
        running.iter().for_each(|m| self.lose_power(*m));
        running.iter().try_for_each(|m| self.start(*m))?;
        self.catch_up()?;
        self.await_empty_hands()?;

        for m in running {
            let after = data(self, m);
            require!(
                "durability",
                "small-data-survives",
                after == before,
                "m{m} has the revision and number of keys {after:?} after a restart, not {before:?}"
            );
            self.compare_state(m, self.node(m).gauges().applied)?;
        }

        self.read_everything()?;
        self.audit()
    }

    /// Compares the state of a member with those that others have had, if it is the one after this entry.
    pub(super) fn compare_state(&mut self, m: usize, index: u64) -> Outcome {
        let Some(node) = self.machine(m).node() else { return Ok(()) };
        let is_at_index = node.state().applied.0 == index && !node.is_applying() && !node.is_loading();
        if !is_at_index || self.members[m].is_bad {
            return Ok(());
        }

        let hash = node.state().hash();
        let first = *self.state_hashes.entry(index).or_insert(hash);
        require!(
            "state_hash",
            "small-states-agree",
            hash == first,
            "m{m} has the hash {hash:016x} after entry {index}, and another member {first:016x}"
        );
        Ok(())
    }

    /// Checks that a member which gives up damaged files still has all entries that it has reported as durable.
    pub(super) fn check_repaired_log(&self, m: usize) -> Outcome {
        if self.machine(m).process.is_none() || self.is_flushing(m) {
            return Ok(());
        }
        let mut disk = self.machine(m).disk.clone();
        disk.lose_power();

        // A power failure may bring the damaged files back.
        let Ok(Some(found)) = recover_disk(&disk, STATE_VERSION).map(|recovered| recovered.found) else {
            return Ok(());
        };
        let stored = last_index_of(&found);
        let believed = self.node(m).log_progress().persisted;
        require!(
            "durability",
            "small-repair-keeps-entries",
            stored >= believed,
            "m{m} believes that entry {believed} is durable, but its repaired files end at {stored}"
        );
        Ok(())
    }

    /// Checks that a checkpoint which a member reports as written has the state after its entry.
    pub(super) fn check_written(&self, m: usize, index: LogIndex) -> Outcome {
        let has_begun_while_bad =
            !self.past.bad_disks.is_empty() && !self.state_hashes.contains_key(&index.0);
        if has_begun_while_bad || self.machine(m).process.is_none() || self.machine(m).disk.counts.damaged > 0
        {
            return Ok(());
        }
        let found = self.found_after_power_loss(m)?;
        let stored = found.checkpoint.map(|(state, index, _)| (index.0, state.hash()));
        let believed = self.state_hashes.get(&index.0).map(|hash| (index.0, *hash));
        require!(
            "durability",
            "small-checkpoint-is-stored",
            stored.is_some() && stored == believed,
            "m{m} reports a checkpoint with the index and hash {believed:x?}, but has stored {stored:x?}"
        );
        Ok(())
    }
}

fn last_index_of(found: &Found) -> LogIndex {
    found.log.entries.last().map_or(LogIndex(0), |entry| entry.index).max(found.checkpoint_index())
}
