//! Users change keys, leases and roles, while leaders change, members lag, clocks are wrong, and the cluster is
//! upgraded. Every member must then know who made each change, and when. An auditor follows the trail meanwhile.

mod trail;

use holdfast_core::Request;
use holdfast_core::base::LeaseId;
use holdfast_core::internal::changes::{
    ChangesAnswer, ChangesQuery, Position, TrailEntry, TrailId, TrailPage,
};
use holdfast_core::internal::state::{STAMPS_SINCE, STATE_VERSION};
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::{AuthRequest, LeaseGrantRequest, PutRequest, Secret};

use super::calls::Call;
use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS};
use super::times::answer_of;
use super::{Outcome, require};
use crate::plan::{MS, SECOND};
use crate::world::stalls::Writes;
use crate::world::true_ms;

const USERS: [&str; 3] = ["root", "ann", "bob"];

const MINUTE_MS: i64 = 60_000;
const YEAR_MS: i64 = 365 * 24 * 60 * MINUTE_MS;

/// What the script knows besides the calls of its clients.
struct Script<'a> {
    cluster: &'a mut Cluster,
    /// How far a wrong clock is ahead.
    error_ms: i64,
    /// The calls that have granted a lease, and those that have added a role.
    grants: Vec<(LeaseId, usize)>,
    added_roles: Vec<(String, usize)>,
    /// What the auditor has received, and where it continues.
    trail: Vec<TrailEntry>,
    position: Position,
    /// The auditor's open call.
    trail_call: Option<usize>,
    trail_id: Option<TrailId>,
}

pub fn run(cluster: &mut Cluster) -> Outcome {
    let skew_ms = *cluster.rng.pick(&[0, 0, 0, 40, 2000]);
    let error_ms =
        *cluster.rng.pick(&[2 * MINUTE_MS, 120 * MINUTE_MS, YEAR_MS]) * *cluster.rng.pick(&[1, -1]);
    let is_old = cluster.rng.chance(0.3);
    let size = *cluster.rng.pick(&[1, 3, 3, 3]);

    let mut plan = cluster.draw_plan(size);
    for member in &mut plan.members {
        let rng = &mut cluster.rng;
        member.state_version = if is_old { STAMPS_SINCE - 1 } else { STATE_VERSION };
        member.limits.log_tail_bytes_max = *rng.pick(&[1 << 10, 1 << 20]);
        member.limits.log_lag_bytes_max = member.limits.log_tail_bytes_max;
        member.limits.checkpoint_log_bytes_min = *rng.pick(&[64 << 10, 1 << 20]);
        member.sizes.record_bytes_max = *rng.pick(&[100, 64 << 10]);
    }
    cluster.equip(plan);

    for m in 0..size {
        let ahead_ms = cluster.rng.below(2 * skew_ms as u64 + 1) as i64 - skew_ms;
        cluster.set_clock(m, ahead_ms);
    }
    cluster.start_founders()?;
    cluster.clocks.skew_ms = skew_ms;
    let mut script = Script {
        cluster,
        error_ms,
        grants: Vec::new(),
        added_roles: Vec::new(),
        trail: Vec::new(),
        position: Position::FIRST,
        trail_call: None,
        trail_id: None,
    };

    script.add_users()?;
    script.cluster.begin_load(25 * MS, 60, 20)?;
    if is_old {
        script.upgrade()?;
    }
    for _ in 0..6 {
        script.cluster.calls.user = Some(*script.cluster.rng.pick(&USERS));
        script.take_step()?;
        script.cluster.settle("a cluster without faults")?;
        script.ask_members();
    }

    script.end_changes()?;
    script.check_auditor()
}

impl Script<'_> {
    fn add_users(&mut self) -> Outcome {
        for user in USERS {
            let name = user.to_owned();
            let add =
                AuthRequest::UserAdd { name: name.clone(), password: Secret::new("pw"), no_password: false };
            for request in [add, AuthRequest::UserGrantRole { name, role: "root".to_owned() }] {
                self.cluster.succeed(0, Request::Auth(request), "the cluster is new")?;
            }
        }
        self.cluster.succeed(0, Request::Auth(AuthRequest::Enable), "root exists")?;
        self.cluster.calls.user = Some("root");
        self.cluster.pass(HEARTBEAT_NS)
    }

    fn upgrade(&mut self) -> Outcome {
        for m in self.cluster.running() {
            self.cluster.pass_up_to(SECOND)?;
            self.cluster.clocks.upgrade_ns.start = self.cluster.now_ns();
            self.cluster.kill(m);
            self.cluster.plan_mut(m).state_version = STATE_VERSION;
            self.cluster.start(m)?;
            self.cluster.settle("a cluster that is upgraded")?;
        }

        // A new leader waits for the reports of the others, which come twice a second.
        self.cluster.pass(SECOND)?;
        self.cluster.clocks.upgrade_ns.end = self.cluster.now_ns();
        Ok(())
    }

    fn take_step(&mut self) -> Outcome {
        let is_alone = self.cluster.size() == 1;
        match self.cluster.rng.below(10) {
            0 => self.restart_leader(),
            1 => self.lead_with_wrong_clock(),
            2 => self.end_lease(),
            3 => self.add_role(),
            4 => {
                let m = self.cluster.other_than(&[]);
                self.cluster.compact(m)
            }
            5 | 6 if !is_alone => self.hold_member_back(),
            7 if !is_alone => {
                self.cluster.world.network.lost =
                    Some(|message| matches!(message, PeerMessage::Forward { .. }));
                self.cluster.pass(2 * ELECTION_NS)
            }
            8 if !is_alone => self.take_over_with_wrong_clock(),
            _ => self.cluster.pass_up_to(2 * SECOND),
        }
    }

    fn restart_leader(&mut self) -> Outcome {
        let leader = self.cluster.settle("a cluster without faults")?;
        self.cluster.kill(leader);
        self.cluster.pass_up_to(3 * ELECTION_NS)?;
        self.cluster.start(leader)
    }

    /// A member is paused or cut off, perhaps the leader. It may then need a snapshot.
    fn hold_member_back(&mut self) -> Outcome {
        let m = self.cluster.other_than(&[]);
        let duration_ns = self.cluster.rng.between(HEARTBEAT_NS, 4 * SECOND);
        if self.cluster.rng.chance(0.5) {
            self.cluster.pause(m, duration_ns);
        }
        self.cluster.network.silenced.insert(m);
        self.cluster.pass(duration_ns)?;

        self.ask_members();
        self.cluster.heal();
        self.cluster.pass(3 * ELECTION_NS)
    }

    /// The wrong clock begins and ends to lead by being set, by a restart, or by a transfer.
    fn lead_with_wrong_clock(&mut self) -> Outcome {
        self.await_answers()?;
        self.write_at_leader()?;
        let from_ns = self.cluster.now_ns();
        let m = self.cluster.other_than(&[]);
        self.set_clock(m, self.error_ms)?;
        self.move_leader(m)?;
        self.cluster.pass_up_to(2 * SECOND)?;
        self.write_at_leader()?;

        if self.cluster.size() > 1 && self.cluster.rng.chance(0.5) {
            let other = self.cluster.other_than(&[m]);
            self.move_leader(other)?;
        }
        self.set_clock(m, -self.error_ms)?;
        self.write_at_leader()?;
        self.cluster.clocks.wrong_ns.push(from_ns..self.cluster.now_ns());

        // Nobody asks a member until it has applied the correction.
        self.cluster.pass(HEARTBEAT_NS)
    }

    /// A member with a wrong clock is elected before it has applied the last times of its predecessor.
    fn take_over_with_wrong_clock(&mut self) -> Outcome {
        self.await_answers()?;
        self.write_at_leader()?;
        let from_ns = self.cluster.now_ns();
        let leader = self.cluster.settle("a cluster without faults")?;
        let successor = self.cluster.other_than(&[leader]);

        for m in self.cluster.running().filter(|m| *m != successor) {
            self.cluster.world.stall_disk(m, Writes::Log);
        }
        self.cluster.pass_up_to(ELECTION_NS / 2)?;

        self.shift_clock(successor, self.error_ms);
        self.cluster.kill(leader);
        (0..self.cluster.size()).for_each(|m| self.cluster.world.release_disk(m));
        self.write_at_leader()?;

        self.shift_clock(successor, -self.error_ms);
        self.write_at_leader()?;
        self.cluster.clocks.wrong_ns.push(from_ns..self.cluster.now_ns());
        self.cluster.start(leader)?;
        self.cluster.settle("a cluster without faults")?;
        self.cluster.pass(HEARTBEAT_NS)
    }

    /// A question that stayed open could be answered while a wrong clock hides the right times.
    fn await_answers(&mut self) -> Outcome {
        let is_open_question = |call: &Call| call.is_open() && matches!(call.request, Request::Changes(_));
        while let Some(number) = self.cluster.calls.list.iter().position(is_open_question) {
            self.cluster.await_reply(number)?.ok();
        }
        Ok(())
    }

    fn shift_clock(&mut self, m: usize, by_ms: i64) {
        self.cluster.log(|| format!("the clock of m{m} is set by {by_ms} ms"));
        self.cluster.set_clock(m, self.cluster.clock_ahead_ms(m) + by_ms);
    }

    /// The member may also restart.
    fn set_clock(&mut self, m: usize, by_ms: i64) -> Outcome {
        self.shift_clock(m, by_ms);
        if self.cluster.rng.chance(0.4) {
            self.cluster.kill(m);
            self.cluster.start(m)?;
        }
        Ok(())
    }

    fn move_leader(&mut self, to: usize) -> Outcome {
        self.cluster.pass(ELECTION_NS)?;
        let leader = self.cluster.settle("a cluster without faults")?;
        let target = self.cluster.id(to);
        self.cluster.succeed(leader, Request::MoveLeader { target }, "all members run").map(drop)
    }

    fn write_at_leader(&mut self) -> Outcome {
        let leader = self.cluster.settle("a cluster without faults")?;
        self.cluster.put(leader, "marker", 10, "all members run").map(drop)
    }

    /// One user requests a lease, and another puts its key. It expires, or is revoked.
    fn end_lease(&mut self) -> Outcome {
        let id = LeaseId(100 + self.grants.len() as i64);
        let is_revoked = self.cluster.rng.chance(0.4);
        let m = self.cluster.other_than(&[]);
        self.grants.push((id, self.cluster.calls.list.len()));
        self.cluster.succeed(m, Request::LeaseGrant(LeaseGrantRequest { id, ttl: 3 }), "all members run")?;

        self.cluster.calls.user = Some(*self.cluster.rng.pick(&USERS));
        let put = PutRequest { lease: id, ..self.cluster.calls.put(&format!("lease/{id}"), 10) };
        self.cluster.succeed(m, Request::Put(put), "the lease is new")?;
        if is_revoked {
            self.cluster.succeed(m, Request::LeaseRevoke { id }, "the lease is new")?;
        }
        Ok(())
    }

    fn add_role(&mut self) -> Outcome {
        let role = format!("role {}", self.added_roles.len());
        let m = self.cluster.other_than(&[]);
        self.added_roles.push((role.clone(), self.cluster.calls.list.len()));
        self.cluster.succeed(m, Request::Auth(AuthRequest::RoleAdd { role }), "the role is new")?;

        // A member that has not applied it would propose writes with an old auth revision.
        self.cluster.pass(HEARTBEAT_NS)
    }

    /// The auditor continues at any member, and each is asked for the revision at some time.
    fn ask_members(&mut self) {
        let m = self.cluster.other_than(&[]);
        self.take_trail_page();
        self.trail_call = Some(self.ask_for_trail(m));

        for m in self.cluster.running() {
            let unix_ms = true_ms(self.cluster.now_ns().saturating_sub(self.cluster.rng.below(5 * SECOND)));
            self.cluster.ask(m, ChangesQuery::RevisionAt { unix_ms });
        }
    }

    fn ask_for_trail(&mut self, m: usize) -> usize {
        self.cluster.ask(m, ChangesQuery::Trail { after: self.trail_id.map(|trail| (trail, self.position)) })
    }

    /// Takes entries from the response to the auditor's call, if there is one. Returns whether it had any.
    fn take_trail_page(&mut self) -> bool {
        let answer = self.trail_call.take().and_then(|number| answer_of(&self.cluster.calls.list[number]));
        let Some(ChangesAnswer::Trail(Ok(TrailPage { trail, entries }))) = answer.cloned() else {
            return false;
        };
        self.trail_id = Some(trail);

        // The auditor stops anywhere in a page.
        let has_entries = !entries.is_empty();
        let count = self.cluster.rng.between(1, 2 * entries.len() as u64 + 1) as usize;
        for (entry, position) in entries.into_iter().take(count) {
            self.trail.push(entry);
            self.position = position;
        }
        has_entries
    }

    /// Lets the leases end, and has a follower ask for the time, which all members must then apply.
    fn end_changes(&mut self) -> Outcome {
        self.cluster.load.interval_ns = None;
        self.cluster.heal();
        self.cluster.pass(8 * SECOND)?;
        self.cluster.settle("a cluster without faults")?;

        let asked_ms = true_ms(self.cluster.now_ns()) - self.cluster.clocks.skew_ms;
        let m = self.cluster.other_than(&[]);
        self.cluster.ask(m, ChangesQuery::RevisionAt { unix_ms: asked_ms + 2 * self.cluster.clocks.skew_ms });
        self.cluster.pass(2 * HEARTBEAT_NS)?;

        for m in self.cluster.running() {
            let now_ms = self.cluster.node(m).state().kv.stamps.clock.now_ms();
            require!(
                "read",
                "stamp-time-on-request",
                now_ms >= Some(asked_ms),
                "the log of m{m} ends at {now_ms:?}, but the time was requested at {asked_ms}"
            );
        }
        Ok(())
    }
}
