//! Files in bbolt's format. They are written once, from the first page to the last. When they are read, every field is
//! checked.
//!
//! Shape: pages of equal size, little endian. A page begins with 16 bytes: its id (u64), flags (u16), number of
//! elements (u16), number of overflow pages that follow and belong to it (u32).
//! The first two pages are metas, of which the one with the higher transaction is valid: magic (u32), version (u32),
//! page size (u32), flags (u32), root page (u64), sequence (u64), page of the freelist (u64), pages in the file (u64),
//! transaction (u64), FNV-1a of these fields (u64).
//! The others are leaves and branches, sorted by key. An element of a leaf: flags (u32), offset of the key from the
//! element (u32), key length (u32), value length (u32). An element of a branch: offset of the key (u32), key length
//! (u32), page (u64). Values that are flagged as buckets begin with a root page (u64) and a sequence (u64); root 0
//! means that a leaf follows inline.
//!
//! Source: go.etcd.io/bbolt v1.5.0 internal/common/{page,meta,inode,bucket}.go.

mod read;
mod write;

#[cfg(test)]
mod tests;

pub(crate) use read::last_transaction;
pub use read::{BoltError, BoltSource, Db, Item, stated_bytes};
pub use write::BoltWriter;

/// Page size of the files that `BoltWriter` writes.
const PAGE_BYTES: usize = 4096;
/// Length of a page's header.
const HEADER_BYTES: usize = 16;
/// Length of an element's fixed part, in leaves and branches.
const ELEMENT_BYTES: usize = 16;
/// Length of the root page and sequence at the start of a bucket's value.
const BUCKET_BYTES: usize = 16;
/// Length of a meta after its page header.
const META_BYTES: usize = 64;
/// Length of the part of a meta that its checksum covers.
const META_SUMMED_BYTES: usize = 56;

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
/// Marks a file without a freelist. Programs that open the file then find the free pages themselves.
const NO_FREELIST: u64 = u64::MAX;

/// The type of a page.
mod page_flag {
    pub const BRANCH: u16 = 0x01;
    pub const LEAF: u16 = 0x02;
    pub const META: u16 = 0x04;
}

/// Marks a value of a leaf as a bucket.
const BUCKET_FLAG: u32 = 0x01;

/// FNV-1a hash, 64 bits.
fn fnv(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_le_bytes(bytes[offset..offset + 2].try_into().expect("the slice has two bytes"))
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("the slice has four bytes"))
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("the slice has eight bytes"))
}
