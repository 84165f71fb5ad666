//! Writes the files with which etcd continues as a member that has run Holdfast.
//!
//! Source: etcd 3.7.4 server/storage/wal/encoder.go; etcd 3.5.36 server/etcdserver/api/snap/snapshotter.go,
//! api/membership/store.go.

use std::io::{self, Seek, Write};

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::internal::backup::{Backup, whole_history};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::conf::ConfChangeKind;
use holdfast_core::internal::to_etcd::{Conversion, ConversionError, Outcome, TranslatedEntry};
use holdfast_core::request::Member;
use prost::Message;
use serde_json::{Value, json};

use super::entry::{ADD, ADD_LEARNER, CONF_CHANGE, NORMAL, REMOVE, UPDATE};
use super::log::{LENGTH_BYTES, PADDED, kind};
use super::messages::{
    Body, ConfChange, ConfState, Entry, HardState, InternalRequest, LogRecord, Metadata, RaftSnapshot,
    RequestHeader, SnapshotMark, SnapshotMetadata,
};
use super::proposal;
use crate::backup::{Purpose, write_for};

/// The name of the only segment of a new log.
pub const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// Writes the database, and returns its length in bytes.
pub fn database(conversion: &Conversion, version: ClusterVersion, out: impl Write + Seek) -> io::Result<u64> {
    let backup = conversion.database();
    let history = whole_history(&conversion.state().kv, &backup);

    let (mut out, bytes) = write_for(Purpose::Member, &backup, version, history, out)?;
    out.flush()?;
    Ok(bytes)
}

/// The path in the member directory and the contents of the snapshot, without which etcd before 3.7 refuses the log.
pub fn snapshot(database: &Backup, version: ClusterVersion) -> (String, Vec<u8>) {
    #[derive(Message)]
    struct CheckedSnapshot {
        #[prost(uint32, tag = "1")]
        crc: u32,
        #[prost(bytes = "vec", tag = "2")]
        snapshot: Vec<u8>,
    }

    let SnapshotMark { index, term, conf } = mark(database);
    let data = v2_store(database, version).to_string().into();
    let snapshot =
        RaftSnapshot { data, metadata: Some(SnapshotMetadata { conf, index, term }) }.encode_to_vec();

    let file = CheckedSnapshot { crc: crc32c::crc32c(&snapshot), snapshot };
    (format!("snap/{term:016x}-{index:016x}.snap"), file.encode_to_vec())
}

/// Translates the entries after the database, and returns the segment with them.
pub fn log(conversion: &mut Conversion) -> Result<Vec<u8>, ConversionError> {
    let Conversion { identity, hard, .. } = *conversion;
    let mut segment = Segment::default();
    segment.append(kind::CRC, &());
    segment.append(
        kind::METADATA,
        &Metadata { member_id: identity.member_id.0, cluster_id: identity.cluster_id.0 },
    );
    segment.append(kind::SNAPSHOT, &mark(&conversion.database()));

    while let Some(translated) = conversion.next_entry()? {
        segment.append(kind::ENTRY, &entry(translated));
    }

    segment
        .append(kind::HARD_STATE, &HardState { term: hard.term.0, vote: hard.vote.0, commit: hard.commit.0 });
    Ok(segment.bytes)
}

/// The module `log` describes its shape.
#[derive(Default)]
struct Segment {
    bytes: Vec<u8>,
    crc: u32,
}

impl Segment {
    fn append(&mut self, kind: i64, message: &impl Message) {
        let data = Bytes::from(message.encode_to_vec());
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let mut record = LogRecord { kind, crc: self.crc, data }.encode_to_vec();

        let padded_bytes = record.len().next_multiple_of(LENGTH_BYTES as usize);
        let mut length = (record.len() as u64).to_le_bytes();
        if padded_bytes > record.len() {
            let [.., top_byte] = &mut length;
            *top_byte = PADDED + (padded_bytes - record.len()) as u8;
        }

        record.resize(padded_bytes, 0);
        self.bytes.extend(length);
        self.bytes.extend(record);
    }
}

fn mark(database: &Backup) -> SnapshotMark {
    let mut conf = ConfState::default();
    for member in &database.members {
        let ids = if member.is_learner { &mut conf.learners } else { &mut conf.voters };
        ids.push(member.id.0);
    }
    SnapshotMark { index: database.index.0, term: database.term.0, conf: Some(conf) }
}

fn entry(TranslatedEntry { index, term, outcome }: TranslatedEntry) -> Entry {
    // The ids of etcd's own requests begin with that of their member, so none is this small.
    let id = index.0;
    let (kind, data) = match outcome {
        Outcome::Empty => (NORMAL, Bytes::new()),
        // It lists the alarms. An empty entry would restart the timers of all leases.
        Outcome::NoEffect => {
            let header = Some(RequestHeader { id, ..RequestHeader::default() });
            let body = Some(Body::Alarm(pb::AlarmRequest::default()));
            (NORMAL, InternalRequest { header, body }.encode_to_vec().into())
        }
        Outcome::Command(command) => {
            (NORMAL, proposal::translate(command, id).expect("etcd has this command"))
        }
        Outcome::Members(change) => (CONF_CHANGE, conf_change(change).encode_to_vec().into()),
    };
    Entry { kind, term: term.0, index: index.0, data }
}

fn conf_change(change: ConfChangeKind) -> ConfChange {
    let member_id = change.member_id().0;
    let (kind, mut context) = match change {
        ConfChangeKind::Add { member, .. } if member.is_learner => (ADD_LEARNER, raft_attributes(&member)),
        ConfChangeKind::Add { member, .. } => (ADD, raft_attributes(&member)),
        ConfChangeKind::Promote(_) => (ADD, json!({ "isPromote": true })),
        ConfChangeKind::UpdatePeerUrls { peer_urls, .. } => (UPDATE, json!({ "peerURLs": peer_urls })),
        ConfChangeKind::Remove(_) => (REMOVE, json!({})),
    };

    context["id"] = member_id.into();
    ConfChange { kind, member_id, context: context.to_string().into() }
}

fn raft_attributes(member: &Member) -> Value {
    json!({ "peerURLs": member.peer_urls, "isLearner": member.is_learner })
}

/// The members and the version as a store of the v2 API, from which etcd 3.5 reads them.
fn v2_store(database: &Backup, version: ClusterVersion) -> Value {
    let mut root = json!({ "Path": "/", "Children": { "1": { "Path": "/1", "Children": {} } } });
    set_v2_key(&mut root, "/0/version", version.with_patch());

    for member in &database.members {
        let directory = format!("/0/members/{:x}", member.id);
        let attributes = json!({ "name": member.name, "clientURLs": member.client_urls });
        set_v2_key(&mut root, &format!("{directory}/raftAttributes"), raft_attributes(member).to_string());
        set_v2_key(&mut root, &format!("{directory}/attributes"), attributes.to_string());
    }
    for id in &database.removed {
        set_v2_key(&mut root, &format!("/0/removed_members/{id:x}"), String::new());
    }

    json!({ "Root": root, "CurrentVersion": 2 })
}

fn set_v2_key(mut node: &mut Value, key: &str, value: String) {
    let mut path = String::new();
    for name in key.split('/').skip(1) {
        path = format!("{path}/{name}");
        node = &mut node["Children"][name];
        node["Path"] = path.as_str().into();
    }
    node["Value"] = value.into();
}
