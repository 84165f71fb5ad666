//! A machine with its data directory, and the program around its node.

use bytes::Bytes;
use holdfast_core::base::{Lsn, MemberId};
use holdfast_core::boundary::Note;
use holdfast_core::checkpoint::Checkpoints;
use holdfast_core::disk::DiskOp;
use holdfast_core::recover::{self, Found};
use holdfast_core::state::STATE_VERSION;
use holdfast_core::verdict::Verdict;
use holdfast_core::wal::{Identity, Layout, LayoutConfig, Watermark, watermark};
use holdfast_core::{
    Boot, Bootstrap, Config, Effect, Effects, FurtherInput, FurtherOutput, Input, Instant, Node, Options,
    Start, ledger,
};

use super::volume::Lineage;
use crate::disk::{DiskFaults, SimDisk};
use crate::rng::Rng;
use crate::world::boot::{check_not_older, recover_disk};

pub const LAYOUT: LayoutConfig =
    LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 0 };

/// How long a member without other voters waits for objections.
pub const OBJECTION_NS: u64 = 1_000_000_000;

pub struct Machine {
    pub bootstrap: Bootstrap,
    /// The id that the other members expect at its address.
    pub listed_id: MemberId,
    /// Whether it joins under that id if its disk is empty, instead of using `bootstrap`.
    pub joins: bool,
    pub config: Config,
    pub disk: SimDisk,
    pub process: Option<Process>,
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

/// An append, with its place on the disk.
#[derive(Clone)]
pub struct Append {
    pub file: String,
    pub offset: u64,
    pub frames_len: u64,
    pub through: Lsn,
}

pub struct Process {
    pub node: Node,
    pub inputs: Vec<Input>,
    pub is_serving: bool,
    /// The requests that have arrived before it serves clients.
    early_requests: Vec<Input>,
    /// The last frame of whose flush the node knows.
    pub durable: Lsn,
    layout: Layout,
    checkpoints: Checkpoints,
    watermark: Option<Watermark>,
    /// These two reach the disk before the next turn.
    unflushed: Option<Append>,
    ledger: Option<Bytes>,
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
        let recovered = recover_disk(&self.disk, STATE_VERSION).map_err(|error| error.to_string())?;
        let found = recovered.found;
        check_not_older(&self.disk, found.as_ref(), self.disk.read(watermark::FILE), None)
            .map_err(|loss| loss.to_string())?;

        let identity = found.as_ref().map_or(self.identity(), |found| found.identity);
        let mut layout = recover::layout(identity, LAYOUT, found.as_ref());
        let start = if self.joins { Start::Join } else { Start::New(self.bootstrap.clone()) };
        let boot = match found {
            Some(found) if self.is_forced => Boot::ForceNewCluster(Box::new(found)),
            Some(found) => Boot::Existing(Box::new(found), start),
            None => Boot::Fresh(start),
        };

        let config = Config { identity, ..self.config.clone() };
        let mut options = Options::default();
        options.ledger = self.disk.read(ledger::FILE).map(Bytes::from);
        options.objection_wait_ns = OBJECTION_NS;
        options.reads_checkpoints = false;

        let node = Node::open_with(config, &options, boot, seed, now).map_err(|error| error.to_string())?;
        node.check_owner().map_err(|loss| loss.to_string())?;
        node.check_forced_start(running).map_err(|refusal| refusal.to_string())?;

        perform(&mut self.disk, layout.clean_up());
        self.process = Some(Process {
            node,
            inputs: Vec::new(),
            is_serving: false,
            early_requests: Vec::new(),
            durable: Lsn(0),
            layout,
            checkpoints: recovered.checkpoints,
            watermark: None,
            unflushed: None,
            ledger: None,
        });
        Ok(())
    }

    pub fn is_serving(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_serving)
    }

    /// Takes a turn, performs the effects on the disk, and returns all effects.
    pub fn take_turn(&mut self, now: Instant, has_tick: bool) -> Vec<Effect> {
        self.finish_writes();
        let Some(process) = &mut self.process else { return Vec::new() };

        let mut effects = Effects::default();
        process.inputs.extend(has_tick.then_some(Input::Tick));
        process.node.step(now, &mut process.inputs, &mut effects);
        process.node.assert_invariants();

        while let Some(output) = process.node.next_output() {
            if let FurtherOutput::StoreLedger(contents) = output {
                process.ledger = Some(contents);
            }
        }
        effects.list.iter().for_each(|effect| process.perform(&mut self.disk, effect));
        effects.list
    }

    pub fn finish_writes(&mut self) {
        let Some(process) = &mut self.process else { return };
        if let Some(contents) = process.ledger.take() {
            perform(&mut self.disk, ledger::plan(contents));
            process.node.pass(FurtherInput::LedgerStored);
        }

        let Some(append) = process.unflushed.take() else { return };
        self.disk.sync(&append.file).expect("no flush fails");
        let watermark = process.layout.watermark([0; 2]).expect("an append was planned");
        if watermark.is_due_after(process.watermark.replace(watermark).as_ref()) {
            perform(&mut self.disk, watermark.plan());
        }

        process.durable = append.through;
        process.inputs.push(Input::Persisted { through: append.through });
        self.last_append = Some(append);
    }

    /// One pass of the scrubber over the log, in small chunks.
    pub fn scrub(&mut self) {
        self.finish_writes();
        let process = self.process.as_mut().expect("it is running");
        let read = |path: &str, offset: u64, len: u64| {
            let file = Bytes::from(self.disk.read(path).ok_or("no such file")?);
            Ok::<_, &str>(file.slice(offset as usize..(offset + len) as usize))
        };

        let mut scrub = process.layout.scrub();
        while !scrub.is_finished() {
            if let Some(through) =
                scrub.step(8 << 10, read).err().and_then(|found| process.layout.on_damaged(&found))
            {
                process.node.pass(FurtherInput::DamagedLog(through));
            }
        }
    }
}

impl Process {
    pub fn accept(&mut self, request: Input) {
        if self.is_serving { self.inputs.push(request) } else { self.early_requests.push(request) }
    }

    fn perform(&mut self, disk: &mut SimDisk, effect: &Effect) {
        match *effect {
            Effect::Append { ref frames, through } => {
                let mut ops = self.layout.append(frames, through);
                let _flush = ops.pop();
                let Some(DiskOp::Write { file, offset, .. }) = ops.last().cloned() else { panic!("{ops:?}") };
                self.unflushed = Some(Append { file, offset, frames_len: frames.len() as u64, through });
                perform(disk, ops);
            }
            Effect::Reclaim { through } => perform(disk, self.layout.reclaim(through)),
            Effect::Checkpoint(ref step) => {
                perform(disk, self.checkpoints.plan(step.clone()));
                self.inputs.push(Input::Checkpointed { ok: true });
            }
            Effect::Note(Note::Published { .. }) => {
                self.is_serving = true;
                self.inputs.append(&mut self.early_requests);
            }
            _ => {}
        }
    }
}

pub fn perform(disk: &mut SimDisk, ops: Vec<DiskOp>) {
    for op in &ops {
        let performed = disk.begin(op).and_then(|flush| flush.map_or(Ok(()), |flush| disk.end(flush)));
        performed.expect("no operation fails");
    }
}
