//! Every combination of what operators do with whole volumes. Each voter returns with one kind of volume, the members
//! start in any order, an operator follows their verdicts, and then they restart one by one.

use std::fmt;

use holdfast_core::storage::ledger;
use holdfast_core::verdict::Verdict;

use super::advice::{self, Help};
use super::story::{follows, read_all, shuffled, write};
use super::volume::{Lineage, Volume, return_with_volumes};
use super::world::{RECOVERY_STEPS, SECOND, World};
use super::{hosts, operator, require};
use crate::rng::Rng;
use crate::small::{Outcome, Transcript};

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

    /// Returns what the operator had to do. Panics if a check fails.
    /// Most seeds have three voters.
    pub fn of_seed(seed: u64) -> Combination {
        let rng = &mut Rng::named(seed, "combination");
        if rng.chance(0.85) {
            Combination::of_three(rng.below(Combination::COUNT))
        } else {
            Combination::of_five(seed)
        }
    }

    pub fn run(&self, seed: u64, transcript: &Transcript) -> Outcome<Help> {
        World::run(self.volumes.len(), Rng::new(seed), transcript, |world| self.play(world))
    }

    fn play(&self, world: &mut World) -> Help {
        let size = self.volumes.len();
        world.log(|| format!("{self}"));
        self.found_cluster(world);

        let held = return_with_volumes(world, self);
        let acknowledged = world.clients.acknowledged.clone();
        let are_together = world.rng.chance(0.5);
        let has_forced = self.start_in_any_order(world, are_together);
        let is_guaranteed = self.is_minority_bad() && !has_forced;
        if self.are_all_copies() && are_together {
            check_winner_is_named(world, size);
        }

        let (leader, help) = advice::follow_verdicts(world, size);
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
            let is_first = world.machines[leader].lineage == Lineage::First && !has_forced;
            let started = (0..size).filter(|m| !help.lost.contains(m));
            let newest = started.map(|m| held[m]).max().filter(|_| has_choice && is_first).unwrap_or(0);

            world.log(|| format!("the cluster must have all writes up to revision {newest}"));
            world.clients.resume(acknowledged.into_iter().filter(|(revision, _)| *revision <= newest));
        }
        restart_one_by_one(world);
        help
    }

    fn found_cluster(&self, world: &mut World) {
        world.machines.iter_mut().for_each(|machine| machine.config.admit.learners_max = 8);
        for m in shuffled(world) {
            world.start(m);
        }
        write(world, 3);
        super::story::wait_for_all(world);

        if self.has_learner {
            let learner = world.add_machine();
            world.pass(5 * SECOND);
            operator::add_learner(world, learner);
        }
    }

    /// Returns whether a member has forced a new cluster. Its operator has then given up the writes that it lacks.
    fn start_in_any_order(&self, world: &mut World, are_together: bool) -> bool {
        world.has_members_file = self.has_members_file;
        if !self.is_minority_bad() {
            world.give_up_guarantee();
        }

        let mut has_forced = false;
        let late = world.rng.below(world.machines.len() as u64) as usize;
        for m in shuffled(world) {
            // Machines that are started together still boot at different speeds.
            if m == late {
                hosts::pass(world, 3 * SECOND / 2);
            }
            if !world.machines[m].is_switched_off {
                hosts::start(world, m);
            }
            if world.node(m).is_some_and(|node| !node.former_members().is_empty()) {
                has_forced = true;
                world.give_up_guarantee();
            }

            let pauses = if are_together { &[0, 1][..] } else { &[1, SECOND, 4 * SECOND, 15 * SECOND] };
            let steps = *world.rng.pick(pauses);
            hosts::pass(world, steps);
        }
        has_forced
    }

    fn is_minority_bad(&self) -> bool {
        2 * self.volumes.iter().filter(|volume| **volume != Volume::Intact).count() < self.volumes.len()
    }

    fn are_all_copies(&self) -> bool {
        self.volumes.iter().all(|volume| volume.is_copy())
    }
}

/// A voter tells its operator with which copy the cluster has continued.
fn check_winner_is_named(world: &mut World, size: usize) {
    let winner = |world: &World, m: usize| match world.node(m)?.verdict() {
        Verdict::Serve { newest, .. } => newest.clone(),
        _ => None,
    };
    let is_named = |world: &World| (0..size).any(|m| winner(world, m).is_some());
    require!(
        "report",
        "winner-is-named",
        world.pass_until(RECOVERY_STEPS, is_named),
        "no member names the copy that has won"
    );
}

/// No member of the repaired cluster may stop or give up its data, and each has all writes.
fn restart_one_by_one(world: &mut World) {
    world.log(|| "the members restart one by one".to_owned());
    world.bad.clear();

    let members: Vec<usize> =
        shuffled(world).into_iter().filter(|m| world.machines[*m].copy_of.is_none()).collect();
    for &m in &members {
        let id = world.machines[m].listed_id;
        world.stop(m);
        if world.rng.chance(0.1) {
            world.log(|| format!("m{m} loses its ledger"));
            world.machines[m].disk.remove(ledger::FILE).ok();
        }
        hosts::start(world, m);

        let is_back = world.pass_until(RECOVERY_STEPS, |world| follows(world, m));
        require!(
            "no_progress",
            "member-returns",
            is_back && world.machines[m].listed_id == id,
            "m{m} does not return from a restart"
        );
    }

    write(world, 1);
    for m in members {
        if world.node(m).is_some_and(|node| !node.gauges().is_learner) {
            read_all(world, m);
        }
    }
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
