//! What a member needs from the program that runs it, and the way in which the `holdfast` program provides that.

use std::sync::mpsc;

use tokio::task::JoinHandle;

use super::error::ServeError;
use super::majority;
use crate::config::ServerConfig;
use crate::host::Progress;
use crate::host::supervisor::{self, Ending, StopSignals};
use crate::logs;
use crate::member::run::StartedMember;

/// The program that starts and stops a member. The methods with `on_` are called in this order, until the member ends.
pub(crate) trait Supervisor {
    /// Whether all memory of the process is the member's, and the member may end the process.
    const IS_WHOLE_PROCESS: bool;

    /// Waits until the member has to stop.
    async fn next_stop(&mut self) -> Ending;

    /// The member reads its data. That may take minutes, in which it does not call `next_stop`.
    fn on_reading(&mut self) {}

    /// The workers of the member run.
    fn on_started(&mut self, member: &StartedMember);

    /// The member serves clients.
    fn on_ready(&mut self, config: &ServerConfig, member: &StartedMember);

    /// The member shuts down, because `next_stop` has returned.
    fn on_stopping(&mut self) {}
}

/// A process that is one member. Signals stop it, and it reports to the service manager.
pub(super) struct Process {
    signals: StopSignals,
    /// Extends the time limit of the start until it is dropped.
    start_limit: Option<mpsc::Sender<()>>,
    reports: Vec<JoinHandle<()>>,
}

impl Process {
    pub fn new(progress: &Progress) -> Result<Process, ServeError> {
        let signals = StopSignals::catch().map_err(ServeError::Signals)?;
        let start_limit = supervisor::extend_start(progress.clone());
        Ok(Process { signals, start_limit, reports: Vec::new() })
    }
}

impl Supervisor for Process {
    const IS_WHOLE_PROCESS: bool = true;

    async fn next_stop(&mut self) -> Ending {
        self.signals.next().await
    }

    fn on_reading(&mut self) {
        self.signals.exit_immediately(true);
    }

    fn on_started(&mut self, _: &StartedMember) {
        self.signals.exit_immediately(false);
    }

    fn on_ready(&mut self, config: &ServerConfig, member: &StartedMember) {
        logs::welcome::show(&config.cluster.advertise_client_urls, &config.storage.data_dir);
        self.start_limit = None;
        supervisor::notify_ready();

        self.reports.push(tokio::spawn(supervisor::feed_watchdog(member.core_handle.clone())));
        self.reports.push(tokio::spawn(majority::report(member.core_handle.clone(), member.metrics.clone())));
    }

    fn on_stopping(&mut self) {
        // A second signal ends the process without waiting for clients.
        self.signals.exit_immediately(true);
        self.reports.iter().for_each(JoinHandle::abort);
        supervisor::notify_stopping();
    }
}
