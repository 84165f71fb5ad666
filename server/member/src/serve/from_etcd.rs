//! Converts the data directory of etcd before the start, if `--from-etcd` allows that.

use super::error::ServeError;
use crate::config::ServerConfig;
use crate::disk::data_dir::{ChosenLog, DirectoryRefusal};
use crate::disk::from_etcd::{EtcdDirectory, finish, rules};
use crate::disk::to_etcd;
use crate::host::Progress;

/// Does nothing with a directory of this program, so the flag can stay.
pub async fn convert(config: &ServerConfig, progress: &Progress) -> Result<(), ServeError> {
    let dir = &config.storage.data_dir;
    let wal_dir = config.storage.wal_dir.as_deref();
    to_etcd::check_start(dir)?;
    finish(dir)?;
    let is_of_etcd = || matches!(ChosenLog::of(dir, wal_dir), Err(DirectoryRefusal::RealEtcd { .. }));
    if !config.storage.from_etcd || !is_of_etcd() {
        return Ok(());
    }
    let directory = EtcdDirectory::lock(dir, wal_dir)?;
    let member = directory.read(rules(config), progress)?;
    directory.replace(member, progress).await?;
    Ok(finish(dir)?)
}
