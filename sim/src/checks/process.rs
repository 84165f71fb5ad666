//! Checks of what one process does with its settings: its timers, limits and figures. A `Monitor` follows each.
//!
//! A member that compacts too seldom or repeats a message too often still gives correct responses, so no history shows
//! it. A monitor sees only the inputs, the effects and the clock of its process, so its rules hold under any fault.

mod admission;
mod auto_compaction;
mod checkpoints;
mod comparisons;
mod etcd_move;
mod figures;
mod forwarding;
mod leadership;
mod lease_timers;
mod loyalty;
mod peers;
mod pre_votes;
pub mod prefix_quotas;
mod promptness;
mod replication;
mod slow_disks;
mod space;
mod streams;
mod transfers;
mod vacancies;

use holdfast_core::Node;
use holdfast_core::base::{Instant, LogIndex, MemberId, WaiterId};
use holdfast_core::boundary::{Effect, EtcdDifference, Input, Note};
use holdfast_core::node::Gauges;
use holdfast_core::request::{Credentials, Request};

pub use self::pre_votes::LogEnd;
use super::cluster::member_log::MemberLog;
use super::cluster::timeouts::{REVOCATION_RETRY_NS, request_ns};
use super::cluster::{Checks, Turn};
use crate::exceptions::Exception;
use crate::oracle::model::ModelCommand;
use crate::plan::MemberPlan;
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;

/// A broken rule: the name of its check, and what the member does.
type Verdict = Result<(), (&'static str, String)>;

/// Returns a `Verdict` with this check and text unless the condition holds.
macro_rules! require {
    ($check:literal, $condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(($check, format!($($text)+)));
        }
    };
}
use require;

/// Follows a process. In each turn, the methods are called in this order.
trait Monitor {
    fn on_input(&mut self, _: &Before<'_>, _: &Input) {}

    fn on_effect(&mut self, _: &After<'_>, _: &Effect) -> Verdict {
        Ok(())
    }

    fn on_end(&mut self, _: &After<'_>) -> Verdict {
        Ok(())
    }
}

/// A process that is about to take an input.
struct Before<'a> {
    env: &'a Environment,
    plan: &'a MemberPlan,
    election_ticks: u32,
    election_ns: u64,
    node: &'a Node,
    gauges: &'a Gauges,
    now: Instant,
    /// Whether the node knows that its boot record is durable.
    is_booted: bool,
    /// Whether no other input of the turn precedes this one.
    is_first: bool,
}

impl Before<'_> {
    /// The request of an input, if the node admits it at once. One with a token may first wait for entries.
    fn prompt_request<'a>(&self, input: &'a Input) -> Option<(WaiterId, &'a Request)> {
        let Input::Client { waiter, request, credentials } = input else { return None };
        let may_wait = !matches!(credentials, Credentials::None | Credentials::Certificate(_));
        (self.is_booted && !may_wait).then_some((*waiter, request))
    }
}

/// A process that has just taken a turn.
struct After<'a> {
    env: &'a Environment,
    plan: &'a MemberPlan,
    election_ticks: u32,
    election_ns: u64,
    turn: &'a Turn<'a>,
    /// The gauges before the turn.
    before: &'a Gauges,
    log: &'a MemberLog,
    /// The logs of all members.
    logs: &'a [MemberLog],
    /// No member has ever had a newer log.
    newest_log: LogEnd,
    is_booted: bool,
    /// Whether the process may ever have been in doubt about its log.
    has_doubted: bool,
    /// Whether a snapshot has replaced the state between two inputs of the turn.
    has_new_state: bool,
    wake_at: Option<Instant>,
    /// When the process, as a leader, has last had a reason to drop proposals.
    dropped_at: Option<Instant>,
    has_damaged_files: bool,
    etcd_difference: Option<EtcdDifference>,
}

impl After<'_> {
    fn may_drop(&self) -> bool {
        self.dropped_at == Some(self.turn.now)
    }

    /// Whether the leader may still wait for a command of its own that it has dropped.
    fn may_have_dropped(&self) -> bool {
        let retry_ns =
            request_ns(self.env, self.turn.member).max(REVOCATION_RETRY_NS) + self.env.plan.election_ns();
        self.dropped_at.is_some_and(|at| self.turn.now.since_ns(at) <= retry_ns)
    }

    /// Whether the member has led during the whole turn.
    fn has_led(&self) -> bool {
        self.before.is_leader && self.turn.gauges.is_leader && self.before.term == self.turn.gauges.term
    }

    /// Whether the member has applied a change of the members after the entry `index`.
    fn has_changed_members(&self, index: u64) -> bool {
        let entries = &self.env.history.log[index as usize..self.turn.gauges.applied as usize];
        entries
            .iter()
            .any(|entry| matches!(entry.command, ModelCommand::Member(_) | ModelCommand::Restore(_)))
    }

    fn holds(&self, name: &str) -> bool {
        self.turn.node.holdings(self.turn.now).0.iter().any(|(held, _)| *held == name)
    }

    fn request(&self, waiter: WaiterId) -> &Request {
        &self.env.history.ops[op_of(waiter)].request
    }
}

/// The monitors of a process.
#[derive(Debug)]
pub struct Monitors {
    /// Those of the last turn.
    gauges: Gauges,
    is_booted: bool,
    has_doubted: bool,
    admission: admission::Admission,
    auto_compaction: auto_compaction::AutoCompactions,
    checkpoints: checkpoints::Checkpoints,
    comparisons: comparisons::Comparisons,
    etcd_move: etcd_move::EtcdMove,
    figures: figures::Figures,
    forwarding: forwarding::Forwarding,
    leadership: leadership::Leadership,
    lease_timers: lease_timers::LeaseTimers,
    loyalty: loyalty::Loyalty,
    peers: peers::Peers,
    pre_votes: pre_votes::PreVotes,
    prefix_quotas: prefix_quotas::PrefixQuotas,
    promptness: promptness::Promptness,
    replication: replication::Replication,
    slow_disks: slow_disks::SlowDisks,
    space: space::Space,
    streams: streams::Streams,
    transfers: transfers::Transfers,
    vacancies: vacancies::Vacancies,
}

/// Makes the same call on each monitor. Dynamic calls would take longer than most monitors do.
macro_rules! each_monitor {
    ($monitors:ident.$($call:tt)+) => {
        $monitors.admission.$($call)+;
        $monitors.auto_compaction.$($call)+;
        $monitors.checkpoints.$($call)+;
        $monitors.comparisons.$($call)+;
        $monitors.etcd_move.$($call)+;
        $monitors.figures.$($call)+;
        $monitors.forwarding.$($call)+;
        $monitors.leadership.$($call)+;
        $monitors.lease_timers.$($call)+;
        $monitors.loyalty.$($call)+;
        $monitors.peers.$($call)+;
        $monitors.pre_votes.$($call)+;
        $monitors.prefix_quotas.$($call)+;
        $monitors.promptness.$($call)+;
        $monitors.replication.$($call)+;
        $monitors.slow_disks.$($call)+;
        $monitors.space.$($call)+;
        $monitors.streams.$($call)+;
        $monitors.transfers.$($call)+;
        $monitors.vacancies.$($call)+;
    };
}

impl Monitors {
    pub fn on_inputs(&mut self, env: &Environment, m: usize, node: &Node, now: Instant, inputs: &[Input]) {
        let plan = env.plan.member(m);
        for (number, input) in inputs.iter().enumerate() {
            self.is_booted |= matches!(input, Input::Persisted { .. });
            let is_booted = self.is_booted;
            let before = &Before {
                env,
                plan,
                election_ticks: env.plan.election_ticks_of(m),
                election_ns: env.plan.election_ns_of(m),
                node,
                gauges: &self.gauges,
                now,
                is_booted,
                is_first: number == 0,
            };
            each_monitor!(self.on_input(before, input));
        }
    }

    fn judge(&mut self, after: &After<'_>) -> Verdict {
        for effect in after.turn.effects {
            each_monitor!(self.on_effect(after, effect)?);
        }
        each_monitor!(self.on_end(after)?);
        Ok(())
    }
}

impl Checks {
    /// Begins to monitor a process that has just started from the checkpoint with this index.
    pub fn begin_monitors(&mut self, env: &Environment, machines: &Machines, m: usize, checkpoint: LogIndex) {
        let process = machines[m].process.as_ref().expect("it has just started");
        let now = process.clock.at(env.clock.now_ns);
        let gauges = process.node.gauges();
        let last_index_max = self.members[m].last_index_max.max(gauges.last_index);
        self.runs[m].monitors = Some(Monitors {
            gauges,
            is_booted: false,
            has_doubted: process.node.is_in_doubt(),
            admission: Default::default(),
            auto_compaction: auto_compaction::AutoCompactions::new(now),
            checkpoints: checkpoints::Checkpoints::new(checkpoint.0, last_index_max),
            comparisons: comparisons::Comparisons::new(now),
            etcd_move: Default::default(),
            figures: figures::Figures::new(machines[m].directory.past_size),
            forwarding: Default::default(),
            leadership: Default::default(),
            lease_timers: Default::default(),
            loyalty: loyalty::Loyalty::new(env.plan.orders_elections(m)),
            peers: peers::Peers::new(gauges.committed),
            pre_votes: Default::default(),
            prefix_quotas: Default::default(),
            promptness: Default::default(),
            replication: Default::default(),
            slow_disks: Default::default(),
            space: Default::default(),
            streams: Default::default(),
            transfers: Default::default(),
            vacancies: Default::default(),
        });
    }

    pub fn on_evidence(&mut self, m: usize, ended: MemberId) {
        if let Some(monitors) = &mut self.runs[m].monitors {
            monitors.loyalty.ended.push(ended);
        }
    }

    /// The next turn of a member may act on a doubt about its log.
    pub fn on_doubt(&mut self, m: usize) {
        self.runs[m].is_idle = false;
        if let Some(monitors) = &mut self.runs[m].monitors {
            monitors.has_doubted = true;
            monitors.loyalty.has_reason = true;
            monitors.leadership.has_reason = true;
            monitors.vacancies.vacancy = None;
        }
    }

    /// A leader may send entries again that this follower has acknowledged and lost.
    pub fn on_forgetful_follower(&mut self, m: usize, follower: MemberId) {
        if let Some(monitors) = &mut self.runs[m].monitors {
            monitors.replication.acknowledged.remove(&follower);
            monitors.leadership.forget(follower);
        }
    }

    pub fn check_monitors(&mut self, env: &mut Environment, machines: &Machines, turn: &Turn<'_>) {
        let m = turn.member;
        self.members[m].last_index_max = self.members[m].last_index_max.max(turn.gauges.last_index);
        // A leader may log entries in the turn in which it steps down.
        if turn.gauges.is_leader || self.statuses[m].led {
            let log_end = LogEnd { term: turn.gauges.term, index: turn.gauges.last_index };
            self.newest_log = self.newest_log.max(log_end);
        }

        let run = &mut self.runs[m];
        // A removed member has no duties.
        if turn.node.state().members.is_removed(turn.node.id()) {
            run.monitors = None;
        }
        let Some(monitors) = &mut run.monitors else { return };
        monitors.has_doubted |= turn.node.is_in_doubt();

        let plan = env.plan.member(m);
        let is_installed = |effect: &Effect| matches!(effect, Effect::Note(Note::SnapshotInstalled { .. }));
        let after = After {
            env,
            plan,
            election_ticks: env.plan.election_ticks_of(m),
            election_ns: env.plan.election_ns_of(m),
            turn,
            before: &std::mem::replace(&mut monitors.gauges, turn.gauges),
            log: &self.logs[m],
            logs: &self.logs,
            newest_log: self.newest_log,
            is_booted: monitors.is_booted,
            has_doubted: monitors.has_doubted,
            has_new_state: turn.effects.iter().any(is_installed),
            wake_at: run.wake_at,
            dropped_at: run.pressure.dropped_at,
            etcd_difference: run.etcd_difference,
            has_damaged_files: machines[m].disk.counts.damaged > 0,
        };
        if let Err((check, what)) = monitors.judge(&after) {
            env.fail(check, format!("m{m} {what}"));
        }
        env.excuses.accept(Exception::HeldTransfer, monitors.transfers.newly_held_count > 0);

        // Members that know different voters also compute different orders.
        if monitors.vacancies.is_first_candidate && env.plan.members_max() == env.plan.members.len() {
            self.check_first_candidate(env, turn);
        }
    }

    /// Checks that only one voter campaigns without waiting for its turn. Two would often split the votes.
    fn check_first_candidate(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let (m, term) = (turn.member, turn.gauges.term);
        let first = *self.first_candidates.entry((env.history.leaderships.len(), term)).or_insert(m);
        if first != m {
            env.fail("election", format!("m{m} and m{first} both take the first turn after term {term}"));
        }
    }
}
