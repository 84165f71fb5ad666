//! Every combination of what operators do with whole volumes. Each voter returns with one kind of volume, the members
//! start in any order, an operator follows their verdicts, and then they restart one by one.

use std::fmt;

use holdfast_core::verdict::Verdict;

use super::advice::{self, Help};
use super::site::{RECOVERY_NS, STEP_NS, Site};
use super::story::{read_all, shuffled, wait_for_all, write};
use super::volume::{Lineage, Volume, return_with_volumes};
use super::{hosts, operator, splits};
use crate::plan::SECOND;
use crate::rng::Rng;
use crate::small::cluster::Cluster;
use crate::small::{Keep, Outcome, Run, SmallWorld, require};

/// The volumes with which the voters return, and their surroundings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Combination {
    pub volumes: Vec<Volume>,
    pub has_learner: bool,
    pub has_members_file: bool,
}

impl Combination {
    /// The number of combinations of three voters.
    pub const COUNT: u64 = 4 * (Volume::ALL.len() as u64).pow(3);

    /// The combination of three voters with this number, which is below `COUNT`.
    pub fn of_three(number: u64) -> Combination {
        let kinds = Volume::ALL.len() as u64;
        let volume = |digit: u32| Volume::ALL[(number / kinds.pow(digit) % kinds) as usize];
        let surroundings = number / kinds.pow(3);

        Combination {
            volumes: (0..3).map(volume).collect(),
            has_learner: surroundings % 2 == 1,
            has_members_file: surroundings >= 2,
        }
    }

    /// Five voters. Most would be beyond help if all kinds were equally likely, so many are intact, or all are copies.
    pub fn of_five(seed: u64) -> Combination {
        let rng = &mut Rng::named(seed, "five voters");
        let are_copies = rng.chance(0.15);
        let draw = |rng: &mut Rng| match are_copies {
            true => *rng.pick(&[Volume::HotCopy, Volume::ColdCopy]),
            false if rng.chance(0.45) => Volume::Intact,
            false => *rng.pick(&Volume::ALL),
        };

        Combination {
            volumes: (0..5).map(|_| draw(rng)).collect(),
            has_learner: rng.chance(0.5),
            has_members_file: rng.chance(0.5),
        }
    }

    /// Most seeds have three voters.
    pub fn of_seed(seed: u64) -> Combination {
        let rng = &mut Rng::named(seed, "combination");
        if rng.chance(0.85) {
            Combination::of_three(rng.below(Combination::COUNT))
        } else {
            Combination::of_five(seed)
        }
    }

    /// Few of all combinations have two sides that can work. So in half of these, a side has volumes of one kind.
    pub fn of_split(seed: u64) -> Combination {
        let rng = &mut Rng::named(seed, "split");
        let mut combination = Combination::of_seed(seed);
        if rng.chance(0.5) {
            let kinds = [*rng.pick(&Volume::ALL), Volume::Intact];
            combination.volumes.fill_with(|| *rng.pick(&kinds));
        }
        combination
    }

    /// Returns what the operator had to do.
    pub fn run(&self, seed: u64, keep: Keep) -> Run<Help> {
        SmallWorld::Volumes.run_script(seed, keep, |cluster| self.play(cluster))
    }

    /// Lets the volumes form sides that meet late. Returns the number of those that have written.
    pub fn run_split(&self, seed: u64, keep: Keep) -> Run<usize> {
        SmallWorld::Splits.run_course(seed, keep, |cluster| splits::play(self, cluster))
    }

    pub(in crate::small) fn play(&self, cluster: &mut Cluster) -> Outcome<Help> {
        let size = self.volumes.len();
        let site = &mut Site::new(cluster, size);
        site.log(|| format!("the volumes, from m0 on, are {self}"));
        self.found_cluster(site)?;

        let held = return_with_volumes(site, self)?;
        let are_together = site.cluster.rng.chance(0.5);
        let has_forced = self.start_in_any_order(site, are_together)?;
        let is_guaranteed = self.is_minority_bad() && !has_forced;
        if self.are_all_copies() && are_together {
            check_winner_is_named(site, size)?;
        }

        let (leader, help) = advice::follow_verdicts(site, size)?;
        if self.are_all_copies() {
            require!(
                "no_progress",
                "copies-need-no-operator",
                !help.has_revived,
                "copies of one history need an operator"
            );
            require!(
                "no_progress",
                "copy-recovers",
                !are_together || help.replaced_voter_count == 0,
                "a copy does not recover by itself"
            );
        }
        require!(
            "no_progress",
            "majority-needs-no-operator",
            !is_guaranteed || !help.has_revived,
            "a majority needs help"
        );

        // Beyond the guarantee, a member that starts late may find that the others have gone on without its writes.
        if !is_guaranteed {
            let has_choice = are_together || help.has_revived;
            let is_first = site.hosts[leader].lineage == Lineage::First && !has_forced;
            let started = (0..size).filter(|m| !help.lost.contains(m));
            let newest = started.map(|m| held[m]).max().filter(|_| has_choice && is_first).unwrap_or(0);
            site.cluster.continue_history(newest);
            site.cluster.clocks.upgrade_ns.end = site.cluster.now_ns();
        }
        restart_one_by_one(site)?;
        Ok(help)
    }

    fn found_cluster(&self, site: &mut Site<'_>) -> Outcome {
        for m in shuffled(site) {
            site.start(m)?;
        }
        write(site, 3)?;
        wait_for_all(site)?;
        site.cluster.clocks.upgrade_ns.end = site.cluster.now_ns();

        if self.has_learner {
            let learner = site.add_machine();
            site.pass(5 * SECOND)?;
            operator::add_learner(site, learner)?;
        }
        Ok(())
    }

    /// Returns whether a member has forced a new cluster. Its operator has then given up the writes that it lacks.
    fn start_in_any_order(&self, site: &mut Site<'_>, are_together: bool) -> Outcome<bool> {
        site.has_members_file = self.has_members_file;
        if !self.is_minority_bad() {
            site.give_up_guarantee()?;
        }

        let mut has_forced = false;
        let late = site.cluster.rng.below(site.hosts.len() as u64) as usize;
        for m in shuffled(site) {
            // Machines that are started together still boot at different speeds.
            if m == late {
                hosts::pass(site, 3 * SECOND / 2)?;
            }
            if !site.hosts[m].is_switched_off {
                hosts::start(site, m)?;
            }
            if site.node(m).is_some_and(|node| !node.former_members().is_empty()) {
                has_forced = true;
                site.give_up_guarantee()?;
            }

            let pauses =
                if are_together { &[0, STEP_NS][..] } else { &[STEP_NS, SECOND, 4 * SECOND, 15 * SECOND] };
            let pause_ns = *site.cluster.rng.pick(pauses);
            hosts::pass(site, pause_ns)?;
        }
        Ok(has_forced)
    }

    fn is_minority_bad(&self) -> bool {
        2 * self.volumes.iter().filter(|volume| **volume != Volume::Intact).count() < self.volumes.len()
    }

    fn are_all_copies(&self) -> bool {
        self.volumes.iter().all(|volume| volume.is_copy())
    }
}

/// A voter tells its operator with which copy the cluster has continued.
fn check_winner_is_named(site: &mut Site<'_>, size: usize) -> Outcome {
    let winner = |site: &Site<'_>, m: usize| match site.node(m)?.verdict() {
        Verdict::Serve { newest, .. } => newest.clone(),
        _ => None,
    };
    let is_named = |site: &Site<'_>| (0..size).any(|m| winner(site, m).is_some());
    require!(
        "report",
        "winner-is-named",
        site.pass_until(RECOVERY_NS, is_named)?,
        "no member names the copy that has won"
    );
    Ok(())
}

/// No member of the repaired cluster may stop or give up its data, and each has all writes.
fn restart_one_by_one(site: &mut Site<'_>) -> Outcome {
    site.log(|| "the members restart one by one".to_owned());
    site.machines().for_each(|m| site.cluster.mark_intact(m));

    let members: Vec<usize> =
        shuffled(site).into_iter().filter(|m| site.hosts[*m].copy_of.is_none()).collect();
    for &m in &members {
        let id = site.cluster.id(m);
        site.cluster.stop(m);
        if site.cluster.rng.chance(0.1) {
            site.log(|| format!("m{m} loses its ledger"));
            site.cluster.machine_mut(m).directory.ledger = None;
        }
        hosts::start(site, m)?;

        let is_back = site.pass_until(RECOVERY_NS, |site| site.follows(m))?;
        require!(
            "no_progress",
            "member-returns",
            is_back && site.cluster.id(m) == id,
            "m{m} does not return from a restart"
        );
    }

    write(site, 1)?;
    for m in members {
        if site.node(m).is_some_and(|node| !node.gauges().is_learner) {
            read_all(site, m)?;
        }
    }
    Ok(())
}

impl fmt::Display for Combination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.volumes)?;
        if self.has_learner {
            write!(f, ", a learner")?;
        }
        if self.has_members_file {
            write!(f, ", --members-file")?;
        }
        Ok(())
    }
}
