//! What happens to the cluster in a round, and in which order.

use std::fs::{self, File};
use std::io;
use std::time::Duration;

use holdfast_sim::rng::Rng;
use holdfast_tests::links::LinkState;
use holdfast_tests::process::Signal;
use holdfast_tests::ring3::filler;
use holdfast_tests::wait::until;
use tokio::time::sleep;

use crate::backup::restore_beside;
use crate::site::{MEMBERS, ON_SMALL_DISK, SPARED, Site};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Upgrade,
    Kill,
    Terminate,
    Pause,
    CutOff,
    Replace,
    FillDisk,
    RotateCertificate,
    Restore,
}

/// Upgrades each member, and then repeats all other faults in changing order.
pub struct Schedule {
    rng: Rng,
    upgraded_count: usize,
    /// The faults that are left of the current cycle.
    left: Vec<Fault>,
}

impl Schedule {
    pub fn new(rng: Rng) -> Schedule {
        Schedule { rng, upgraded_count: 0, left: Vec::new() }
    }

    /// The next fault, its member and its duration.
    pub fn next(&mut self, leader: usize) -> (Fault, usize, Duration) {
        use Fault::*;
        let duration = Duration::from_millis(self.rng.log_between(200, 15_000));
        if self.upgraded_count < MEMBERS {
            self.upgraded_count += 1;
            return (Upgrade, self.upgraded_count - 1, duration);
        }
        if self.left.is_empty() {
            self.left = vec![Kill, Terminate, Pause, CutOff, Replace, FillDisk, RotateCertificate, Restore];
        }
        let fault = self.left.swap_remove(self.rng.below(self.left.len() as u64) as usize);
        let members: Vec<usize> = (0..MEMBERS).filter(|member| fault.may_hit(*member)).collect();
        let drawn = *self.rng.pick(&members);
        let hits_leader = self.rng.chance(0.5) && fault.may_hit(leader);
        (fault, if hits_leader { leader } else { drawn }, duration)
    }
}

impl Fault {
    fn may_hit(self, member: usize) -> bool {
        match self {
            Fault::Kill | Fault::Terminate => member != SPARED,
            Fault::Replace => member != SPARED && member != ON_SMALL_DISK,
            Fault::FillDisk => member == ON_SMALL_DISK,
            Fault::Restore => member == SPARED,
            Fault::Upgrade | Fault::Pause | Fault::CutOff | Fault::RotateCertificate => true,
        }
    }

    /// Returns when the fault has ended, and all members run.
    pub async fn inject(self, site: &mut Site, member: usize, duration: Duration) {
        let server = &mut site.cluster.members[member];
        match self {
            Fault::Upgrade => {
                server.terminate();
                site.install(member);
                start(site, member);
            }
            Fault::Kill => {
                server.kill();
                sleep(duration).await;
                start(site, member);
            }
            Fault::Terminate => {
                server.terminate();
                start(site, member);
            }
            Fault::Pause => {
                server.signal(Signal::STOP);
                sleep(duration).await;
                server.signal(Signal::CONT);
            }
            Fault::CutOff => cut_off(site, member, LinkState::Silent, duration).await,
            Fault::Replace => replace(site, member).await,
            Fault::FillDisk => fill_disk(site, member, duration).await,
            Fault::RotateCertificate => {
                site.issue("member");
                // Only new connections use it.
                cut_off(site, member, LinkState::Refused, Duration::from_millis(100)).await;
            }
            Fault::Restore => restore_beside(site).await,
        }
    }
}

fn start(site: &mut Site, member: usize) {
    site.cluster.members[member].spawn();
    site.cluster.members[member].wait_ready();
}

async fn cut_off(site: &Site, member: usize, state: LinkState, duration: Duration) {
    site.links.set_around(member, state);
    sleep(duration).await;
    site.links.set_around(member, LinkState::Open);
}

/// The member loses its disk, and returns under another id.
async fn replace(site: &mut Site, member: usize) {
    let id = site.header(member).await.member_id;
    site.cluster.members[member].kill();
    let server = &site.cluster.members[member];
    fs::remove_dir_all(server.directory()).expect("scratch is writable");
    until("another member leads", async || ![0, id].contains(&site.status(SPARED).await.leader)).await;
    change_members(site, &["remove", &format!("{id:x}")]).await;
    change_members(site, &["add", server.name(), "--peer-urls", &server.peer_url()]).await;
    site.cluster.members[member].set_variable("ETCD_INITIAL_CLUSTER_STATE", "existing");
    start(site, member);
}

/// A member refuses changes until it has been connected to the others for some seconds.
async fn change_members(site: &Site, arguments: &[&str]) {
    until("the members change", async || {
        let output = site.ctl().arg("member").args(arguments).output().expect("it has run before");
        let refusal = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() || refusal.contains("unhealthy cluster"), "{arguments:?}: {refusal}");
        output.status.success()
    })
    .await;
}

/// Keeps the disk full until the log has used up the space that it had reserved, and then for `duration`.
async fn fill_disk(site: &Site, member: usize, duration: Duration) {
    let server = &site.cluster.members[member];
    let complaints = || server.log().matches("the disk has no space for the log").count();
    let before = complaints();
    let path = server.directory().join("ballast");
    let mut ballast = File::create(&path).expect("the disk has space");
    let mut client = site.client(SPARED).await;
    until("the log has no space", async || {
        let error = io::copy(&mut io::repeat(0), &mut ballast).expect_err("the source has no end");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        // This may time out if the full disk is the leader's.
        client.kv.txn(filler()).await.ok();
        complaints() > before
    })
    .await;
    sleep(duration).await;
    fs::remove_file(path).expect("it was created above");
}
