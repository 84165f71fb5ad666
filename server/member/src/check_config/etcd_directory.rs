//! Checks whether `--from-etcd` can continue with the directory of an etcd, which may be running.

use std::fs;

use holdfast_api::go::humanize;
use holdfast_net::from_etcd::{
    Checked, DATABASE, EtcdConnection, EtcdMember, RequestError, remedy_for_version,
};

use crate::config::ServerConfig;
use crate::config::report::ConfigReport;
use crate::disk::data_dir::{MEMBER, log_directory};
use crate::disk::from_etcd::{NotConverted, check_exchange, check_links, rules};
use crate::disk::to_etcd;
use crate::host::memory;
use crate::tls::ports::Secured;

pub fn check(config: &ServerConfig, report: &mut ConfigReport) {
    let directory = &config.storage.data_dir;
    let member = directory.join(MEMBER);
    report.take(to_etcd::check_start(directory), ());
    report.take(
        check_links(&member, config.storage.wal_dir.as_deref()).and_then(|()| check_exchange(directory)),
        (),
    );
    let wal = config.storage.wal_dir.clone().unwrap_or_else(|| log_directory(directory));
    let mut warn = |what: &str| {
        report
            .warnings
            .push(format!("{what} not checked for damage, because etcd changes its database too fast"));
    };
    match EtcdMember::check(&member, &wal, rules(config)) {
        Ok(Checked::All) => {}
        Ok(Checked::WithoutHistory) => warn("the keys are"),
        Ok(_) => warn("the data directory is"),
        Err(why) => report.refuse(NotConverted::Unusable { dir: directory.clone(), why }),
    }
    check_sizes(config, fs::metadata(member.join(DATABASE)).map_or(0, |file| file.len()), report);
    check_version(config, report);
}

/// The size of the file includes its free pages, so Holdfast needs at most about as much.
fn check_sizes(config: &ServerConfig, database_bytes: u64, report: &mut ConfigReport) {
    let size = humanize::bytes(database_bytes);
    let mut settings = config.memory;
    settings.set_system_limit(memory::available_bytes());
    if let Some(fitting_bytes) =
        settings.fitting_bytes().filter(|fitting_bytes| *fitting_bytes < database_bytes)
    {
        report.refuse(format!(
            "the database of etcd has {size}, but the memory of this member is enough for only {}, because Holdfast \
             keeps all data there; add memory, or compact the history and defragment one member at a time",
            humanize::bytes(fitting_bytes)
        ));
    }
    let free =
        rustix::fs::statvfs(&config.storage.data_dir).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    // docs/operate/tuning.md has the reason.
    let needed_bytes = 5 * database_bytes;
    if let Some(free_bytes) = free.ok().filter(|free_bytes| *free_bytes < needed_bytes) {
        report.refuse(format!(
            "--data-dir: the disk has {} free, but Holdfast needs about {} for a database of {size}; add space, or \
             compact the history and defragment one member at a time",
            humanize::bytes(free_bytes),
            humanize::bytes(needed_bytes)
        ));
    }
}

/// Asks the etcd of this member, as another member would. That also tries the certificates for peers in both
/// directions.
fn check_version(config: &ServerConfig, report: &mut ConfigReport) {
    let Some(url) = config.cluster.initial_advertise_peer_urls.first() else { return };
    // Unusable files have been reported already.
    let Ok(secured) = Secured::read(&config.security, &config.listen) else { return };
    let request =
        async { EtcdConnection::connect(&secured.transport, &url.to_string()).await?.version().await };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(RequestError::from).and_then(|runtime| runtime.block_on(request)) {
        Ok(_) => {}
        Err(ref error @ RequestError::Version(ref version)) => report
            .refuse(format!("the member at {url} cannot move: {error}; {}", remedy_for_version(version))),
        Err(error) => {
            report.warnings.push(format!("the release of the etcd at {url} is not checked: {error}"))
        }
    }
}
