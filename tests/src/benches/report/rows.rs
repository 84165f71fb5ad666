//! What the page of figures shows, and the goals.

use std::fmt;

/// A part of the page.
pub struct Section {
    /// Part of the name of its plot.
    pub name: &'static str,
    pub title: &'static str,
    pub rows: &'static [Row],
}

/// A line of a table.
pub struct Row {
    pub bench: &'static str,
    pub figure: &'static str,
    pub label: &'static str,
    pub goal: Goal,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Goal {
    None,
    /// At most this value, in the unit of the figure.
    AtMost(f64),
    /// At least this value.
    AtLeast(f64),
    /// At most this share of etcd's figure.
    ShareAtMost(f64),
    /// At least this many times etcd's figure.
    TimesAtLeast(f64),
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::None => Ok(()),
            Goal::AtMost(value) | Goal::AtLeast(value) => write!(f, "{value}"),
            Goal::ShareAtMost(ratio) | Goal::TimesAtLeast(ratio) => write!(f, "{ratio}x"),
        }
    }
}

impl Row {
    /// Whether a higher figure is better: a number of calls per second or for each flush, or a remaining rate.
    pub fn is_higher_better(&self) -> bool {
        self.figure.contains("/s")
            || ["puts a durable write", "share of the rate alone"].contains(&self.figure)
    }
}

const fn row(bench: &'static str, figure: &'static str, label: &'static str, goal: Goal) -> Row {
    Row { bench, figure, label, goal }
}

/// Describes the machine on which the stored results were measured: change it with them.
pub const INTRODUCTION: &str = "# Figures

`cargo bench-all --write` measures Holdfast and etcd 3.7.4 alternately, and writes this page; `cargo bench-all --write put get` renews two of the
benchmarks. [Where the time goes](costs.md) explains the main ones.

The machine is a VM with 2 cores, 24 GiB and ext4, and the clients use the same cores. Milliseconds depend on the disk and on other load, so compare
ratios and CPU time. The figures are medians of all runs, whose values are in [figures.tsv](figures.tsv). In brackets are the lowest and the highest
ratio of two runs that followed each other; without brackets, there was a single run.

**Bold** goals are missed. A limit is the figure of a server that only returns constant responses and, for a write, flushes a block. In the plots, a bar
is the span of the ratios, and a dashed line the goal.
";

pub const SECTIONS: &[Section] = &[
    Section {
        name: "requests",
        title: "Requests",
        rows: &[
            row("clients", "1 client: p50 ms", "write, 1 client: median, ms", Goal::ShareAtMost(0.7)),
            row("put", "calls/s", "writes a second, 64 clients", Goal::TimesAtLeast(3.0)),
            row("put", "server CPU us/call", "– CPU for each, µs", Goal::ShareAtMost(0.24)),
            row("put", "puts a durable write", "– writes in one flush", Goal::None),
            row(
                "clients",
                "1,000 clients: puts/s",
                "writes a second, 1,000 clients",
                Goal::TimesAtLeast(3.0),
            ),
            row("clients", "1,000 clients: CPU us/put", "– CPU for each, µs", Goal::ShareAtMost(0.24)),
            row(
                "core",
                "puts/s",
                "writes a second of the core alone, without network and disk",
                Goal::AtLeast(500_000.0),
            ),
            row("get", "calls/s", "reads a second, 64 clients, 10 connections", Goal::TimesAtLeast(3.0)),
            row("get", "server CPU us/call", "– CPU for each, µs", Goal::ShareAtMost(0.27)),
            row("connection", "gets/s", "reads a second, 64 clients, 1 connection", Goal::TimesAtLeast(2.0)),
            row("connection", "CPU us/get", "– CPU for each, µs", Goal::ShareAtMost(0.27)),
            row("range", "1,000 keys: calls/s", "reads of 1,000 keys a second", Goal::TimesAtLeast(3.0)),
            row("range", "1,000 keys: CPU us/call", "– CPU for each, µs", Goal::ShareAtMost(0.12)),
            row("range", "page of all: calls/s", "– as a page of 1M keys, with their count", Goal::None),
            row("large", "server CPU ms/read", "CPU for a read of 5 MB, ms", Goal::None),
            row(
                "large",
                "put to event p99 ms",
                "– write to event on that connection, p99, ms",
                Goal::AtMost(150.0),
            ),
            row("others", "CPU us/txn", "CPU for a transaction, µs", Goal::ShareAtMost(0.22)),
            row("others", "CPU us/lease grant", "CPU for a new lease, µs", Goal::ShareAtMost(0.22)),
            row("others", "CPU us/keep-alive", "CPU for the renewal of a lease, µs", Goal::ShareAtMost(0.3)),
            row(
                "events",
                "CPU us/event, one key",
                "CPU for an event, 1,000 watchers of one key, µs",
                Goal::ShareAtMost(0.12),
            ),
            row(
                "events",
                "CPU us/event, 1,000 prefixes",
                "CPU for an event, 1,000 watched prefixes, µs",
                Goal::ShareAtMost(0.2),
            ),
            row(
                "watchers",
                "CPU raised by %",
                "CPU that 10,000 watchers of other keys add to a write, %",
                Goal::AtMost(10.0),
            ),
            row(
                "rights",
                "raised by us",
                "CPU that a user with 1,000 roles adds to a read by root, µs",
                Goal::AtMost(5.0),
            ),
        ],
    },
    Section {
        name: "clusters",
        title: "Clusters",
        rows: &[
            row("three", "puts/s", "writes a second, three members, 64 clients", Goal::None),
            row("three", "put p50 ms", "– median, ms", Goal::None),
            row(
                "three",
                "CPU us/put, 3 servers",
                "– CPU of all members for each, µs",
                Goal::ShareAtMost(0.45),
            ),
            row("three", "CPU us/get, 3 servers", "CPU for a linearizable read, µs", Goal::ShareAtMost(0.65)),
            row("kubernetes", "p50 ms", "writes of 500 Kubernetes nodes: median, ms", Goal::None),
            row("kubernetes", "p99 ms", "– p99, ms", Goal::None),
            row("kubernetes", "p99.9 ms", "– p99.9, ms", Goal::ShareAtMost(0.5)),
            row(
                "kubernetes",
                "look-up p99 ms",
                "– reads of the revision meanwhile: p99, ms",
                Goal::ShareAtMost(0.5),
            ),
            row("kubernetes", "server CPU s", "– CPU in a minute, s", Goal::None),
            row("kubernetes", "MB written", "– written in a minute, MB", Goal::ShareAtMost(0.6)),
            row("tls", "CPU us/put", "CPU for a write with TLS, µs", Goal::None),
            row("tls", "CPU us/get", "– for a linearizable read, µs", Goal::None),
            row("tls", "CPU us/connection", "– for a new connection, µs", Goal::None),
            row(
                "far",
                "20 ms: put p50 less 40 ms",
                "write, members 20 ms apart: median minus a round trip, ms",
                Goal::None,
            ),
            row("far", "20 ms: same, 64 clients", "– with 64 clients, ms", Goal::None),
            row(
                "far",
                "80 ms: put p50 less 160 ms",
                "write, members 80 ms apart: median minus a round trip, ms",
                Goal::None,
            ),
            row("far", "80 ms: same, 64 clients", "– with 64 clients, ms", Goal::None),
            row(
                "killed",
                "ms to a put, median of 20",
                "leader killed: median time without writes, ms",
                Goal::None,
            ),
            row("killed", "ms to a put, worst of 20", "– worst of 20, ms", Goal::AtMost(2000.0)),
            row(
                "stopped",
                "ms without puts, median",
                "leader stopped (SIGTERM): median time without writes, ms",
                Goal::None,
            ),
            row("stopped", "ms without puts, worst", "– worst of 20, ms", Goal::AtMost(500.0)),
            row("joined", "s to catch up", "a fourth member joins three with 1M keys, s", Goal::AtMost(15.0)),
            row("joined", "puts/s, meanwhile", "– writes a second meanwhile", Goal::None),
            row("joined", "share of the rate alone", "– as a share of those before", Goal::AtLeast(0.5)),
        ],
    },
    Section {
        name: "large-operations",
        title: "Large operations, and requests meanwhile",
        rows: &[
            row("compact", "wall ms", "compaction of 1M old revisions, ms", Goal::AtMost(3000.0)),
            row("compact", "worst get ms meanwhile", "– worst read meanwhile, ms", Goal::AtMost(50.0)),
            row("compact", "worst put ms meanwhile", "– worst write meanwhile, ms", Goal::AtMost(50.0)),
            row(
                "revoke",
                "worst get ms meanwhile",
                "end of a lease with 100,000 keys: worst read, ms",
                Goal::AtMost(50.0),
            ),
            row("revoke", "worst put ms meanwhile", "– worst write, ms", Goal::AtMost(50.0)),
            row(
                "delete",
                "worst get ms meanwhile",
                "deletion of 1M keys in one request: worst read, ms",
                Goal::AtMost(50.0),
            ),
            row("delete", "worst put ms meanwhile", "– worst write of another key, ms", Goal::AtMost(50.0)),
            row("stream", "wall ms", "RangeStream of 1M keys, ms", Goal::None),
            row("stream", "RSS MB grown by", "– added memory, MB", Goal::AtMost(64.0)),
            row(
                "snapshot",
                "put p99 ms, meanwhile",
                "p99 of a write during snapshots of 1M keys, ms",
                Goal::None,
            ),
            row("snapshot", "ratio", "– divided by that without snapshots", Goal::AtMost(2.0)),
            row(
                "logins",
                "put p99 ms, meanwhile",
                "p99 of a write while 1,000 clients log in, ms",
                Goal::None,
            ),
        ],
    },
    Section {
        name: "memory",
        title: "Memory and restarts",
        rows: &[
            row("idle", "RSS MB", "memory of an idle member, MB", Goal::AtMost(20.0)),
            row("memory", "RSS MB full", "– with 1M keys of 256 bytes, MB", Goal::ShareAtMost(0.4)),
            row("memory", "RSS MB overwritten", "– after three overwrites, MB", Goal::ShareAtMost(1.0)),
            row("memory", "RSS MB compacted", "– after a compaction, MB", Goal::ShareAtMost(0.4)),
            row(
                "restart",
                "ms to first read, after",
                "kill -9 to the first read: right after a checkpoint, ms",
                Goal::AtMost(500.0),
            ),
            row(
                "restart",
                "ms to first read, before",
                "– just before the next one, the worst moment, ms",
                Goal::AtMost(500.0),
            ),
            row("restart", "peak RSS MB, before", "– most memory during that start, MB", Goal::None),
            row("tenfold", "RSS MB", "memory with 10M keys, MB", Goal::ShareAtMost(0.4)),
            row("tenfold", "ms to first read", "– kill -9 to the first read, ms", Goal::AtMost(1000.0)),
        ],
    },
];
