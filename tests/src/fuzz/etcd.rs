//! Fuzz targets for what a member reads during a move from etcd: its log, and the streams of its members. Each input is
//! a byte with options and an outline.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use holdfast_core::base::{LogIndex, MemberId, Term};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::command::Command;
use holdfast_core::internal::conf::ConfCommand;
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::Member;
use holdfast_core::storage::wal::EntryKind;
use holdfast_net::from_etcd::frames::{self, FrameReader};
use holdfast_net::from_etcd::messages::{self, Body, Entry, RaftMessage};
use holdfast_net::from_etcd::translation::Translation;
use holdfast_net::from_etcd::{DATABASE, EtcdMember, Rules, Unusable};
use holdfast_net::proto::authpb::permission::Type;
use holdfast_net::proto::etcdserverpb as pb;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::outline::{delimited, expand, of_protobuf, part, plain};
use super::without_numbers;
use crate::transcript::{allow, compact, delete, get, grant, put_leased, role, txn};

const LOCAL: MemberId = MemberId(7);
const LEADER: MemberId = MemberId(8);

/// The kinds of parts besides the fields of protobuf: a frame of a stream, and the records of a log.
const FRAME: u8 = 1;
const METADATA: u8 = 1;
const ENTRY: u8 = 2;
const HARD_STATE: u8 = 3;
const CRC: u8 = 4;
const SNAPSHOT: u8 = 5;

/// Separates the outlines of two segments.
const NEXT_SEGMENT: u8 = 0xf4;

/// The index of the database that is not empty.
const APPLIED: u64 = 5;

/// Kinds of Raft's messages.
const APPEND: i32 = 3;
const HEARTBEAT: i32 = 8;
const READ_INDEX_RESPONSE: i32 = 16;

fn rules() -> Rules {
    Rules::new(2, 1)
}

/// Entries of all kinds that etcd writes, in small groups, each from the index after `APPLIED` on.
fn entry_groups() -> Vec<Vec<Entry>> {
    let text = str::to_owned;
    let hashed_password = text("aGFzaA==");
    let attributes = Some(messages::Attributes { name: text("a"), client_urls: vec![text("http://a:1")] });
    let bodies = [
        Body::Put(put_leased("a", 7)),
        Body::DeleteRange(delete("a", "c")),
        Body::Txn(txn([], [txn([], [get("a").into()], []).into()], [delete("a", "").into()])),
        Body::Compaction(compact(3)),
        Body::LeaseGrant(grant(7, 1)),
        Body::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }),
        Body::Alarm(pb::AlarmRequest { action: 1, member_id: LOCAL.0, alarm: 1 }),
        Body::Authenticate(messages::Login { user: text("ann"), token_prefix: "abc".into() }),
        Body::UserAdd(pb::AuthUserAddRequest { name: text("ann"), hashed_password, ..Default::default() }),
        Body::RoleAdd(role("r")),
        Body::RoleGrantPermission(allow("r", Type::Write, "a", "b")),
        Body::ClusterVersion(messages::Version { text: text("3.6.0") }),
        Body::Publish(messages::Publication { member_id: LOCAL.0, attributes }),
        Body::Downgrade(messages::Downgrade { is_enabled: true, target: text("3.5.0") }),
    ];
    let header =
        Some(messages::RequestHeader { id: 1, user: text("root"), auth_revision: 2, proposer: None });
    let requests = bodies.map(|body| messages::InternalRequest { header: header.clone(), body: Some(body) });
    let v2 =
        [("/0/version", "3.5.0"), ("/0/members/7/attributes", r#"{"name":"a","clientURLs":["http://a:1"]}"#)]
            .map(|(path, value)| messages::V2Request {
                method: "PUT".into(),
                path: path.into(),
                value: value.into(),
            });
    let normal = requests.iter().map(Message::encode_to_vec).chain(v2.iter().map(Message::encode_to_vec));
    let all: Vec<_> = normal.map(|data| (0, data)).chain((0..4).map(|kind| (1, change(kind, 9)))).collect();
    let entry = |((kind, data), index): (&(i32, Vec<u8>), u64)| Entry {
        kind: *kind,
        term: 2,
        index,
        data: data.clone().into(),
    };
    all.chunks(2).map(|group| group.iter().zip(APPLIED + 1..).map(entry).collect()).collect()
}

fn change(kind: i32, member_id: u64) -> Vec<u8> {
    let context = format!(r#"{{"id":{member_id},"peerURLs":["http://m{member_id}:1"],"isPromote":false}}"#);
    messages::ConfChange { kind, member_id, context: context.into() }.encode_to_vec()
}

/// An entry that a member cannot decode would stop it. Returns the command, if the entry has one.
fn decode_translated(is_change: bool, data: &Bytes) -> Option<Command> {
    if is_change {
        ConfCommand::decode(data.clone()).expect("a translated change is valid");
    }
    let has_command = !is_change && !data.is_empty();
    has_command.then(|| Command::decode_entry(data.clone()).expect("a translated command is valid").0)
}

thread_local! {
    /// Contains the members `0`, with an empty database, and `1`. They share the directory `wal`.
    static DIRECTORY: TempDir = {
        let directory = tempfile::tempdir().expect("a scratch directory");
        let member = |id| Member { id, peer_urls: vec![format!("http://m{id:x}:1")], ..Member::default() };
        let empty = Backup { revision: 1, compact_revision: -1, ..Backup::default() };
        let members = vec![member(LOCAL), member(LEADER)];
        let used = Backup { index: LogIndex(APPLIED), term: Term(2), members, ..empty.clone() };
        for (name, backup) in [("0", empty), ("1", used)] {
            let path = directory.path().join(name).join(DATABASE);
            fs::create_dir_all(path.parent().expect("it is in a directory")).expect("scratch is writable");
            let file = File::create(path).expect("scratch is writable");
            holdfast_net::backup::write(&backup, ClusterVersion::OURS, std::iter::empty(), file).expect("it has space");
        }
        fs::create_dir(directory.path().join("wal")).expect("scratch is writable");
        directory
    };
}

/// Writes a log with valid checksums, and reads it together with a database.
pub fn log(input: &[u8]) -> String {
    let Some((database, outlines)) = input.split_first() else { return "nothing".to_owned() };
    let read = DIRECTORY.with(|directory| {
        let wal = directory.path().join("wal");
        write_segments(&wal, outlines);
        EtcdMember::read(&directory.path().join((database % 2).to_string()), &wal, rules(), &mut |_, _| {})
    });
    let EtcdMember { state, hard, entries, .. } = match read {
        Ok(member) => member,
        Err(Unusable::DamagedLog { .. }) => return "damaged".to_owned(),
        Err(Unusable::NoLog(_)) => return "no log".to_owned(),
        Err(why) => return without_numbers(why),
    };
    let last = LogIndex(state.applied.0 + entries.len() as u64);
    assert!((state.applied..=last).contains(&hard.commit), "the commit index is outside of the log");
    let mut term = state.applied_term;
    for (entry, index) in entries.iter().zip(state.applied.0 + 1..) {
        assert_eq!(entry.index, LogIndex(index), "the log has a gap");
        assert!(entry.term >= term, "the terms of the log fall");
        term = entry.term;
        decode_translated(entry.kind == EntryKind::Conf, &entry.data);
    }
    assert!(hard.term >= term, "the log is ahead of the member's term");
    format!("{} members, {} entries", state.members.iter().count(), entries.len().min(4))
}

/// Source: the format in net/etcd/src/directory/log.rs.
fn write_segments(wal: &Path, outlines: &[u8]) {
    let mut crc = 0;
    let mut encode = |kind: u8, data: &[u8]| {
        if kind == 0 {
            return delimited(data);
        }
        crc = crc32c::crc32c_append(crc, data);
        let record =
            messages::LogRecord { kind: kind.into(), crc, data: data.to_vec().into() }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let top_byte = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        [&(top_byte << 56 | record.len() as u64).to_le_bytes(), &record[..], &[0; 8][..padding]].concat()
    };
    let mut outlines = outlines.splitn(2, |byte| *byte == NEXT_SEGMENT);
    for number in 0..2 {
        let path = wal.join(format!("{number:016x}-{number:016x}.wal"));
        // Some file systems flush a file that was truncated and written again. The file may not exist yet.
        fs::remove_file(&path).ok();
        if let Some(outline) = outlines.next() {
            let segment = [expand(outline, &mut encode), vec![0; 600]].concat();
            File::create(path).and_then(|mut file| file.write_all(&segment)).expect("scratch is writable");
        }
    }
}

pub fn log_seeds() -> Vec<Vec<u8>> {
    fn record(kind: u8, message: &impl Message) -> Vec<u8> {
        part(kind, &of_protobuf(&message.encode_to_vec()))
    }
    let head = [part(CRC, &[]), record(METADATA, &messages::Metadata { member_id: LOCAL.0, cluster_id: 9 })]
        .concat();
    let hard = |commit| record(HARD_STATE, &messages::HardState { term: 2, vote: LEADER.0, commit });
    let conf = Some(messages::ConfState { voters: vec![LOCAL.0, LEADER.0], learners: Vec::new() });
    let mark = record(SNAPSHOT, &messages::SnapshotMark { index: APPLIED, term: 2, conf });
    let records =
        |entries: &[Entry]| entries.iter().flat_map(|entry| record(ENTRY, entry)).collect::<Vec<_>>();
    let initial = [(1, LOCAL), (2, LEADER)].map(|(index, id)| Entry {
        kind: 1,
        term: 1,
        index,
        data: change(0, id.0).into(),
    });
    let replaced = [APPLIED, APPLIED + 1, APPLIED + 2, APPLIED + 1].map(|index| Entry {
        term: 2,
        index,
        ..Entry::default()
    });
    let mut seeds = vec![
        [&[0], &head[..], &part(SNAPSHOT, &[]), &records(&initial), &hard(2)].concat(),
        [
            &[1],
            &head[..],
            &records(&replaced[..3]),
            &[NEXT_SEGMENT],
            &head,
            &records(&replaced[3..]),
            &hard(APPLIED),
        ]
        .concat(),
    ];
    let after_snapshot =
        |entries: Vec<Entry>| [&[1], &head[..], &mark, &records(&entries), &hard(APPLIED + 1)].concat();
    seeds.extend(entry_groups().into_iter().map(after_snapshot));
    seeds
}

/// The messages of a stream that arrives in chunks of this size, and why it has ended.
fn read_stream(bytes: &[u8], is_for_entries: bool, chunk_bytes: usize) -> (Vec<RaftMessage>, String) {
    // The reader creates timers, but never has to wait for one.
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_current_thread().enable_time().build().expect("the system has the resources")
    });
    let _timers = RUNTIME.enter();
    let chunks = bytes.chunks(chunk_bytes).map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk))));
    let mut reader = FrameReader::new(StreamBody::new(stream::iter(chunks)), Duration::from_secs(1));
    let mut messages = Vec::new();
    loop {
        let next =
            if is_for_entries { reader.append().now_or_never() } else { reader.message().now_or_never() };
        match next.expect("all bytes have arrived") {
            Ok(message) => messages.push(message),
            Err(why) => return (messages, why.to_string()),
        }
    }
}

/// Reads and translates the messages of a stream. The lowest bit of the options selects the stream for entries, and the
/// others the size of its chunks.
pub fn stream(input: &[u8]) -> String {
    let Some((options, outline)) = input.split_first() else { return "nothing".to_owned() };
    let bytes = expand(outline, &mut |kind, contents| match kind {
        FRAME => [&(contents.len() as u64).to_be_bytes(), contents].concat(),
        _ => delimited(contents),
    });
    let is_for_entries = options % 2 == 1;
    let (messages, end) = read_stream(&bytes, is_for_entries, usize::MAX);
    let in_chunks = read_stream(&bytes, is_for_entries, usize::from(options / 2) + 1);
    assert_eq!((&in_chunks.0, &in_chunks.1), (&messages, &end), "the result depends on the size of chunks");
    let translation = Translation::new(LOCAL, rules());
    let translate = |message| match translation.incoming(message) {
        Ok(Some(message)) => check_translated(&translation, &message),
        Ok(None) => "ignored".to_owned(),
        Err(why) => without_numbers(why),
    };
    assert_eq!(read_stream(&frames::encode(messages.clone()), false, usize::MAX).0, messages);
    let last = messages.into_iter().map(translate).reduce(|_, last| last);
    format!("{last:?}, {end}")
}

/// Checks that each command keeps its meaning if this member proposes it to etcd, and receives it again.
fn check_translated(translation: &Translation, message: &PeerMessage) -> String {
    let PeerMessage::Raft(raft) = message else { return "a response".to_owned() };
    let mut last_action = String::new();
    for entry in &raft.entries {
        let Some(command) = decode_translated(entry.entry_type as i32 != 0, &entry.data) else { continue };
        last_action = format!("{:?}", command.action).chars().take_while(|c| c.is_alphabetic()).collect();
        let Some(request) = translation.proposals(LEADER, vec![Proposal::Command(command.encode())]) else {
            continue;
        };
        match translation.incoming(RaftMessage { kind: APPEND, to: LOCAL.0, ..request }) {
            Ok(Some(PeerMessage::Raft(append))) => assert_eq!(append.entries[0].data, entry.data),
            other => panic!("{command:?} returns as {other:?}"),
        }
    }
    format!("{:?} {last_action}", raft.msg_type)
}

pub fn stream_seeds() -> Vec<Vec<u8>> {
    fn frame(message: &impl Message) -> Vec<u8> {
        part(FRAME, &of_protobuf(&message.encode_to_vec()))
    }
    let message = |kind, entries| RaftMessage {
        kind,
        to: LOCAL.0,
        from: LEADER.0,
        term: 2,
        log_term: 2,
        index: APPLIED,
        commit: APPLIED,
        entries,
        ..RaftMessage::default()
    };
    let number = |number: u64| plain(&number.to_be_bytes());
    let context = Entry { data: vec![1; 16].into(), ..Entry::default() };
    let others = [message(HEARTBEAT, Vec::new()), message(READ_INDEX_RESPONSE, vec![context])];
    let appends = entry_groups().into_iter().map(|entries| {
        let first = frame(&message(APPEND, entries[..1].to_vec()));
        let continued = [number(1), frame(&entries[1]), number(APPLIED + 1)].concat();
        [
            &[101, frames::kind::HEARTBEAT, frames::kind::APPEND],
            &first[..],
            &[frames::kind::ENTRIES],
            &continued,
        ]
        .concat()
    });
    appends.chain([[vec![100], frame(&others[0]), frame(&others[1])].concat()]).collect()
}
