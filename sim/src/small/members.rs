//! An operator adds, promotes and removes members under load. Each request has a stated result, and afterwards all
//! members list what the operator expects.

use std::collections::BTreeMap;

use holdfast_core::base::MemberId;
use holdfast_core::internal::members::derive_added_member_id;
use holdfast_core::peer::{PeerMessage, PeerResponse};
use holdfast_core::{Request, Response, Status};

use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS};
use super::{Outcome, ms, require};
use crate::plan::{MS, SECOND};
use crate::world::boot::peer_url;

/// A member counts as healthy after a connection of 5 s. Source: etcd 3.7.4 server/etcdserver/server.go
/// (HealthInterval). Followers hear each other only a few times a second.
const HEALTHY_NS: u64 = 6 * SECOND;

/// A removed member that has not led stops within this time.
const STOP_NS: u64 = 2 * SECOND;

struct Operator<'a> {
    cluster: &'a mut Cluster,
    /// Whether each member is a learner.
    listed: BTreeMap<MemberId, bool>,
}

pub fn run(cluster: &mut Cluster) -> Outcome {
    let size = *cluster.rng.pick(&[2, 3, 3, 3, 4]);
    let tail_bytes = *cluster.rng.pick(&[1 << 10, 1 << 20]);
    cluster.found(size, |member, _| member.limits.log_tail_bytes_max = tail_bytes)?;
    cluster.begin_load(150 * MS, 30, 100)?;

    let listed = cluster.running().map(|m| (cluster.id(m), false)).collect();
    let mut operator = Operator { cluster, listed };
    for _ in 0..2 {
        operator.cluster.settle("a cluster without faults")?;
        operator.cluster.pass(HEALTHY_NS)?;

        match operator.cluster.rng.below(5) {
            0 => operator.add_learner()?,
            1 => operator.add_voter()?,
            2 if operator.listed.len() == 3 => operator.replace_dead_voter()?,
            3 if operator.listed.len() > 1 => operator.remove_follower()?,
            _ if operator.listed.len() > 1 => operator.remove_leader()?,
            _ => operator.add_learner()?,
        }
        operator.check_lists()?;
    }
    Ok(())
}

impl Operator<'_> {
    fn any_voter(&mut self) -> usize {
        let learners =
            self.cluster.running().filter(|m| self.listed.get(&self.cluster.id(*m)) != Some(&false));
        let excluded: Vec<usize> = learners.collect();
        self.cluster.other_than(&excluded)
    }

    fn addition(&self, is_learner: bool) -> Request {
        let m = self.cluster.size();
        Request::MemberAdd { peer_urls: vec![peer_url(m)], is_learner, unix_s: m as u64 }
    }

    /// Adds a member, and prepares its machine. Returns its number.
    fn add(&mut self, is_learner: bool) -> Outcome<usize> {
        let endpoint = self.any_voter();
        let addition = self.addition(is_learner);

        let m = self.cluster.size();
        let id = derive_added_member_id(&[peer_url(m)], m as u64);
        self.cluster.plan_mut(m).limits = self.cluster.plan(0).limits.clone();
        self.cluster.add_machine(id);
        self.cluster.load.spared.push(m);

        self.cluster.succeed(endpoint, addition, "all voters are healthy")?;
        self.listed.insert(id, is_learner);
        Ok(m)
    }

    fn start(&mut self, m: usize) -> Outcome<usize> {
        self.cluster.start(m)?;
        self.cluster.settle("a cluster with a new member")
    }

    /// The clients of the voters notice nothing.
    fn add_learner(&mut self) -> Outcome {
        let since_ns = self.cluster.now_ns();
        let learner = self.add(true)?;
        let id = self.cluster.id(learner);
        let promotion = Request::MemberPromote { id };

        let endpoint = self.any_voter();
        self.cluster.pass(HEARTBEAT_NS)?;
        self.cluster.refuse(
            endpoint,
            promotion.clone(),
            Status::LearnerNotReady,
            "the learner has not started",
        )?;
        self.cluster.refuse(
            endpoint,
            self.addition(true),
            Status::TooManyLearners,
            "one learner is allowed",
        )?;

        let leader = self.start(learner)?;
        self.cluster.pass(ELECTION_NS)?;
        let to_learner = Request::MoveLeader { target: id };
        self.cluster.refuse(leader, to_learner, Status::BadLeaderTransferee, "a learner cannot lead")?;

        self.promote(endpoint, promotion.clone())?;
        self.listed.insert(id, false);
        self.cluster.pass(HEARTBEAT_NS)?;
        self.cluster.refuse(endpoint, promotion, Status::MemberNotLearner, "it is a voter now")?;

        self.cluster.load.spared.clear();
        self.cluster.check_load(
            since_ns,
            &[],
            self.cluster.prompt_ns() + HEARTBEAT_NS,
            "a learner has joined",
        )
    }

    /// If the leader's response is lost, the request is repeated in vain. That must not look like a refusal.
    fn promote(&mut self, endpoint: usize, promotion: Request) -> Outcome {
        if self.cluster.leader() == Some(endpoint) || self.cluster.rng.chance(0.5) {
            return self.cluster.succeed(endpoint, promotion, "the learner has caught up").map(drop);
        }

        self.cluster.world.network.lost = Some(|message| {
            matches!(message, PeerMessage::Response { response: PeerResponse::Promoted { .. }, .. })
        });
        let result = self.cluster.call(endpoint, promotion)?;
        let is_right = matches!(result, Ok(_) | Err(Status::Timeout));
        require!(
            "members",
            "promotion-is-not-denied",
            is_right,
            "m{endpoint} promotes, but answers {result:?}"
        );
        Ok(())
    }

    fn add_voter(&mut self) -> Outcome {
        let voter = self.add(false)?;
        if self.listed.len() == 3 {
            let endpoint = self.any_voter();
            self.cluster.pass(HEARTBEAT_NS)?;

            let because = "only two of four voters would have started";
            self.cluster.refuse(endpoint, self.addition(false), Status::MemberNotEnoughStarted, because)?;
        }

        self.start(voter)?;
        self.cluster.load.spared.clear();
        Ok(())
    }

    /// With one of three voters down or in doubt, the only safe change is its removal.
    fn replace_dead_voter(&mut self) -> Outcome {
        let leader = self.cluster.settle("a cluster without faults")?;
        let dead = self.cluster.other_than(&[leader]);
        self.cluster.kill(dead);
        self.cluster.pass(2 * ELECTION_NS)?;

        let is_in_doubt = self.cluster.rng.chance(0.5);
        let endpoint = if is_in_doubt { leader } else { self.any_voter() };
        let live = self.any_voter();
        if is_in_doubt {
            self.start_in_doubt(dead, leader)?;
        }

        let of_live = Request::MemberRemove { id: self.cluster.id(live) };
        self.cluster.refuse(endpoint, of_live, Status::Unhealthy, "one of two voters would be down")?;
        self.cluster.refuse(
            endpoint,
            self.addition(false),
            Status::Unhealthy,
            "two of four voters would be down",
        )?;

        self.remove(endpoint, dead)?;
        self.cluster.kill(dead);
        self.cluster.heal();
        self.check_lists()?;
        self.add_voter()
    }

    /// With a damaged ledger, a member waits until it has met all voters. This one reaches only the leader.
    fn start_in_doubt(&mut self, m: usize, leader: usize) -> Outcome {
        let follower = self.cluster.other_than(&[leader]);
        self.cluster.network.severed.insert([m, follower]);
        let ledger = self.cluster.machine_mut(m).directory.ledger.as_mut().expect("it has met others");
        *ledger = [&[ledger[0] ^ 1], &ledger[1..]].concat().into();

        self.cluster.start(m)?;
        self.cluster.pass(HEALTHY_NS)
    }

    fn remove(&mut self, endpoint: usize, m: usize) -> Outcome {
        let id = self.cluster.id(m);
        self.cluster.members[m].is_removed = true;
        self.cluster.load.spared.push(m);

        self.cluster.succeed(endpoint, Request::MemberRemove { id }, "the other voters are healthy")?;
        self.listed.remove(&id);
        Ok(())
    }

    fn remove_follower(&mut self) -> Outcome {
        let since_ns = self.cluster.now_ns();
        let leader = self.cluster.settle("a cluster without faults")?;
        let follower = self.cluster.other_than(&[leader]);
        let endpoint = self.cluster.other_than(&[follower]);
        let election_count = self.cluster.election_count();

        self.remove(endpoint, follower)?;
        self.await_stop(follower, STOP_NS)?;
        let again = Request::MemberRemove { id: self.cluster.id(follower) };
        self.cluster.refuse(endpoint, again, Status::MemberNotFound, "it was removed before")?;

        let count = self.cluster.election_count() - election_count;
        require!(
            "election",
            "removal-keeps-the-leader",
            count == 0,
            "a follower's removal costs {count} elections"
        );
        self.cluster.check_load(since_ns, &[follower], 2 * self.cluster.prompt_ns(), "a follower was removed")
    }

    /// The others elect a leader at the latest when they have missed the old one for a random timeout.
    fn remove_leader(&mut self) -> Outcome {
        let since_ns = self.cluster.now_ns();
        let leader = self.cluster.settle("a cluster without faults")?;
        let endpoint = self.any_voter();
        let outage_ns = 2 * ELECTION_NS + 3 * HEARTBEAT_NS + 2 * self.cluster.prompt_ns();

        self.remove(endpoint, leader)?;
        self.await_stop(leader, STOP_NS + outage_ns)?;
        self.cluster.pass(outage_ns)?;
        self.cluster.check_load(since_ns, &[leader], outage_ns, "the leader was removed")
    }

    /// Waits until a removed member has stopped by itself. It must not serve again after a restart.
    fn await_stop(&mut self, m: usize, within_ns: u64) -> Outcome {
        let has_stopped =
            self.cluster.pass_until(within_ns, |cluster| cluster.machine(m).process.is_none())?;
        require!(
            "members",
            "removed-member-stops",
            has_stopped,
            "m{m} has not stopped within {} of its removal",
            ms(within_ns)
        );

        self.cluster.start(m)?;
        self.cluster.pass(STOP_NS)?;
        let is_serving = self.cluster.machine(m).is_serving();
        require!("members", "removed-member-stays-out", !is_serving, "m{m} serves again after a restart");

        self.cluster.kill(m);
        Ok(())
    }

    fn check_lists(&mut self) -> Outcome {
        self.cluster.settle("a cluster after a change")?;
        for m in self.cluster.running() {
            let response =
                self.cluster.succeed(m, Request::MemberList { linearizable: true }, "nothing is broken")?;
            let Response::MemberList { members, .. } = response else {
                unreachable!("the request is a list")
            };

            let listed: BTreeMap<MemberId, bool> = members.iter().map(|it| (it.id, it.is_learner)).collect();
            let expected = &self.listed;
            require!(
                "members",
                "members-as-expected",
                listed == *expected,
                "m{m} lists {listed:x?}, not {expected:x?}"
            );
        }
        Ok(())
    }
}
