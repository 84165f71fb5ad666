//! The settings of a scenario: times, limits, network, disks and workloads.

use holdfast_core::AutoCompaction;
use holdfast_core::internal::sizes::Sizes;
use holdfast_scenarios::Known;
use holdfast_scenarios::STATE_VERSIONS;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{
    FLAG, Format, List, Number, OneOf, PROBABILITY, Plain, TIME, TIMES, Within, quoted,
};
use holdfast_scenarios::table::{FileError, Item, Read};

use crate::disk::DiskFaults;
use crate::plan::{AuthPlan, MS, MemberPlan, Plan, PlantedFault, Routing, SECOND};
use crate::workload::Mix;

/// Members that a cluster may have.
pub const MEMBERS_MAX: u64 = 9;

const SERVER_TOKEN_TTL_NS: u64 = 300 * SECOND;

/// The number of initial voters.
#[derive(Clone, Copy, Debug)]
pub struct Nodes {
    pub count: usize,
    /// The smallest number that any seed draws. Steps can refer to this many members by number.
    pub count_min: usize,
    /// Whether every seed draws the same number.
    pub is_fixed: bool,
}

/// The format of `Nodes`: a number or `{ voters = 3 }`.
pub struct NodesFormat;

impl Format<Nodes> for NodesFormat {
    fn read(&self, item: Item<'_>, _: &Known) -> Read<Nodes> {
        let item = if item.is_table() {
            let mut t = item.table()?;
            let voters = t.need("voters")?;
            t.finish()?;
            voters
        } else {
            item
        };
        let (low, high) = item.counts()?;
        let count = item.count_in(1, MEMBERS_MAX)? as usize;
        Ok(Nodes { count, count_min: low as usize, is_fixed: low == high })
    }

    fn write(&self, nodes: &mut Nodes) -> Read<String> {
        Ok(nodes.count.to_string())
    }
}

/// Lists everything that recorded plans have, too, and the settings that all members share.
pub fn settings(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.table("until", |f| {
        f.set("virtual", TIME, &mut plan.duration.fault_phase_ns)?;
        f.field("majority_first", FLAG, &mut plan.duration.heals_majority_first)?;
        f.set("then_recover", TIME, &mut plan.duration.recovery_ns_min)
    })?;
    f.option("plant", PLANTED, &mut plan.planted)?;
    if f.is_reader() {
        f.table("limits", |f| shared_limits(plan, f))?;
        let mut version = None;
        f.option("state_version", STATE_VERSIONS, &mut version)?;
        plan.all_members_mut()
            .for_each(|member| member.state_version = version.unwrap_or(member.state_version));
    }
    f.unless(false, "from_etcd", FLAG, &mut plan.settings.begins_with_etcd)?;
    f.unless(0.0, "differs_from_etcd", PROBABILITY, &mut plan.settings.differs_from_etcd)?;
    if f.is_reader() && plan.settings.begins_with_etcd {
        plan.begin_with_etcd();
    }
    f.section("timing", |f| timing(plan, f))?;
    if f.is_reader() || plan.auth.is_some() {
        f.section("auth", |f| {
            let mut auth = plan.auth.filter(|_| !f.is_reader()).unwrap_or(AuthPlan { share: 0.0 });
            f.set("share", PROBABILITY, &mut auth.share)?;
            plan.auth = Some(auth);
            if f.is_reader() && plan.is_like_lab() {
                plan.settings.auth_token_ttl_ns = SERVER_TOKEN_TTL_NS;
            }
            f.set("token_ttl", TIME, &mut plan.settings.auth_token_ttl_ns)
        })?;
    }
    f.section("network", |f| network(plan, f))?;
    if f.is_reader() {
        f.table("disk", |f| shared_disk(plan, f))?;
    }
    Ok(())
}

const PLANTED: OneOf<'_, PlantedFault> = OneOf(PlantedFault::NAMES);

/// Lists the effects of failed flushes and power losses on the disks of all members.
fn shared_disk(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    let mut first = plan.members[0].disk.clone();
    let mut patterns = Vec::new();
    let names = [("everything", 0), ("nothing", 1), ("tail", 2), ("random", 3), ("head", 4)];
    f.set("loses", List(OneOf(&names)), &mut patterns)?;
    if !patterns.is_empty() {
        first.loss = std::array::from_fn(|pattern| u32::from(patterns.contains(&pattern)));
    }
    f.set("torn", PROBABILITY, &mut first.torn)?;
    f.set("reorders_names", FLAG, &mut first.reorders_names)?;
    f.set("keeps_failed_pages", FLAG, &mut first.keeps_failed_pages)?;
    for member in &mut plan.members {
        let DiskFaults { loss, torn, reorders_names, keeps_failed_pages, .. } = first;
        member.disk = DiskFaults { loss, torn, reorders_names, keeps_failed_pages, ..member.disk.clone() };
    }
    Ok(())
}

/// Lists the limits of a member, with the bounds of their values.
pub fn limits(member: &mut MemberPlan, bounds: Number, f: &mut Fields<'_>) -> Read<()> {
    let MemberPlan { limits, sizes, layout, .. } = member;
    for ((name, size), (_, default)) in sizes.each_mut().zip(Sizes::default().each_mut()) {
        f.unless(*default, name, Number(1, u32::MAX.into()), size)?;
    }
    f.set("work_max", bounds, &mut limits.work_max)?;
    f.set("checkpoint_piece_bytes_max", bounds, &mut limits.checkpoint_piece_bytes_max)?;
    f.set("checkpoint_log_bytes_min", bounds, &mut limits.checkpoint_log_bytes_min)?;
    f.set("log_tail_bytes_max", bounds, &mut limits.log_tail_bytes_max)?;
    f.set("log_lag_bytes_max", bounds, &mut limits.log_lag_bytes_max)?;
    f.set("committed_max", bounds, &mut limits.committed_max)?;
    f.set("append_bytes_max", bounds, &mut limits.append_bytes_max)?;
    f.set("watch_revisions_max", bounds, &mut limits.watch_revisions_max)?;
    f.set("watch_credit_bytes", bounds, &mut limits.watch_credit_bytes)?;
    f.set("proposals_max", bounds, &mut limits.proposals_max)?;
    f.set("proposals_bytes_max", bounds, &mut limits.proposals_bytes_max)?;
    f.set("first_segment_bytes", bounds, &mut layout.first_segment_bytes)?;
    f.set("segment_bytes", bounds, &mut layout.segment_bytes)
}

/// Lists limits that are the same for every member.
fn shared_limits(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    let mut first = plan.members[0].clone();
    let bounds = Number(1, (1 << 40) - 1);
    limits(&mut first, bounds, f)?;
    f.option("quota_bytes", bounds, &mut first.quota_bytes)?;
    f.option("client_memory_bytes", bounds, &mut first.client_memory_bytes)?;
    f.option("prefix_quota_bytes", bounds, &mut first.prefix_quota_bytes)?;
    f.option("memory_limit_bytes", bounds, &mut first.memory_limit_bytes)?;
    let round = |bytes: u64| bytes.next_multiple_of(4096).max(16 << 10);
    first.layout.first_segment_bytes = round(first.layout.first_segment_bytes);
    first.layout.segment_bytes = round(first.layout.segment_bytes);
    for member in &mut plan.members {
        (member.limits, member.sizes, member.layout) = (first.limits.clone(), first.sizes, first.layout);
        (member.quota_bytes, member.client_memory_bytes) = (first.quota_bytes, first.client_memory_bytes);
        member.prefix_quota_bytes = first.prefix_quota_bytes;
        member.memory_limit_bytes = first.memory_limit_bytes;
        member.reads_checkpoints |= first.memory_limit_bytes.is_some();
    }
    // Only this member has a quota.
    let mut holder: Option<usize> = None;
    f.option("quota_of", Number(0, plan.members.len() as u64 - 1), &mut holder)?;
    if let Some(holder) = holder {
        let others = plan.members.iter_mut().enumerate().filter(|(m, _)| *m != holder);
        others.for_each(|(_, member)| member.quota_bytes = None);
    }
    Ok(())
}

const TIME_OR_OFF: Plain<Option<u64>> = Plain(
    |item| if item.text().as_deref() == Ok("off") { Ok(None) } else { item.time_ns().map(Some) },
    |ns| ns.as_ref().map_or_else(|| quoted("off"), TIME.1),
);

fn timing(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.set("heartbeat", TIME, &mut plan.settings.heartbeat_ns)?;
    f.set("election_ticks", Number(2, 1000), &mut plan.settings.election_ticks)?;
    f.field("ordered_elections", FLAG, &mut plan.settings.orders_elections)?;
    f.field("cautious_starts", FLAG, &mut plan.settings.cautious_starts)?;
    f.set("lease_checkpoint", TIME_OR_OFF, &mut plan.settings.lease_checkpoint_ns)?;
    f.set("watch_progress", TIME, &mut plan.settings.watch_progress_ns)?;
    (plan.settings.heartbeat_ns, plan.settings.watch_progress_ns) =
        (plan.settings.heartbeat_ns.max(MS), plan.settings.watch_progress_ns.max(MS));
    auto_compaction(&mut plan.settings.auto_compaction, f)?;
    let checks = &mut plan.settings.integrity;
    f.field("initial_corrupt_check", FLAG, &mut checks.initial)?;
    f.option("corrupt_check_time", TIME, &mut checks.periodic_ns)?;
    f.option("compact_hash_check_time", TIME, &mut checks.compaction_ns)?;
    checks.periodic_ns = checks.periodic_ns.map(|ns| ns.max(MS));
    checks.compaction_ns = checks.compaction_ns.map(|ns| ns.max(MS));
    f.set("turn", TIMES, &mut plan.timing.turn_ns)?;
    f.field("work_unit", TIME, &mut plan.timing.work_unit_ns)?;
    f.set("split", PROBABILITY, &mut plan.timing.split)?;
    f.set("client_delay", TIMES, &mut plan.timing.client_delay_ns)?;
    f.set("completion", TIMES, &mut plan.timing.completion_ns)?;
    if f.is_reader() {
        let mut sync_ns = None;
        f.option("sync", TIMES, &mut sync_ns)?;
        plan.members
            .iter_mut()
            .for_each(|member| member.disk.sync_ns = sync_ns.unwrap_or(member.disk.sync_ns));
    }
    Ok(())
}

/// Lists `auto_compaction_retention`, the time for which history is kept, or `auto_compaction_revisions`, the number of
/// revisions that remain at each `auto_compaction_interval`.
fn auto_compaction(compaction: &mut Option<AutoCompaction>, f: &mut Fields<'_>) -> Read<()> {
    let (mut kept_ns, mut revisions, mut interval_ns) = match *compaction {
        Some(AutoCompaction::Periodic { retention_ns }) if !f.is_reader() => (Some(retention_ns), None, 0),
        Some(AutoCompaction::Revision { retention, every_ns }) if !f.is_reader() => {
            (None, Some(retention), every_ns)
        }
        _ => (None, None, 0),
    };
    f.option("auto_compaction_retention", TIME, &mut kept_ns)?;
    if let Some(retention_ns) = kept_ns {
        *compaction = Some(AutoCompaction::Periodic { retention_ns: retention_ns.max(10 * MS) });
        return Ok(());
    }
    f.option("auto_compaction_revisions", Number(0, 999_999_999), &mut revisions)?;
    if let Some(retention) = revisions {
        f.need("auto_compaction_interval", TIME, &mut interval_ns)?;
        *compaction = Some(AutoCompaction::Revision { retention, every_ns: interval_ns.max(MS) });
    }
    Ok(())
}

fn network(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    let network = &mut plan.network;
    let place = f.place_of("base");
    f.set("base", TIMES, &mut network.base_ns)?;
    if network.base_ns.0 == 0 {
        return Err(FileError::new(place, "`base` must be more than 0"));
    }
    f.set("tail", Within(0.0..1000.0), &mut network.tail)?;
    f.set("keeps_order", FLAG, &mut network.keeps_order)?;
    f.set("passes_bytes", FLAG, &mut network.passes_bytes)?;
    f.set("reports_loss", PROBABILITY, &mut network.reports_loss)
}

/// The requests of a workload, or `None` for watches.
type Requests = Option<fn() -> Mix>;

const REQUESTS: Plain<Requests> = Plain(
    |item| {
        item.choice(&[
            ("mixed", Some(Mix::mixed as fn() -> Mix)),
            ("register", Some(Mix::register)),
            ("lease", Some(Mix::lease)),
            ("compact", Some(Mix::compact)),
            ("watch", None),
        ])
    },
    |_| String::new(),
);

/// Reads the workloads. A file without any has the profile's workload, or no random requests if it has steps.
pub fn workloads(plan: &mut Plan, f: &mut Fields<'_>, has_steps: bool) -> Read<()> {
    if !f.has("workload") && !has_steps {
        return Ok(());
    }
    (plan.clients.count, plan.clients.ops_max, plan.streams.count) = (1, 0, 0);
    let mut has_requests = false;
    let mut has_watches = false;
    f.each("workload", |f| {
        let mut kinds: Vec<Requests> = Vec::new();
        f.need("kind", List(REQUESTS), &mut kinds)?;
        let is_watch = matches!(kinds[..], [None]);
        let is_second = std::mem::replace(if is_watch { &mut has_watches } else { &mut has_requests }, true);
        let mixes: Option<Vec<fn() -> Mix>> = kinds.into_iter().collect();
        match mixes {
            _ if is_second => Err(f.error(
                "at most one workload of requests and one of watches are possible, but `kind` may be a list",
            )),
            Some(mixes) => requests(&mixes, plan, f),
            None if is_watch => watches(plan, f),
            None => Err(f.error("`watch` needs a workload of its own")),
        }
    })?;
    Ok(())
}

fn watches(plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    f.need("streams", Number(1, 1000), &mut plan.streams.count)?;
    f.set("every", TIMES, &mut plan.streams.every_ns)?;
    f.set("credit", TIMES, &mut plan.streams.credit_ns)?;
    f.set("eager_progress", PROBABILITY, &mut plan.streams.eager_progress)
}

const RATE: Plain<f64> = Plain(|item| item.per_second(), |rate| quoted(&format!("{rate}/s")));

fn requests(mixes: &[fn() -> Mix], plan: &mut Plan, f: &mut Fields<'_>) -> Read<()> {
    plan.clients.mix = Mix::none();
    mixes.iter().for_each(|mix| plan.clients.mix.add(&mix()));
    (plan.clients.count, plan.clients.ops_max) = (5, 1000);
    f.set("clients", Number(1, 1000), &mut plan.clients.count)?;
    f.set("ops", Number(1, 10_000_000), &mut plan.clients.ops_max)?;
    f.set("keys", Number(1, 1_000_000), &mut plan.clients.keys)?;
    let mut rate = None;
    f.option("rate", RATE, &mut rate)?;
    if let Some(rate) = rate {
        let pace_ns = (f64::from(plan.clients.count) * 1e9 / rate) as u64;
        plan.clients.think_ns = (pace_ns / 4, pace_ns * 7 / 4);
    }
    if f.has("value_bytes") {
        f.set("value_bytes", Number(1, (1 << 20) - 1), &mut plan.clients.value_bytes_max)?;
        plan.clients.value_bytes_min = plan.clients.value_bytes_min.min(plan.clients.value_bytes_max);
    }
    f.set("timeout", TIME, &mut plan.clients.timeout_ns)?;
    plan.clients.timeout_ns = plan.clients.timeout_ns.max(MS);
    f.set("abandons", PROBABILITY, &mut plan.clients.cancels_timed_out)?;
    f.set("reply_lost", PROBABILITY, &mut plan.clients.reply_lost)?;
    f.set("routing", OneOf(Routing::NAMES), &mut plan.clients.routing)
}
