//! Converts the state to the records of a checkpoint and back.
//!
//! Leases, members, users, alarms and the ids of applied proposals are copied when a checkpoint starts. The key history
//! up to that revision follows in slices, in revision order. Meanwhile the node postpones compactions, so that the
//! history stays complete. The stamps of its revisions come last, since the data does not depend on them. The
//! keys attached to leases are restored from the keys themselves.

use bytes::{Bytes, BytesMut};
use std::ops::ControlFlow;

use crate::auth::{decode_auth, encode_auth};
use crate::base::{KeyRange, LeaseId, LogIndex, MemberId, Revision};
use crate::checkpoint::{CheckpointEncoder, CheckpointHeader, CheckpointStep};
use crate::cluster_version::Versions;
use crate::codec::{DecodeError, Decoder, Encoder, take, take_slice};
use crate::command::{decode_alarm, decode_target, decode_version, encode_target, encode_version};
use crate::encoded::bytes_of;
use crate::lease::LeaseRecord;
use crate::lineage::Lineage;
use crate::mvcc::{Mvcc, RecordRef, Resume, ValueRef};
use crate::peer::{decode_member, encode_member};
use crate::seen::AppliedRequests;
use crate::sizes::Sizes;
use crate::stamp::{Administration, LogClock, StampedClient, Stamps};
use crate::state::{STATE_IS_NEWER, State};
use crate::wal::Identity;

/// Kinds of records in a checkpoint.
mod kind {
    /// Revisions, state version, alarms, and the ids of applied proposals.
    pub const META: u8 = 1;
    pub const MEMBERS: u8 = 2;
    /// Leases without the entries that granted them. Only read, from old checkpoints.
    pub const LEASES_WITHOUT_GRANT: u8 = 3;
    /// A part of the key history, in (main, sub) order.
    pub const HISTORY: u8 = 4;
    pub const LEASES: u8 = 5;
    /// Users and roles. Missing if they were never changed.
    pub const AUTH: u8 = 6;
    /// Cluster version and downgrade. Missing if the cluster has always had the version of this release.
    pub const VERSIONS: u8 = 7;
    /// The clock of the log, and changes of users, roles and members. Missing if the log has no time.
    pub const CLOCK: u8 = 8;
    /// The clients that have requested leases.
    pub const HOLDERS: u8 = 9;
    /// A part of the stamps of revisions, in order.
    pub const STAMPS: u8 = 10;
    /// Missing before the first claim of a leader.
    pub const LINEAGE: u8 = 11;
}

const NO_META: DecodeError = DecodeError("a record before the meta record");

/// A checkpoint being written.
pub struct StateEncoder {
    writer: CheckpointEncoder,
    index: LogIndex,
    revision: Revision,
    /// What is left of the header, meta, members, auth and leases, which were copied at the start.
    head: Bytes,
    has_begun: bool,
    /// The next history record to write.
    next: (Revision, u32),
    /// Where the stamps continue. `None`: the history is not complete yet.
    next_stamps: Option<Revision>,
    /// Whether the history may have records that a compaction removes.
    was_compacting: bool,
    record_bytes_max: usize,
    finished: bool,
}

impl StateEncoder {
    /// Starts a checkpoint of `state`. No entry may be partly applied.
    pub fn begin(state: &State, identity: Identity) -> StateEncoder {
        StateEncoder::with_sizes(state, identity, &Sizes::default())
    }

    pub(crate) fn with_sizes(state: &State, identity: Identity, sizes: &Sizes) -> StateEncoder {
        let header = CheckpointHeader { identity, index: state.applied, term: state.applied_term };
        let mut head = BytesMut::new();
        let mut writer = CheckpointEncoder::begin(&header, &mut head);
        writer.record(kind::META, &encode_meta(state), &mut head);
        writer.record(kind::MEMBERS, &encode_members(state), &mut head);
        if !state.lineage.is_empty() {
            writer.record(kind::LINEAGE, &bytes_of(|e| state.lineage.encode(e)), &mut head);
        }
        if !state.auth.is_fresh() {
            writer.record(kind::AUTH, &encode_auth(&state.auth), &mut head);
        }
        if state.versions != Versions::default() {
            writer.record(kind::VERSIONS, &encode_versions(&state.versions), &mut head);
        }
        if state.kv.stamps.clock.beginning().is_some() {
            writer.record(kind::CLOCK, &encode_clock(&state.kv.stamps), &mut head);
        }
        // One more byte for each lease is enough for the headers of their records.
        let holder_bytes =
            state.leases.encoded_holders().map(|(_, holder)| size_of::<LeaseId>() + holder.len() + 1);
        head.reserve(state.leases.len() * (size_of::<LeaseRecord>() + 1) + holder_bytes.sum::<usize>());
        let mut leases = state.leases.iter(None).peekable();
        while leases.peek().is_some() {
            let batch: Vec<_> = leases.by_ref().take(sizes.record_leases_max as usize).collect();
            writer.record(kind::LEASES, &encode_leases(&batch), &mut head);
        }
        let mut holders = state.leases.encoded_holders().peekable();
        while holders.peek().is_some() {
            let batch = holders.by_ref().take(sizes.record_leases_max as usize);
            writer.record(kind::HOLDERS, &encode_holders(batch), &mut head);
        }
        StateEncoder {
            writer,
            index: state.applied,
            revision: state.kv.current(),
            head: head.freeze(),
            has_begun: false,
            next: (Revision(0), 0),
            next_stamps: None,
            was_compacting: state.kv.is_compacting(),
            record_bytes_max: sizes.record_bytes_max as usize,
            finished: false,
        }
    }

    /// The next step to perform. Contains about `bytes_max` bytes, or ends the file.
    pub fn next_step(&mut self, kv: &Mvcc, bytes_max: usize) -> CheckpointStep {
        assert!(!self.finished, "`End` was the last step");
        if !self.head.is_empty() {
            // Connections copy each chunk, so many leases are not sent in one.
            let len_max = bytes_max.max(self.record_bytes_max);
            let bytes = if self.head.len() > len_max {
                self.head.split_to(len_max)
            } else {
                std::mem::take(&mut self.head)
            };
            let is_first = !std::mem::replace(&mut self.has_begun, true);
            return if is_first {
                CheckpointStep::Begin { index: self.index, bytes }
            } else {
                CheckpointStep::Piece { bytes }
            };
        }
        let mut chunk = BytesMut::with_capacity(bytes_max + self.record_bytes_max);
        while chunk.len() < bytes_max {
            let (kind, batch) = match self.next_stamps {
                None => (kind::HISTORY, self.take_history(kv)),
                Some(from) => (kind::STAMPS, self.take_stamps(kv, from)),
            };
            if !batch.is_empty() {
                self.writer.record(kind, &batch, &mut chunk);
            } else if self.next_stamps.replace(Revision(0)).is_some() {
                self.finished = true;
                self.writer.finish(&mut chunk);
                return CheckpointStep::End { bytes: chunk.freeze() };
            }
        }
        CheckpointStep::Piece { bytes: chunk.freeze() }
    }

    /// The history for one record; empty at the end.
    fn take_history(&mut self, kv: &Mvcc) -> BytesMut {
        let mut batch = BytesMut::new();
        let (main, sub) = self.next;
        for record in kv.history(main.0, sub) {
            if record.revision() > self.revision || batch.len() >= self.record_bytes_max {
                break;
            }
            encode_record(record, &mut batch);
            self.next = (record.revision(), record.sub + 1);
        }
        batch
    }

    /// The stamps for one record; empty at the end.
    fn take_stamps(&mut self, kv: &Mvcc, mut from: Revision) -> BytesMut {
        let mut batch = BytesMut::new();
        while batch.len() < self.record_bytes_max
            && let Some(next) = kv.stamps.revisions.encode_block(
                from,
                self.revision,
                self.was_compacting,
                &mut Encoder(&mut batch),
            )
        {
            from = next;
        }
        self.next_stamps = Some(from);
        batch
    }

    pub fn index(&self) -> LogIndex {
        self.index
    }

    pub fn is_finished(&self) -> bool {
        self.finished
    }
}

fn encode_meta(state: &State) -> BytesMut {
    let mut buffer = BytesMut::new();
    let mut e = Encoder(&mut buffer);
    e.u32(state.version).i64(state.kv.revision()).i64(state.kv.compact_revision());
    e.list_len(state.alarms.len());
    for (member, alarm) in &state.alarms {
        e.u64(member.0).u8(alarm.number());
    }
    state.seen.encode(&mut e);
    buffer
}

fn encode_members(state: &State) -> BytesMut {
    let mut buffer = BytesMut::new();
    let mut e = Encoder(&mut buffer);
    e.list_len(state.members.iter().count());
    for member in state.members.iter() {
        encode_member(&mut e, member);
    }
    e.list_len(state.members.removed().count());
    for id in state.members.removed() {
        e.u64(id.0);
    }
    buffer
}

fn encode_versions(versions: &Versions) -> BytesMut {
    let mut buffer = BytesMut::new();
    let mut e = Encoder(&mut buffer);
    encode_version(&mut e, versions.cluster);
    encode_target(&mut e, versions.downgrade);
    buffer
}

fn encode_leases(batch: &[LeaseRecord]) -> BytesMut {
    let mut buffer = BytesMut::new();
    let mut e = Encoder(&mut buffer);
    e.list_len(batch.len());
    for LeaseRecord { id, ttl_s, remaining_s, granted } in batch {
        e.i64(id.0).i64(*ttl_s).i64(*remaining_s).u64(granted.0);
    }
    buffer
}

fn encode_holders<'a>(batch: impl Iterator<Item = (LeaseId, &'a [u8])>) -> BytesMut {
    let mut buffer = BytesMut::new();
    for (id, holder) in batch {
        Encoder(&mut buffer).i64(id.0);
        buffer.extend_from_slice(holder);
    }
    buffer
}

fn encode_clock(stamps: &Stamps) -> BytesMut {
    let mut buffer = BytesMut::new();
    let mut e = Encoder(&mut buffer);
    stamps.clock.encode(&mut e);
    stamps.administration.encode(&mut e);
    buffer
}

fn encode_record(record: RecordRef, buffer: &mut BytesMut) {
    let mut e = Encoder(buffer);
    e.i64(record.main).u32(record.sub).i64(record.create).i64(record.version).i64(record.lease.0);
    e.bytes(record.key).bytes(&record.value);
}

/// Builds the state from the records of a checkpoint, in order.
pub struct StateDecoder {
    /// The newest supported state version.
    version_max: u32,
    state: Option<State>,
    /// Position of the previous history record, to check the order.
    last: Option<(Revision, u32)>,
    /// The last revision with a stamp, to check the order.
    last_stamped: Revision,
    /// Whether the previous history record was not full, and so was the last one.
    has_all_history: bool,
    /// If not, keys and leases are only checked, and users are skipped.
    keeps_data: bool,
}

/// How much of a state the first records of a checkpoint contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// Users, leases or keys of the compact revision may be missing.
    TooLittle,
    /// Everything except for the changes of keys after this revision.
    Through {
        revision: i64,
    },
    All,
}

impl StateDecoder {
    /// `version_max`: the newest supported state version.
    pub fn new(version_max: u32) -> StateDecoder {
        StateDecoder {
            version_max,
            state: None,
            last: None,
            last_stamped: Revision(0),
            has_all_history: false,
            keeps_data: true,
        }
    }

    /// Keeps no further keys, leases and users. Returns what has been decoded so far.
    pub(crate) fn skip_data(&mut self) -> Option<&mut State> {
        self.keeps_data = false;
        self.state.as_mut()
    }

    /// What has been decoded so far.
    pub(crate) fn state(&self) -> Option<&State> {
        self.state.as_ref()
    }

    /// Adds a record. Errors: it is invalid, or not the next one. Since its checksum was correct, it comes from a newer
    /// format or a faulty program.
    pub fn record(&mut self, kind: u8, bytes: Bytes) -> Result<(), DecodeError> {
        if kind == kind::HISTORY {
            return self.history(&bytes);
        }
        let mut d = Decoder(bytes);
        match (kind, &mut self.state) {
            (kind::META, state @ None) => *state = Some(decode_meta(&mut d, self.version_max)?),
            (kind::MEMBERS, Some(state)) => decode_members(&mut d, state)?,
            (kind::LINEAGE, Some(state)) => state.lineage = Lineage::decode(&mut d)?,
            (kind::AUTH, Some(_)) if !self.keeps_data => return Ok(()),
            (kind::AUTH, Some(state)) => state.auth = decode_auth(&mut d)?,
            (kind::VERSIONS, Some(state)) => {
                let cluster = decode_version(&mut d)?;
                state.versions = Versions { cluster, downgrade: decode_target(&mut d)? };
            }
            (kind::LEASES | kind::LEASES_WITHOUT_GRANT, Some(state)) => {
                for _ in 0..d.list_len()? {
                    let id = LeaseId(d.i64()?);
                    let ttl_s = d.i64()?;
                    let remaining_s = d.i64()?;
                    let granted = LogIndex(if kind == kind::LEASES { d.u64()? } else { 0 });
                    if state.leases.exists(id) {
                        return Err(DecodeError("a lease occurs twice"));
                    }
                    if self.keeps_data {
                        state.leases.restore(LeaseRecord { id, ttl_s, remaining_s, granted });
                    }
                }
            }
            (kind::CLOCK, Some(State { kv, .. })) => {
                kv.stamps.clock = LogClock::decode(&mut d, Revision(kv.revision().saturating_add(1)))?;
                kv.stamps.administration = Administration::decode(&mut d)?;
            }
            (kind::HOLDERS, Some(state)) => return decode_holders(&d.0, state),
            (kind::STAMPS, Some(State { kv, .. })) => {
                self.has_all_history = true;
                let until = kv.current();
                while !d.0.is_empty() {
                    self.last_stamped = kv.stamps.revisions.decode_block(
                        &mut d,
                        self.last_stamped,
                        until,
                        self.keeps_data,
                    )?;
                }
            }
            (kind::META, Some(_)) => return Err(DecodeError("a second meta record")),
            (_, None) => return Err(NO_META),
            _ => return Err(DecodeError("unknown kind of record")),
        }
        d.finish()
    }

    fn history(&mut self, mut bytes: &[u8]) -> Result<(), DecodeError> {
        let state = self.state.as_mut().ok_or(NO_META)?;
        let is_full = bytes.len() >= Sizes::default().record_bytes_max as usize;
        while !bytes.is_empty() {
            let record = decode_record(&mut bytes)?;
            let at = (record.revision(), record.sub);
            if self.last.is_some_and(|last| last >= at) || record.revision() > state.kv.current() {
                return Err(DecodeError("history is out of order"));
            }
            self.last = Some(at);
            if self.keeps_data {
                state.kv.restore_record(&record);
            }
        }
        self.has_all_history = !is_full;
        Ok(())
    }

    /// What the records so far contain, for a checkpoint whose rest is damaged.
    pub fn decoded(&self) -> Decoded {
        // The history follows all other records with data.
        let (Some(state), Some((last, _))) = (&self.state, self.last) else { return Decoded::TooLittle };
        if self.has_all_history {
            return Decoded::All;
        }
        // The next record may have more changes of the last revision.
        let revision = last.previous();
        if revision < state.kv.compacted().max(Revision(1)) {
            Decoded::TooLittle
        } else {
            Decoded::Through { revision: revision.0 }
        }
    }

    /// Builds the state in one call, for recovery, while no client waits.
    pub fn finish(self, footer: &CheckpointHeader) -> Result<State, DecodeError> {
        Ok(self.attach(footer)?.finish())
    }

    /// Call this after the last record. The result attaches keys to leases in slices.
    pub fn attach(self, footer: &CheckpointHeader) -> Result<LeaseKeyLoader, DecodeError> {
        let mut state = self.state.ok_or(DecodeError("no meta record"))?;
        if state.lineage.last().is_some_and(|last| last.index > footer.index) {
            return Err(DecodeError("a leadership begins after the last entry"));
        }
        state.applied = footer.index;
        state.applied_term = footer.term;
        Ok(LeaseKeyLoader::new(state))
    }
}

/// A restored state, in which keys are being attached to their leases.
pub struct LeaseKeyLoader {
    state: State,
    resume: Option<Resume>,
    is_done: bool,
}

impl LeaseKeyLoader {
    /// Starts with a state without attached keys.
    pub fn new(state: State) -> LeaseKeyLoader {
        let is_done = state.leases.is_empty();
        LeaseKeyLoader { state, resume: None, is_done }
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Attaches no further keys. Returns the state.
    pub(crate) fn skip_data(&mut self) -> &mut State {
        self.is_done = true;
        &mut self.state
    }

    /// Attaches all keys in one call.
    pub fn finish(mut self) -> State {
        while !self.step(&mut u32::MAX.clone()) {}
        self.into_state()
    }

    /// Continues with about one unit of work per key. Returns true when the state is complete.
    pub fn step(&mut self, work: &mut u32) -> bool {
        if self.is_done {
            return true;
        }
        let State { kv, leases, .. } = &mut self.state;
        let mut attach = |record: RecordRef| {
            if record.lease != LeaseId(0) {
                leases.attach(record.lease, record.key);
            }
            ControlFlow::Continue(())
        };
        let revision = kv.revision();
        self.resume = kv.scan(&KeyRange::all(), revision, self.resume.as_ref(), work, &mut attach);
        self.is_done = self.resume.is_none();
        self.is_done
    }

    /// The complete state.
    pub fn into_state(self) -> State {
        assert!(self.is_done, "`step` has attached all keys");
        self.state
    }
}

fn decode_meta(d: &mut Decoder, version_max: u32) -> Result<State, DecodeError> {
    let version = d.u32()?;
    if version > version_max {
        return Err(DecodeError(STATE_IS_NEWER));
    }
    let mut state = State::new();
    state.version = version;
    state.kv = Mvcc::restore(d.i64()?, d.i64()?);
    for _ in 0..d.list_len()? {
        state.alarms.insert((MemberId(d.u64()?), decode_alarm(d.u8()?)?));
    }
    state.seen = AppliedRequests::decode(d)?;
    Ok(state)
}

fn decode_members(d: &mut Decoder, state: &mut State) -> Result<(), DecodeError> {
    for _ in 0..d.list_len()? {
        state.members.insert(decode_member(d)?);
    }
    for _ in 0..d.list_len()? {
        state.members.remove(MemberId(d.u64()?));
    }
    Ok(())
}

fn decode_holders(mut bytes: &[u8], state: &mut State) -> Result<(), DecodeError> {
    while !bytes.is_empty() {
        let id = LeaseId(i64::from_le_bytes(take(&mut bytes)?));
        state.leases.set_holder(id, &StampedClient::decode(&mut bytes)?);
    }
    Ok(())
}

/// Takes a history record from the front of `bytes`, without copying its key and value.
fn decode_record<'a>(bytes: &mut &'a [u8]) -> Result<RecordRef<'a>, DecodeError> {
    let main = i64::from_le_bytes(take(bytes)?);
    let sub = u32::from_le_bytes(take(bytes)?);
    let create = i64::from_le_bytes(take(bytes)?);
    let version = i64::from_le_bytes(take(bytes)?);
    let lease = LeaseId(i64::from_le_bytes(take(bytes)?));
    let key = take_slice(bytes)?;
    let value = ValueRef::Copied(take_slice(bytes)?);
    // `Restore::record_of_etcd` keeps a record without a key.
    let is_mark = (create, version) == (main, 1) && value.is_empty();
    if (key.is_empty() && !is_mark) || main < 1 || version < 0 {
        return Err(DecodeError("an invalid history record"));
    }
    Ok(RecordRef { main, sub, key, value, create, version, lease })
}
