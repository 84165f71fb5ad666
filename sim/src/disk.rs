//! A simulated disk: slow, limited in size, and with the faults of real disks.
//!
//! It has no clock and no event loop: `begin_sync` returns how long a flush takes, and the caller calls `end_sync` at
//! that time. Everything random is drawn from the seed.
//!
//! The model is a page cache above a medium. A write goes to the cache. A flush of a file moves what was in the cache
//! when the flush began to the medium. A directory entry is on the medium after a flush of its directory. If a process
//! is killed, nothing is lost. A power loss keeps the medium and a random part of the rest: each 512-byte sector is
//! new, old or torn, and a prefix of the directory changes is kept, or any subset of them where changes are reordered.
//!
//! A flush that fails writes a part of what it covered. Then, as file systems differ, either the cache has what the
//! medium has, or the pages stay in the cache and count as clean (Linux with ext4 or XFS): they can be read, no later
//! flush writes them, and a power loss takes them.

pub mod damage;
mod names;
mod page;

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::storage::disk::is_zero;
use holdfast_scenarios::{FlushFault, Occurrence, OccurrenceCounter};

use crate::rng::Rng;
use names::NameChange;
pub use names::parent;
use page::{PAGE, Page, edit, is_same, zero_page};

/// Unit that a power loss keeps or loses, in bytes.
const SECTOR: usize = 512;

/// Faults of a disk. All zero: a disk without faults.
#[derive(Clone, Debug)]
pub struct DiskFaults {
    /// Shortest and longest flush in ns.
    pub sync_ns: (u64, u64),
    /// Probability that a flush stalls, and the shortest and longest stall in ns.
    pub stall: f64,
    pub stall_ns: (u64, u64),
    /// Probability that a flush fails. What it covered is then partly on the medium.
    pub sync_fails: f64,
    /// After a failed flush, the cache keeps the pages that the medium does not have, and counts them as clean.
    pub keeps_failed_pages: bool,
    /// Probability that an unsynced sector is torn by a power loss, rather than entirely new or old.
    pub torn: f64,
    /// What a power loss keeps; weights of [nothing, everything, all except a tail, random sectors, all except a head].
    pub loss: [u32; 5],
    /// A power loss may keep a directory change and lose an earlier one, as on a file system without a journal.
    pub reorders_names: bool,
    /// Capacity of the medium.
    pub capacity_bytes: u64,
    /// A write needs as much free space as it has bytes, even if it overwrites data (as on btrfs).
    pub copies_on_write: bool,
    /// Flushes of files, or of directories, report success without doing anything.
    pub ignores_flush: bool,
    pub ignores_directory_flush: bool,
}

impl Default for DiskFaults {
    fn default() -> DiskFaults {
        DiskFaults {
            sync_ns: (100_000, 2_000_000),
            stall: 0.0,
            stall_ns: (0, 0),
            sync_fails: 0.0,
            keeps_failed_pages: false,
            torn: 0.1,
            loss: [1, 1, 1, 1, 1],
            reorders_names: false,
            capacity_bytes: u64::MAX,
            copies_on_write: false,
            ignores_flush: false,
            ignores_directory_flush: false,
        }
    }
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// ENOSPC.
    NoSpace,
    /// EIO: the caller must stop.
    Io,
    /// ENOENT.
    NotFound,
}

/// How often each fault happened. Coverage checks read it.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskCounts {
    pub power_losses: u64,
    pub sectors_lost: u64,
    pub sectors_torn: u64,
    pub names_lost: u64,
    pub syncs: u64,
    pub syncs_failed: u64,
    pub stalls: u64,
    pub refused_for_space: u64,
    /// Flipped bits, and writes that were lost or misplaced.
    pub damaged: u64,
}

#[derive(Clone, Debug, Default)]
struct File {
    /// The content that readers see; absent pages are zero.
    pages: BTreeMap<u32, Page>,
    length: u64,
    /// For each unsynced page, its content on the medium; `None` is zeroes.
    dirty: BTreeMap<u32, Option<Page>>,
    /// For each page that counts as clean although a flush of it failed, its content on the medium; `None` is zeroes.
    abandoned: BTreeMap<u32, Option<Page>>,
    /// Content of pages before their last write, if that wrote a whole page that was not zero.
    overwritten: BTreeMap<u32, Page>,
    durable_length: u64,
    /// Bytes that count towards the capacity.
    allocated: u64,
}

/// A flush in progress.
#[derive(Debug)]
pub struct Sync {
    file: u64,
    /// The unsynced pages as they were when the flush began.
    pages: Vec<(u32, Option<Page>)>,
    length: u64,
    pub takes_ns: u64,
    fails: bool,
}

/// The disk of one machine. It outlives the processes that use it. File names are paths with `/`.
#[derive(Clone, Debug)]
pub struct SimDisk {
    /// Separate random generators: for durations of flushes, for faults of flushes, and for what a power loss keeps.
    rng: Rng,
    fault_rng: Rng,
    loss_rng: Rng,
    pub faults: DiskFaults,
    pub counts: DiskCounts,
    /// The current time, set by the caller.
    pub now_ns: u64,
    flushes: OccurrenceCounter,
    /// Faults that are planned for the first flush at or after their position; and all that have happened.
    planned_flush_faults: Vec<(Occurrence, FlushFault)>,
    pub flush_faults: Vec<(Occurrence, FlushFault)>,
    files: BTreeMap<u64, File>,
    next_file: u64,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Directory changes since the last flush of their directory, oldest first.
    pending: Vec<NameChange>,
    used_bytes: u64,
}

impl SimDisk {
    pub fn new(seed: u64, faults: DiskFaults) -> SimDisk {
        SimDisk {
            rng: Rng::named(seed, "disk"),
            fault_rng: Rng::named(seed, "disk fate"),
            loss_rng: Rng::named(seed, "disk harm"),
            faults,
            counts: DiskCounts::default(),
            now_ns: 0,
            flushes: OccurrenceCounter::default(),
            planned_flush_faults: Vec::new(),
            flush_faults: Vec::new(),
            files: BTreeMap::new(),
            next_file: 1,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending: Vec::new(),
            used_bytes: 0,
        }
    }

    /// Replaces all files with those of another disk, as if they had been flushed here.
    pub fn take_files_of(&mut self, other: SimDisk) {
        let SimDisk { files, next_file, names, durable_names, pending, used_bytes, .. } = other;
        *self = SimDisk { files, next_file, names, durable_names, pending, used_bytes, ..self.clone() };
    }

    /// Sets the seed that determines what the next power loss keeps.
    pub fn reseed(&mut self, seed: u64) {
        self.loss_rng = Rng::named(seed, "disk harm");
    }

    /// Plans a fault for the first flush at or after `occurrence`. Only flushes of files can fail.
    pub fn plan_flush_fault(&mut self, occurrence: Occurrence, fault: FlushFault) {
        self.planned_flush_faults.push((occurrence, fault));
    }

    /// Discards the planned faults that have not happened yet.
    pub fn cancel_flush_faults(&mut self) {
        self.planned_flush_faults.clear();
    }

    /// Names in `directory` (given without a trailing slash), sorted.
    pub fn list(&self, directory: &str) -> Vec<String> {
        self.names.keys().filter(|name| parent(name) == directory).cloned().collect()
    }

    pub fn length(&self, name: &str) -> Option<u64> {
        self.names.get(name).map(|file| self.files[file].length)
    }

    /// The whole file as a reader sees it.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        self.read_at(name, 0, self.length(name)?)
    }

    /// A part of a file. `None`: the file is missing or too short.
    pub fn read_at(&self, name: &str, offset: u64, len: u64) -> Option<Vec<u8>> {
        let file = Some(&self.files[self.names.get(name)?]).filter(|file| offset + len <= file.length)?;
        let (start, end) = (offset as usize, (offset + len) as usize);

        let mut bytes = Vec::with_capacity(end - start);
        for (number, page) in file.pages.range((start / PAGE) as u32..end.div_ceil(PAGE) as u32) {
            let page_start = *number as usize * PAGE;
            bytes.resize(page_start.saturating_sub(start), 0);
            bytes.extend_from_slice(&page[start.saturating_sub(page_start)..PAGE.min(end - page_start)]);
        }
        bytes.resize(end - start, 0);
        Some(bytes)
    }

    /// Offset of the last byte before `length` that is not zero; 0 if there is none.
    pub fn last_set_byte(&self, name: &str, length: u64) -> u64 {
        let Some(id) = self.names.get(name) else { return 0 };
        let last_in = |(number, page): (&u32, &Page)| {
            let start = u64::from(*number) * PAGE as u64;
            let length_in_page = length.saturating_sub(start).min(PAGE as u64) as usize;
            let within = page[..length_in_page].iter().rposition(|byte| *byte != 0)?;
            Some(start + within as u64)
        };
        self.files[id].pages.iter().rev().find_map(last_in).unwrap_or(0)
    }

    /// Creates an empty file, or empties an existing one, and allocates `bytes` for it.
    /// Errors: `NoSpace`, and nothing has changed.
    pub fn create(&mut self, name: &str, bytes: u64) -> Result<(), DiskError> {
        self.take_space(bytes)?;
        let file = File { length: bytes, allocated: bytes, ..File::default() };
        let id = self.next_file;
        self.next_file += 1;
        self.files.insert(id, file);
        let replaced = self.names.insert(name.to_owned(), id);
        self.pending.push(NameChange::Bind { name: name.to_owned(), file: id });
        self.forget_if_unnamed(replaced);
        Ok(())
    }

    /// Writes at an offset; the file grows if necessary.
    /// Errors: `NotFound`; `NoSpace`, and nothing has changed.
    pub fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.write_shared(name, offset, &Bytes::copy_from_slice(bytes))
    }

    /// Like `write`, but whole pages are kept without a copy.
    pub fn write_shared(&mut self, name: &str, offset: u64, bytes: &Bytes) -> Result<(), DiskError> {
        let id = *self.names.get(name).ok_or(DiskError::NotFound)?;
        let end = offset + bytes.len() as u64;
        let grows = end.saturating_sub(self.files[&id].allocated);
        if self.faults.copies_on_write {
            self.take_space(bytes.len() as u64)?;
            self.used_bytes -= bytes.len() as u64;
        }
        self.take_space(grows)?;
        let file = self.files.get_mut(&id).expect("names lead to files");
        file.allocated += grows;
        file.length = file.length.max(end);
        let mut at = offset as usize;
        let mut rest = bytes.clone();
        while !rest.is_empty() {
            let (number, within) = ((at / PAGE) as u32, at % PAGE);
            let chunk = rest.split_to(rest.len().min(PAGE - within));
            at += chunk.len();
            file.write_page(number, within, chunk);
        }
        Ok(())
    }

    /// Begins a flush of the cached pages of `name`. Errors: `NotFound`.
    pub fn begin_sync(&mut self, name: &str) -> Result<Sync, DiskError> {
        let id = *self.names.get(name).ok_or(DiskError::NotFound)?;
        let file = &self.files[&id];
        let pages = file.dirty.keys().map(|number| (*number, file.pages.get(number).cloned())).collect();
        let length = file.length;
        self.counts.syncs += 1;
        let occurrence = self.flushes.next(self.now_ns);
        let fails = self.take_flush_fault(occurrence, true).is_some()
            || self.fault_rng.chance(self.faults.sync_fails);
        if fails {
            self.flush_faults.push((occurrence, FlushFault::Fail));
        }
        let takes_ns = self.draw_takes_ns(occurrence);
        Ok(Sync { file: id, pages, length, takes_ns, fails })
    }

    fn take_flush_fault(&mut self, flush: Occurrence, fails: bool) -> Option<FlushFault> {
        let is_due = |(occurrence, fault): &(Occurrence, FlushFault)| {
            occurrence.is_met(flush) && (*fault == FlushFault::Fail) == fails
        };
        let index = self.planned_flush_faults.iter().position(is_due)?;
        Some(self.planned_flush_faults.remove(index).1)
    }

    /// Draws how long the next flush takes.
    pub fn draw_sync_ns(&mut self) -> u64 {
        let occurrence = self.flushes.next(self.now_ns);
        self.draw_takes_ns(occurrence)
    }

    fn draw_takes_ns(&mut self, occurrence: Occurrence) -> u64 {
        let (low, high) = self.faults.sync_ns;
        let takes_ns = self.rng.between(low, high);
        let stall_ns = match self.take_flush_fault(occurrence, false) {
            Some(FlushFault::Stall(stall_ns)) => stall_ns,
            _ if self.fault_rng.chance(self.faults.stall) => {
                self.fault_rng.between(self.faults.stall_ns.0, self.faults.stall_ns.1)
            }
            _ => return takes_ns,
        };
        self.counts.stalls += 1;
        self.flush_faults.push((occurrence, FlushFault::Stall(stall_ns)));
        takes_ns + stall_ns
    }

    /// Ends a flush: what it covered is on the medium.
    /// Errors: `Io`, and the medium has only a random part of what the flush covered.
    pub fn end_sync(&mut self, sync: Sync) -> Result<(), DiskError> {
        // The file may have been removed during the flush.
        let Some(file) = self.files.get_mut(&sync.file) else { return Ok(()) };
        if sync.fails {
            self.counts.syncs_failed += 1;
            let loss = Loss::draw(&mut self.loss_rng, &self.faults);
            if self.faults.keeps_failed_pages {
                file.abandon_dirty(&mut self.loss_rng, &loss, self.faults.torn, &mut self.counts);
            } else {
                file.lose(&mut self.loss_rng, &loss, self.faults.torn, &mut self.counts);
            }
            return Err(DiskError::Io);
        }
        if self.faults.ignores_flush {
            return Ok(());
        }
        for (number, page) in sync.pages {
            if is_same(file.pages.get(&number), page.as_ref()) {
                file.dirty.remove(&number);
            } else {
                file.dirty.insert(number, page);
            }
        }
        file.durable_length = file.durable_length.max(sync.length);
        Ok(())
    }

    /// Flushes a file at once, for callers without a clock.
    pub fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        let sync = self.begin_sync(name)?;
        self.end_sync(sync)
    }

    /// Renames a file, and replaces one that has the new name. Errors: `NotFound`.
    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        let file = self.names.remove(from).ok_or(DiskError::NotFound)?;
        let replaced = self.names.insert(to.to_owned(), file);
        self.pending.push(NameChange::Rename { from: from.to_owned(), to: to.to_owned(), file });
        self.forget_if_unnamed(replaced);
        Ok(())
    }

    pub fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        let file = self.names.remove(name).ok_or(DiskError::NotFound)?;
        self.pending.push(NameChange::Unbind { name: name.to_owned() });
        self.forget_if_unnamed(Some(file));
        Ok(())
    }

    /// Flushes a directory: its names are on the medium.
    pub fn sync_dir(&mut self, directory: &str) {
        let is_inside = |change: &NameChange| change.directory() == directory;
        if self.faults.ignores_directory_flush || !self.pending.iter().any(is_inside) {
            return;
        }
        let (flushed, kept) = std::mem::take(&mut self.pending).into_iter().partition(is_inside);
        self.pending = kept;
        Vec::into_iter(flushed).for_each(|change| change.apply(&mut self.durable_names));
        self.forget_unnamed();
    }

    /// Whether a power loss could lose anything.
    pub fn is_dirty(&self) -> bool {
        let is_dirty = |file: &File| !file.dirty.is_empty() || !file.abandoned.is_empty();
        !self.pending.is_empty() || self.files.values().any(is_dirty)
    }

    /// All file names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(String::as_str)
    }

    /// Allocated bytes.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// Simulates a power loss: the medium stays, and a random part of the cache.
    pub fn lose_power(&mut self) {
        self.counts.power_losses += 1;
        let loss = Loss::draw(&mut self.loss_rng, &self.faults);
        let pending = std::mem::take(&mut self.pending);
        // With a journal, a prefix of the directory changes survives.
        let prefix = match loss {
            Loss::Everything => 0,
            Loss::Nothing => pending.len(),
            _ => self.loss_rng.below(pending.len() as u64 + 1) as usize,
        };
        let drops_at_random = self.faults.reorders_names && !matches!(loss, Loss::Everything | Loss::Nothing);
        for (index, change) in pending.into_iter().enumerate() {
            let is_kept = if drops_at_random { self.loss_rng.chance(0.5) } else { index < prefix };
            if is_kept {
                change.apply(&mut self.durable_names);
            } else {
                self.counts.names_lost += 1;
            }
        }
        self.names = self.durable_names.clone();
        for file in self.files.values_mut() {
            file.lose(&mut self.loss_rng, &loss, self.faults.torn, &mut self.counts);
        }
        self.forget_unnamed();
    }

    fn take_space(&mut self, bytes: u64) -> Result<(), DiskError> {
        if self.used_bytes + bytes > self.faults.capacity_bytes {
            self.counts.refused_for_space += 1;
            return Err(DiskError::NoSpace);
        }
        self.used_bytes += bytes;
        Ok(())
    }

    /// Drops a file that has lost a name, unless another name refers to it.
    fn forget_if_unnamed(&mut self, file: Option<u64>) {
        let Some(file) = file else { return };
        let may_be_kept = |change: &NameChange| change.file() == Some(file);
        let is_named = self.names.values().chain(self.durable_names.values()).any(|named| *named == file)
            || self.pending.iter().any(may_be_kept);
        if !is_named && let Some(removed) = self.files.remove(&file) {
            self.used_bytes -= removed.allocated;
        }
    }

    /// Drops files that no name refers to: neither in the cache, nor on the medium, nor in a change that may still be
    /// kept.
    fn forget_unnamed(&mut self) {
        let mut named: Vec<u64> = self.names.values().chain(self.durable_names.values()).copied().collect();
        named.extend(self.pending.iter().filter_map(NameChange::file));
        named.sort_unstable();
        let mut freed = 0;
        self.files.retain(|id, file| {
            let is_named = named.binary_search(id).is_ok();
            freed += if is_named { 0 } else { file.allocated };
            is_named
        });
        self.used_bytes -= freed;
    }
}

/// Which unsynced sectors a power loss keeps.
enum Loss {
    Everything,
    Nothing,
    /// All sectors after a random point are lost.
    Tail,
    Random,
    /// All sectors before a random point are lost.
    Head,
}

impl Loss {
    fn draw(rng: &mut Rng, faults: &DiskFaults) -> Loss {
        match rng.weighted(&faults.loss) {
            0 => Loss::Everything,
            1 => Loss::Nothing,
            2 => Loss::Tail,
            3 => Loss::Random,
            _ => Loss::Head,
        }
    }
}

impl File {
    fn write_page(&mut self, number: u32, within: usize, bytes: Bytes) {
        let before = self.pages.get(&number);
        if before.is_none() && is_zero(&bytes) {
            return;
        }
        let abandoned = self.abandoned.remove(&number);
        self.dirty.entry(number).or_insert_with(|| abandoned.unwrap_or_else(|| before.cloned()));
        if bytes.len() < PAGE {
            let page = self.pages.entry(number).or_insert_with(zero_page);
            edit(page, |page| page[within..within + bytes.len()].copy_from_slice(&bytes));
        } else if let Some(before) = self.pages.insert(number, bytes.clone())
            && before != bytes
        {
            self.overwritten.insert(number, before);
        }
    }

    /// Applies a failed flush that leaves the cache unchanged but clean, with only a part of it on the medium.
    fn abandon_dirty(&mut self, rng: &mut Rng, loss: &Loss, torn: f64, counts: &mut DiskCounts) {
        let mut medium = self.clone();
        medium.lose(rng, loss, torn, counts);
        for number in std::mem::take(&mut self.dirty).into_keys() {
            self.abandoned.insert(number, medium.pages.get(&number).cloned());
        }
    }

    /// Applies a power loss. What survives is then both on the medium and in the cache.
    fn lose(&mut self, rng: &mut Rng, loss: &Loss, torn: f64, counts: &mut DiskCounts) {
        for (number, medium) in std::mem::take(&mut self.abandoned) {
            match medium {
                Some(page) => self.pages.insert(number, page),
                None => self.pages.remove(&number),
            };
        }
        let dirty = std::mem::take(&mut self.dirty);
        let sectors = dirty.len() * (PAGE / SECTOR);
        let cut = rng.below(sectors as u64 + 1) as usize;
        let mut position = 0;
        for (number, durable) in dirty {
            let old = durable.unwrap_or_else(zero_page);
            let page = self.pages.get_mut(&number).expect("a dirty page is in the cache");
            for start in (0..PAGE).step_by(SECTOR) {
                let keeps = match loss {
                    Loss::Everything => false,
                    Loss::Nothing => true,
                    Loss::Tail => position < cut,
                    Loss::Head => position >= cut,
                    Loss::Random => rng.chance(0.5),
                };
                position += 1;
                let sector = start..start + SECTOR;
                if page[sector.clone()] == old[sector.clone()] {
                    continue;
                }
                if !matches!(loss, Loss::Nothing) && rng.chance(torn) {
                    counts.sectors_torn += 1;
                    let tear = start + rng.below(SECTOR as u64) as usize;
                    edit(page, |page| page[tear..sector.end].copy_from_slice(&old[tear..sector.end]));
                } else if !keeps {
                    counts.sectors_lost += 1;
                    edit(page, |page| page[sector.clone()].copy_from_slice(&old[sector]));
                }
            }
        }
        let kept_length = if rng.chance(0.5) { self.length } else { self.durable_length };
        self.cut(kept_length);
        self.durable_length = kept_length;
    }

    /// Makes the file `length` bytes long. The rest is cleared, so that it reads as zero if the file grows again.
    fn cut(&mut self, length: u64) {
        self.length = length;
        let (last, within) = ((length / PAGE as u64) as u32, length as usize % PAGE);
        self.pages.retain(|number, _| *number <= last);
        if let Some(page) = self.pages.get_mut(&last) {
            edit(page, |page| page[within..].fill(0));
        }
    }
}

#[cfg(test)]
mod tests;
