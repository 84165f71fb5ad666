//! A request times out only when its time is over, and only for a reason that the run shows.
//!
//! The reasons are observed, not derived from the faults of the plan. So the rule holds in every run, as soon as its
//! cluster has worked well for a few seconds.

use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::{AuthRequest, Request};
use holdfast_core::status::Status;
use holdfast_scenarios::{Action, FilterAction};

use super::members::is_quorum;
use super::memory::may_wait_for_memory;
use super::{Checks, Turn};
use crate::checks::history::matching::goes_through_log;
use crate::checks::history::members::is_about_members;
use crate::describe;
use crate::exceptions::Exception;
use crate::history::Op;
use crate::plan::{MS, SECOND};
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;

/// A member is slow if one step takes longer: a tick, a flush, a series of turns, or catching up with the leader.
const STEP_NS_MAX: u64 = 500 * MS;

/// A transfer of leadership must succeed if this many flushes fit into an election timeout, after which the leader
/// gives up. The successor may need two flushes to catch up, and the time of a third is left for ticks and messages.
const TRANSFER_FLUSH_COUNT: u64 = 3;

/// A request waits for this time and two election timeouts.
const REQUEST_NS: u64 = 5 * SECOND;

/// A leader proposes a dropped revocation again after this time, and renewals of the lease wait for that.
pub const REVOCATION_RETRY_NS: u64 = 7 * SECOND;

/// When the cluster last gave requests a reason to time out.
#[derive(Debug, Default)]
pub struct Troubles {
    /// A member was slow, or its leader changed.
    pub slow_ns: u64,
    /// A member waited for its disk for longer than a transfer of leadership may allow.
    long_flush_ns: Option<u64>,
    /// A leader may have dropped proposals: it was overloaded, or had to hand over.
    dropped_ns: u64,
    /// A leader may have refused a change of members, because too many of its entries were unapplied.
    pub overloaded_ns: Option<u64>,
    /// An etcd may have led.
    etcd_ns: Option<u64>,
    /// The number of lost messages, and the times of the last two.
    lost_count: u64,
    lost_ns: [u64; 2],
}

/// How promptly a process works.
#[derive(Debug, Default)]
pub struct Pace {
    /// When it last took a tick, had no work left, and waited for no flush.
    ticked_ns: u64,
    idle_ns: u64,
    flushed_ns: u64,
    /// Whether it waited for a flush after its previous turn.
    was_flushing: bool,
    /// The last entry of the leader's log at this time. It is replaced when the member has applied it.
    target: u64,
    target_ns: u64,
    /// When it last knew no leader that it could reach.
    alone_ns: u64,
    /// When it last installed a snapshot.
    snapshot_ns: u64,
    /// When it last was slow.
    slow_ns: u64,
    /// What it has forwarded to its current leader and that has not arrived, with the time.
    forwards: Vec<(Vec<Proposal>, u64)>,
}

impl Checks {
    pub(super) fn note_trouble_of_input(
        &mut self,
        env: &Environment,
        machines: &Machines,
        m: usize,
        input: &Input,
    ) {
        let now_ns = env.clock.now_ns;
        match input {
            Input::Unreachable { member } => {
                let process = machines[m].process.as_ref().expect("it takes a turn");
                if process.node.election_status().leader == Some(*member) {
                    self.runs[m].pace.alone_ns = now_ns;
                }
            }
            Input::Peer { from, message: PeerMessage::Forward { commands } } if self.statuses[m].leads => {
                let Some(sender) = machines.number_of(*from) else { return };
                // A late copy for a former leader does not make up for the loss of the one for the current leader.
                if self.statuses[m].term < self.statuses[sender].term {
                    return;
                }
                let forwards = &mut self.runs[sender].pace.forwards;
                if let Some(position) = forwards.iter().rposition(|(sent, _)| sent == commands)
                    && now_ns - forwards.remove(position).1 > STEP_NS_MAX
                {
                    self.note_slow(sender, now_ns);
                }
            }
            _ => {}
        }
    }

    fn note_trouble_of_effect(&mut self, now_ns: u64, m: usize, effect: &Effect) {
        let pace = &mut self.runs[m].pace;
        match effect {
            Effect::Note(Note::LeaderChanged { leader, .. }) => {
                self.troubles.slow_ns = now_ns;
                pace.alone_ns = now_ns;
                // The next leader must receive everything again.
                pace.forwards.retain(|_| leader.is_none());
            }
            Effect::Note(Note::SnapshotInstalled { .. }) => pace.snapshot_ns = now_ns,
            Effect::Send { message: PeerMessage::Forward { commands }, .. } => {
                pace.forwards.push((commands.clone(), now_ns));
            }
            _ => {}
        }
    }

    /// Records after a turn whether the member is slow, or may drop proposals.
    pub(super) fn note_troubles(&mut self, env: &Environment, machines: &Machines, turn: &Turn<'_>) {
        let m = turn.member;
        let now_ns = env.clock.now_ns;
        turn.effects.iter().for_each(|effect| self.note_trouble_of_effect(now_ns, m, effect));
        if self.is_slow(m, now_ns) {
            self.note_slow(m, now_ns);
        }
        let flush_ns = now_ns - self.runs[m].pace.flushed_ns;
        if self.runs[m].pace.was_flushing && TRANSFER_FLUSH_COUNT * flush_ns > env.plan.election_ns() {
            self.troubles.long_flush_ns = Some(now_ns);
        }

        let status = self.statuses[m];
        if self.runs[m].pressure.dropped_at == Some(turn.now) {
            self.troubles.dropped_ns = now_ns;
        }
        if (status.leads || status.led) && (self.has_backlog(env, m) || self.runs[m].pressure.is_log_full) {
            self.troubles.overloaded_ns = Some(now_ns);
        }
        if turn.node.state().follows_etcd() {
            self.troubles.etcd_ns = Some(now_ns);
        }
        for _ in self.troubles.lost_count..env.counts.messages_lost {
            self.troubles.lost_ns = [self.troubles.lost_ns[1], now_ns];
        }
        self.troubles.lost_count = env.counts.messages_lost;
        if !status.has_leader || (turn.has_tick && status.applied >= self.runs[m].pace.target) {
            let leader = self.leader().and_then(|leader| machines[leader].process.as_ref());
            let pace = &mut self.runs[m].pace;
            pace.target = leader.map_or(0, |leader| leader.node.gauges().last_index);
            pace.target_ns = now_ns;
        }
        let run = &mut self.runs[m];
        run.pace.was_flushing = run.append_ticks.is_some();
        let times = [
            (turn.has_tick, &mut run.pace.ticked_ns),
            (turn.is_idle, &mut run.pace.idle_ns),
            (run.append_ticks.is_none(), &mut run.pace.flushed_ns),
            (!status.has_leader, &mut run.pace.alone_ns),
        ];
        times.into_iter().filter(|(is_now, _)| *is_now).for_each(|(_, at_ns)| *at_ns = now_ns);
    }

    fn note_slow(&mut self, m: usize, now_ns: u64) {
        self.runs[m].pace.slow_ns = now_ns;
        self.troubles.slow_ns = now_ns;
    }

    fn is_slow(&self, m: usize, now_ns: u64) -> bool {
        let Pace { ticked_ns, idle_ns, flushed_ns, target_ns, .. } = self.runs[m].pace;
        now_ns - ticked_ns.min(idle_ns).min(flushed_ns).min(target_ns) > STEP_NS_MAX
    }

    /// Checks the responses of a turn that are timeouts.
    pub fn check_timeouts(&self, env: &mut Environment, machines: &Machines, turn: &Turn<'_>) {
        let m = turn.member;
        for effect in turn.effects {
            let Effect::Reply { waiter, result: Err(status) } = effect else { continue };
            let number = op_of(*waiter);
            let Some(arrived) = self.runs[m].waits.arrival(number).filter(|_| is_timeout(*status)) else {
                continue;
            };
            let op = &env.history.ops[number];
            let waited_ns = turn.now.since_ns(arrived);
            let is_early = waited_ns < request_ns(env, turn.member);

            let mut reasons = reasons_to_give_up(env, turn, op, is_early, &self.runs[m].pace);
            if !is_early {
                reasons.extend(self.troubles_of_cluster(env, machines, op));
                reasons.extend(self.troubles_of_request(env, machines, op));
            }
            if !env.excuses.accept_any(&reasons) {
                let why =
                    if is_early { "before its time is over" } else { "although the cluster works well" };
                let request = describe::request(&op.request);
                env.fail("timeout", format!("m{m} answers {request} with {status:?}, {why}"));
            }
        }
    }

    /// What may have kept a member from serving any request.
    fn troubles_of_cluster(&self, env: &Environment, machines: &Machines, op: &Op) -> Reasons {
        let now_ns = env.clock.now_ns;
        let since_ns = now_ns.saturating_sub(serving_ns(env));
        let leader =
            self.leader().filter(|leader| self.statuses[*leader].term == self.statuses[op.member].term);

        let was_alone = |m: usize| self.runs[m].pace.alone_ns >= since_ns;
        let is_prompt = |m: usize| {
            machines[m].process.is_some() && self.runs[m].pace.slow_ns < since_ns && !self.is_slow(m, now_ns)
        };
        let has_prompt_quorum = is_prompt(op.member)
            && leader.is_none_or(is_prompt)
            && is_quorum(self.configs.voters(), |m| is_prompt(m) && (m == op.member || !was_alone(m)));

        vec![
            (Exception::NoLeader, leader.is_none() || was_alone(op.member)),
            (Exception::SlowQuorum, !has_prompt_quorum),
            (Exception::MoveFromEtcd, self.troubles.etcd_ns >= Some(op.call.at_ns)),
            (Exception::DelayedMessages, delays_messages(env, since_ns)),
        ]
    }

    /// Whether a message was lost, or any member was slow, down or without a leader, since this time.
    fn was_disturbed(&self, env: &Environment, machines: &Machines, since_ns: u64) -> bool {
        let is_troubled = |m: usize| {
            machines[m].process.is_none()
                || self.runs[m].pace.alone_ns >= since_ns
                || self.is_slow(m, env.clock.now_ns)
        };

        self.troubles.slow_ns.max(self.troubles.lost_ns[1]) >= since_ns
            || self.troubles.long_flush_ns >= Some(since_ns)
            || delays_messages(env, since_ns)
            || (0..machines.announced_count).any(is_troubled)
    }

    /// What may have kept a member from serving this kind of request.
    fn troubles_of_request(&self, env: &Environment, machines: &Machines, op: &Op) -> Reasons {
        let now_ns = env.clock.now_ns;
        let since_ns = now_ns.saturating_sub(serving_ns(env));

        let is_login = matches!(op.request, Request::Auth(AuthRequest::Authenticate { .. }));
        let is_write = goes_through_log(&op.request);
        let forwards = &self.runs[op.member].pace.forwards;
        let lost_count = forwards.iter().filter(|(_, sent_ns)| *sent_ns >= since_ns).count();

        let is_transfer = matches!(op.request, Request::MoveLeader { .. } | Request::HandOver);
        let is_renewal = matches!(op.request, Request::LeaseKeepAlive { .. });
        let retry_ns = (REVOCATION_RETRY_NS as f64 / (1.0 - env.plan.drift)) as u64;
        let is_revocation_late =
            env.history.bounds.backlog_ns > 0 || self.troubles.dropped_ns + retry_ns >= since_ns;

        vec![
            (Exception::FailedTransfer, is_transfer && self.was_disturbed(env, machines, op.call.at_ns)),
            (Exception::LateRevocation, is_renewal && is_revocation_late),
            (Exception::LostCopies, is_proposed(&op.request) && lost_count > 1),
            (Exception::LostQuestions, (is_login || !is_write) && self.troubles.lost_ns[0] >= since_ns),
        ]
    }
}

fn is_proposed(request: &Request) -> bool {
    goes_through_log(request) || is_about_members(request) || matches!(request, Request::Downgrade { .. })
}

/// Exceptions, and whether each applies.
type Reasons = Vec<(Exception, bool)>;

/// Why a member may know, even before the time of a request is over, that it will not learn the result.
fn reasons_to_give_up(env: &Environment, turn: &Turn<'_>, op: &Op, is_early: bool, pace: &Pace) -> Reasons {
    let has_new_state = pace.snapshot_ns == env.clock.now_ns;
    let was_listing = is_early
        && may_wait_for_memory(&op.request)
        && (op.call.at_ns..env.clock.now_ns).contains(&pace.snapshot_ns);
    let has_followed = !turn.gauges.is_leader || pace.alone_ns >= op.call.at_ns;
    let is_promotion = matches!(op.request, Request::MemberPromote { .. });
    let is_checked_again =
        is_about_members(&op.request) && env.plan.membership.strict_reconfig && turn.has_tick;

    vec![
        (Exception::SkippedBySnapshot, has_new_state && is_proposed(&op.request)),
        (Exception::ResponseAfterSnapshot, was_listing && goes_through_log(&op.request)),
        (Exception::UnsafeChange, is_early && (is_checked_again || is_promotion && has_followed)),
    ]
}

/// The time in which a cluster without slow members serves any request: members notice a change of leader within two
/// election timeouts, and the rest are four steps and a few messages. Their delays are exponentially distributed.
fn serving_ns(env: &Environment) -> u64 {
    let network = &env.plan.network;
    let messages_ns = network.base_ns.1 as f64 * (10.0 + 30.0 * network.tail);
    let steps_ns = (4 * STEP_NS_MAX) as f64 / (1.0 - env.plan.drift);
    2 * env.plan.election_ns() + (steps_ns + messages_ns) as u64
}

/// Whether messages may have been held back after `since_ns`.
fn delays_messages(env: &Environment, since_ns: u64) -> bool {
    !env.plan.network.slow_links.is_empty()
        || env.performed.done.iter().any(|performed| match performed.action {
            Action::Clog { lasts_ns, .. } => performed.at.at_ns + lasts_ns >= since_ns,
            Action::Filter { action, .. } => action == FilterAction::Hold,
            _ => false,
        })
}

/// How long a request may wait in a member, by its clock.
pub fn request_ns(env: &Environment, m: usize) -> u64 {
    REQUEST_NS + 2 * env.plan.election_ns_of(m)
}

pub fn is_timeout(status: Status) -> bool {
    matches!(
        status,
        Status::Timeout
            | Status::TimeoutDueToLeaderFail
            | Status::TimeoutDueToConnectionLost
            | Status::TimeoutLeaderTransfer
            | Status::ContextDeadlineExceeded
            | Status::NoLeader
    )
}
