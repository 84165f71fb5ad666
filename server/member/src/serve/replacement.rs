//! The member's part of `holdfastctl member replace`: it sets the old data aside, and joins under the new id, whatever
//! its flags say about the initial cluster.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use holdfast_api::replacement::{self, Replacement, WrongFiles};
use holdfast_core::Options;
use thiserror::Error;
use tracing::{info, warn};

use super::error::ServeError;
use crate::config::{ClusterSettings, ClusterState, Discovery, ServerConfig};
use crate::disk::RealDisk;
use crate::disk::data_dir::{Cause, ChosenLog, DataDir, MEMBER};
use crate::disk::durable::FlushMethod;
use crate::disk::ledger_writer::read_ledger;

/// Why the recorded replacement is not carried out.
#[derive(Debug, Error)]
pub enum ReplacementMismatch {
    #[error("its file `replacement` cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("its file `replacement` is for the member {0:?}, which has another name and other peer URLs")]
    OtherMember(String),
    #[error("--force-new-cluster is still in its settings, and must be taken out first")]
    ForceFlag,
    #[error(transparent)]
    Files(WrongFiles),
}

/// Returns the settings with which the member starts.
pub fn prepare(config: &ServerConfig) -> Result<Cow<'_, ServerConfig>, ServeError> {
    let dir = &config.storage.data_dir;
    let wal_dir = config.storage.wal_dir.as_deref();
    let refuse = |mismatch| ServeError::Replacement { data_dir: dir.clone(), mismatch };

    // An operator who forces a new cluster wants this data, and not that of the others.
    let has_force_flag = config.cluster.force_new_cluster;
    if has_force_flag && !has_acted_before(dir) {
        return Ok(Cow::Borrowed(config));
    }
    let recorded = Replacement::read(dir).map_err(|error| refuse(ReplacementMismatch::Unreadable(error)))?;
    let Some(replacement @ Replacement { new_id: Some(new_id), .. }) = recorded else {
        return Ok(Cow::Borrowed(config));
    };

    if has_force_flag {
        return Err(refuse(ReplacementMismatch::ForceFlag));
    }

    let mut directory = DataDir::inspect_remains(dir, wal_dir)?;
    let owners = replacement::owners(&directory.member, &directory.wal);
    if owners.iter().all(|owner| owner.member_id.0 != new_id) {
        if !is_for(&replacement, &config.cluster) {
            return Err(refuse(ReplacementMismatch::OtherMember(replacement.name)));
        }
        replacement.check_owners(&owners).map_err(|files| refuse(ReplacementMismatch::Files(files)))?;

        info!("local-member-id" = format!("{new_id:x}"), "this member replaces a removed one");
        let is_empty = ChosenLog::of(dir, wal_dir).is_ok_and(|survey| survey.newest_segment.is_none());
        if !is_empty {
            directory.set_aside_for(Cause::Replacement)?;
            // The link to the log must exist again, because a start needs no `--wal-dir`.
            directory.prepare()?;
        }
    }

    let mut config = config.clone();
    config.cluster.initial_cluster = initial_cluster(&replacement, &config.cluster.name);
    config.cluster.initial_cluster_state = ClusterState::Existing;
    config.cluster.discovery = Discovery::Listed;
    Ok(Cow::Owned(config))
}

/// Makes later starts ignore the record, because the member has joined. Otherwise they would set aside a restored
/// backup too. The command still needs the rest of the record to promote the member.
pub fn complete(config: &ServerConfig) {
    let dir = &config.storage.data_dir;
    let Ok(Some(replacement @ Replacement { new_id: Some(_), .. })) = Replacement::read(dir) else { return };
    if let Err(error) = (Replacement { new_id: None, ..replacement }).write(dir) {
        warn!(%error, "cannot record that the replacement has joined");
    }
}

/// Whether the last start has had `--force-new-cluster`.
fn has_acted_before(data_dir: &Path) -> bool {
    let ledger = read_ledger(&RealDisk::new(&data_dir.join(MEMBER), FlushMethod::Never));
    Options { ledger, ..Options::default() }.ignores_force()
}

fn is_for(replacement: &Replacement, settings: &ClusterSettings) -> bool {
    let mut urls = settings.initial_advertise_peer_urls.iter();
    replacement.name == settings.name || urls.any(|url| replacement.peer_urls.contains(&url.to_string()))
}

/// A joining member compares only the URLs of the others, so their ids serve as names.
fn initial_cluster(replacement: &Replacement, name: &str) -> String {
    let mut parts: Vec<String> = replacement.peer_urls.iter().map(|url| format!("{name}={url}")).collect();
    for (id, urls) in &replacement.others {
        parts.extend(urls.iter().map(|url| format!("{id:x}={url}")));
    }
    parts.join(",")
}
