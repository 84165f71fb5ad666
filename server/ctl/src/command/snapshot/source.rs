//! The member from which backups are saved.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{TablesRequest, TablesResponse};
use holdfast_archive::tables::Tables;
use holdfast_archive::uploader::{self, ClusterReading};
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client, Config, Repeat};
use holdfast_etcd_files::backup::{CheckError, read_checked};
use prost::Message as _;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::download::Download;
use super::{interrupted, not_written};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::diagnosis;
use crate::exit::{Exit, bad_connection};

/// How long a member may take to send a snapshot, unless `--command-timeout` is set.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// How many leases etcd is asked about at the same time.
const LEASES_AT_ONCE: usize = 16;

/// A single connection, so that no cluster can take the place of this one unnoticed.
pub struct BackupSource {
    client: Client,
    /// The position of the member in `--endpoints`.
    pub endpoint_index: usize,
    call_timeout: Duration,
    download_timeout: Duration,
    /// The TTLs that are known, if the server lacks `Backup.Tables`.
    etcd_leases: RefCell<Option<BTreeMap<i64, i64>>>,
}

impl BackupSource {
    /// Connects to the first endpoint from `first` on that responds and has a quorum.
    pub async fn connect(parsed: &ParsedArgs, config: &Config, first: usize) -> Result<BackupSource, Exit> {
        let count = config.endpoints.len();
        let mut failures = Vec::new();
        for index in (0..count).map(|step| (first + step) % count) {
            let error = match timeout(
                parsed.get(globals::COMMAND_TIMEOUT),
                BackupSource::connect_to(parsed, config, index),
            )
            .await
            {
                Ok(Ok(source)) => return Ok(source),
                Ok(Err(exit)) => exit.text.unwrap_or_default(),
                Err(_) => CallError::TimedOut.to_string(),
            };
            let endpoint = &config.endpoints[index];
            let cause = diagnosis::of_endpoint(parsed, endpoint).await;
            failures
                .push(cause.strip_prefix(": ").map_or_else(|| format!("{endpoint}: {error}"), str::to_owned));
        }
        Err(interrupted(failures.join("; ")))
    }

    async fn connect_to(
        parsed: &ParsedArgs,
        config: &Config,
        endpoint_index: usize,
    ) -> Result<BackupSource, Exit> {
        // The files of certificates are read again, because they may have been replaced.
        let server_name = config.tls.as_ref().map_or("", |tls| &tls.server_name);
        let config = Config {
            tls: globals::tls(parsed, server_name)?,
            // The caller has the time limit, and reports the failure.
            dial_timeout: Duration::ZERO,
            connect_timeout: Duration::ZERO,
            ..config.at(&config.endpoints[endpoint_index])
        };
        let client = Client::without_reconnection(config).await.map_err(bad_connection)?;
        client.get(b"\0").await?;
        let call_timeout = parsed.get(globals::COMMAND_TIMEOUT);
        let download_timeout =
            if parsed.is_set(globals::COMMAND_TIMEOUT) { call_timeout } else { DOWNLOAD_TIMEOUT };
        Ok(BackupSource {
            client,
            endpoint_index,
            call_timeout,
            download_timeout,
            etcd_leases: RefCell::default(),
        })
    }

    /// Writes a snapshot, flushes it, and checks whether it can be restored.
    pub async fn download(&self, mut file: &File) -> Result<uploader::BaseDownload, Exit> {
        let latest = self.read_header().await?.revision;
        let download = Download::of(self.client.clone());
        let limit = self.download_timeout;
        let received = timeout(limit, download.receive(async |bytes| file.write_all(bytes))).await;
        let received = received
            .map_err(|_| not_written(format!("not complete within {}", duration::format(limit))))??;
        let file = file.try_clone().map_err(not_written)?;
        let checked = spawn_blocking(move || {
            file.sync_all().map_err(CheckError::File).and_then(|()| read_checked(&file, &mut drop))
        });
        let failed = |error: String| interrupted(format!("the snapshot cannot be restored: {error}"));
        let checked = checked
            .await
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))?;
        let revision = checked.backup.revision;
        if revision < latest {
            return Err(interrupted(format!("the snapshot ends at revision {revision}, before {latest}")));
        }
        Ok(uploader::BaseDownload { revision, hash: checked.hash, bytes: received.size })
    }

    /// The watch requires a leader, so that a member that is cut off does not seem idle.
    pub fn watch(&self, start_revision: i64) -> Watcher {
        let create = pb::WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision,
            fragment: true,
            ..Default::default()
        };
        Watcher::new(&self.client, create).requiring_leader().in_fragments()
    }

    pub async fn sample(&self, with_tables: bool) -> Result<ClusterReading, CallError> {
        let reading = |header: pb::ResponseHeader, tables| ClusterReading {
            cluster_id: header.cluster_id,
            revision: header.revision,
            tables,
        };
        if !with_tables {
            return Ok(reading(self.read_header().await?, None));
        }
        let known = self.etcd_leases.take();
        if known.is_none()
            && let Some(response) = self.read_tables().await?
        {
            let leases = response.lease_ids.into_iter().zip(response.lease_ttls).collect();
            let accounts = Some(response.accounts.unwrap_or_default().encode_to_vec());
            return Ok(reading(response.header.unwrap_or_default(), Some(Tables { leases, accounts })));
        }
        let leases = self.read_leases(&known.unwrap_or_default()).await?;
        self.etcd_leases.replace(Some(leases.clone()));
        Ok(reading(self.read_header().await?, Some(Tables { leases, accounts: None })))
    }

    /// The read is linearizable. So a member that has lost the others fails, and one that lags catches up first.
    async fn read_header(&self) -> Result<pb::ResponseHeader, CallError> {
        Ok(self.bounded().get(b"\0").await?.header.unwrap_or_default())
    }

    /// `None`: the server is etcd or a proxy.
    async fn read_tables(&self) -> Result<Option<TablesResponse>, CallError> {
        self.read_header().await?;
        match self.bounded().unary(Repeat::Safe, "/holdfast.v1.Backup/Tables", &TablesRequest {}).await {
            Err(CallError::Status { code: tonic::Code::Unimplemented, .. }) => Ok(None),
            response => response.map(Some),
        }
    }

    async fn read_leases(&self, known: &BTreeMap<i64, i64>) -> Result<BTreeMap<i64, i64>, CallError> {
        let listed = self.bounded().lease_leases(pb::LeaseLeasesRequest {}).await?.leases;
        let ttls = stream::iter(listed).map(async |pb::LeaseStatus { id }| {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            match known.get(&id) {
                Some(ttl_s) => Ok((id, *ttl_s)),
                None => self.bounded().lease_time_to_live(request).await.map(|lease| (id, lease.granted_ttl)),
            }
        });
        let mut leases: BTreeMap<i64, i64> = ttls.buffer_unordered(LEASES_AT_ONCE).try_collect().await?;
        // The others have ended since they were listed.
        leases.retain(|_, ttl_s| *ttl_s > 0);
        Ok(leases)
    }

    fn bounded(&self) -> Client {
        self.client.clone().until(Instant::now() + self.call_timeout)
    }
}
