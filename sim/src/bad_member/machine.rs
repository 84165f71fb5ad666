//! A machine with its data directory, and its process.

use holdfast_core::base::MemberId;
use holdfast_core::internal::driver::{Append, Driver, Setup};
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::storage::recover::Found;
use holdfast_core::storage::wal::Identity;
use holdfast_core::verdict::Verdict;
use holdfast_core::{Bootstrap, Config, Effect, Instant};

use super::volume::Lineage;
use crate::disk::{DiskFaults, SimDisk};
use crate::rng::Rng;
use crate::world::boot::recover_disk;

/// How long a member without other voters waits for objections: the default of `Options::objection_wait_ns`.
pub const OBJECTION_NS: u64 = 1_000_000_000;

const SCRUB_BYTES: u64 = 8 << 10;

pub struct Machine {
    pub bootstrap: Bootstrap,
    /// The id that the other members expect at its address.
    pub listed_id: MemberId,
    /// Whether it joins under that id if its disk is empty, instead of using `bootstrap`.
    pub joins: bool,
    pub config: Config,
    pub disk: SimDisk,
    pub process: Option<Driver>,
    /// Whether it starts with `--force-new-cluster`.
    pub is_forced: bool,
    pub last_append: Option<Append>,
    /// Why its last process has ended by itself, or has not started.
    pub exit: Option<Exit>,
    pub lineage: Lineage,
    /// The machine whose member it runs a second time. The other members do not know its address.
    pub copy_of: Option<usize>,
    /// Only an operator starts it.
    pub is_switched_off: bool,
    /// It has no data, and waits until a cluster has added it.
    pub awaits_admission: bool,
    pub has_no_clients: bool,
}

pub enum Exit {
    Stopped(Verdict),
    /// Another member has reported its removal.
    Removed,
    RemovedInOwnData,
    Unreadable,
}

impl Machine {
    pub fn new(bootstrap: Bootstrap, rng: &mut Rng) -> Machine {
        let mut config = Config::new(&bootstrap).expect("it is one of the members");
        config.client_urls = vec![format!("http://{}:2379", bootstrap.name)];
        config.limits.checkpoint_log_bytes_min = *rng.pick(&[32 << 10, 256 << 10, 128 << 20]);
        config.limits.log_tail_bytes_max = *rng.pick(&[1 << 10, 64 << 20]);

        let disk = SimDisk::new(rng.next(), DiskFaults::default());
        let listed_id = config.identity.member_id;
        Machine {
            bootstrap,
            listed_id,
            joins: false,
            config,
            disk,
            process: None,
            is_forced: false,
            last_append: None,
            exit: None,
            lineage: Lineage::default(),
            copy_of: None,
            is_switched_off: false,
            awaits_admission: false,
            has_no_clients: false,
        }
    }

    pub fn join_as(&mut self, id: MemberId) {
        self.listed_id = id;
        self.joins = true;
        self.is_forced = false;
    }

    /// The ids with which it begins on an empty disk.
    pub fn identity(&self) -> Identity {
        let founder = self.config.identity;
        if self.joins { Identity { member_id: self.listed_id, ..founder } } else { founder }
    }

    /// What a start would find, unless it refuses the files.
    pub fn found(&self) -> Option<Found> {
        recover_disk(&self.disk, STATE_VERSION).ok()?.found
    }

    /// `running`: the other members that respond to it. Errors: why the directory is refused.
    pub fn start(&mut self, seed: u64, now: Instant, running: &[MemberId]) -> Result<(), String> {
        let setup = Setup {
            config: Config { identity: self.identity(), ..self.config.clone() },
            bootstrap: Some(self.bootstrap.clone()).filter(|_| !self.joins),
            is_forced: self.is_forced,
            ..Setup::new(self.bootstrap.clone())
        };
        let process = Driver::start(&self.disk, &setup, seed, now)?;
        process.node.check_forced_start(running).map_err(|refusal| refusal.to_string())?;

        self.process = Some(process);
        Ok(())
    }

    pub fn is_serving(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_serving)
    }

    /// Finishes the writes of the last turn, takes another one, and returns its effects.
    pub fn take_turn(&mut self, now: Instant, has_tick: bool) -> Vec<Effect> {
        self.finish_writes();
        let Some(process) = &mut self.process else { return Vec::new() };

        process.take_turn(&mut self.disk, now, has_tick);
        std::mem::take(&mut process.effects.list)
    }

    pub fn finish_writes(&mut self) {
        let Some(process) = &mut self.process else { return };
        let was_flushing = process.is_flushing();

        process.finish_writes(&mut self.disk);
        if was_flushing {
            self.last_append = process.flushed.clone();
        }
    }

    /// One pass of the scrubber over the log, in small chunks.
    pub fn scrub(&mut self) {
        self.finish_writes();
        let process = self.process.as_mut().expect("it is running");

        process.scrub_log(&self.disk, SCRUB_BYTES);
        while process.is_scrubbing_log() {
            process.scrub_log(&self.disk, SCRUB_BYTES);
        }
    }
}
