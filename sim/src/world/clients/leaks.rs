//! A client that leaks keys until NOSPACE, and the operator who brings the cluster back into service.

use holdfast_core::Status;
use holdfast_core::base::KeyRange;
use holdfast_core::internal::state::State;
use holdfast_core::request::{
    Alarm, CompactRequest, DeleteRangeRequest, PutRequest, RangeRequest, Request, RequestOp, TxnRequest,
};

use super::Clients;
use crate::checks::cluster::Checks;
use crate::marks::Mark;
use crate::plan::LeakPlan;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;

pub const PREFIX: &[u8] = b"leak/";
const PREFIX_END: &[u8] = b"leak0";
/// The key that is put after the way out.
const PROOF: &[u8] = b"in service";
/// In a final request, this stands for the revision of the member.
pub const NEWEST_REVISION: i64 = i64::MAX;

/// The leaking client and its operator. They wait for each response, or for its timeout.
#[derive(Debug, Default)]
pub struct Leaker {
    client: Option<usize>,
    key_count: u64,
    has_noticed_alarm: bool,
    /// Whether a member has refused it for its quota, since the operator last emptied its prefix.
    is_refused: bool,
}

impl Clients {
    pub fn on_full_prefix(&mut self, env: &mut Environment) {
        env.marks.hit(Mark::PrefixFull);
        self.leaker.is_refused = true;
    }

    pub fn on_leak(&mut self, env: &mut Environment, machines: &mut Machines) {
        let Some(plan) = env.plan.leak.filter(|_| env.phase == Phase::Faults) else { return };
        let m = *env.random.rng_for("leak", 0, env.clock.now_ns).pick(&machines.serving());
        let is_waiting = self.leaker.client.is_some_and(|client| self.list[client].waits_for().is_some());
        let process =
            machines[m].process.as_ref().filter(|_| !is_waiting && machines.serving_run(m).is_some());
        // No member raises an alarm while etcd may lead.
        let Some(state) = process.map(|process| process.node.state()).filter(|state| !state.follows_etcd())
        else {
            return env.clock.schedule_after(plan.every_ns, Event::Leak);
        };
        let is_needed = self.leaker.is_refused || state.has_alarm(Alarm::NoSpace);
        let repair = is_needed.then(|| next_repair(state)).flatten();
        let is_full = repair.is_some();
        self.leaker.is_refused &= is_full && !matches!(repair, Some(Request::Compact(_)));
        if is_full && !self.leaker.has_noticed_alarm {
            self.leaker.has_noticed_alarm = true;
            return env.clock.schedule_after(plan.reaction_ns, Event::Leak);
        }
        self.leaker.has_noticed_alarm = is_full;
        let request = repair.unwrap_or_else(|| Request::Txn(self.leaker.next_batch(&plan)));
        env.marks.hit_if(Mark::LeakDeleted, matches!(request, Request::DeleteRange(_)));

        // A second write meets the promise of the first one, and is nested.
        let nested = |batch| {
            Request::Txn(TxnRequest {
                success: vec![RequestOp::Txn(Box::new(batch))],
                ..TxnRequest::default()
            })
        };
        let has_second = !is_full && env.plan.member(m).prefix_quota_bytes.is_some();
        let second = has_second.then(|| nested(self.leaker.next_batch(&plan)));
        self.leaker.client = Some(self.list.len());
        self.send_without_waiting(env, machines, m, [request].into_iter().chain(second));
        env.clock.schedule_after(plan.every_ns, Event::Leak);
    }
}

impl Leaker {
    fn next_batch(&mut self, plan: &LeakPlan) -> TxnRequest {
        let put = |number: u64| {
            let mut key = [PREFIX, format!("{:06}", number % plan.keys_max).as_bytes()].concat();
            let mut value = [PREFIX, format!("{number:06}").as_bytes()].concat();
            key.resize(plan.key_bytes as usize, b'.');
            value.resize(value.len() + plan.value_bytes as usize, b'.');
            RequestOp::Put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
        };
        let first = self.key_count;
        self.key_count += plan.batch_count;
        TxnRequest { success: (first..self.key_count).map(put).collect(), ..TxnRequest::default() }
    }
}

/// The first step of the manual that a full state still needs.
fn next_repair(state: &State) -> Option<Request> {
    let revision = state.kv.revision();
    let mut count = 0;
    state.kv.count(
        &KeyRange::new(PREFIX.into(), PREFIX_END.into()),
        revision,
        None,
        &mut u32::MAX.clone(),
        &mut count,
    );
    Some(if count > 0 {
        delete(PREFIX, PREFIX_END)
    } else if state.kv.compact_revision() < revision {
        Request::Compact(CompactRequest { revision, physical: true })
    } else {
        let &(member, alarm) = state.alarms.first()?;
        Request::AlarmSet { activate: false, member, alarm }
    })
}

fn delete(key: &'static [u8], range_end: &'static [u8]) -> Request {
    Request::DeleteRange(DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false })
}

/// The last requests of a run with memory limits: the steps of the manual, and a put.
pub fn way_out(env: &Environment, machines: &Machines, checks: &Checks) -> Vec<(usize, Request)> {
    // A tiny quota may be too small even for the tombstones that a compaction keeps.
    let is_limited =
        env.plan.all_members().all(|it| it.memory_limit_bytes.is_some() && it.quota_bytes.is_none());
    let voters: Vec<usize> = checks.healthy(machines).filter(|m| !checks.is_learner(machines, *m)).collect();
    let Some(&first) = voters.first().filter(|_| is_limited) else { return Vec::new() };

    // Users may always take 2 MiB, which is more than a simulated limit.
    let process = machines[first].process.as_ref();
    if process.is_none_or(|process| process.node.memory().metadata_bytes > 20 << 10) {
        return Vec::new();
    }

    let compact = CompactRequest { revision: NEWEST_REVISION, physical: true };
    let mut requests = vec![(first, delete(b"\0", b"\0")), (first, Request::Compact(compact))];
    for m in voters {
        requests.push((m, Request::Range(RangeRequest { key: PROOF.into(), ..RangeRequest::default() })));
        requests.push((m, Request::Defragment));
    }
    let disarm = |member| (first, Request::AlarmSet { activate: false, member, alarm: Alarm::NoSpace });
    requests.extend(machines.iter().map(|machine| disarm(machine.id)));
    requests.push((
        first,
        Request::Put(PutRequest { key: PROOF.into(), value: PROOF.into(), ..PutRequest::default() }),
    ));
    requests
}

/// Checks that the put after the way out had space, if the steps before it have succeeded.
pub fn check_way_out(env: &mut Environment) {
    let Some((last, earlier)) = env.history.ops.split_last() else { return };
    let is_proof = matches!(&last.request, Request::Put(put) if put.key == PROOF);
    let error = |op: &crate::history::Op| {
        op.response.as_ref().and_then(|response| response.result.as_ref().err().copied())
    };
    let is_permitted = earlier.last().is_some_and(|disarm| error(disarm).is_none());
    if is_proof && is_permitted && error(last) == Some(Status::NoSpace) {
        env.fail(
            "no_progress",
            "way-out-of-nospace",
            "a put has no space, although all keys were deleted and compacted".to_owned(),
        );
    }
}
