//! Converts the data directory of etcd before the start, if `--from-etcd` allows that.

use futures_util::future::join_all;
use holdfast_core::lease::ttl_min_s;
use holdfast_net::from_etcd::{EtcdMember, Rules};
use holdfast_net::listen::is_real_etcd;
use holdfast_net::peer::PeerTransport;

use super::error::ServeError;
use crate::config::ServerConfig;
use crate::disk::data_dir::{Refusal, Survey};
use crate::disk::from_etcd::{EtcdDirectory, NotConverted, finish};
use crate::host::Progress;
use crate::tls::ports::Secured;

/// Does nothing with a directory of this program, so the flag can stay.
pub async fn convert(
    config: &ServerConfig,
    secured: &mut Secured,
    progress: &Progress,
) -> Result<(), ServeError> {
    let dir = &config.storage.data_dir;
    let wal_dir = config.storage.wal_dir.as_deref();
    finish(dir)?;
    let is_of_etcd = || matches!(Survey::of(dir, wal_dir), Err(Refusal::RealEtcd { .. }));
    if !config.storage.from_etcd || !is_of_etcd() {
        return Ok(());
    }
    let directory = EtcdDirectory::lock(dir, wal_dir)?;
    let heartbeat_ns = u64::try_from(config.raft.heartbeat_interval.as_nanos()).unwrap_or(u64::MAX);
    let ttl_min_s = ttl_min_s(config.raft.election_ticks().into(), heartbeat_ns);
    let member = directory.read(Rules::new(ttl_min_s, config.cluster.max_learners), progress)?;
    secured.add_self_signed(&config.security, &config.listen, dir)?;
    check_no_etcd_runs(&member, &secured.transport).await?;
    directory.replace(member, progress).await?;
    Ok(finish(dir)?)
}

/// Refuses to convert one member of a running cluster, which would then tolerate one failure less.
async fn check_no_etcd_runs(own: &EtcdMember, transport: &PeerTransport) -> Result<(), NotConverted> {
    let others = own.state.members.iter().filter(|member| member.id != own.identity.member_id);
    let urls = others.flat_map(|member| member.peer_urls.iter().map(move |url| (member, url)));
    let probes = urls.map(async |(member, url)| is_real_etcd(transport, url).await.then_some((member, url)));
    match join_all(probes).await.into_iter().flatten().next() {
        Some((member, url)) => Err(NotConverted::EtcdRuns { name: member.name.clone(), url: url.clone() }),
        None => Ok(()),
    }
}
