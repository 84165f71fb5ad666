//! The journal of a member of a lab, from which the console explains incidents.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_net::journal::{Journal, JournalOwner};
use tokio::sync::mpsc;

use crate::config::ServerConfig;
use crate::journal::{self, JournalEntry, JournalWriter};

/// It stays open while its member is down, because its database cannot be opened again at once in the same process.
#[derive(Default)]
pub struct LabJournal {
    pub reader: Journal,
    /// `None`: the member has no journal.
    queue: Option<mpsc::Sender<JournalEntry>>,
    slow: Duration,
}

impl LabJournal {
    /// `directory`: that of the journals of all members. Errors: the system cannot start a thread.
    pub fn open(config: &ServerConfig, directory: &Path) -> io::Result<LabJournal> {
        let name = &config.cluster.name;
        let client_urls = config.cluster.advertise_client_urls.iter().map(ToString::to_string).collect();
        let slow = config.monitoring.warning_unary_request_duration;
        let (writer, reader) =
            journal::start(&directory.join(name), slow, JournalOwner { name: name.clone(), client_urls })?;
        Ok(LabJournal { reader, queue: writer.queue(), slow })
    }

    /// The writer for one run of the member. Like a killed process, a killed member does not record its end.
    pub fn writer(&self, is_killed: Arc<AtomicBool>) -> JournalWriter {
        let Some(queue) = self.queue.clone() else { return JournalWriter::default() };
        let (sender, mut entries) = mpsc::channel(queue.max_capacity());
        tokio::spawn(async move {
            while let Some(entry) = entries.recv().await {
                if is_killed.load(Ordering::Relaxed) || queue.send(entry).await.is_err() {
                    return;
                }
            }
        });
        JournalWriter::new(sender, self.slow)
    }
}
