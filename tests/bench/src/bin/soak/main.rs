//! Runs five members with TLS, users, a memory limit and a continuous backup for hours. `ci/soak` starts it.
//!
//! The run consists of rounds. Each has one fault, a recovery, and a calm time at whose end the processes are measured.
//! A broken guarantee is a panic, after which the logs and the data are kept.

#![cfg(not(madsim))]

mod activities;
mod backup;
mod faults;
mod growth;
mod load;
mod plot;
mod registers;
mod site;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Parser;
use holdfast_bench::uploader::Uploader;
use holdfast_sim::rng::Rng;
use tokio::time::sleep;

use faults::Schedule;
use growth::Samples;
use load::Load;
use site::{SPARED, Site};

const CALM: Duration = Duration::from_secs(15);

#[derive(Parser)]
#[command(
    name = "ci/soak",
    bin_name = "ci/soak",
    about = "Runs five members under load and faults, and checks that nothing grows"
)]
struct Options {
    /// Length of the run
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// Number of Kubernetes nodes whose writes are imitated
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(100..=5000))]
    nodes: u32,
    /// Seed of an earlier run, which selects the same faults again
    #[arg(long)]
    seed: Option<u64>,
    /// Injects no faults, and fails after any election or error
    #[arg(long)]
    no_faults: bool,
    /// The server with which the members begin
    #[arg(long, hide = true)]
    previous: PathBuf,
    /// A directory that contains the programs under test and porcupine, and receives data, logs and results
    #[arg(long, hide = true)]
    directory: PathBuf,
}

#[tokio::main]
async fn main() {
    let options = Options::parse();
    let seed = options.seed.unwrap_or_else(rand::random);
    println!("seed {seed}");
    let mut site = Site::start(&options).await;
    let backup_flags = ["--every=3m", "--keep=2", "--changes-every=2s"];
    let mut uploader = Uploader::start(site.ctl(), &backup_flags, site.path("archive")).await;
    let load = Load::start(&site, options.nodes);
    let mut schedule = Schedule::new(Rng::named(seed, "soak"));
    let mut samples = Samples::default();
    let mut fault_counts = BTreeMap::<_, u32>::new();
    let mut checked_count = 0;
    let first_term = site.status(SPARED).await.raft_term;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(60) * options.minutes {
        if !options.no_faults {
            let (fault, member, duration) = schedule.next(site.leader().await);
            println!("{:>6} s  {fault:?}, m{}", began.elapsed().as_secs(), member + 1);
            fault.inject(&mut site, member, duration).await;
            *fault_counts.entry(fault).or_default() += 1;
        }
        site.await_agreement().await;
        load.await_progress().await;
        load.take_latencies();
        sleep(CALM).await;
        assert!(matches!(uploader.process.try_wait(), Ok(None)), "the uploader has ended");
        samples.add(began.elapsed(), &site, &uploader, &load.take_latencies()).await;
        samples.write(&options.directory);
        checked_count += load.registers.check_window(&options.directory).await;
    }
    backup::restore_beside(&site).await;
    load.await_progress().await;
    let error_count = load.report();
    let term_count = site.status(SPARED).await.raft_term - first_term;
    println!("faults: {fault_counts:?}");
    let growth = samples.check();
    assert!(!options.no_faults || term_count == 0, "there were {term_count} elections without a fault");
    assert!(!options.no_faults || error_count == 0, "there were {error_count} errors without a fault");
    println!(
        "soak minutes={} faults={} terms={term_count} errors={error_count} porcupine_calls={checked_count} \
         growth={growth}",
        options.minutes,
        fault_counts.values().sum::<u32>()
    );
}
