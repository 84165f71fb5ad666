//! Membership requests of simulated operators. Some are unwise, or sent at a bad moment.

use std::collections::BTreeMap;

use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::internal::members::derive_added_member_id;
use holdfast_core::request::{Member, Request, Response};

use super::Clients;
use crate::checks::cluster::Checks;
use crate::marks::Mark;
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::world::environment::Environment;
use crate::world::event::Event;
use crate::world::machines::Machines;

/// Wall clock time of the operators when the run begins.
const UNIX_S: u64 = 1_700_000_000;

const BAD_URLS: [&str; 10] = [
    "m1:2380",
    "://m1:1",
    "ftp://m1:1",
    "http://m1",
    "http://m1:2380/path",
    "http://m 1:1",
    "http://::1:1",
    "http://[::1]",
    "http://m1]:1",
    "http://m1:port",
];

/// State of the simulated operators.
#[derive(Debug)]
pub struct Admin {
    rng: Rng,
    /// Requests that added members; some are repeated unchanged.
    add_requests: Vec<Request>,
    /// For each machine, the one that took over its address.
    successors: BTreeMap<usize, usize>,
    /// Number of URLs that members moved to, to make new ones unique.
    moves: u64,
}

impl Admin {
    pub fn new(seed: u64) -> Admin {
        Admin {
            rng: Rng::named(seed, "admin"),
            add_requests: Vec::new(),
            successors: BTreeMap::new(),
            moves: 0,
        }
    }

    /// Forgets the requests that have added members, so that none is repeated for a machine that no longer exists.
    pub fn forget_requests(&mut self) {
        self.add_requests.clear();
    }

    /// Records that a machine takes over the address of another one.
    pub fn set_successor(&mut self, former: usize, successor: usize) {
        self.successors.insert(former, successor);
    }

    /// The machine whose address machine `m` took over.
    pub fn successor_of(&self, m: usize) -> Option<usize> {
        self.successors.iter().find(|(_, successor)| **successor == m).map(|(former, _)| *former)
    }

    /// The machine that took over the address of machine `m`.
    pub fn successor(&self, m: usize) -> Option<usize> {
        self.successors.get(&m).copied()
    }
}

/// The current members, as an operator sees them.
struct KnownMembers {
    voters: Vec<MemberId>,
    learners: Vec<MemberId>,
}

impl KnownMembers {
    fn any(&self, rng: &mut Rng) -> MemberId {
        let index = rng.below((self.voters.len() + self.learners.len()) as u64) as usize;
        *self.voters.get(index).unwrap_or_else(|| &self.learners[index - self.voters.len()])
    }
}

impl Clients {
    /// Sometimes returns a membership request, and the member that receives it.
    pub fn next_membership_request(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        client: u32,
    ) -> Option<(usize, Request)> {
        if env.plan.wipes.repair > 0.0 {
            return self.next_repair(env, machines, checks, client);
        }
        if env.plan.membership.share == 0.0 || !self.admin.rng.chance(env.plan.membership.share) {
            return None;
        }
        let members = checks.configs.member_table().list();
        let (learners, voters): (Vec<_>, Vec<_>) = members.into_iter().partition(|member| member.is_learner);
        let ids = |members: Vec<Member>| members.into_iter().map(|member| member.id).collect();
        let known = KnownMembers { voters: ids(voters), learners: ids(learners) };
        if known.voters.is_empty() {
            return None;
        }
        let request = self.draw_change(env, machines, checks, &known)?;
        let leader = checks.leader().filter(|_| self.admin.rng.chance(0.5));
        let is_handover = matches!(request, Request::MoveLeader { .. });
        let member = match (leader.or_else(|| checks.leader().filter(|_| is_handover)), is_handover) {
            (Some(leader), true) => leader,
            _ => self.choose_member(env, machines, checks, client),
        };
        Some((member, request))
    }

    /// A request that restores the size of a cluster that lost disks. No other member is removed meanwhile.
    fn next_repair(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        client: u32,
    ) -> Option<(usize, Request)> {
        if !self.admin.rng.chance(env.plan.wipes.repair) {
            return None;
        }
        let members = checks.configs.member_table().list();
        let is_lost = |id: MemberId| machines.number_of(id).is_some_and(|m| machines[m].directory.is_wiped);
        let lost = members.iter().find(|member| is_lost(member.id));
        let learner = members.iter().find(|member| member.is_learner);
        let request = match (lost, learner) {
            (Some(lost), _) => Request::MemberRemove { id: lost.id },
            (None, Some(learner)) => Request::MemberPromote { id: learner.id },
            (None, None) if members.len() < env.plan.members.len() => {
                if machines.len() >= env.plan.members_max() {
                    return None;
                }
                let is_learner = self.admin.rng.chance(0.5);
                self.add(env, machines, checks, is_learner)
            }
            (None, None) => return None,
        };
        Some((self.choose_member(env, machines, checks, client), request))
    }

    fn draw_change(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        known: &KnownMembers,
    ) -> Option<Request> {
        let has_free_machine = machines.len() < env.plan.members_max();
        let may_add_voter = has_free_machine && known.voters.len() < env.plan.membership.voters_max;
        let is_large = known.voters.len() > 2;
        let weights = [
            if may_add_voter { 3 } else { 0 },
            if has_free_machine { 3 } else { 0 },
            if known.learners.is_empty() { 1 } else { 5 },
            if is_large { 4 } else { 1 },
            1,
            3,
            1,
            u32::from(!self.admin.add_requests.is_empty()),
        ];
        Some(match self.admin.rng.weighted(&weights) {
            0 => self.add(env, machines, checks, false),
            1 => self.add(env, machines, checks, true),
            2 => self.promote(known),
            3 => self.remove(machines, checks, known),
            4 => self.update(machines, known),
            5 => self.move_leader(known),
            6 => Request::MemberList { linearizable: self.admin.rng.chance(0.7) },
            _ => self.admin.rng.pick(&self.admin.add_requests.clone()).clone(),
        })
    }

    fn add(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        is_learner: bool,
    ) -> Request {
        // The wall clocks of operators differ from each other and from those of members.
        let unix_s = UNIX_S + env.clock.now_ns / SECOND + self.admin.rng.below(3) * 3600;
        let is_repair = env.plan.wipes.repair > 0.0;
        if !is_repair && self.admin.rng.chance(0.05) {
            return Request::MemberAdd { peer_urls: self.bad_urls(), is_learner, unix_s };
        }
        let m = machines.len();
        let (peer_url, former) = self.draw_address(env, machines, checks, m);
        let peer_urls = vec![peer_url];
        let id = derive_added_member_id(&peer_urls, unix_s);
        let request = Request::MemberAdd { peer_urls, is_learner, unix_s };
        // A repeated request within the same second gives the same member id, so the member may exist already.
        if machines.number_of(id).is_none() && machines.add_machine(env, id).is_some() {
            if let Some(former) = former {
                self.admin.set_successor(former, m);
            }
            if self.admin.rng.chance(env.plan.membership.early) {
                let pause_ns = env.random.draw_pause((MS, SECOND));
                env.clock.schedule_after(pause_ns, Event::Join { member: m as u32 });
            }
        }
        self.admin.add_requests.push(request.clone());
        request
    }

    /// A new address, or that of a removed member whose machine is off.
    fn draw_address(
        &mut self,
        env: &Environment,
        machines: &Machines,
        checks: &Checks,
        m: usize,
    ) -> (String, Option<usize>) {
        let configs = &checks.configs;
        let is_free = |former: &usize| {
            machines[*former].is_off
                && configs.is_removed(machines[*former].id)
                && !self.admin.successors.contains_key(former)
        };
        let free: Vec<usize> = (0..machines.len()).filter(is_free).collect();
        if free.is_empty() || !self.admin.rng.chance(env.plan.membership.takes_address) {
            return (format!("http://m{m}:2380"), None);
        }
        let former = *self.admin.rng.pick(&free);
        (format!("http://m{former}:2380"), Some(former))
    }

    fn promote(&mut self, known: &KnownMembers) -> Request {
        let rng = &mut self.admin.rng;
        let id = match rng.weighted(&[8, 1, 1]) {
            0 if !known.learners.is_empty() => *rng.pick(&known.learners),
            2 => MemberId(77),
            _ => known.any(rng),
        };
        Request::MemberPromote { id }
    }

    fn remove(&mut self, machines: &Machines, checks: &Checks, known: &KnownMembers) -> Request {
        let leader = checks.leader().map(|m| machines[m].id);
        let rng = &mut self.admin.rng;
        let id = match (rng.weighted(&[12, 7, 1, 1]), leader) {
            (1, Some(leader)) => leader,
            (2, _) => MemberId(77),
            // Possibly a removed member.
            (3, _) => *rng.pick(&machines.ids()),
            _ => known.any(rng),
        };
        Request::MemberRemove { id }
    }

    fn update(&mut self, machines: &Machines, known: &KnownMembers) -> Request {
        self.admin.moves += 1;
        let moves = self.admin.moves;
        let rng = &mut self.admin.rng;
        let id = if rng.chance(0.1) { MemberId(77) } else { known.any(rng) };
        let peer_urls = match rng.weighted(&[6, 2, 3]) {
            0 => {
                let form = rng.pick(&[
                    "http://also#:2380",
                    "https://[fe80::#%25eth0]:1",
                    "unix://also#",
                    "unixs:/also/#",
                ]);
                vec![format!("http://moved{moves}:2380"), form.replace('#', &moves.to_string())]
            }
            1 => vec![format!("http://m{}:2380", rng.below(machines.len() as u64))],
            _ => self.bad_urls(),
        };
        Request::MemberUpdate { id, peer_urls }
    }

    fn bad_urls(&mut self) -> Vec<String> {
        let bad = *self.admin.rng.pick(&BAD_URLS);
        let count = self.admin.rng.weighted(&[1, 6, 3]);
        ["http://good:1", bad][2 - count..].iter().map(|url| (*url).to_owned()).collect()
    }

    fn move_leader(&mut self, known: &KnownMembers) -> Request {
        let rng = &mut self.admin.rng;
        let target = match rng.weighted(&[8, 1, 1]) {
            0 => *rng.pick(&known.voters),
            1 => MemberId(77),
            _ => known.any(rng),
        };
        Request::MoveLeader { target }
    }

    /// Handles the response to an operator: starts a machine for an added member, and records marks.
    pub fn on_admin_response(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        result: &Result<Response, Status>,
    ) {
        match result {
            Ok(Response::MemberAdd { member, .. }) => {
                if let Some(m) = machines.number_of(member.id)
                    && !self.admin.rng.chance(env.plan.membership.never)
                {
                    let pause_ns = env.random.draw_pause(env.plan.membership.join_ns);
                    env.clock.schedule_after(pause_ns, Event::Join { member: m as u32 });
                }
            }
            Ok(Response::MoveLeader) => env.marks.hit(Mark::LeadershipTransferred),
            Err(Status::TimeoutLeaderTransfer) => env.marks.hit(Mark::LeadershipTransferTimedOut),
            Err(Status::LearnerNotReady) => env.marks.hit(Mark::LearnerNotReady),
            Err(Status::MemberNotEnoughStarted) => env.marks.hit(Mark::ChangeNeedsStarted),
            Err(Status::Unhealthy) => env.marks.hit(Mark::ChangeNeedsHealthy),
            _ => {}
        }
    }
}
