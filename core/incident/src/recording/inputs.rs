//! The encoding of everything that a node receives.

use std::cell::Cell;
use std::sync::Arc;

use holdfast_core::changes::{ChangesQuery, Position, TrailId};
use holdfast_core::quotas::QuotaRules;

use holdfast_core::base::{
    Alarm, ClusterId, LeaseId, LogIndex, Lsn, MemberId, Revision, StreamId, WaiterId, WatchId,
};
use holdfast_core::boundary::{EtcdDifference, PastRevision, StreamOp, WatchCreate};
use holdfast_core::cluster_version::ClusterVersion;
use holdfast_core::codec::{DecodeError, Decoder, Encoder};
use holdfast_core::introduction::Introduction;
use holdfast_core::memory::ProgramMemory;
use holdfast_core::node::{AutoCompaction, IntegrityChecks, PastSize};
use holdfast_core::peer::PeerMessage;
use holdfast_core::recover::Listed;
use holdfast_core::request::{
    AuthRequest, CompactRequest, Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest,
    DowngradeAction, HistoryRequest, LeaseGrantRequest, Permission, PermissionKind, PutRequest, RangeRequest,
    RequestOp, Secret, SortOrder, SortTarget, TXN_DEPTH_MAX, TxnRequest,
};
use holdfast_core::wal::Identity;
use holdfast_core::{
    AdmitConfig, Bootstrap, ClientAddress, Config, Credentials, Input, Limits, Options, Request,
    RequestLimits, TestOptions,
};

use super::Opening;
use super::codec::{Codec, codec};

codec! {
    struct ClusterId { 0 } struct MemberId { 0 } struct LeaseId { 0 } struct LogIndex { 0 } struct Lsn { 0 }
    struct StreamId { 0 } struct WaiterId { 0 } struct WatchId { 0 } struct Secret { 0 }

    struct Listed { path, len }
    struct Bootstrap { token, members, name }
    struct Config {
        name, client_urls, heartbeat_ns, election_ticks, pre_vote, watch_progress_ns, lease_checkpoint_ns,
        auto_compaction, auth_token_ttl_ns, state_version_max, cluster_version, downgrade_check_ns, integrity, admit,
        limits, identity
    }
    struct ClusterVersion { major, minor }
    struct IntegrityChecks { initial, periodic_ns, compaction_ns }
    struct AdmitConfig { limits, request_bytes_max, quota_bytes, lease_ttl_min_s, learners_max, strict_reconfig }
    struct RequestLimits { txn_ops_max }
    struct Limits {
        work_max, checkpoint_piece_bytes_max, checkpoint_log_bytes_min, log_tail_bytes_max, log_lag_bytes_max,
        committed_max, watch_revisions_max, watch_credit_bytes, proposals_max, revokes_max, proposals_bytes_max,
        append_bytes_max
    }
    struct Identity { cluster_id, member_id }
    struct PastSize { epoch, bytes }
    struct PastRevision { age_ns, revision }

    struct RangeRequest {
        key, range_end, limit, revision, sort_order, sort_target, serializable, keys_only, count_only,
        min_mod_revision, max_mod_revision, min_create_revision, max_create_revision
    }
    struct PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    struct DeleteRangeRequest { key, range_end, prev_kv }
    struct TxnRequest { compare, success, failure }
    struct Compare { result, target, key, range_end, union }
    struct CompactRequest { revision, physical }
    struct LeaseGrantRequest { id, ttl }
    struct HistoryRequest { revision, compact_revision, from }
    struct Permission { kind, key, range_end }
    struct WatchCreate {
        key, range_end, start_revision, progress_notify, no_put, no_delete, prev_kv, watch_id, fragment
    }
}

codec! {
    enum Input {
        0 Client { waiter, credentials, address, request }, 1 Abandon { waiter }, 2 Stream { stream, op },
        3 Persisted { through }, 4 Checkpointed { ok }, 5 Peer { from, message }, 6 Unreachable { member },
        7 PasswordHashed { job, hash }, 8 PasswordChecked { job, fits, entropy }, 9 Recalled { moments }, 10 Tick,
        11 Introduced(other), 12 MistakenForAnother(other), 13 PeerEnded(member), 14 PeerDisconnected(member),
        15 RoundTrip { longest_ns }, 16 ComparedWithEtcd(difference), 17 CheckpointRead(bytes), 18 LedgerStored,
        19 DamagedCheckpoint(index), 20 DamagedLog(through), 21 ProgramMemory(memory), 22 PrefixQuotas(rules),
        23 LossAccepted(doubt), 24 WallClock(unix_ms)
    }
    enum StreamOp {
        0 Open { credentials }, 1 Create(create), 2 Cancel { watch_id }, 3 Progress, 4 Credit { bytes }, 5 Close
    }
    enum Credentials { 0 None, 1 Token(token), 2 Certificate(user), 3 Signed { user, auth_revision } }
    enum Request {
        0 Range(range), 1 Put(put), 2 DeleteRange(delete), 3 Txn(txn), 4 Compact(compact), 5 LeaseGrant(grant),
        6 LeaseRevoke { id }, 7 LeaseKeepAlive { id }, 8 LeaseTimeToLive { id, keys }, 9 LeaseLeases,
        10 MemberList { linearizable }, 11 MemberAdd { peer_urls, is_learner, unix_s }, 12 MemberRemove { id },
        13 MemberUpdate { id, peer_urls }, 14 MemberPromote { id }, 15 MoveLeader { target }, 16 HandOver,
        17 AlarmList { alarm }, 18 AlarmSet { activate, member, alarm }, 19 Status, 20 Hash, 21 HashKv { revision },
        22 Defragment, 23 Downgrade { action, version }, 24 Backup, 25 BackupHistory(history), 26 Auth(auth),
        27 Changes(query)
    }
    enum AuthRequest {
        0 Enable, 1 Disable, 2 Status, 3 Authenticate { name, password }, 4 UserAdd { name, password, no_password },
        5 UserGet { name }, 6 UserList, 7 UserDelete { name }, 8 UserChangePassword { name, password },
        9 UserGrantRole { name, role }, 10 UserRevokeRole { name, role }, 11 RoleAdd { role }, 12 RoleGet { role },
        13 RoleList, 14 RoleDelete { role }, 15 RoleGrantPermission { role, permission },
        16 RoleRevokePermission { role, key, range_end }
    }
    enum RequestOp { 0 Unset, 1 Range(range), 2 Put(put), 3 DeleteRange(delete), 4 Txn(txn) }
    enum SortOrder { 0 None, 1 Ascend, 2 Descend, 3 Unknown(number) }
    enum SortTarget { 0 Key, 1 Version, 2 Create, 3 Mod, 4 Value, 5 Unknown(number) }
    enum CompareResult { 0 Equal, 1 Greater, 2 Less, 3 NotEqual, 4 Unknown(number) }
    enum CompareTarget { 0 Version, 1 Create, 2 Mod, 3 Value, 4 Lease, 5 Unknown(number) }
    enum CompareUnion { 0 Unset, 1 Version(number), 2 Create(number), 3 Mod(number), 4 Value(value), 5 Lease(id) }
    enum PermissionKind { 0 Read, 1 Write, 2 ReadWrite, 3 Unknown(number) }
    enum Alarm { 0 None, 1 NoSpace, 2 Corrupt }
    enum DowngradeAction { 0 Validate, 1 Enable, 2 Cancel }
    enum AutoCompaction { 0 Periodic { retention_ns }, 1 Revision { retention, every_ns } }
}

thread_local! {
    /// The number of nested transactions that this thread is decoding.
    static TXN_DEPTH: Cell<u32> = const { Cell::new(0) };
}

impl Codec for Box<TxnRequest> {
    fn put(&self, e: &mut Encoder<'_>) {
        (**self).put(e);
    }

    /// Refuses a depth that no server passes to its node, so that a forged file cannot overflow the stack.
    fn get(d: &mut Decoder) -> Result<Box<TxnRequest>, DecodeError> {
        let depth = TXN_DEPTH.replace(TXN_DEPTH.get() + 1);
        let txn = if depth > 2 * TXN_DEPTH_MAX {
            Err(DecodeError("transactions are nested too deeply"))
        } else {
            Codec::get(d)
        };
        TXN_DEPTH.set(depth);
        txn.map(Box::new)
    }
}

impl Codec for PeerMessage {
    fn put(&self, e: &mut Encoder<'_>) {
        self.encode().put(e);
    }

    fn get(d: &mut Decoder) -> Result<PeerMessage, DecodeError> {
        PeerMessage::decode(d.bytes()?)
    }
}

impl Codec for Opening {
    fn put(&self, e: &mut Encoder<'_>) {
        let Opening { version, config, recovery_limits, bootstrap, forces_new_cluster, seed, options: _ } =
            self;
        version.put(e);
        config.put(e);
        recovery_limits.put(e);
        bootstrap.put(e);
        forces_new_cluster.put(e);
        seed.put(e);
        self.options.put(e);
    }

    fn get(d: &mut Decoder) -> Result<Opening, DecodeError> {
        Ok(Opening {
            version: Codec::get(d)?,
            config: Codec::get(d)?,
            recovery_limits: Codec::get(d)?,
            bootstrap: Codec::get(d)?,
            forces_new_cluster: Codec::get(d)?,
            seed: Codec::get(d)?,
            options: Codec::get(d)?,
        })
    }
}

codec! {
    struct Revision { 0 }
    struct TrailId { began_ms, history }
    struct Position { revision, sub, admin_number, revision_ms, admin_ms }
    struct ProgramMemory { connection_bytes, buffer_bytes, other_bytes, surge_bytes, largest_client_bytes }
    struct Options {
        memory_limit_bytes, response_budget_bytes, event_budget_bytes, free_space_retention_ns, prefix_quotas,
        reads_checkpoints, past_size, orders_elections, round_trip_ns, keeps_ledger, ledger, objection_wait_ns,
        accepted_loss, reports_ended_leases, reports_applied_entries, testing
    }
}

codec! {
    enum EtcdDifference { 0 Members, 1 Data }
    enum ChangesQuery {
        0 Stamps { key, range_end, changes, is_linearizable }, 1 Times(revisions), 2 RevisionAt { unix_ms },
        3 Trail { after }
    }
}

impl Codec for TestOptions {
    fn put(&self, _: &mut Encoder<'_>) {}

    fn get(_: &mut Decoder) -> Result<TestOptions, DecodeError> {
        Ok(TestOptions::default())
    }
}

impl Codec for Box<ChangesQuery> {
    fn put(&self, e: &mut Encoder<'_>) {
        (**self).put(e);
    }

    fn get(d: &mut Decoder) -> Result<Box<ChangesQuery>, DecodeError> {
        Codec::get(d).map(Box::new)
    }
}

impl Codec for Box<Introduction> {
    fn put(&self, e: &mut Encoder<'_>) {
        self.encode().put(e);
    }

    fn get(d: &mut Decoder) -> Result<Box<Introduction>, DecodeError> {
        Introduction::decode(d.bytes()?).map(Box::new)
    }
}

impl Codec for Arc<QuotaRules> {
    fn put(&self, e: &mut Encoder<'_>) {
        self.to_string().put(e);
    }

    fn get(d: &mut Decoder) -> Result<Arc<QuotaRules>, DecodeError> {
        <String as Codec>::get(d)?
            .parse()
            .map(Arc::new)
            .map_err(|_| DecodeError("a rule for a prefix is invalid"))
    }
}

impl Codec for ClientAddress {
    fn put(&self, e: &mut Encoder<'_>) {
        ClientAddress::encode(Some(*self), e.0);
    }

    fn get(d: &mut Decoder) -> Result<ClientAddress, DecodeError> {
        let mut rest = &d.0[..];
        let address = ClientAddress::decode(&mut rest)?.ok_or(DecodeError("a sender has no address"))?;
        d.0 = d.0.slice(d.0.len() - rest.len()..);
        Ok(address)
    }
}
