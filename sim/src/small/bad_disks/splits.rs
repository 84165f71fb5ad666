//! The volumes of a combination return behind a partition. Each side that finds a leader writes for long, compacts and
//! restarts, before all meet. Nobody may lose a write by that, and no side that has written may be stopped.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::Request;
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::request::CompactRequest;

use super::beyond::{MANY_WRITES, keep_log};
use super::combination::Combination;
use super::site::{RECOVERY_NS, Site};
use super::story::{found_cluster, shuffled};
use super::volume::{Lineage, Past, Volume, copy_in_turn};
use super::{hosts, operator};
use crate::plan::SECOND;
use crate::small::audit::revision_of_write;
use crate::small::cluster::Cluster;
use crate::small::{Outcome, require};
use crate::world::boot::bootstrap;
use crate::world::disasters::restored;

/// Longer than any wait that ends by itself.
const PATIENCE_NS: u64 = 18 * SECOND;

/// How the cluster has changed since the copies were made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Nothing,
    GrownFromOne,
    GrownByTwo,
    ShrunkByTwo,
}

type Machines = BTreeSet<usize>;

/// The machines that have this mark. More of them can join when the network heals.
struct Side {
    mark: String,
}

/// Keys that are written once, so that each shows a part of a history.
#[derive(Default)]
struct Marks {
    count: usize,
    /// By machine: those that it has applied.
    held: BTreeMap<usize, BTreeSet<String>>,
}

/// Returns the number of sides that have written.
pub fn play(combination: &Combination, cluster: &mut Cluster) -> Outcome<usize> {
    let site = &mut Site::new(cluster, combination.volumes.len());
    site.log(|| format!("the volumes, from m0 on, are {:?}", combination.volumes));
    let marks = &mut Marks::default();
    let volumes = live_and_fail(site, marks, combination.volumes.clone())?;
    let used_revision = highest_revision(site);

    // A side without clients may be stopped, but keeps its data too.
    let idle: Machines = site.machines().filter(|_| site.cluster.rng.chance(0.1)).collect();
    let mut sides = Vec::new();
    for _round in 0..2 {
        restart(site, &site.machines().filter(|m| !site.hosts[*m].is_switched_off).collect(), SECOND / 2)?;
        site.pass(PATIENCE_NS)?;
        sides = let_leaders_write(site, marks, &idle)?;
        check_revisions(site, &sides, &volumes, used_revision)?;
    }

    // guarantees.md: "A copy that is started beside its original ends", and so may a side that needs one.
    sides.retain(|side| side.machines(site).iter().all(|m| site.hosts[*m].copy_of.is_none()));
    site.cluster.network.cut_off.clear();
    site.start_all(site.machines().filter(|m| site.hosts[*m].is_switched_off).collect::<Machines>())?;
    site.pass(PATIENCE_NS)?;
    check_reports(site, &sides)?;

    for side in &sides {
        check_works(site, side)?;
        marks.check(site)?;
        restart(site, &side.machines(site), 7 * SECOND)?;
        check_works(site, side)?;
    }
    marks.check(site)?;
    Ok(sides.len())
}

/// The life of the first cluster, until its machines have other volumes, behind a partition. Returns those.
fn live_and_fail(site: &mut Site<'_>, marks: &mut Marks, mut volumes: Vec<Volume>) -> Outcome<Vec<Volume>> {
    use Change::{GrownByTwo, GrownFromOne, Nothing, ShrunkByTwo};
    let change = *site.cluster.rng.pick(&[Nothing, GrownFromOne, GrownByTwo, ShrunkByTwo]);
    site.log(|| format!("after the copies, the cluster will have changed thus: {change:?}"));
    site.machines().for_each(|m| keep_log(site, m, false));
    let early = found_cluster(site, change == GrownFromOne)?;

    let state = site.node(0).expect("all members run").state();
    let backup = restored(state, bootstrap(0, site.size).members(), Numbering::Skips);
    let past = Past { backup, shrinks: site.cluster.rng.chance(0.5), earlier_seed: site.cluster.rng.next() };
    let mut copies: Vec<_> = copy_in_turn(site, &volumes)?.into_iter().map(|copy| copy.disk).collect();
    site.pass(6 * SECOND)?;

    match change {
        Nothing => {}
        GrownFromOne => copies = early.into_iter().map(|copy| copy.directory).collect(),
        GrownByTwo => (0..2).try_for_each(|_| grow(site))?,
        ShrunkByTwo => shuffled(site)[..2].iter().try_for_each(|m| operator::shrink_by(site, *m))?,
    }
    site.cluster.load.interval_ns = None;
    site.give_up_guarantee()?;
    let_leaders_write(site, marks, &Machines::new())?;

    site.machines().for_each(|m| site.cluster.lose_power(m));
    for (m, copy) in copies.into_iter().enumerate() {
        volumes[m].mount(site, m, copy, &past)?;
        if !matches!(volumes[m], Volume::Intact | Volume::Down | Volume::Forced | Volume::RunningTwice) {
            marks.held.remove(&m);
        }
    }

    // Two sides have a leader most often if the partition keeps the intact volumes together.
    volumes.resize(site.hosts.len(), Volume::Intact);
    let is_random = site.cluster.rng.chance(0.3);
    for m in site.machines() {
        let is_odd =
            site.hosts[m].copy_of.is_some() || !matches!(volumes[m], Volume::Intact | Volume::RunningTwice);
        if if is_random { site.cluster.rng.chance(0.5) } else { is_odd } {
            site.cluster.network.cut_off.insert(m);
        }
    }
    Ok(volumes)
}

fn grow(site: &mut Site<'_>) -> Outcome {
    let m = site.add_machine();
    keep_log(site, m, false);
    operator::add_learner(site, m)?;
    operator::promote(site, m)?;
    site.pass(6 * SECOND)
}

/// Stops these machines, and starts them in any order, with this pause after each.
fn restart(site: &mut Site<'_>, machines: &Machines, pause_ns: u64) -> Outcome {
    machines.iter().for_each(|m| site.cluster.stop(*m));
    for m in shuffled(site).into_iter().filter(|m| machines.contains(m)) {
        hosts::start(site, m)?;
        site.pass(pause_ns)?;
    }
    Ok(())
}

/// Each leader writes a mark, and so much more that no log reaches back to it. Returns the sides that have succeeded.
fn let_leaders_write(site: &mut Site<'_>, marks: &mut Marks, idle: &Machines) -> Outcome<Vec<Side>> {
    let mut sides = Vec::new();
    for leader in site.machines().filter(|m| !idle.contains(m)) {
        if !site.leads(leader) || !site.is_serving(leader) {
            continue;
        }
        marks.count += 1;
        let Some(revision) = put(site, leader, &Marks::key(marks.count))? else { continue };

        for _ in 0..MANY_WRITES {
            put(site, leader, "filler")?;
        }
        site.request(leader, Request::Compact(CompactRequest { revision, physical: false }));
        site.pass(2 * SECOND)?;

        marks.record(site);
        sides.push(Side { mark: Marks::key(marks.count) });
    }
    Ok(sides)
}

/// Returns the revision, if the member acknowledges the put.
pub fn put(site: &mut Site<'_>, m: usize, key: &str) -> Outcome<Option<i64>> {
    if !site.is_serving(m) {
        return Ok(None);
    }

    let put = site.cluster.calls.put(key, 2000);
    let number = site.cluster.send(m, Request::Put(put));
    site.cluster.pass_until(RECOVERY_NS, |cluster| !cluster.calls.list[number].is_open())?;
    Ok(revision_of_write(&site.cluster.calls.list[number]))
}

/// That of all acknowledged writes, in whichever history.
pub fn highest_revision(site: &Site<'_>) -> i64 {
    site.cluster.calls.list.iter().filter_map(revision_of_write).max().unwrap_or(0)
}

fn check_works(site: &mut Site<'_>, side: &Side) -> Outcome {
    let leader =
        |site: &Site<'_>| side.machines(site).into_iter().find(|m| site.leads(*m) && site.is_serving(*m));
    site.pass_until(RECOVERY_NS, |site| leader(site).is_some())?;

    let has_written = match leader(site) {
        Some(leader) => put(site, leader, "filler")?.is_some(),
        None => false,
    };
    require!("halt", "written-side-goes-on", has_written, "the side with {} does not work", side.mark);
    Ok(())
}

/// A side that was restored or forced uses no revision of the first cluster.
fn check_revisions(site: &Site<'_>, sides: &[Side], volumes: &[Volume], used_revision: i64) -> Outcome {
    for side in sides.iter().map(|side| side.machines(site)) {
        let is_new = side.iter().all(|m| volumes[*m] == Volume::Restored)
            || side.iter().map(|m| volumes[*m]).eq([Volume::Forced]);
        let since_ns = side.iter().map(|m| site.cluster.members[*m].started_ns).min().unwrap_or(0);
        let calls =
            site.cluster.calls.list.iter().filter(|it| side.contains(&it.member) && it.sent_ns >= since_ns);
        let lowest = calls.filter_map(revision_of_write).min();
        require!(
            "write",
            "revisions-are-new",
            !is_new || lowest.is_none_or(|lowest| lowest > used_revision),
            "the machines {side:?} use revision {lowest:?}, after {used_revision} was used"
        );
    }
    Ok(())
}

/// A side reports a member that lists one of its machines. With the same cluster id, that member learns of it too.
fn check_reports(site: &Site<'_>, sides: &[Side]) -> Outcome {
    let cluster_id = |m: usize| match site.hosts[m].lineage {
        Lineage::Earlier(_) => bootstrap(0, site.size).cluster_id(),
        _ => site.cluster.machine(m).flags.cluster_id,
    };
    let lists = |m: usize, other: usize| {
        site.node(m).is_some_and(|node| node.state().members.get(site.cluster.id(other)).is_some())
    };
    let reports = |side: &Side| {
        side.machines(site).iter().any(|m| site.node(*m).is_some_and(|node| !node.other_side().is_empty()))
    };

    for (side, other) in sides.iter().flat_map(|side| std::iter::repeat(side).zip(sides)) {
        let [own, others] = [side, other].map(|side| side.machines(site));
        let mut pairs = own.iter().flat_map(|m| std::iter::repeat(m).zip(&others));
        let Some((m, listed)) = pairs.find(|(m, listed)| own != others && lists(**m, **listed)) else {
            continue;
        };
        require!(
            "report",
            "split-is-reported",
            reports(other) && (reports(side) || cluster_id(*m) != cluster_id(*listed)),
            "the machines {own:?} and {others:?} do not report their split"
        );
    }
    Ok(())
}

impl Side {
    fn machines(&self, site: &Site<'_>) -> Machines {
        site.machines().filter(|m| Marks::is_on(site, *m, &self.mark)).collect()
    }
}

impl Marks {
    fn key(number: usize) -> String {
        format!("mark/{number}")
    }

    fn is_on(site: &Site<'_>, m: usize, key: &str) -> bool {
        let kv = site.node(m).map(|node| &node.state().kv);
        kv.is_some_and(|kv| kv.get(key.as_bytes(), kv.revision()).is_some())
    }

    fn record(&mut self, site: &Site<'_>) {
        for m in site.machines() {
            let keys = (1..=self.count).map(Marks::key).filter(|key| Marks::is_on(site, m, key));
            self.held.entry(m).or_default().extend(keys);
        }
    }

    fn check(&self, site: &Site<'_>) -> Outcome {
        for (m, keys) in self.held.iter().filter(|(m, _)| site.is_serving(**m)) {
            let lost: Vec<&String> = keys.iter().filter(|key| !Marks::is_on(site, *m, key)).collect();
            require!("durability", "no-history-overwrites", lost.is_empty(), "m{m} has lost {lost:?}");
        }
        Ok(())
    }
}
