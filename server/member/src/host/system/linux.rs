//! The calls of Linux that other systems lack.

use std::fs::{self, File};
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::fs::{Advice, MemfdFlags, OFlags, SealFlags, fadvise, fcntl_add_seals, memfd_create};
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::net::{
    AddressFamily, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags, SocketType, sendmsg,
    socket_with,
};
use rustix::process::Signal;
use rustix::time::ClockId;

/// The flags of a file whose writes bypass the page cache and are durable when they return, if the system has them.
pub const DIRECT_WRITES: Option<OFlags> = Some(OFlags::DIRECT.union(OFlags::DSYNC));

/// The clock that measures the time since the machine started, including suspended time. It cannot be set.
pub const UPTIME: ClockId = ClockId::Boottime;

/// The directory with an entry for each open file of this process.
pub const OPEN_FILES: &str = "/proc/self/fd";

/// The signals that only this system has, and that the server ignores.
pub const IGNORED_SIGNALS: &[i32] = &[Signal::POWER.as_raw()];

/// Returns a text that stays the same as long as the readings of `UPTIME` can be compared, if the system has one.
pub fn uptime_origin() -> Option<String> {
    // Linux creates this id at each start of the machine.
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    // The differences between the clocks of a container and those of the machine. Kernels without this file have none.
    let offsets = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    Some(boot_id + &offsets)
}

/// Removes the flushed contents of a file from the page cache.
pub fn drop_from_cache(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Keeps the kernel from giving this process and its children memory in pages of 2 MiB.
pub fn disable_huge_pages() -> io::Result<()> {
    Ok(rustix::thread::disable_transparent_huge_pages(true)?)
}

/// Locks the memory of this process, each page from its first use on.
pub fn lock_memory() -> io::Result<()> {
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)?)
}

/// Creates a TCP socket that does not block, and that child processes do not inherit.
pub fn tcp_socket(family: AddressFamily) -> io::Result<OwnedFd> {
    Ok(socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?)
}

/// Returns the address of a Unix socket that has a name instead of a file.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Writes `bytes` to a sealed memory file, and sends its descriptor.
pub fn send_as_file(socket: &UnixDatagram, bytes: &[u8]) -> io::Result<()> {
    let flags = MemfdFlags::ALLOW_SEALING | MemfdFlags::CLOEXEC;
    let mut file = File::from(memfd_create("journal-entry", flags)?);
    file.write_all(bytes)?;
    fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL)?;
    let files = [file.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(socket, &[], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}
