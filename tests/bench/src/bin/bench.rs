//! `cargo bench-all`: benchmarks of holdfast and, if available, of a real etcd in the same run.
//!
//! Each run starts the servers with empty directories, one after the other, so that a slow minute of the machine
//! affects all of them. CPU is the user and system time of the server's process.

#![cfg(not(madsim))]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use holdfast_bench::benches::list::Bench;
use holdfast_bench::benches::report::{EARLIER, Results};
use holdfast_bench::benches::{
    FINISH_WITHIN, Figures, SETTLE, backup, compact_now, core_alone, distance, events, footprint, greedy,
    joining, kubernetes, large, leases, neighbours, nodes, outage, records, restart, secure, small, threads,
};
use holdfast_bench::load::{self, Measured, Probe, RANGE_LIMIT, Watchers};
use holdfast_net::proto::authpb::Permission;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::etcd::{VERSION, server_in_any_group};
use holdfast_tests::process::{Program, Server, http_get};
use holdfast_tests::transcript;
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use tonic::Status;

/// Number of concurrent clients that send small requests.
const CLIENTS: u32 = 64;
/// Number of concurrent clients whose puts are measured while other work is running.
const PROBES: u32 = 8;
/// Number of concurrent clients that send ranges, whose responses have hundreds of kilobytes.
const RANGE_CLIENTS: u32 = 10;
/// Number of keys that gets read.
const GET_KEYS: u32 = 10_000;
/// Time after a response in which a server may still write tombstones or a checkpoint.
const AFTERMATH: Duration = Duration::from_secs(3);
/// More than any benchmark needs; etcd's default is 2 GiB.
const QUOTA: &str = "--quota-backend-bytes=16000000000";

/// Benchmarks of holdfast and, for comparison, of a real etcd.
#[derive(Parser)]
#[command(name = "bench")]
struct Cli {
    /// Benchmarks to run (default: all but the long ones).
    #[arg(value_enum)]
    benches: Vec<Bench>,
    /// Number of runs of each benchmark. The medians are printed.
    #[arg(long, default_value_t = 5)]
    runs: u32,
    /// Number of keys in benchmarks with much data.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
    /// Number of keys that are attached to the revoked lease.
    #[arg(long, default_value_t = 100_000)]
    lease_keys: u32,
    /// Number of watchers on keys that do not change; a multiple of 100.
    #[arg(long, default_value_t = 10_000)]
    watchers: u32,
    /// Duration of each closed loop.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Parent of the data directories. Its disk affects the results.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// A build of holdfast to measure, such as that of a package or of an earlier commit (default: this workspace).
    #[arg(long)]
    server: Option<PathBuf>,
    /// An earlier build of holdfast, which takes turns with the others.
    #[arg(long)]
    earlier: Option<PathBuf>,
    /// Measure only holdfast.
    #[arg(long)]
    alone: bool,
    /// Write the results to docs/reference/figures.md.
    #[arg(long, conflicts_with = "alone")]
    write: bool,
    /// Omit the benchmarks whose written results are those of this commit.
    #[arg(long, requires = "write")]
    resume: bool,
}

async fn measure(bench: Bench, server: &mut Server, cli: &Cli) -> Figures {
    let length = Duration::from_secs(cli.seconds);
    match bench {
        Bench::Restores => backup::restores(server, cli.keys).await,
        Bench::Put => put(server, cli).await,
        Bench::Clients => small::puts(server, length).await,
        Bench::Lone => small::lone_puts(server, length).await,
        Bench::Get => get(server, cli).await,
        Bench::Connection => small::gets_over_one_connection(server, length).await,
        Bench::Others => small::others(server, length).await,
        Bench::Events => events::events(server, length).await,
        Bench::Idle => {
            tokio::time::sleep(SETTLE).await;
            vec![("RSS MB", server.rss_mb())]
        }
        Bench::Range => range(server, cli).await,
        Bench::Memory => memory(server, cli).await,
        Bench::Restart => restart::restart(server, cli.keys).await,
        Bench::Tenfold => restart::after_filling(server, 10 * cli.keys).await,
        Bench::Compact => compact(server, cli).await,
        Bench::Delete => delete(server, cli).await,
        Bench::Revoke => revoke(server, cli).await,
        Bench::Watchers => watchers(server, cli).await,
        Bench::Stream => large::stream(server, cli.keys).await,
        Bench::Rights => rights(server, cli).await,
        Bench::Logins => logins(server, cli).await,
        Bench::Snapshot => snapshot(server, cli).await,
        Bench::Kubernetes => kubernetes::writes(server).await,
        Bench::Nodes => nodes::api_server(server).await,
        Bench::Large => large::large(server, length).await,
        Bench::Renewals => leases::renewals(server, length).await,
        Bench::Resumed => greedy::resumed(server).await,
        Bench::Lists => greedy::lists(server).await,
        Bench::Sockets => footprint::idle_connections(server).await,
        Bench::Returning
        | Bench::Churn
        | Bench::Steady
        | Bench::Core
        | Bench::Threads
        | Bench::Leases
        | Bench::Records
        | Bench::Uploader
        | Bench::Three
        | Bench::Killed
        | Bench::Loaded
        | Bench::Frozen
        | Bench::Stopped
        | Bench::Far
        | Bench::Joined
        | Bench::Neighbours
        | Bench::Follower
        | Bench::Tls => {
            unreachable!("these benchmarks start their own servers")
        }
    }
}

/// One run with empty directories in `parent`.
async fn run_once(bench: Bench, program: &Program, cli: &Cli, parent: &Path) -> Figures {
    let length = Duration::from_secs(cli.seconds);
    match bench {
        Bench::Core => core_alone::puts(cli.keys),
        Bench::Threads => threads::costs(program, parent, length, &[QUOTA]).await,
        Bench::Three => three(program, cli, parent).await,
        Bench::Killed => outage::killed(program, parent).await,
        Bench::Loaded => outage::killed_under_load(program, parent, cli.keys).await,
        Bench::Frozen => outage::frozen(program, parent).await,
        Bench::Stopped => outage::stopped(program, parent).await,
        Bench::Far => distance::far(program, parent, length).await,
        Bench::Leases => leases::distant(program, parent).await,
        Bench::Uploader => backup::puts(program, parent, length).await,
        Bench::Records => records::costs(program, parent, length).await,
        Bench::Joined => joining::joined(program, parent, cli.keys, &[QUOTA]).await,
        Bench::Returning => footprint::returning(program, parent, cli.keys).await,
        Bench::Churn => footprint::churn(program, parent).await,
        Bench::Steady => footprint::steady(program, parent).await,
        Bench::Neighbours => neighbours::beside_floods(program, parent, 1, length, &[QUOTA]).await,
        Bench::Follower => neighbours::beside_floods(program, parent, 3, length, &[QUOTA]).await,
        Bench::Tls => secure::over_tls(program, parent, length).await,
        _ => {
            let scratch = tempfile::tempdir_in(parent).expect("a scratch directory");
            let mut server = Server::start(program.clone(), scratch.path(), &[QUOTA]);
            measure(bench, &mut server, cli).await
        }
    }
}

fn loop_figures(measured: &Measured, cpu_s: f64) -> Figures {
    vec![
        ("calls/s", measured.per_second()),
        ("p50 ms", measured.quantile_ms(0.5)),
        ("p99 ms", measured.quantile_ms(0.99)),
        ("server CPU us/call", cpu_s * 1e6 / measured.calls as f64),
    ]
}

/// Runs the closed loop of puts, and returns the server's CPU seconds during that time.
async fn puts(server: &Server, cli: &Cli) -> (Measured, f64) {
    let length = Duration::from_secs(cli.seconds);
    let before = server.cpu_s();
    let call = |mut client: Client, index| async move {
        client.put(load::key(index), load::value(index)).await.map(|_| ())
    };
    let measured = load::closed_loops(&server.endpoint(), CLIENTS, length, call).await;
    (measured, server.cpu_s() - before)
}

/// Number of durable writes of the log so far. etcd has the same metric; the empty server counts none.
fn log_writes(server: &Server) -> Option<f64> {
    let page = http_get(server.client_port, "/metrics")?;
    let count =
        page.lines().find_map(|line| line.strip_prefix("etcd_disk_wal_fsync_duration_seconds_count "));
    Some(count?.parse().expect("a number"))
}

async fn put(server: &Server, cli: &Cli) -> Figures {
    let before = log_writes(server);
    let (measured, cpu_s) = puts(server, cli).await;
    let mut figures = loop_figures(&measured, cpu_s);
    if let (Some(before), Some(after)) = (before, log_writes(server)) {
        figures.push(("puts a durable write", measured.calls as f64 / (after - before)));
    }
    figures
}

async fn watchers(server: &Server, cli: &Cli) -> Figures {
    let us_a_call = |(measured, cpu_s): (Measured, f64)| cpu_s * 1e6 / measured.calls as f64;
    let alone = us_a_call(puts(server, cli).await);
    let watchers = Watchers::start(&server.endpoint(), cli.watchers).await;
    let watched = us_a_call(puts(server, cli).await);
    drop(watchers);
    vec![("CPU us/put, alone", alone), ("CPU us/put, watched", watched)]
}

async fn three(program: &Program, cli: &Cli, parent: &Path) -> Figures {
    let cluster = ProcessCluster::start_in(parent, program.clone(), 3, &[QUOTA]);
    let leader = &cluster.members[cluster.leader().await];
    let cpu_s = || cluster.members.iter().map(Server::cpu_s).sum::<f64>();
    let length = Duration::from_secs(cli.seconds);
    let put = |mut client: Client, index| async move {
        client.put(load::key(index), load::value(index)).await.map(|_| ())
    };
    let get = |mut client: Client, index: u32| async move {
        client.get(load::key(index % GET_KEYS), 0).await.map(|_| ())
    };
    let before = cpu_s();
    let puts = load::closed_loops(&leader.endpoint(), CLIENTS, length, put).await;
    let put_cpu_s = cpu_s() - before;
    let before = cpu_s();
    let gets = load::closed_loops(&leader.endpoint(), CLIENTS, length, get).await;
    let get_cpu_s = cpu_s() - before;
    vec![
        ("puts/s", puts.per_second()),
        ("put p50 ms", puts.quantile_ms(0.5)),
        ("put p99 ms", puts.quantile_ms(0.99)),
        ("CPU us/put, 3 servers", put_cpu_s * 1e6 / puts.calls as f64),
        ("gets/s", gets.per_second()),
        ("CPU us/get, 3 servers", get_cpu_s * 1e6 / gets.calls as f64),
    ]
}

async fn get(server: &Server, cli: &Cli) -> Figures {
    load::fill(&server.endpoint(), (0..GET_KEYS).collect(), 0).await;
    let length = Duration::from_secs(cli.seconds);
    let before = server.cpu_s();
    let call = |mut client: Client, index: u32| async move {
        let found = client.get(load::key(index.wrapping_mul(7919) % GET_KEYS), 0).await?;
        assert!(found.is_some(), "an existing key was not found");
        Ok(())
    };
    let measured = load::closed_loops(&server.endpoint(), CLIENTS, length, call).await;
    loop_figures(&measured, server.cpu_s() - before)
}

async fn range(server: &Server, cli: &Cli) -> Figures {
    load::fill(&server.endpoint(), (0..cli.keys).collect(), 0).await;
    let length = Duration::from_secs(cli.seconds);
    let keys = cli.keys;
    let read = async |is_bounded: bool| {
        let call = move |mut client: Client, index: u32| async move {
            let first = index.wrapping_mul(7919) % keys;
            let range_end = if is_bounded { load::key(first + RANGE_LIMIT) } else { load::all_keys().1 };
            let key = load::key(first);
            let limit = RANGE_LIMIT.into();
            client
                .kv
                .range(pb::RangeRequest { key, range_end, limit, ..Default::default() })
                .await
                .map(|_| ())
        };
        let before = server.cpu_s();
        let measured = load::closed_loops(&server.endpoint(), RANGE_CLIENTS, length, call).await;
        (measured.per_second(), (server.cpu_s() - before) * 1e6 / measured.calls as f64)
    };
    let bounded = read(true).await;
    let page = read(false).await;
    vec![
        ("1,000 keys: calls/s", bounded.0),
        ("1,000 keys: CPU us/call", bounded.1),
        ("page of all: calls/s", page.0),
        ("page of all: CPU us/call", page.1),
    ]
}

async fn memory(server: &Server, cli: &Cli) -> Figures {
    let endpoint = server.endpoint();
    let started = Instant::now();
    let before = server.cpu_s();
    load::fill(&endpoint, (0..cli.keys).collect(), 0).await;
    let mut figures =
        vec![("fill s", started.elapsed().as_secs_f64()), ("fill server CPU s", server.cpu_s() - before)];
    tokio::time::sleep(SETTLE).await;
    figures.push(("RSS MB full", server.rss_mb()));
    let mut order: Vec<u32> = (0..cli.keys).collect();
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..3 {
        order.shuffle(&mut rng);
        load::fill(&endpoint, order.clone(), 0).await;
    }
    figures.push(("RSS MB overwritten", server.rss_mb()));
    compact_now(&endpoint).await;
    tokio::time::sleep(SETTLE).await;
    figures.push(("RSS MB compacted", server.rss_mb()));
    figures
}

/// Duration of `work`, and the CPU time and the worst latencies of other clients during it and its aftermath.
async fn measure_with_probe(server: &Server, work: impl Future<Output = ()>) -> Figures {
    let probe = Probe::start(&server.endpoint());
    let before = server.cpu_s();
    let started = Instant::now();
    work.await;
    let took = started.elapsed();
    tokio::time::sleep(AFTERMATH).await;
    let cpu_s = server.cpu_s() - before;
    let worst = probe.end().await;
    vec![
        ("wall ms", took.as_secs_f64() * 1e3),
        ("server CPU s", cpu_s),
        ("worst get ms meanwhile", worst.get.as_secs_f64() * 1e3),
        ("worst put ms meanwhile", worst.put.as_secs_f64() * 1e3),
    ]
}

async fn compact(server: &Server, cli: &Cli) -> Figures {
    let endpoint = server.endpoint();
    for _ in 0..2 {
        load::fill(&endpoint, (0..cli.keys).collect(), 0).await;
    }
    measure_with_probe(server, compact_now(&endpoint)).await
}

/// Waits until all keys are gone, because a call that timed out may still be in progress.
async fn wait_until_deleted(endpoint: &str) {
    let mut client = Client::new(endpoint);
    let started = Instant::now();
    while load::count(&mut client).await.unwrap_or(1) > 0 {
        assert!(started.elapsed() < FINISH_WITHIN, "the keys are not deleted");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn delete(server: &Server, cli: &Cli) -> Figures {
    let endpoint = server.endpoint();
    load::fill(&endpoint, (0..cli.keys).collect(), 0).await;
    let (key, range_end) = load::all_keys();
    let request = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
    let work = async {
        if let Err(status) = Client::new(&endpoint).kv.delete_range(request).await {
            eprintln!("the delete continues after an error: {status}");
        }
        wait_until_deleted(&endpoint).await;
    };
    measure_with_probe(server, work).await
}

async fn revoke(server: &Server, cli: &Cli) -> Figures {
    let endpoint = server.endpoint();
    let mut client = Client::new(&endpoint);
    let id = client.grant(100_000).await.expect("served");
    load::fill(&endpoint, (0..cli.lease_keys).collect(), id).await;
    let work = async {
        if let Err(status) = client.lease.lease_revoke(pb::LeaseRevokeRequest { id }).await {
            eprintln!("the revocation continues after an error: {status}");
        }
        wait_until_deleted(&endpoint).await;
    };
    measure_with_probe(server, work).await
}

/// Enables authentication with the users root and `name`, who may access `ranges` ranges. Returns both tokens.
async fn with_users(client: &mut Client, name: &str, ranges: u32) -> [&'static str; 2] {
    for user in ["root", name] {
        client.auth.user_add(transcript::user(user, "pw")).await.expect("auth is off");
    }
    client.auth.user_grant_role(transcript::give("root", "root")).await.expect("auth is off");
    for role in 0..ranges.div_ceil(10) {
        let role_name = format!("r{role}");
        client.auth.role_add(transcript::role(&role_name)).await.expect("auth is off");
        for range in (role * 10..ranges).take(10) {
            // Only every other key, so that no two ranges are adjacent and can be merged.
            let permission =
                Permission { perm_type: 2, key: load::key(range * 2), range_end: load::key(range * 2 + 1) };
            let grant =
                pb::AuthRoleGrantPermissionRequest { name: role_name.clone(), perm: Some(permission) };
            client.auth.role_grant_permission(grant).await.expect("auth is off");
        }
        client.auth.user_grant_role(transcript::give(name, &role_name)).await.expect("auth is off");
    }
    client.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
    let mut tokens = [""; 2];
    for (token, user) in tokens.iter_mut().zip(["root", name]) {
        let login = client.auth.authenticate(transcript::login(user, "pw")).await.expect("a login");
        *token = login.into_inner().token.leak();
    }
    tokens
}

/// CPU time per get of a key that the user may read.
async fn get_as(server: &Server, cli: &Cli, token: &'static str, ranges: u32) -> f64 {
    let get = move |mut client: Client, index: u32| async move {
        client.token = Some(token.to_owned());
        let key = load::key(index % ranges * 2);
        client.kv.range(client.request(pb::RangeRequest { key, ..Default::default() })).await.map(drop)
    };
    let before = server.cpu_s();
    let measured =
        load::closed_loops(&server.endpoint(), CLIENTS, Duration::from_secs(cli.seconds), get).await;
    (server.cpu_s() - before) * 1e6 / measured.calls as f64
}

async fn rights(server: &Server, cli: &Cli) -> Figures {
    const RANGES: u32 = 10_000;
    let [root, user] = with_users(&mut Client::new(&server.endpoint()), "ann", RANGES).await;
    let as_root = get_as(server, cli, root, RANGES).await;
    let as_user = get_as(server, cli, user, RANGES).await;
    vec![("CPU us/get, root", as_root), ("CPU us/get, 10,000 ranges", as_user)]
}

/// A real etcd times out under some loads. The latency counts, and the load continues.
fn accept_timeout<T>(response: Result<T, Status>) -> Result<(), Status> {
    const TIMEOUTS: [&str; 2] = ["etcdserver: request timed out", "context deadline exceeded"];
    match response {
        Err(status) if !TIMEOUTS.contains(&status.message()) => Err(status),
        _ => Ok(()),
    }
}

/// The 99th percentile of puts alone, and of puts while `work` runs.
async fn with_load<W: Future<Output = ()>>(
    server: &Server,
    cli: &Cli,
    token: &'static str,
    work: impl FnOnce(Duration) -> W,
) -> Figures {
    let put = move |mut client: Client, index: u32| async move {
        client.token = (!token.is_empty()).then(|| token.to_owned());
        let request =
            pb::PutRequest { key: load::key(index), value: load::value(index), ..Default::default() };
        accept_timeout(client.kv.put(client.request(request)).await)
    };
    let length = Duration::from_secs(cli.seconds);
    let alone = load::closed_loops(&server.endpoint(), PROBES, length, put).await.quantile_ms(0.99);
    let endpoint = server.endpoint();
    let (measured, ()) = tokio::join!(load::closed_loops(&endpoint, PROBES, length, put), work(length));
    let meanwhile = measured.quantile_ms(0.99);
    vec![("put p99 ms, alone", alone), ("put p99 ms, meanwhile", meanwhile), ("ratio", meanwhile / alone)]
}

async fn logins(server: &Server, cli: &Cli) -> Figures {
    let [root, _] = with_users(&mut Client::new(&server.endpoint()), "ann", 1).await;
    let endpoint = server.endpoint();
    let login = |mut client: Client, _| async move {
        accept_timeout(client.auth.authenticate(transcript::login("ann", "pw")).await)
    };
    with_load(server, cli, root, |length| async move {
        load::closed_loops(&endpoint, 1000, length, login).await;
    })
    .await
}

async fn snapshot(server: &Server, cli: &Cli) -> Figures {
    load::fill(&server.endpoint(), (0..cli.keys).collect(), 0).await;
    let mut client = Client::new(&server.endpoint());
    with_load(server, cli, "", |length| async move {
        let started = Instant::now();
        while started.elapsed() < length {
            let response = client.maintenance.snapshot(pb::SnapshotRequest {}).await;
            let mut chunks = response.expect("served").into_inner();
            while chunks.message().await.expect("served").is_some() {}
        }
    })
    .await
}

/// Runs a benchmark several times on each program in turn, adds the values to `results`, and prints a line for each
/// figure.
async fn run_bench(bench: Bench, programs: &[(&str, Program)], cli: &Cli, results: &mut Results) {
    let parent = cli.directory.clone().unwrap_or_else(std::env::temp_dir);
    let name = bench.name();
    let mut figures = BTreeSet::new();
    for _ in 0..cli.runs {
        for (label, program) in programs.iter().filter(|(_, program)| bench.measures(program)) {
            for (at, (figure, value)) in run_once(bench, program, cli, &parent).await.into_iter().enumerate()
            {
                results.add(&name, figure, label, value);
                figures.insert((at, figure));
            }
        }
    }
    for (_, figure) in figures.into_iter().filter(|(_, figure)| *figure != outage::COURSE) {
        println!("{}", results.line(&name, figure));
    }
}

/// The last commit that has changed more than documents, unless the code has changed since.
fn current_commit() -> Option<String> {
    let mut script = std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../ci/commit"));
    let output = script.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn main() {
    // The clients may use half of a large machine.
    let processor_count = std::thread::available_parallelism().map_or(1, usize::from);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads((processor_count / 2).max(2)).enable_all();
    runtime.build().expect("threads can be started").block_on(run_all());
}

async fn run_all() {
    let mut cli = Cli::parse();
    assert!(cli.runs > 0 && cli.keys > 0, "nothing to measure");
    let mut programs = vec![cli.server.clone().map_or_else(Program::holdfast, Program::Holdfast)];
    if !cli.alone {
        match server_in_any_group(VERSION) {
            Ok(etcd) => programs.push(etcd),
            Err(why) => eprintln!("no comparison with a real etcd: {why}"),
        }
        programs.push(Program::empty());
    }
    let mut programs: Vec<_> = programs.into_iter().map(|program| (program.name(), program)).collect();
    programs.extend(cli.earlier.clone().map(|path| (EARLIER, Program::Holdfast(path))));
    if cli.benches.is_empty() {
        cli.benches = Bench::value_variants().iter().copied().filter(|bench| !bench.is_long()).collect();
    }
    if !holdfast_tests::process::is_release_build() {
        eprintln!("this build is not optimised, so its figures are meaningless");
    }
    println!("medians of {} runs, {} keys, {} s loops", cli.runs, cli.keys, cli.seconds);
    // A build that `--server` names may be of any commit.
    let commit = current_commit().filter(|_| cli.server.is_none());
    for &bench in &cli.benches {
        if cli.resume && commit.as_ref().is_some_and(|commit| Results::stored().has(&bench.name(), commit)) {
            continue;
        }
        if matches!(bench, Bench::Nodes) && holdfast_report::find_program("kube-apiserver").is_none() {
            eprintln!("nodes is not measured, because kube-apiserver is not in the PATH");
            continue;
        }
        let mut results = Results::default();
        run_bench(bench, &programs, &cli, &mut results).await;
        if cli.write && bench.has_rows() {
            results.write_report(commit.as_deref());
        }
    }
}
