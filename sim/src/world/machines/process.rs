//! A process on a machine, and its clock.

use std::collections::BTreeMap;

use holdfast_core::Node;
use holdfast_core::base::{Instant, MemberId};
use holdfast_core::boundary::{Effects, Input};
use holdfast_core::internal::cluster_version::ClusterVersion;

use super::inbox::Inbox;
use super::responses::RenewalStream;
use super::storage::Storage;
use crate::world::connections::Connections;

/// A running process: a node, and what the server has around it.
pub struct Process {
    pub node: Node,
    pub release: ClusterVersion,
    /// Index into `History::runs`.
    pub run: usize,
    /// Whether a server would accept clients.
    pub is_serving: bool,
    pub clock: ProcessClock,
    /// Whether its clock stands still. The lost time is subtracted when that ends.
    pub is_suspended: bool,
    pub inbox: Inbox,
    pub storage: Storage,
    pub renewals: RenewalStream,
    /// Password hashes and checks, in progress or finished.
    pub passwords: Vec<Option<Input>>,
    /// The members that the node has announced, with their peer URLs.
    pub connected: BTreeMap<MemberId, Vec<String>>,
    /// Members to which it must not keep a connection, and since when.
    pub disconnected: Vec<(MemberId, u64)>,
    /// Its last exchange of introductions with each run of another process.
    pub meetings: BTreeMap<usize, Meeting>,
    pub connections: Connections,
    /// The period in which it has last received rules for prefixes.
    rules_period: Option<u64>,
    pub effects: Effects,
}

#[derive(Clone, Copy)]
pub struct Meeting {
    pub at_ns: u64,
    pub is_accepted: bool,
}

impl Process {
    /// Passes other rules in each period, so that groups are counted during all other work. All of them limit `leak/`
    /// alike, and never refuse the keys of the workload. Returns whether it has.
    pub fn change_quota_rules(&mut self, now_ns: u64, quota_bytes: u64) -> bool {
        const PERIOD_NS: u64 = 1_700_000_000;
        /// Open writes to these prefixes must not count for `leak/`.
        const ROOMY_RULES: &str = "c 1000000000\nd 1000000000\ne 1000000000\n";

        let period = now_ns / PERIOD_NS;
        let is_due = self.rules_period.replace(period) != Some(period);
        if is_due {
            let rules = ["*/ 1 warn\na 1 warn\nleak/", "/*/ 1 warn\nb 1 warn\nlea*/"][period as usize % 2];
            let rules = format!("{ROOMY_RULES}{rules} {quota_bytes}").parse().expect("they are valid");
            self.inbox.news.push(Input::PrefixQuotas(std::sync::Arc::new(rules)));
        }
        is_due
    }

    pub fn new(
        node: Node,
        release: ClusterVersion,
        run: usize,
        clock: ProcessClock,
        storage: Storage,
    ) -> Process {
        Process {
            node,
            release,
            run,
            is_serving: false,
            clock,
            is_suspended: false,
            inbox: Inbox::default(),
            storage,
            renewals: RenewalStream::default(),
            passwords: Vec::new(),
            connected: BTreeMap::new(),
            disconnected: Vec::new(),
            meetings: BTreeMap::new(),
            connections: Connections::default(),
            rules_period: None,
            effects: Effects::default(),
        }
    }

    pub fn connect(&mut self, member: MemberId, peer_urls: Vec<String>) {
        self.connected.insert(member, peer_urls);
        self.disconnected.retain(|(known, _)| *known != member);
    }

    pub fn disconnect(&mut self, member: MemberId, now_ns: u64) {
        self.connected.remove(&member);
        self.connections.close(member);
        self.disconnected.push((member, now_ns));
    }

    /// Whether it has closed its connection to a member.
    pub fn has_disconnected(&self, member: MemberId) -> bool {
        self.disconnected.iter().any(|(closed, _)| *closed == member)
    }
}

/// The clock of a process. It shows `offset` at the true time `started_ns`.
pub struct ProcessClock {
    started_ns: u64,
    offset: Instant,
    pub rate: f64,
}

impl ProcessClock {
    pub fn new(started_ns: u64, offset: Instant, rate: f64) -> ProcessClock {
        ProcessClock { started_ns, offset, rate }
    }

    /// What it shows at this true time.
    pub fn at(&self, now_ns: u64) -> Instant {
        Instant(self.offset.0 + ((now_ns - self.started_ns) as f64 * self.rate) as u64)
    }

    /// The earliest true time at which it shows `instant`.
    pub fn when(&self, instant: Instant) -> u64 {
        self.started_ns + (instant.since_ns(self.offset) as f64 / self.rate).ceil() as u64
    }

    /// From now on, it runs at another rate.
    pub fn set_rate(&mut self, now_ns: u64, rate: f64) {
        *self = ProcessClock::new(now_ns, self.at(now_ns), rate);
    }

    /// It has stood still for this long.
    pub fn stand_still(&mut self, lost_ns: u64) {
        self.started_ns += lost_ns;
    }
}
