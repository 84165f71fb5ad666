//! Sends log lines to systemd's journal, one datagram per line.
//!
//! Source: systemd.io/JOURNAL_NATIVE_PROTOCOL; etcd 3.7.4 client/pkg/logutil/zap_journal.go.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use rustix::io::Errno;

use crate::host::system;

const SOCKET: &str = "/run/systemd/journal/socket";

/// A connection to the journal.
pub struct SystemdJournal {
    socket: UnixDatagram,
    /// Name of the program, by which `journalctl -t` finds the lines.
    identifier: String,
}

impl SystemdJournal {
    /// Connects to the journal.
    /// Errors: this machine has no systemd journal.
    pub fn open() -> io::Result<SystemdJournal> {
        SystemdJournal::at(Path::new(SOCKET))
    }

    fn at(path: &Path) -> io::Result<SystemdJournal> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        let program = std::env::args_os().next().unwrap_or_default();
        let identifier = Path::new(&program).file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(SystemdJournal { socket, identifier })
    }

    /// Sends one line. If that fails, the line is written to standard error.
    pub fn write_line(&self, line: &[u8]) -> io::Result<()> {
        let text = line.strip_suffix(b"\n").unwrap_or(line);
        let identifier = &self.identifier;
        let priority = priority(text);
        let mut entry =
            format!("SYSLOG_IDENTIFIER={identifier}\nPRIORITY={priority}\nMESSAGE\n").into_bytes();
        // The text may contain line breaks, because its length precedes it.
        entry.extend((text.len() as u64).to_le_bytes());
        entry.extend(text);
        entry.push(b'\n');
        let sent = match self.socket.send(&entry) {
            // The journal also accepts an entry in a file.
            Err(error) if is_too_long(&error) => system::send_as_file(&self.socket, &entry),
            sent => sent.map(drop),
        };
        sent.or_else(|_| io::stderr().write_all(line))
    }
}

/// Whether a datagram was rejected because of its length.
fn is_too_long(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(errno, Some(Errno::MSGSIZE | Errno::NOBUFS))
}

/// The syslog priority of a line, from its level. Accepts both log formats.
fn priority(line: &[u8]) -> u8 {
    let line = String::from_utf8_lossy(line);
    let level = match line.strip_prefix("{\"level\":\"") {
        Some(rest) => rest.split('"').next(),
        None => line.split('\t').nth(1),
    };
    match level {
        Some("debug") => 7,
        Some("warn") => 4,
        Some("error") => 3,
        Some("fatal") => 2,
        _ => 6,
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::fs::File;
    use std::mem::MaybeUninit;
    use std::os::unix::fs::FileExt;

    use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

    use super::*;

    #[test]
    fn entry_has_the_priority_of_its_line() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("socket");
        let receiver = UnixDatagram::bind(&path).expect("the directory is writable");
        let journal = SystemdJournal::at(&path).expect("the socket is open");
        let mut entry = [0; 200];
        for (line, priority) in [
            ("{\"level\":\"warn\",\"msg\":\"a\"}\n", 4),
            ("2026-07-23T12:00:00.500000Z\terror\tlogs.rs:1\ttwo\nlines\n", 3),
        ] {
            journal.write_line(line.as_bytes()).expect("the socket is open");
            let length = receiver.recv(&mut entry).expect("an entry was sent");
            let text = line.strip_suffix('\n').expect("the line ends with a line break");
            let head = format!("SYSLOG_IDENTIFIER={}\nPRIORITY={priority}\nMESSAGE\n", journal.identifier);
            let expected = [head.as_bytes(), &(text.len() as u64).to_le_bytes(), line.as_bytes()].concat();
            assert_eq!(&entry[..length], expected);
        }
        assert!(SystemdJournal::at(&directory.path().join("none")).is_err());
    }

    #[test]
    fn long_line_is_sent_as_a_file() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("socket");
        let receiver = UnixDatagram::bind(&path).expect("the directory is writable");
        let journal = SystemdJournal::at(&path).expect("the socket is open");
        let line = format!("{{\"level\":\"info\",\"msg\":\"{}\"}}\n", "x".repeat(8 << 20));
        journal.write_line(line.as_bytes()).expect("the entry is sent as a file");
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received =
            recvmsg(&receiver, &mut [], &mut control, RecvFlags::empty()).expect("a message was sent");
        assert_eq!(received.bytes, 0, "the protocol allows no data next to the descriptor");
        let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() else {
            panic!("the message contains no descriptor")
        };
        let file = File::from(files.next().expect("the message contains a descriptor"));
        let mut entry = vec![0; file.metadata().expect("the file is open").len() as usize];
        file.read_exact_at(&mut entry, 0).expect("the file contains the whole entry");
        assert!(entry.ends_with(line.as_bytes()));
    }
}
