//! Huge pages, which this program does not use.

/// Keeps the kernel from giving this process and its children memory in pages of 2 MiB. mimalloc asks for them, but an
/// idle server writes to a small part of each, and occupied 73 MB instead of 26 MB. With 1M keys, they cost 12 % more
/// memory and saved no measurable processor time.
pub fn disable() {
    // If the kernel cannot do this, the process only takes more memory.
    super::system::disable_huge_pages().ok();
}
