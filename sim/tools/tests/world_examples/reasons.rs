//! Work, refusals, downgrades, scrubs and the takeover from etcd.

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::KeyValue;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::command::Command;
use holdfast_core::internal::raft::Payload;
use holdfast_core::internal::work::TurnWork;
use holdfast_core::request::{DowngradeAction, Header, PutRequest, RangeResponse, Request, Response};
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_scenarios::Damage;
use holdfast_sim::checks::cluster::damage::check_scrub;
use holdfast_sim::checks::history::AppliedLog;
use holdfast_sim::world::World;
use holdfast_sim::world::faults::damage::damage_file;

use super::{WorldExample, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [work(), refusals(), downgrades(), scrubs(), takeovers()].concat()
}

/// The first member has counted this work in a turn with 10 units.
fn count(w: &mut World, change: fn(&mut TurnWork)) {
    w.env.plan.members[0].limits.work_max = 10;
    let work = &mut w.checks.runs[0].last_turn.work;
    *work = TurnWork::default();
    change(work);
    w.checks.statuses[0].applied_before = w.checks.statuses[0].applied;
    w.checks.check_work(&mut w.env, 0);
}

/// The first member lists so many keys in the turn in which it has received the request. It has 10 units.
fn list(w: &mut World, keys: usize) {
    w.env.plan.members[0].limits.work_max = 10;
    let kv: KeyValue = AppliedLog::of(&w.env.history).model.store.changes(2)[0].kv.clone();
    let list = RangeResponse { header: Header::default(), count: 0, kvs: vec![kv; keys], more: false };
    request(w, put());
    w.checks.note_arrival(&w.env, &w.machines, 0);
    w.checks.check_sliced(&mut w.env, 0, 0, &Ok(Response::Range(list)));
}

fn work() -> Vec<WorldExample> {
    vec![
        valid("a turn uses its budget", |w| count(w, |work| (work.applying, work.reading) = (10, 30))),
        refused("work", "a turn applies too much", |w| count(w, |work| work.applying = 11)),
        refused("work", "a turn reads too much", |w| count(w, |work| work.reading = 31)),
        refused("work", "a turn applies many entries, and counts none", |w| {
            w.env.plan.members[0].limits.work_max = 10;
            w.checks.runs[0].last_turn.work = TurnWork::default();
            w.checks.statuses[0].applied_before = 0;
            w.checks.check_work(&mut w.env, 0);
        }),
        valid("a short list takes one turn", |w| list(w, 10)),
        refused("work", "a long list takes one turn", |w| list(w, 100)),
    ]
}

fn put() -> Request {
    Request::Put(PutRequest { key: Bytes::from_static(b"a"), ..PutRequest::default() })
}

/// Makes the first request of the history this one to the first member.
fn request(w: &mut World, request: Request) {
    (w.env.history.ops[0].member, w.env.history.ops[0].request) = (0, request);
}

fn refuse(w: &mut World, status: Status) {
    request(w, put());
    w.checks.check_refusal(&mut w.env, 0, 0, &Err(status));
}

fn wait_for_memory(w: &mut World, budget_bytes: Option<u64>) {
    request(w, Request::LeaseLeases);
    w.env.plan.members[0].client_memory_bytes = budget_bytes;
    w.checks.check_refusal(&mut w.env, 0, 0, &Err(Status::TooManyRequests));
}

fn refusals() -> Vec<WorldExample> {
    vec![
        refused("refusal", "a member claims that its disk is stalled", |w| refuse(w, Status::DiskStalled)),
        valid("a member reports that its disk is stalled", |w| {
            w.checks.runs[0].append_ticks = Some(1000);
            refuse(w, Status::DiskStalled);
        }),
        refused("refusal", "a member claims that a short put is too large", |w| {
            refuse(w, Status::RequestTooLarge);
        }),
        refused("refusal", "an idle member claims to be overloaded", |w| refuse(w, Status::TooManyRequests)),
        refused("refusal", "a member drops a proposal", |w| refuse(w, Status::ProposalDropped)),
        refused("refusal", "a member calls the cluster unhealthy for a put", |w| {
            refuse(w, Status::Unhealthy)
        }),
        refused("refusal", "a member cancels a put", |w| refuse(w, Status::Canceled)),
        refused("refusal", "a running member claims to have stopped", |w| refuse(w, Status::Stopped)),
        valid("a list waits for memory in vain", |w| wait_for_memory(w, Some(1))),
        refused("refusal", "a list waits for memory although there is no budget", |w| {
            wait_for_memory(w, None)
        }),
        refused("refusal", "a member without a quota has no space", |w| refuse(w, Status::NoSpace)),
        refused("refusal", "a member without a quota raises NOSPACE", |w| {
            w.checks.check_space_alarm(&mut w.env, &w.machines, w.machines[0].id)
        }),
        valid("a member with a quota raises NOSPACE, and another one refuses a put", |w| {
            w.env.plan.members[1].quota_bytes = Some(1);
            w.checks.check_space_alarm(&mut w.env, &w.machines, w.machines[1].id);
            refuse(w, Status::NoSpace);
        }),
    ]
}

/// The first member responds to the validation of a downgrade: with the cluster version, or with a refusal.
fn validate(w: &mut World, target: &str, refusal: Option<Status>) {
    request(w, Request::Downgrade { action: DowngradeAction::Validate, version: target.to_owned() });
    w.checks.note_arrival(&w.env, &w.machines, 0);
    let accepted = Response::Downgrade { header: Header::default(), version: ClusterVersion::OURS };
    w.checks.check_downgrade_response(&mut w.env, 0, 0, &refusal.map_or(Ok(accepted), Err));
}

fn downgrades() -> Vec<WorldExample> {
    vec![
        valid("a member allows a downgrade by one version", |w| validate(w, "3.6", None)),
        refused("downgrade", "a member allows a downgrade by two versions", |w| validate(w, "3.5", None)),
        valid("a member refuses a downgrade by two versions", |w| {
            validate(w, "3.5", Some(Status::InvalidDowngradeTargetVersion));
        }),
        refused("downgrade", "a member claims that a downgrade has begun", |w| {
            validate(w, "3.6", Some(Status::DowngradeInProcess));
        }),
        refused("downgrade", "a member stops because of a downgrade that has not happened", |w| {
            w.on_older_release(0, "invalid downgrade");
        }),
    ]
}

/// The first member scrubs a checkpoint with a flipped bit.
fn scrub(w: &mut World, finds_damage: bool) {
    let written = |w: &World| {
        let mut indexes = w.machines[0].process.as_ref()?.storage.checkpoints.indexes();
        indexes.find(|index| w.machines[0].disk.length(&checkpoint_file(*index)).is_some())
    };
    w.process_events_until(|w| written(w).is_some());
    let index = written(w).expect("the run has a checkpoint");
    damage_file(&mut w.env, &mut w.machines, 0, &checkpoint_file(index), 20, Damage::Bit(1));
    check_scrub(&mut w.env, &w.machines, 0, finds_damage.then_some(index).as_slice());
}

fn scrubs() -> Vec<WorldExample> {
    vec![
        valid("a scrub finds damage", |w| scrub(w, true)),
        refused("scrub", "a scrub misses damage", |w| scrub(w, false)),
        refused("scrub", "a member keeps a damaged checkpoint", |w| {
            scrub(w, true);
            w.checks.check_repaired(&mut w.env, &w.machines);
        }),
    ]
}

/// Commits the last command of the log again, as one of etcd.
fn commit_by_etcd(w: &mut World) {
    let mut entry =
        w.env.history.log.iter().rfind(|entry| entry.id.is_some()).expect("members publish").clone();
    let Payload::Command(bytes) = entry.payload else { unreachable!("the members do not change") };
    entry.payload = Payload::Command(Command::decode(bytes).expect("it was applied").encode_from_etcd());
    w.checks.takeover.observe(&mut w.env, 99, &mut entry);
}

/// The last member is elected while so many of the three run etcd.
fn elect_beside_etcd(w: &mut World, count: usize) {
    w.env.plan.settings.begins_with_etcd = true;
    w.env.plan.members[..count].iter_mut().for_each(|member| member.runs_etcd = true);
    w.checks.check_program_of_leader(&mut w.env, 2);
}

fn takeovers() -> Vec<WorldExample> {
    vec![
        refused("takeover", "etcd commits an entry after the takeover", commit_by_etcd),
        valid("etcd commits an entry before the takeover", |w| {
            w.checks.takeover = Default::default();
            commit_by_etcd(w);
        }),
        refused("takeover", "etcd commits a proposal twice", |w| {
            w.checks.takeover = Default::default();
            commit_by_etcd(w);
            commit_by_etcd(w);
        }),
        valid("a majority of Holdfast elects a leader", |w| elect_beside_etcd(w, 1)),
        refused("takeover", "a minority of Holdfast elects a leader", |w| elect_beside_etcd(w, 2)),
        valid("etcd elects a leader", |w| elect_beside_etcd(w, 3)),
    ]
}
