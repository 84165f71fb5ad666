//! Measures a continuous backup into a directory, a restore from it, and an undo.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_net::proto::etcdserverpb as pb;
use tokio::time::sleep;

use super::Figures;
use crate::load::{self, Measured};
use crate::uploader::Uploader;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server, Signal, built, ctl_command, send_signal};

const CLIENTS: u32 = 64;
const DELTAS: usize = 360;
const DELTA_INTERVAL: Duration = Duration::from_millis(100);
const KEYS_PER_DELTA: u32 = 1000;
const UNDONE_KEYS: u32 = 100_000;

async fn start_uploader(server: &Server, interval: Duration) -> Uploader {
    let ctl = ctl_command(&built("holdfastctl"), &server.endpoint());
    let flags = ["--every=1h", &format!("--changes-every={interval:?}")];
    Uploader::start(ctl, &flags, server.directory().with_file_name("archive")).await
}

/// Puts without an uploader, with one, and with one whose directory is gone. Each has a new server.
pub async fn puts(program: &Program, parent: &Path, length: Duration) -> Figures {
    let measure = async |has_uploader: bool, has_store: bool| -> (Measured, f64) {
        let scratch = tempfile::tempdir_in(parent).expect("a scratch directory");
        let server = Server::start(program.clone(), scratch.path(), &[]);
        let uploader =
            if has_uploader { Some(start_uploader(&server, Duration::from_secs(10)).await) } else { None };
        if let Some(uploader) = uploader.as_ref().filter(|_| !has_store) {
            fs::rename(&uploader.archive, scratch.path().join("gone")).expect("scratch is writable");
        }
        let put = |mut client: Client, index| async move {
            client.put(load::key(index), load::value(index)).await.map(drop)
        };
        let puts = load::closed_loops(&server.endpoint(), CLIENTS, length, put).await;
        (puts, uploader.map_or(0.0, |uploader| uploader.memory_mb("VmHWM:")))
    };
    let (alone, _) = measure(false, false).await;
    let (saved, saved_mb) = measure(true, true).await;
    let (unsaved, unsaved_mb) = measure(true, false).await;
    vec![
        ("puts/s alone", alone.per_second()),
        ("with an uploader: ratio of puts/s", saved.per_second() / alone.per_second()),
        ("with an uploader: ratio of p99", saved.quantile_ms(0.99) / alone.quantile_ms(0.99)),
        ("with an uploader: its peak MB", saved_mb),
        ("store dead: ratio of puts/s", unsaved.per_second() / alone.per_second()),
        ("store dead: ratio of p99", unsaved.quantile_ms(0.99) / alone.quantile_ms(0.99)),
        ("store dead: peak MB of the uploader", unsaved_mb),
    ]
}

/// An undo of a deletion, and then a restore of `keys` keys with and without the deltas after their base.
pub async fn restores(server: &Server, keys: u32) -> Figures {
    let endpoint = server.endpoint();
    load::fill(&endpoint, (0..UNDONE_KEYS).collect(), 0).await;
    let (key, range_end) = load::all_keys();
    let deleted = Client::new(&endpoint)
        .kv
        .delete_range(pb::DeleteRangeRequest { key, range_end, prev_kv: false })
        .await;
    let revision = deleted.expect("served").into_inner().header.expect("a header").revision - 1;
    let probe = load::Probe::start(&endpoint);
    let mut revert = ctl_command(&built("holdfastctl"), &endpoint);
    revert.args(["revert", "--yes", "--prefix", "/registry/", &format!("--rev={revision}")]);
    let undo_s = seconds_of(revert).await;
    let worst = probe.end().await;
    assert_eq!(load::count(&mut Client::new(&endpoint)).await.ok(), Some(UNDONE_KEYS.into()));

    load::fill(&endpoint, (0..keys).collect(), 0).await;
    super::compact_now(&endpoint).await;
    let mut uploader = start_uploader(server, DELTA_INTERVAL).await;
    let mut indexes = (0..keys).cycle();
    while uploader.objects().len() < DELTAS {
        let changed = indexes.by_ref().take(KEYS_PER_DELTA as usize).collect();
        tokio::join!(load::fill(&endpoint, changed, 0), sleep(DELTA_INTERVAL));
    }
    let [resident_mb, peak_mb] = ["VmRSS:", "VmHWM:"].map(|field| uploader.memory_mb(field));
    send_signal(&uploader.process, Signal::TERM);
    uploader.process.wait().expect("the process is ours");
    let restore = |source: &Path, name: &str| {
        let mut command = Command::new(built("holdfastutl"));
        command
            .args(["snapshot", "restore", "--data-dir"])
            .arg(uploader.archive.with_file_name(name))
            .arg(source);
        seconds_of(command)
    };
    let base_s = restore(&uploader.objects().pop().expect("there is a base"), "base").await;
    let all_s = restore(&uploader.archive, "all").await;
    vec![
        ("undo of 100,000 keys: s", undo_s),
        ("slowest put meanwhile: ms", worst.put.as_secs_f64() * 1e3),
        ("uploader: MB", resident_mb),
        ("uploader: peak MB of its first check", peak_mb),
        ("restore of the base: s", base_s),
        ("restore with 360 deltas: ratio", all_s / base_s),
    ]
}

async fn seconds_of(mut command: Command) -> f64 {
    let began = Instant::now();
    let output =
        tokio::task::spawn_blocking(move || command.output()).await.expect("no panic").expect("it was built");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    began.elapsed().as_secs_f64()
}
