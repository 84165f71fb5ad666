//! Requests the hashes of the members' data until their comparison is certain.

use std::ops::ControlFlow;

use futures_util::future::join_all;
use holdfast_api::proto::etcdserverpb as pb;

use super::connection::WitnessConnections;
use crate::cluster::findings::Findings;
use crate::cluster::hashes::{Round, Rounds, select};
use crate::cluster::overview::Overview;
use crate::cluster::split::Side;
use crate::cluster::witness::Witness;

/// Compares the data, unless it is larger than `bytes_max`.
pub async fn compare(
    overview: &Overview,
    shown: &Side,
    connections: &WitnessConnections,
    bytes_max: i64,
) -> Findings {
    let mut findings = Findings::default();
    let witnesses = select(overview, shown, bytes_max, &mut findings);
    let Some(mut revision) = witnesses.iter().map(|it| it.revision()).min() else { return findings };

    let mut rounds = Rounds::default();
    loop {
        let request = pb::HashKvRequest { revision };
        let each =
            witnesses.iter().map(|it| connections.call(it, "/etcdserverpb.Maintenance/HashKV", &request));
        let responses = witnesses.iter().copied().zip(join_all(each).await).collect();
        let ControlFlow::Continue(at_current) =
            rounds.judge(overview, &Round { revision, responses }, &mut findings)
        else {
            return findings;
        };

        let common = catch_up(&witnesses, connections).await;
        revision = if at_current { 0 } else { common };
    }
}

/// Waits until the members have applied all that is committed. Returns a revision that all of them have.
async fn catch_up(witnesses: &[&Witness], connections: &WitnessConnections) -> i64 {
    let revision = async |witness: &&Witness| {
        let (_, read) = connections.to(witness).ok()?.read().await.ok()?;
        Some(read.status?.header?.revision)
    };
    let revisions = join_all(witnesses.iter().map(revision)).await;
    witnesses.iter().zip(revisions).map(|(it, revision)| revision.unwrap_or(it.revision())).min().unwrap_or(0)
}
