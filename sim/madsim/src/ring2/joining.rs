//! A member that joins during the fault phase: first as a learner, then as a voter. It may be removed again,
//! also while it is stopped, so that it can learn of its removal only from the connections of the others.

use std::sync::Mutex;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb::{self as pb, cluster_client::ClusterClient};
use madsim::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::cluster::SimCluster;
use super::member::{Parts, ip};
use super::random_run::lock;
use crate::clients::client::Shared;
use holdfast_sim::rng::Rng;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// The member that will join.
pub struct JoiningMember {
    pub parts: Parts,
    pub rng: Rng,
    /// Requests that have not succeeded by then are abandoned.
    pub until: Instant,
}

impl JoiningMember {
    pub async fn join_and_leave(mut self, cluster: &Mutex<SimCluster>, shared: &Shared) {
        sleep(Duration::from_nanos(self.rng.between(1_000_000_000, 3_000_000_000))).await;
        let url = format!("http://{}:2380", ip(self.parts.number));
        let add = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner: true };
        let JoiningMember { parts, mut rng, until } = self;
        let number = parts.number;
        let client = MembershipClient { until };
        let added = client.retry(cluster, &mut rng, move |mut client| {
            let add = add.clone();
            async move { Some(client.member_add(add).await.ok()?.into_inner().member?.id) }
        });
        let Some(id) = added.await else { return };
        lock(cluster).add(parts);
        let mark = |what: &'static str| shared.record(|history, _| history.mark(what));
        mark("learners_added");
        let promoted = client.retry(cluster, &mut rng, move |mut client| async move {
            client.member_promote(pb::MemberPromoteRequest { id }).await.ok().map(drop)
        });
        if promoted.await.is_none() {
            return;
        }
        mark("learners_promoted");
        sleep(Duration::from_nanos(rng.between(1, 2_000_000_000))).await;
        if rng.chance(0.8) {
            let member = lock(cluster).members[number].clone();
            let is_stopped = rng.chance(0.6);
            member.set_wanted(!is_stopped);
            let removed = client.retry(cluster, &mut rng, move |mut client| async move {
                client.member_remove(pb::MemberRemoveRequest { id }).await.ok().map(drop)
            });
            if removed.await.is_some() {
                member.record_removal();
                mark("members_removed");
                if is_stopped {
                    mark("removed_while_down");
                }
            }
            if is_stopped {
                sleep(Duration::from_nanos(rng.log_between(1_000_000, 2_000_000_000))).await;
                member.set_wanted(true);
            }
        }
    }
}

/// Sends a request to one member after the other until one accepts it.
struct MembershipClient {
    until: Instant,
}

impl MembershipClient {
    async fn retry<T, F>(
        &self,
        cluster: &Mutex<SimCluster>,
        rng: &mut Rng,
        call: impl Fn(ClusterClient<Channel>) -> F,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        while Instant::now() < self.until {
            let (clients, server) = {
                let cluster = lock(cluster);
                let m = rng.below(3) as usize;
                (cluster.clients.id(), cluster.members[m].server().clone())
            };
            let clients = Handle::current().get_node(clients).expect("the clients' machine runs");
            let call = call(ClusterClient::new(server.channel()));
            let response = clients.spawn(timeout(Duration::from_secs(3), call));
            if let Ok(Ok(Some(result))) = response.await {
                return Some(result);
            }
            sleep(PAUSE).await;
        }
        None
    }
}
