//! Divides the CPU time of a busy member among its threads. On more processors, the kind of thread that is fully busy
//! first limits the member.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Server};

use super::Figures;
use crate::load::{self, Measured};

const CLIENTS: u32 = 1000;
const CONNECTIONS: usize = 100;
/// Number of keys that gets read.
const KEYS: u32 = 10_000;

/// A kind of thread.
struct Kind {
    label: &'static str,
    /// With what the names of its threads begin. A thread is of the first kind that matches.
    name_prefix: &'static str,
}

const KINDS: [Kind; 5] = [
    Kind { label: "connections", name_prefix: "grpc-" },
    Kind { label: "core", name_prefix: "core" },
    Kind { label: "log", name_prefix: "log" },
    Kind { label: "peers", name_prefix: "peers" },
    Kind { label: "others", name_prefix: "" },
];

/// The threads of one kind.
#[derive(Clone, Copy, Default)]
struct Usage {
    thread_count: u32,
    cpu_s: f64,
}

/// Puts and gets on a single member, and on the leader of three.
pub async fn costs(program: &Program, parent: &Path, length: Duration, flags: &[&str]) -> Figures {
    let put = |mut client: Client, index| async move {
        client.put(load::key(index), load::value(index)).await.map(drop)
    };
    let get = |mut client: Client, index: u32| async move {
        client.get(load::key(index % KEYS), 0).await.map(drop)
    };

    let mut figures = Figures::new();
    for member_count in [1, 3] {
        let cluster = ProcessCluster::start_in(parent, program.clone(), member_count, flags);
        let leader = &cluster.members[cluster.leader().await];
        let clients: Vec<_> = (0..CONNECTIONS).map(|_| Client::new(&leader.endpoint())).collect();

        let puts = load::closed_loops_over(&clients, CLIENTS, length, put);
        figures.extend(divide(&format!("{member_count}, put"), leader, puts).await);

        let gets = load::closed_loops_over(&clients, CLIENTS, length, get);
        figures.extend(divide(&format!("{member_count}, get"), leader, gets).await);
    }
    figures
}

/// The rate of the calls, and for each kind of thread the CPU time of a call, and how busy its threads are.
async fn divide(title: &str, server: &Server, calls: impl Future<Output = Measured>) -> Figures {
    let before = usages(server);
    let measured = calls.await;
    let after = usages(server);

    let mut figures = vec![(format!("{title}: calls/s"), measured.per_second())];
    for (kind, (before, after)) in KINDS.iter().zip(before.iter().zip(after)) {
        let cpu_s = after.cpu_s - before.cpu_s;
        figures.push((format!("{title}: {} us/call", kind.label), cpu_s * 1e6 / measured.calls as f64));

        if !kind.name_prefix.is_empty() {
            let available_s = measured.took.as_secs_f64() * f64::from(after.thread_count);
            figures.push((format!("{title}: {} % busy", kind.label), 100.0 * cpu_s / available_s));
        }
    }
    figures.into_iter().map(|(name, value)| (&*name.leak(), value)).collect()
}

/// What the threads of each of the `KINDS` have used since they started.
fn usages(server: &Server) -> [Usage; KINDS.len()] {
    let mut usages = [Usage::default(); KINDS.len()];
    for thread in fs::read_dir(format!("/proc/{}/task", server.pid())).expect("the member runs") {
        let read = |file| fs::read_to_string(thread.as_ref().expect("it is listed").path().join(file));
        // A thread may have ended since it was listed.
        let (Ok(name), Ok(times)) = (read("comm"), read("schedstat")) else { continue };
        let cpu_ns: f64 = times.split(' ').next().and_then(|first| first.parse().ok()).expect("a number");

        let kind =
            KINDS.iter().position(|kind| name.starts_with(kind.name_prefix)).expect("the last matches");
        usages[kind].thread_count += 1;
        usages[kind].cpu_s += cpu_ns / 1e9;
    }
    usages
}
