//! The configuration of one member, in groups. Each group reads and checks its own flags.

use super::quotas::QuotasFile;
use super::report::ConfigReport;
use super::value::GivenFlags;
use super::{
    AuthSettings, ClientSettings, ClusterSettings, DefaultHost, ListenUrls, LogSettings, Machine,
    MemorySettings, Monitoring, RaftSettings, StorageSettings, StoreSettings, TlsFlags, check, machine,
    security,
};

/// The settings, including defaults. Everything has been checked, except for settings that depend on the data
/// directory. Only code that assembles a member receives all of them; each part receives its own groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    pub logs: LogSettings,
    pub listen: ListenUrls,
    pub raft: RaftSettings,
    pub security: TlsFlags,
    pub cluster: ClusterSettings,
    pub storage: StorageSettings,
    pub monitoring: Monitoring,
    pub auth: AuthSettings,
    pub store: StoreSettings,
    pub memory: MemorySettings,
    pub(crate) quotas: Option<QuotasFile>,
    pub clients: ClientSettings,
    pub machine: Machine,
    pub unused: UnusedSettings,
    pub remarks: Remarks,
}

impl ServerConfig {
    /// Reads all groups. An invalid setting is reported, with etcd's text if etcd refuses it too. The configuration is
    /// then good only for further checks.
    /// Source: etcd v3.7.4 server/embed/config.go (Validate, UpdateDefaultClusterFromName).
    pub(super) fn read(
        settings: &GivenFlags,
        default_host: DefaultHost<'_>,
        report: &mut ConfigReport,
    ) -> ServerConfig {
        check::check_status(settings, report);
        let logs = report.take(LogSettings::read(settings), LogSettings::default());
        let listen = ListenUrls::read(settings, report);
        let raft = RaftSettings::read(settings, report);
        let security = security::read(settings, report);
        let cluster = ClusterSettings::read(settings, default_host, report);
        let storage = StorageSettings::read(settings, report);
        let memory = MemorySettings::read(settings);
        check::warn_of_settings(settings, &mut report.warnings);
        ServerConfig {
            logs,
            listen,
            raft,
            security,
            storage,
            monitoring: Monitoring::read(settings, report),
            auth: AuthSettings::read(settings, report),
            store: StoreSettings::read(settings, report),
            memory,
            quotas: QuotasFile::of(settings, &memory, report),
            clients: ClientSettings::read(settings, report),
            machine: machine::read(settings, &cluster.initial_advertise_peer_urls, report),
            cluster,
            unused: UnusedSettings::read(settings),
            remarks: Remarks::default(),
        }
    }
}

/// Remarks on the settings, which are logged when logging has been set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remarks {
    pub warnings: Vec<String>,
    /// Logged at level info.
    pub notes: Vec<String>,
}

/// Settings without effect, which are only logged at the start, as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnusedSettings {
    pub initial_election_tick_advance: bool,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub max_wals: u64,
    pub max_snapshots: u64,
}

impl UnusedSettings {
    fn read(settings: &GivenFlags) -> UnusedSettings {
        UnusedSettings {
            initial_election_tick_advance: settings.bool("initial-election-tick-advance"),
            snapshot_count: settings.uint("snapshot-count"),
            snapshot_catchup_entries: settings.uint("snapshot-catchup-entries"),
            max_wals: settings.uint("max-wals"),
            max_snapshots: settings.uint("max-snapshots"),
        }
    }
}
