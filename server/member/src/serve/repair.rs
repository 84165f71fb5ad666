//! With `--members-file`, replaces a member whose data directory is refused as damaged.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::Vacancy;
use holdfast_core::boundary::Limits;
use holdfast_core::internal::Remains;
use holdfast_core::storage::wal::Identity;
use holdfast_net::listen::{SocketOptions, StandIn};
use thiserror::Error;
use tokio::sync::watch;
use tracing::warn;

use super::Ports;
use super::error::ServeError;
use crate::config::ServerConfig;
use crate::disk::RealDisk;
use crate::disk::data_dir::repairs::RepairLimit;
use crate::disk::data_dir::{Cause, DataDir, DirectoryRefusal};
use crate::disk::durable::FlushMethod;
use crate::host::open_files::ConnectionLimits;
use crate::http::ports::{Port, PortOptions, response, serve_all};
use crate::http::{HttpResponse, TEXT, health_body};
use crate::member::damage::{self, ForeignData};
use crate::peers::listener::PeerListener;
use crate::peers::members_file;
use crate::tls::ports::Secured;

/// An ordinary start is over by then, and a liveness probe waits longer.
const METRICS_PORTS_DELAY: Duration = Duration::from_millis(500);

/// A replacement usually has its new member within this time. Until then, clients wait as during any start.
const CLIENT_PORTS_DELAY: Duration = Duration::from_secs(5);

/// The replacement of a damaged member. No file has been changed yet.
pub struct Repair<'a> {
    config: &'a ServerConfig,
    file: &'a Path,
    directory: DataDir,
    identity: Identity,
    remains: Remains,
    refusal: ServeError,
}

/// Why a damaged member is not replaced.
#[derive(Debug, Error)]
pub enum Obstacle {
    #[error("its files do not prove that one member has written all of them, in a format of this release")]
    NoOwner,
    #[error("--members-file cannot be read, or has no other host")]
    NoHosts,
    #[error(transparent)]
    Limit(#[from] RepairLimit),
    #[error(transparent)]
    Foreign(#[from] ForeignData),
}

impl<'a> Repair<'a> {
    /// Errors: the `refusal` of the start, if a replacement is not its remedy.
    pub fn plan(config: &'a ServerConfig, refusal: ServeError) -> Result<Repair<'a>, ServeError> {
        // An operator who forces a new cluster wants this data, and not that of the others.
        let file = config.cluster.members_file.as_deref().filter(|_| !config.cluster.force_new_cluster);
        let Some(file) = file else { return Err(refusal) };
        let storage = &config.storage;
        let Ok(directory) = DataDir::inspect_remains(&storage.data_dir, storage.wal_dir.as_deref()) else {
            return Err(refusal);
        };

        let disk = RealDisk::new(&directory.member, FlushMethod::Never).with_log(&directory.wal);
        let is_damage = match &refusal {
            ServeError::Data { error, .. } => {
                damage::is_damage(error, &disk, &config.memory.fit_log(Limits::default()))
            }
            // The disk of a `--wal-dir` may not be mounted.
            ServeError::Directory(DirectoryRefusal::MissingLog { .. }) => !directory.has_wal_dir(),
            _ => false,
        };
        if !is_damage {
            return Err(refusal);
        }

        if !members_file::read(file, &config.cluster).is_ok_and(|hosts| hosts.len() > 1) {
            return Err(not_replaced(refusal, Obstacle::NoHosts));
        }
        let Some(identity) = damage::proven_owner(&disk) else {
            return Err(not_replaced(refusal, Obstacle::NoOwner));
        };
        match directory.check_repair(identity.member_id) {
            Ok(()) => Ok(Repair {
                config,
                file,
                directory,
                identity,
                remains: damage::remains(identity, &disk),
                refusal,
            }),
            Err(limit) => Err(not_replaced(refusal, limit.into())),
        }
    }

    /// Waits until the cluster has removed the member, and then sets its data aside. Returns the empty directory.
    pub async fn remove_member(mut self, port: &PeerListener) -> Result<DataDir, ServeError> {
        let member_id = self.identity.member_id;
        warn!(
            "local-member-id" = format!("{member_id:x}"),
            error = %self.refusal,
            detail = "no file is changed until a majority of the members has removed this one",
            "this member has damaged data, and waits to be replaced"
        );
        if let Err(foreign) =
            damage::wait_for_removal(self.file, &self.config.cluster, (self.identity, &self.remains), port)
                .await
        {
            return Err(not_replaced(self.refusal, foreign.into()));
        }

        self.directory.record_repair(member_id)?;
        self.directory.set_aside_for(Cause::Replacement)?;
        Ok(self.directory)
    }
}

fn not_replaced(refusal: ServeError, obstacle: Obstacle) -> ServeError {
    ServeError::NotReplaced { refusal: Box::new(refusal), obstacle }
}

/// Responds in place of the member until the future is dropped, so that no liveness probe ends the process.
pub async fn stand_in(
    vacancy: Vacancy,
    ports: &Ports,
    secured: &Secured,
    limits: &ConnectionLimits,
) -> io::Result<Infallible> {
    let (_close, closed) = watch::channel(false);
    let reason = vacancy.text();
    let service = StandIn {
        vacancy,
        plain: Arc::new(move |request| Box::pin(ready(response(respond(request.uri().path(), reason))))),
    };
    let serve = |ports: &[Port], acceptor, connection_limit| {
        let options = SocketOptions { connection_limit, ..SocketOptions::default() };
        serve_all(ports, || service.clone(), &PortOptions { options, acceptor, threads: 1 }, &closed)
    };

    tokio::time::sleep(METRICS_PORTS_DELAY).await;
    serve(&ports.metrics, secured.metrics.clone(), limits.metrics.clone())?;
    tokio::time::sleep(CLIENT_PORTS_DELAY).await;
    serve(&ports.clients, secured.clients.clone(), limits.clients.clone())?;
    serve(&ports.http, secured.clients.clone(), limits.clients.clone())?;
    pending().await
}

fn respond(path: &str, reason: &str) -> HttpResponse {
    match path {
        "/livez" => HttpResponse::ok(TEXT, "ok\n"),
        "/health" => HttpResponse::error(503, &health_body(Some(reason))),
        _ => HttpResponse::error(503, reason),
    }
}
