//! Elections, commits and applied entries.

use bytes::Bytes;
use holdfast_core::base::LogIndex;
use holdfast_core::boundary::{CheckpointStep, Effect};
use holdfast_core::peer::PeerMessage;
use holdfast_core::storage::wal::EntryKind;
use holdfast_sim::history::{Digest, Moment};
use holdfast_sim::world::World;
use raft::eraftpb::{Message, MessageType};

use super::{WorldExample, follower, last_index, leader, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [statuses(), commits(), applied(), messages(), votes(), leaders(), hashes()].concat()
}

/// A member takes a turn, after a change in what the world knows of it.
fn observe(w: &mut World, m: usize, change: fn(&mut World, usize)) {
    change(w, m);
    w.checks.observe(&mut w.env, &w.machines, m);
}

fn statuses() -> Vec<WorldExample> {
    vec![
        valid("a member takes a turn", |w| observe(w, 0, |_, _| {})),
        refused("raft", "a member goes back to an earlier term", |w| {
            observe(w, 0, |w, m| w.checks.statuses[m].term += 1);
        }),
        refused("raft", "a member goes back to an earlier commit index", |w| {
            observe(w, 0, |w, m| w.checks.statuses[m].committed += 1);
        }),
        refused("raft", "a member goes back to an earlier applied index", |w| {
            observe(w, 0, |w, m| w.checks.statuses[m].applied += 1);
        }),
        refused("version", "a member has a state version that it does not support", |w| {
            observe(w, 0, |w, m| w.env.plan.members[m].state_version = 0);
        }),
    ]
}

/// The leader commits its last entry in this turn.
fn commit(w: &mut World, change: fn(&mut World, usize)) {
    let m = leader(w);
    w.checks.statuses[m].committed -= 1;
    observe(w, m, change);
}

fn commits() -> Vec<WorldExample> {
    vec![
        valid("a leader commits an entry", |w| commit(w, |_, _| {})),
        refused("raft", "a leader counts the replicas of an entry of an earlier term", |w| {
            commit(w, |w, m| w.checks.logs[m].entries.last_mut().expect("it has entries").term = 0);
        }),
        refused("durability", "a leader commits an entry that no other member has on disk", |w| {
            commit(w, |w, leader| {
                for m in (0..3).filter(|m| *m != leader) {
                    w.checks.logs[m].durable = 0;
                }
            });
        }),
        refused("durability", "a leader commits an entry that the others have in another term", |w| {
            commit(w, |w, leader| {
                for m in (0..3).filter(|m| *m != leader) {
                    w.checks.logs[m].entries.last_mut().expect("it has entries").term += 1;
                }
            });
        }),
    ]
}

/// A member begins to write a checkpoint of its state.
fn checkpoint(w: &mut World) {
    let applied = last_index(w);
    let step = CheckpointStep::Begin { index: LogIndex(applied), bytes: Bytes::new() };
    w.perform(0, Effect::Checkpoint(step), applied);
}

/// The first member applies an entry.
fn apply(w: &mut World, index: u64) {
    w.checks.observe_applied(&mut w.env, &w.machines, 0, index);
}

fn applied() -> Vec<WorldExample> {
    vec![
        valid("a member applies an entry that another one has applied", |w| apply(w, last_index(w))),
        refused("raft", "a member applies an entry that is not in its log", |w| {
            w.checks.logs[0].entries.pop();
            apply(w, last_index(w));
        }),
        refused("raft", "a member applies an entry of a snapshot that is not committed", |w| {
            let last = last_index(w);
            w.checks.logs[0].base.0 = last + 5;
            w.checks.observe_applied(&mut w.env, &w.machines, 0, last + 1);
        }),
        refused("state_machine", "two members apply different entries", |w| {
            w.checks.logs[0].entries.last_mut().expect("it has entries").data = Bytes::from_static(b"?");
            apply(w, last_index(w));
        }),
        refused("raft", "a member skips an entry", |w| {
            let last = last_index(w);
            w.env.history.log.truncate(last as usize - 2);
            w.checks.observe_applied(&mut w.env, &w.machines, 0, last);
        }),
        refused("durability", "a member applies an entry that no quorum has on disk", |w| {
            w.env.history.log.pop();
            w.checks.logs.iter_mut().for_each(|log| log.durable = 0);
            w.checks.statuses[0].applied -= 1;
            w.checks.observe(&mut w.env, &w.machines, 0);
        }),
        refused(
            "durability",
            "a normal entry precedes those of the initial members, without a quorum",
            |w| {
                w.env.history.log.clear();
                w.checks.logs.iter_mut().for_each(|log| log.durable = 0);
                w.checks.logs[0].entries[0].kind = EntryKind::Normal;
                w.checks.observe_applied(&mut w.env, &w.machines, 0, 1);
            },
        ),
        refused("durability", "a later membership change has no quorum", |w| {
            w.env.history.log.pop();
            w.checks.logs.iter_mut().for_each(|log| log.durable = 0);
            w.checks.logs[0].entries.last_mut().expect("it has entries").kind = EntryKind::Conf;
            apply(w, last_index(w) + 1);
        }),
        valid("a member writes a checkpoint", checkpoint),
        refused("durability", "a member writes a checkpoint before its log is on disk", |w| {
            w.checks.logs[0].boot = None;
            checkpoint(w);
        }),
        refused("state_hash", "a member installs a snapshot with another state", |w| {
            let applied = last_index(w);
            let digest = Digest { run: 0, at: Moment::default(), applied, hash: 1 };
            w.checks.digests.insert(applied, digest);
            w.checks.logs[0].entries.clear();
            w.checks.logs[0].base = (applied, 1, 0);
            w.checks.statuses[0].applied -= 2;
            w.checks.observe(&mut w.env, &w.machines, 0);
        }),
        valid("a member without a quorum applies the entry of an initial member", |w| {
            w.env.history.log.clear();
            w.checks.logs.iter_mut().for_each(|log| log.durable = 0);
            w.checks.observe_applied(&mut w.env, &w.machines, 0, 1);
        }),
    ]
}

/// A member sends a message of this kind, with a change.
fn send(w: &mut World, m: usize, kind: MessageType, change: impl FnOnce(&mut Message)) {
    let log = &w.checks.logs[m];
    let term = log.term_on_disk();
    let index = log.last();
    let mut message = Message {
        from: w.machines[m].id.0,
        to: w.machines[(m + 1) % 3].id.0,
        term,
        index,
        ..Message::default()
    };
    message.set_msg_type(kind);
    change(&mut message);
    w.checks.observe_send(&mut w.env, &w.machines, m, &PeerMessage::Raft(Box::new(message)));
}

fn messages() -> Vec<WorldExample> {
    vec![
        valid("a leader sends heartbeats, and a follower acknowledges its last entry", |w| {
            send(w, leader(w), MessageType::MsgHeartbeat, |_| {});
            send(w, follower(w), MessageType::MsgAppendResponse, |_| {});
            send(w, follower(w), MessageType::MsgRequestPreVote, |message| message.term += 1);
        }),
        refused("durability", "a member sends a message before its boot record is on disk", |w| {
            let m = leader(w);
            w.checks.logs[m].boot = None;
            send(w, m, MessageType::MsgHeartbeat, |_| {});
        }),
        refused("raft", "a message has another sender", |w| {
            send(w, leader(w), MessageType::MsgHeartbeat, |message| message.from = 5);
        }),
        refused("durability", "a member sends a message of a term that is not on its disk", |w| {
            send(w, leader(w), MessageType::MsgHeartbeat, |message| message.term += 1);
        }),
        refused("durability", "a member acknowledges an entry that it does not have", |w| {
            send(w, follower(w), MessageType::MsgAppendResponse, |message| message.index += 1);
        }),
        valid("a member refuses an entry that it does not have", |w| {
            let m = follower(w);
            send(w, m, MessageType::MsgAppendResponse, |message| {
                (message.index, message.reject) = (message.index + 1, true);
            });
        }),
        valid("an acknowledgement of an earlier term arrives late", |w| {
            let m = follower(w);
            w.checks.logs[m].newest.term.0 += 1;
            send(w, m, MessageType::MsgAppendResponse, |message| message.index += 1);
        }),
        refused("durability", "a leader reports a membership change whose commit is not on its disk", |w| {
            let m = leader(w);
            let last = last_index(w);
            let mut config = w.checks.configs.list[0].clone();
            config.from = last + 1;
            w.checks.configs.list.push(config);
            send(w, m, MessageType::MsgHeartbeat, |message| message.commit = last + 1);
        }),
        refused("send", "a member sends a message to itself", |w| {
            let to = w.machines[0].id;
            w.on_send(0, to, PeerMessage::Ping);
        }),
    ]
}

fn votes() -> Vec<WorldExample> {
    vec![
        refused("election", "a member votes for two candidates", |w| {
            let m = leader(w);
            let term = w.checks.logs[m].term_on_disk();
            w.checks.elections.votes.insert((term, m), 5);
            send(w, m, MessageType::MsgRequestVoteResponse, |_| {});
        }),
        valid("a member refuses a second candidate", |w| {
            let m = leader(w);
            let term = w.checks.logs[m].term_on_disk();
            w.checks.elections.votes.insert((term, m), 5);
            send(w, m, MessageType::MsgRequestVoteResponse, |message| message.reject = true);
        }),
        refused("durability", "a vote is for another candidate than on disk", |w| {
            let hard = w.checks.logs[0].hard;
            w.checks.elections.votes.clear();
            w.checks.observe_vote(&mut w.env, 0, hard.term.0, hard.vote.0 + 1);
        }),
        refused("durability", "a vote is of a later term than on disk", |w| {
            let hard = w.checks.logs[0].hard;
            w.checks.observe_vote(&mut w.env, 0, hard.term.0 + 1, hard.vote.0);
        }),
        valid("a member repeats a vote of an earlier term", |w| {
            w.checks.logs[0].hard.term.0 += 1;
            let term = w.checks.logs[0].hard.term.0 - 1;
            w.checks.elections.votes.insert((term, 0), 5);
            w.checks.observe_vote(&mut w.env, 0, term, 5);
        }),
    ]
}

fn leaders() -> Vec<WorldExample> {
    vec![
        refused("election", "two members lead in one term", |w| {
            let term = w.checks.statuses[leader(w)].term;
            let other = follower(w);
            w.checks.observe_leader(&mut w.env, other, term);
        }),
        refused("election", "a leader has only its own vote", |w| {
            w.checks.check_votes(&mut w.env, &w.machines, 0, 99)
        }),
        valid("a leader has the votes of two members", |w| {
            let id = w.machines[0].id.0;
            w.checks.elections.votes.insert((99, 1), id);
            w.checks.check_votes(&mut w.env, &w.machines, 0, 99);
        }),
        refused("election", "the votes are for another candidate", |w| {
            w.checks.elections.votes.insert((99, 1), 5);
            w.checks.check_votes(&mut w.env, &w.machines, 0, 99);
        }),
        refused("election", "a leader is not a voter", |w| {
            let id = w.machines[0].id.0;
            w.checks.configs.list.iter_mut().for_each(|config| config.voters = vec![1, 2]);
            w.checks.elections.votes.extend([((99, 1), id), ((99, 2), id)]);
            w.checks.check_votes(&mut w.env, &w.machines, 0, 99);
        }),
        valid("a new leader has all committed entries", |w| w.checks.observe_completeness(&mut w.env, 0, 99)),
        refused("election", "a new leader lacks a committed entry", |w| {
            w.checks.logs[0].entries.pop();
            w.checks.observe_completeness(&mut w.env, 0, 99);
        }),
        valid("a leader of the same term has not received the last entry yet", |w| {
            let term = w.env.history.log.last().expect("it has entries").term;
            w.checks.logs[0].entries.pop();
            w.checks.observe_completeness(&mut w.env, 0, term);
        }),
        valid("a new leader has the last entry in a snapshot", |w| {
            let last = last_index(w);
            w.checks.logs[0].entries.clear();
            w.checks.logs[0].base = (last + 1, 1, 0);
            w.checks.observe_completeness(&mut w.env, 0, 99);
        }),
        refused("log_matching", "two logs with an equal entry differ before it", |w| {
            w.checks.logs[0].entries[5].data = Bytes::from_static(b"?");
            w.checks.check_log_matching(&mut w.env, &w.machines);
        }),
    ]
}

fn hashes() -> Vec<WorldExample> {
    vec![
        refused("state_hash", "two members have different states after one entry", |w| {
            let applied = last_index(w);
            let digest = Digest { run: 0, at: Moment::default(), applied, hash: 1 };
            w.checks.digests.insert(applied, digest);
            w.checks.take_digest(&mut w.env, &w.machines, 0);
        }),
        refused("hash_kv", "two members compute different hashes for one compaction", |w| {
            w.checks.check_compaction_hash(&mut w.env, 0, (5, 3), 1);
            w.checks.check_compaction_hash(&mut w.env, 1, (5, 3), 2);
        }),
        valid("two compactions have different hashes", |w| {
            w.checks.check_compaction_hash(&mut w.env, 0, (5, 3), 1);
            w.checks.check_compaction_hash(&mut w.env, 1, (6, 5), 2);
        }),
        refused("replay", "a state differs from that of a replay", |w| {
            w.checks.take_digest(&mut w.env, &w.machines, 0);
            w.env.history.digests.iter_mut().for_each(|digest| digest.hash ^= 1);
            replay(w);
        }),
        valid("a replay has the states of all members", |w| {
            w.checks.take_digest(&mut w.env, &w.machines, 0);
            replay(w);
        }),
    ]
}

fn replay(w: &mut World) {
    if let Err(violation) = holdfast_sim::replay::check_digests(&w.env.history, 1) {
        w.env.fail(violation.check, violation.rule, violation.what);
    }
}
