//! mimalloc, except that a large table of zeros takes no memory until it is written.
//!
//! sled allocates 26 MiB of such tables, and hardly uses them. That is free in a new process. But after a start that
//! has read data, mimalloc takes used pages for them, and writes the zeros.

#![expect(unsafe_code, reason = "an allocator")]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

pub struct Allocator;

// SAFETY: each call is passed on, under the conditions that its caller has met.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: see above.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        let block = unsafe { MiMalloc.alloc_zeroed(layout) };
        #[cfg(target_os = "linux")]
        // SAFETY: the block was just filled with zeros, and nothing else refers to it.
        unsafe {
            return_pages_of_table(block, layout);
        }
        block
    }
}

/// Safety: the block is null, or the caller owns it and it has only zeros.
#[cfg(target_os = "linux")]
unsafe fn return_pages_of_table(block: *mut u8, layout: Layout) {
    use rustix::mm::{Advice, madvise};

    const TABLE_BYTES_MIN: usize = 512 << 10;
    const PAGE_BYTES_MIN: usize = 4 << 10;
    const PAGE_BYTES_MAX: usize = 64 << 10;

    // A buffer of bytes is about to be filled.
    if layout.size() < TABLE_BYTES_MIN || layout.align() == 1 || block.is_null() {
        return;
    }

    let offset = block.align_offset(PAGE_BYTES_MIN);
    let len = (layout.size() - offset) / PAGE_BYTES_MAX * PAGE_BYTES_MAX;
    // SAFETY: these are whole pages inside the block, which read as zeros again. If the kernel refuses, because they
    // are locked or larger, they only stay resident.
    unsafe { madvise(block.add(offset).cast(), len, Advice::LinuxDontNeed) }.ok();
}
