//! Reads `[[fault]]`: faults at random moments, one table for each kind.

use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{List, Number, OneOf, PROBABILITY, Plain, TIMES, Within};
use holdfast_scenarios::table::Read;

use crate::plan::{MemberPlan, Plan, Shape};
use crate::rng::Rng;

const KINDS: [&str; 14] = [
    "partition",
    "crash",
    "blackout",
    "pause",
    "clog",
    "loss",
    "duplicate",
    "late",
    "slow_disk",
    "full_disk",
    "failed_sync",
    "bit_flips",
    "drift",
    "wall_clock",
];

/// The mean of a pause whose bounds are given. Pauses are drawn from a tenth of it to twice as much.
const MEAN: Plain<u64> =
    Plain(|item| item.times_ns().map(|(low, high)| (low / 2 + high / 2).max(1)), |ns| format!("\"{ns}ns\""));

/// Times of which none is 0.
const POSITIVE: Plain<(u64, u64)> =
    Plain(|item| item.times_ns().map(|(low, high)| (low.max(1), high.max(1))), TIMES.1);

pub fn fault(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    let mut kind = "";
    f.need("kind", OneOf(&KINDS.map(|kind| (kind, kind))), &mut kind)?;
    // The checks allow for wrong clocks in every run.
    plan.has_added_faults |= !matches!(kind, "drift" | "wall_clock");
    let Plan { partitions, crashes, timing, network, clocks, .. } = plan;
    match kind {
        "partition" => {
            f.need("every", MEAN, &mut partitions.every_ns)?;
            f.need("shape", List(OneOf(Shape::NAMES)), &mut partitions.shapes)?;
            f.need("heal", POSITIVE, &mut partitions.lasts_ns)?;
            partitions.flaps = 0.0;
            f.set("flaps", PROBABILITY, &mut partitions.flaps)?;
            if partitions.shapes.is_empty() { Err(f.error("`shape` must not be empty")) } else { Ok(()) }
        }
        "crash" => crash(plan, f),
        "blackout" => {
            f.need("every", MEAN, &mut crashes.blackout_every_ns)?;
            restart(plan, f)
        }
        "pause" => {
            f.need("every", MEAN, &mut timing.pause_every_ns)?;
            f.need("lasts", TIMES, &mut timing.pause_ns)
        }
        "clog" => {
            f.need("every", MEAN, &mut network.clog_every_ns)?;
            f.need("lasts", TIMES, &mut network.clog_ns)
        }
        "loss" => f.need("rate", PROBABILITY, &mut network.loss),
        "duplicate" => f.need("rate", PROBABILITY, &mut network.duplicate),
        "late" => {
            f.need("rate", PROBABILITY, &mut network.late)?;
            f.need("by", POSITIVE, &mut network.late_ns)
        }
        "bit_flips" => f.need("max", Number(0, 1000), &mut crashes.flips_max),
        // How likely the wall clock is hours wrong during one run of a member's process.
        "wall_clock" => f.need("probability", PROBABILITY, &mut clocks.wall_wrong),
        "drift" => drift(plan, f),
        _ => disk_fault(kind, &mut plan.members, f),
    }
}

fn crash(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    let crashes = &mut plan.crashes;
    f.set("every", MEAN, &mut crashes.every_ns)?;
    (crashes.prefers_leader, crashes.power) = (0.0, 1.0);
    f.set("at_leader", PROBABILITY, &mut crashes.prefers_leader)?;
    f.set("at_effect", PROBABILITY, &mut crashes.at_effect)?;
    f.set("at_disk_op", PROBABILITY, &mut crashes.at_disk_op)?;
    f.set("while_dirty", PROBABILITY, &mut crashes.while_dirty)?;
    f.set("after_vote", PROBABILITY, &mut crashes.after_vote)?;
    f.table("disk", |f| {
        f.set("lose_unsynced", PROBABILITY, &mut crashes.power)?;
        let mut torn = None;
        f.option("torn_tail", PROBABILITY, &mut torn)?;
        plan.members.iter_mut().for_each(|member| member.disk.torn = torn.unwrap_or(member.disk.torn));
        Ok(())
    })?;
    restart(plan, f)
}

fn restart(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.set("restart", TIMES, &mut plan.crashes.restart_ns)?;
    f.set("max", Number(1, 1_000_000), &mut plan.crashes.max)
}

/// Reads a fault that all disks have.
fn disk_fault(kind: &str, members: &mut [MemberPlan], f: &mut Fields<'_>) -> Read<()> {
    let mut disk = members[0].disk.clone();
    match kind {
        "slow_disk" => {
            let mut sync_ns = None;
            f.option("sync", TIMES, &mut sync_ns)?;
            (disk.stall, disk.stall_ns) = (0.0, (0, 0));
            f.set("stall", PROBABILITY, &mut disk.stall)?;
            f.set("stall_lasts", TIMES, &mut disk.stall_ns)?;
            for member in members {
                member.disk.sync_ns = sync_ns.unwrap_or(member.disk.sync_ns);
                (member.disk.stall, member.disk.stall_ns) = (disk.stall, disk.stall_ns);
            }
        }
        "full_disk" => {
            f.need("capacity_bytes", Number(1 << 20, (1 << 40) - 1), &mut disk.capacity_bytes)?;
            members.iter_mut().for_each(|member| member.disk.capacity_bytes = disk.capacity_bytes);
        }
        _ => {
            f.need("rate", PROBABILITY, &mut disk.sync_fails)?;
            members.iter_mut().for_each(|member| member.disk.sync_fails = disk.sync_fails);
        }
    }
    Ok(())
}

/// `rate`: the largest error of a clock's speed. Each member draws its own error.
fn drift(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.need("rate", Within(0.0..0.99), &mut plan.drift)?;
    let mut rng = Rng::named(plan.seed, "scenario drift");
    for member in &mut plan.members {
        member.clock_rate = 1.0 + plan.drift * (2.0 * rng.unit() - 1.0);
    }
    Ok(())
}
