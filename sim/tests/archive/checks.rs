//! What must hold for an archive.

use std::collections::BTreeMap;

use holdfast_archive::catalog::{Catalog, Generation};
use holdfast_archive::link::ArchivedMoment;
use holdfast_archive::names::Name;
use holdfast_archive::replay::Goal;
use holdfast_archive::restore::{ArchiveRestoreError, Restored, UNKNOWN_TTL_S};
use holdfast_archive::spans::{RestorableSpan, Spans};
use holdfast_archive::tables::Tables;
use holdfast_core::base::KeyRange;

use super::cluster::Cluster;
use super::world::{SKEW_MS_MAX, World};

impl World {
    pub fn catalog(&self) -> Catalog {
        Catalog::read(&self.store).expect("the store works")
    }

    /// What a span offers can be restored, and whatever can be restored was a state of the cluster.
    pub fn check_moments(&mut self) {
        self.check_moments_of(&self.catalog());
    }

    /// A copy that never deletes offers everything from the first base on.
    pub fn check_copy(&mut self) {
        self.store = self.store.copy_without_removals();
        let catalog = Catalog::read_all(&self.store).expect("the store works");

        for generation in catalog.generations.iter().filter(|_| !self.is_damaged) {
            assert_eq!(generation.bases[0].number, 1, "generation {}", generation.number);
        }
        self.check_moments_of(&catalog);
    }

    fn check_moments_of(&mut self, catalog: &Catalog) {
        for generation in &catalog.generations {
            assert_eq!(generation.disputed_after(), None, "generation {} mixes histories", generation.number);
            let Spans { spans, damage } = Spans::read(&self.store, generation).expect("the store works");
            if !self.is_damaged {
                assert_eq!(damage, []);
                let ends = |spans: &[RestorableSpan]| {
                    Vec::from_iter(spans.iter().map(|span| (span.first, span.last)))
                };
                assert_eq!(
                    ends(&spans),
                    ends(&Spans::assume(&self.store, generation).expect("the store works").spans)
                );
            }
            for span in &spans {
                self.marks.extend(span.untimed.first().map(|_| "untimed revisions"));
                for goal in self.goals_around(span) {
                    match Restored::read(&self.store, generation, goal, &KeyRange::all()) {
                        Ok(restored) => self.check_restored(generation, goal, &restored),
                        Err(ArchiveRestoreError::Ambiguous(_)) if !self.wrong_clocks.is_empty() => {
                            self.marks.insert("ambiguous time");
                        }
                        Err(why) => assert!(!offers(span, goal), "{goal:?} of {span:?}: {why}"),
                    }
                }
            }
        }
    }

    pub fn check_time_is_restored(&self, unix_ms: i64) {
        let generation = self.catalog().generations.pop().expect("there is a backup");
        let goal = Goal::Time(unix_ms);

        let restored = Restored::read(&self.store, &generation, goal, &KeyRange::all());
        self.check_restored(&generation, goal, &restored.expect("the time has one meaning"));
    }

    fn goals_around(&mut self, RestorableSpan { first, last, .. }: &RestorableSpan) -> Vec<Goal> {
        let mut around = |low: i64, high: i64| {
            let [a, b] = [(); 2].map(|()| self.rng.between(low as u64, high as u64) as i64);
            [low - 1, low, a, b, high, high + 1]
        };
        let revisions = around(first.revision, last.revision).map(Goal::Revision);
        [revisions, around(first.unix_ms, last.unix_ms).map(Goal::Time)].concat()
    }

    fn check_restored(&self, generation: &Generation, goal: Goal, restored: &Restored) {
        let revision = restored.moment.revision;
        let had_keys = |cluster: &&Cluster| {
            cluster.created_ms.contains_key(&revision) && cluster.keys_at(revision) == restored.records
        };
        let clusters: Vec<&Cluster> = self.clusters.iter().filter(had_keys).collect();
        assert!(!clusters.is_empty(), "{goal:?}: no cluster had these keys at revision {revision}");
        if let Goal::Time(unix_ms) = goal {
            // Without samples, a base has the time of its arrival.
            let is_base = generation.bases.iter().any(|base| base.moment().revision == revision);
            let was_current_at = |unix_ms: i64| {
                // A sample can take as long as it may then be old.
                let since_ms = unix_ms - 2 * ArchivedMoment::PRECISION_MS - SKEW_MS_MAX;
                let is_recent = |cluster: &&Cluster| {
                    cluster.created_ms.get(&(revision + 1)).is_none_or(|ms| *ms >= since_ms)
                };
                clusters.iter().any(|cluster| cluster.created_ms[&revision] <= unix_ms)
                    && (is_base || clusters.iter().any(is_recent))
            };

            // An uploader that is replaced while its clock is wrong cannot record the correction.
            let wrong_clocks = self.wrong_clocks.iter().filter(|clock| clock.shown_ms.contains(&unix_ms));
            let true_times = wrong_clocks.map(|clock| unix_ms - clock.ahead_ms);

            // A clock that is behind for an uploader's whole run leaves the same archive as a pause.
            let ends_of_false_pauses = self
                .wrong_clocks
                .iter()
                .filter_map(|clock| clock.end_of_false_pause(restored.moment.unix_ms))
                .filter(|end_ms| unix_ms < *end_ms);

            assert!(
                true_times.chain(ends_of_false_pauses).chain([unix_ms]).any(was_current_at),
                "{goal:?} yields revision {revision}, which is of another time"
            );
        } else {
            assert_eq!(goal, Goal::Revision(revision));
        }
        let leases = leases_of(restored);
        let has_key = |id: &i64| restored.records.iter().any(|record| record.lease.0 == *id);
        assert!(
            restored.records.iter().all(|record| record.lease.0 == 0 || leases.contains_key(&record.lease.0))
        );
        let past = || self.clusters.iter().flat_map(|cluster| &cluster.past_tables).rev();
        let fits = |(since, tables): &(i64, Tables)| {
            *since <= revision
                && tables.leases.iter().all(|(id, ttl_s)| leases.get(id) == Some(ttl_s))
                && leases.keys().all(|id| tables.leases.contains_key(id) || has_key(id))
                && (restored.accounts.is_none() || restored.accounts == tables.accounts)
        };
        assert!(past().any(fits), "{goal:?}: no cluster had these leases and users");
        for (id, ttl_s) in leases.iter().filter(|(_, ttl_s)| **ttl_s != UNKNOWN_TTL_S) {
            assert!(
                past().any(|(_, tables)| tables.leases.get(id) == Some(ttl_s)),
                "lease {id} had another TTL"
            );
        }
    }

    /// Each generation has its bases and all that follows them, and has begun for a reason.
    pub fn check_retention(&self) {
        if self.is_damaged {
            return;
        }
        let generations = self.catalog().generations;
        assert!(generations.len() <= self.clusters.len(), "a generation has begun without a reason");
        for generation in generations {
            assert!(!generation.has_failed(), "generation {}: {:?}", generation.number, generation.damage);
            let checked = generation.head.expect("a link is intact").summary.checked_base;
            let kept =
                generation.bases.iter().filter(|base| base.is_scheduled && base.number <= checked).count();
            let has_all = generation.bases.first().expect("a base is left").number == 1;
            assert!(
                has_all || (1..=kept).contains(&self.settings.keep),
                "only {kept} checked bases are left"
            );
        }
    }

    /// An object that a restore could need is named. Nothing can show that the last link has vanished.
    pub fn check_named(&mut self, before: &Catalog, name: Name) {
        let needs = |generation: &&Generation| match name {
            Name::Link(link) if link.generation == generation.number && !generation.is_outdated(name) => {
                link.number < generation.last_link() || self.store.objects.contains_key(&name)
            }
            Name::Base { name, .. } => generation.bases.iter().any(|base| base.file.name == name),
            _ => false,
        };
        let Some(owner) = before.generations.iter().find(needs) else { return };
        let catalog = self.catalog();
        let spans = Spans::read(&self.store, catalog.generation(owner.number).expect("it has a link"));
        let damage = spans.expect("the store works").damage;
        assert!(damage.iter().any(|damage| damage.name == name), "{name} is not among {damage:?}");
        self.marks.insert("damage named");
    }

    /// An interval and two seconds after the last write, the archive has everything, and little that is outdated.
    pub fn check_caught_up(&self) {
        let cluster = self.clusters.last().expect("there is a cluster");
        let generation = self.catalog().generations.pop().expect("there is a backup");
        let restored =
            Restored::read(&self.store, &generation, Goal::Latest, &KeyRange::all()).expect("it is intact");
        assert_eq!(restored.moment.revision, cluster.revision);
        assert_eq!(restored.records, cluster.keys_at(cluster.revision));
        assert_eq!(leases_of(&restored), cluster.tables.leases);
        assert!(restored.accounts.is_none() || restored.accounts == cluster.tables.accounts);

        let checked_ms = generation.head.as_ref().expect("a link is intact").summary.checked_unix_ms;
        assert!(
            self.unix_ms() - checked_ms < self.settings.base_interval_ms as i64 + 10_000,
            "the checks have stopped"
        );
        let is_own_base =
            |name: &&Name| matches!(name, Name::Base { generation: own, .. } if *own == generation.number);
        let outdated =
            self.store.objects.keys().filter(is_own_base).filter(|name| generation.is_outdated(**name));
        assert!(outdated.count() <= 1 || self.unix_ms() - checked_ms < 2000, "old bases are not removed");
        let scheduled = generation.bases.iter().filter(|base| base.is_scheduled).count();
        assert!(self.settings.keep == 0 || scheduled <= self.settings.keep + 2, "{scheduled} bases are kept");
    }
}

fn leases_of(restored: &Restored) -> BTreeMap<i64, i64> {
    restored.backup.leases.iter().map(|lease| (lease.id.0, lease.ttl_s)).collect()
}

fn offers(span: &RestorableSpan, goal: Goal) -> bool {
    match goal {
        Goal::Time(unix_ms) => {
            let is_untimed = span
                .untimed
                .iter()
                .any(|(after, before)| after.unix_ms < unix_ms && unix_ms < before.unix_ms);
            (span.first.unix_ms..=span.last.unix_ms).contains(&unix_ms) && !is_untimed
        }
        Goal::Revision(revision) => (span.first.revision..=span.last.revision).contains(&revision),
        Goal::Latest => false,
    }
}
