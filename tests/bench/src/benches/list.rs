//! The benchmarks that `cargo bench-all` can run.

use clap::ValueEnum;

use holdfast_tests::process::Program;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Bench {
    /// Puts of 256 bytes by 64 clients on 10 connections.
    Put,
    /// Puts by a single client, and by 1,000 clients on 100 connections.
    Clients,
    /// The slowest puts of a single client, and what they write to the disk.
    Lone,
    /// Puts in the core alone, which limits a member on a machine with many processors.
    Core,
    /// The CPU time of each kind of thread under 1,000 clients, which shows what limits a member on this machine.
    Threads,
    /// Linearizable gets of single keys by 64 clients on 10 connections.
    Get,
    /// The same on one connection.
    Connection,
    /// Transactions, new leases and renewals of leases by 64 clients on 10 connections.
    Others,
    /// Events for 1,000 watchers of one key, and for watchers of 1,000 prefixes.
    Events,
    /// Ranges over all keys with a limit of 1000, and ranges that contain as many.
    Range,
    /// Resident memory of a server without keys and clients.
    Idle,
    /// Resident memory with all keys, after overwriting them three times, and after a compaction.
    Memory,
    /// Time from SIGKILL to the first linearizable read, right after a checkpoint and right before the next.
    Restart,
    /// Resident memory with ten times as many keys, and the time from SIGKILL to the first linearizable read.
    Tenfold,
    /// A compaction of as many old revisions as keys.
    Compact,
    /// One DeleteRange of all keys, and the latency of other requests meanwhile.
    Delete,
    /// Revocation of a lease with many keys, and the latency of other requests meanwhile.
    Revoke,
    /// Puts without watchers, and with many watchers on other keys.
    Watchers,
    /// A RangeStream of all keys, and the server's memory meanwhile.
    Stream,
    /// Gets of a user with 1,000 roles of ten ranges each, and of root.
    Rights,
    /// Puts alone, and while 1,000 clients log in.
    Logins,
    /// Puts alone, and while snapshots of all keys are read.
    Snapshot,
    /// Puts and linearizable gets on the leader of three members, with the sum of their CPU time.
    Three,
    /// Time from SIGKILL of the leader to the first put.
    Killed,
    /// The same with all keys, TLS between the members, and other writers.
    Loaded,
    /// Time from SIGSTOP of the leader to the first put.
    Frozen,
    /// Time without puts while the leader stops after SIGTERM.
    Stopped,
    /// Puts to a cluster whose members are 20 ms apart, and 80 ms.
    Far,
    /// Time for a fourth member to join a cluster with all keys, and puts meanwhile.
    Joined,
    /// Puts and gets over TLS, with client certificates.
    Tls,
    /// Reads of 5 MB, and watch events on the same connection.
    Large,
    /// The writes of 500 nodes and their pods for a minute.
    Kubernetes,
    /// A real API server with 1,000 simulated nodes for a minute. `kube-apiserver` must be in the `PATH`.
    Nodes,
    /// Leases that one stream keeps alive in a cluster whose members are 80 ms apart.
    Leases,
    /// Renewals on ten streams with 1,000 leases each.
    Renewals,
    /// 4,000 watchers that resume before 200,000 changes.
    Resumed,
    /// 200 lists of 100 MB at once, and the latency of other requests meanwhile.
    Lists,
    /// The latency of a modest client beside five floods.
    Neighbours,
    /// The same with three members, and the modest client at a follower.
    Follower,
    /// The CPU time that the journal and an exact recording add. docs/reference/figures.md has the results.
    Records,
    /// Puts beside a continuous backup, also while its store is dead.
    Uploader,
    /// An undo of 100,000 keys, and a restore of all keys with 360 deltas.
    Restores,
    /// The peak memory of a follower that has all keys, and receives a snapshot.
    Returning,
    /// The memory of an idle connection.
    Sockets,
    /// 1,000 objects of 24 KB that change every 5 s, for ten minutes with the default quota. Only runs if it is named.
    Churn,
    /// The growth of memory in the second hour of a mixed load with constant data. Only runs if it is named.
    Steady,
}

impl Bench {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Whether it runs only if it is named.
    pub fn is_long(self) -> bool {
        matches!(self, Bench::Churn | Bench::Steady)
    }

    /// Whether `--write` puts its results into the tables. The others are described in words.
    pub fn has_rows(self) -> bool {
        !self.is_long()
            && !matches!(
                self,
                Bench::Uploader
                    | Bench::Restores
                    | Bench::Records
                    | Bench::Returning
                    | Bench::Sockets
                    | Bench::Loaded
                    | Bench::Threads
            )
    }

    /// Whether it can measure this program. The empty server shows the limit of the machine.
    pub fn measures(self, program: &Program) -> bool {
        match program {
            Program::Holdfast(_) => true,
            Program::Etcd(_) => !matches!(
                self,
                Bench::Core | Bench::Threads | Bench::Records | Bench::Uploader | Bench::Restores
            ),
            Program::Empty(_) => {
                use Bench::{Clients, Connection, Get, Kubernetes, Others, Put, Range};
                matches!(self, Put | Clients | Get | Connection | Others | Range | Kubernetes)
            }
        }
    }
}
