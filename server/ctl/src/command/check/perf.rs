//! `check perf`: makes puts at a fixed rate for a minute.

use std::time::Duration;

use holdfast_client::Client;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::load::{Load, Puts};
use super::report::CallStatistics;
use super::{AUTO_COMPACT, AUTO_DEFRAG, LOAD, check_no_keys, compact, defragment, delete_keys, load};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::print_line;
use crate::signals::Signals;
use crate::terminal;

const PREFIX: Flag<String> =
    Flag::text("prefix", "/etcdctl-check-perf/", "prefix of the test keys; no existing key may have it");

pub static SPEC: Spec = Spec::leaf("perf", "Tests whether the cluster sustains a rate of writes", |parsed| {
    Box::pin(perf(parsed))
})
.long(
    "Tests whether the cluster sustains a rate of writes.

For 60 seconds, the test sends 150 (s), 1,000 (m), 8,000 (l) or 15,000 (xl) puts per second, and then
deletes its keys. It passes if no put fails, the throughput exceeds 90% of that rate, no put takes more
than 500 ms, and the standard deviation of the latency is at most 100 ms. Otherwise the exit code is 1.",
)
.flags(&[LOAD.spec, PREFIX.spec, AUTO_COMPACT.spec, AUTO_DEFRAG.spec]);

const DURATION_S: u64 = 60;
const KEY_BYTES: usize = 256;
const VALUE_BYTES: usize = 1024;
/// The limits for a pass: the minimum share of the rate, the slowest call, and the standard deviation.
const RATE_PART_MIN: f64 = 0.9;
const SLOWEST_MAX_S: f64 = 0.5;
const DEVIATION_MAX_S: f64 = 0.1;

struct Size {
    /// Puts per second.
    rate: u32,
    clients: usize,
}

const SIZES: [Size; 4] = [
    Size { rate: 150, clients: 50 },
    Size { rate: 1000, clients: 200 },
    Size { rate: 8000, clients: 500 },
    Size { rate: 15000, clients: 1000 },
];

async fn perf(parsed: &ParsedArgs) -> CommandResult {
    let size = &SIZES[load(parsed)?];
    let prefix = parsed.get(PREFIX);
    let config = globals::config(parsed).await?;
    parsed.printer()?;
    let mut clients = Vec::new();
    for _ in 0..size.clients {
        clients.push(Client::connect(config.clone()).await.map_err(bad_connection)?);
    }
    let mut signals = Signals::new().map_err(Exit::error)?;
    check_no_keys(&clients[0], &prefix, "'").await?;
    let puts = Puts { prefix: prefix.clone(), key_bytes: KEY_BYTES, value_bytes: VALUE_BYTES };
    let (report, took) = run(&clients, &puts, size.rate, &mut signals).await;
    match delete_keys(&clients[0], &prefix).await {
        Ok(revision) if parsed.get(AUTO_COMPACT) => compact(&clients[0], revision).await?,
        Ok(_) => {}
        Err(error) => print_line(&format!("FAIL: Cleanup failed during key deletion: ERROR({error})"))?,
    }
    if parsed.get(AUTO_DEFRAG) {
        defragment(&clients[0]).await?;
    }
    check(&report, took, size.rate)
}

/// Makes puts for `DURATION_S` seconds, or until a signal arrives.
async fn run(
    clients: &[Client],
    puts: &Puts,
    rate: u32,
    signals: &mut Signals,
) -> (CallStatistics, Duration) {
    let load = Load::start(clients);
    let began = Instant::now();
    let mut ticks = interval(Duration::from_secs(1) / rate);
    // After a delay, the missed puts are made as soon as clients are free.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let show = terminal::shows_progress();
    let mut shown = 0;
    while began.elapsed() < Duration::from_secs(DURATION_S) {
        tokio::select! {
            _ = ticks.tick() => load.put(puts.next()).await,
            () = signals.recv() => break,
        }
        let seconds = began.elapsed().as_secs();
        if show && seconds > shown {
            shown = seconds;
            terminal::progress(shown, DURATION_S);
        }
    }
    (load.finish().await, began.elapsed())
}

fn check(report: &CallStatistics, took: Duration, rate: u32) -> CommandResult {
    let mut passed = true;
    let mut verdict = |passes: bool, good: String, bad: String| {
        passed &= passes;
        print_line(if passes { &good } else { &bad })
    };
    if !report.failures.is_empty() {
        verdict(false, String::new(), "FAIL: too many errors".to_owned())?;
        for (text, count) in &report.failures {
            verdict(false, String::new(), format!("FAIL: ERROR({text}) -> {count}"))?;
        }
    }
    let achieved = report.rate(took);
    let shown = achieved as u64 + 1;
    verdict(
        achieved / f64::from(rate) > RATE_PART_MIN,
        format!("PASS: Throughput is {shown} writes/s"),
        format!("FAIL: Throughput too low: {shown} writes/s"),
    )?;
    let slowest = report.slowest_s();
    verdict(
        slowest <= SLOWEST_MAX_S,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    )?;
    let deviation = report.deviation_s();
    verdict(
        deviation <= DEVIATION_MAX_S,
        format!("PASS: Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    )?;
    print_line(if passed { "PASS" } else { "FAIL" })?;
    if passed { Ok(()) } else { Err(Exit::silent(1)) }
}
