//! The thread that supervises an embedded member, and the phase that it shares with the program.

use std::io;
use std::mem::MaybeUninit;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::Error;
use super::children::Children;
use crate::config::ServerConfig;
use crate::disk::data_dir::DataDir;
use crate::event::WorkerEvent;
use crate::host::supervisor::Ending;
use crate::host::{Progress, worker};
use crate::member::run::StartedMember;
use crate::serve::{ServeError, Setup, Supervisor, serve};

#[derive(Clone, Debug, Default)]
pub enum Phase {
    #[default]
    Starting,
    Serving,
    /// All workers have ended. `Ok`: the program has stopped the member.
    Ended(Result<(), Error>),
}

#[derive(Debug, Default)]
pub struct SharedPhase {
    phase: Mutex<Phase>,
    changed: Condvar,
}

impl SharedPhase {
    /// Returns the phase as soon as it is the awaited one, or after the timeout.
    pub fn wait(&self, timeout: Duration, is_awaited: impl Fn(&Phase) -> bool) -> Phase {
        let phase = self.phase.lock().expect("no holder panics");
        let waited = self.changed.wait_timeout_while(phase, timeout, |phase| !is_awaited(phase));
        waited.expect("no holder panics").0.clone()
    }

    fn set(&self, phase: Phase) {
        *self.phase.lock().expect("no holder panics") = phase;
        self.changed.notify_all();
    }
}

/// Runs the member until `stop` is true, or it ends by itself. Errors: the system cannot start a thread.
pub fn start(
    config: ServerConfig,
    setup: Setup,
    children: Children,
    phase: Arc<SharedPhase>,
    stop: watch::Receiver<bool>,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name("holdfast".to_owned()).spawn(move || {
        block_signals_of_writes();
        let mut program = Program { phase, stop, events: None };
        let mut locked = None;
        let result = worker::join_all_after(|| {
            let served = catch_unwind(AssertUnwindSafe(|| run(&config, setup, &mut program, &mut locked)));
            program.stop_core_loop();
            served.unwrap_or(Err(ServeError::StartPanicked))
        });

        drop(locked);
        children.wait_until_they_have_closed_files();
        program.phase.set(Phase::Ended(match result {
            Ok(Ending::Terminate | Ending::Interrupt) => Ok(()),
            Ok(Ending::Removed) => Err(Error::Removed),
            Err(error) => {
                tracing::error!(%error, "the member cannot continue");
                Err(error.into())
            }
        }));
    })
}

/// A write to a closed connection raises SIGPIPE in its thread, and one beyond the limit for files SIGXFSZ. Unless the
/// program ignores them, they would end it. The threads of the member inherit the mask of this one.
fn block_signals_of_writes() {
    let mut signals = MaybeUninit::<libc::sigset_t>::uninit();

    #[expect(unsafe_code, reason = "rustix cannot change the signal mask in a process that uses libc")]
    // SAFETY: the first call initializes the set. None of them fails with these arguments.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        libc::sigaddset(signals.as_mut_ptr(), libc::SIGPIPE);
        libc::sigaddset(signals.as_mut_ptr(), libc::SIGXFSZ);
        libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), std::ptr::null_mut());
    }
}

fn run(
    config: &ServerConfig,
    setup: Setup,
    program: &mut Program,
    locked: &mut Option<DataDir>,
) -> Result<Ending, ServeError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(ServeError::Runtime)?.block_on(serve(config, setup, Progress::default(), program, locked))
}

/// The program that has embedded the member.
struct Program {
    phase: Arc<SharedPhase>,
    stop: watch::Receiver<bool>,
    events: Option<mpsc::UnboundedSender<WorkerEvent>>,
}

impl Program {
    /// A member that ends before it has served clients, or with an error, has not shut its core loop down.
    fn stop_core_loop(&mut self) {
        if let Some(events) = self.events.take() {
            // An error means that it has ended already.
            events.send(WorkerEvent::Stop).ok();
        }
    }
}

impl Supervisor for Program {
    const IS_WHOLE_PROCESS: bool = false;

    async fn next_stop(&mut self) -> Ending {
        // An error means that the program has dropped its handle, which stops the member too.
        self.stop.wait_for(|is_stopping| *is_stopping).await.ok();
        Ending::Terminate
    }

    fn on_started(&mut self, member: &StartedMember) {
        self.events = Some(member.events.clone());
    }

    fn on_ready(&mut self, _: &ServerConfig, _: &StartedMember) {
        self.phase.set(Phase::Serving);
    }
}
