//! Power loss tests of the real disk writer. A server records its system calls while clients write and it is restarted.
//! Then, in memory, the power fails after each call, and the disks that this can leave are booted.
//! `HOLDFAST_POWER_SEED` draws other losses, `HOLDFAST_POWER_WAVES` makes the recording longer.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::Group;
use holdfast_tests::client::Client;
use holdfast_tests::power_loss::{AckedWrite, Acknowledgement, Losses, Purpose, Recording};
use holdfast_tests::process::{Program, Server};

const WRITERS: usize = 6;
const RUNS: usize = 3;
/// Nothing is written between two waves, so the last acknowledged write depends only on its own sync.
const PAUSE: Duration = Duration::from_millis(10);
const PUTS_OF_A_WAVE: usize = 4;

/// The recording of one server process, which grows while clients write.
#[derive(Clone)]
struct SyscallRecording {
    run: usize,
    path: PathBuf,
}

impl SyscallRecording {
    fn describe(&self, write: AckedWrite) -> Acknowledgement {
        let log_bytes = std::fs::metadata(&self.path).expect("the server writes it").len();
        Acknowledgement { run: self.run, log_bytes, write }
    }
}

/// A few puts on few keys, one after another, and sometimes a lease.
async fn write(
    mut client: Client,
    recording: SyscallRecording,
    writer: usize,
    wave: usize,
) -> Vec<Acknowledgement> {
    let mut reported = Vec::new();
    for put in 0..PUTS_OF_A_WAVE {
        let key = format!("key-{writer}-{}", (wave + put) % 8).into_bytes();
        let value =
            format!("{}-{writer}-{wave}-{put}-{}.", recording.run, "v".repeat(wave * 37 % 400)).into_bytes();
        let revision = client.put(key.clone(), value.clone()).await.expect("served");
        reported.push(recording.describe(AckedWrite::Put { revision, key, value }));
    }
    if wave % 8 == writer {
        let lease = client.grant(100_000).await.expect("served");
        reported.push(recording.describe(AckedWrite::Granted { lease }));
    }
    reported
}

async fn record(scratch: &Path, waves: usize) -> Recording {
    let mut recording = Recording::default();
    let mut server = Server::new(Program::holdfast(), &scratch.join("data"), "one");
    server.bootstrap(&["--initial-cluster", &format!("one={}", server.peer_url())]);
    for number in 0..RUNS {
        let process_recording =
            SyscallRecording { run: number, path: scratch.join(format!("syscalls-{number}")) };
        server.set_variable("HOLDFAST_DISK_TAPE", &process_recording.path.to_string_lossy());
        server.spawn();
        server.wait_ready();
        let clients: Vec<Client> = (0..WRITERS).map(|_| Client::new(&server.endpoint())).collect();
        for wave in 0..waves {
            let writers = clients
                .iter()
                .enumerate()
                .map(|(n, client)| write(client.clone(), process_recording.clone(), n, wave));
            recording.acknowledged.extend(join_all(writers).await.into_iter().flatten());
            if wave % 6 == 5 {
                compact(clients[0].clone()).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
        // While nothing is written, there is no system call that is not recorded yet.
        server.terminate();
        recording.logs.push(std::fs::read(&process_recording.path).expect("the server wrote it"));
    }
    recording
}

/// Compacts the history, so that checkpoints stay small.
async fn compact(mut client: Client) {
    let revision = client.put("compacted", "v").await.expect("served") - 50;
    let request = pb::CompactionRequest { revision, physical: false };
    client.kv.compact(request).await.expect("it is not compacted yet");
}

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_power_loss_after_any_system_call() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let recording = record(scratch.path(), number("HOLDFAST_POWER_WAVES", 12) as usize).await;
    let losses = Losses::of(&recording).expect("complete logs");
    let seed = number("HOLDFAST_POWER_SEED", 1);
    let states_min = Group::Ring3.sample_or_full(2_000, 10_000);
    let report = losses.check(seed, states_min).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    println!("power loss: {} acknowledgements, none lost: {report:?}", recording.acknowledged.len());
    assert!(report.states >= states_min, "{report:?}");
    assert!(report.checkpoints > 0 && report.torn_tails > 0 && report.sectors_lost > 0, "{report:?}");
    assert!(report.watermarks * 2 > report.states, "{report:?}");

    let without = losses.without_syncs(100).expect("the log matches the recording");
    println!("power loss: omitted syncs, and how many of them the check noticed: {without:?}");
    let (omitted, noticed) = without[&Purpose::AcknowledgedPut];
    assert!(omitted > 10 && noticed * 10 > omitted * 8, "too few omitted syncs were noticed");
}
