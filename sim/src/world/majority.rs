//! Before everything heals, only a majority does. It must serve its clients, whatever the others do.
//!
//! A cluster that heals completely hides a member that blocks the rest: one that can only send, only receive, or reach
//! only some. Here such links stay cut, and clients that do not read stay frozen.

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::request::{PutRequest, RangeRequest, Request};
use holdfast_scenarios::is_unknown;

use super::World;
use super::event::Event;
use crate::checks::history::matching::is_overload;
use crate::exceptions::Exception;
use crate::marks::Mark;
use crate::record::Class;
use crate::rng::Rng;

/// One leader must serve every round for this many election timeouts. In two, it would notice a lack of followers.
const STEADY_TIMEOUTS: u64 = 3;

/// A round that takes more election timeouts has failed.
const ROUND_TIMEOUTS_MAX: u64 = 3;

/// The probabilities with which a link from the minority, and one to it, is cut.
const CUT_SHARES: [(f64, f64); 4] = [(1.0, 1.0), (1.0, 0.0), (0.0, 1.0), (0.5, 0.5)];

/// The state of the phase. In each round, each member of the majority receives a write and a linearizable read.
#[derive(Debug, Default)]
pub struct HealedMajority {
    members: Vec<usize>,
    cut_links: Vec<(usize, usize)>,
    /// The number of membership changes at the beginning. Another one ends the phase, since it has other majorities.
    change_count: u64,
    due_ns: u64,
    /// The requests of the current round, and when they were sent.
    ops: Vec<u32>,
    sent_ns: u64,
    /// The term in which all rounds have been served, and since when.
    steady_term: u64,
    steady_since_ns: u64,
}

impl World {
    /// Begins the phase, if the plan has it and the cluster can do without a voter.
    pub(super) fn heal_majority(&mut self) -> bool {
        let voters = self.checks.configs.voters();
        let quorum = voters.len() / 2 + 1;
        let mut members: Vec<usize> =
            self.checks.healthy(&self.machines).filter(|m| voters.contains(m)).collect();
        if !self.env.plan.duration.heals_majority_first || members.len() <= quorum {
            return false;
        }

        let mut rng = Rng::named(self.env.plan.seed, "healed majority");
        while members.len() > quorum {
            members.remove(rng.below(members.len() as u64) as usize);
        }

        let (from_minority, to_minority) = *rng.pick(&CUT_SHARES);
        let count = self.machines.announced_count;
        let links = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let is_cut = |(from, to): &(usize, usize)| match (members.contains(from), members.contains(to)) {
            (false, true) => rng.chance(from_minority),
            (true, false) => rng.chance(to_minority),
            _ => false,
        };
        let cut_links: Vec<_> = links.filter(is_cut).collect();
        cut_links.iter().for_each(|(from, to)| self.network.cut(*from, *to, true));
        self.env.log(None, Class::Phase, |_| {
            format!("only the members {members:?} heal, and the links {cut_links:?} are cut")
        });

        let due_ns = self.env.clock.now_ns + self.leader_due_ns();
        let change_count = self.env.counts.member_changes;
        self.ending.majority =
            HealedMajority { members, cut_links, change_count, due_ns, ..HealedMajority::default() };
        self.env.clock.schedule_after(1, Event::MajorityRound);
        true
    }

    pub(super) fn on_majority_round(&mut self) {
        let now_ns = self.env.clock.now_ns;
        let election_ns = self.env.plan.election_ns();
        let majority = &self.ending.majority;
        if self.has_other_majority() {
            return self.end_majority();
        }

        let result_of =
            |op: &u32| self.env.history.ops[*op as usize].response.as_ref().map(|response| &response.result);
        if majority.ops.iter().any(|op| result_of(op).is_none())
            && now_ns - majority.sent_ns < ROUND_TIMEOUTS_MAX * election_ns
        {
            return self.env.clock.schedule_after(election_ns, Event::MajorityRound);
        }

        let is_served = |op| match result_of(op) {
            Some(Ok(_) | Err(Status::NoSpace)) => true,
            Some(Err(status)) => !is_unknown(*status) && !is_overload(*status),
            None => false,
        };
        let term = self.checks.leader().map_or(0, |leader| self.checks.statuses[leader].term);
        let is_steady =
            term == majority.steady_term && !majority.ops.is_empty() && majority.ops.iter().all(is_served);

        if is_steady && now_ns - majority.steady_since_ns >= STEADY_TIMEOUTS * election_ns {
            self.env.marks.hit(Mark::MajorityServed);
            let has_left_out_one = self.members_with_leader().len() < majority.members.len();
            self.env.excuses.accept(Exception::LeaderOutOfReach, has_left_out_one);
            return self.end_majority();
        }
        if !is_steady && majority.sent_ns >= majority.due_ns {
            return self.on_majority_overdue();
        }
        if !is_steady {
            self.ending.majority.steady_term = term;
            self.ending.majority.steady_since_ns = now_ns;
        }

        self.send_majority_round();
        self.env.clock.schedule_after(election_ns, Event::MajorityRound);
    }

    /// Whether the members have changed, or one of the chosen ones has found its files damaged.
    fn has_other_majority(&self) -> bool {
        let majority = &self.ending.majority;
        let healthy_count =
            self.checks.healthy(&self.machines).filter(|m| majority.members.contains(m)).count();
        majority.change_count != self.env.counts.member_changes || healthy_count < majority.members.len()
    }

    /// The members of the majority that can talk to the leader, which may itself be in the minority.
    fn members_with_leader(&self) -> Vec<usize> {
        let Some(leader) = self.checks.leader() else { return Vec::new() };
        let members = self.ending.majority.members.iter().copied();
        members.filter(|m| self.network.reaches(*m, leader) && self.network.reaches(leader, *m)).collect()
    }

    fn send_majority_round(&mut self) {
        let members = self.members_with_leader();
        let majority = &mut self.ending.majority;
        majority.ops.clear();
        majority.sent_ns = self.env.clock.now_ns;
        if members.iter().any(|m| self.machines.serving_run(*m).is_none()) {
            return;
        }

        let key = Bytes::from_static(b"majority");
        for m in members {
            let value = format!("m{m} at {}", majority.sent_ns).into();
            let write = Request::Put(PutRequest { key: key.clone(), value, ..PutRequest::default() });
            let read = Request::Range(RangeRequest { key: key.clone(), ..RangeRequest::default() });

            for request in [write, read] {
                let client = self.clients.add_scripted_client();
                let call = (request, self.clients.own_credentials());
                majority.ops.push(self.clients.send_request(
                    &mut self.env,
                    &mut self.machines,
                    client,
                    m,
                    call,
                ));
            }
        }
    }

    fn on_majority_overdue(&mut self) {
        let HealedMajority { members, cut_links, .. } = &self.ending.majority;
        let waits = |m: &usize| {
            let machine = &self.machines[*m];
            machine.disk.counts.damaged > 0
                && machine.process.as_ref().is_some_and(|process| process.node.is_in_doubt())
        };
        let knows_no_quorum = |m: &usize| {
            let Some(process) = &self.machines[*m].process else { return false };
            let voters: Vec<_> = process.node.state().members.voters().map(|voter| voter.id).collect();
            2 * members.iter().filter(|m| voters.contains(&self.machines[**m].id)).count() <= voters.len()
        };

        let reasons = [
            (Exception::WaitingMember, members.iter().any(waits)),
            (Exception::EarlierVoters, members.iter().all(knows_no_quorum)),
        ];
        if self.env.excuses.accept_any(&reasons) {
            return self.end_majority();
        }

        let what = format!(
            "the majority {members:?} does not serve for {STEADY_TIMEOUTS} election timeouts by {} ns, \
             while the links {cut_links:?} are cut",
            self.ending.majority.due_ns
        );
        self.env.fail("no_progress", "healed-majority-serves", what);
    }

    fn end_majority(&mut self) {
        for (from, to) in std::mem::take(&mut self.ending.majority).cut_links {
            self.network.cut(from, to, false);
        }
        self.heal_all();
    }
}
