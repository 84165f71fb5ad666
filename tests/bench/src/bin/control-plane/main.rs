//! `ci/kubernetes control-plane`: an API server and its controllers keep working while their store moves from etcd,
//! loses its leaders, and is restored from a continuous backup.

#![cfg(not(madsim))]

mod store;
mod workload;

use std::path::PathBuf;

use clap::Parser;

use crate::store::Store;
use crate::workload::{Workload, count_pods, create_deployment, list, scale};

const FAILOVERS: usize = 5;

#[derive(Parser)]
struct Options {
    /// The server of etcd with which the cluster begins
    #[arg(long)]
    etcd: PathBuf,
    /// The directory with holdfast, holdfastctl and holdfastutl
    #[arg(long)]
    programs: PathBuf,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let mut store = Store::start(Options::parse());
    let mut plane = store.start_control_plane().await;
    let api = plane.connect().await;
    create_deployment(&api).await;

    let workload = Workload::start(&api).await;
    let leader = store.leader().await;
    for member in (0..store::MEMBERS).filter(|member| *member != leader).chain([leader]) {
        workload.await_progress().await;
        store.move_member(member);
    }
    let moved = workload.finish().await;
    plane.assert_running();

    let uploader = store.start_uploader().await;
    let workload = Workload::start(&api).await;
    for _ in 0..FAILOVERS {
        let leader = store.leader().await;
        store.kill(leader);
        workload.await_progress().await;
        store.restart(leader);
    }
    let failed_over = workload.finish().await;
    plane.assert_running();

    scale(&api, 7).await;
    let (revision, saved) = list(&api).await;
    // The restore must undo these changes.
    Workload::start(&api).await.finish().await;
    drop(plane);
    store.restore(uploader, revision).await;
    let mut plane = store.start_control_plane().await;
    let api = plane.connect().await;
    assert!(list(&api).await.1 == saved, "the restored objects differ from those of revision {revision}");
    assert_eq!(count_pods(&api).await, 7);
    Workload::start(&api).await.finish().await;
    plane.assert_running();
    println!("move: {moved}; {FAILOVERS} failovers: {failed_over}; restore: {} objects", saved.len());
}
