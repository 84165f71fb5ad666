//! What other systems do in place of the calls of Linux. `linux.rs` describes each item.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::fs::OFlags;
use rustix::io::{FdFlags, fcntl_setfd, ioctl_fionbio};
use rustix::net::{AddressFamily, SocketType, socket};
use rustix::time::ClockId;

/// On macOS, neither `O_DSYNC` nor `fsync` empties the cache of the drive. Only `F_FULLFSYNC` does, which the standard
/// library uses for `sync_data` and `sync_all`.
pub const DIRECT_WRITES: Option<OFlags> = None;

/// On macOS, this clock includes suspended time.
pub const UPTIME: ClockId = ClockId::Monotonic;

pub const OPEN_FILES: &str = "/dev/fd";

pub const IGNORED_SIGNALS: &[i32] = &[];

pub fn uptime_origin() -> Option<String> {
    None
}

/// The contents stay in the cache, which only costs time.
pub fn drop_from_cache(_: &File) -> io::Result<()> {
    Ok(())
}

pub fn disable_huge_pages() -> io::Result<()> {
    Err(needs_linux())
}

/// macOS declares `mlockall`, but does not implement it.
pub fn lock_memory() -> io::Result<()> {
    Err(needs_linux())
}

/// The flags are set in separate calls, as the standard library does on macOS.
pub fn tcp_socket(family: AddressFamily) -> io::Result<OwnedFd> {
    let socket = socket(family, SocketType::STREAM, None)?;
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    ioctl_fionbio(&socket, true)?;
    Ok(socket)
}

pub fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
    Err(needs_linux())
}

pub fn send_as_file(_: &UnixDatagram, _: &[u8]) -> io::Result<()> {
    Err(needs_linux())
}

fn needs_linux() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this is supported only on Linux")
}
