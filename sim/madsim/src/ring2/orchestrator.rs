//! An orchestrator such as Kubernetes, for hosts with `--members-file`. It scales between three and five hosts, loses
//! or damages volumes, and updates each host's copy of the file late. It never destroys a majority.
//!
//! Checks: in the end, exactly the wanted hosts are voters. No member is removed that has its data and is in every
//! file. A damaged majority changes no file.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb::{self as pb, cluster_client::ClusterClient};
use holdfast_sim::exceptions::Exception;
use holdfast_sim::rng::Rng;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::SimCluster;
use super::member::{SimMember, Start, named_urls};
use super::random_run::{lock, servers_and_clients};
use crate::clients::client::Shared;

/// The number of hosts in the large cluster.
pub const HOSTS: usize = 5;

/// The number of hosts in the small one.
const HOSTS_MIN: usize = 3;

/// The share of the seeds that have an orchestrator.
const SHARE: f64 = 0.1;

/// Time limit for the members to match the file after the faults have ended.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The share of the losses in which a volume is damaged instead of emptied.
const DAMAGE_SHARE: f64 = 0.4;

/// The share of the orchestrators that damage a majority in the end, and how long that lasts.
const MAJORITY_SHARE: f64 = 0.3;
const MAJORITY_DAMAGED: Duration = Duration::from_secs(10);

pub struct Orchestrator {
    rng: Rng,
    /// A real directory with the file of each host.
    files: TempDir,
    /// The first hosts are wanted, up to this number.
    size: usize,
    /// What the cluster may not have repaired yet. A further loss could cost its majority.
    loss: Option<Loss>,
    /// The hosts that have ever had their volume lost or damaged.
    wiped: BTreeSet<usize>,
    has_scaled_down: bool,
}

#[derive(Clone, Copy)]
enum Loss {
    /// An empty host that has missed the creation of the cluster is replaced, as if it had lost its volume.
    LateHost,
    Volume(usize),
    LastHosts,
}

impl Orchestrator {
    /// `None`: this seed has no orchestrator.
    pub fn draw(seed: u64) -> Option<Orchestrator> {
        let mut rng = Rng::named(seed, "orchestrator");
        if !rng.chance(SHARE) {
            return None;
        }
        let files = tempfile::tempdir().expect("a scratch directory");
        let size = *rng.pick(&[HOSTS_MIN, HOSTS]);
        let orchestrator = Orchestrator {
            rng,
            files,
            size,
            loss: Some(Loss::LateHost),
            wiped: BTreeSet::new(),
            has_scaled_down: false,
        };
        (0..HOSTS).for_each(|host| orchestrator.update_file(host));
        Some(orchestrator)
    }

    pub fn start_of(&self, host: usize) -> Start {
        Start::MembersFile(self.file_of(host))
    }

    pub fn set_wanted_hosts(&self, cluster: &SimCluster) {
        cluster.members[HOSTS_MIN..].iter().for_each(|member| member.set_wanted(member.number < self.size));
    }

    /// Changes the hosts until `until`.
    pub async fn run(&mut self, cluster: &Mutex<SimCluster>, shared: &Shared, until: Instant) {
        while Instant::now() < until {
            sleep(Duration::from_nanos(self.rng.log_between(10_000_000, 2_000_000_000))).await;
            let host = self.rng.below(self.size as u64) as usize;
            self.update_file(host);
            let is_settled = self.check_members(cluster).await.is_ok();
            if is_settled {
                self.loss = None;
            }
            if !self.rng.chance(if is_settled { 0.5 } else { 0.1 }) {
                continue;
            }

            let change = self.change(&lock(cluster), is_settled);
            match change {
                Some(mark) => shared.record(|history, now_ns| {
                    history.add_to_hash(&format!("{now_ns} {mark} {:?}", self.wiped));
                    history.mark(mark);
                }),
                None => shared.excuse(Exception::DisksOfMajority),
            }
        }
    }

    /// Makes a random change, and returns its mark. `None`: the cluster might not survive it.
    fn change(&mut self, cluster: &SimCluster, is_settled: bool) -> Option<&'static str> {
        if self.rng.chance(0.5) {
            let host = match self.loss {
                None => self.rng.below(self.size as u64) as usize,
                Some(Loss::Volume(host)) => host,
                Some(Loss::LateHost | Loss::LastHosts) => return None,
            };
            let is_damage = is_settled && self.rng.chance(DAMAGE_SHARE);
            self.loss = Some(Loss::Volume(host));
            self.wiped.insert(host);
            if is_damage && cluster.members[host].flip_header_bit() {
                return Some("volumes_damaged");
            }
            cluster.members[host].wipe();
            cluster.members[host].start();
            Some("volumes_lost")
        } else if self.size == HOSTS_MIN {
            self.size = HOSTS;
            self.set_wanted_hosts(cluster);
            Some("scaled_up")
        } else if is_settled {
            self.size = HOSTS_MIN;
            self.loss = Some(Loss::LastHosts);
            self.has_scaled_down = true;
            self.set_wanted_hosts(cluster);
            Some("scaled_down")
        } else {
            None
        }
    }

    /// Waits until the members match the hosts. Hosts that have left then return with their old data.
    /// Errors: a check has failed.
    pub async fn settle(&mut self, cluster: &Mutex<SimCluster>) -> Result<(), String> {
        self.wait_for_members(cluster).await?;
        if self.has_scaled_down && self.size == HOSTS_MIN {
            self.size = HOSTS;
            self.set_wanted_hosts(&lock(cluster));
            self.wait_for_members(cluster).await?;
        }
        if self.rng.chance(MAJORITY_SHARE) {
            self.damage_majority(cluster).await?;
            self.wait_for_members(cluster).await?;
        }
        Ok(())
    }

    /// Damages a majority of the hosts for a while, and then puts their files right. Errors: a host has changed them.
    async fn damage_majority(&mut self, cluster: &Mutex<SimCluster>) -> Result<(), String> {
        let count = self.size - self.rng.below(self.size.div_ceil(2) as u64) as usize;
        let mut members = lock(cluster).members[..count].to_vec();
        members.retain(|member| member.flip_header_bit());
        // A removal that the leader proposes now may be committed afterwards.
        self.wiped.extend(0..count);

        let changes =
            |member: &SimMember| (member.disk.digest(), member.data_set_aside.load(Ordering::Relaxed));
        let before: Vec<_> = members.iter().map(|member| changes(member)).collect();
        if members.len() > self.size / 2 {
            sleep(MAJORITY_DAMAGED).await;
        }

        for (member, before) in members.iter().zip(before) {
            if changes(member) != before {
                return Err(format!(
                    "safety/damaged  m{} has changed its files without a majority",
                    member.number
                ));
            }
            member.flip_header_bit();
        }
        Ok(())
    }

    /// Updates all files, and restarts processes until the members match them.
    async fn wait_for_members(&self, cluster: &Mutex<SimCluster>) -> Result<(), String> {
        (0..HOSTS).for_each(|host| self.update_file(host));
        let began = Instant::now();
        while let Err(why) = self.check_members(cluster).await {
            lock(cluster).failure().map_err(|why| format!("died/member  {why}"))?;
            if began.elapsed() > SETTLE_TIMEOUT {
                return Err(format!("liveness/members  {} hosts are wanted, but {why}", self.size));
            }
            lock(cluster).end_faults();
            sleep(Duration::from_secs(1)).await;
        }
        let was_removed =
            |host: usize| lock(cluster).members[host].data_set_aside.load(Ordering::Relaxed) > 0;
        match (0..HOSTS_MIN).find(|host| was_removed(*host) && !self.wiped.contains(host)) {
            Some(host) => Err(format!("safety/removed  m{host} had its data and was in every file")),
            None => Ok(()),
        }
    }

    /// Checks that each wanted host lists exactly the wanted hosts, as voters.
    async fn check_members(&self, cluster: &Mutex<SimCluster>) -> Result<(), String> {
        let (servers, clients) = servers_and_clients(cluster);
        let wanted: Vec<_> = (0..self.size).map(|host| format!("voter m{host}")).collect();
        for (host, server) in servers[..self.size].iter().enumerate() {
            let mut client = ClusterClient::new(server.channel());
            let list = async move { client.member_list(pb::MemberListRequest { linearizable: true }).await };
            let Ok(Ok(Ok(list))) = clients.spawn(timeout(Duration::from_millis(500), list)).await else {
                return Err(format!("m{host} does not serve"));
            };
            let describe =
                |it: &pb::Member| format!("{} {}", if it.is_learner { "learner" } else { "voter" }, it.name);
            let mut listed: Vec<_> = list.get_ref().members.iter().map(describe).collect();
            listed.sort();
            if listed != wanted {
                return Err(format!("m{host} lists {listed:?}"));
            }
        }
        Ok(())
    }

    fn file_of(&self, host: usize) -> PathBuf {
        self.files.path().join(host.to_string())
    }

    fn update_file(&self, host: usize) {
        std::fs::write(self.file_of(host), named_urls(0..self.size).join("\n")).expect("it is writable");
    }
}
