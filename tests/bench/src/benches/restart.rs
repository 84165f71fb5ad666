//! Measures how long a killed server needs until it can be read again.

use std::time::{Duration, Instant};

use super::{FINISH_WITHIN, Figures, SETTLE, compact_now};
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server};

/// Number of keys that are overwritten between two checks for new checkpoints.
const OVERWRITE_KEYS: u32 = 20_000;
/// Number of rounds of overwriting after which the benchmark stops to wait for a checkpoint.
const ROUNDS_MAX: u32 = 10;

/// A moment between two checkpoints: right after one, or right before the next.
#[derive(Clone, Copy, Debug)]
enum Moment {
    After,
    Before,
}

/// The names of finished checkpoints, and whether one is being written.
fn checkpoints(server: &Server) -> (Vec<String>, bool) {
    let Ok(directory) = std::fs::read_dir(server.directory().join("member/ckpt")) else {
        return Default::default();
    };
    let names = directory.map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned());
    let (finished, unfinished): (Vec<_>, Vec<_>) = names.partition(|name| name.ends_with(".ckpt"));
    (finished, !unfinished.is_empty())
}

/// Overwrites keys and compacts until the server is at `moment`. A real etcd has no checkpoints: there, each key is
/// overwritten once.
async fn bring_to(server: &Server, keys: u32, moment: Moment) {
    if let Program::Etcd(_) = server.program() {
        load::fill(&server.endpoint(), (0..keys).collect(), 0).await;
        return compact_now(&server.endpoint()).await;
    }
    let (before, _) = checkpoints(server);
    for round in 0.. {
        for start in (0..keys).step_by(OVERWRITE_KEYS as usize) {
            let (finished, is_writing) = checkpoints(server);
            match moment {
                Moment::After if finished != before => return,
                Moment::Before if is_writing => return,
                _ => {}
            }
            let end = keys.min(start + OVERWRITE_KEYS);
            load::fill(&server.endpoint(), (start..end).collect(), 0).await;
            compact_now(&server.endpoint()).await;
        }
        if round == ROUNDS_MAX {
            return;
        }
    }
}

/// Kills and restarts the server. Returns the milliseconds until the last key can be read, and the CPU seconds.
async fn kill_and_read(server: &mut Server, keys: u32) -> (f64, f64) {
    server.kill();
    let started = Instant::now();
    server.spawn();
    loop {
        // Uses a new connection each time, because a refused one is not retried immediately.
        let read = Client::new(&server.endpoint()).get(load::key(keys - 1), 0).await;
        if let Ok(found) = read {
            assert!(found.is_some(), "the last key is lost");
            return (started.elapsed().as_secs_f64() * 1e3, server.cpu_s());
        }
        assert!(started.elapsed() < FINISH_WITHIN, "{}", server.log_tail());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Kills a server with `keys` keys right after a checkpoint, and again right before the next one.
pub async fn restart(server: &mut Server, keys: u32) -> Figures {
    load::fill(&server.endpoint(), (0..keys).collect(), 0).await;
    bring_to(server, keys, Moment::After).await;
    let after = kill_and_read(server, keys).await;
    server.wait_ready();
    bring_to(server, keys, Moment::Before).await;
    let before = kill_and_read(server, keys).await;
    vec![
        ("ms to first read, after", after.0),
        ("CPU s to first read, after", after.1),
        ("ms to first read, before", before.0),
        ("CPU s to first read, before", before.1),
        ("peak RSS MB, before", server.peak_rss_mb()),
    ]
}

/// Puts `keys` keys, and kills the server.
pub async fn after_filling(server: &mut Server, keys: u32) -> Figures {
    load::fill(&server.endpoint(), (0..keys).collect(), 0).await;
    tokio::time::sleep(SETTLE).await;
    vec![("RSS MB", server.rss_mb()), ("ms to first read", kill_and_read(server, keys).await.0)]
}
