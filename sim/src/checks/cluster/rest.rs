//! At the end of the recovery phase, a member has the files, the history and the connections that it needs, and no
//! others.

use std::collections::BTreeSet;

use holdfast_core::internal::state::State;
use holdfast_core::storage::checkpoint::files::{CheckpointFileKind, DIR as CHECKPOINTS, file_kind};
use holdfast_core::storage::wal::segment::DIR as LOG;

use super::Checks;
use crate::plan::MemberPlan;
use crate::world::environment::Environment;
use crate::world::machines::Machines;
use crate::world::machines::machine::Machine;
use crate::world::machines::process::Process;

impl Checks {
    /// All that must hold when the faults have ended long ago, and the clients have gone.
    pub fn check_members_at_rest(&mut self, env: &mut Environment, machines: &Machines) {
        self.check_leader(env);
        self.check_alarms(env, machines);
        self.check_repaired(env, machines);
        self.check_at_rest(env, machines);
        self.check_cluster_version(env, machines);
        self.check_converged(env, machines);
    }

    pub fn check_at_rest(&self, env: &mut Environment, machines: &Machines) {
        for m in self.healthy(machines) {
            let machine = &machines[m];
            let Some(process) = &machine.process else { continue };
            if let Some(file) = needless_file(env, machine, process) {
                env.fail(
                    "leftover",
                    "no-needless-file",
                    format!("{m} keeps the file {file}", m = env.plan.names.of(m)),
                );
            }
            if let Some(what) = misjudged_log(env.plan.member(m), machine, process) {
                env.fail("leftover", "log-files-as-known", format!("{m} {what}", m = env.plan.names.of(m)));
            }
            if let Some(revision) = compacted_record(process.node.state()) {
                let what = format!(
                    "{m} keeps a record of revision {revision}, although it has compacted at {}",
                    process.node.state().kv.compact_revision(),
                    m = env.plan.names.of(m)
                );
                env.fail("leftover", "no-compacted-record", what);
            }
            let others = process.node.state().members.iter().filter(|member| member.id != machine.id);
            if !others.map(|member| (&member.id, &member.peer_urls)).eq(&process.connected) {
                let what = format!(
                    "{m} is connected to {:?}, not to its members",
                    process.connected,
                    m = env.plan.names.of(m)
                );
                env.fail("members", "connected-to-members", what);
            }
        }
    }
}

/// A reclaimed segment, a temporary file, or a checkpoint that the process has forgotten, unless it is still working
/// on such files.
fn needless_file(env: &Environment, machine: &Machine, process: &Process) -> Option<String> {
    let storage = &process.storage;
    let mut needless = Vec::new();
    if storage.log_queue.is_idle() && storage.removal_queue.is_idle() {
        needless.extend(storage.reclaimed.iter().filter(|file| machine.disk.length(file).is_some()).cloned());
    }
    // A damaged checkpoint stays until another one has been written.
    if storage.checkpoint_queue.is_idle()
        && !storage.checkpoints.is_writing()
        && machine.disk.counts.damaged == 0
    {
        let kind = |path: &String| file_kind(path.rsplit('/').next().unwrap_or(path));
        let files = machine.disk.list(CHECKPOINTS);
        // Temporary files of other programs may stay.
        let is_temporary = |path: &&String| {
            path.strip_suffix(".tmp")
                .is_some_and(|stem| kind(&format!("{stem}.ckpt")) != CheckpointFileKind::Unknown)
        };
        needless.extend(files.iter().filter(is_temporary).cloned());
        // A checkpoint whose last operations have failed stays until the next start.
        let is_known = |index| {
            env.counts.checkpoints_failed > 0 || storage.checkpoints.indexes().any(|known| known == index)
        };
        needless.extend(
            files
                .iter()
                .filter(
                    |path| matches!(kind(path), CheckpointFileKind::Checkpoint { index } if !is_known(index)),
                )
                .cloned(),
        );
    }
    needless.pop()
}

/// How the files of the log differ from those that the process knows, or may keep.
fn misjudged_log(plan: &MemberPlan, machine: &Machine, process: &Process) -> Option<String> {
    let storage = &process.storage;
    let disk = &machine.disk;
    if !storage.log_queue.is_idle()
        || !storage.removal_queue.is_idle()
        || !storage.spare_queue.is_idle()
        || disk.counts.syncs_failed + disk.counts.damaged > 0
    {
        return None;
    }
    let files = |ending: &'static str| disk.names().filter(move |name| name.ends_with(ending));
    let bytes: u64 = files(".wal").chain(files(".spare")).filter_map(|name| disk.length(name)).sum();
    if !storage.layout.files().eq(files(".wal")) || storage.layout.bytes() != bytes {
        return Some(format!(
            "knows {} bytes of log, but has {bytes} in {:?}",
            storage.layout.bytes(),
            disk.list(LOG)
        ));
    }
    if let Some(file) = files(".tmp").find(|name| name.starts_with(LOG) && disk.counts.refused_for_space == 0)
    {
        return Some(format!("keeps the file {file}"));
    }
    // A spare file may have been under way when the last segments were reclaimed.
    let spare_count = files(".spare").count();
    (spare_count > plan.layout.spares_max + 1)
        .then(|| format!("keeps {spare_count} spare segments, with `spares_max` {}", plan.layout.spares_max))
}

/// The revision of a record that no read can return, although its compaction has ended.
fn compacted_record(state: &State) -> Option<i64> {
    let compact_revision = state.kv.compact_revision();
    if state.kv.is_compacting() {
        return None;
    }
    let mut keys = BTreeSet::new();
    let mut older = state.kv.history(0, 0).take_while(|record| record.main < compact_revision);
    older.find(|record| record.is_tombstone() || !keys.insert(record.key.to_vec())).map(|record| record.main)
}
