//! Writes a backup as the buckets of etcd's database.

use std::io::{self, Seek, Write};

use holdfast_core::internal::auth::AuthBackup;
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::mvcc::Record;

use super::{bucket, name, records};
use crate::bolt::BoltWriter;

/// The first release whose database records its version.
const STORAGE_VERSIONS_SINCE: ClusterVersion = ClusterVersion { major: 3, minor: 6 };

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Snapshot,
    /// The database of a member whose cluster continues. It gets no record that the other members may lack.
    Member,
}

/// Writes `backup` and its history, which arrives in chunks. Returns the writer and the length of the file in bytes.
/// `version`: that of the cluster. etcd refuses a file with a later version than its own.
pub fn write<W: Write + Seek>(
    backup: &Backup,
    version: ClusterVersion,
    history: impl Iterator<Item = Vec<Record>>,
    out: W,
) -> io::Result<(W, u64)> {
    write_for(Purpose::Snapshot, backup, version, history, out)
}

pub fn write_for<W: Write + Seek>(
    purpose: Purpose,
    backup: &Backup,
    version: ClusterVersion,
    history: impl Iterator<Item = Vec<Record>>,
    out: W,
) -> io::Result<(W, u64)> {
    let has_storage_version = purpose == Purpose::Snapshot || version >= STORAGE_VERSIONS_SINCE;
    let version = version.with_patch();

    let mut writer = BoltWriter::new(out)?;
    write_pairs(
        &mut writer,
        bucket::ALARM,
        backup.alarms.iter().map(|(member, alarm)| (records::alarm(*member, *alarm), Vec::new())),
    )?;
    write_auth(&mut writer, backup.auth.as_ref())?;
    writer.bucket(bucket::CLUSTER.as_bytes())?;
    writer.put(name::CLUSTER_VERSION.as_bytes(), version.as_bytes())?;
    write_history(&mut writer, purpose, backup, history.flatten())?;
    write_pairs(&mut writer, bucket::LEASE, backup.leases.iter().map(records::lease))?;
    let members =
        backup.members.iter().map(|member| (records::member_key(member.id), records::member(member)));
    write_pairs(&mut writer, bucket::MEMBERS, members)?;
    let removed = backup.removed.iter().map(|id| (records::member_key(*id), b"removed".to_vec()));
    write_pairs(&mut writer, bucket::MEMBERS_REMOVED, removed)?;
    write_meta(&mut writer, backup, has_storage_version.then_some(&version))?;
    writer.finish()
}

/// Writes the history. If the compact revision has no change, `--bump-revision` has created it, and it gets the empty
/// record that etcdutl writes. etcdutl takes the revision of a file from its last record, also to raise it again.
/// Source: etcd 3.7.4 etcdutl/snapshot/v3_snapshot.go (unsafeBumpBucketsRevision, unsafeGetLatestRevision).
fn write_history<W: Write + Seek>(
    writer: &mut BoltWriter<W>,
    purpose: Purpose,
    &Backup { revision, compact_revision, .. }: &Backup,
    history: impl Iterator<Item = Record>,
) -> io::Result<()> {
    writer.bucket(bucket::KEY.as_bytes())?;
    let put = |writer: &mut BoltWriter<W>, record: Record| {
        let (key, value) = records::history(&record);
        writer.put(&key, &value)
    };
    let mut history = history.peekable();
    // The first revision never has a change.
    let mut last_revision = 1;
    while let Some(record) = history.next_if(|record| record.main <= compact_revision) {
        last_revision = record.main;
        put(writer, record)?;
    }
    if last_revision < compact_revision && purpose == Purpose::Snapshot {
        writer.put(&records::revision(compact_revision, 0), &[])?;
    }

    // The same record marks the end of skipped revisions. Members must agree on it, however far each of them has come.
    last_revision = last_revision.max(compact_revision);
    for record in history {
        if record.main > last_revision + 1 && purpose == Purpose::Member {
            writer.put(&records::revision(record.main - 1, 0), &[])?;
        }
        last_revision = record.main;
        put(writer, record)?;
    }
    if last_revision < revision {
        writer.put(&records::revision(revision, 0), &[])?;
    }
    Ok(())
}

/// Writes a bucket. The pairs may be in any order.
fn write_pairs<W: Write + Seek>(
    writer: &mut BoltWriter<W>,
    bucket: &str,
    pairs: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
) -> io::Result<()> {
    writer.bucket(bucket.as_bytes())?;
    let mut pairs: Vec<_> = pairs.collect();
    pairs.sort();
    pairs.iter().try_for_each(|(key, value)| writer.put(key, value))
}

/// Writes the buckets of auth, which exist even if they are empty.
fn write_auth<W: Write + Seek>(writer: &mut BoltWriter<W>, auth: Option<&AuthBackup>) -> io::Result<()> {
    writer.bucket(bucket::AUTH.as_bytes())?;
    if let Some(auth) = auth {
        writer.put(name::AUTH_ENABLED.as_bytes(), &[u8::from(auth.is_enabled)])?;
        writer.put(name::AUTH_REVISION.as_bytes(), &auth.revision.to_be_bytes())?;
    }
    let roles = auth.into_iter().flat_map(|auth| &auth.roles);
    let roles = roles.map(|(role, granted)| (role.clone().into_bytes(), records::role(role, granted)));
    write_pairs(writer, bucket::AUTH_ROLES, roles)?;
    let users = auth.into_iter().flat_map(|auth| &auth.users);
    let users = users.map(|user| (user.name.clone().into_bytes(), records::user(user)));
    write_pairs(writer, bucket::AUTH_USERS, users)
}

fn write_meta<W: Write + Seek>(
    writer: &mut BoltWriter<W>,
    backup: &Backup,
    version: Option<&str>,
) -> io::Result<()> {
    writer.bucket(bucket::META.as_bytes())?;
    writer.put(name::CONF_STATE.as_bytes(), &records::conf_state(backup.members.iter()))?;
    writer.put(name::CONSISTENT_INDEX.as_bytes(), &backup.index.0.to_be_bytes())?;
    if backup.compact_revision > 0 {
        let compacted = records::revision(backup.compact_revision, 0);
        writer.put(name::FINISHED_COMPACT_REVISION.as_bytes(), &compacted)?;
        writer.put(name::SCHEDULED_COMPACT_REVISION.as_bytes(), &compacted)?;
    }
    if let Some(version) = version {
        writer.put(name::STORAGE_VERSION.as_bytes(), version.as_bytes())?;
    }
    writer.put(name::TERM.as_bytes(), &backup.term.0.to_be_bytes())
}
