//! A host with damaged data has its member removed. It changes no file before that: the removal commits on a majority
//! without this member, which proves that the others have every committed entry.

use std::path::Path;

use holdfast_core::base::ClusterId;
use holdfast_core::internal::Remains;
use holdfast_core::storage::wal::Identity;
use holdfast_core::verdict::Verdict;
use holdfast_net::peer::{MemberList, WaitingHost};
use thiserror::Error;
use tokio::time::sleep;

use super::rules::{Seen, lists, reports};
use super::{PAUSE, ask_all, read};
use crate::config::ClusterSettings;
use crate::peers::listener::PeerListener;

/// What the other hosts report about the member whose files this host has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Unknown,
    AtThisHost,
    Removed,
}

/// Why the files are not those of this host. A wrong volume may have been mounted.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum ForeignData {
    #[error("its files belong to the member at {0}")]
    Member(String),
    #[error("its files belong to cluster {0:x}, which is not that of the other hosts")]
    Cluster(ClusterId),
    #[error("its files have the IDs of the other hosts' cluster, but another history")]
    History,
}

/// Waits until the cluster has removed the member `own`, whose files are `remains`.
pub async fn wait_for_removal(
    file: &Path,
    settings: &ClusterSettings,
    (own, remains): (Identity, &Remains),
    port: &PeerListener,
) -> Result<(), ForeignData> {
    let mut known = Standing::Unknown;
    loop {
        // Ids repeat after a reinstall, so the id in these files may be that of a member whose data is elsewhere.
        let host = match known {
            Standing::Unknown => WaitingHost::damaged(&settings.name),
            Standing::AtThisHost => WaitingHost::lost(&settings.name, own.member_id),
            Standing::Removed => return Ok(()),
        };

        let news = async move {
            loop {
                let hosts = read(file, settings).unwrap_or_default();
                let seen = ask_all(hosts, &settings.name, Some(own.member_id), &port.transport).await;
                match standing(&settings.name, own, remains, &seen) {
                    Ok(found) if found == known || found == Standing::Unknown => sleep(PAUSE).await,
                    news => return news,
                }
            }
        };
        known = tokio::select! {
            biased;
            news = news => news?,
            never = port.serve_waiting_host(host) => match never {},
        };
    }
}

/// `seen`: all hosts of the file, including this one, which has the name `name`.
pub(super) fn standing(
    name: &str,
    own: Identity,
    remains: &Remains,
    seen: &[Seen],
) -> Result<Standing, ForeignData> {
    let has_cluster_id = |list: &&MemberList| list.cluster_id == own.cluster_id;
    if !lists(seen).any(|list| has_cluster_id(&list)) && lists(seen).next().is_some() {
        return Err(ForeignData::Cluster(own.cluster_id));
    }

    let reports = reports(name, own, seen);
    match remains.verdict(&reports) {
        Some(Verdict::SetAside(_)) => return Ok(Standing::Removed),
        Some(_) => return Err(ForeignData::History),
        None => {}
    }

    let related: Vec<Seen> =
        seen.iter().filter(|seen| !remains.is_stranger(&seen.report(own))).cloned().collect();
    let of_cluster = || lists(&related).filter(has_cluster_id);
    let is_here = |member| seen.iter().any(|seen| seen.host.name == name && seen.host.runs(member));
    match of_cluster().flat_map(|list| &list.members).find(|member| member.id == own.member_id) {
        Some(member) if is_here(member) => Ok(Standing::AtThisHost),
        Some(member) => Err(ForeignData::Member(member.peer_urls.join(","))),
        None => Ok(Standing::Unknown),
    }
}
