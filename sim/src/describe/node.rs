//! What a node receives, sends and reports, as text.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::{PeerMessage, PeerRequest};
use raft::eraftpb::Message;
use raft::eraftpb::MessageType::*;

use super::in_words;

/// Describes a message briefly: its kind, and the details after a colon.
pub fn peer_message(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Raft(message) => raft_message(message),
        PeerMessage::Forward { commands } => format!("forward: {} commands", commands.len()),
        PeerMessage::Request { number, request, .. } => {
            format!("request: {}, number {number}", peer_request(request))
        }
        PeerMessage::Response { number, response, .. } => {
            format!("response: {}, number {number}", in_words(response))
        }
        PeerMessage::SnapshotChunk(chunk) => {
            let bytes = chunk.bytes.len();
            let last = if chunk.last.is_some() { ", the last" } else { "" };
            format!(
                "snapshot chunk: number {} of transfer {:x} at entry {}, {bytes} bytes{last}",
                chunk.number, chunk.transfer, chunk.index
            )
        }
        other => in_words(other),
    }
}

fn peer_request(request: &PeerRequest) -> String {
    match request {
        PeerRequest::KeepAlive { id, .. } => format!("keep alive lease {:x}", id.0),
        PeerRequest::TimeToLive { id, .. } => format!("time to live of lease {:x}", id.0),
        other => in_words(other),
    }
}

fn raft_message(message: &Message) -> String {
    let Message { term, index, log_term, commit, .. } = message;
    let count = message.entries.len();
    let verdict = if message.reject { "refused" } else { "granted" };
    match message.get_msg_type() {
        MsgAppend => {
            format!("append: {count} after entry {index} of term {log_term}, commit {commit}, term {term}")
        }
        MsgAppendResponse if message.reject => format!("append response: lacks entry {index}, term {term}"),
        MsgAppendResponse => format!("append response: has entry {index}, term {term}"),
        MsgHeartbeat => format!("heartbeat: commit {commit}, term {term}"),
        MsgHeartbeatResponse => format!("heartbeat response: term {term}"),
        MsgRequestVote => format!("vote: for term {term}, with entry {index} of term {log_term}"),
        MsgRequestPreVote => format!("pre-vote: for term {term}, with entry {index} of term {log_term}"),
        MsgRequestVoteResponse => format!("vote response: {verdict}, term {term}"),
        MsgRequestPreVoteResponse => format!("pre-vote response: {verdict}, term {term}"),
        other => format!("{}: term {term}", in_words(&other).trim_start_matches("msg ")),
    }
}

/// Describes inputs for the trace. Messages are abbreviated.
pub fn inputs(inputs: &[Input]) -> String {
    let texts = inputs.iter().map(|input| match input {
        Input::Peer { message, .. } => peer_message(message),
        other => format!("{other:?}"),
    });
    texts.collect::<Vec<_>>().join(", ")
}

pub fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Send { to, message } => format!("to {to:x}: {}", peer_message(message)),
        Effect::Append { frames, through } => format!("Append of {} bytes through {through}", frames.len()),
        other => format!("{other:?}"),
    }
}

/// An event that the member with the name `m` reports. `None`: the record of a run does not need it.
pub fn note(m: &str, note: &Note, name: impl Fn(MemberId) -> String) -> Option<String> {
    let text = match note {
        Note::Compacted { revision } => format!("{m} has compacted revision {revision}"),
        Note::AutoCompaction { revision, .. } => {
            format!("{m} compacts automatically at revision {revision}")
        }
        Note::CheckpointWritten { index } => format!("{m} has written a checkpoint of entry {index}"),
        Note::CheckpointFailed { index } => format!("{m} fails to write a checkpoint of entry {index}"),
        Note::LeaseExpired { id } => format!("lease {id:x} expires on {m}"),
        Note::PeerRefused { from, what } => {
            format!("{m} refuses a message of {}: {what}", name(*from))
        }
        Note::SnapshotSending { to, index } => {
            format!("{m} sends a snapshot at entry {index} to {}", name(*to))
        }
        Note::SnapshotReceiving { from, index } => {
            format!("{m} receives a snapshot at entry {index} from {}", name(*from))
        }
        Note::SnapshotInstalled { index } => format!("{m} installs the snapshot at entry {index}"),
        Note::RevisionsSkipped { revision } => format!("{m} skips to revision {revision}"),
        Note::StateVersion { version, .. } => format!("{m} changes to state version {version}"),
        Note::Alarm { member, alarm, is_raised } => {
            let event = if *is_raised { "raised" } else { "disarmed" };
            format!("{m}: the alarm {} of {} is {event}", alarm.name(), name(*member))
        }
        Note::ClusterVersion { versions, .. } => {
            format!("{m} changes to cluster version {}", versions.cluster)
        }
        Note::Downgraded { version } => format!("{m} finds that all members run release {version}"),
        Note::DataDiffers { member, revision, .. } => {
            format!("{m} finds different data on {} at revision {revision}", name(*member))
        }
        Note::Removed => format!("{m} learns that it was removed"),
        // These are shown by the recorded state, recorded by `observe_note`, or unimportant.
        Note::BecameLeader { .. }
        | Note::LostLeader { .. }
        | Note::LeaderChanged { .. }
        | Note::Published { .. } => {
            return None;
        }
        Note::CompactionHash { .. }
        | Note::Comparing { .. }
        | Note::Compared { .. }
        | Note::EntryApplied(_)
        | Note::LeaseEnded(_)
        | Note::FreeingSpace { .. }
        | Note::LeaderEnded(_)
        | Note::LeaderDisconnected(_)
        | Note::SlowDisk { .. }
        | Note::Doubting(_)
        | Note::DoubtEnded { .. }
        | Note::LogRepaired => return None,
    };
    Some(text)
}
