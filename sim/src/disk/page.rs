//! The pages of the simulated disk.

use bytes::{Bytes, BytesMut};

/// Unit of the cache, in bytes.
pub const PAGE: usize = 4096;

/// `PAGE` bytes, shared by the cache, the medium, flushes, and the write that has brought them.
pub type Page = Bytes;

pub fn zero_page() -> Page {
    Bytes::from_static(&[0; PAGE])
}

/// Changes a page. If it is shared, it is copied first.
pub fn edit(page: &mut Page, change: impl FnOnce(&mut [u8])) {
    let mut bytes = BytesMut::from(std::mem::take(page));
    change(&mut bytes);
    *page = bytes.freeze();
}

/// Whether two pages are equal. It does not read a page that both share.
pub fn is_same(a: Option<&Page>, b: Option<&Page>) -> bool {
    a.map(|page| page.as_ptr()) == b.map(|page| page.as_ptr()) || a == b
}
