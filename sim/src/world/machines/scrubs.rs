//! A process scrubs its checkpoints and its log, and reports damage to its node.

use holdfast_core::base::LogIndex;
use holdfast_core::boundary::Input;
use holdfast_core::internal::driver::ReliableDisk;
use holdfast_core::storage::checkpoint::Scrub;
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_core::storage::wal::scrub::LogScrub;

use super::Machines;
use super::machine::Machine;
use super::process::Process;
use crate::marks::Mark;
use crate::record::Class;
use crate::world::environment::Environment;

/// What a process has found out about its checkpoints.
#[derive(Default)]
pub struct Scrubbing {
    /// The passes that have begun.
    pub log: Option<LogScrub>,
    pub checkpoints: Option<Scrub>,
    /// How often the disk had been damaged at the last scrub.
    damage_count: u64,
    log_damage_count: u64,
    /// Whether that scrub found a damaged checkpoint.
    is_damaged: bool,
    /// The disk has completed a step of a checkpoint, and the completion is not in the inbox yet.
    pub is_completion_in_flight: bool,
}

/// The contents of a file before its first damage, and after its last.
#[derive(Debug)]
pub struct DamagedFile {
    pub intact: Option<Vec<u8>>,
    pub damaged: Option<Vec<u8>>,
}

impl Machines {
    /// The checkpoints of a running member that are damaged, as the world knows without reading their records.
    pub fn damaged_checkpoints(&self, m: usize) -> Vec<LogIndex> {
        let machine = &self[m];
        let is_damaged = |index: &LogIndex| {
            let name = checkpoint_file(*index);
            // Two flips of a bit cancel each other, and a new checkpoint may have the same name.
            let file = machine.directory.damaged_checkpoints.get(&name);
            file.is_some_and(|file| file.damaged != file.intact && file.damaged == machine.disk.read(&name))
        };
        machine
            .process
            .iter()
            .flat_map(|process| process.storage.checkpoints.indexes())
            .filter(is_damaged)
            .collect()
    }

    /// On each tick: scrubs the whole log of a process after new damage, between two appends.
    pub fn scrub_log(&mut self, env: &mut Environment, m: usize) {
        let Machine { disk, process, .. } = &mut self[m];
        let storage = &mut process.as_mut().expect("it is running").storage;
        if storage.scrubbing.log_damage_count == disk.counts.damaged || !storage.log_queue.is_idle() {
            return;
        }
        storage.scrubbing.log_damage_count = disk.counts.damaged;

        let is_scrubbing =
            |it: &Machine| it.process.as_ref().is_some_and(|it| it.storage.scrubbing.log.is_some());
        while self.scrub_log_chunk(env, m, u64::MAX).is_none() && is_scrubbing(&self[m]) {}
    }

    /// Scrubs the next chunk of the log, unless an append is in progress. Returns the damage that it has reported.
    pub fn scrub_log_chunk(&mut self, env: &mut Environment, m: usize, bytes: u64) -> Option<String> {
        let Machine { disk, directory, process, .. } = &mut self[m];
        let Process { storage, inbox, .. } = process.as_mut().filter(|it| it.storage.log_queue.is_idle())?;

        let scrub = storage.scrubbing.log.get_or_insert_with(|| storage.layout.scrub());
        let result = scrub.step(bytes, |path, offset, len| disk.read_part(path, offset, len));
        storage.scrubbing.log.take_if(|scrub| scrub.is_finished());

        let damaged = result.err()?;
        inbox.news.push(Input::DamagedLog(storage.layout.on_damaged(&damaged)?));
        directory.has_received = true;
        env.log(Some(m), Class::Disk, |names| format!("{m} finds damage in {damaged}", m = names.of(m)));
        Some(damaged.to_string())
    }

    /// Scrubs the next chunk of a checkpoint. Returns the damage that it has reported.
    pub fn scrub_checkpoint_chunk(&mut self, env: &mut Environment, m: usize, bytes: u64) -> Option<String> {
        let Machine { disk, process, .. } = &mut self[m];
        let Process { storage, inbox, .. } = process.as_mut().filter(|it| it.may_scrub_checkpoints())?;

        let new_scrub = || Scrub::new(&storage.checkpoints, |path| disk.length(path));
        let scrub = storage.scrubbing.checkpoints.get_or_insert_with(new_scrub);
        let result = scrub.step(bytes, |path, offset, len| disk.read_part(path, offset, len));
        storage.scrubbing.checkpoints.take_if(|scrub| scrub.is_finished());

        let damaged = result.err()?;
        storage.checkpoints.on_damaged(damaged.index);
        inbox.news.push(Input::DamagedCheckpoint(damaged.index));
        env.log(Some(m), Class::Disk, |names| format!("{m} finds damage in {damaged}", m = names.of(m)));
        Some(damaged.to_string())
    }

    /// On each tick: scrubs the checkpoints of a process after new damage, and reports the damaged ones to its node,
    /// once.
    /// Further scrubs only notice when they are replaced. Returns the damaged ones, if there was a scrub.
    pub fn scrub(&mut self, env: &mut Environment, m: usize) -> Option<Vec<LogIndex>> {
        let machine = &mut self[m];
        let disk = &machine.disk;
        let process = machine.process.as_mut().expect("it is running");
        let was_damaged = process.storage.scrubbing.is_damaged;
        let is_new = process.storage.scrubbing.damage_count != disk.counts.damaged;
        if !(is_new || was_damaged) || !process.may_scrub_checkpoints() {
            return None;
        }
        let mut scrub = Scrub::new(&process.storage.checkpoints, |path| disk.length(path));
        let mut damaged = Vec::new();
        while !scrub.is_finished() {
            let read_all = |path: &str, _, _| disk.read(path).map(Into::into).ok_or("no such file");
            damaged.extend(scrub.step(u64::MAX, read_all).err());
        }
        process.storage.scrubbing.damage_count = disk.counts.damaged;
        process.storage.scrubbing.is_damaged = !damaged.is_empty();
        env.marks.hit_if(Mark::DamagedCheckpointReplaced, was_damaged && damaged.is_empty());
        let found: Vec<LogIndex> = damaged.iter().map(|damaged| damaged.index).collect();
        damaged.retain(|_| is_new);
        for damaged in &damaged {
            process.storage.checkpoints.on_damaged(damaged.index);
            process.inbox.news.push(Input::DamagedCheckpoint(damaged.index));
        }
        for damaged in damaged {
            env.log(Some(m), Class::Disk, |names| format!("{m} finds damage in {damaged}", m = names.of(m)));
        }
        Some(found)
    }
}

impl Process {
    /// A report must not overtake the completion of a step.
    fn may_scrub_checkpoints(&self) -> bool {
        self.storage.checkpoint_queue.is_idle()
            && !self.storage.scrubbing.is_completion_in_flight
            && !self.inbox.inputs.iter().any(|input| matches!(input, Input::Checkpointed { .. }))
    }
}
