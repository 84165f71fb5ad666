//! mimalloc, with a count of the memory that each thread holds.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use libmimalloc_sys::{mi_free, mi_malloc_aligned, mi_usable_size};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local!(static HELD_BYTES: Cell<isize> = const { Cell::new(0) });

struct Counting;

#[expect(unsafe_code, reason = "an allocator")]
// SAFETY: each call is passed on to mimalloc, and the count allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the alignment of a layout is a power of two, and a null pointer has the size 0.
        unsafe {
            let block = mi_malloc_aligned(layout.size(), layout.align());
            HELD_BYTES.set(HELD_BYTES.get() + mi_usable_size(block).cast_signed());
            block.cast()
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: `alloc` has returned the block.
        unsafe {
            HELD_BYTES.set(HELD_BYTES.get() - mi_usable_size(block.cast()).cast_signed());
            mi_free(block.cast());
        }
    }
}

pub fn held_bytes() -> f64 {
    HELD_BYTES.get() as f64
}
