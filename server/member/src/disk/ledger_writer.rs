//! The worker that writes the ledger, and that looks for an operator's consent while the ledger has a doubt.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::Input;
use holdfast_core::storage::ledger::{self, Ledger};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use super::Disk;
use crate::event::WorkerEvent;

/// The file that `holdfastutl accept-loss` writes in the member directory. It has the id of a doubt in 8 bytes, little
/// endian, so it means nothing for a later one.
pub const CONSENT_FILE: &str = "accepted-loss";

/// Time between two searches for that file, and between two attempts to write the ledger.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct LedgerWriter<D> {
    disk: D,
    queue: mpsc::UnboundedReceiver<Bytes>,
    events: mpsc::UnboundedSender<WorkerEvent>,
    /// The contents of the file.
    stored: Option<Bytes>,
}

impl<D: Disk> LedgerWriter<D> {
    /// `stored`: the result of `read_ledger`. Also returns the queue for the next contents.
    pub fn new(
        disk: D,
        stored: Option<Bytes>,
        events: mpsc::UnboundedSender<WorkerEvent>,
    ) -> (Self, mpsc::UnboundedSender<Bytes>) {
        let (sender, queue) = mpsc::unbounded_channel();
        (LedgerWriter { disk, queue, events, stored }, sender)
    }

    /// Runs until the core loop ends.
    pub async fn run(mut self) {
        loop {
            let has_doubt = self.has_doubt();
            let input = tokio::select! {
                biased;
                contents = self.queue.recv() => match contents {
                    Some(contents) => self.store(contents).await,
                    None => return,
                },
                () = sleep(PAUSE), if has_doubt => read_consent(&self.disk).map(Input::LossAccepted),
            };
            if input.is_some_and(|input| self.events.send(WorkerEvent::Input(input)).is_err()) {
                return;
            }
        }
    }

    fn has_doubt(&self) -> bool {
        self.stored
            .clone()
            .and_then(|stored| Ledger::decode(stored).ok())
            .is_some_and(|ledger| ledger.doubt().is_some())
    }

    /// `None`: the core loop has ended before the disk has accepted the file.
    async fn store(&mut self, contents: Bytes) -> Option<Input> {
        let mut has_warned = false;
        while let Err(error) = self.write(&contents).await {
            if self.events.is_closed() {
                return None;
            }
            if !std::mem::replace(&mut has_warned, true) {
                warn!(%error, "cannot write member/ledger; will retry");
            }
            sleep(PAUSE).await;
        }

        self.stored = Some(contents);
        Some(Input::LedgerStored)
    }

    async fn write(&mut self, contents: &Bytes) -> io::Result<()> {
        for op in ledger::plan(contents.clone()) {
            self.disk.perform(&op).await?;
        }
        Ok(())
    }
}

/// The contents of the ledger, if there is one. A file that cannot be read counts as damaged.
pub fn read_ledger(disk: &impl Disk) -> Option<Bytes> {
    match ledger::read(|offset, len| disk.read(ledger::FILE, offset, len)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read.unwrap_or_default()),
    }
}

/// The id of the doubt that an operator has given up last.
pub fn read_consent(disk: &impl Disk) -> Option<u64> {
    let bytes = disk.read(CONSENT_FILE, 0, size_of::<u64>() as u64).ok()?;
    Some(u64::from_le_bytes(*bytes.first_chunk()?))
}
