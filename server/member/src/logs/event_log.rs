//! Writes events of the node, and warnings of the server, as log lines with etcd's texts, for which scripts and tests
//! search. Where etcd has a message for an event, `msg` is exactly that, and further words are in the field `detail` or
//! `remedy`.

use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{IntegrityCheck, Note};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::request::Alarm;
use holdfast_core::{AutoCompaction, Status};
use holdfast_net::core_handle::ServerInfo;
use holdfast_net::peer::{CLUSTER_MISMATCH, MEMBER_MISMATCH, PeerNote, SENDER_REMOVED, VERSION_MISMATCH};
use tracing::{debug, error, info, warn};

use super::manual::{DATA_DIFFERS, NO_SPACE};

/// Writes an event of the node as a log line, except for the one that `auto_compaction` writes.
pub fn write(note: &Note, identity: &ServerInfo) {
    let id = identity.member_id;
    match note {
        Note::BecameLeader { term } => info!("{id:x} became leader at term {term}"),
        Note::LostLeader { term } => info!("{id:x} became follower at term {term}"),
        Note::LeaderChanged { before, leader, term } => match (before, leader) {
            (Some(before), Some(leader)) if before != leader => {
                info!("raft.node: {id:x} changed leader from {before:x} to {leader:x} at term {term}");
            }
            // This includes a leader that was elected again before its loss was noticed.
            (_, Some(leader)) => info!("raft.node: {id:x} elected leader {leader:x} at term {term}"),
            (Some(before), None) => info!("raft.node: {id:x} lost leader {before:x} at term {term}"),
            (None, None) => {}
        },
        Note::EntryApplied(report) => super::entries::write(report, identity),
        Note::FreeingSpace { .. } | Note::DoubtEnded { .. } | Note::SlowDisk { .. } => write_remedy(note),
        Note::LogRepaired | Note::RevisionsSkipped { .. } => write_remedy(note),
        // The timeline and the verdict report these.
        Note::LeaseEnded(_) | Note::LeaderEnded(_) | Note::LeaderDisconnected(_) | Note::Doubting(_) => {}
        Note::PeerRefused { from, what } => {
            warn!("remote-peer-id" = format!("{from:x}"), "dropped a message from a peer: {what}");
        }
        Note::SnapshotSending { to, index } => {
            info!("snapshot-index" = index.0, "to" = format!("{to:x}"), "sending database snapshot")
        }
        Note::SnapshotReceiving { from, index } => info!(
            "incoming-snapshot-index" = index.0,
            "remote-snapshot-sender-id" = format!("{from:x}"),
            "receiving database snapshot"
        ),
        Note::SnapshotInstalled { index } => info!("snapshot-index" = index.0, "applied snapshot"),
        Note::Removed => {
            warn!(
                "local-member-id" = format!("{id:x}"),
                detail = "removed from the cluster; this member is about to stop; keep a copy of its data until you \
                     have checked that of the cluster",
                "data-dir used by this member must be removed"
            );
        }
        Note::Published { name } => info!(
            "local-member-id" = format!("{id:x}"),
            "local-member-attributes" = format!("{{Name:{name}}}"),
            "cluster-id" = format!("{:x}", identity.cluster_id),
            "published local member to cluster through raft"
        ),
        Note::StateVersion { version, .. } => info!(
            "local-member-id" = format!("{id:x}"),
            "cluster-id" = format!("{:x}", identity.cluster_id),
            "state-version" = version,
            "updated the version of the cluster's state"
        ),
        Note::Alarm { member, alarm, is_raised } => write_alarm(*member, *alarm, *is_raised),
        Note::ClusterVersion { .. }
        | Note::Downgraded { .. }
        | Note::CompactionHash { .. }
        | Note::Comparing { .. }
        | Note::Compared { .. }
        | Note::DataDiffers { .. } => write_check(note, identity),
        Note::Compacted { revision } => info!("compact-revision" = revision, "finished scheduled compaction"),
        Note::AutoCompaction { .. } => {}
        Note::CheckpointWritten { index } => info!("snapshot-index" = index.0, "saved snapshot to disk"),
        Note::CheckpointFailed { index } => {
            warn!("snapshot-index" = index.0, detail = "it is tried again later", "failed to save snapshot");
        }
        Note::LeaseExpired { id } => {
            debug!("lease-id" = format!("{id:016x}"), "lease expired");
        }
    }
}

/// Logs what a member does about its own data or disk.
fn write_remedy(note: &Note) {
    match note {
        Note::FreeingSpace { revision, freed_bytes, .. } => info!(
            revision = revision.0,
            "freed-bytes" = freed_bytes,
            "compacting, because the store is nearly full (--auto-free-space)"
        ),
        Note::DoubtEnded { is_proved: true } => {
            info!("this member has all that it may have acknowledged, and counts in the cluster again");
        }
        Note::DoubtEnded { is_proved: false } => {
            warn!("this member has stopped waiting, and continues with its log")
        }
        &Note::SlowDisk { successor, own_ns, majority_ns } => warn!(
            successor = format!("{successor:x}"),
            took = ?Duration::from_nanos(own_ns),
            "majority-took" = ?Duration::from_nanos(majority_ns),
            "transferring leadership, because this disk is much slower than those of the other members"
        ),
        Note::LogRepaired => info!("repaired the damaged log"),
        Note::RevisionsSkipped { revision } => {
            info!(
                revision,
                "skipped the revisions that may have been used before the restore or forced start"
            );
        }
        _ => unreachable!("`write` has the other notes"),
    }
}

/// Logs that automatic compaction in `mode` proposes to compact at `revision`.
/// Source: etcd 3.7.4 server/etcdserver/api/v3compactor/{periodic,revision}.go.
pub fn auto_compaction(revision: i64, mode: Option<AutoCompaction>) {
    let mode = if matches!(mode, Some(AutoCompaction::Revision { .. })) { "revision" } else { "periodic" };
    info!(revision, detail = "starting auto compaction", "starting auto {mode} compaction");
}

/// Logs that the replay after a restart has completed the compaction at `revision`. The earlier run may not have done
/// so.
pub(crate) fn compaction_replayed(revision: i64) {
    info!(
        "compact-revision" = revision,
        detail = "repeated after a restart",
        "finished scheduled compaction"
    );
}

/// Logs the version of the cluster, once after each start.
/// Source: etcd 3.7.4 server/etcdserver/api/{membership/cluster,capability}.go.
pub fn initial_cluster_version(version: ClusterVersion) {
    info!("cluster-version" = %version, "set initial cluster version");
    info!("cluster-version" = %version, "enabled capabilities for version");
}

/// Logs that an alarm was raised, so that writes are refused, or that it was disarmed.
fn write_alarm(member: MemberId, alarm: Alarm, is_raised: bool) {
    let member = format!("{member:x}");
    let name = alarm.name();
    if !is_raised {
        return info!("member-id" = member, alarm = name, "alarm disarmed");
    }

    let remedy = match alarm {
        Alarm::NoSpace => format!(
            "only reads and deletes are served: delete keys, compact, then disarm the alarm; see {NO_SPACE}"
        ),
        Alarm::Corrupt => format!(
            "only reads are served: save a backup of each member, then follow `holdfastctl cluster`; see \
             {DATA_DIFFERS}"
        ),
        Alarm::None => String::new(),
    };
    warn!("member-id" = member, alarm = name, remedy, "alarm raised");
}

/// Logs events of the checks of the cluster's version and of the members' data.
/// Source: etcd 3.7.4 server/etcdserver/corrupt.go, server/etcdserver/api/membership/cluster.go,
/// server/etcdserver/version/monitor.go.
fn write_check(note: &Note, identity: &ServerInfo) {
    let local = format!("{:x}", identity.member_id);
    match *note {
        Note::ClusterVersion { versions, .. } => info!(
            "cluster-id" = format!("{:x}", identity.cluster_id),
            "local-member-id" = local,
            "cluster-version" = versions.cluster.to_string(),
            "downgrade-target" = versions.downgrade.map(|target| target.to_string()).unwrap_or_default(),
            "updated cluster version"
        ),
        Note::Downgraded { version } => {
            info!("cluster-version" = version.with_patch(), "the cluster has been downgraded");
        }
        Note::CompactionHash { revision, compact_revision, hash } => {
            info!(hash, revision, "compact-revision" = compact_revision, "storing new hash");
        }
        Note::Comparing { check: IntegrityCheck::Initial } => {
            info!("local-member-id" = local, "starting initial corruption check");
        }
        Note::Comparing { check: IntegrityCheck::Compaction } => {
            info!("local-member-id" = local, "starting compact hash check");
        }
        Note::Compared { check: IntegrityCheck::Initial, .. } => {
            info!("local-member-id" = local, "initial corruption checking passed; no corruption");
        }
        Note::Compared { check: IntegrityCheck::Compaction, count } => {
            info!("number-of-hashes-checked" = count, "finished compaction hash check");
        }
        Note::Compared { check: IntegrityCheck::Periodic, count } => {
            info!("number-of-peers-checked" = count, "finished peer corruption check");
        }
        Note::DataDiffers { check, member, revision } => error!(
            "local-member-id" = local,
            "remote-peer-id" = format!("{member:x}"),
            revision,
            "{}",
            match check {
                IntegrityCheck::Compaction => "Detected compaction hash mismatch",
                IntegrityCheck::Initial => "found different hash values from remote peer",
                IntegrityCheck::Periodic | IntegrityCheck::Routine => "found hash mismatch",
            }
        ),
        _ => {}
    }
}

/// Writes an event of a connection to another member as a log line.
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/{peer_status,probing_status,stream,transport}.go.
pub fn write_peer(note: &PeerNote, identity: &ServerInfo) {
    let local = format!("{:x}", identity.member_id);
    match note {
        PeerNote::Connected { member, url, kind } => {
            let remote = format!("{member:x}");
            info!(
                "peer-id" = remote,
                "local-member-id" = local,
                "remote-peer-id" = remote,
                url,
                stream = kind.name(),
                "peer became active"
            );
            connection_established(*member, identity);
        }
        PeerNote::Lost { member, url, kind, why } => warn!(
            "peer-id" = format!("{member:x}"),
            "local-member-id" = local,
            "remote-peer-id" = format!("{member:x}"),
            url,
            stream = kind.name(),
            error = why,
            "peer became inactive (message send to peer failed)"
        ),
        PeerNote::Unreachable { member, failure } => warn!(
            "local-member-id" = local,
            "remote-peer-id" = format!("{member:x}"),
            url = failure.url,
            error = failure.why,
            "prober detected unhealthy status"
        ),
        PeerNote::Refused { from, why } => write_refused(&local, *from, why),
        PeerNote::RefusedBy { member, url, why } => write_refused_by(&local, *member, url, why),
        PeerNote::RealEtcd { member, url } => error!(
            "local-member-id" = local,
            "remote-peer-id" = format!("{member:x}"),
            url,
            "the server at a peer URL is an etcd: holdfast follows etcd only with --from-etcd"
        ),
        PeerNote::Dismissed { member } => warn!(
            "local-member-id" = local,
            "remote-peer-id" = format!("{member:x}"),
            "told a member to stop that still runs etcd after the takeover; keep its data directory, and start \
             holdfast \
             --from-etcd with it"
        ),
    }
}

/// Logs that a connection to or from `member` is open. Start scripts conclude from it that this member still belongs to
/// its cluster.
pub fn connection_established(member: MemberId, identity: &ServerInfo) {
    info!(
        "local-member-id" = format!("{:x}", identity.member_id),
        "remote-peer-id" = format!("{member:x}"),
        "established TCP streaming connection with remote peer"
    );
}

/// Logs that this member has refused a connection.
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/http.go.
fn write_refused(local: &str, from: MemberId, why: &str) {
    const REFUSED: &str = "refused a connection of a peer";
    let of_etcd = [
        (CLUSTER_MISMATCH, "request cluster ID mismatch"),
        (MEMBER_MISMATCH, "ignored streaming request; ID mismatch"),
        (VERSION_MISMATCH, "failed to check version compatibility"),
        (SENDER_REMOVED, "rejected stream from remote peer because it was removed"),
    ];
    let message = of_etcd.iter().find(|(cause, _)| why.starts_with(cause)).map(|(_, message)| *message);
    warn!(
        "local-member-id" = local,
        "remote-peer-id" = format!("{from:x}"),
        error = why,
        detail = message.map(|_| REFUSED),
        "{}",
        message.unwrap_or(REFUSED)
    );
}

/// Logs that another member has refused a connection of this one. Bitnami's start script deletes the data of a member
/// that logs `"error":"cluster ID mismatch"`, so only this side may have exactly that field.
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/stream.go.
fn write_refused_by(local: &str, member: MemberId, url: &str, why: &str) {
    const REFUSED: &str = "a peer refused the connection of this member";
    let of_etcd = [
        (CLUSTER_MISMATCH, "request sent was ignored by remote peer due to cluster ID mismatch"),
        (VERSION_MISMATCH, "request sent was ignored by remote peer due to server version incompatibility"),
    ];
    let (error, detail, message) = match of_etcd.into_iter().find(|(cause, _)| why.starts_with(cause)) {
        Some((cause, message)) => (cause, Some(format!("{REFUSED}: {why}")), message),
        None => (why, None, REFUSED),
    };
    warn!(
        "local-member-id" = local,
        "remote-peer-id" = format!("{member:x}"),
        url,
        error,
        detail,
        "{message}"
    );
}

/// Warns that a turn of the node took longer than `--warning-apply-duration`.
pub fn slow_apply(took: Duration, expected: Duration) {
    warn!(
        took = format!("{took:?}"),
        "expected-duration" = format!("{expected:?}"),
        "apply request took too long"
    );
}

/// Logs the start of a defragmentation that a client requested.
pub fn defragmenting() {
    info!("starting defragment");
}

/// Logs the result of a defragmentation.
pub fn defragmented(refused: Option<&Status>) {
    match refused {
        None => info!("finished defragment"),
        Some(status) => warn!(error = status.text(), "failed to defragment"),
    }
}

/// Warns that a flush of the log took longer than a second.
pub fn slow_flush(took: Duration, expected: Duration) {
    warn!(took = format!("{took:?}"), "expected-duration" = format!("{expected:?}"), "slow fdatasync");
}

/// Warns that the disk has no space for the log. The write is retried every second.
pub fn disk_full(what: &str, error: &std::io::Error) {
    warn!(%error, "the disk has no space for the log ({what}); writes wait until it has");
}

/// Warns that no file can be opened for the log. The operation is retried every second.
pub fn out_of_files(what: &str, error: &std::io::Error) {
    warn!(%error, "no file can be opened for the log ({what}); writes wait until one can");
}
