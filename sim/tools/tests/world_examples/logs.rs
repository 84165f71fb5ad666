//! What a member writes to its log, and finds there after a restart.

use bytes::{Bytes, BytesMut};
use holdfast_core::base::{LogIndex, Lsn, MemberId, Term};
use holdfast_core::boundary::Effect;
use holdfast_core::internal::command::{Action, Command, CommandHeader};
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::storage::wal::{Entry, EntryKind, Frame, FrameKind, FrameWriter, HardState};
use holdfast_sim::world::World;

use super::{WorldExample, follower, last_index, leader, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [entries(), states(), restarts(), versions()].concat()
}

/// A member appends a frame. `number`: of the frame, after all earlier ones.
fn append(world: &mut World, m: usize, number: u64, frame: Frame) {
    let mut frames = BytesMut::new();
    let through = FrameWriter::new(Lsn(number), 0).push(&frame, Lsn(number + 1), &mut frames);
    world.record_appends(m, &[Effect::Append { frames: frames.freeze(), through }]);
}

fn ready() -> Frame {
    Frame { kind: FrameKind::Ready, hard: None, snapshot: None, entries: Vec::new() }
}

/// A member appends an entry of the current term.
fn append_entry(world: &mut World, m: usize, number: u64, index: u64, data: Bytes) {
    let term = Term(world.checks.statuses[m].term);
    let entry = Entry { index: LogIndex(index), term, kind: EntryKind::Normal, data };
    append(world, m, number, Frame { entries: vec![entry], ..ready() });
}

/// A follower records that a snapshot has replaced its log.
fn append_snapshot(w: &mut World, index: u64, term: u64) {
    append(w, follower(w), NUMBER, Frame { snapshot: Some((LogIndex(index), Term(term))), ..ready() });
}

const NUMBER: u64 = 1 << 20;

fn entries() -> Vec<WorldExample> {
    vec![
        valid("a follower overwrites an entry that is not committed", |w| {
            let m = follower(w);
            let next = last_index(w) + 1;
            append_entry(w, m, NUMBER, next, Bytes::from_static(b"one"));
            append_entry(w, m, NUMBER + 1, next, Bytes::from_static(b"two"));
        }),
        refused("raft", "a leader overwrites its own entry", |w| {
            let m = leader(w);
            let next = last_index(w) + 1;
            append_entry(w, m, NUMBER, next, Bytes::from_static(b"one"));
            append_entry(w, m, NUMBER + 1, next, Bytes::from_static(b"two"));
        }),
        refused("append", "a log has a gap", |w| {
            append_entry(w, follower(w), NUMBER, last_index(w) + 2, Bytes::new());
        }),
        refused("append", "a committed entry is overwritten", |w| {
            append_entry(w, follower(w), NUMBER, last_index(w), Bytes::from_static(b"two"));
        }),
        valid("a leader of an earlier term overwrites an entry that was committed later", |w| {
            let m = follower(w);
            let last = last_index(w);
            w.env.history.log[last as usize - 1].committed_in += 1;
            append_entry(w, m, NUMBER, last, Bytes::from_static(b"two"));
        }),
        valid("a snapshot replaces a log", |w| {
            let term = w.env.history.log.last().expect("it has entries").term;
            append_snapshot(w, last_index(w), term);
        }),
        refused("append", "a snapshot is of another term than the entry", |w| {
            append_snapshot(w, last_index(w), 99);
        }),
        refused("append", "a snapshot is of an entry that is not committed", |w| {
            append_snapshot(w, last_index(w) + 1, 1);
        }),
    ]
}

/// A follower appends its term, vote and commit index with a change.
fn append_hard(w: &mut World, change: fn(&mut HardState)) {
    let m = follower(w);
    let mut hard = w.checks.logs[m].newest;
    if hard.vote == MemberId(0) {
        hard.vote = MemberId(5);
        w.checks.logs[m].newest = hard;
    }
    change(&mut hard);
    append(w, m, NUMBER, Frame { hard: Some(hard), ..ready() });
}

fn states() -> Vec<WorldExample> {
    vec![
        valid("a member votes again in a later term", |w| {
            append_hard(w, |hard| (hard.term, hard.vote) = (Term(hard.term.0 + 1), MemberId(6)));
        }),
        refused("append", "a member goes back to an earlier term", |w| {
            append_hard(w, |hard| hard.term.0 -= 1);
        }),
        refused("append", "a member goes back to an earlier commit index", |w| {
            append_hard(w, |hard| hard.commit.0 -= 1);
        }),
        refused("append", "a member changes its vote", |w| append_hard(w, |hard| hard.vote = MemberId(6))),
        refused("append", "a member commits an entry that it does not have", |w| {
            append_hard(w, |hard| hard.commit.0 += 100);
        }),
    ]
}

/// A follower restarts after a change in what the world knows of its log.
fn restart(w: &mut World, change: fn(&mut World, usize)) {
    let m = follower(w);
    w.end_run(m, false, "in an example");
    change(w, m);
    w.start(m);
}

fn restarts() -> Vec<WorldExample> {
    vec![
        valid("a member finds its log", |w| restart(w, |_, _| {})),
        refused("recovery", "a member lacks its last entry", |w| {
            restart(w, |w, m| {
                let log = &mut w.checks.logs[m];
                log.entries.push(log.entries[0].clone());
            });
        }),
        refused("recovery", "an entry has another term", |w| {
            restart(w, |w, m| w.checks.logs[m].entries.last_mut().expect("it has entries").term += 1);
        }),
        refused("recovery", "an entry has other data", |w| {
            restart(w, |w, m| {
                w.checks.logs[m].entries.last_mut().expect("it has entries").data = Bytes::from_static(b"?");
            });
        }),
        refused("recovery", "a member lacks its term", |w| {
            restart(w, |w, m| w.checks.logs[m].hard.term.0 += 1);
        }),
        refused("recovery", "a member lacks its vote", |w| {
            restart(w, |w, m| w.checks.logs[m].hard.vote = MemberId(5));
        }),
        valid("a member that has not voted finds a vote that was not flushed", |w| {
            restart(w, |w, m| w.checks.logs[m].hard.vote = MemberId(0));
        }),
        refused("recovery", "a member finds an empty directory", |w| {
            restart(w, |w, m| w.machines[m].disk = holdfast_sim::disk::SimDisk::new(1, Default::default()));
        }),
        refused("recovery", "a member lacks a snapshot that it had installed", |w| {
            restart(w, |w, m| {
                let last = last_index(w);
                let log = &mut w.checks.logs[m];
                log.entries.clear();
                log.base = (last + 5, 1, 0);
            });
        }),
    ]
}

/// Appends an entry that raises the state version to one that the members may not support.
fn raise(w: &mut World, m: usize, version: u32) {
    let command = Command { header: CommandHeader::default(), action: Action::StateVersionSet { version } };
    let next = last_index(w) + 1;
    append_entry(w, m, NUMBER, next, command.encode());
}

fn versions() -> Vec<WorldExample> {
    vec![
        valid("a leader raises the state version to one that all members support", |w| {
            raise(w, leader(w), STATE_VERSION);
        }),
        refused("version", "a leader raises the state version to one that a member does not support", |w| {
            raise(w, leader(w), STATE_VERSION + 1);
        }),
        valid("a follower receives an entry that was checked at its leader", |w| {
            raise(w, follower(w), STATE_VERSION + 1);
        }),
        refused("version", "a member stops for a later state version that does not exist", |w| {
            w.on_newer_state(follower(w), "");
        }),
        refused("version", "a member stops before an entry with its own state version", |w| {
            let m = follower(w);
            raise(w, m, STATE_VERSION);
            w.on_newer_state(m, "");
        }),
        valid("a member stops for a later state version", |w| {
            let m = follower(w);
            w.checks.versions.state_version = STATE_VERSION + 1;
            w.on_newer_state(m, "");
        }),
        valid("a member stops before an entry that raises the state version", |w| {
            let m = follower(w);
            raise(w, m, STATE_VERSION + 1);
            w.on_newer_state(m, "");
        }),
    ]
}
