//! Notices that this member may have missed writes, because it was paused or had no leader.
//!
//! The journal must not record its revision then, since `get --at` would take it for that of the cluster. A leader is
//! not enough to continue, because a snapshot may take minutes. A linearizable read shows that nothing is missing.

use holdfast_core::base::Instant;
use holdfast_core::request::Request;
use holdfast_core::status::Status;
use holdfast_net::core_handle::CoreHandle;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::journal::JournalWriter;

/// A shorter interruption, such as an election, only makes the member record later times.
const INTERRUPTION_NS_MAX: u64 = 3_000_000_000;

pub(super) struct Contact {
    stage: Stage,
    tick_ns: u64,
    core_handle: CoreHandle,
}

enum Stage {
    /// The journal records no revisions yet.
    Starting,
    /// With the last tick at which the member had a leader.
    Kept(Instant),
    Lost,
    /// Receives a message if the read succeeds.
    Reading(oneshot::Receiver<()>),
}

impl Contact {
    pub fn new(tick_ns: u64, core_handle: CoreHandle) -> Contact {
        Contact { stage: Stage::Starting, tick_ns, core_handle }
    }

    /// Must precede the turn of the tick, so that a member that was paused records nothing.
    pub fn on_tick(&mut self, now: Instant, has_leader: bool, journal: &mut JournalWriter) {
        match &mut self.stage {
            Stage::Starting if journal.has_begun() => self.stage = Stage::Kept(now),
            Stage::Kept(at) if now.since_ns(*at) > self.tick_ns + INTERRUPTION_NS_MAX => {
                journal.interrupt();
                self.stage = Stage::Lost;
            }
            Stage::Kept(at) if has_leader => *at = now,
            Stage::Reading(read) => match read.try_recv() {
                Ok(()) => {
                    journal.resume();
                    self.stage = Stage::Kept(now);
                }
                Err(TryRecvError::Closed) => self.stage = Stage::Lost,
                Err(TryRecvError::Empty) => {}
            },
            Stage::Starting | Stage::Kept(_) | Stage::Lost => {}
        }

        if has_leader && matches!(self.stage, Stage::Lost) {
            journal.expect_gap();
            self.stage = Stage::Reading(self.read());
        }
    }

    fn read(&self) -> oneshot::Receiver<()> {
        let (succeeded, read) = oneshot::channel();
        let core_handle = self.core_handle.clone();

        tokio::spawn(async move {
            let result = core_handle.call_as_root(Request::MemberList { linearizable: true }).await;
            // A learner cannot find out, and may remain one for ever.
            if matches!(result, Ok(_) | Err(Status::NotSupportedForLearner)) {
                // The core loop may have ended.
                succeeded.send(()).ok();
            }
        });
        read
    }
}
