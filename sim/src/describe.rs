//! The words for the parts of a run: requests, responses, messages, partitions and steps, each as one line. Traces,
//! failed checks, stories and pages all use them.

mod cut;
mod node;
mod rare;

use holdfast_core::Status;
use holdfast_core::base::{KeyValue, LeaseId, MemberId};
use holdfast_core::boundary::{EventKind, StreamOp, WatchCreate, WatchResponse};
use holdfast_core::request::{
    Compare, CompareResult, CompareUnion, DeleteRangeRequest, PutRequest, RangeRequest, Request, RequestOp,
    Response, ResponseOp, TxnRequest,
};
use holdfast_incident::words::printable;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::{
    Action, Condition, Expect, ExpectedResponse, MemberGroup, MemberNames, MemberRef, RequestOutcome,
};

use crate::history::StreamMessage;
use crate::oracle::model::ModelCommand;
pub use cut::cut;
pub use node::{effect, inputs, note, peer_message};
pub use rare::in_words;

/// Number of bytes shown of a key or value.
const SHOWN_BYTES_MAX: usize = 32;
/// Number of bytes shown of a longer one.
const BEGINNING_BYTES: usize = 8;
/// Number of keys or events shown of a list.
const SHOWN_ITEMS_MAX: usize = 3;

fn bytes(bytes: &[u8]) -> String {
    match bytes.len() {
        0 => "\"\"".to_owned(),
        len if len <= SHOWN_BYTES_MAX => readable(bytes),
        len => format!("{}..({len} bytes)", bytes[..BEGINNING_BYTES].escape_ascii()),
    }
}

/// Escapes only what is not printable text.
pub fn readable(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.is_ascii() => printable(text),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// The request of a step gets its id only when it is sent.
pub fn member_id(id: MemberId) -> String {
    if id == MemberId(0) { "a member".to_owned() } else { format!("member {id:x}") }
}

fn keys(key: &[u8], end: &[u8]) -> String {
    match (key, end) {
        ([0], [0]) => "everything".to_owned(),
        (key, []) => bytes(key),
        (key, [0]) => format!("[{}, end)", bytes(key)),
        (key, end) => format!("[{}, {})", bytes(key), bytes(end)),
    }
}

/// The first few items of a list, and the number of the others.
fn few(items: impl ExactSizeIterator<Item = String>) -> String {
    let omitted = items.len().saturating_sub(SHOWN_ITEMS_MAX);
    let mut items: Vec<String> = items.take(SHOWN_ITEMS_MAX).collect();
    if omitted > 0 {
        items.push(format!("{omitted} more"));
    }
    items.join(", ")
}

/// The names of all flags that are set.
fn flags(flags: &[(bool, &str)]) -> String {
    flags.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| format!(" {name}")).collect()
}

fn lease(id: LeaseId) -> String {
    if id == LeaseId(0) { String::new() } else { format!(" lease {:x}", id.0) }
}

fn range(range: &RangeRequest) -> String {
    let limits = [
        ("rev", range.revision),
        ("limit", range.limit),
        ("mod>=", range.min_mod_revision),
        ("mod<=", range.max_mod_revision),
        ("create>=", range.min_create_revision),
        ("create<=", range.max_create_revision),
    ];
    let limits: String =
        limits.iter().filter(|(_, number)| *number != 0).map(|(name, n)| format!(" {name} {n}")).collect();
    let flags = flags(&[
        (range.serializable, "serializable"),
        (range.keys_only, "keys only"),
        (range.count_only, "count only"),
    ]);
    format!("get {}{limits}{flags}", keys(&range.key, &range.range_end))
}

fn put(put: &PutRequest) -> String {
    let flags = flags(&[
        (put.prev_kv, "prev kv"),
        (put.ignore_value, "ignore value"),
        (put.ignore_lease, "ignore lease"),
    ]);
    format!("put {} = {}{}{flags}", bytes(&put.key), bytes(&put.value), lease(put.lease))
}

fn delete(delete: &DeleteRangeRequest) -> String {
    let flags = flags(&[(delete.prev_kv, "prev kv")]);
    format!("delete {}{flags}", keys(&delete.key, &delete.range_end))
}

fn compare(compare: &Compare) -> String {
    let sign = match compare.result {
        CompareResult::Equal => "=",
        CompareResult::Greater => ">",
        CompareResult::Less => "<",
        CompareResult::NotEqual => "!=",
        CompareResult::Unknown(_) => "?",
    };
    let operand = match &compare.union {
        CompareUnion::Unset => "nothing".to_owned(),
        CompareUnion::Value(value) => bytes(value),
        CompareUnion::Version(n) | CompareUnion::Create(n) | CompareUnion::Mod(n) => n.to_string(),
        CompareUnion::Lease(id) => format!("{id:x}"),
    };
    let target = format!("{:?}", compare.target).to_lowercase();
    format!("{target}({}) {sign} {operand}", keys(&compare.key, &compare.range_end))
}

fn txn(txn: &TxnRequest) -> String {
    let branch = |ops: &[RequestOp]| match ops {
        [] => "nothing".to_owned(),
        ops => few(ops.iter().map(request_op)),
    };
    let (yes, no) = (branch(&txn.success), branch(&txn.failure));
    match txn.compare.as_slice() {
        [] => format!("txn then {yes}"),
        compares => format!("txn if {} then {yes} else {no}", few(compares.iter().map(compare))),
    }
}

fn request_op(op: &RequestOp) -> String {
    match op {
        RequestOp::Unset => "unset".to_owned(),
        RequestOp::Range(op) => range(op),
        RequestOp::Put(op) => put(op),
        RequestOp::DeleteRange(op) => delete(op),
        // One level identifies the transaction. Clients choose how deep they nest.
        RequestOp::Txn(_) => "txn in txn".to_owned(),
    }
}

pub fn request(request: &Request) -> String {
    match request {
        Request::Range(request) => range(request),
        Request::Put(request) => put(request),
        Request::DeleteRange(request) => delete(request),
        Request::Txn(request) => txn(request),
        Request::Compact(request) => {
            format!("compact {}{}", request.revision, flags(&[(request.physical, "physical")]))
        }
        Request::LeaseGrant(request) => format!("grant{} ttl {}", lease(request.id), request.ttl),
        Request::LeaseRevoke { id } => format!("revoke{}", lease(*id)),
        Request::LeaseKeepAlive { id } => format!("keep alive{}", lease(*id)),
        Request::LeaseTimeToLive { id, .. } => format!("time to live{}", lease(*id)),
        Request::MemberAdd { is_learner, .. } => {
            format!("add a {}", if *is_learner { "learner" } else { "voter" })
        }
        Request::MemberRemove { id } => format!("remove {}", member_id(*id)),
        Request::MemberPromote { id } => format!("promote {}", member_id(*id)),
        Request::MemberUpdate { id, .. } => format!("update {}", member_id(*id)),
        Request::MoveLeader { target } => format!("move leader to {}", member_id(*target)),
        Request::MemberList { .. } => "member list".to_owned(),
        Request::AlarmList { .. } => "alarm list".to_owned(),
        Request::AlarmSet { activate, member, alarm } => {
            format!(
                "{} {} of {}",
                if *activate { "raise" } else { "disarm" },
                alarm.name(),
                member_id(*member)
            )
        }
        Request::HashKv { revision } => format!("hash kv at {revision}"),
        other => in_words(other),
    }
}

fn kv(kv: &KeyValue) -> String {
    format!("{} = {}", bytes(&kv.key), bytes(&kv.value))
}

/// A response without the revision of its header.
pub fn response(result: &Result<Response, Status>) -> String {
    let response = match result {
        Ok(response) => response,
        Err(status) => return status.text().to_owned(),
    };
    match response {
        Response::Range(range) => match range.kvs.as_slice() {
            [] => format!("{} keys", range.count),
            [only] if range.count == 1 => kv(only),
            kvs => format!("{} keys: {}", range.count, few(kvs.iter().map(kv))),
        },
        Response::Put(put) => {
            put.prev_kv.as_ref().map_or("ok".to_owned(), |old| format!("ok, was {}", kv(old)))
        }
        Response::DeleteRange(delete) => format!("{} deleted", delete.deleted),
        Response::Txn(txn) => {
            let branch = if txn.succeeded { "then" } else { "else" };
            format!("{branch}: {}", few(txn.responses.iter().map(response_op)))
        }
        Response::LeaseGrant { id, ttl, .. } => format!("lease {:x} ttl {ttl}", id.0),
        Response::LeaseKeepAlive { ttl: 0, .. } => "no such lease".to_owned(),
        Response::LeaseKeepAlive { ttl, .. } => format!("ttl {ttl}"),
        Response::LeaseTimeToLive { ttl: -1, .. } => "no such lease".to_owned(),
        Response::LeaseTimeToLive { ttl, granted_ttl, .. } => format!("ttl {ttl} of {granted_ttl}"),
        Response::LeaseLeases { ids, .. } => format!("{} leases", ids.len()),
        Response::HashKv { hash, .. } | Response::Hash { hash, .. } => format!("hash {hash:08x}"),
        Response::Backup { backup, .. } => format!("a backup of entry {}", backup.index),
        Response::MemberList { members, .. }
        | Response::MemberAdd { members, .. }
        | Response::MemberRemove { members, .. }
        | Response::MemberUpdate { members, .. }
        | Response::MemberPromote { members, .. } => format!("{} members", members.len()),
        Response::AlarmList { alarms, .. } => format!("{} alarms", alarms.len()),
        Response::Status(status) if status.errors.is_empty() => "no errors".to_owned(),
        Response::Status(status) => {
            status.errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        }
        Response::Auth { answer, .. } => in_words(answer),
        // A page of the trail has thousands of words.
        Response::Changes { answer, .. } => format!("{:.120}...", in_words(answer)),
        Response::Compact { .. } | Response::LeaseRevoke { .. } | Response::MoveLeader => "ok".to_owned(),
        other => in_words(other),
    }
}

fn response_op(response: &ResponseOp) -> String {
    match response {
        ResponseOp::Range(range) => format!("{} keys", range.count),
        ResponseOp::Put(_) => "put".to_owned(),
        ResponseOp::DeleteRange(delete) => format!("{} deleted", delete.deleted),
        ResponseOp::Txn(txn) => format!("txn {}", if txn.succeeded { "then" } else { "else" }),
    }
}

/// What has happened to a request, as the rest of a sentence about it.
pub fn outcome(outcome: &RequestOutcome) -> String {
    match outcome {
        RequestOutcome::Responded(Err(status)) => format!("fails with \"{}\"", status.text()),
        RequestOutcome::Responded(result) => {
            let header = result.iter().find_map(Response::header);
            let revision = header.map_or(String::new(), |header| format!(" at revision {}", header.revision));
            format!("returns `{}`{revision}", response(result))
        }
        RequestOutcome::Unknown(_) => "has no response".to_owned(),
        RequestOutcome::NoConnection => "has no connection".to_owned(),
    }
}

pub fn expectation(expect: &Expect) -> String {
    match expect {
        Expect::Anything => "any result".to_owned(),
        Expect::Unknown => "that its result stays unknown".to_owned(),
        Expect::NoConnection => "that the client cannot connect".to_owned(),
        Expect::Refused(status) => format!("the error \"{}\"", status.text()),
        Expect::Ok(ExpectedResponse { value, count, revision, succeeded, ttl }) => {
            let parts = [
                value.as_ref().map(|value| format!("the value {}", bytes(value))),
                count.map(|count| format!("the count {count}")),
                revision.map(|revision| format!("revision {revision}")),
                succeeded
                    .map(|succeeded| format!("the branch `{}`", if succeeded { "then" } else { "else" })),
                ttl.map(|ttl| format!("the TTL {ttl}")),
            ];
            let parts: Vec<String> = parts.into_iter().flatten().collect();
            if parts.is_empty() { "a success".to_owned() } else { parts.join(" and ") }
        }
    }
}

pub fn condition(names: &MemberNames, condition: &Condition) -> String {
    match condition {
        Condition::Leader => "a member leads".to_owned(),
        Condition::NoLeader => "no member leads".to_owned(),
        Condition::Leads(leader) => format!("{} leads", member(names, leader)),
        Condition::LeaderOtherThan(members) => format!("another member than {} leads", group(names, members)),
        Condition::CaughtUp(members) => {
            format!("all committed entries are applied by {}", group(names, members))
        }
        Condition::Answered(name) => format!("the request `{name}` has a response"),
        Condition::SnapshotAt(follower) => format!("{} installs a snapshot", member(names, follower)),
        Condition::Messages { name, count } => format!("the filter `{name}` has {count} messages"),
    }
}

pub fn member(names: &MemberNames, member: &MemberRef) -> String {
    match member {
        MemberRef::Number(m) => names.of(*m),
        MemberRef::Leader => "the leader".to_owned(),
        MemberRef::OldLeader => "the old leader".to_owned(),
        MemberRef::Follower => "a follower".to_owned(),
        MemberRef::Named(name) => name.escape_debug().to_string(),
    }
}

pub fn group(names: &MemberNames, group: &MemberGroup) -> String {
    let member = |one| member(names, one);
    match group {
        MemberGroup::Of(members) => match &members[..] {
            [others @ .., last] if !others.is_empty() => {
                format!("{} and {}", others.iter().map(member).collect::<Vec<_>>().join(", "), member(last))
            }
            _ => members.iter().map(member).collect(),
        },
        MemberGroup::Rest | MemberGroup::All => "all members".to_owned(),
    }
}

/// An entry of the log.
pub fn command(command: &ModelCommand) -> String {
    match command {
        ModelCommand::Nothing => "nothing that clients see".to_owned(),
        ModelCommand::Request(client_request) => request(client_request),
        ModelCommand::AutoCompaction { revision } => format!("the leader compacts at {revision}"),
        ModelCommand::Expire { id, .. } => format!("lease {:x} ran out", id.0),
        ModelCommand::Publish { name, .. } => format!("{name} has started"),
        ModelCommand::Checkpoint { items, .. } => format!("remaining TTLs of {} leases", items.len()),
        other => in_words(other),
    }
}

/// An action as a file contains it.
pub fn action(names: &MemberNames, action: &Action) -> String {
    if let Action::Call { to, call } = action {
        return format!("request to {}: {}", member(names, to), request(&call.request));
    }
    let mut text = Fields::writer();
    text.kind(&mut action.clone()).map_or_else(|_| in_words(action), |_| text.lines())
}

/// A message on a watch stream.
pub fn stream_message(message: &StreamMessage) -> String {
    match message {
        StreamMessage::Op(op) => stream_op(op),
        StreamMessage::Delivered(response, _) => delivery(response),
    }
}

fn stream_op(op: &StreamOp) -> String {
    match op {
        StreamOp::Open { credentials } => format!("opens a stream as {}", in_words(credentials)),
        StreamOp::Create(WatchCreate { key, range_end, start_revision, .. }) => {
            let from =
                if *start_revision == 0 { String::new() } else { format!(" from rev {start_revision}") };
            format!("watch {}{from}", keys(key, range_end))
        }
        StreamOp::Cancel { watch_id } => format!("cancel watch {}", watch_id.0),
        StreamOp::Progress => "request progress".to_owned(),
        StreamOp::Credit { bytes } => format!("has read {bytes} bytes"),
        StreamOp::Close => "close".to_owned(),
    }
}

fn delivery(response: &WatchResponse) -> String {
    let id = response.watch_id.0;
    let revision = response.revision;
    if response.created {
        return format!("watch {id} is created at rev {revision}");
    }
    if response.canceled {
        return format!("watch {id} is cancelled: {}", response.cancel_reason);
    }
    if response.events.is_empty() {
        return format!("watch {id}: progress to rev {revision}");
    }
    let events = response.events.iter().map(|event| {
        let at = event.kv.mod_revision;
        match event.kind {
            EventKind::Put => format!("put {} at {at}", kv(&event.kv)),
            _ => format!("delete {} at {at}", bytes(&event.kv.key)),
        }
    });
    format!("watch {id}: {}", few(events))
}

#[cfg(test)]
mod tests {
    use holdfast_core::request::LeaseGrantRequest;

    use super::*;

    #[test]
    fn description_of_a_large_request_is_short() {
        let value = vec![7u8; 1 << 20].into();
        let put = PutRequest { key: "k\n".into(), value, lease: LeaseId(0xab), ..PutRequest::default() };
        let text = request(&Request::Put(put.clone()));
        assert_eq!(text, "put k\\n = \\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07..(1048576 bytes) lease ab");
        let many = TxnRequest { success: vec![RequestOp::Put(put); 100], ..TxnRequest::default() };
        assert!(request(&Request::Txn(many)).ends_with(", 97 more"));
        let grant = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(0), ttl: 5 });
        assert_eq!(request(&grant), "grant ttl 5");
    }

    #[test]
    fn ranges_are_described_as_intervals() {
        let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() };
        assert_eq!(range(&all), "get everything");
        let part = RangeRequest {
            key: "a".into(),
            range_end: "c".into(),
            revision: 7,
            serializable: true,
            ..RangeRequest::default()
        };
        assert_eq!(range(&part), "get [a, c) rev 7 serializable");
    }
}
