//! What the page of figures shows: the benchmarks, their methods, and the labels of their figures.

/// A part of the page.
pub struct Section {
    /// Part of the name of its plot.
    pub name: &'static str,
    pub title: &'static str,
    pub benchmarks: &'static [Benchmark],
}

/// A benchmark of `cargo bench-all`.
pub struct Benchmark {
    pub name: &'static str,
    /// What it does with the default flags.
    pub method: &'static str,
    /// The name of each figure in the stored results, and its label on the page. No label occurs twice.
    pub figures: &'static [(&'static str, &'static str)],
}

/// A line of a table.
#[derive(Clone, Copy)]
pub struct Row {
    pub bench: &'static str,
    pub figure: &'static str,
    pub label: &'static str,
}

impl Section {
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        self.benchmarks.iter().flat_map(Benchmark::rows)
    }
}

impl Benchmark {
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        self.figures.iter().map(|&(figure, label)| Row { bench: self.name, figure, label })
    }
}

impl Row {
    /// Whether a higher figure is better: a number of calls per second or for each flush, or what remains or is served.
    pub fn is_higher_better(self) -> bool {
        self.figure.contains("/s")
            || self.figure.starts_with("alive")
            || ["puts a durable write", "share of the rate alone", "lists served"].contains(&self.figure)
    }
}

/// From this heading on, the page is written by hand, as is its method.
pub const OTHER_MEASUREMENTS: &str = "\n## Other measurements\n";

pub const SECTIONS: &[Section] = &[
    Section { name: "requests", title: "Requests", benchmarks: REQUESTS },
    Section { name: "clusters", title: "Clusters", benchmarks: CLUSTERS },
    Section {
        name: "large-operations",
        title: "Large operations, and requests meanwhile",
        benchmarks: LARGE_OPERATIONS,
    },
    Section { name: "greedy-clients", title: "Greedy clients", benchmarks: GREEDY_CLIENTS },
    Section { name: "memory", title: "Memory and restarts", benchmarks: MEMORY },
];

const REQUESTS: &[Benchmark] = &[
    Benchmark {
        name: "put",
        method: "Clients put new keys.",
        figures: &[
            ("calls/s", "puts per second"),
            ("server CPU us/call", "CPU per put, µs"),
            ("puts a durable write", "puts per flush"),
        ],
    },
    Benchmark {
        name: "clients",
        method: "One client puts keys, and then 1,000 clients on 100 connections do.",
        figures: &[
            ("1 client: p50 ms", "put latency, 1 client, median, ms"),
            ("1,000 clients: puts/s", "puts per second, 1,000 clients"),
            ("1,000 clients: CPU us/put", "CPU per put, 1,000 clients, µs"),
        ],
    },
    Benchmark {
        name: "lone",
        method: "One client puts keys into a new member. The bytes are those that the kernel counts for its process.",
        figures: &[
            ("p99 ms", "put latency, 1 client, p99, ms"),
            ("kB written/put", "disk writes per put, 1 client, kB"),
        ],
    },
    Benchmark {
        name: "core",
        method: "The core applies 1M puts in batches of 64, without network and disk.",
        figures: &[("puts/s", "puts per second, core alone")],
    },
    Benchmark {
        name: "get",
        method: "Clients read single keys out of 10,000.",
        figures: &[("calls/s", "gets per second"), ("server CPU us/call", "CPU per get, µs")],
    },
    Benchmark {
        name: "connection",
        method: "Clients read single keys over one shared connection.",
        figures: &[
            ("gets/s", "gets per second, 1 connection"),
            ("CPU us/get", "CPU per get, 1 connection, µs"),
        ],
    },
    Benchmark {
        name: "range",
        method: "Ten clients read 1,000 of 1M keys. A page is a range to the last key with a limit of \
                 1,000, for which the server also counts all remaining keys.",
        figures: &[
            ("1,000 keys: calls/s", "ranges of 1,000 keys per second"),
            ("1,000 keys: CPU us/call", "CPU per range of 1,000 keys, µs"),
            ("page of all: calls/s", "pages of 1,000 keys per second"),
        ],
    },
    Benchmark {
        name: "large",
        method: "Ten clients read 5 MB ranges over a connection that also carries a watch. The delay is the \
                 time from a put to its event on that watch.",
        figures: &[
            ("server CPU ms/read", "CPU per range of 5 MB, ms"),
            ("put to event p50 ms", "watch delay during 5 MB reads, median, ms"),
            ("put to event p99 ms", "watch delay during 5 MB reads, p99, ms"),
        ],
    },
    Benchmark {
        name: "others",
        method: "Clients create keys with transactions, then grant leases, and then renew one lease each.",
        figures: &[
            ("CPU us/txn", "CPU per transaction, µs"),
            ("CPU us/lease grant", "CPU per lease grant, µs"),
            ("CPU us/keep-alive", "CPU per lease renewal, µs"),
        ],
    },
    Benchmark {
        name: "events",
        method: "One client writes a key that has 1,000 watchers. Then 64 clients write under 1,000 \
                 prefixes with one watcher each. The CPU time includes the puts.",
        figures: &[
            ("CPU us/event, one key", "CPU per event, 1,000 watchers of a key, µs"),
            ("CPU us/event, 1,000 prefixes", "CPU per event, 1,000 watched prefixes, µs"),
        ],
    },
    Benchmark {
        name: "watchers",
        method: "Clients put keys, first without watchers and then with 10,000 watchers of other keys.",
        figures: &[
            ("CPU us/put, alone", "CPU per put, no watchers, µs"),
            ("CPU us/put, watched", "CPU per put, 10,000 idle watchers, µs"),
        ],
    },
    Benchmark {
        name: "rights",
        method: "With authentication, clients read a missing key as root, and then as a user with 1,000 \
                 roles of ten ranges each.",
        figures: &[
            ("CPU us/get, root", "CPU per get as root, µs"),
            ("CPU us/get, 10,000 ranges", "CPU per get with 1,000 roles, µs"),
        ],
    },
    Benchmark {
        name: "tls",
        method: "Clients with certificates put and get keys over TLS. Then 500 connections are opened for \
                 one get each.",
        figures: &[
            ("CPU us/put", "CPU per put with TLS, µs"),
            ("CPU us/get", "CPU per get with TLS, µs"),
            ("CPU us/connection", "CPU per new TLS connection, µs"),
        ],
    },
    Benchmark {
        name: "kubernetes",
        method: "For a minute, clients imitate an API server: 500 nodes renew their lease objects every 10 \
                 seconds, ten new pods per second are written four times each, and the revision is read \
                 every 20 ms.",
        figures: &[
            ("p50 ms", "Kubernetes writes, median, ms"),
            ("p99 ms", "Kubernetes writes, p99, ms"),
            ("p99.9 ms", "Kubernetes writes, p99.9, ms"),
            ("look-up p99 ms", "Kubernetes reads, p99, ms"),
            ("server CPU s", "Kubernetes, CPU per minute, s"),
            ("MB written", "Kubernetes, disk writes per minute, MB"),
        ],
    },
    Benchmark {
        name: "nodes",
        method: "kube-apiserver 1.34 serves 1,000 simulated nodes for a minute. Each renews its lease object \
                 every 10 seconds, five pods per second are created, bound and started, and 500 nodes are \
                 listed four times per second. The API server serves lists from its cache, after it has read \
                 the store's revision. CPU and memory are those of the store.",
        figures: &[
            ("write p99 ms", "API server with 1,000 nodes, writes, p99, ms"),
            ("list p99 ms", "API server with 1,000 nodes, lists, p99, ms"),
            ("server CPU s", "store of 1,000 nodes, CPU per minute, s"),
            ("RSS MB", "store of 1,000 nodes, memory, MB"),
        ],
    },
];

const CLUSTERS: &[Benchmark] = &[
    Benchmark {
        name: "three",
        method: "Clients send puts and then gets to the leader of three members. The CPU time is the sum of \
                 all members.",
        figures: &[
            ("puts/s", "puts per second, 3 members"),
            ("put p50 ms", "put latency, 3 members, median, ms"),
            ("CPU us/put, 3 servers", "CPU per put, 3 members, µs"),
            ("CPU us/get, 3 servers", "CPU per get, 3 members, µs"),
        ],
    },
    Benchmark {
        name: "far",
        method: "A proxy delays the messages between three members by 20 or 80 ms in each direction. The \
                 overhead is the median latency of a put minus one round trip.",
        figures: &[
            ("20 ms: put p50 less 40 ms", "put overhead, 20 ms apart, 1 client, ms"),
            ("20 ms: same, 64 clients", "put overhead, 20 ms apart, 64 clients, ms"),
            ("80 ms: put p50 less 160 ms", "put overhead, 80 ms apart, 1 client, ms"),
            ("80 ms: same, 64 clients", "put overhead, 80 ms apart, 64 clients, ms"),
        ],
    },
    Benchmark {
        name: "killed",
        method: "The leader of a cluster receives SIGKILL, 50 times in a run. The outage lasts until a \
                 put is acknowledged.",
        figures: &[
            ("ms to a put, median", "outage after SIGKILL of the leader, median, ms"),
            ("ms to a put, worst", "outage after SIGKILL of the leader, worst, ms"),
            ("5 members, median", "the same with 5 members, median, ms"),
            ("5 members, worst", "the same with 5 members, worst, ms"),
        ],
    },
    Benchmark {
        name: "frozen",
        method: "The leader of three members receives SIGSTOP, 50 times in a run.",
        figures: &[
            ("ms to a put, median", "outage after SIGSTOP of the leader, median, ms"),
            ("ms to a put, worst", "outage after SIGSTOP of the leader, worst, ms"),
        ],
    },
    Benchmark {
        name: "stopped",
        method: "The leader of three members receives SIGTERM, 50 times in a run. The outage is the longest \
                 time between two acknowledged puts of one client, which tries the next member at once.",
        figures: &[
            ("ms without puts, median", "outage after SIGTERM of the leader, median, ms"),
            ("ms without puts, worst", "outage after SIGTERM of the leader, worst, ms"),
        ],
    },
    Benchmark {
        name: "joined",
        method: "A fourth member joins a cluster with 1M keys while clients overwrite them.",
        figures: &[
            ("s to catch up", "time for a new member to catch up, s"),
            ("puts/s, meanwhile", "puts per second while a member joins"),
            ("share of the rate alone", "share of throughput kept while a member joins"),
        ],
    },
];

const LARGE_OPERATIONS: &[Benchmark] = &[
    Benchmark {
        name: "compact",
        method: "A physical compaction removes 1M old revisions. Gets and puts of another key are timed \
                 until 3 seconds after its end.",
        figures: &[
            ("wall ms", "compaction of 1M revisions, ms"),
            ("worst get ms meanwhile", "slowest get during the compaction, ms"),
            ("worst put ms meanwhile", "slowest put during the compaction, ms"),
        ],
    },
    Benchmark {
        name: "revoke",
        method: "A lease with 100,000 keys is revoked. Other requests are timed as in `compact`.",
        figures: &[
            ("worst get ms meanwhile", "slowest get during a large revocation, ms"),
            ("worst put ms meanwhile", "slowest put during a large revocation, ms"),
        ],
    },
    Benchmark {
        name: "delete",
        method: "One request deletes 1M keys. Other requests are timed as in `compact`.",
        figures: &[
            ("worst get ms meanwhile", "slowest get while 1M keys are deleted, ms"),
            ("worst put ms meanwhile", "slowest put while 1M keys are deleted, ms"),
        ],
    },
    Benchmark {
        name: "stream",
        method: "One client reads 1M keys with RangeStream.",
        figures: &[
            ("wall ms", "RangeStream of 1M keys, ms"),
            ("RSS MB grown by", "extra memory for that stream, MB"),
        ],
    },
    Benchmark {
        name: "snapshot",
        method: "Eight clients put keys, first alone and then while another client downloads snapshots of \
                 1M keys.",
        figures: &[
            ("put p99 ms, alone", "put latency without snapshots, p99, ms"),
            ("put p99 ms, meanwhile", "put latency during snapshots, p99, ms"),
        ],
    },
    Benchmark {
        name: "logins",
        method: "Eight clients put keys while 1,000 clients log in with a password again and again.",
        figures: &[("put p99 ms, meanwhile", "put latency during 1,000 logins, p99, ms")],
    },
];

const GREEDY_CLIENTS: &[Benchmark] = &[
    Benchmark {
        name: "leases",
        method: "Three members are 80 ms apart. One stream renews 20,000 leases of 10 seconds, all at once, three \
                 times in each TTL. After 20 seconds, every hundredth lease is examined.",
        figures: &[
            ("alive, through the leader", "leases kept alive through the leader"),
            ("alive, through a follower", "leases kept alive through a follower"),
        ],
    },
    Benchmark {
        name: "resumed",
        method: "After 200,000 puts, 4,000 watchers of one key each start at the first revision, and wait for \
                 their event.",
        figures: &[("server CPU s", "CPU for 4,000 resumed watchers, s")],
    },
    Benchmark {
        name: "lists",
        method: "200 clients each list 100 MB at the same time, while another one puts a key and renews a lease. \
                 The measurement ends early when a server has added 8,000 MB, which etcd does.",
        figures: &[
            ("lists served", "lists of 100 MB served, of 200"),
            ("RSS MB grown by", "extra memory for 200 lists, MB"),
            ("put p99 ms", "put latency during 200 lists, p99, ms"),
            ("renewal p99 ms", "renewal latency during 200 lists, p99, ms"),
        ],
    },
    Benchmark {
        name: "neighbours",
        method: "A store has 100,000 keys. One client keeps so many requests open, on one connection unless stated \
                 otherwise. Two others put and get, one request at a time.",
        figures: &[
            ("puts: put p99 ms", "put beside 2,000 puts, p99, ms"),
            ("puts: get p99 ms", "get beside 2,000 puts, p99, ms"),
            ("spread puts: put p99 ms", "put beside 2,000 puts on 20 connections, p99, ms"),
            ("spread puts: get p99 ms", "get beside 2,000 puts on 20 connections, p99, ms"),
            ("large puts: put p99 ms", "put beside 32 puts of 500 kB, p99, ms"),
            ("large puts: get p99 ms", "get beside 32 puts of 500 kB, p99, ms"),
            ("pages: put p99 ms", "put beside 100 lists of 1,000 keys, p99, ms"),
            ("pages: get p99 ms", "get beside 100 lists of 1,000 keys, p99, ms"),
            ("lists: put p99 ms", "put beside 8 lists of 20,000 keys, p99, ms"),
            ("lists: get p99 ms", "get beside 8 lists of 20,000 keys, p99, ms"),
        ],
    },
    Benchmark {
        name: "follower",
        method: "The same floods go to the leader of three members, and the other clients use a follower.",
        figures: &[
            ("puts: put p99 ms", "put at a follower beside 2,000 puts, p99, ms"),
            ("spread puts: put p99 ms", "put at a follower beside 2,000 puts on 20 connections, p99, ms"),
            ("large puts: put p99 ms", "put at a follower beside 32 puts of 500 kB, p99, ms"),
            ("pages: put p99 ms", "put at a follower beside 100 lists of 1,000 keys, p99, ms"),
            ("lists: put p99 ms", "put at a follower beside 8 lists of 20,000 keys, p99, ms"),
        ],
    },
];

const MEMORY: &[Benchmark] = &[
    Benchmark {
        name: "idle",
        method: "A new member runs for 5 seconds without clients.",
        figures: &[("RSS MB", "memory of an idle member, MB")],
    },
    Benchmark {
        name: "memory",
        method: "Clients write 1M keys, overwrite each three times in random order, and then compact the \
                 history.",
        figures: &[
            ("RSS MB full", "memory with 1M keys, MB"),
            ("RSS MB overwritten", "memory with 1M keys of 4 revisions each, MB"),
            ("RSS MB compacted", "memory after their compaction, MB"),
        ],
    },
    Benchmark {
        name: "restart",
        method: "A member with 1M keys is killed and restarted, and the time until it serves a get is \
                 measured. Holdfast is killed right after a checkpoint (best case) and just before the next \
                 (worst case). etcd has no such cases: each time, its keys are overwritten once and \
                 compacted.",
        figures: &[
            ("ms to first read, after", "restart with 1M keys, best case, ms"),
            ("ms to first read, before", "restart with 1M keys, worst case, ms"),
            ("peak RSS MB, before", "peak memory of that restart, MB"),
        ],
    },
    Benchmark {
        name: "tenfold",
        method: "Clients write 10M keys. Then the member is killed and restarted.",
        figures: &[("RSS MB", "memory with 10M keys, MB"), ("ms to first read", "restart with 10M keys, ms")],
    },
];
