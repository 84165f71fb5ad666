//! The stamps of the revisions of which the store has a change.
//!
//! A compaction reports each record that it removes, and then packs the blocks that may have lost an eighth of their
//! revisions. So it takes as long as there were changes, not as long as there are keys.

use std::collections::{BTreeMap, BTreeSet};

use super::Author;
use super::block::{BlockReader, BlockWriter, ROWS_MAX, Row};
use crate::base::Revision;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::footprint::{block_bytes, entry_bytes};

const ROWS_PER_REMOVED: u32 = 8;

/// Shape: revisions are strictly ascending over all blocks, and those of `open` come last.
#[derive(Debug, Default)]
pub(crate) struct RevisionStamps {
    /// By the revision of the first row. No block is empty.
    closed: BTreeMap<Revision, Block>,
    open: BlockWriter,
    /// The blocks that wait for `pack`.
    sparse: BTreeSet<Revision>,
    /// The memory of the closed blocks.
    closed_bytes: u64,
}

#[derive(Debug)]
struct Block {
    bytes: Box<[u8]>,
    row_count: u32,
    /// The records of its revisions that were removed since it was packed.
    removed_count: u32,
}

impl Block {
    fn allocated_bytes(&self) -> u64 {
        entry_bytes::<Revision, Block>() + block_bytes(self.bytes.len())
    }

    fn is_sparse(&self) -> bool {
        self.removed_count >= self.row_count.div_ceil(ROWS_PER_REMOVED)
    }
}

impl RevisionStamps {
    pub fn push(&mut self, revision: Revision, unix_ms: i64, author: &Author) {
        self.open.push(revision, unix_ms, author);
        if self.open.row_count == ROWS_MAX {
            self.close();
        }
    }

    pub fn get(&self, revision: Revision) -> Option<Row> {
        self.rows_from(revision).next().filter(|row| row.revision == revision)
    }

    pub fn rows_from(&self, from: Revision) -> impl Iterator<Item = Row> {
        let first = self.block_of(from).unwrap_or(from);
        let closed = (!self.is_open_at(from)).then(|| self.closed.range(first..));
        let closed = closed.into_iter().flatten().map(|(_, block)| &block.bytes[..]);

        closed
            .chain([&self.open.bytes[..]])
            .flat_map(move |bytes| rows_if(bytes, move |revision| revision >= from))
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.closed_bytes + self.open.allocated_bytes()
    }

    /// A compaction has removed a record of this revision.
    pub fn on_removed(&mut self, revision: Revision) {
        if self.is_open_at(revision) {
            self.close();
        }
        let Some((first, block)) = self.closed.range_mut(..=revision).next_back() else { return };

        if !block.is_sparse() {
            block.removed_count += 1;
            if block.is_sparse() {
                self.sparse.insert(*first);
            }
        }
    }

    /// Continues to drop the stamps that are not `is_needed`, with a unit of work for each that it tests. Returns true
    /// when no block is sparse.
    pub fn pack(&mut self, work: &mut u32, is_needed: impl Fn(Revision) -> bool) -> bool {
        while *work > 0
            && let Some(first) = self.sparse.pop_first()
        {
            let block = self.take(first);
            let mut rows: Vec<Row> = rows_if(&block.bytes, &is_needed).collect();
            let mut tested_count = block.row_count;

            // The number of blocks has to fall with that of the rows.
            let before = self.block_of(first);
            let after = self.closed.range(first..).next().map(|(first, _)| *first);
            for neighbor in [before, after].into_iter().flatten() {
                if !rows.is_empty() && self.closed[&neighbor].row_count + rows.len() as u32 <= ROWS_MAX {
                    let neighbor = self.take(neighbor);
                    rows.extend(rows_if(&neighbor.bytes, &is_needed));
                    tested_count += neighbor.row_count;
                }
            }

            rows.sort_by_key(|row| row.revision);
            self.add(write(rows));
            *work = work.saturating_sub(tested_count);
        }
        self.sparse.is_empty()
    }

    /// Encodes the first block that begins at `from` or later, without the revisions after `until`. Returns where the
    /// next one may begin. `is_compacting`: records of its revisions may be dropped while the checkpoint is read.
    pub fn encode_block(
        &self,
        from: Revision,
        until: Revision,
        is_compacting: bool,
        e: &mut Encoder<'_>,
    ) -> Option<Revision> {
        let mut closed = self.closed.range(from..);
        let (first, bytes, removed_count) = match closed.next() {
            Some((first, block)) => (*first, &block.bytes[..], block.removed_count),
            None => (self.open.first, &self.open.bytes[..], 0),
        };
        if bytes.is_empty() || !(from..=until).contains(&first) {
            return None;
        }

        e.u32(if is_compacting { ROWS_MAX } else { removed_count });
        if closed.next().is_some_and(|(next, _)| *next <= until) {
            e.bytes(bytes);
        } else {
            e.bytes(&write(rows_if(bytes, |revision| revision <= until)).bytes);
        }
        Some(first.next())
    }

    /// Adds the next block that `encode_block` has encoded, if `keeps` is set. It must begin after the revision `last`,
    /// and end by `until`. Returns its last revision.
    pub fn decode_block(
        &mut self,
        d: &mut Decoder,
        mut last: Revision,
        until: Revision,
        keeps: bool,
    ) -> Result<Revision, DecodeError> {
        let removed_count = d.u32()?;
        let bytes: Box<[u8]> = d.copied()?;

        let mut reader = BlockReader::new(&bytes);
        let mut first = None;
        let mut row_count = 0;
        while let Some(revision) = reader.advance()? {
            row_count += 1;
            if revision <= last || revision > until || row_count > ROWS_MAX {
                return Err(DecodeError("stamps are out of order"));
            }
            first.get_or_insert(revision);
            last = revision;
        }

        if let Some(first) = first.filter(|_| keeps) {
            self.insert(first, Block { bytes, row_count, removed_count });
        }
        Ok(last)
    }

    fn is_open_at(&self, revision: Revision) -> bool {
        self.open.row_count > 0 && self.open.first <= revision
    }

    /// The closed block that has this revision, if any has.
    fn block_of(&self, revision: Revision) -> Option<Revision> {
        self.closed.range(..=revision).next_back().map(|(first, _)| *first)
    }

    fn close(&mut self) {
        let open = std::mem::take(&mut self.open);
        self.add(open);
    }

    fn add(&mut self, BlockWriter { bytes, row_count, first, .. }: BlockWriter) {
        if row_count > 0 {
            self.insert(first, Block { bytes: bytes[..].into(), row_count, removed_count: 0 });
        }
    }

    fn insert(&mut self, first: Revision, block: Block) {
        if block.is_sparse() {
            self.sparse.insert(first);
        }
        self.closed_bytes += block.allocated_bytes();
        assert!(self.closed.insert(first, block).is_none(), "a revision has one stamp");
    }

    fn take(&mut self, first: Revision) -> Block {
        let block = self.closed.remove(&first).expect("the caller has found the block");
        self.sparse.remove(&first);
        self.closed_bytes -= block.allocated_bytes();
        block
    }
}

/// The rows of a valid block whose revisions are wanted. The others cost little.
fn rows_if(bytes: &[u8], is_wanted: impl Fn(Revision) -> bool) -> impl Iterator<Item = Row> {
    let mut reader = BlockReader::new(bytes);
    std::iter::from_fn(move || {
        while !is_wanted(reader.advance().expect("the block was checked or written by this process")?) {}
        Some(reader.row())
    })
}

fn write(rows: impl IntoIterator<Item = Row>) -> BlockWriter {
    let mut writer = BlockWriter::default();
    rows.into_iter().for_each(|row| writer.push(row.revision, row.unix_ms, &row.author));
    writer
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use rand::{Rng, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::base::LeaseId;
    use crate::stamp::{Cause, ClientAddress, StampedClient};

    fn author(user: &str, address: &str) -> Author {
        let address = address.parse().ok().map(ClientAddress::Tcp);
        Author::new(Cause::Request, StampedClient::new(user.to_owned(), address))
    }

    fn random_author(rng: &mut ChaCha8Rng) -> Author {
        let port: u16 = rng.random();
        let host = rng.random_range(0..40);
        let address = [format!("10.0.0.{host}:{port}"), format!("[fd00::{host}]:{port}"), String::new()];
        let user = "ü".repeat(rng.random_range(0..3) * 100);

        let mut author = author(&user, &address[rng.random_range(0..3)]);
        let lease = LeaseId(rng.random());
        author.cause =
            [Cause::Request, Cause::Revocation(lease), Cause::Expiry(lease)][rng.random_range(0..3)];
        author
    }

    fn through_a_checkpoint(stamps: &RevisionStamps, until: Revision) -> RevisionStamps {
        let mut restored = RevisionStamps::default();
        let mut bytes = BytesMut::new();
        let mut from = Revision(0);
        let mut last = Revision(0);
        while let Some(next) = stamps.encode_block(from, until, false, &mut Encoder(&mut bytes)) {
            let d = &mut Decoder(bytes.split().freeze());
            last = restored.decode_block(d, last, until, true).expect("it was just encoded");
            from = next;
        }
        restored
    }

    #[test]
    fn needed_stamps_survive_compactions_and_checkpoints() {
        for seed in 0..20 {
            let rng = &mut ChaCha8Rng::seed_from_u64(seed);
            let mut stamps = RevisionStamps::default();
            let mut needed = BTreeMap::new();
            let mut revision = Revision(1);

            for _ in 0..10 {
                for _ in 0..rng.random_range(1..400) {
                    revision = Revision(revision.0 + rng.random_range(1..3));
                    let row =
                        Row { revision, unix_ms: rng.random_range(1..5) << 38, author: random_author(rng) };
                    stamps.push(revision, row.unix_ms, &row.author);
                    needed.insert(revision, row);
                }

                let share = rng.random_range(0.0..1.0);
                needed
                    .extract_if(.., |_, _| rng.random_bool(share))
                    .for_each(|(it, _)| stamps.on_removed(it));
                while !stamps.pack(&mut 50, |revision| needed.contains_key(&revision)) {}
                if rng.random() {
                    stamps.push(revision.next(), 1, &author("", ""));
                    stamps = through_a_checkpoint(&stamps, revision);
                }

                assert!(
                    needed.values().all(|row| stamps.get(row.revision).as_ref() == Some(row)),
                    "seed {seed}"
                );
                assert!(stamps.rows_from(Revision(0)).count() <= needed.len() * 8 / 7, "seed {seed}");
                assert!(stamps.closed.len() <= needed.len() / 32 + 3, "seed {seed}");
            }
        }
    }

    #[test]
    fn revision_takes_a_few_bytes_even_if_each_has_another_connection() {
        let mut stamps = RevisionStamps::default();
        for number in 1..=50_000 {
            let author = author("kube-apiserver", &format!("10.0.0.{}:{number}", number % 3));
            stamps.push(Revision(number), 1_800_000_000_000 + number / 10, &author);
        }
        assert!(stamps.allocated_bytes() < 5 * 50_000, "{} bytes", stamps.allocated_bytes());
    }
}
