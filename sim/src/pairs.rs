//! Which features have met in a run. Many bugs need two of them, so a pair that never meets is not tested.

use holdfast_core::internal::sizes::Sizes;

use crate::marks::{Mark, Marks};
use crate::plan::{EARLIER, Feature, Plan};

const COUNT: usize = Feature::ALL.len();

/// For each two features, the number of runs in which both have had an effect.
#[derive(Clone, Debug, Default)]
pub struct Pairs([[u64; COUNT]; COUNT]);

impl Pairs {
    /// The pairs of a single run.
    pub fn of(plan: &Plan, marks: &Marks) -> Pairs {
        let has_effect = Feature::ALL.map(|feature| has_effect(feature, plan, marks));
        Pairs(has_effect.map(|one| has_effect.map(|other| u64::from(one && other))))
    }

    pub fn add(&mut self, other: &Pairs) {
        for (runs, more) in self.0.iter_mut().flatten().zip(other.0.iter().flatten()) {
            *runs += more;
        }
    }

    /// The pairs that can meet, but have met in fewer than `runs_min` runs.
    pub fn rare(&self, runs_min: u64) -> Vec<String> {
        let pairs = Feature::ALL
            .into_iter()
            .enumerate()
            .flat_map(|(at, one)| Feature::ALL[at + 1..].iter().map(move |other| (one, *other)));
        pairs
            .filter(|(one, other)| one.may_meet(*other))
            .map(|(one, other)| (one, other, self.0[one as usize][other as usize]))
            .filter(|(.., runs)| *runs < runs_min)
            .map(|(one, other, runs)| format!("{}+{}={runs}", one.name(), other.name()))
            .collect()
    }
}

/// Whether a feature has had an effect. A plan alone does not show that: a run may end before its restore is due.
fn has_effect(feature: Feature, plan: &Plan, marks: &Marks) -> bool {
    let has_hit = |wanted: &[Mark]| wanted.iter().any(|mark| marks.of(*mark) > 0);
    match feature {
        Feature::Membership => has_hit(&[Mark::LearnerAdded, Mark::VoterAdded]),
        Feature::LostDisks => has_hit(&[Mark::DiskLost]),
        Feature::ForcedStarts => has_hit(&[Mark::ClusterForced]),
        Feature::Restores => has_hit(&[Mark::Restored]),
        Feature::Move => plan.settings.begins_with_etcd,
        Feature::OlderReleases => plan.members.iter().any(|member| member.state_version == EARLIER),
        Feature::Maintenance => plan.operators.maintains,
        Feature::Users => has_hit(&[Mark::LoginDone, Mark::PutDenied, Mark::RangeDenied]),
        Feature::Budgets => has_hit(&[Mark::ReadWaitedForMemory, Mark::WatcherWaitedForMemory]),
        Feature::Quotas => has_hit(&[Mark::QuotaReached]),
        Feature::PrefixQuotas => has_hit(&[Mark::PrefixFull]),
        Feature::MemoryLimits => has_hit(&[Mark::LeakDeleted]),
        Feature::TinyLimits => plan.members.iter().any(|member| member.sizes != Sizes::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Profile;

    #[test]
    fn pair_is_rare_until_both_features_have_an_effect_in_one_run() {
        let plan = Plan::draw_sized(1, Profile::NoFaults, 3);
        let run = |hits: &[Mark]| {
            let mut marks = Marks::default();
            hits.iter().for_each(|mark| marks.hit(*mark));
            Pairs::of(&plan, &marks)
        };
        let mut pairs = run(&[Mark::Restored]);
        pairs.add(&run(&[Mark::LoginDone]));
        assert!(pairs.rare(1).contains(&"restores+users=0".to_owned()));

        pairs.add(&run(&[Mark::Restored, Mark::LoginDone]));
        assert!(!pairs.rare(1).iter().any(|pair| pair.starts_with("restores+users")));
        assert!(pairs.rare(2).contains(&"restores+users=1".to_owned()));
        assert!(
            !pairs.rare(1).iter().any(|pair| pair.starts_with("move+older-releases")),
            "they cannot meet"
        );
    }
}
