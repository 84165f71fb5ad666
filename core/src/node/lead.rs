//! The leader that this member follows, and the duties of a leader.

use std::collections::BTreeSet;

use super::disk_race::{DiskRace, LogProgress, SlowDisk};
use super::integrity::can_compare;
use super::pending::Event;
use super::publish::Phase;
use super::transfer::SnapshotSenders;
use super::{Config, Node, Turn, View};
use crate::base::{Instant, MemberId};
use crate::boundary::Note;
use crate::lease::Deadlines;
use crate::peer::Caller;
use crate::raft::Evidence;
use crate::request::Response;
use crate::sizes::Sizes;
use crate::state::{LINEAGE_SINCE, State};
use crate::status::Status;
use crate::work;

/// What only a leader has.
pub(super) struct Leadership {
    /// Empty until the first entry of the term is applied.
    pub deadlines: Deadlines,
    /// The time of the previous turn. The renewals of this one have arrived since.
    pub renewed_at: Instant,
    pub snapshots: SnapshotSenders,
    pub disk_race: DiskRace,
    /// The voters that it has recently chosen as its successor. Since it still leads, they have not taken over, and may
    /// never do so: a member that differs from etcd declines in silence.
    pub tried_successors: BTreeSet<MemberId>,
}

impl Leadership {
    fn new(config: &Config, sizes: Sizes) -> Leadership {
        let deadlines = Deadlines::new(config.admit.lease_ttl_min_s).with_sizes(sizes);
        Leadership {
            deadlines: deadlines.with_checkpoints(config.lease_checkpoint_ns),
            renewed_at: Instant::default(),
            snapshots: SnapshotSenders::default(),
            disk_race: DiskRace::default(),
            tried_successors: BTreeSet::new(),
        }
    }

    pub fn assert_invariants(&self, state: &State) {
        assert!(state.leases.len() >= self.deadlines.count(), "only existing leases have deadlines");
        self.deadlines.assert_invariants();
        if self.deadlines.is_complete() {
            assert_eq!(self.deadlines.count(), state.leases.len(), "each lease has a deadline");
        }
    }
}

impl Node {
    /// Follows the messages of a turn, since they may be older than the evidence that the leader has ended.
    pub(super) fn advance_election(&mut self, turn: &mut Turn<'_>) {
        self.consensus.require_pre_vote(self.etcd_move.needs_pre_vote(&self.view()));
        match self.consensus.advance_election(turn.now) {
            Some((leader, Evidence::ClosedPort)) => turn.note(Note::LeaderEnded(leader)),
            Some((leader, Evidence::NoAnswer)) => turn.note(Note::LeaderDisconnected(leader)),
            None => {}
        }
    }

    /// Notices a change of leader.
    pub(super) fn follow_leader(&mut self, turn: &mut Turn<'_>) {
        if self.cluster.follows(&self.consensus) {
            return;
        }
        let before = self.cluster.follow(&self.consensus, turn.now);
        let leader = self.consensus.leader();
        let term = self.consensus.term().0;
        turn.note(Note::LeaderChanged { before, leader, term });
        self.requests.on_leader_changed(turn, &self.machine.state, leader);
        if leader.is_some_and(|leader| leader != self.config.id()) {
            self.requests.pending.on_event(turn, Event::AnotherLeads);
        }
    }

    /// Appends queued proposals to the log if this member is the leader. Called before each input that could end its
    /// leadership. Does nothing until `follow_leader` has run for a new leader, since that queues earlier proposals.
    /// During a transfer of leadership, those of clients wait for its result.
    pub(super) fn log_proposals(&mut self, turn: &mut Turn<'_>) {
        if self.consensus.is_transferring() {
            self.requests.proposals.drop_decisions();
        } else if self.consensus.is_leader() && self.cluster.follows(&self.consensus) {
            self.requests.log_proposals(turn, &self.machine.state, &mut self.consensus);
        }
    }

    /// Transfers leadership to the voter `target`, and responds when it leads or the request times out.
    pub(super) fn move_leader(&mut self, turn: &mut Turn<'_>, caller: Caller, target: MemberId) {
        if !self.consensus.is_leader() {
            return turn.reply(caller, Err(Status::NotLeader));
        }
        if let Err(status) = self.machine.state.members.check_transferee(target) {
            return turn.reply(caller, Err(status));
        }
        if target == self.config.id() {
            return turn.reply(caller, Ok(Response::MoveLeader));
        }
        // Writes would wait for an election timeout, and the transfer would then fail.
        if self.cluster.in_doubt.contains(&target) && !self.consensus.is_responding(target) {
            return turn.reply(caller, Err(Status::Unhealthy));
        }
        self.consensus.transfer_leader(target);
        let timeout = (turn.deadline, Status::TimeoutLeaderTransfer);
        self.requests.pending.wait(caller, Event::Leads(target), Ok(Response::MoveLeader), Some(timeout));
    }

    /// Transfers leadership because this member stops, which saves the others an election. Responds when any other
    /// member leads, or the request times out. Errors: no other voter is connected.
    /// Source: etcd 3.7.4 server/etcdserver/server.go (TryTransferLeadershipOnShutdown, longestConnected).
    pub(super) fn hand_over(&mut self, turn: &mut Turn<'_>, caller: Caller) {
        if !self.consensus.is_leader() || self.consensus.is_sole_voter() {
            return turn.reply(caller, Ok(Response::MoveLeader));
        }
        let Some(successor) = self.cluster.successor(self.machine.state.members.voters(), turn.now) else {
            return turn.reply(caller, Err(Status::Unhealthy));
        };

        // A second request must not interrupt the transfer of the first.
        if !(self.requests.pending.is_awaited(Event::AnotherLeads) && self.consensus.is_transferring()) {
            self.consensus.transfer_leader(successor);
            if let Some(leadership) = &mut self.leadership {
                leadership.tried_successors = BTreeSet::from([successor]);
            }
        }

        let timeout = (turn.deadline, Status::TimeoutLeaderTransfer);
        self.requests.pending.wait(caller, Event::AnotherLeads, Ok(Response::MoveLeader), Some(timeout));
    }

    /// On each tick: if Raft has abandoned the transfer of a handover, tries the next voter. Each is tried once, and
    /// the handover fails when none is left.
    pub(super) fn continue_handover(&mut self, turn: &mut Turn<'_>) {
        if self.requests.pending.is_awaited(Event::AnotherLeads)
            && self.consensus.is_leader()
            && !self.consensus.is_transferring()
            && let Some(Leadership { tried_successors, .. }) = &mut self.leadership
        {
            let voters = self.machine.state.members.voters();
            let untried = voters.filter(|voter| !tried_successors.contains(&voter.id));
            if let Some(successor) = self.cluster.successor(untried, turn.now) {
                tried_successors.insert(successor);
                self.consensus.transfer_leader(successor);
            } else {
                self.requests.pending.fail(turn, Event::AnotherLeads, Status::Unhealthy);
            }
        }
    }

    /// On each tick: a leader whose disk has stalled transfers leadership to another voter. If their disks are slow
    /// too, they could not store their votes in time, and nobody would lead.
    pub(super) fn transfer_from_stalled_disk(&mut self, turn: &mut Turn<'_>) {
        if self.consensus.is_stalled()
            && self.consensus.is_leader()
            && !self.consensus.is_sole_voter()
            && let Some(leadership) = &self.leadership
            && !leadership.disk_race.may_majority_exceed(self.config.election_timeout_ns() / 2)
            && let Some(target) = self.cluster.successor(self.machine.state.members.voters(), turn.now)
        {
            self.consensus.transfer_leader(target);
        }
    }

    /// A leader whose disk is much slower than those of a majority transfers leadership to one of these.
    fn transfer_from_slow_disk(&mut self, turn: &mut Turn<'_>) {
        let Some(leadership) = &mut self.leadership else { return };
        let consensus = &mut self.consensus;
        let log = LogProgress::of(consensus);
        let Some(SlowDisk { index, own_ns, majority_ns }) = leadership.disk_race.follow(turn.now, log) else {
            return;
        };
        if !consensus.has_ordered_elections()
            || consensus.is_transferring()
            || self.machine.state.follows_etcd()
        {
            return;
        }

        let keeps_up = |id| consensus.matched(id) >= Some(index.max(log.committed));
        let quick = || self.machine.state.members.voters().filter(|voter| keeps_up(voter.id));
        let untried = quick().filter(|voter| !leadership.tried_successors.contains(&voter.id));
        let successor = self.cluster.successor(untried, turn.now).or_else(|| {
            leadership.tried_successors.clear();
            self.cluster.successor(quick(), turn.now)
        });
        if let Some(successor) = successor {
            leadership.tried_successors.insert(successor);
            consensus.transfer_leader(successor);
            turn.note(Note::SlowDisk { successor, own_ns, majority_ns });
        }
    }

    /// Notices when leadership begins or ends.
    fn follow_role(&mut self, turn: &mut Turn<'_>) {
        let leads = self.consensus.is_leader();
        let term = self.consensus.term();
        if leads != self.leadership.is_some() {
            turn.note(if leads {
                Note::BecameLeader { term: term.0 }
            } else {
                Note::LostLeader { term: term.0 }
            });
            self.leadership = leads.then(|| Leadership::new(&self.config, self.sizes));
        }
    }

    /// Performs the duties of a leader.
    pub(super) fn lead(&mut self, turn: &mut Turn<'_>) {
        self.follow_role(turn);
        let term = self.consensus.term();
        if let Some(leadership) = &mut self.leadership {
            // The member may have lost leadership and won it again within one turn.
            if self.machine.state.applied_term < term {
                leadership.deadlines.demote();
            }
            leadership.on_renewals(&self.requests.renewals, &self.machine.read_context(turn.now));
            // A revocation that is dropped is proposed again only after seconds.
            if !self.consensus.is_transferring() {
                let leases = &self.machine.state.leases;
                let proposals = &mut self.requests.proposals;
                work::count(&mut self.work.maintaining, self.config.limits.work_max, |work| {
                    leadership.run_lease_timers(turn, term, leases, proposals, work);
                });
            }
        }
        self.requests.renewals.clear();
        let view = &View::new(&self.config, &self.machine, &self.consensus);
        if !self.integrity.is_unchecked() {
            if self.phase == (Phase::Starting { proposed_at: None }) && view.consensus.is_booted() {
                // This precedes the publication, so the first clients find the newest version, and their changes have
                // stamps.
                let proposals = &mut self.requests.proposals;
                let may_report = proposals.stamper.has_clock();
                self.cluster.versions.offer_state_version(turn, view, proposals, may_report);
            }
            self.phase.publish(turn, view, &mut self.requests.proposals);
        }
        self.requests.proposals.propose_wanted_time(turn, view.consensus);
        self.requests.repeat_next_change(turn.now, view, &self.cluster);
        self.etcd_move.take_over(turn, view, &mut self.requests.proposals);
        self.requests.send_promotions(turn, view, &self.cluster);
        if self.consensus.is_leader() {
            self.log_proposals(turn);
            if self.machine.state.version >= LINEAGE_SINCE && self.consensus.lineage().is_empty() {
                self.consensus.begin_lineage();
            }
            self.transfer_from_slow_disk(turn);
        } else {
            // A proposal that is lost may be repeated only after an election timeout.
            let leader = self.consensus.leader().filter(|leader| !self.cluster.is_unreachable(*leader));
            self.requests.proposals.forward(turn, leader);
            assert!(
                leader.is_none() || !self.requests.proposals.has_queued(true),
                "no write waits for a reachable leader"
            );
        }
        self.requests.take_rounds(turn, &self.machine.state, &mut self.consensus);
    }

    /// Starts transfers of the state to the members that raft-rs has reported, and continues those that have begun.
    pub(super) fn send_snapshots(&mut self, turn: &mut Turn<'_>) {
        // The snapshot of a later leader may just have deposed this one.
        self.follow_role(turn);

        for member in std::mem::take(&mut self.consensus.output.needing_snapshot) {
            // The member may have been removed in this turn, after raft-rs reported it.
            if self.machine.state.members.get(member).is_none() {
                continue;
            }
            let snapshots = self.leadership.as_mut().map(|leadership| &mut leadership.snapshots);
            if !snapshots.is_some_and(|snapshots| {
                snapshots.start(turn, member, &self.consensus, &mut self.cluster.transfers)
            }) {
                self.consensus.report_snapshot(member, false);
            }
        }
        if let Some(Leadership { snapshots, .. }) = &mut self.leadership {
            snapshots.cancel_needless(&mut self.consensus);
            let view = &View::new(&self.config, &self.machine, &self.consensus);
            let is_witness = |id| can_compare(id, view, &self.trust) && !self.cluster.is_unreachable(id);
            let may_begin = snapshots.has_waiting() && {
                let has_witness = view.state.members.iter().any(|member| is_witness(member.id));
                self.integrity.allows_snapshot(turn.now, has_witness)
            };
            snapshots.send(turn, view, may_begin);
        }
    }
}
