//! The parts of a file that only recorded plans have: values that would otherwise be drawn at random.

use holdfast_core::base::MemberId;
use holdfast_scenarios::CLOCK_RATE_MAX;
use holdfast_scenarios::STATE_VERSIONS;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{COUNT, FLAG, ID, List, Number, OneOf, PROBABILITY, TIME, TIMES, Within};
use holdfast_scenarios::table::{FileError, Read};

use super::settings::limits;
use crate::plan::{CrashPoint, MemberMachine, MemberPlan, Plan, Profile, REQUEST_BYTES_MAX, Routing};

/// Lists `[exact]`, `[recording]`, `[[member]]` and `[[joining_member]]`.
pub fn exact(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.section("exact", |f| {
        f.need_all();
        clients(plan, f)?;
        world(plan, f)
    })?;
    if f.has("recording") || plan.recording.is_some() {
        f.section("recording", |f| recording(plan, f))?;
    }
    let place = f.place_of("member");
    let count = plan.members.len();
    let first = plan.members[0].clone();
    f.sections("member", &first, &mut plan.members, member)?;
    if plan.members.len() != count {
        let what = format!("the file describes {} members, but the cluster has {count}", plan.members.len());
        return Err(FileError::new(place, what));
    }
    joining_members(plan, f)
}

fn clients(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.set("abandons", PROBABILITY, &mut plan.clients.cancels_timed_out)?;
    f.set("reply_lost", PROBABILITY, &mut plan.clients.reply_lost)?;
    f.set("credit", TIMES, &mut plan.streams.credit_ns)?;
    f.set("timeout", TIME, &mut plan.clients.timeout_ns)?;
    f.set("routing", OneOf(Routing::NAMES), &mut plan.clients.routing)
}

fn world(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.set("pause", TIMES, &mut plan.timing.pause_ns)?;
    f.set("restart", TIMES, &mut plan.crashes.restart_ns)?;
    f.set("power", PROBABILITY, &mut plan.crashes.power)?;
    f.set("drift", Within(0.0..0.99), &mut plan.drift)?;
    f.unless(1.0, "clock_rate_max", Within(1.0..CLOCK_RATE_MAX), &mut plan.clock_rate_max)?;
    f.set("digest_turns", Number(1, (1 << 40) - 1), &mut plan.digest_turns)?;
    f.set("ttl_max", TIME, &mut plan.duration.ttl_ns_max)?;
    f.set("stalls_max", TIME, &mut plan.duration.stalls_ns_max)?;
    let network = &mut plan.network;
    f.set("loss", PROBABILITY, &mut network.loss)?;
    f.set("duplicate", PROBABILITY, &mut network.duplicate)?;
    f.set("late", PROBABILITY, &mut network.late)?;
    f.set("late_chunks", PROBABILITY, &mut network.late_chunks)?;
    f.set("late_by", TIMES, &mut network.late_ns)?;
    f.set("needless_turns", PROBABILITY, &mut plan.timing.needless_turns)?;
    f.set("false_losses", PROBABILITY, &mut network.false_losses)?;
    f.field("missed_evidence", PROBABILITY, &mut network.missed_evidence)?;
    f.field("false_evidence", PROBABILITY, &mut network.false_evidence)?;
    f.set("hostile", PROBABILITY, &mut network.hostile)?;
    f.set("strict_reconfig", FLAG, &mut plan.membership.strict_reconfig)?;
    f.set("learners_max", Number(0, (1 << 20) - 1), &mut plan.membership.learners_max)?;
    let clocks = &mut plan.clocks;
    f.set("suspend", TIMES, &mut clocks.suspend_ns)?;
    f.set("merge", PROBABILITY, &mut clocks.merge)?;
    f.set("merged_max", COUNT, &mut clocks.merged_max)?;
    if f.is_reader() {
        clocks.wall_wrong = 0.0;
    }
    Ok(())
}

/// Lists what a plan needs to repeat its run exactly. Files of earlier versions do not have it.
fn recording(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    // Unlike the profile at the top of a file, this one draws nothing. It only selects checks.
    f.set("profile", OneOf(Profile::NAMES), &mut plan.profile)?;
    f.field("wall_clock_wrong", PROBABILITY, &mut plan.clocks.wall_wrong)?;
    if f.has("crash_point") || plan.crashes.exactly.is_some() {
        let point = plan.crashes.exactly.get_or_insert(CrashPoint { member: 0, index: 0, is_power: false });
        f.table("crash_point", |f| {
            f.need("member", COUNT, &mut point.member)?;
            f.need("index", COUNT, &mut point.index)?;
            f.need("power", FLAG, &mut point.is_power)
        })?;
    }
    let recording = plan.recording.get_or_insert_default();
    f.field("undisturbed", FLAG, &mut recording.properties.is_undisturbed)?;
    f.field("journals", FLAG, &mut recording.properties.has_journals)?;
    f.field("resumes_all_streams", FLAG, &mut recording.properties.resumes_all_streams)?;
    let mut instants: Vec<(u64, Vec<u64>)> =
        std::mem::take(&mut recording.events_before).into_iter().collect();
    let key = if f.is_reader() { "order" } else { "recording.order" };
    f.sections(key, &(0, Vec::new()), &mut instants, |(at_ns, counts), f| {
        f.need("at", TIME, at_ns)?;
        f.need("events_before", List(COUNT), counts)
    })?;
    recording.events_before = instants.into_iter().collect();
    Ok(())
}

fn member(member: &mut MemberPlan, f: &mut Fields<'_>) -> Read<()> {
    if f.is_reader() {
        member.sizes = Default::default();
        member.memory_limit_bytes = None;
        member.free_space_ns = None;
        member.prefix_quota_bytes = None;
    }
    f.option("memory_limit_bytes", COUNT, &mut member.memory_limit_bytes)?;
    f.option("prefix_quota_bytes", COUNT, &mut member.prefix_quota_bytes)?;
    f.option("auto_free_space", TIME, &mut member.free_space_ns)?;
    f.field("reads_checkpoints", FLAG, &mut member.reads_checkpoints)?;
    let MemberPlan { clock_rate, quota_bytes, client_memory_bytes, disk, state_version, .. } = member;
    f.set("state_version", STATE_VERSIONS, state_version)?;
    if f.is_reader() {
        (*quota_bytes, *client_memory_bytes, disk.capacity_bytes) = (None, None, u64::MAX);
        (disk.copies_on_write, disk.keeps_failed_pages) = (false, false);
        (disk.stall, disk.sync_fails) = (0.0, 0.0);
    }
    f.option("election_ticks", Number(2, 1000), &mut member.election_ticks)?;
    f.unless(1, "slowness", Number(1, 1000), &mut member.slowness)?;
    f.unless(REQUEST_BYTES_MAX, "request_bytes_max", COUNT, &mut member.request_bytes_max)?;
    f.option("quota_bytes", COUNT, quota_bytes)?;
    f.option("client_memory_bytes", COUNT, client_memory_bytes)?;
    f.unless(u64::MAX, "capacity_bytes", COUNT, &mut disk.capacity_bytes)?;
    f.field("copies_on_write", FLAG, &mut disk.copies_on_write)?;
    f.field("keeps_failed_pages", FLAG, &mut disk.keeps_failed_pages)?;
    f.need_all();
    f.set("clock_rate", Within(0.001..2.0), clock_rate)?;
    f.set("sync", TIMES, &mut disk.sync_ns)?;
    f.set("stall", TIMES, &mut disk.stall_ns)?;
    f.set("torn", PROBABILITY, &mut disk.torn)?;
    f.set("reorders_names", FLAG, &mut disk.reorders_names)?;
    let place = f.place_of("loss");
    let mut weights = disk.loss.to_vec();
    f.set("loss", List(Number(0, (1 << 20) - 1)), &mut weights)?;
    disk.loss = weights.try_into().map_err(|_| FileError::new(place, "`loss` needs five weights"))?;
    f.set("spares_max", COUNT, &mut member.layout.spares_max)?;
    limits(member, COUNT, f)
}

/// The machine of a member that joins later.
#[derive(Clone)]
struct JoiningMember {
    plan: MemberPlan,
    /// With an id, the member is known from the beginning.
    id: Option<u64>,
    takes_address_of: Option<usize>,
}

impl JoiningMember {
    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        f.option("id", ID, &mut self.id)?;
        f.option("takes_address_of", COUNT, &mut self.takes_address_of)?;
        member(&mut self.plan, f)
    }
}

fn joining_members(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    let place = f.place_of("joining_member");
    let membership = &mut plan.membership;
    let mut known = membership.known_members.iter();
    let joining = membership.joining.iter().map(|plan| {
        let machine = known.next();
        let id = machine.map(|machine| machine.id.0);
        let takes_address_of = machine.and_then(|machine| machine.takes_address_of);
        JoiningMember { plan: plan.clone(), id, takes_address_of }
    });
    let mut joining: Vec<JoiningMember> = joining.collect();
    let machine = MemberPlan { runs_etcd: false, ..plan.members[0].clone() };
    let new = JoiningMember { plan: machine, id: None, takes_address_of: None };
    f.sections("joining_member", &new, &mut joining, JoiningMember::fields)?;
    if !joining.is_sorted_by_key(|member| member.id.is_none()) {
        return Err(FileError::new(place, "joining members with an `id` must come before those without"));
    }
    membership.known_members = joining
        .iter()
        .filter_map(|member| {
            let takes_address_of = member.takes_address_of;
            Some(MemberMachine { id: MemberId(member.id?), takes_address_of })
        })
        .collect();
    membership.joining = joining.into_iter().map(|member| member.plan).collect();
    Ok(())
}
