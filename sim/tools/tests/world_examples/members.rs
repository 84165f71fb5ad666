//! The membership, and members that stop.

use holdfast_core::Status;
use holdfast_core::base::{LogIndex, MemberId};
use holdfast_core::boundary::{Halt, Note};
use holdfast_core::internal::command::RequestId;
use holdfast_core::request::{PutRequest, Request, Response, StatusResponse};
use holdfast_core::verdict::{Grounds, Reason, Remedy};
use holdfast_sim::checks::cluster::members::MemberConfig;
use holdfast_sim::history::RecordedResponse;
use holdfast_sim::oracle::members::{Change, MemberTable};
use holdfast_sim::world::World;

use super::{WorldExample, last_index, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [configurations(), learners(), halts(), losses(), convergence(), final_responses()].concat()
}

/// The world knows another membership from the last entry on, and checks that of the first member.
fn configure(w: &mut World, change: fn(&mut MemberTable)) {
    let last = last_index(w);
    let config = w.checks.configs.list.last().expect("there is always one").clone();
    let mut member_table = config.member_table;
    change(&mut member_table);
    w.checks.configs.list.push(MemberConfig { from: last, member_table, voters: config.voters });
    w.checks.check_configuration(&mut w.env, &w.machines, 0);
}

fn add(id: u64, is_learner: bool) -> Change {
    Change::Add { id: MemberId(id), peer_urls: vec![format!("http://x{id}:1")], is_learner, learners_max: 9 }
}

fn configurations() -> Vec<WorldExample> {
    vec![
        valid("a member has the right membership", |w| configure(w, |_| {})),
        refused("members", "a member has another peer URL", |w| {
            configure(w, |member_table| {
                let id = member_table.list()[0].id;
                let update = Change::Update { id, peer_urls: vec!["http://new:1".to_owned()] };
                member_table.change(&update).expect("the member exists");
            });
        }),
        refused("members", "a member does not know a learner", |w| {
            configure(w, |member_table| member_table.change(&add(u64::MAX, true)).expect("it is new"));
        }),
        refused("members", "a member applies its first entries, and has another peer URL", |w| {
            let id = w.machines[0].id;
            let update = Change::Update { id, peer_urls: vec!["http://new:1".to_owned()] };
            for config in &mut w.checks.configs.list {
                config.member_table.change(&update).expect("the member exists");
            }
            w.checks.statuses[0].applied = 0;
            w.checks.observe(&mut w.env, &w.machines, 0);
        }),
        refused("members", "a member reports that it was removed, but it was not", |w| {
            w.checks.observe_member_note(&mut w.env, &w.machines, 0, &Note::Removed);
        }),
        refused("members", "a learner is promoted without the log", |w| {
            w.checks.members[0].promotion_floor = Some(1000);
            w.checks.check_caught_up(&mut w.env, &w.machines, w.machines[0].id);
        }),
        valid("a learner is promoted with nine tenths of the log", |w| {
            let last = last_index(w);
            w.checks.members[0].promotion_floor = Some(last + 1);
            w.checks.check_caught_up(&mut w.env, &w.machines, w.machines[0].id);
        }),
        valid("a learner that was promoted has lost its disk since", |w| {
            w.checks.members[0].promotion_floor = Some(1000);
            w.machines[0].directory.is_wiped = true;
            w.checks.check_caught_up(&mut w.env, &w.machines, w.machines[0].id);
        }),
    ]
}

/// The first member is a learner, and responds to the first request.
fn serve_as_learner(w: &mut World, request: Request, result: Result<Response, Status>) {
    let id = w.machines[0].id;
    let mut member_table = MemberTable::default();
    member_table.change(&add(id.0, true)).expect("it is new");
    w.checks.configs.list = vec![MemberConfig { from: 0, member_table, voters: vec![1, 2] }];
    w.env.history.ops[0].request = request;
    w.checks.check_service(&mut w.env, &w.machines, 0, 0, &result);
}

fn learners() -> Vec<WorldExample> {
    vec![
        valid("a learner refuses a request", |w| {
            serve_as_learner(w, Request::LeaseLeases, Err(Status::NotSupportedForLearner));
        }),
        refused("learner", "a learner serves a request", |w| {
            serve_as_learner(w, Request::LeaseLeases, Ok(Response::Defragment));
        }),
        valid("a learner reports its status", |w| {
            let status = StatusResponse { is_learner: true, ..StatusResponse::default() };
            serve_as_learner(w, Request::Status, Ok(Response::Status(status)));
        }),
        refused("learner", "a learner reports that it is a voter", |w| {
            serve_as_learner(w, Request::Status, Ok(Response::Status(StatusResponse::default())));
        }),
        refused("learner", "a learner refuses a status request", |w| {
            serve_as_learner(w, Request::Status, Err(Status::NotSupportedForLearner));
        }),
        refused("learner", "a voter refuses a request as a learner would", |w| {
            w.env.history.ops[0].request = Request::LeaseLeases;
            w.checks.check_service(&mut w.env, &w.machines, 0, 0, &Err(Status::NotSupportedForLearner));
        }),
    ]
}

const UNEXPLAINED: &Halt = &Halt::UnreadableEntry { index: LogIndex(1), why: "of an example" };

fn lost_data() -> Halt {
    Halt::BadData(Box::new(Grounds::new(Reason::LaterRun { witness: None }, Remedy::Replace)))
}

fn halts() -> Vec<WorldExample> {
    vec![
        refused("halt", "a member stops without a reason", |w| w.on_halt(0, UNEXPLAINED)),
        refused("halt", "a member stops because it was removed, but it was not", |w| {
            w.on_halt(0, &Halt::Removed)
        }),
        valid("a removed member stops", |w| {
            let id = w.machines[0].id;
            w.checks.configs.member_table.change(&Change::Remove(id)).expect("it is a member");
            w.on_halt(0, &Halt::Removed);
        }),
        refused("halt", "a removed member stops for another reason", |w| {
            let id = w.machines[0].id;
            w.checks.configs.member_table.change(&Change::Remove(id)).expect("it is a member");
            w.on_halt(0, UNEXPLAINED);
        }),
        refused("halt", "a member stops because its disk was lost, but it was not", |w| {
            w.on_halt(0, &lost_data())
        }),
        valid("a member stops because its disk was lost", |w| {
            w.machines[0].directory.is_wiped = true;
            w.on_halt(0, &lost_data());
        }),
        refused("halt", "a member whose disk was lost stops for another reason", |w| {
            w.machines[0].directory.is_wiped = true;
            w.on_halt(0, UNEXPLAINED);
        }),
        refused("version", "a member stops for a later state version that does not exist", |w| {
            w.on_halt(0, &Halt::NewerState);
        }),
    ]
}

/// The first member has lost its disk, and a message has shown that it had this entry.
fn lose_disk(w: &mut World, required_index: u64) {
    let process = w.machines[0].process.as_mut().expect("it is running");
    process.inbox.inputs.clear();
    w.checks.runs[0].required_index = required_index;
}

/// The first member has lost its disk, and applies an entry of a later run of the member `m`.
fn apply_later_run(w: &mut World, m: usize) {
    lose_disk(w, 1);
    w.checks.statuses[0].applied_before -= 1;
    let last = w.env.history.log.last_mut().expect("it has entries");
    last.id = Some(RequestId { member: w.machines[m].id, epoch: u64::MAX, counter: 1 });
    w.checks.check_wiped_member(&mut w.env, &w.machines, 0);
}

fn losses() -> Vec<WorldExample> {
    vec![
        valid("no message shows that a member has lost entries", |w| {
            lose_disk(w, 1);
            w.checks.check_wiped_member(&mut w.env, &w.machines, 0);
        }),
        refused("wiped", "a member that has lost entries continues", |w| {
            lose_disk(w, 1000);
            w.checks.check_wiped_member(&mut w.env, &w.machines, 0);
        }),
        valid("a member has not read the message yet that shows its loss", |w| {
            lose_disk(w, 1000);
            let process = w.machines[0].process.as_mut().expect("it is running");
            process.inbox.inputs.push(holdfast_core::boundary::Input::Tick);
            w.checks.check_wiped_member(&mut w.env, &w.machines, 0);
        }),
        refused("wiped", "a member continues after an entry of a later run of its own", |w| {
            apply_later_run(w, 0);
        }),
        valid("a member continues after an entry of a later run of another one", |w| apply_later_run(w, 1)),
    ]
}

fn convergence() -> Vec<WorldExample> {
    vec![
        valid("all members have the whole log", |w| {
            w.checks.check_leader(&mut w.env);
            w.checks.check_converged(&mut w.env, &w.machines);
        }),
        refused("no_progress", "the cluster has no leader", |w| {
            w.checks.statuses.iter_mut().for_each(|status| status.leads = false);
            w.checks.check_leader(&mut w.env);
        }),
        refused("no_progress", "a member lacks an entry", |w| {
            let last = w.env.history.log.last().expect("it has entries").clone();
            w.env.history.log.push(last);
            w.checks.check_converged(&mut w.env, &w.machines);
        }),
        refused("no_progress", "a member does not run", |w| {
            w.machines[0].process = None;
            w.checks.check_converged(&mut w.env, &w.machines);
        }),
        refused("memory", "a member keeps too much of its log", |w| {
            for member in &mut w.env.plan.members {
                (member.limits.checkpoint_log_bytes_min, member.layout.segment_bytes) = (1, 1);
            }
            w.checks.check_converged(&mut w.env, &w.machines);
        }),
        valid("with stalled disks, a member keeps more of its log", |w| {
            for member in &mut w.env.plan.members {
                (member.limits.checkpoint_log_bytes_min, member.layout.segment_bytes) = (1, 1);
            }
            w.env.plan.profile = holdfast_sim::plan::Profile::Standard;
            w.checks.check_converged(&mut w.env, &w.machines);
        }),
        refused("no_progress", "a member has reached its quota without an alarm", |w| {
            w.env.history.recovery_since.at_ns = w.env.clock.now_ns;
            w.checks.runs[0].quota.alarm_due_since = Some(1);
            w.checks.check_alarms(&mut w.env, &w.machines);
        }),
        valid("a member has reached its quota after the faults", |w| {
            w.env.history.recovery_since.at_ns = 1;
            w.checks.runs[0].quota.alarm_due_since = Some(w.env.clock.now_ns);
            w.checks.check_alarms(&mut w.env, &w.machines);
        }),
    ]
}

/// The last request has this result at the end of the run, and the others were successful.
fn end_with(w: &mut World, request: Request, result: Result<Response, Status>) {
    for op in &mut w.env.history.ops {
        let response =
            RecordedResponse { at: op.call, result: Ok(Response::Defragment), applied: 1, committed: 1 };
        op.response = Some(response);
    }
    let op = w.env.history.ops.last_mut().expect("clients sent requests");
    op.request = request;
    op.response.as_mut().expect("just set").result = result;
    w.check_end();
}

fn final_responses() -> Vec<WorldExample> {
    fn put() -> Request {
        Request::Put(PutRequest { key: "a".into(), ..PutRequest::default() })
    }
    vec![
        valid("all final requests were successful", |w| {
            end_with(w, put(), Ok(Response::Defragment));
        }),
        valid("a final request was refused for a reason", |w| {
            end_with(w, put(), Err(Status::LeaseNotFound));
        }),
        valid("a final request was refused for missing space", |w| {
            end_with(w, put(), Err(Status::NoSpace));
        }),
        refused("no_progress", "a final request timed out", |w| {
            end_with(w, put(), Err(Status::Timeout));
        }),
        refused("no_progress", "a member was overloaded at the end", |w| {
            end_with(w, put(), Err(Status::TooManyRequests));
        }),
        valid("a member that installed a snapshot does not know the result of a write", |w| {
            w.checks.statuses.iter_mut().for_each(|status| status.snapshots = 1);
            end_with(w, put(), Err(Status::Timeout));
        }),
        refused("no_progress", "a member that installed a snapshot does not respond to a read", |w| {
            w.checks.statuses.iter_mut().for_each(|status| status.snapshots = 1);
            end_with(w, Request::LeaseLeases, Err(Status::Timeout));
        }),
        refused("no_progress", "a member that installed a snapshot is overloaded at the end", |w| {
            w.checks.statuses.iter_mut().for_each(|status| status.snapshots = 1);
            end_with(w, put(), Err(Status::TooManyRequests));
        }),
        refused("no_progress", "a final request was not sent", |w| {
            w.clients.final_requests_left.push_back((0, put()));
            w.check_end();
        }),
        refused("no_progress", "a final request was not sent, and a directory was refused", |w| {
            w.machines[0].directory.is_refused = true;
            w.clients.final_requests_left.push_back((0, put()));
            w.check_end();
        }),
    ]
}
