//! Checkpoints, snapshots and scrubs take many slices, and other work comes between them. Each checkpoint has the state
//! of its entry (`rest`), damage is repaired, and the files stay in proportion to the data.

use holdfast_core::base::LeaseId;
use holdfast_core::boundary::Note;
use holdfast_core::internal::driver::ReliableDisk;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::{CompactRequest, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest};
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_core::storage::disk::{BLOCK_LEN, DiskOp};
use holdfast_core::{Request, Response};
use holdfast_scenarios::Damage;

use super::calls::delete;
use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS, RECOVERY_NS};
use super::{Outcome, ms, require};
use crate::plan::{MS, MemberPlan, SECOND};
use crate::rng::Rng;
use crate::world::World;
use crate::world::boot::recover_disk;
use crate::world::machines::machine::Machine;
use crate::world::machines::process::Process;
use crate::world::machines::storage::Storage;
use crate::world::stalls::Writes;

/// A checkpoint is due after this much log, which is a few dozen appends. The data is always smaller.
const DUE_BYTES: u64 = 160 << 10;

const BULK_KEY_COUNT: u64 = 60;

fn configure(member: &mut MemberPlan, rng: &mut Rng) {
    let limits = &mut member.limits;
    limits.checkpoint_log_bytes_min = DUE_BYTES;
    limits.checkpoint_piece_bytes_max = rng.log_between(500, 4000) as usize;
    limits.log_tail_bytes_max = 2 << 10;
    limits.work_max = rng.log_between(5, 100) as u32;

    member.sizes.record_bytes_max = 1 << 10;
    member.sizes.record_leases_max = 2;
    member.step_ns = rng.log_between(MS, 30 * MS);
    member.turn_ns = rng.log_between(MS / 20, MS);
}

type Trial = fn(&mut Cluster, usize) -> Outcome;

const TRIALS: [(&str, Trial); 8] = [
    ("a start with a damaged checkpoint", start_with_damage),
    ("a damaged log and no quorum", damage_log_without_quorum),
    ("work during its checkpoint", hold_checkpoint),
    ("work during its snapshot", hold_snapshot),
    ("checkpoints that fail", fail_checkpoints),
    ("a damaged checkpoint", damage_checkpoint),
    ("a damaged log", damage_log),
    ("a scrub of intact files", scrub_intact_files),
];

pub fn run(cluster: &mut Cluster) -> Outcome {
    let size = *cluster.rng.pick(&[1, 3, 3]);
    cluster.found(size, configure)?;
    cluster.begin_load(30 * MS, 10, 200)?;
    write_bulk(cluster, 0)?;

    for _ in 0..2 {
        let (name, trial) = *cluster.rng.pick(&TRIALS);
        let m = cluster.other_than(&[]);
        cluster.log(|| format!("m{m} has {name}"));

        trial(cluster, m)?;
        cluster.settle("a cluster without faults")?;
        cluster.machine_mut(m).failing_step_count = 0;
    }

    // The files follow the data again after the next two checkpoints, and after the pause that follows a failure.
    for m in cluster.running() {
        if count_notes(cluster, m, 0, |note| matches!(note, Note::CheckpointFailed { .. })) > 0 {
            await_checkpoint(cluster, m)?;
        }
        await_checkpoint(cluster, m)?;
    }
    cluster.running().try_for_each(|m| check_proportions(cluster, m))
}

/// Writes keys with a lease that outlasts the run. Its result may be unknown.
fn write_bulk(cluster: &mut Cluster, m: usize) -> Outcome {
    let id = LeaseId(cluster.rng.between(2, 6) as i64);
    let _may_exist = cluster.call(m, Request::LeaseGrant(LeaseGrantRequest { id, ttl: 600 }))?;

    let put = |number| {
        RequestOp::Put(PutRequest { lease: id, ..cluster.calls.put(&format!("bulk/{number}"), 150) })
    };
    let txn = TxnRequest { success: (0..BULK_KEY_COUNT).map(put).collect(), ..TxnRequest::default() };
    cluster.call(m, Request::Txn(txn)).map(drop)
}

/// Makes hundreds of revisions, which fill whatever the store groups by revision. Their results may be unknown.
fn write_burst(cluster: &mut Cluster, m: usize) -> Outcome {
    let puts: Vec<Request> = (0..300).map(|_| Request::Put(cluster.calls.put("burst", 10))).collect();
    let calls: Vec<usize> = puts.into_iter().map(|put| cluster.send(m, put)).collect();
    calls.into_iter().try_for_each(|number| cluster.await_reply(number).map(drop))
}

/// Changes what a checkpoint or a snapshot has copied, or is about to copy.
fn work_between_slices(cluster: &mut Cluster, m: usize) -> Outcome {
    cluster.watch(m, "bulk/", 0);
    if cluster.rng.chance(0.3) {
        write_burst(cluster, m)?;
    }
    for _ in 0..3 {
        let revision = cluster.calls.revision;
        let request = match cluster.rng.below(4) {
            0 => Request::DeleteRange(delete("bulk/")),
            1 => Request::Compact(CompactRequest { revision, physical: false }),
            2 => Request::LeaseRevoke { id: LeaseId(cluster.rng.between(2, 6) as i64) },
            _ => {
                write_bulk(cluster, m)?;
                continue;
            }
        };
        let _any_result = cluster.call(m, request)?;
    }

    // The watcher may not have been served yet.
    let revision = cluster.calls.revision;
    let _may_be_compacted =
        cluster.call(m, Request::Compact(CompactRequest { revision, physical: false }))?;
    Ok(())
}

fn count_notes(cluster: &Cluster, m: usize, since_ns: u64, is_counted: fn(&Note) -> bool) -> u64 {
    cluster.notes(since_ns).filter(|(report, note)| report.member == m && is_counted(note)).count() as u64
}

/// Waits for the next note of a kind.
fn await_note(cluster: &mut Cluster, m: usize, what: &str, is_awaited: fn(&Note) -> bool) -> Outcome {
    let since_ns = cluster.now_ns() + 1;
    let has_happened = cluster.pass_until(RECOVERY_NS, |it| count_notes(it, m, since_ns, is_awaited) > 0)?;
    require!(
        "no_progress",
        "checkpoint-is-written",
        has_happened,
        "m{m} has no {what} after {}",
        ms(RECOVERY_NS)
    );
    Ok(())
}

fn await_checkpoint(cluster: &mut Cluster, m: usize) -> Outcome {
    await_note(cluster, m, "new checkpoint", |note| matches!(note, Note::CheckpointWritten { .. }))
}

/// Waits until a member has written a few slices of a file, and then holds up its disk while `work` runs.
fn hold_slices(cluster: &mut Cluster, m: usize, work: impl FnOnce(&mut Cluster) -> Outcome) -> Outcome {
    cluster.pass_until(RECOVERY_NS, |cluster| cluster.storage(m).checkpoints.is_writing())?;
    cluster.pass_up_to(10 * cluster.plan(m).step_ns)?;

    cluster.world.stall_disk(m, Writes::Checkpoint);
    work(cluster)?;
    cluster.world.release_disk(m);
    Ok(())
}

fn may_restart(cluster: &mut Cluster, m: usize) -> Outcome {
    if cluster.rng.chance(0.7) {
        return Ok(());
    }
    cluster.pass_up_to(20 * cluster.plan(m).step_ns)?;
    if cluster.rng.chance(0.5) {
        cluster.kill(m)
    } else {
        cluster.lose_power(m)
    }
    cluster.start(m)
}

/// A checkpoint that hangs holds up no request.
fn hold_checkpoint(cluster: &mut Cluster, m: usize) -> Outcome {
    let since_ns = cluster.now_ns();
    hold_slices(cluster, m, |cluster| work_between_slices(cluster, m))?;

    cluster.check_load(since_ns, &[], 2 * SECOND, "only a checkpoint is slow")?;
    may_restart(cluster, m)
}

/// The leader goes on writing and compacting while it sends its state, or another member takes over.
fn hold_snapshot(cluster: &mut Cluster, m: usize) -> Outcome {
    if cluster.size() == 1 {
        return hold_checkpoint(cluster, m);
    }
    cluster.kill(m);
    cluster.pass(2 * ELECTION_NS + HEARTBEAT_NS)?;
    let leader = cluster.settle("a majority")?;
    write_bulk(cluster, leader)?;

    cluster.start(m)?;
    await_note(cluster, m, "snapshot", |note| matches!(note, Note::SnapshotReceiving { .. }))?;
    hold_slices(cluster, m, |cluster| {
        work_between_slices(cluster, leader)?;
        if cluster.rng.chance(0.2) {
            let successor = cluster.other_than(&[leader, m]);
            cluster.succeed(
                leader,
                Request::MoveLeader { target: cluster.id(successor) },
                "a majority runs",
            )?;
        }
        Ok(())
    })?;

    cluster.machine_mut(m).failing_step_count = u32::from(cluster.rng.chance(0.2));
    may_restart(cluster, m)
}

/// A member with a full disk keeps its log, and tries again after a pause.
fn fail_checkpoints(cluster: &mut Cluster, m: usize) -> Outcome {
    const FULL_NS: u64 = 3 * SECOND;
    hold_slices(cluster, m, |cluster| {
        cluster.machine_mut(m).failing_step_count = u32::MAX;
        Ok(())
    })?;
    let since_ns = cluster.now_ns();
    cluster.pass(FULL_NS)?;

    let failure_count =
        count_notes(cluster, m, since_ns, |note| matches!(note, Note::CheckpointFailed { .. }));
    require!(
        "busy",
        "checkpoint-waits-after-a-failure",
        failure_count <= FULL_NS / SECOND,
        "m{m} fails {failure_count} checkpoints in {}",
        ms(FULL_NS)
    );

    cluster.machine_mut(m).failing_step_count = 0;
    may_restart(cluster, m)?;
    let interval_ns = cluster.load.interval_ns.replace(300 * MS);
    await_checkpoint(cluster, m)?;
    cluster.load.interval_ns = interval_ns;
    Ok(())
}

/// Scrubs in small slices, with work in between. Returns the damage that was reported.
fn scrub(cluster: &mut Cluster, m: usize, slice_count: u64) -> Outcome<Vec<String>> {
    let mut reported = Vec::new();
    for _ in 0..slice_count {
        let chunk_bytes = cluster.rng.log_between(2 << 10, 64 << 10);
        let World { env, machines, .. } = &mut cluster.world;
        reported.extend(machines.scrub_log_chunk(env, m, chunk_bytes));
        reported.extend(machines.scrub_checkpoint_chunk(env, m, chunk_bytes));
        cluster.pass_up_to(10 * MS)?;
    }
    reported.dedup();
    Ok(reported)
}

fn scrub_intact_files(cluster: &mut Cluster, m: usize) -> Outcome {
    let reported = scrub(cluster, m, 500)?;

    // A power failure can bring back a damaged checkpoint that was removed.
    let is_right = reported.is_empty() || cluster.machine(m).disk.counts.damaged > 0;
    require!("scrub", "scrub-accuses-no-intact-file", is_right, "m{m} reports {reported:?}");
    Ok(())
}

/// Stops the load, so that no ordinary checkpoint replaces the damage. Some members are then scrubbed under load again.
fn damage_at_rest(
    cluster: &mut Cluster,
    m: usize,
    choose: fn(&mut Rng, &Storage) -> (String, u64),
) -> Outcome {
    await_checkpoint(cluster, m)?;
    cluster.pass_up_to(SECOND)?;
    let interval_ns = cluster.load.interval_ns.take();
    cluster.pass(2 * HEARTBEAT_NS)?;
    cluster.pass_until(RECOVERY_NS, |it| it.holdings(m).is_empty())?;

    let Machine { process: Some(Process { storage, .. }), disk, .. } = &mut cluster.world.machines[m] else {
        return Ok(());
    };
    let (file, position) = choose(&mut cluster.rng, storage);
    let is_older_checkpoint =
        storage.checkpoints.indexes().next().map(checkpoint_file).as_ref() == Some(&file);
    let offset = position % disk.length(&file).expect("the member knows its files");
    if file.ends_with(".ckpt") && cluster.rng.chance(0.4) {
        let head = disk.read_part(&file, 0, offset).expect("the file is longer");
        disk.perform(vec![DiskOp::Create { file: file.clone(), head, len: offset }]);
        disk.counts.damaged += 1;
    } else {
        disk.damage(&file, offset, Damage::Bit(3));
    }
    cluster.log(|| format!("{file} of m{m} is damaged or cut off at {offset}"));

    let is_under_load = cluster.rng.chance(0.5);
    cluster.load.interval_ns = interval_ns.filter(|_| is_under_load);
    let reported = scrub(cluster, m, 200)?;
    require!(
        "scrub",
        "scrub-overlooks-nothing",
        is_under_load || !reported.is_empty(),
        "m{m} overlooks damage in {file}"
    );

    // "An idle member whose newer checkpoint is intact waits for the next write" (troubleshooting.md).
    if is_older_checkpoint {
        cluster.put(m, "next", 10, "only a file is damaged")?;
    }
    check_repaired(cluster, m, &reported)?;
    check_fallback(cluster, m)?;
    cluster.load.interval_ns = interval_ns;
    may_restart(cluster, m)
}

/// "The member repairs it from memory after its next scrub" (guarantees.md).
fn check_repaired(cluster: &mut Cluster, m: usize, reported: &[String]) -> Outcome {
    cluster.pass(2 * HEARTBEAT_NS)?;
    let is_repairing = |cluster: &Cluster| {
        let holdings = cluster.holdings(m);
        holdings.iter().any(|(name, _)| ["damaged log", "unfinished checkpoint"].contains(name))
    };
    cluster.pass_until(RECOVERY_NS, |cluster| !is_repairing(cluster))?;
    cluster.pass(2 * HEARTBEAT_NS)?;

    let Response::Status(status) = cluster.succeed(m, Request::Status, "it runs")? else { unreachable!() };
    let recovered = recover_disk(&cluster.machine(m).disk, STATE_VERSION);
    let skipped = recovered.map(|recovered| recovered.found.map(|found| found.skipped));
    let is_intact = matches!(&skipped, Ok(Some(skipped)) if skipped.is_empty());
    let again = scrub(cluster, m, 100)?;
    require!(
        "scrub",
        "scrub-leads-to-a-repair",
        is_intact && status.errors.is_empty() && again.is_empty(),
        "m{m} has reported {reported:?}, and then {again:?} and {:?}; a start would find {skipped:?}",
        status.errors
    );
    Ok(())
}

/// Whether the log may not reach back to the older checkpoint. Only a snapshot and the repair of the log cause that.
fn may_have_gap(cluster: &Cluster, m: usize) -> bool {
    cluster
        .reports
        .iter()
        .filter(|report| report.member == m)
        .any(|report| matches!(report.note, Note::SnapshotReceiving { .. } | Note::LogRepaired))
}

/// The member starts from its older checkpoint, and has two intact ones again after its next.
fn start_with_damage(cluster: &mut Cluster, m: usize) -> Outcome {
    await_checkpoint(cluster, m)?;
    await_checkpoint(cluster, m)?;
    if may_have_gap(cluster, m) {
        return Ok(());
    }

    let newest = cluster.storage(m).checkpoints.indexes().max().expect("it has written two");
    cluster.kill(m);
    cluster.machine_mut(m).disk.damage(&checkpoint_file(newest), 0, Damage::Bit(0));
    cluster.start(m)?;
    await_checkpoint(cluster, m)?;
    check_fallback(cluster, m)
}

/// "One checkpoint is damaged: the member starts from the other one, if its log reaches back to that" (guarantees.md).
fn check_fallback(cluster: &Cluster, m: usize) -> Outcome {
    let indexes: Vec<_> = cluster.storage(m).checkpoints.indexes().collect();
    let (&[older, newer], false) = (&indexes[..], may_have_gap(cluster, m)) else { return Ok(()) };

    let mut disk = cluster.machine(m).disk.clone();
    disk.damage(&checkpoint_file(newer), 0, Damage::Bit(0));
    let refusal = cluster.world.refusal_of(m, &disk);
    require!(
        "recovery",
        "checkpoint-has-a-fallback",
        refusal.is_none(),
        "m{m} could not start from checkpoint {older} instead of {newer}: {refusal:?}"
    );
    Ok(())
}

/// A member that is cut off has entries that are not committed. Its repair must keep those too.
fn damage_log_without_quorum(cluster: &mut Cluster, m: usize) -> Outcome {
    let leader = cluster.settle("a cluster without faults")?;
    if cluster.size() == 1 {
        return damage_log(cluster, m);
    }
    cluster.network.silenced.insert(leader);
    let put = Request::Put(cluster.calls.put("uncommitted", 10));
    cluster.send(leader, put);
    cluster.pass(HEARTBEAT_NS)?;

    let files: Vec<String> = cluster.storage(leader).layout.files().collect();
    let file = if cluster.rng.chance(0.3) { files.first() } else { files.last() };
    cluster.machine_mut(leader).disk.damage(file.expect("it has a log"), 10, Damage::Bit(3));

    let reported = scrub(cluster, leader, 150)?;
    cluster.heal();
    cluster.settle("a cluster without faults")?;
    check_repaired(cluster, leader, &reported)
}

fn damage_checkpoint(cluster: &mut Cluster, m: usize) -> Outcome {
    damage_at_rest(cluster, m, |rng, storage| {
        let indexes: Vec<_> = storage.checkpoints.indexes().collect();
        (checkpoint_file(*rng.pick(&indexes)), rng.next())
    })
}

/// The damage is in the header of a segment, in its first frame, or in the last frame of the log.
fn damage_log(cluster: &mut Cluster, m: usize) -> Outcome {
    damage_at_rest(cluster, m, |rng, storage| {
        let append = &storage.last_append;
        let files: Vec<String> = storage.layout.files().collect();
        match rng.below(3) {
            0 => (rng.pick(&files).clone(), 10),
            1 => (rng.pick(&files).clone(), BLOCK_LEN + 10),
            _ => (append.file.clone(), append.offset + rng.below(append.frames_len)),
        }
    })
}

/// The log reaches back to the older of two checkpoints, and a checkpoint costs no more than the log that it replaces.
fn check_proportions(cluster: &mut Cluster, m: usize) -> Outcome {
    await_checkpoint(cluster, m)?;
    if cluster.machine(m).disk.counts.damaged == 0 {
        check_fallback(cluster, m)?;
    }

    let member = cluster.plan(m);
    let storage = cluster.storage(m);
    let Machine { disk, appended_bytes, .. } = cluster.machine(m);

    // Under load, the log also grows while a checkpoint is written.
    let checkpoint_bytes =
        storage.checkpoints.indexes().filter_map(|it| disk.length(&checkpoint_file(it))).max();
    let slice_count = checkpoint_bytes.unwrap_or(0) / member.limits.checkpoint_piece_bytes_max as u64 + 5;
    let append_count = (slice_count * (member.step_ns + member.turn_ns) + 2 * HEARTBEAT_NS) / (15 * MS);
    let interval_bytes = DUE_BYTES + append_count * BLOCK_LEN;
    let bytes_max = 2 * interval_bytes + 2 * member.layout.segment_bytes;
    let log_bytes: u64 = storage.layout.files().filter_map(|file| disk.length(&file)).sum();
    require!(
        "memory",
        "checkpoint-frees-the-log",
        log_bytes <= bytes_max,
        "m{m} keeps {log_bytes} bytes of log, not {bytes_max}"
    );

    // Each trial may add a few: for repairs, snapshots and restarts.
    let count_max = appended_bytes / DUE_BYTES + 8;
    let count = cluster.members[m].checkpoint_count;
    require!(
        "busy",
        "checkpoint-only-when-due",
        count <= count_max,
        "m{m} begins {count} checkpoints for {appended_bytes} bytes of log, and one is due after {DUE_BYTES}"
    );
    Ok(())
}
