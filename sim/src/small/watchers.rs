//! The clients of a small world that watch a prefix, each on a stream of its own, and read at their own pace.

use holdfast_core::Input;
use holdfast_core::base::{StreamId, WatchId};
use holdfast_core::boundary::{StreamOp, UNREAD_NS, WatchCreate, WatchEvent, WatchResponse};

use super::calls::{NEVER, bytes, end_of};
use super::cluster::{Cluster, Due};
use super::{Outcome, ms, require};

/// The watcher whose events a client follows. Further ones on its stream are leaked.
const FOLLOWED: WatchId = WatchId(1);

pub struct Watcher {
    pub member: usize,
    pub prefix: String,
    pub first_revision: i64,
    /// How long the client takes to read a response.
    pub reading_ns: u64,
    /// With the time at which each was delivered.
    pub events: Vec<(u64, WatchEvent)>,
    pub state: WatcherState,
    /// How many of the leaked watchers were created, and how many refused.
    pub leaked_count: u64,
    pub refused_count: u64,
    pub unread_bytes: u64,
    /// When the client has last read, or has had nothing to read.
    read_at_ns: u64,
    /// When it will have read all that it has received.
    done_at_ns: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatcherState {
    Open,
    /// The member has refused or canceled the watcher. Its stream is still open.
    Canceled,
    Closed,
}

impl Watcher {
    pub(super) fn on_disconnected(&mut self) {
        self.state = WatcherState::Closed;
        self.unread_bytes = 0;
    }
}

impl Cluster {
    /// Watches the changes after all that clients know of. Returns the number of the watcher.
    pub fn watch(&mut self, m: usize, prefix: &str, reading_ns: u64) -> usize {
        let number = self.watchers.len();
        let first_revision = self.calls.revision + 1;
        self.watchers.push(Watcher {
            member: m,
            prefix: prefix.to_owned(),
            first_revision,
            reading_ns,
            events: Vec::new(),
            state: WatcherState::Open,
            leaked_count: 0,
            refused_count: 0,
            unread_bytes: 0,
            read_at_ns: self.now_ns,
            done_at_ns: 0,
        });

        let create = WatchCreate {
            key: bytes(prefix),
            range_end: end_of(prefix),
            start_revision: first_revision,
            watch_id: FOLLOWED,
            prev_kv: self.rng.chance(0.3),
            ..WatchCreate::default()
        };
        self.send_on_stream(number, StreamOp::Create(create));
        number
    }

    /// Adds a watcher to a stream, for a key that never changes.
    pub fn leak_watcher(&mut self, number: usize) {
        let key = bytes(&format!("unused/{}", self.rng.next()));
        self.send_on_stream(number, StreamOp::Create(WatchCreate { key, ..WatchCreate::default() }));
    }

    pub fn close_watcher(&mut self, number: usize) {
        self.trace(|| format!("the stream of watcher {number} is closed"));
        self.send_on_stream(number, StreamOp::Close);
        self.watchers[number].on_disconnected();
    }

    fn send_on_stream(&mut self, number: usize, op: StreamOp) {
        let Watcher { member, state, .. } = self.watchers[number];
        if state != WatcherState::Closed {
            self.driver(member).accept(Input::Stream { stream: StreamId(number as u64), op });
        }
    }

    pub(super) fn on_watch_response(&mut self, stream: StreamId, response: &WatchResponse) -> Outcome {
        let number = stream.0 as usize;
        if response.canceled {
            self.trace(|| format!("watcher {number} receives {response:?}"));
        }

        let watcher = &mut self.watchers[number];
        match (response.created, response.canceled) {
            _ if watcher.state == WatcherState::Closed => return Ok(()),
            (true, true) => watcher.refused_count += 1,
            (true, false) => watcher.leaked_count += u64::from(response.watch_id != FOLLOWED),
            (false, true) => watcher.state = WatcherState::Canceled,
            (false, false) => {}
        }
        if watcher.refused_count > 0 && watcher.leaked_count == 0 {
            watcher.state = WatcherState::Canceled;
        }
        if response.events.is_empty() {
            return Ok(());
        }

        watcher.events.extend(response.events.iter().map(|event| (self.now_ns, event.clone())));
        if watcher.unread_bytes == 0 {
            watcher.read_at_ns = self.now_ns;
        }
        let earlier_bytes = watcher.unread_bytes;
        watcher.unread_bytes += response.credit_bytes();

        if watcher.reading_ns != NEVER {
            watcher.done_at_ns = watcher.done_at_ns.max(self.now_ns) + watcher.reading_ns;
            let after_ns = watcher.done_at_ns - self.now_ns;
            self.add_to_agenda(after_ns, Due::EventsRead { watcher: number, bytes: response.credit_bytes() });
        }
        self.check_event_budget(number, earlier_bytes)
    }

    pub(super) fn return_credit(&mut self, number: usize, bytes: u64) {
        let watcher = &mut self.watchers[number];
        watcher.unread_bytes = watcher.unread_bytes.saturating_sub(bytes);
        watcher.read_at_ns = self.now_ns;
        self.send_on_stream(number, StreamOp::Credit { bytes });
    }

    pub(super) fn on_unread_stream(&mut self, m: usize, stream: StreamId) -> Outcome {
        let number = stream.0 as usize;
        let Watcher { state, unread_bytes, read_at_ns, .. } = self.watchers[number];
        let unread_ns = self.now_ns - read_at_ns;
        require!(
            "refusal",
            "small-stream-had-its-time",
            state == WatcherState::Closed || (unread_bytes > 0 && unread_ns >= UNREAD_NS),
            "m{m} gives up watcher {number} with {unread_bytes} unread bytes after {}, but it has {}",
            ms(unread_ns),
            ms(UNREAD_NS)
        );

        self.close_watcher(number);
        Ok(())
    }
}
