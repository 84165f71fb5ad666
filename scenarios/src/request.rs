//! Client requests in scenario files. Fields have etcd's names; omitted ones are empty or 0.
//!
//! Keys and values are strings; `\xNN` is a byte and `\\` a backslash, best written in 'single quotes'.

use std::fmt::Debug;
use std::mem::discriminant;

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::boundary::{StreamOp, WatchCreate};
use holdfast_core::request::{
    Alarm, AuthRequest, CompactRequest, Compare, CompareResult, CompareTarget, CompareUnion,
    DeleteRangeRequest, DowngradeAction, LeaseGrantRequest, PutRequest, RangeRequest, Request, RequestOp,
    SortOrder, SortTarget, TxnRequest,
};

use crate::fields::{Fields, Kind, Kinds, unsupported};
use crate::format::{BYTES, COUNT, FLAG, Format, INTEGER, List, Number, OneOf, TEXT, Tables, quoted};
use crate::script::Known;
use crate::table::{Item, Read};

/// Value of an id that is filled in later.
const SOME: MemberId = MemberId(0);

const DOWNGRADE_ACTIONS: [(&str, DowngradeAction); 3] = [
    ("validate", DowngradeAction::Validate),
    ("enable", DowngradeAction::Enable),
    ("cancel", DowngradeAction::Cancel),
];

impl Kind for Request {
    const KINDS: Kinds<Request> = &[
        ("put", || Request::Put(PutRequest::default())),
        ("get", || Request::Range(RangeRequest::default())),
        ("delete", || Request::DeleteRange(DeleteRangeRequest::default())),
        ("txn", || Request::Txn(TxnRequest::default())),
        ("compact", || Request::Compact(CompactRequest::default())),
        ("grant", || Request::LeaseGrant(LeaseGrantRequest::default())),
        ("revoke", || Request::LeaseRevoke { id: Default::default() }),
        ("keep_alive", || Request::LeaseKeepAlive { id: Default::default() }),
        ("time_to_live", || Request::LeaseTimeToLive { id: Default::default(), keys: false }),
        ("leases", || Request::LeaseLeases),
        ("hash", || Request::Hash),
        ("backup", || Request::Backup),
        ("hash_kv", || Request::HashKv { revision: 0 }),
        ("status", || Request::Status),
        ("member_list", || Request::MemberList { linearizable: false }),
        ("member_add", || Request::MemberAdd { peer_urls: Vec::new(), is_learner: false, unix_s: 0 }),
        ("member_remove", || Request::MemberRemove { id: SOME }),
        ("member_update", || Request::MemberUpdate { id: SOME, peer_urls: Vec::new() }),
        ("member_promote", || Request::MemberPromote { id: SOME }),
        ("move_leader", || Request::MoveLeader { target: SOME }),
        ("transfer_leadership", || Request::HandOver),
        ("alarm_list", || Request::AlarmList { alarm: Alarm::None }),
        ("disarm", || Request::AlarmSet { activate: false, member: SOME, alarm: Alarm::NoSpace }),
        ("defragment", || Request::Defragment),
        ("downgrade", || Request::Downgrade { action: DowngradeAction::Validate, version: String::new() }),
        ("backup_history", || Request::BackupHistory(Default::default())),
        ("auth", || Request::Auth(AuthRequest::Status)),
    ];

    /// The id of a member is a field of the step (`StepRequest::fields`).
    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            Request::Put(put) => put_fields(put, f),
            Request::Range(range) => range_fields(range, f),
            Request::DeleteRange(delete) => delete_fields(delete, f),
            Request::Txn(txn) => txn_fields(txn, f),
            Request::Compact(compact) => {
                f.field("revision", INTEGER, &mut compact.revision)?;
                f.field("physical", FLAG, &mut compact.physical)
            }
            Request::LeaseGrant(grant) => {
                f.field("id", INTEGER, &mut grant.id.0)?;
                f.need("ttl", INTEGER, &mut grant.ttl)
            }
            Request::LeaseRevoke { id } | Request::LeaseKeepAlive { id } => f.need("id", INTEGER, &mut id.0),
            Request::LeaseTimeToLive { id, keys } => {
                f.need("id", INTEGER, &mut id.0)?;
                f.field("keys", FLAG, keys)
            }
            Request::HashKv { revision } => f.field("revision", INTEGER, revision),
            Request::MemberList { linearizable } => f.field("linearizable", FLAG, linearizable),
            Request::MemberAdd { peer_urls, is_learner, unix_s } => {
                f.field("learner", FLAG, is_learner)?;
                f.set("unix", COUNT, unix_s)?;
                f.set("peer_urls", List(TEXT), peer_urls)
            }
            Request::MemberUpdate { peer_urls, .. } => f.set("peer_urls", List(TEXT), peer_urls),
            Request::Downgrade { action, version } => {
                f.need("action", OneOf(&DOWNGRADE_ACTIONS), action)?;
                f.field("version", TEXT, version)
            }
            Request::BackupHistory(request) => {
                f.need("revision", INTEGER, &mut request.revision)?;
                f.need("compact_revision", INTEGER, &mut request.compact_revision)?;
                f.field("from_revision", INTEGER, &mut request.from.0)?;
                f.field("from_change", COUNT, &mut request.from.1)
            }
            // No kind of step makes this request.
            Request::Changes(_) => Ok(()),
            Request::Auth(request) => f.tagged("call", request),
            Request::LeaseLeases
            | Request::Hash
            | Request::Backup
            | Request::Status
            | Request::HandOver
            | Request::MemberRemove { .. }
            | Request::MemberPromote { .. }
            | Request::MoveLeader { .. }
            | Request::AlarmList { .. }
            | Request::AlarmSet { .. }
            | Request::Defragment => Ok(()),
        }
    }

    fn is_like(&self, other: &Request) -> bool {
        match (self, other) {
            (
                Request::AlarmSet { activate, alarm, .. },
                Request::AlarmSet { activate: other, alarm: kind, .. },
            ) => (activate, alarm) == (other, kind),
            _ => discriminant(self) == discriminant(other),
        }
    }
}

/// The member that a request refers to by its id.
pub fn subject_of(request: &mut Request) -> Option<&mut MemberId> {
    match request {
        Request::MemberRemove { id }
        | Request::MemberPromote { id }
        | Request::MemberUpdate { id, .. }
        | Request::MoveLeader { target: id }
        | Request::AlarmSet { member: id, .. } => Some(id),
        _ => None,
    }
}

/// The request of a step, with the id of the member that it refers to.
pub fn request_about(request: &Request, subject: Option<MemberId>) -> Request {
    let mut request = request.clone();
    if let (Some(id), Some(subject)) = (subject_of(&mut request), subject) {
        *id = subject;
    }
    request
}

fn put_fields(put: &mut PutRequest, f: &mut Fields<'_>) -> Read<()> {
    f.field("key", BYTES, &mut put.key)?;
    value_fields(&mut put.value, f)?;
    f.field("lease", INTEGER, &mut put.lease.0)?;
    f.field("prev_kv", FLAG, &mut put.prev_kv)?;
    f.field("ignore_value", FLAG, &mut put.ignore_value)?;
    f.field("ignore_lease", FLAG, &mut put.ignore_lease)
}

/// Shortest padding that is written as `value_bytes`.
const PADDING_BYTES_MIN: usize = 8;

/// Longest padded value. Recorded plans contain requests that are many times larger than members accept.
const VALUE_BYTES_MAX: u64 = 32 << 20;

/// Lists the fields of a value. `value_bytes` pads it with dots, so that a large value is short to write.
fn value_fields(value: &mut Bytes, f: &mut Fields<'_>) -> Read<()> {
    let padding = value.iter().rev().take_while(|byte| **byte == b'.').count();
    let (mut text, mut length) = match padding {
        PADDING_BYTES_MIN.. => (value.slice(..value.len() - padding), Some(value.len())),
        _ => (value.clone(), None),
    };
    f.field("value", BYTES, &mut text)?;
    f.option("value_bytes", Number(0, VALUE_BYTES_MAX), &mut length)?;
    f.generate(length.unwrap_or(0) as u64)?;
    let mut padded = text.to_vec();
    padded.resize(length.unwrap_or(0).max(text.len()), b'.');
    *value = padded.into();
    Ok(())
}

fn range_fields(range: &mut RangeRequest, f: &mut Fields<'_>) -> Read<()> {
    f.field("key", BYTES, &mut range.key)?;
    f.field("range_end", BYTES, &mut range.range_end)?;
    f.field("limit", INTEGER, &mut range.limit)?;
    f.field("revision", INTEGER, &mut range.revision)?;
    f.field("sort_order", SORT_ORDER, &mut range.sort_order)?;
    f.field("sort_target", SORT_TARGET, &mut range.sort_target)?;
    f.field("serializable", FLAG, &mut range.serializable)?;
    f.field("keys_only", FLAG, &mut range.keys_only)?;
    f.field("count_only", FLAG, &mut range.count_only)?;
    f.field("min_mod_revision", INTEGER, &mut range.min_mod_revision)?;
    f.field("max_mod_revision", INTEGER, &mut range.max_mod_revision)?;
    f.field("min_create_revision", INTEGER, &mut range.min_create_revision)?;
    f.field("max_create_revision", INTEGER, &mut range.max_create_revision)
}

/// An enum of the API: its name, or the number of a value that has no name.
struct Numbered<T: 'static> {
    names: &'static [(&'static str, T)],
    unknown: fn(&T) -> Option<i32>,
}

impl<T: Copy + PartialEq + Debug + From<i32>> Format<T> for Numbered<T> {
    fn read(&self, item: Item<'_>, _: &Known) -> Read<T> {
        if item.is_text() { item.choice(self.names) } else { Ok(T::from(item.integer()? as i32)) }
    }

    fn write(&self, value: &mut T) -> Read<String> {
        let name = self.names.iter().find(|(_, other)| other == value).map(|(name, _)| quoted(name));
        name.or_else(|| (self.unknown)(value).map(|number| number.to_string()))
            .ok_or_else(|| unsupported(value))
    }
}

const SORT_ORDER: Numbered<SortOrder> = Numbered {
    names: &[("ascend", SortOrder::Ascend), ("descend", SortOrder::Descend)],
    unknown: |order| if let SortOrder::Unknown(number) = order { Some(*number) } else { None },
};

const SORT_TARGET: Numbered<SortTarget> = Numbered {
    names: &[
        ("key", SortTarget::Key),
        ("version", SortTarget::Version),
        ("create", SortTarget::Create),
        ("mod", SortTarget::Mod),
        ("value", SortTarget::Value),
    ],
    unknown: |target| if let SortTarget::Unknown(number) = target { Some(*number) } else { None },
};

fn delete_fields(delete: &mut DeleteRangeRequest, f: &mut Fields<'_>) -> Read<()> {
    f.field("key", BYTES, &mut delete.key)?;
    f.field("range_end", BYTES, &mut delete.range_end)?;
    f.field("prev_kv", FLAG, &mut delete.prev_kv)
}

fn txn_fields(txn: &mut TxnRequest, f: &mut Fields<'_>) -> Read<()> {
    f.field("compare", Tables(Compare::default, compare_fields), &mut txn.compare)?;
    f.field("then", Tables(|| RequestOp::Unset, op_fields), &mut txn.success)?;
    f.field("else", Tables(|| RequestOp::Unset, op_fields), &mut txn.failure)
}

/// Lists the fields of one operation. An empty table is an operation with no field set.
fn op_fields(op: &mut RequestOp, f: &mut Fields<'_>) -> Read<()> {
    if f.is_reader() || *op != RequestOp::Unset {
        f.kind(op)?;
    }
    Ok(())
}

impl Kind for RequestOp {
    const KINDS: Kinds<RequestOp> = &[
        ("put", || RequestOp::Put(PutRequest::default())),
        ("get", || RequestOp::Range(RangeRequest::default())),
        ("delete", || RequestOp::DeleteRange(DeleteRangeRequest::default())),
        ("txn", || RequestOp::Txn(Box::default())),
    ];

    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            RequestOp::Unset => Ok(()),
            RequestOp::Put(put) => put_fields(put, f),
            RequestOp::Range(range) => range_fields(range, f),
            RequestOp::DeleteRange(delete) => delete_fields(delete, f),
            RequestOp::Txn(txn) => txn_fields(txn, f),
        }
    }
}

const RESULTS: [(&str, CompareResult); 4] = [
    ("equal", CompareResult::Equal),
    ("greater", CompareResult::Greater),
    ("less", CompareResult::Less),
    ("not_equal", CompareResult::NotEqual),
];

const TARGETS: [(&str, CompareTarget); 5] = [
    ("version", CompareTarget::Version),
    ("create", CompareTarget::Create),
    ("mod", CompareTarget::Mod),
    ("value", CompareTarget::Value),
    ("lease", CompareTarget::Lease),
];

/// Lists the fields of a comparison. The field that is present is the target, unless `target` names another one.
fn compare_fields(compare: &mut Compare, f: &mut Fields<'_>) -> Read<()> {
    f.field("key", BYTES, &mut compare.key)?;
    f.field("range_end", BYTES, &mut compare.range_end)?;
    f.set("is", OneOf(&RESULTS), &mut compare.result)?;
    if f.is_reader() || compare.union != CompareUnion::Unset {
        f.kind(&mut compare.union)?;
    }
    if f.is_reader() {
        compare.target = match &compare.union {
            CompareUnion::Unset | CompareUnion::Version(_) => CompareTarget::Version,
            CompareUnion::Create(_) => CompareTarget::Create,
            CompareUnion::Mod(_) => CompareTarget::Mod,
            CompareUnion::Value(_) => CompareTarget::Value,
            CompareUnion::Lease(_) => CompareTarget::Lease,
        };
    }
    f.set("target", OneOf(&TARGETS), &mut compare.target)
}

impl Kind for CompareUnion {
    const KINDS: Kinds<CompareUnion> = &[
        ("version", || CompareUnion::Version(0)),
        ("create", || CompareUnion::Create(0)),
        ("mod", || CompareUnion::Mod(0)),
        ("value", || CompareUnion::Value(Bytes::new())),
        ("lease", || CompareUnion::Lease(0)),
    ];

    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            CompareUnion::Unset => Ok(()),
            CompareUnion::Version(number)
            | CompareUnion::Create(number)
            | CompareUnion::Mod(number)
            | CompareUnion::Lease(number) => f.only(INTEGER, number),
            CompareUnion::Value(value) => f.only(BYTES, value),
        }
    }
}

/// Lists the fields of a request to create a watch.
pub fn watch_fields(create: &mut WatchCreate, f: &mut Fields<'_>) -> Read<()> {
    f.field("key", BYTES, &mut create.key)?;
    f.field("range_end", BYTES, &mut create.range_end)?;
    f.field("start_revision", INTEGER, &mut create.start_revision)?;
    f.field("watch_id", INTEGER, &mut create.watch_id.0)?;
    f.field("progress_notify", FLAG, &mut create.progress_notify)?;
    f.field("no_put", FLAG, &mut create.no_put)?;
    f.field("no_delete", FLAG, &mut create.no_delete)?;
    f.field("prev_kv", FLAG, &mut create.prev_kv)?;
    f.field("fragment", FLAG, &mut create.fragment)
}

impl Kind for StreamOp {
    const KINDS: Kinds<StreamOp> = &[
        ("progress", || StreamOp::Progress),
        ("close", || StreamOp::Close),
        ("cancel", || StreamOp::Cancel { watch_id: Default::default() }),
        ("credit", || StreamOp::Credit { bytes: 0 }),
        ("create", || StreamOp::Create(WatchCreate::default())),
    ];

    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            StreamOp::Progress | StreamOp::Close => Ok(()),
            StreamOp::Cancel { watch_id } => f.need("watch_id", INTEGER, &mut watch_id.0),
            StreamOp::Credit { bytes } => f.need("bytes", COUNT, bytes),
            StreamOp::Create(create) => watch_fields(create, f),
            // The user of a stream is a field of the step.
            StreamOp::Open { .. } => Err(unsupported(self)),
        }
    }
}
