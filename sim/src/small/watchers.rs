//! The clients of a small world that watch a prefix, each on a stream of its own, and read at their own pace.

use holdfast_core::Credentials;
use holdfast_core::base::{StreamId, WatchId};
use holdfast_core::boundary::{StreamOp, WatchCreate, WatchEvent, WatchResponse};

use super::calls::{NEVER, bytes, end_of};
use super::cluster::Cluster;
use crate::world::World;

/// The watcher whose events a client follows. Further ones on its stream are leaked.
const FOLLOWED: WatchId = WatchId(1);

/// Its number is also that of its slot and its stream in the world.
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatcherState {
    Open,
    /// The member has refused or canceled the watcher. Its stream is still open.
    Canceled,
    Closed,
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
        });

        let create = WatchCreate {
            key: bytes(prefix),
            range_end: end_of(prefix),
            start_revision: first_revision,
            watch_id: FOLLOWED,
            prev_kv: self.rng.chance(0.3),
            ..WatchCreate::default()
        };
        let World { env, machines, clients, .. } = &mut self.world;
        let first = (Credentials::None, StreamOp::Create(create));
        clients.open_scripted(env, machines, None, m, first, reading_ns != NEVER).expect("the member runs");
        clients.slots[number].reading_ns = Some(reading_ns);
        number
    }

    /// Adds a watcher to a stream, for a key that never changes.
    pub fn leak_watcher(&mut self, number: usize) {
        let key = bytes(&format!("unused/{}", self.rng.next()));
        self.send_on_stream(number, StreamOp::Create(WatchCreate { key, ..WatchCreate::default() }));
    }

    pub fn close_watcher(&mut self, number: usize) {
        self.send_on_stream(number, StreamOp::Close);
        self.watchers[number].state = WatcherState::Closed;
    }

    /// Follows the world, which closes the streams of an ended process, and those that a member gives up.
    pub(super) fn note_closed_streams(&mut self) {
        for (watcher, slot) in self.watchers.iter_mut().zip(&self.world.clients.slots) {
            if !slot.is_open() {
                watcher.state = WatcherState::Closed;
            }
        }
    }

    fn send_on_stream(&mut self, number: usize, op: StreamOp) {
        let World { env, machines, clients, .. } = &mut self.world;
        if clients.slots[number].is_open() {
            clients.send_op(env, machines, number as u32, op);
        }
    }

    pub(super) fn on_watch_response(&mut self, stream: StreamId, response: &WatchResponse) {
        let now_ns = self.now_ns();
        let watcher = &mut self.watchers[stream.0 as usize];
        match (response.created, response.canceled) {
            _ if watcher.state == WatcherState::Closed => return,
            (true, true) => watcher.refused_count += 1,
            (true, false) => watcher.leaked_count += u64::from(response.watch_id != FOLLOWED),
            (false, true) => watcher.state = WatcherState::Canceled,
            (false, false) => {}
        }
        if watcher.refused_count > 0 && watcher.leaked_count == 0 {
            watcher.state = WatcherState::Canceled;
        }
        watcher.events.extend(response.events.iter().map(|event| (now_ns, event.clone())));
    }
}
