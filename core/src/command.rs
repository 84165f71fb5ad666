//! Commands: the entries of the replicated log that change the state, with their encoding.
//!
//! Shape: format version, kind, request id, user, auth revision, then the fields of the kind. The proposing member
//! resolves everything that depends on its flags, clock or randomness, and stores the result in the command. So
//! applying it depends on the state and the entry alone. An `Envelope` may precede it, which the decoders skip.

mod size;

use bytes::{Bytes, BytesMut};

pub use crate::auth::{AuthChange, decode_permission, encode_permission};
use crate::base::{LeaseId, LogIndex, MemberId, Term};
use crate::cluster_version::ClusterVersion;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::encoded::{Encoded, bytes_of};
pub use crate::lease::LeaseCheckpoint;
use crate::request::{
    Alarm, Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest, PutRequest, RangeRequest,
    RequestOp, Secret, SortOrder, SortTarget, TXN_DEPTH_MAX, TxnRequest,
};
pub use crate::seen::RequestId;
use crate::stamp::Envelope;

/// Version of this encoding. A member that reads a higher one stops.
const FORMAT: u8 = 1;

/// Stands instead of `FORMAT` in a command that was translated from the log of etcd, and is applied by its rules.
const FROM_ETCD: u8 = 0x81;

/// Limit for the fields of fixed width in a put with its header, and in each compare or operation of a txn.
const FIXED_FIELDS_BYTES_MAX: usize = 72;

/// The fields that all commands have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandHeader {
    pub id: RequestId,
    /// Empty if auth was off or the client sent no credentials.
    pub user: String,
    /// The auth revision at which the user was authenticated; 0 without a user.
    pub auth_revision: u64,
}

/// A change of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact {
        revision: i64,
    },
    /// `ttl`, in seconds, has been raised to the minimum; `id` has been chosen.
    LeaseGrant {
        id: LeaseId,
        ttl: i64,
    },
    LeaseRevoke {
        id: LeaseId,
    },
    /// Revokes the lease that entry `granted` created, because it has expired by the clock of the leader of `term`. Has
    /// no effect if the entry itself has a later term, because the leader of that term may have renewed the lease (etcd
    /// #15247).
    LeaseExpire {
        id: LeaseId,
        granted: LogIndex,
        term: Term,
    },
    /// Records the remaining time of leases, by the clock of the leader of `term`. Has no effect if the entry itself
    /// has a later term, because the leader of that term may have renewed them.
    LeaseCheckpoint {
        term: Term,
        items: Vec<LeaseCheckpoint>,
    },
    Alarm {
        activate: bool,
        member: MemberId,
        alarm: Alarm,
    },
    /// The name and client URLs of a member that has started.
    Publish {
        member: MemberId,
        name: String,
        client_urls: Vec<String>,
    },
    /// Raises the state version, which decides how later entries are applied. All members support it. It never
    /// decreases.
    StateVersionSet {
        version: u32,
    },
    /// Sets the cluster version.
    ClusterVersionSet {
        version: ClusterVersion,
    },
    /// Starts a downgrade to this version. `None`: cancels or ends it.
    DowngradeSet {
        target: Option<ClusterVersion>,
    },
    Auth(AuthChange),
    /// Creates a token for `user`, whose password was correct at the auth revision in the header. The token starts with
    /// `token_prefix`. The header contains no user.
    Authenticate {
        user: String,
        token_prefix: Secret,
    },
}

/// Numbers on disk. They are never reused. Missing ones are reserved for the corresponding fields of etcd's internal
/// request.
mod kind {
    pub const PUT: u8 = 1;
    pub const DELETE_RANGE: u8 = 2;
    pub const TXN: u8 = 3;
    pub const COMPACT: u8 = 4;
    pub const LEASE_GRANT: u8 = 5;
    pub const LEASE_REVOKE: u8 = 6;
    pub const LEASE_CHECKPOINT: u8 = 7;
    pub const ALARM: u8 = 8;
    pub const PUBLISH: u8 = 9;
    pub const CLUSTER_VERSION_SET: u8 = 10;
    pub const DOWNGRADE_SET: u8 = 11;
    pub const STATE_VERSION_SET: u8 = 12;
    pub const AUTHENTICATE: u8 = 13;
    /// The range of `AuthChange`. In it, 18 (UserGet), 22 (UserList), 25 (RoleGet), 28 (RoleList) and 29 (AuthStatus)
    /// are reserved.
    pub const FIRST_AUTH: u8 = 14;
    pub const LAST_AUTH: u8 = 29;
    /// Not LEASE_REVOKE as in etcd, because expiry is checked differently from a client's request.
    pub const LEASE_EXPIRE: u8 = 30;
}

/// A decoded log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    pub header: CommandHeader,
    pub action: Action,
}

impl Command {
    pub fn encode(&self) -> Bytes {
        self.encode_in(None)
    }

    pub(crate) fn encode_in(&self, envelope: Option<Envelope>) -> Bytes {
        self.encode_as(FORMAT, envelope)
    }

    /// Encodes a command from the log of etcd. Its request id only finds the caller, since etcd applies every entry.
    pub fn encode_from_etcd(&self) -> Bytes {
        self.encode_as(FROM_ETCD, None)
    }

    fn encode_as(&self, format: u8, envelope: Option<Envelope>) -> Bytes {
        let mut buffer = BytesMut::with_capacity(Envelope::BYTES_MAX + self.size_hint());
        envelope.inspect(|envelope| envelope.encode(&mut buffer));
        let mut e = Encoder(&mut buffer);
        e.u8(format).u8(self.action.kind());
        encode_header(&mut e, &self.header);
        encode_action(&mut e, &self.action);
        buffer.freeze()
    }

    /// Slightly more than the length of an encoded write, unless it has nested txns. If the buffer had to grow, it
    /// would be copied, and the log would keep up to twice the memory that it counts.
    fn size_hint(&self) -> usize {
        let parts = match &self.action {
            Action::Txn(txn) => txn.compare.len() + txn.success.len() + txn.failure.len(),
            _ => 0,
        };
        self.etcd_bytes() + (1 + parts) * FIXED_FIELDS_BYTES_MAX
    }

    /// The state version that an entry sets, if it does. Decodes only entries of that kind.
    pub fn state_version_of(bytes: &Bytes) -> Option<u32> {
        if kind_of(bytes) != Some(kind::STATE_VERSION_SET) {
            return None;
        }
        match Command::decode(bytes.clone()).ok()?.action {
            Action::StateVersionSet { version } => Some(version),
            _ => None,
        }
    }

    /// Whether an entry has a command with which a client can change keys, users or roles.
    pub(crate) fn is_write(bytes: &[u8]) -> bool {
        matches!(
            kind_of(bytes),
            Some(kind::PUT | kind::DELETE_RANGE | kind::TXN | kind::FIRST_AUTH..=kind::LAST_AUTH)
        )
    }

    /// Decodes an entry only if it is of a kind with which a run or a history begins.
    pub(crate) fn decode_beginning(bytes: &Bytes) -> Option<Command> {
        let is_of_kind = matches!(kind_of(bytes), Some(kind::PUBLISH | kind::STATE_VERSION_SET));
        is_of_kind.then(|| Command::decode(bytes.clone()).ok()).flatten()
    }

    /// Decodes a command. Its values are slices of `bytes`. An unknown format or kind is an error, since entries are
    /// never skipped.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        Command::decode_as(FORMAT, Envelope::content(bytes)?)
    }

    /// Decodes an entry of the log. Returns whether it is from etcd, too. `decode` refuses these, so no member can
    /// propose one.
    pub fn decode_entry(bytes: Bytes) -> Result<(Command, bool), DecodeError> {
        let is_from_etcd = Command::is_from_etcd(&bytes);
        let command =
            if is_from_etcd { Command::decode_as(FROM_ETCD, bytes) } else { Command::decode(bytes) };
        Ok((command?, is_from_etcd))
    }

    /// Whether an entry was translated from the log of etcd.
    pub fn is_from_etcd(bytes: &[u8]) -> bool {
        bytes.first() == Some(&FROM_ETCD)
    }

    fn decode_as(format: u8, bytes: Bytes) -> Result<Command, DecodeError> {
        let mut d = Decoder(bytes);
        if d.u8()? != format {
            return Err(DecodeError("unknown command format"));
        }
        let kind = d.u8()?;
        let header = decode_header(&mut d)?;
        let action = decode_action(kind, &mut d)?;
        d.finish()?;
        Ok(Command { header, action })
    }
}

impl Action {
    fn kind(&self) -> u8 {
        match self {
            Action::Put(_) => kind::PUT,
            Action::DeleteRange(_) => kind::DELETE_RANGE,
            Action::Txn(_) => kind::TXN,
            Action::Compact { .. } => kind::COMPACT,
            Action::LeaseGrant { .. } => kind::LEASE_GRANT,
            Action::LeaseRevoke { .. } => kind::LEASE_REVOKE,
            Action::LeaseExpire { .. } => kind::LEASE_EXPIRE,
            Action::LeaseCheckpoint { .. } => kind::LEASE_CHECKPOINT,
            Action::Alarm { .. } => kind::ALARM,
            Action::Publish { .. } => kind::PUBLISH,
            Action::StateVersionSet { .. } => kind::STATE_VERSION_SET,
            Action::ClusterVersionSet { .. } => kind::CLUSTER_VERSION_SET,
            Action::DowngradeSet { .. } => kind::DOWNGRADE_SET,
            Action::Auth(change) => change.kind(),
            Action::Authenticate { .. } => kind::AUTHENTICATE,
        }
    }
}

fn kind_of(entry: &[u8]) -> Option<u8> {
    Envelope::split(entry).ok()?.1.get(1).copied()
}

/// Encodes a header. Membership changes have the same one.
pub fn encode_header(e: &mut Encoder<'_>, header: &CommandHeader) {
    e.u64(header.id.member.0).u64(header.id.epoch).u64(header.id.counter);
    e.str(&header.user).u64(header.auth_revision);
}

/// Decodes what `encode_header` wrote.
pub fn decode_header(d: &mut Decoder) -> Result<CommandHeader, DecodeError> {
    let id = RequestId { member: MemberId(d.u64()?), epoch: d.u64()?, counter: d.u64()? };
    Ok(CommandHeader { id, user: d.string()?, auth_revision: d.u64()? })
}

fn encode_action(e: &mut Encoder<'_>, action: &Action) {
    match action {
        Action::Put(put) => encode_put(e, put),
        Action::DeleteRange(delete) => encode_delete(e, delete),
        Action::Txn(txn) => encode_txn(e, txn),
        Action::Compact { revision } => {
            e.i64(*revision);
        }
        Action::LeaseGrant { id, ttl } => {
            e.i64(id.0).i64(*ttl);
        }
        Action::LeaseRevoke { id } => {
            e.i64(id.0);
        }
        Action::LeaseExpire { id, granted, term } => {
            e.i64(id.0).u64(granted.0).u64(term.0);
        }
        Action::LeaseCheckpoint { term, items } => {
            e.u64(term.0).list_len(items.len());
            for LeaseCheckpoint { id, granted, left_s } in items {
                e.i64(id.0).u64(granted.0).i64(*left_s);
            }
        }
        Action::Alarm { activate, member, alarm } => {
            e.bool(*activate).u64(member.0).u8(alarm.number());
        }
        Action::Publish { member, name, client_urls } => {
            e.u64(member.0).str(name).strs(client_urls);
        }
        Action::StateVersionSet { version } => {
            e.u32(*version);
        }
        Action::ClusterVersionSet { version } => encode_version(e, *version),
        Action::DowngradeSet { target } => encode_target(e, *target),
        Action::Auth(change) => change.encode(e),
        Action::Authenticate { user, token_prefix } => {
            e.str(user).bytes(&token_prefix.0);
        }
    }
}

fn decode_action(kind: u8, d: &mut Decoder) -> Result<Action, DecodeError> {
    Ok(match kind {
        kind::PUT => Action::Put(decode_put(d)?),
        kind::DELETE_RANGE => Action::DeleteRange(decode_delete(d)?),
        kind::TXN => Action::Txn(decode_txn(d, TXN_DEPTH_MAX)?),
        kind::COMPACT => Action::Compact { revision: d.i64()? },
        kind::LEASE_GRANT => Action::LeaseGrant { id: LeaseId(d.i64()?), ttl: d.i64()? },
        kind::LEASE_REVOKE => Action::LeaseRevoke { id: LeaseId(d.i64()?) },
        kind::LEASE_EXPIRE => {
            let id = LeaseId(d.i64()?);
            let granted = LogIndex(d.u64()?);
            Action::LeaseExpire { id, granted, term: Term(d.u64()?) }
        }
        kind::LEASE_CHECKPOINT => {
            let term = Term(d.u64()?);
            let len = d.list_len()?;
            let mut item = || {
                let id = LeaseId(d.i64()?);
                let granted = LogIndex(d.u64()?);
                Ok(LeaseCheckpoint { id, granted, left_s: d.i64()? })
            };
            Action::LeaseCheckpoint { term, items: (0..len).map(|_| item()).collect::<Result<_, _>>()? }
        }
        kind::ALARM => {
            Action::Alarm { activate: d.bool()?, member: MemberId(d.u64()?), alarm: decode_alarm(d.u8()?)? }
        }
        kind::PUBLISH => {
            Action::Publish { member: MemberId(d.u64()?), name: d.string()?, client_urls: d.strings()? }
        }
        kind::STATE_VERSION_SET => Action::StateVersionSet { version: d.u32()? },
        kind::CLUSTER_VERSION_SET => Action::ClusterVersionSet { version: decode_version(d)? },
        kind::DOWNGRADE_SET => Action::DowngradeSet { target: decode_target(d)? },
        kind::AUTHENTICATE => Action::Authenticate { user: d.string()?, token_prefix: Secret(d.bytes()?) },
        kind => {
            let change = AuthChange::decode(kind, d)?;
            Action::Auth(change.ok_or(DecodeError("unknown command kind"))?)
        }
    })
}

/// Encodes a version, also for messages between members and for checkpoints.
pub fn encode_version(e: &mut Encoder<'_>, version: ClusterVersion) {
    e.u32(version.major).u32(version.minor);
}

/// Decodes what `encode_version` wrote.
pub fn decode_version(d: &mut Decoder) -> Result<ClusterVersion, DecodeError> {
    Ok(ClusterVersion { major: d.u32()?, minor: d.u32()? })
}

/// Encodes the target of a downgrade, if there is one.
pub fn encode_target(e: &mut Encoder<'_>, target: Option<ClusterVersion>) {
    e.bool(target.is_some());
    if let Some(target) = target {
        encode_version(e, target);
    }
}

/// Decodes what `encode_target` wrote.
pub fn decode_target(d: &mut Decoder) -> Result<Option<ClusterVersion>, DecodeError> {
    d.bool()?.then(|| decode_version(d)).transpose()
}

/// The alarm with this number on disk.
pub fn decode_alarm(number: u8) -> Result<Alarm, DecodeError> {
    Alarm::from_number(number.into()).ok_or(DecodeError("unknown alarm"))
}

fn flags(bits: &[bool]) -> u8 {
    bits.iter().enumerate().fold(0, |byte, (i, bit)| byte | (u8::from(*bit) << i))
}

fn encode_put(e: &mut Encoder<'_>, put: &PutRequest) {
    e.u8(flags(&[put.prev_kv, put.ignore_value, put.ignore_lease]));
    e.bytes(&put.key).bytes(&put.value).i64(put.lease.0);
}

fn decode_put(d: &mut Decoder) -> Result<PutRequest, DecodeError> {
    let bits = d.u8()?;
    Ok(PutRequest {
        prev_kv: bits & 1 != 0,
        ignore_value: bits & 2 != 0,
        ignore_lease: bits & 4 != 0,
        key: d.bytes()?,
        value: d.bytes()?,
        lease: LeaseId(d.i64()?),
    })
}

fn encode_delete(e: &mut Encoder<'_>, delete: &DeleteRangeRequest) {
    e.bool(delete.prev_kv).bytes(&delete.key).bytes(&delete.range_end);
}

fn decode_delete(d: &mut Decoder) -> Result<DeleteRangeRequest, DecodeError> {
    Ok(DeleteRangeRequest { prev_kv: d.bool()?, key: d.bytes()?, range_end: d.bytes()? })
}

fn encode_range(e: &mut Encoder<'_>, range: &RangeRequest) {
    e.u8(flags(&[range.serializable, range.keys_only, range.count_only]));
    e.bytes(&range.key).bytes(&range.range_end).i64(range.limit).i64(range.revision);
    e.i32(sort_order_number(range.sort_order)).i32(sort_target_number(range.sort_target));
    e.i64(range.min_mod_revision).i64(range.max_mod_revision);
    e.i64(range.min_create_revision).i64(range.max_create_revision);
}

fn decode_range(d: &mut Decoder) -> Result<RangeRequest, DecodeError> {
    let bits = d.u8()?;
    Ok(RangeRequest {
        serializable: bits & 1 != 0,
        keys_only: bits & 2 != 0,
        count_only: bits & 4 != 0,
        key: d.bytes()?,
        range_end: d.bytes()?,
        limit: d.i64()?,
        revision: d.i64()?,
        sort_order: SortOrder::from(d.i32()?),
        sort_target: SortTarget::from(d.i32()?),
        min_mod_revision: d.i64()?,
        max_mod_revision: d.i64()?,
        min_create_revision: d.i64()?,
        max_create_revision: d.i64()?,
    })
}

fn sort_order_number(order: SortOrder) -> i32 {
    match order {
        SortOrder::None => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
        SortOrder::Unknown(n) => n,
    }
}

fn sort_target_number(target: SortTarget) -> i32 {
    match target {
        SortTarget::Key => 0,
        SortTarget::Version => 1,
        SortTarget::Create => 2,
        SortTarget::Mod => 3,
        SortTarget::Value => 4,
        SortTarget::Unknown(n) => n,
    }
}

/// An input may be too deep for the log, since the node refuses it only afterwards.
impl Encoded for TxnRequest {
    fn to_bytes(&self) -> Bytes {
        bytes_of(|e| encode_txn(e, self))
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        decode_txn(&mut Decoder(bytes), 2 * TXN_DEPTH_MAX)
    }
}

fn encode_txn(e: &mut Encoder<'_>, txn: &TxnRequest) {
    e.list_len(txn.compare.len());
    for compare in &txn.compare {
        encode_compare(e, compare);
    }
    for branch in [&txn.success, &txn.failure] {
        e.list_len(branch.len());
        for op in branch {
            encode_op(e, op);
        }
    }
}

fn decode_txn(d: &mut Decoder, nesting_left: u32) -> Result<TxnRequest, DecodeError> {
    let compares = d.list_len()?;
    let compare = (0..compares).map(|_| decode_compare(d)).collect::<Result<_, _>>()?;
    let successes = d.list_len()?;
    let success = (0..successes).map(|_| decode_op(d, nesting_left)).collect::<Result<_, _>>()?;
    let failures = d.list_len()?;
    let failure = (0..failures).map(|_| decode_op(d, nesting_left)).collect::<Result<_, _>>()?;
    Ok(TxnRequest { compare, success, failure })
}

fn encode_op(e: &mut Encoder<'_>, op: &RequestOp) {
    match op {
        RequestOp::Unset => {
            e.u8(0);
        }
        RequestOp::Range(range) => encode_range(e.u8(1), range),
        RequestOp::Put(put) => encode_put(e.u8(2), put),
        RequestOp::DeleteRange(delete) => encode_delete(e.u8(3), delete),
        RequestOp::Txn(txn) => encode_txn(e.u8(4), txn),
    }
}

fn decode_op(d: &mut Decoder, nesting_left: u32) -> Result<RequestOp, DecodeError> {
    Ok(match d.u8()? {
        0 => RequestOp::Unset,
        1 => RequestOp::Range(decode_range(d)?),
        2 => RequestOp::Put(decode_put(d)?),
        3 => RequestOp::DeleteRange(decode_delete(d)?),
        4 => {
            let nesting_left =
                nesting_left.checked_sub(1).ok_or(DecodeError("a txn is nested too deeply"))?;
            RequestOp::Txn(Box::new(decode_txn(d, nesting_left)?))
        }
        _ => return Err(DecodeError("unknown operation in a txn")),
    })
}

fn encode_compare(e: &mut Encoder<'_>, compare: &Compare) {
    e.i32(match compare.result {
        CompareResult::Equal => 0,
        CompareResult::Greater => 1,
        CompareResult::Less => 2,
        CompareResult::NotEqual => 3,
        CompareResult::Unknown(n) => n,
    });
    e.i32(match compare.target {
        CompareTarget::Version => 0,
        CompareTarget::Create => 1,
        CompareTarget::Mod => 2,
        CompareTarget::Value => 3,
        CompareTarget::Lease => 4,
        CompareTarget::Unknown(n) => n,
    });
    e.bytes(&compare.key).bytes(&compare.range_end);
    match &compare.union {
        CompareUnion::Unset => e.u8(0),
        CompareUnion::Version(n) => e.u8(1).i64(*n),
        CompareUnion::Create(n) => e.u8(2).i64(*n),
        CompareUnion::Mod(n) => e.u8(3).i64(*n),
        CompareUnion::Value(bytes) => e.u8(4).bytes(bytes),
        CompareUnion::Lease(n) => e.u8(5).i64(*n),
    };
}

fn decode_compare(d: &mut Decoder) -> Result<Compare, DecodeError> {
    Ok(Compare {
        result: CompareResult::from(d.i32()?),
        target: CompareTarget::from(d.i32()?),
        key: d.bytes()?,
        range_end: d.bytes()?,
        union: match d.u8()? {
            0 => CompareUnion::Unset,
            1 => CompareUnion::Version(d.i64()?),
            2 => CompareUnion::Create(d.i64()?),
            3 => CompareUnion::Mod(d.i64()?),
            4 => CompareUnion::Value(d.bytes()?),
            5 => CompareUnion::Lease(d.i64()?),
            _ => return Err(DecodeError("unknown operand of a comparison")),
        },
    })
}

#[cfg(test)]
mod tests;
