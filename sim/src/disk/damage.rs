//! Damage to stored bytes: bits that flip, and writes that the disk reported as done and then lost or misplaced.

use holdfast_scenarios::Damage;

use super::{File, PAGE, Page, SimDisk, edit, zero_page};

impl SimDisk {
    /// Damages both the medium and the cache at `offset`. False if that changes nothing: no byte is stored there, or
    /// the last write of the block is only in the cache.
    pub fn damage(&mut self, name: &str, offset: u64, damage: Damage) -> bool {
        let Some(id) = self.names.get(name) else { return false };
        let file = self.files.get_mut(id).expect("names lead to files");
        if offset >= file.length.min(file.durable_length) {
            return false;
        }
        let is_changed = match damage {
            Damage::Bit(bit) => {
                file.flip_bit(offset, bit);
                true
            }
            Damage::LostWrite => file.lose_write(page_at(offset)).is_some(),
            Damage::MisplacedWrite { to } => file.misplace_write(page_at(offset), page_at(to)),
        };
        self.counts.damaged += u64::from(is_changed);
        is_changed
    }
}

fn page_at(offset: u64) -> u32 {
    (offset / PAGE as u64) as u32
}

impl File {
    fn flip_bit(&mut self, offset: u64, bit: u8) {
        let (number, within) = (page_at(offset), offset as usize % PAGE);
        let page = self.pages.entry(number).or_insert_with(zero_page);
        edit(page, |page| page[within] ^= 1 << bit);
        if let Some(durable) = self.dirty.get_mut(&number).or_else(|| self.abandoned.get_mut(&number)) {
            edit(durable.get_or_insert_with(zero_page), |page| page[within] ^= 1 << bit);
        }
    }

    /// Restores the content of a page before its last write, and returns what that write stored. `None`: there was
    /// none, or it is not flushed yet.
    fn lose_write(&mut self, number: u32) -> Option<Page> {
        if self.dirty.contains_key(&number) || self.abandoned.contains_key(&number) {
            return None;
        }
        match self.overwritten.remove(&number) {
            Some(before) => self.pages.insert(number, before),
            None => self.pages.remove(&number),
        }
    }

    fn misplace_write(&mut self, from: u32, to: u32) -> bool {
        if from == to || self.dirty.contains_key(&to) || self.abandoned.contains_key(&to) {
            return false;
        }
        let Some(written) = self.lose_write(from) else { return false };
        self.pages.insert(to, written);
        true
    }
}
