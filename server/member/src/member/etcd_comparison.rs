//! Compares this member with those that run etcd, until the takeover: its members, keys, users and leases.
//!
//! Other keys make the member refuse clients, and other keys or members keep it from leading. Other users or leases are
//! only reported: two members find the same difference, and if neither could lead, the cluster might have no leader.

mod keys;
mod leases;
mod users;
mod verdict;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::equality::Equality;
use holdfast_core::Input;
use holdfast_core::base::LogIndex;
use holdfast_core::boundary::EtcdDifference;
use holdfast_core::internal::backup::Backup;
use holdfast_core::request::{Member, Request, Response, StatusResponse};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::from_etcd::EtcdPeers;
use holdfast_net::peer::{Roster, Shared};
use keys::{Keys, KeysOutcome};
use leases::LeaseComparison;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};
use verdict::ComparisonFile;

use crate::config::ServerConfig;
use crate::disk::data_dir::MEMBER;
use crate::event::WorkerEvent;
use crate::host::worker;
use crate::logs::manual::COMPARISON_WITH_ETCD;
use crate::metrics::Metrics;

const INTERVAL: Duration = Duration::from_secs(5);

/// The first comparison may precede the connections to etcd. Clients wait while it is repeated, so often and so soon.
const FIRST_ATTEMPTS: u32 = 10;
const FIRST_PAUSE: Duration = Duration::from_millis(200);

/// Pause between two looks at a member that has not applied an entry yet.
const POLL: Duration = Duration::from_millis(20);

/// Starts the comparisons, if members may run etcd. `published` resolves when this member has caught up, and the result
/// when it may serve clients, which is after the first comparison.
pub fn start(
    config: &ServerConfig,
    shared: &Shared,
    core_handle: &CoreHandle,
    events: &mpsc::UnboundedSender<WorkerEvent>,
    metrics: &Metrics,
    published: oneshot::Receiver<()>,
) -> io::Result<oneshot::Receiver<()>> {
    let Some(peers) = shared.etcd.clone() else { return Ok(published) };
    let comparison = EtcdComparison {
        keys: Keys::new(Arc::clone(&peers), core_handle.clone()),
        leases: LeaseComparison::default(),
        verdict: ComparisonFile::new(&config.storage.data_dir.join(MEMBER)),
        findings: Findings::default(),
        peers,
        core_handle: core_handle.clone(),
        roster: shared.roster.clone(),
        events: events.downgrade(),
        metrics: metrics.clone(),
    };
    let (serve, may_serve) = oneshot::channel();
    let member = core_handle.clone();
    worker::start_with_sockets("etcd", move || async move {
        tokio::select! {
            biased;
            () = member.stopped() => {}
            () = comparison.run(published, serve) => {}
        }
    })?;
    Ok(may_serve)
}

struct EtcdComparison {
    keys: Keys,
    leases: LeaseComparison,
    verdict: ComparisonFile,
    findings: Findings,
    peers: Arc<EtcdPeers>,
    core_handle: CoreHandle,
    roster: watch::Receiver<Roster>,
    events: mpsc::WeakUnboundedSender<WorkerEvent>,
    metrics: Metrics,
}

/// What is known about one part of the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Finding {
    #[default]
    Unknown,
    Equal,
    Different,
}

/// What the comparisons have found.
#[derive(Default)]
struct Findings {
    /// An earlier run may have found this.
    keys: Finding,
    users: Finding,
    /// The time and the revision of the first equal hash in this run.
    first_equal: Option<(Instant, i64)>,
    /// What is reported about the keys. `None`: no comparison has ended.
    equality: Option<Equality>,
    /// Whether the members differed at the last comparison. That is normal for a moment after a change.
    had_other_members: bool,
    /// What the node has been told.
    difference: Option<EtcdDifference>,
}

impl EtcdComparison {
    async fn run(mut self, published: oneshot::Receiver<()>, serve: oneshot::Sender<()>) {
        if published.await.is_err() {
            return;
        }
        let peers = Arc::clone(&self.peers);
        let mut serve = Some(serve);
        // The receiver is gone if the process is shutting down.
        let mut begin_serving = || serve.take().map(|serve| serve.send(()));
        let compare = async {
            self.core_handle.host_facts().equality = Some(Equality::Unknown);
            self.findings.keys = self.verdict.read();
            while self.findings.difference != Some(EtcdDifference::Data) {
                self.compare().await;
                begin_serving();
                self.compare_leases().await;
                sleep(INTERVAL).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = peers.takeover() => {}
            () = compare => {}
        }
        self.core_handle.host_facts().equality = None;
        if begin_serving().is_none() {
            info!("Holdfast has taken over the cluster; etcd can no longer be a member of it");
        }
        self.verdict.write(Finding::Unknown);
    }

    async fn compare(&mut self) {
        let is_first = self.findings.equality.is_none();
        let has_other_members = self.has_other_members().await;
        let is_lasting =
            std::mem::replace(&mut self.findings.had_other_members, has_other_members) && has_other_members;
        if is_lasting && self.findings.difference.is_none() {
            error!(
                "this member lists other members than etcd, and does not lead; --max-learners must be that of etcd"
            );
        }

        self.compare_keys().await;
        for _ in 1..FIRST_ATTEMPTS {
            if !is_first || self.findings.equality != Some(Equality::Unknown) {
                break;
            }
            sleep(FIRST_PAUSE).await;
            self.compare_keys().await;
        }
        self.tell_node(match self.findings.keys {
            Finding::Different => Some(EtcdDifference::Data),
            _ => is_lasting.then_some(EtcdDifference::Members),
        });

        self.peers.offer_comparisons(&self.core_handle, self.findings.keys == Finding::Equal);
        self.compare_users(is_first).await;
        self.publish();
    }

    fn tell_node(&mut self, difference: Option<EtcdDifference>) {
        if std::mem::replace(&mut self.findings.difference, difference) != difference
            && let Some(events) = self.events.upgrade()
        {
            // The core loop may have ended.
            events.send(WorkerEvent::Input(Input::ComparedWithEtcd(difference))).ok();
        }
    }

    async fn compare_keys(&mut self) {
        let Some(status) = status(&self.core_handle).await else { return };
        let before = self.findings.keys;
        let compacted = self.metrics.store.compact_revision.get();
        let outcome = self.keys.compare(&status, compacted, before == Finding::Equal).await;

        // The node refuses clients before the log says so, and before the file is written.
        let is_equal = matches!(outcome, KeysOutcome::Equal { .. });
        if matches!(outcome, KeysOutcome::Different { .. }) || (before == Finding::Different && !is_equal) {
            self.tell_node(Some(EtcdDifference::Data));
        }

        let Findings { keys, first_equal, equality, .. } = &mut self.findings;
        *equality = Some(match (outcome, before) {
            (KeysOutcome::Equal { revision }, _) => {
                if first_equal.is_none() {
                    info!(revision, "this member follows etcd, and has the same data");
                }
                *keys = Finding::Equal;
                let (since, first) = *first_equal.get_or_insert((Instant::now(), revision));
                Equality::Equal {
                    seconds: since.elapsed().as_secs(),
                    writes: (revision - first).max(0).cast_unsigned(),
                }
            }
            (KeysOutcome::Different { .. }, _) | (_, Finding::Different) => {
                let revision =
                    if let KeysOutcome::Different { revision } = outcome { Some(revision) } else { None };
                error!(
                    revision,
                    "the data of this member differs from that of etcd; it serves no clients and does not lead, but \
                     still votes; keep it running, and save a backup of each member; see {COMPARISON_WITH_ETCD}"
                );
                *keys = Finding::Different;
                self.core_handle.close();
                Equality::Different
            }
            (_, Finding::Equal) => {
                first_equal.get_or_insert((Instant::now(), status.header.revision));
                equality.unwrap_or(Equality::Equal { seconds: 0, writes: 0 })
            }
            (KeysOutcome::Deferred, Finding::Unknown) => {
                if *equality != Some(Equality::Deferred) {
                    warn!(
                        "the keys of this member are not compared yet, because etcd's leader would pause writes to \
                         hash \
                         them; they are compared after two compactions"
                    );
                }
                Equality::Deferred
            }
            (KeysOutcome::Undecided, Finding::Unknown) => Equality::Unknown,
        });
        if *keys != before {
            self.verdict.write(*keys);
        }
    }

    async fn compare_users(&mut self, is_first: bool) {
        let before = self.findings.users;
        let found = users::compare(&self.peers, &self.core_handle).await;
        match found {
            Finding::Unknown if is_first => info!(
                "users and roles are not compared yet; etcd does not report them to members, so that needs a second \
                 member of Holdfast"
            ),
            // A difference ends with the member that had it.
            Finding::Unknown if !self.peers.other_members().is_empty() || before == Finding::Equal => return,
            Finding::Equal if before != found => info!("users and roles are the same as on another member"),
            Finding::Different if before != found => error!(
                "users or roles differ from those of the other members of Holdfast; keep all members running, and \
                 compare `user get` and `role get` on each before you replace one"
            ),
            _ => {}
        }
        self.findings.users = found;
    }

    async fn compare_leases(&mut self) {
        let Some(status) = status(&self.core_handle).await else { return };
        let before = self.leases.differing;
        self.leases.compare(&self.peers, &self.core_handle, status.leader).await;
        if let Some(lease) = self.leases.differing.filter(|lease| before != Some(*lease)) {
            error!(
                "lease-id" = format!("{:016x}", lease.0),
                "etcd's leader lacks a lease of this member, or has it with another TTL; keep all members running, and \
                 save a backup of each before you replace one"
            );
        }
        self.publish();
    }

    fn publish(&self) {
        let Findings { keys, users, equality, difference, .. } = self.findings;
        let parts = [("keys", keys), ("users", users), ("leases", self.leases.finding())];
        let differs = parts.iter().any(|(_, finding)| *finding == Finding::Different);
        let equality = if differs { Equality::Different } else { equality.unwrap_or(Equality::Unknown) };
        self.core_handle.host_facts().equality = Some(equality);
        self.metrics.etcd.set(equality);
        self.metrics.etcd.differs.set((differs || difference.is_some()).into());
        for (part, finding) in parts {
            self.metrics.etcd.set_compared(part, finding != Finding::Unknown);
        }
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

async fn status(core_handle: &CoreHandle) -> Option<StatusResponse> {
    let Ok(Response::Status(status)) = core_handle.call_as_root(Request::Status).await else { return None };
    Some(status)
}

/// The state of this member without its keys, when it has applied `index`. `None`: it does not get there in time.
async fn backup_from(core_handle: &CoreHandle, index: LogIndex) -> Option<Box<Backup>> {
    let catch_up = async {
        while status(core_handle).await?.raft_applied_index < index.0 {
            sleep(POLL).await;
        }
        Some(())
    };
    timeout(INTERVAL, catch_up).await.ok()??;
    let Ok(Response::Backup { backup, .. }) = core_handle.call_as_root(Request::Backup).await else {
        return None;
    };
    Some(backup)
}
