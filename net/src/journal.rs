//! Queries to the member's journal, which records when each revision was current, slow requests, operators'
//! actions, and the member's timeline.

use std::sync::Arc;

use holdfast_api::clock::time_text;
use holdfast_api::proto::holdfast::v1::{Event, Gap, TimelineRequest, TimelineResponse};
use holdfast_core::internal::past::Unknown;
use tokio::sync::{mpsc, oneshot};

/// The revision of the member's state at a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    pub unix_ms: i64,
    pub revision: i64,
}

/// Why the revision at a time is unknown.
#[derive(Debug, thiserror::Error)]
pub enum UnknownMoment {
    #[error("the clock of this member shows {}, that of the client {}", time_text(*own_ms), time_text(*client_ms))]
    ClocksDiffer { own_ms: i64, client_ms: i64 },
    #[error("{}", text_of_unknown(*unix_ms, *why))]
    NotRecorded { unix_ms: i64, why: Unknown },
}

fn text_of_unknown(unix_ms: i64, why: Unknown) -> String {
    let time = time_text(unix_ms);
    match why {
        Unknown::Future => format!("{time} is in the future of this member's clock"),
        Unknown::Empty => "the journal of this member is empty".to_owned(),
        Unknown::BeforeFirst { first_ms } => {
            let first = time_text(first_ms);
            format!("the journal of this member does not go back to {time}: it begins at {first}")
        }
        Unknown::Between { from_ms, until_ms } => format!(
            "this member has not recorded its revision from {} to {}, or has lost its record of that time; \
             send the request to another member",
            time_text(from_ms),
            time_text(until_ms)
        ),
        Unknown::WrongClock => {
            format!(
                "the clock of this member was set around {time}, or was wrong then; send the request to another member"
            )
        }
    }
}

/// A query to the journal. Its response is sent once, unless the journal has ended.
#[derive(Debug)]
pub enum JournalRequest {
    /// Requests the last moment at or before `unix_ms`. `asked_ms`: the time on the caller's clock; 0: unknown.
    MomentAt { unix_ms: i64, asked_ms: i64, reply: oneshot::Sender<Result<Moment, UnknownMoment>> },
    /// Requests the events since a point in time, and which of them are missing.
    Events { since_unix_ms: i64, reply: oneshot::Sender<(Vec<Event>, Vec<Gap>)> },
    /// Requests the timeline. The response lacks its header and its clock readings.
    Timeline { request: TimelineRequest, reply: oneshot::Sender<TimelineResponse> },
}

/// The member that writes the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalOwner {
    pub name: String,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
}

/// Queries the journal of this member, if there is one. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    requests: Option<mpsc::Sender<JournalRequest>>,
    owner: Arc<JournalOwner>,
}

impl Journal {
    pub fn new(requests: mpsc::Sender<JournalRequest>, owner: JournalOwner) -> Journal {
        Journal { requests: Some(requests), owner: Arc::new(owner) }
    }

    pub fn owner(&self) -> &JournalOwner {
        &self.owner
    }

    /// Sends a query, and returns its response. `None`: there is no journal.
    pub async fn request<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> JournalRequest) -> Option<T> {
        let (reply, mut response) = oneshot::channel();
        let requests = self.requests.as_ref()?;
        requests.send(query(reply)).await.ok()?;
        // A query that enters the channel while the journal ends stays there, so its `reply` is never dropped.
        tokio::select! {
            biased;
            response = &mut response => response.ok(),
            () = requests.closed() => response.try_recv().ok(),
        }
    }
}
