//! Checks that observe every member at every step, and compare them with each other.

pub mod commands;
mod compactions;
pub mod damage;
mod deadlines;
mod disasters;
mod divergence;
pub mod downgrades;
mod forgeries;
pub mod leftovers;
pub mod liveness;
pub mod load;
mod member_log;
pub mod members;
mod memory;
mod notes;
pub mod past;
mod quorum;
mod quotas;
mod raft;
pub mod recovery;
mod releases;
mod replies;
mod reports;
mod rest;
mod stalls;
mod stamps;
pub mod takeover;
pub mod timeline;
pub mod to_etcd;
mod turn;
mod work;

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, LogIndex, MemberId, WaiterId};
use holdfast_core::boundary::{EtcdDifference, Input, Note};
use holdfast_core::request::{AuthRequest, Request, Response};
use holdfast_core::{Effect, Status};

use self::stamps::check_stamp;
use super::process::ProcessChecks;
use crate::checks::history::matching::goes_through_log;
use crate::history::{Digest, Leadership, LogEntry, RecordedResponse};
use crate::marks::Mark;
use crate::oracle::model::ModelCommand;
use crate::plan::Plan;
use crate::record::{Class, MemberState};
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;
use compactions::Compactions;
use deadlines::Deadlines;
use downgrades::VersionHistory;
use forgeries::Forged;
use leftovers::Leftovers;
use load::Load;
use member_log::MemberLog;
use members::Configs;
use memory::Sending;
use notes::Noted;
use quotas::QuotaUse;
use raft::{Elections, FirstSeen};
use replies::OpenRequests;
use reports::{Replayed, Reportable};
use takeover::{Takeover, check_inputs_of_etcd};
use timeline::Witness;
pub use turn::Turn;
use work::LastTurn;

/// A wrong shape of the store lasts, so it is checked only with some digests.
const DIGESTS_PER_STORE_CHECK: usize = 8;

/// What the checks have observed in all members, over the whole run.
#[derive(Debug, Default)]
pub struct Checks {
    /// Whether these checks have ended. They compare each member with one history, which a bad disk may leave.
    pub have_ended: bool,
    /// By member: its log, its status, and what was observed in its current process and in all of them.
    pub logs: Vec<MemberLog>,
    pub statuses: Vec<MemberStatus>,
    pub runs: Vec<RunObservations>,
    pub members: Vec<MemberObservations>,
    /// Logs of disks that were lost.
    pub wiped_logs: BTreeMap<usize, MemberLog>,
    /// The process run that has a member's epoch.
    epochs: BTreeMap<(usize, u64), usize>,
    first_seen: BTreeMap<u64, FirstSeen>,
    pub elections: Elections,
    pub digests: BTreeMap<u64, Digest>,
    pub configs: Configs,
    pub versions: VersionHistory,
    pub compactions: Compactions,
    pub load: Load,
    pub takeover: Takeover,
    forced_start: Option<disasters::ForcedStart>,
    /// Whether a NOSPACE alarm has been committed.
    has_had_space_alarm: bool,
    reportable: Reportable,
    leftovers: Leftovers,
    /// The member to which a planted fault has sent another value.
    pub divergent: Option<MemberId>,
}

/// Status of a member after its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberStatus {
    /// Whether it considers itself the leader.
    pub leads: bool,
    pub has_leader: bool,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    /// Its applied index before its last turn, and whether it was leader then.
    pub applied_before: u64,
    pub led: bool,
    /// Its applied index when no part of its log was waiting for the disk for the last time. Everything written since
    /// was proposed after that.
    pub applied_when_written: u64,
    /// Snapshots installed since the process started.
    pub snapshots: u64,
}

/// What was observed in the current process of a member.
#[derive(Debug, Default)]
pub struct RunObservations {
    pub last_turn: LastTurn,
    pub has_taken_turn: bool,
    /// Whether the current turn has a tick, and whether the node was still replaying before it.
    pub has_tick: bool,
    was_replaying: bool,
    /// Whether the node had no work left after its last turn.
    pub is_idle: bool,
    /// The number of successive turns that have done nothing but ask for another one.
    vain_count: u32,
    wake_at: Option<Instant>,
    /// Whether the current turn has no reason to do any work.
    pub is_needless: bool,
    requests: OpenRequests,
    pub deadlines: Deadlines,
    pub replayed: Replayed,
    noted: Noted,
    /// `None`: the member has been removed.
    pub(super) process: Option<ProcessChecks>,
    /// `None`: it keeps no timeline.
    pub witness: Option<Witness>,
    sending: Sending,
    pub quota: QuotaUse,
    /// How the node has been told that it differs from etcd.
    pub etcd_difference: Option<EtcdDifference>,
    forged: Forged,
    /// Ticks that the node has taken since it requested the append that it waits for. `None`: it waits for none.
    pub append_ticks: Option<u64>,
    /// Revisions of its state by its own clock, if it compacts automatically. Includes those that it received from
    /// earlier runs.
    pub revisions: Vec<(i64, i64)>,
    /// Senders of messages that were addressed to another member. The process may report each once.
    pub misdirected_from: Vec<MemberId>,
    /// The last entry that the member has acknowledged, according to the leader's messages. Its log must contain it.
    pub required_index: u64,
}

/// What was observed in all processes of a member.
#[derive(Debug, Default)]
pub struct MemberObservations {
    /// Newest state version that any of its programs supported.
    supported_version_max: u32,
    /// Whether a process has had the release to which the cluster is downgraded.
    pub has_run_older_release: bool,
    /// Whether it has been well below its quota while its own alarm was raised.
    pub has_had_room_in_alarm: bool,
    /// The last entry that any of its processes has applied.
    applied_max: u64,
    /// Largest size that its state has had.
    state_bytes_max: u64,
    /// The revisions of its state, with the true time at which it reached each. A process may receive them when it
    /// starts.
    pub revision_history: Vec<(u64, i64)>,
    /// If its promotion was requested: the log index that every voter had on disk at the first request.
    pub promotion_floor: Option<u64>,
}

impl Checks {
    /// The checks of a run, for all members that it can have.
    pub fn new(plan: &Plan) -> Checks {
        let members = 0..plan.members_max();
        Checks {
            logs: members.clone().map(|_| MemberLog::default()).collect(),
            statuses: members.clone().map(|_| MemberStatus::default()).collect(),
            runs: members.clone().map(|_| RunObservations::default()).collect(),
            members: members.map(|_| MemberObservations::default()).collect(),
            configs: Configs::new(plan.members.len()),
            versions: VersionHistory::new(plan),
            load: Load::new(plan.members_max()),
            ..Checks::default()
        }
    }

    /// Records a process start with the state at index `applied`.
    fn begin_run(&mut self, m: usize, applied: u64) {
        self.runs[m] = RunObservations::default();
        self.statuses[m] = MemberStatus {
            applied,
            applied_before: applied,
            applied_when_written: applied,
            ..MemberStatus::default()
        };
    }

    pub fn end_run(&mut self, m: usize) {
        self.statuses[m] = MemberStatus::default();
    }

    /// Checks the state with which a node starts: a checkpoint, and the entries that recovery has applied after it.
    pub fn observe_first_state(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        checkpoint_index: LogIndex,
        applied: LogIndex,
    ) {
        self.begin_run(m, applied.0);
        self.begin_process(machines, m);
        self.note_first_revision(env, machines, m);
        self.note_replayed(env, machines, m);
        env.marks.hit_if(Mark::AppliedDuringRecovery, applied > checkpoint_index);
        for index in checkpoint_index.0 + 1..=applied.0 {
            self.observe_applied(env, machines, m, index);
        }
        self.record_member_state(env, machines, m);
        if applied > LogIndex(0) {
            self.take_digest(env, machines, m);
        }
    }

    /// Records the inputs of a turn, and the state in which the node receives them.
    pub fn observe_inputs(&mut self, env: &mut Environment, machines: &Machines, m: usize, inputs: &[Input]) {
        self.begin_turn(env, machines, m);
        check_inputs_of_etcd(env, m, inputs);
        self.count_append_ticks(m, inputs);
        self.mark_arrivals(env, machines, inputs);
        self.count_turn(env, machines, m, inputs);
        self.count_forged(env, machines, m, inputs);
        self.note_writes(env, machines, m, inputs);
        self.follow_inputs(env, machines, m, inputs);
    }

    /// Records and checks the state of a member after a turn.
    pub fn observe_turn(&mut self, env: &mut Environment, machines: &Machines, m: usize, effects: &[Effect]) {
        self.note_work(machines, m, effects);
        self.note_state_version(machines, m);
        self.note_state_size(env, machines, m);
        self.note_revision(env, machines, m);
        self.note_beyond_quota(env, machines, m);
        self.observe(env, machines, m);
        if env.failed.is_none() {
            self.observe_quota(env, machines, m, self.statuses[m].applied_before);
            self.note_room(env, machines, m);
            self.check_stalled_leader(env, machines, m);
            self.check_work(env, m);
            self.check_versions(env, machines, m);
        }
        self.record_member_state(env, machines, m);
        env.trace.line(env.clock.now_ns, || {
            let status = self.statuses[m];
            let role = if status.leads { "leader" } else { "follower" };
            format!("m{m} {role} term {} commit {} applied {}", status.term, status.committed, status.applied)
        });
    }

    /// Records when a node receives requests. From then on they may take effect.
    fn mark_arrivals(&mut self, env: &mut Environment, machines: &Machines, inputs: &[Input]) {
        for input in inputs {
            if let Input::Client { waiter, request, .. } = input {
                if let Request::MemberPromote { id } = request {
                    self.note_promotion(env, machines, *id);
                }
                self.note_arrival(env, machines, op_of(*waiter));
                let at = env.moment();
                env.history.ops[op_of(*waiter)].arrived = Some(at);
            }
        }
    }

    /// Makes the checks of a response that need more than the history.
    pub fn check_reply(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        waiter: WaiterId,
        result: &Result<Response, Status>,
    ) {
        let op = op_of(waiter);
        self.check_service(env, machines, m, op, result);
        self.check_limits(env, m, op, result);
        self.check_refusal(env, m, op, result);
        if let Ok(response) = result {
            self.check_response_memory(env, machines, m, waiter, response);
            check_stamp(env, machines, m, op, response);
        }
        self.check_sliced(env, m, op, result);
        work::check_backup_chunk(env, m, result);
        self.check_downgrade_response(env, m, op, result);
    }

    fn on_snapshot_installed(&mut self, env: &mut Environment, machines: &Machines, m: usize) {
        env.marks.hit(Mark::SnapshotInstalled);
        let state = machines[m].process.as_ref().map(|process| process.node.state());
        let has_auth = state.is_some_and(|state| state.auth.is_enabled());
        env.marks.hit_if(Mark::SnapshotUnderAuth, has_auth);
        env.marks.hit_if(Mark::JoinedBySnapshot, machines[m].joins && self.statuses[m].applied_before == 0);
        self.statuses[m].snapshots += 1;
        self.mark_interrupted_work(env, m);
    }

    pub fn observe_note(&mut self, env: &mut Environment, machines: &Machines, m: usize, note: &Note) {
        match note {
            Note::BecameLeader { term } => {
                env.log(Some(m), Class::Node, |names| format!("{m} leads in term {term}", m = names.of(m)));
                self.observe_leader(env, m, *term);
                self.observe_completeness(env, m, *term);
                self.check_votes(env, machines, m, *term);
                self.check_program_of_leader(env, m);
                liveness::check_first_election(env, m, *term);
                let at = env.moment();
                let member = machines[m].id;
                let run = machines[m].run_number().expect("it is running");
                env.history.leaderships.push(Leadership { at, term: *term, member, run });
                env.counts.leaders += 1;
            }
            Note::LeaseExpired { id } => {
                let is_grant = |entry: &&LogEntry| match &entry.command {
                    ModelCommand::Request(Request::LeaseGrant(grant)) => grant.id.0 == *id,
                    _ => false,
                };
                let state = machines[m].process.as_ref().map(|process| process.node.state());
                let has_auth = state.is_some_and(|state| state.auth.is_enabled());
                env.marks.hit_if(Mark::LeaseExpiredUnderAuth, has_auth);
                let granted = env.history.log.iter().rev().find(is_grant);
                if granted.is_some_and(|entry| self.elections.leaders.get(&entry.term) != Some(&m)) {
                    env.marks.hit(Mark::LeaseExpiredOnSecondLeader);
                }
            }
            Note::AutoCompaction { revision, counter } => {
                self.on_auto_compaction(env, machines, m, *revision, *counter)
            }
            Note::SnapshotInstalled { .. } => self.on_snapshot_installed(env, machines, m),
            Note::PeerRefused { from, what } => self.on_refused(env, m, *from, what),
            note => self.observe_member_note(env, machines, m, note),
        }
    }

    /// Handles an event that a member reports about itself or the cluster.
    pub fn observe_member_note(&mut self, env: &mut Environment, machines: &Machines, m: usize, note: &Note) {
        match note {
            Note::Removed if self.configs.is_removed(machines[m].id) => {
                env.marks.hit_if(Mark::LeaderRemovedItself, self.statuses[m].led);
            }
            Note::Downgraded { .. } => self.on_downgraded(env, machines, m),
            Note::StateVersion { version, .. } => self.observe_version(env, *version),
            Note::DataDiffers { member, .. } => self.on_data_differs(env, machines, m, *member),
            Note::CompactionHash { revision, compact_revision, hash } => {
                self.check_compaction_hash(env, m, (*revision, *compact_revision), *hash);
            }
            Note::Removed => env.fail(
                "members",
                "removal-is-committed",
                format!("{m} reports that it was removed", m = env.plan.names.of(m)),
            ),
            _ => {}
        }
    }

    /// Hashes the whole state of a member, to be compared with other members, other runs of the process, and a replay.
    pub fn take_digest(&mut self, env: &mut Environment, machines: &Machines, m: usize) {
        let Some(process) =
            machines[m].process.as_ref().filter(|p| !p.node.is_applying() && !p.node.is_loading())
        else {
            return;
        };
        let LogIndex(applied) = process.node.state().applied;
        let hash = process.node.state().hash();
        let run = process.run;
        let digest = Digest { run, at: env.moment(), applied, hash };
        env.history.digests.push(digest);
        if env.history.digests.len().is_multiple_of(DIGESTS_PER_STORE_CHECK) {
            memory::check_store(env, m, &process.node.state().kv);
        }
        self.check_configuration(env, machines, m);
        let known = *self.digests.entry(applied).or_insert(digest);
        if known.hash != hash {
            let what = format!(
                "the state after entry {applied} has the hash {hash:016x} on {m} in run {run}, and {:016x} in run {}",
                known.hash,
                known.run,
                m = env.plan.names.of(m)
            );
            env.fail("state_hash", "same-state-on-members", what);
        }
    }

    /// Records the state of a member, after a turn or when its process starts.
    fn record_member_state(&self, env: &mut Environment, machines: &Machines, m: usize) {
        if env.record.is_none() {
            return;
        }
        let at = env.current_moment();
        let Some(process) = &machines[m].process else { return };
        let number_of = |id| machines.number_of(id);
        let true_ns = |deadline| process.clock.when(deadline);
        let state = MemberState::of(m, &process.node, self.logs[m].last_durable(), number_of, true_ns);
        if let Some(record) = &mut env.record {
            record.add_member_state(at, state);
        }
    }

    /// Checks that everything a node shows to others, or writes to a checkpoint, is in the log on its own disk: it must
    /// not have applied anything else.
    pub fn check_durable(&self, env: &mut Environment, m: usize, applied: u64, does: &str) {
        let log = &self.logs[m];
        if applied > 0 && !(log.is_booted() && log.is_durable(applied)) {
            let what = format!(
                "{m} {does} the state at entry {applied}, but its disk has {} entries (boot record flushed: {})",
                log.last_durable(),
                log.is_booted(),
                m = env.plan.names.of(m)
            );
            env.fail("durability", "shown-state-on-disk", what);
        }
    }
}

/// Records marks for permissions and logins.
pub fn mark_auth_result(env: &mut Environment, waiter: WaiterId, response: &RecordedResponse) {
    let request = &env.history.ops[op_of(waiter)].request;
    let mark = match (&response.result, request) {
        (result, Request::Auth(AuthRequest::Authenticate { .. })) => match result {
            Ok(_) => Mark::LoginDone,
            Err(Status::AuthFailed) => Mark::LoginRefused,
            Err(_) => return,
        },
        (Err(Status::InvalidAuthToken), _) => Mark::TokenRefused,
        (Err(Status::AuthOldRevision), request) if goes_through_log(request) => Mark::AuthRevisionOld,
        (Err(Status::PermissionDenied), request) => match request {
            Request::Put(_) => Mark::PutDenied,
            Request::DeleteRange(_) => Mark::DeleteDenied,
            Request::Txn(_) => Mark::TxnDenied,
            Request::Range(_) => Mark::RangeDenied,
            Request::LeaseRevoke { .. }
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
            | Request::LeaseLeases => Mark::LeaseDenied,
            _ => Mark::AdminDenied,
        },
        _ => return,
    };
    env.marks.hit(mark);
}
