//! What the checks still demand when members have bad disks, and when a cluster has lost or left its history.

use std::collections::BTreeSet;

use super::Outcome;
use super::audit::revision_of_write;
use super::cluster::Cluster;
use crate::{checks, replay};

/// What has happened to the history of a cluster.
#[derive(Default)]
pub struct Past {
    /// The machines that have ever had a bad disk.
    pub bad_disks: BTreeSet<usize>,
    /// Whether members may serve any data for now, so that new calls are void.
    pub is_given_up: bool,
    /// Whether the data may come from another cluster, with other clients and clocks.
    pub is_foreign: bool,
}

impl Cluster {
    /// Compares the history so far with the model, and ends the checks that follow each member. They know only one log,
    /// and expect each member to have all that it has flushed.
    pub(super) fn end_checks(&mut self) {
        if std::mem::replace(&mut self.world.checks.have_ended, true) {
            return;
        }
        let env = &mut self.world.env;
        env.history.end = env.moment();
        env.history.ids = self.world.machines.ids();
        let recovery_since = env.history.recovery_since;
        if recovery_since.at_ns == 0 {
            env.history.recovery_since = env.history.end;
        }

        let checked = checks::history::check(&env.history);
        match replay::check_digests(&env.history, env.plan.seed).and(checked) {
            Ok(checked) => self.checked = checked,
            Err(violation) => drop(env.failed.get_or_insert(violation)),
        }
        env.history.recovery_since = recovery_since;
    }

    /// From now on, a member may stop, refuse to start, or have other data. It must still not serve such data.
    pub fn mark_bad(&mut self, m: usize) {
        self.end_checks();
        self.members[m].is_bad = true;
        self.past.bad_disks.insert(m);
    }

    /// Demands of a member again that it agrees with the others.
    pub fn mark_intact(&mut self, m: usize) {
        let was_bad = std::mem::take(&mut self.members[m].is_bad);
        let gauges = self.machine(m).node().map(|node| node.gauges());
        if let Some(gauges) = gauges.filter(|gauges| was_bad && gauges.is_leader) {
            self.leaders.insert(gauges.term, m);
        }
    }

    /// Judges what clients have seen so far. What they see from now on does not count.
    pub fn give_up_history(&mut self) -> Outcome {
        self.end_checks();
        self.audit()?;
        self.log(|| "the guarantees do not cover what follows".to_owned());
        self.past.is_given_up = true;
        for call in self.calls.list.iter_mut().filter(|call| call.is_open()) {
            call.is_void = true;
        }
        Ok(())
    }

    /// Judges clients again, in a history that has the writes of the first one up to this revision.
    pub fn continue_history(&mut self, kept_revision: i64) {
        assert!(self.past.is_given_up, "only a history that was given up can lose writes");
        self.log(|| {
            format!("the guarantees hold again, but writes after revision {kept_revision} may be lost")
        });

        let mut last_kept = 0;
        for call in self.calls.list.iter_mut().filter(|call| !call.is_void) {
            match revision_of_write(call) {
                Some(revision) if revision <= kept_revision => last_kept = last_kept.max(revision),
                _ => call.is_void = true,
            }
        }

        self.calls.revision = last_kept;
        self.past.is_given_up = false;
        self.past.is_foreign |= kept_revision == 0;
        self.leaders.clear();
        self.state_hashes.clear();
    }
}
