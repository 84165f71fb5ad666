//! Compares this member with those that run etcd, until the takeover.
//!
//! An etcd applies no entries while it hashes its database. So a large one is hashed only once, at the start of this
//! member. After that, the hashes are compared that both programs record at each compaction anyway.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_core::boundary::EtcdDifference;
use holdfast_core::request::{Member, Request, Response};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::equality::Equality;
use holdfast_net::from_etcd::EtcdPeers;
use holdfast_net::peer::{Roster, Shared};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use crate::event::Event;
use crate::host::worker;
use crate::metrics::Metrics;

const INTERVAL: Duration = Duration::from_secs(5);

/// Up to this size, a hash takes some milliseconds, and the newest data is compared in each interval.
const SMALL_BYTES_MAX: i64 = 16 << 20;

/// How long a follower of etcd is given to apply what this member has applied.
const FOLLOWER_LAG: Duration = Duration::from_millis(200);

/// Starts the comparisons, if members may run etcd. `published` resolves when this member has caught up, and the result
/// when it may serve clients, which is after the first comparison.
pub fn start(
    shared: &Shared,
    core_handle: &CoreHandle,
    events: &mpsc::UnboundedSender<Event>,
    metrics: &Metrics,
    published: oneshot::Receiver<()>,
) -> io::Result<oneshot::Receiver<()>> {
    let Some(peers) = shared.etcd.clone() else { return Ok(published) };
    let comparison = EtcdComparison {
        peers,
        core_handle: core_handle.clone(),
        roster: shared.roster.clone(),
        events: events.downgrade(),
        metrics: metrics.clone(),
    };
    let (serve, may_serve) = oneshot::channel();
    worker::start_with_sockets("etcd", move || comparison.run(published, serve))?;
    Ok(may_serve)
}

struct EtcdComparison {
    peers: Arc<EtcdPeers>,
    core_handle: CoreHandle,
    roster: watch::Receiver<Roster>,
    events: mpsc::WeakUnboundedSender<Event>,
    metrics: Metrics,
}

/// What the comparisons of this run have found.
#[derive(Default)]
struct Findings {
    /// The time and the revision of the first equal hash.
    first_equal: Option<(Instant, i64)>,
    /// The compact revision at the last comparison.
    compacted: i64,
    /// Whether the members differed then. That is normal for a moment after a change.
    had_other_members: bool,
    difference: Option<EtcdDifference>,
}

impl EtcdComparison {
    async fn run(self, published: oneshot::Receiver<()>, serve: oneshot::Sender<()>) {
        if published.await.is_err() {
            return;
        }
        let mut serve = Some(serve);
        // The receiver is gone if the process is shutting down.
        let mut begin_serving = || serve.take().map(|serve| serve.send(()));
        let compare = async {
            self.core_handle.set_equality(Some(Equality::Unknown));
            let mut findings = Findings::default();
            loop {
                self.compare(&mut findings).await;
                begin_serving();
                sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.peers.takeover() => {}
            () = compare => {}
        }
        self.core_handle.set_equality(None);
        if begin_serving().is_none() {
            info!("Holdfast has taken over the cluster; etcd can no longer be a member of it");
        }
    }

    async fn compare(&self, findings: &mut Findings) {
        let before = findings.difference;
        if before == Some(EtcdDifference::Data) {
            return;
        }
        let has_other_members = self.has_other_members().await;
        let is_lasting =
            std::mem::replace(&mut findings.had_other_members, has_other_members) && has_other_members;
        findings.difference = is_lasting.then_some(EtcdDifference::Members);
        if is_lasting && before.is_none() {
            error!(
                "this member lists other members than etcd, and does not lead; --max-learners must be that of etcd"
            );
        }
        self.compare_data(findings).await;
        if findings.difference != before
            && let Some(events) = self.events.upgrade()
        {
            self.metrics.etcd.differs.set(findings.difference.is_some().into());
            // The core loop may have ended.
            events.send(Event::ComparedWithEtcd(findings.difference)).ok();
        }
    }

    async fn compare_data(&self, findings: &mut Findings) {
        let Ok(Response::Status(status)) = self.core_handle.call_as_root(Request::Status).await else {
            return;
        };
        let previous = std::mem::replace(&mut findings.compacted, self.metrics.store.compact_revision.get());
        let revision = if findings.first_equal.is_none() || status.db_size_in_use_bytes <= SMALL_BYTES_MAX {
            status.header.revision
        } else if 0 < previous && previous < findings.compacted {
            // For the latest compaction, an etcd that has not completed it would hash its database.
            previous
        } else {
            return;
        };
        match self.is_equal_at(revision, status.leader).await {
            None => {}
            Some(true) => {
                if findings.first_equal.is_none() {
                    info!(revision, "this member follows etcd, and has the same data");
                }
                let (since, first) = *findings.first_equal.get_or_insert((Instant::now(), revision));
                self.publish(Equality::Equal {
                    seconds: since.elapsed().as_secs(),
                    writes: (revision - first).max(0).cast_unsigned(),
                });
            }
            Some(false) => {
                error!(
                    revision,
                    "the data of this member differs from that of etcd; it serves no clients and does not lead; save a \
                     backup of both, and remove this member"
                );
                findings.difference = Some(EtcdDifference::Data);
                self.publish(Equality::Different);
                self.core_handle.close();
            }
        }
    }

    fn publish(&self, equality: Equality) {
        self.metrics.etcd.set(equality);
        self.core_handle.set_equality(Some(equality));
    }

    /// Asks one follower of etcd, and further members only while most have another hash. `None`: they do not decide it.
    async fn is_equal_at(&self, revision: i64, leader: MemberId) -> Option<bool> {
        let own = self.core_handle.call_as_root(Request::HashKv { revision }).await;
        let Ok(Response::HashKv { hash, compact_revision, .. }) = own else { return None };
        sleep(FOLLOWER_LAG).await;
        let mut members = self.peers.members();
        members.sort_by_key(|member| *member == leader);
        let mut balance = 0;
        for member in members {
            let theirs = async { self.peers.client(member).await?.hash(revision).await }.await;
            if let Some(theirs) = theirs.ok().filter(|theirs| theirs.compact_revision == compact_revision) {
                balance += if theirs.hash == hash { 1 } else { -1 };
            }
            if balance > 0 {
                return Some(true);
            }
        }
        (balance < 0).then_some(false)
    }

    /// Whether some etcd responds, and none has the voters and learners that this member has.
    async fn has_other_members(&self) -> bool {
        let role = |member: &Member| (member.id, member.is_learner);
        let mut has_response = false;
        for member in self.peers.members() {
            let Ok(list) = async { self.peers.client(member).await?.members().await }.await else { continue };
            if list.members.iter().map(role).eq(self.roster.borrow().members.iter().map(role)) {
                return false;
            }
            has_response = true;
        }
        has_response
    }
}
