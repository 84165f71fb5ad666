//! The encoding of an introduction: its fields in order. Those that a later release adds at the end are skipped.

use bytes::{Bytes, BytesMut};

use super::{Exchange, Introduction, Recollection, Runs};
use crate::base::{ClusterId, LogIndex, Lsn, MemberId, Term};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::encoded::Encoded;
use crate::ledger::{DoubtCause, Sighting};
use crate::lineage::{LastChange, Lineage};
use crate::raft::Position;
use crate::raft::check::NUMBER_MAX;
use crate::seen::HistoryId;

/// 0.1.0 describes its log by two lists, whose items have these lengths, and by a position. Here they are empty.
const UNUSED_ITEM_BYTES: [usize; 2] = [40, 24];

impl Introduction {
    /// The bytes that a transport sends, and that `decode` reads.
    pub fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::new();
        let e = &mut Encoder(&mut buffer);
        e.u64(self.from.0).u64(self.history.unwrap_or_default().0).bool(self.history.is_some());

        let Runs { first, epochs, since, published } = &self.runs;
        encode_numbers(e.u64(*first), epochs.iter().copied());
        e.u64(since.0).u64(*published);

        e.u64(self.frame.0).u64(self.term.0);
        encode_position(e, self.last);
        encode_position(e, self.committed);
        encode_numbers(e, self.voters.iter().map(|voter| voter.0));
        DoubtCause::encode(self.doubt, e.u64(self.applied.0).bool(self.has_leader));
        e.bool(self.is_warned).bool(self.is_unused_founder);

        let of_receiver = self.of_receiver;
        of_receiver.sighting.encode(e.u64(of_receiver.published));
        encode_position(e, of_receiver.acknowledged);
        e.bool(of_receiver.is_removed).list_len(0).list_len(0);

        encode_runs(e, &self.first_runs);
        e.u64(of_receiver.diverged_run);

        e.list_len(self.coming_voters.len());
        for (index, voter) in &self.coming_voters {
            e.u64(index.0).u64(voter.0);
        }
        e.u64(of_receiver.duplicate_run).bool(self.may_skip_runs).bool(self.has_moved);
        encode_position(e.bool(false), Position::default());

        if let Some(Exchange { number, echoes }) = &self.exchange {
            e.u64(*number).list_len(echoes.len());
            for (run, number) in echoes {
                e.u64(*run).u64(*number);
            }
            e.i64(self.logged_ms).i64(self.wall_ms).u64(self.cluster_id.map_or(0, |id| id.0));
            self.lineage.encode(e.u64(self.last_change.index.0).i64(self.last_change.unix_ms));
            encode_runs(e, &self.differing_runs);
        }
        buffer.freeze()
    }

    /// Errors: the bytes are no introduction.
    pub fn decode(bytes: Bytes) -> Result<Introduction, DecodeError> {
        let d = &mut Decoder(bytes);
        let from = MemberId(d.u64()?);
        let history = HistoryId(d.u64()?);
        let mut introduction = Introduction {
            from,
            history: d.bool()?.then_some(history),
            runs: Runs {
                first: d.u64()?,
                epochs: decode_list(d, Decoder::u64)?,
                since: Lsn(d.u64()?),
                published: d.u64()?,
            },
            frame: Lsn(d.u64()?),
            term: decode_term(d)?,
            last: decode_position(d)?,
            committed: decode_position(d)?,
            voters: decode_list(d, |d| d.u64().map(MemberId))?,
            applied: LogIndex(d.u64()?),
            has_leader: d.bool()?,
            doubt: DoubtCause::decode(d)?,
            is_warned: d.bool()?,
            is_unused_founder: d.bool()?,
            of_receiver: Recollection {
                published: d.u64()?,
                sighting: Sighting::decode(d)?,
                acknowledged: decode_position(d)?,
                is_removed: d.bool()?,
                ..Recollection::default()
            },
            ..Introduction::default()
        };
        for item_bytes in UNUSED_ITEM_BYTES {
            decode_list(d, |d| (0..item_bytes).try_for_each(|_| d.u8().map(drop)))?;
        }

        introduction.first_runs = decode_runs(d)?;
        introduction.of_receiver.diverged_run = d.u64()?;
        introduction.coming_voters = decode_list(d, |d| Ok((LogIndex(d.u64()?), MemberId(d.u64()?))))?;
        introduction.of_receiver.duplicate_run = d.u64()?;
        introduction.may_skip_runs = d.bool()?;
        introduction.has_moved = d.bool()?;
        d.bool().and_then(|_| decode_position(d))?;

        if !d.0.is_empty() {
            let number = d.u64()?;
            let echoes = decode_list(d, |d| Ok((d.u64()?, d.u64()?)))?;
            introduction.exchange = Some(Exchange { number, echoes });
            introduction.logged_ms = d.i64()?;
            introduction.wall_ms = d.i64()?;
            introduction.cluster_id = Some(ClusterId(d.u64()?)).filter(|id| id.0 != 0);
            introduction.last_change = LastChange { index: LogIndex(d.u64()?), unix_ms: d.i64()? };
            introduction.lineage = Lineage::decode(d)?;
            introduction.differing_runs = decode_runs(d)?;
        }
        Ok(introduction)
    }
}

fn encode_numbers(e: &mut Encoder<'_>, numbers: impl ExactSizeIterator<Item = u64>) {
    e.list_len(numbers.len());
    for number in numbers {
        e.u64(number);
    }
}

fn encode_runs(e: &mut Encoder<'_>, runs: &[(MemberId, u64)]) {
    e.list_len(runs.len());
    for (member, run) in runs {
        e.u64(member.0).u64(*run);
    }
}

fn decode_runs(d: &mut Decoder) -> Result<Vec<(MemberId, u64)>, DecodeError> {
    decode_list(d, |d| Ok((MemberId(d.u64()?), d.u64()?)))
}

fn decode_list<T>(
    d: &mut Decoder,
    decode_item: impl Fn(&mut Decoder) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    (0..d.list_len()?).map(|_| decode_item(d)).collect()
}

fn encode_position(e: &mut Encoder<'_>, position: Position) {
    e.u64(position.term.0).u64(position.index.0);
}

fn decode_position(d: &mut Decoder) -> Result<Position, DecodeError> {
    Ok(Position { term: decode_term(d)?, index: LogIndex(d.u64()?) })
}

fn decode_term(d: &mut Decoder) -> Result<Term, DecodeError> {
    let term = d.u64()?;
    if term < NUMBER_MAX { Ok(Term(term)) } else { Err(DecodeError("a term is out of range")) }
}

impl Encoded for Box<Introduction> {
    fn to_bytes(&self) -> Bytes {
        self.encode()
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        Introduction::decode(bytes).map(Box::new)
    }
}
