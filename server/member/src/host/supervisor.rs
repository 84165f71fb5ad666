//! Signals, and messages to the service manager.

mod notify;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use notify::{extend_start, feed_watchdog, notify_ready, notify_stopping, warn_of_passed_sockets};
pub(crate) use notify::{has_service_manager, notify_needed};
use signal_hook::consts::{
    SIGALRM, SIGINT, SIGIO, SIGPROF, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ,
};
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::system;

/// Signals that end other programs by default, but neither etcd nor this one. Some are used to make programs reopen
/// their logs. SIGXFSZ is ignored because a file that exceeds RLIMIT_FSIZE is reported as a failed write.
/// Source: Go 1.26 src/runtime/sigtab_linux_generic.go.
const IGNORED: &[i32] = &[SIGALRM, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ];

/// Receives SIGTERM and SIGINT.
pub struct StopSignals {
    received: mpsc::UnboundedReceiver<Ending>,
    exits_immediately: Arc<AtomicBool>,
}

/// Why the process ends without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Terminate,
    Interrupt,
    /// The cluster has removed the member.
    Removed,
}

impl StopSignals {
    /// Starts a thread that catches the signals.
    /// Errors: the system cannot register the signals or start the thread.
    pub fn catch() -> std::io::Result<StopSignals> {
        let caught = [IGNORED, system::IGNORED_SIGNALS, &[SIGTERM, SIGINT]].concat();
        let mut signals = signal_hook::iterator::Signals::new(caught)?;
        let (sender, received) = mpsc::unbounded_channel();
        let exits_immediately = Arc::new(AtomicBool::new(false));
        let exits = Arc::clone(&exits_immediately);
        let receive_signals = move || {
            for signal in signals.forever() {
                // The names that Go gives to the signals; etcd logs these.
                let (name, ending) = match signal {
                    SIGTERM => ("terminated", Ending::Terminate),
                    SIGINT => ("interrupt", Ending::Interrupt),
                    _ => continue,
                };
                info!(signal = name, "received signal; shutting down");
                if exits.load(Ordering::SeqCst) || sender.send(ending).is_err() {
                    ending.exit();
                }
            }
        };
        std::thread::Builder::new().name("signals".into()).spawn(receive_signals)?;
        Ok(StopSignals { received, exits_immediately })
    }

    /// Sets whether a signal ends the process immediately instead of being returned by `next`. Needed while the data
    /// directory is read, which may take minutes in which no task of the runtime runs.
    pub fn exit_immediately(&self, is_on: bool) {
        self.exits_immediately.store(is_on, Ordering::SeqCst);
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Ending {
        self.received.recv().await.expect("the thread waits for signals as long as the process runs")
    }
}

impl Ending {
    /// Ends the process as the signal would have, so that its parent can see which signal it was (a shell shows 143 or
    /// 130). Process 1 cannot be ended by a signal, and exits with 0.
    /// Source: etcd pkg/osutil/interrupt_unix.go.
    pub fn exit(self) -> ! {
        let signal = match self {
            Ending::Terminate => SIGTERM,
            Ending::Interrupt => SIGINT,
            Ending::Removed => std::process::exit(0),
        };
        if std::process::id() != 1
            && let Err(error) = signal_hook::low_level::emulate_default_handler(signal)
        {
            warn!(%error, "cannot exit by the signal");
        }
        std::process::exit(0)
    }
}
