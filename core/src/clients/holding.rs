//! What a connection holds, by kind. Each byte is in one field.

use std::ops::AddAssign;

use super::{HoldingKind, Need};
use crate::base::{Instant, StreamId, WaiterId};

/// For so long, HTTP/2 remembers a stream that it has reset.
const RECENT_NS: u64 = 5_000_000_000;

/// The memory of a connection, or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    pub socket_bytes: u64,
    /// What the transport keeps from the largest burst so far.
    pub table_bytes: u64,
    pub stream_bytes: u64,
    pub call_bytes: u64,
    pub backup_bytes: u64,
    pub request_bytes: u64,
    pub unsent_bytes: u64,
    /// What has arrived since the last response, and is not known to be a large request. The transport may still have
    /// it, or not. So it shows who to blame if the process grows, but takes nothing from the share.
    pub received_bytes: u64,
    pub in_node: InNode,
    pub stream_count: u64,
    pub renewal_count: u64,
    /// The open calls and streams, and the unsent frames.
    pub slot_count: u64,
}

/// What holds memory of the node for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryHolder {
    Response(WaiterId),
    Stream(StreamId),
}

/// What the node has last reported about a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InNode {
    pub watcher_count: u64,
    pub watcher_bytes: u64,
    /// Large responses and watch events that its client has not read.
    pub response_bytes: u64,
    /// Its reads and watchers that wait for their turn, or for memory.
    pub waiting_count: u64,
}

/// A sum that begins again every few seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recent {
    since: Instant,
    sum: u64,
}

impl Recent {
    pub fn add(&mut self, now: Instant, amount: u64) {
        self.sum = self.sum(now);
        if self.sum == 0 {
            self.since = now;
        }
        self.sum += amount;
    }

    pub fn subtract(&mut self, amount: u64) {
        self.sum = self.sum.saturating_sub(amount);
    }

    pub fn sum(&self, now: Instant) -> u64 {
        if now.since_ns(self.since) < RECENT_NS { self.sum } else { 0 }
    }
}

impl AddAssign for InNode {
    fn add_assign(&mut self, other: InNode) {
        self.watcher_count += other.watcher_count;
        self.watcher_bytes += other.watcher_bytes;
        self.response_bytes += other.response_bytes;
        self.waiting_count += other.waiting_count;
    }
}

impl Holding {
    pub fn bytes(&self) -> u64 {
        self.port_bytes() + self.received_bytes + self.in_node.watcher_bytes + self.in_node.response_bytes
    }

    pub(super) fn port_bytes(&self) -> u64 {
        self.connection_bytes() + self.buffer_bytes() + self.request_bytes
    }

    /// What stays until the client ends it.
    pub fn connection_bytes(&self) -> u64 {
        self.socket_bytes + self.table_bytes + self.stream_bytes
    }

    /// What ends with a response, apart from large requests.
    pub fn buffer_bytes(&self) -> u64 {
        self.call_bytes + self.backup_bytes + self.unsent_bytes
    }

    /// What a client frees by reading.
    pub(super) fn passing_bytes(&self) -> u64 {
        self.buffer_bytes() + self.request_bytes + self.in_node.response_bytes
    }

    pub(super) fn add(&mut self, need: Need) {
        self.count(need, u64::strict_add);
        match need.kind {
            HoldingKind::Request { .. } => {
                self.received_bytes = self.received_bytes.saturating_sub(need.bytes)
            }
            HoldingKind::Unsent => self.received_bytes = 0,
            _ => {}
        }
    }

    pub(super) fn remove(&mut self, need: Need) {
        self.count(need, u64::strict_sub);
        if need.kind == HoldingKind::Call {
            self.received_bytes = 0;
        }
    }

    fn count(&mut self, Need { kind, bytes }: Need, change: impl Fn(u64, u64) -> u64) {
        let field = match kind {
            HoldingKind::Stream | HoldingKind::RenewalStream => &mut self.stream_bytes,
            HoldingKind::Call => &mut self.call_bytes,
            HoldingKind::Backup => &mut self.backup_bytes,
            HoldingKind::Request { .. } => &mut self.request_bytes,
            HoldingKind::Unsent => &mut self.unsent_bytes,
            HoldingKind::Turn(_) => unreachable!("a turn is no memory"),
        };
        *field = change(*field, bytes);

        if matches!(kind, HoldingKind::Stream | HoldingKind::RenewalStream) {
            self.stream_count = change(self.stream_count, 1);
        }
        if kind == HoldingKind::RenewalStream {
            self.renewal_count = change(self.renewal_count, 1);
        }
        if !matches!(kind, HoldingKind::Request { .. }) {
            self.slot_count = change(self.slot_count, 1);
        }
    }
}
