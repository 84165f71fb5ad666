//! Three members with the flags of kubeadm, and what an operator does to them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use holdfast_bench::api_server::ControlPlane;
use holdfast_bench::uploader::{Uploader, await_revision};
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Schemes, Server, ctl_command, run};
use holdfast_tests::wait::until;
use serde_json::Value;

use crate::Options;

pub const MEMBERS: usize = 3;

pub struct Store {
    cluster: ProcessCluster,
    programs: PathBuf,
}

impl Store {
    pub fn start(options: Options) -> Store {
        let etcd = Program::Etcd(options.etcd);
        let mut cluster = ProcessCluster::prepare(&std::env::temp_dir(), etcd, Schemes::SECURE, MEMBERS, &[]);
        ControlPlane::write_certificates(cluster.scratch());
        let directory = cluster.scratch().display().to_string();
        for member in &mut cluster.members {
            member.bootstrap(&[
                "--snapshot-count=10000",
                "--feature-gates=InitialCorruptCheck=true",
                "--watch-progress-notify-interval=5s",
            ]);
            for prefix in ["--", "--peer-"] {
                member.bootstrap(&[
                    &format!("{prefix}cert-file={directory}/admin.pem"),
                    &format!("{prefix}key-file={directory}/admin.key"),
                    &format!("{prefix}trusted-ca-file={directory}/ca.pem"),
                    &format!("{prefix}client-cert-auth=true"),
                ]);
            }
        }
        cluster.start_all();
        Store { cluster, programs: options.programs }
    }

    pub async fn start_control_plane(&self) -> ControlPlane {
        let flags = [
            "--etcd-cafile=ca.pem",
            "--etcd-certfile=admin.pem",
            "--etcd-keyfile=admin.key",
            "--etcd-compaction-interval=10s",
        ];
        let mut plane = ControlPlane::start(self.cluster.scratch(), &self.cluster.endpoints(), &flags).await;
        plane.start_controllers();
        plane
    }

    pub async fn start_uploader(&self) -> Uploader {
        let flags = ["--every=1h", "--changes-every=1s"];
        Uploader::start(self.ctl(), &flags, self.cluster.scratch().join("archive")).await
    }

    fn ctl(&self) -> Command {
        let mut command =
            ctl_command(&self.programs.join("holdfastctl"), &self.cluster.endpoints().join(","));
        for (flag, file) in [("--cacert", "ca.pem"), ("--cert", "admin.pem"), ("--key", "admin.key")] {
            command.arg(flag).arg(self.cluster.scratch().join(file));
        }
        command
    }

    /// The index of the leader. All members must be running.
    pub async fn leader(&self) -> usize {
        let leads = |member: &Value| member["Status"]["leader"] == member["Status"]["header"]["member_id"];
        let mut leader = None;
        until("there is a leader", async || {
            let printed = run(self.ctl().args(["endpoint", "status", "--write-out=json"]));
            leader = serde_json::from_str::<Vec<Value>>(&printed).expect("a list").iter().position(leads);
            leader.is_some()
        })
        .await;
        leader.expect("the condition holds")
    }

    /// Replaces etcd with Holdfast.
    pub fn move_member(&mut self, index: usize) {
        let member = &mut self.cluster.members[index];
        member.terminate();
        member.set_program(Program::Holdfast(self.programs.join("holdfast")));
        member.set_flags(&["--from-etcd"]);
        self.restart(index);
    }

    pub fn kill(&mut self, index: usize) {
        self.cluster.members[index].kill();
    }

    pub fn restart(&mut self, index: usize) {
        self.cluster.members[index].spawn();
        self.cluster.members[index].wait_ready();
    }

    /// Destroys all members, and starts new ones from the archive.
    pub async fn restore(&mut self, uploader: Uploader, revision: i64) {
        let utl = self.programs.join("holdfastutl");
        let archive = uploader.archive.clone();
        await_revision(&utl, &archive, revision).await;
        drop(uploader);
        let initial_cluster = self.cluster.initial_cluster();
        for member in &mut self.cluster.members {
            member.kill();
            member.set_flags(&[]);
            fs::remove_dir_all(member.directory()).expect("scratch is writable");
            let mut restore = Command::new(&utl);
            restore.args(["snapshot", "restore", &format!("--rev={revision}")]).arg(&archive);
            restore.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
            run(restore.args(["--initial-cluster", &initial_cluster, "--data-dir"]).arg(member.directory()));
        }
        self.cluster.members.iter_mut().for_each(Server::spawn);
        self.cluster.members.iter_mut().for_each(Server::wait_ready);
    }
}
