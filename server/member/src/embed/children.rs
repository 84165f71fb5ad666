//! Waits for the child processes that still have copies of a member's files.
//!
//! A child has a copy of each open file and socket from its `fork` until its `exec`. So if another thread of the
//! program starts one while the member stops, the ports and the locks of the data directory outlast the member.

use std::io::{self, Read as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// A child that never calls `exec` delays a stop by this time.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A connection that children inherit together with the files that are opened after it, and close together with them.
pub struct Children {
    inherited: UnixStream,
    /// Its input ends when all copies of `inherited` are closed.
    watching: UnixStream,
}

impl Children {
    pub fn watch() -> io::Result<Children> {
        let (inherited, watching) = UnixStream::pair()?;
        watching.set_read_timeout(Some(WAIT_MAX))?;
        Ok(Children { inherited, watching })
    }

    /// The member must have closed its own files.
    pub fn wait_until_they_have_closed_files(mut self) {
        drop(self.inherited);

        if self.watching.read_to_end(&mut Vec::new()).is_err() {
            tracing::warn!("a child process of this program still has the member's ports and data directory");
        }
    }
}
