//! What the core loop does so that a member with bad data harms no other: it passes on introductions, the ledger and
//! the findings of the scrubber.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::verdict::Verdict;
use holdfast_core::{FurtherInput, FurtherOutput, Instant};
use holdfast_net::peer::{Greeting, Introductions, Meeting};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use super::observed_node::ObservedNode;
use super::verdict_log::VerdictLog;
use crate::config::{ServerConfig, Url};
use crate::metrics::DiskMetrics;

/// The time within which a running member connects to one that has started, on the same machine and on another one. It
/// tries a closed port ten times a second, and a machine that it cannot reach twice.
const LOCAL_CONNECTION_TIME: Duration = Duration::from_millis(300);
const REMOTE_CONNECTION_TIME: Duration = Duration::from_secs(1);

/// A member advertises it unless a flag names another, wherever it listens.
const DEFAULT_PEER_PORT: u16 = 2380;

/// The core loop's end of these queues.
pub struct RecoveryQueues {
    pub introductions: Introductions,
    pub meetings: mpsc::UnboundedReceiver<Meeting>,
    pub inputs: mpsc::UnboundedReceiver<FurtherInput>,
    pub ledger: mpsc::UnboundedSender<Bytes>,
    pub metrics: DiskMetrics,
    pub verdicts: VerdictLog,
    /// Receives the last verdict when the core loop ends.
    pub last_verdict: watch::Sender<Verdict>,
}

impl RecoveryQueues {
    /// Waits until there is something for the node, and passes it. If the future is dropped, nothing is lost.
    pub async fn pass_next(&mut self, node: &mut ObservedNode) {
        tokio::select! {
            biased;
            Some(input) = self.inputs.recv() => node.pass(input),
            Some(meeting) = self.meetings.recv() => meet(node, meeting),
            else => std::future::pending().await,
        }
    }

    /// Passes everything that has arrived.
    pub fn pass_all(&mut self, node: &mut ObservedNode) {
        while let Ok(input) = self.inputs.try_recv() {
            node.pass(input);
        }
        while let Ok(meeting) = self.meetings.try_recv() {
            meet(node, meeting);
        }
    }

    /// Renews the introductions that the probes of connections carry, and reports the verdict.
    pub fn on_tick(&mut self, node: &ObservedNode, now: Instant) {
        let others = node.acquaintances().into_iter();
        self.introductions.publish(others.map(|id| (id, node.introduction(id).encode())).collect());

        self.metrics.in_doubt.set(i64::from(node.is_in_doubt()));
        self.metrics.others_in_doubt.set(node.members_in_doubt().collect());
        self.verdicts.follow(node.verdict(), now);
    }

    pub fn on_end(&self, node: &ObservedNode) {
        self.last_verdict.send_replace(node.verdict().clone());
    }

    pub fn on_output(&self, output: &FurtherOutput) {
        match output {
            FurtherOutput::StoreLedger(contents) => {
                // The writer ends only after the core loop.
                self.ledger.send(contents.clone()).ok();
            }
            FurtherOutput::DoubtEnded { is_proved: true, .. } => {
                info!("this member has all that it may have acknowledged, and counts in the cluster again");
            }
            FurtherOutput::DoubtEnded { .. } => {
                warn!("this member has stopped waiting, and continues with its log")
            }
            &FurtherOutput::SlowDisk { successor, own_ns, majority_ns, .. } => warn!(
                successor = format!("{successor:x}"),
                took = ?Duration::from_nanos(own_ns),
                "majority-took" = ?Duration::from_nanos(majority_ns),
                "transferring leadership, because this disk is much slower than those of the other members"
            ),
            FurtherOutput::LogRepaired => info!("repaired the damaged log"),
            _ => {}
        }
    }
}

/// How long a member that knows no other voter waits for objections to its start.
pub fn objection_time(config: &ServerConfig) -> Duration {
    let listened = &config.listen.peer_urls;
    let advertised = &config.cluster.initial_advertise_peer_urls;

    // No other member can know the port that the system chooses.
    if listened.iter().all(|url| url.port == 0 && !url.scheme.is_socket_file()) {
        return Duration::ZERO;
    }

    let is_proxy =
        |url: &Url| url.port != DEFAULT_PEER_PORT && listened.iter().all(|own| own.port != url.port);
    if listened.iter().chain(advertised).all(is_local) && !advertised.iter().any(is_proxy) {
        LOCAL_CONNECTION_TIME
    } else {
        REMOTE_CONNECTION_TIME
    }
}

fn is_local(url: &Url) -> bool {
    url.scheme.is_socket_file()
        || url.host == "localhost"
        || url.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn meet(node: &mut ObservedNode, Meeting { member, introduction, is_misdirected, reply }: Meeting) {
    if is_misdirected && let Some(other) = introduction {
        return node.pass(FurtherInput::MistakenForAnother(Box::new(other)));
    }

    let objection = introduction.as_ref().and_then(|other| node.judge(other).err());
    let is_removed = node.state().members.is_removed(member);
    let is_stranger = is_removed && introduction.as_ref().is_some_and(|other| !node.confirms_removal(other));
    let own = node.introduction(member).encode();
    if let Some(other) = introduction {
        node.pass(FurtherInput::Introduced(Box::new(other)));
    }

    // The connection may have ended.
    reply.send(Greeting { introduction: own, objection, is_stranger }).ok();
}
