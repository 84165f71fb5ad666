//! The journal of a member of a lab, from which incidents are explained.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_api::clock::WallClock;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_incident::{Incident, Missing, Timeline, page, why};
use holdfast_member::config::ServerConfig;
use holdfast_member::journal::{self, JournalEntry, JournalWriter};
use holdfast_net::journal::{Journal, JournalOwner, JournalRequest};
use tokio::sync::mpsc;

use super::member::LabMember;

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

/// The page of `holdfastctl incident explain`, with the timelines of killed members too.
pub async fn incident_page(members: &[LabMember]) -> String {
    let mut timelines = Vec::new();
    let mut missing = Vec::new();
    for member in members {
        let request = TimelineRequest { expired_until_unix_ms: i64::MAX, ..TimelineRequest::default() };
        match member.journal.reader.request(|reply| JournalRequest::Timeline { request, reply }).await {
            Some(response) => timelines.push(Timeline::read(member.id.0, &response.entries, Some(0))),
            None => {
                missing.push(Missing::new(member.id.0, member.name().to_owned(), "has no journal".to_owned()))
            }
        }
    }
    let incident = Incident::new(WallClock::TRUE.unix_ms(), timelines, missing);
    page::write(&incident, &why::all(&incident, None), &[])
}
