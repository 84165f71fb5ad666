//! The least program around a node, for tests and the fuzzer.
//!
//! It performs what concerns the disk and the passwords. Its caller owns the clock, the network and the clients, and
//! decides when the writes are finished.

use bytes::Bytes;

use crate::base::{Instant, Lsn};
use crate::boundary::{Effect, Effects, Input, Note};
use crate::checkpoint::files::checkpoint_file;
use crate::checkpoint::{CheckpointStep, Checkpoints};
use crate::disk::DiskOp;
use crate::introduction::Introduction;
use crate::ledger;
use crate::members::Bootstrap;
use crate::node::{Boot, Config, Node, Start};
use crate::options::Options;
use crate::recover::{self, EarlierRuns, Listed, ReadWith, Recovered};
use crate::wal::{Layout, LayoutConfig, Watermark, watermark};

/// A data directory on which no operation fails.
pub trait ReliableDisk {
    /// Performs these operations in order, each completely.
    fn perform(&mut self, ops: Vec<DiskOp>);

    /// All files.
    fn files(&self) -> Vec<Listed>;

    /// Errors: the file is missing or too short.
    fn read_part(&self, path: &str, offset: u64, len: u64) -> Result<Bytes, String>;

    /// The length of a file, if it exists.
    fn len_of(&self, path: &str) -> Option<u64>;

    /// The contents of a file, if it exists.
    fn read_whole(&self, path: &str) -> Option<Bytes> {
        self.read_part(path, 0, self.len_of(path)?).ok()
    }
}

/// What a member is started with.
#[derive(Clone, Debug)]
pub struct Setup {
    /// A directory with data has its own identity.
    pub config: Config,
    /// The ledger is read from the disk.
    pub options: Options,
    /// The sizes of the log's files.
    pub layout: LayoutConfig,
    /// The cluster that it founds if its directory is empty. `None`: it joins one.
    pub bootstrap: Option<Bootstrap>,
    /// `--force-new-cluster`.
    pub is_forced: bool,
}

impl Setup {
    /// Small files, so that a test fills several.
    pub const LAYOUT: LayoutConfig =
        LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 0 };

    /// A founder of this cluster, with the settings and options of the server.
    pub fn new(bootstrap: Bootstrap) -> Setup {
        Setup {
            config: Config::new(&bootstrap).expect("the member is one of the founders"),
            options: Options::default(),
            layout: Setup::LAYOUT,
            bootstrap: Some(bootstrap),
            is_forced: false,
        }
    }
}

/// A running member.
pub struct Driver {
    /// Its core.
    pub node: Node,
    /// For the next turn.
    pub inputs: Vec<Input>,
    /// Of the last turn. The caller performs messages, replies and events.
    pub effects: Effects,
    /// Whether a server would accept clients.
    pub is_serving: bool,
    layout: Layout,
    checkpoints: Checkpoints,
    has_taken_turn: bool,
    /// The requests that have arrived before it serves clients.
    early_requests: Vec<Input>,
    watermark: Option<Watermark>,
    /// What the node has requested, and the disk has not finished.
    unflushed: Option<(DiskOp, Lsn)>,
    reclaimable: Option<Lsn>,
    checkpoint_step: Option<CheckpointStep>,
    ledger: Option<Bytes>,
}

impl Driver {
    /// Opens a member as the server does. No file changes before its first turn. Errors: why the start is refused.
    pub fn start(disk: &impl ReliableDisk, setup: &Setup, seed: u64, now: Instant) -> Result<Driver, String> {
        let Config { state_version_max, ref limits, .. } = setup.config;
        let source = &mut ReadWith(|path: &str, offset, len| disk.read_part(path, offset, len));
        let Recovered { found, checkpoints } =
            Recovered::read_and_apply(&disk.files(), state_version_max, limits, source)
                .map_err(|error| error.to_string())?;

        let watermark = disk.read_whole(watermark::FILE);
        recover::check_not_older(found.as_ref(), EarlierRuns::new(watermark.as_deref(), None), source)
            .map_err(|loss| loss.to_string())?;

        let identity = found.as_ref().map_or(setup.config.identity, |found| found.identity);
        let layout = recover::layout(identity, setup.layout, found.as_ref());
        let start = setup.bootstrap.clone().map_or(Start::Join, Start::New);
        let boot = match found {
            Some(found) if setup.is_forced => Boot::ForceNewCluster(Box::new(found)),
            Some(found) => Boot::Existing(Box::new(found), start),
            None => Boot::Fresh(start),
        };

        let config = Config { identity, ..setup.config.clone() };
        let options = Options { ledger: disk.read_whole(ledger::FILE), ..setup.options.clone() };
        let node = Node::open_with(config, &options, boot, seed, now).map_err(|error| error.to_string())?;
        node.check_owner().map_err(|loss| loss.to_string())?;

        Ok(Driver {
            node,
            inputs: Vec::new(),
            effects: Effects { list: Vec::new(), wake_at: Some(now) },
            is_serving: false,
            layout,
            checkpoints,
            has_taken_turn: false,
            early_requests: Vec::new(),
            watermark: None,
            unflushed: None,
            reclaimable: None,
            checkpoint_step: None,
            ledger: None,
        })
    }

    /// Passes the request of a client, as soon as the member serves clients.
    pub fn accept(&mut self, request: Input) {
        if self.is_serving { self.inputs.push(request) } else { self.early_requests.push(request) }
    }

    /// Whether a turn is due even without a tick.
    pub fn has_work(&self, now: Instant) -> bool {
        !self.inputs.is_empty() || self.effects.wake_at.is_some_and(|at| at <= now)
    }

    /// Steps the node, and begins the writes that it requests. A password is its own hash.
    pub fn take_turn(&mut self, disk: &mut impl ReliableDisk, now: Instant, has_tick: bool) {
        if !std::mem::replace(&mut self.has_taken_turn, true) {
            disk.perform(self.layout.clean_up());
            disk.perform(self.checkpoints.clean_up());
        }

        self.inputs.extend(has_tick.then_some(Input::Tick));
        self.node.step(now, &mut self.inputs, &mut self.effects);
        self.node.assert_invariants();

        let effects = std::mem::take(&mut self.effects.list);
        effects.iter().for_each(|effect| self.perform(disk, effect));
        self.effects.list = effects;
    }

    fn perform(&mut self, disk: &mut impl ReliableDisk, effect: &Effect) {
        match *effect {
            Effect::Append { ref frames, through } => {
                let mut ops = self.layout.append(frames, through);
                let flush = ops.pop().expect("an append ends with its flush");
                assert!(self.unflushed.replace((flush, through)).is_none(), "there is one append at a time");
                disk.perform(ops);
            }
            Effect::Reclaim { through } if self.unflushed.is_some() => self.reclaimable = Some(through),
            Effect::Reclaim { through } => disk.perform(self.layout.reclaim(through)),
            Effect::Checkpoint(ref step) => {
                assert!(self.checkpoint_step.replace(step.clone()).is_none(), "there is one step at a time");
            }
            Effect::ReadCheckpoint { index, offset, len } => {
                let bytes = disk.read_part(&checkpoint_file(index), offset, len);
                self.inputs.push(Input::CheckpointRead(bytes.unwrap_or_default()));
            }
            Effect::StoreLedger(ref contents) => {
                assert!(self.ledger.replace(contents.clone()).is_none(), "one ledger is written at a time");
            }
            Effect::HashPassword { job, ref password } => {
                self.inputs.push(Input::PasswordHashed { job, hash: password.clone() });
            }
            Effect::CheckPassword { job, ref password, ref hash } => {
                self.inputs.push(Input::PasswordChecked { job, fits: password == hash, entropy: job.into() });
            }
            Effect::Note(Note::Published { .. }) => {
                self.is_serving = true;
                self.inputs.append(&mut self.early_requests);
            }
            _ => {}
        }
    }

    /// Finishes all that the node has requested from the disk.
    pub fn finish_writes(&mut self, disk: &mut impl ReliableDisk) {
        if let Some(contents) = self.ledger.take() {
            disk.perform(ledger::plan(contents));
            self.inputs.push(Input::LedgerStored);
        }
        self.flush_log(disk);
        if let Some(step) = self.checkpoint_step.take() {
            disk.perform(self.checkpoints.plan(step));
            self.inputs.push(Input::Checkpointed { ok: true });
        }
    }

    fn flush_log(&mut self, disk: &mut impl ReliableDisk) {
        let Some((flush, through)) = self.unflushed.take() else { return };
        disk.perform(vec![flush]);

        let watermark = self.layout.watermark([0; 2]).expect("an append was planned");
        if watermark.is_due_after(self.watermark.replace(watermark).as_ref()) {
            disk.perform(watermark.plan());
        }
        if let Some(through) = self.reclaimable.take() {
            disk.perform(self.layout.reclaim(through));
        }
        self.inputs.push(Input::Persisted { through });
    }

    /// Exchanges introductions with another member, as a connection does once a second. Returns whether the two accept
    /// each other.
    pub fn meet(&mut self, other: &mut Driver) -> bool {
        let send = |from: &Node, to: &Node| {
            Introduction::decode(from.introduction(to.id()).encode()).expect("a member has encoded it")
        };
        let to_other = send(&self.node, &other.node);
        let to_self = send(&other.node, &self.node);
        let is_accepted = other.node.judge(&to_other).and(self.node.judge(&to_self)).is_ok();

        other.inputs.push(Input::Introduced(Box::new(to_other)));
        self.inputs.push(Input::Introduced(Box::new(to_self)));
        is_accepted
    }
}
