use std::collections::BTreeMap;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::base::{Instant, LeaseId, LogIndex};
use crate::lease::{Deadlines, LeaseRecord, Leases, Renewal};

const S: u64 = 1_000_000_000;
const MS: u64 = S / 1_000;

fn at(ns: u64) -> Instant {
    Instant(ns)
}

fn granted(ttls: &[(i64, i64)]) -> Leases {
    let mut leases = Leases::new();
    for &(id, ttl_s) in ttls {
        leases.grant(LeaseId(id), ttl_s, LogIndex(1)).expect("a fresh id");
    }
    leases
}

fn expired(deadlines: &mut Deadlines, now: u64, leases: &Leases) -> Vec<LeaseId> {
    deadlines.expired(at(now), leases, usize::MAX, &mut u32::MAX.clone())
}

#[test]
fn only_the_leader_expires_and_renews_leases() {
    let leases = granted(&[(1, 2)]);
    let mut deadlines = Deadlines::new(2);
    deadlines.on_grant(LeaseId(1), 2, at(0));
    assert!(expired(&mut deadlines, 100 * S, &leases).is_empty());
    assert_eq!(deadlines.renew(LeaseId(1), at(0), &leases), Renewal::Unknown);
    assert_eq!(deadlines.next_wake(), None);
    deadlines.promote(at(0), &leases, S);
    assert!(deadlines.is_leader());
    deadlines.demote();
    assert!(expired(&mut deadlines, 100 * S, &leases).is_empty());
}

#[test]
fn new_leader_gives_the_full_or_recorded_time_and_an_extension() {
    let mut leases = granted(&[(-3, 60), (4, 60), (5, 1)]);
    assert!(leases.checkpoint(LeaseId(4), 20));
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(10 * S), &leases, S);
    // This also works before the deadline is assigned.
    assert_eq!(deadlines.remaining_s(LeaseId(4), at(10 * S), &leases), Some(21));
    assert_eq!(deadlines.next_wake(), Some(at(10 * S)));
    assert!(expired(&mut deadlines, 10 * S, &leases).is_empty());
    assert_eq!(deadlines.remaining_s(LeaseId(-3), at(10 * S), &leases), Some(61));
    assert_eq!(deadlines.remaining_s(LeaseId(4), at(10 * S), &leases), Some(21));
    assert_eq!(deadlines.remaining_s(LeaseId(5), at(10 * S), &leases), Some(3));
    assert_eq!((deadlines.next_wake(), deadlines.earliest()), (Some(at(13 * S)), Some(at(13 * S))));
    assert_eq!(expired(&mut deadlines, 13 * S, &leases), [LeaseId(5)]);
}

#[test]
fn promotion_continues_after_the_work_limit() {
    let leases = granted(&[(1, 5), (2, 5), (3, 5)]);
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, 0);
    let mut work = 2;
    assert_eq!(deadlines.expired(at(5 * S), &leases, 9, &mut work), [LeaseId(1), LeaseId(2)]);
    assert_eq!(work, 0);
    assert_eq!(deadlines.next_wake(), Some(at(0)));
    assert_eq!(deadlines.renew(LeaseId(3), at(4 * S), &leases), Renewal::Ok(5));
    assert!(expired(&mut deadlines, 8 * S, &leases).is_empty());
    assert_eq!(expired(&mut deadlines, 9 * S, &leases), [LeaseId(3)]);
}

#[test]
fn lease_can_be_renewed_until_it_expires() {
    let leases = granted(&[]);
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, 0);
    deadlines.on_grant(LeaseId(7), 5, at(0));
    let leases = granted(&[(7, 5)]);
    assert_eq!(deadlines.renew(LeaseId(8), at(0), &leases), Renewal::Unknown);
    assert_eq!(deadlines.renew(LeaseId(7), at(5 * S - 1), &leases), Renewal::Ok(5));
    assert!(expired(&mut deadlines, 10 * S - 2, &leases).is_empty());
    assert_eq!(deadlines.next_wake(), Some(at(10 * S - 1)));
    assert_eq!(deadlines.renew(LeaseId(7), at(10 * S - 1), &leases), Renewal::Expiring);
    assert_eq!(expired(&mut deadlines, 10 * S - 1, &leases), [LeaseId(7)]);
    assert_eq!(deadlines.renew(LeaseId(7), at(11 * S), &leases), Renewal::Expiring);
    assert_eq!(deadlines.remaining_s(LeaseId(7), at(12 * S), &leases), Some(-2));
    deadlines.on_revoke(LeaseId(7));
    assert_eq!(deadlines.renew(LeaseId(7), at(12 * S), &granted(&[])), Renewal::Unknown);
    assert_eq!(deadlines.next_wake(), None);
}

#[test]
fn unapplied_revocation_is_repeated_after_the_request_timeout() {
    let leases = granted(&[(1, 2)]);
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, 0);
    assert_eq!(expired(&mut deadlines, 2 * S, &leases), [LeaseId(1)]);
    assert_eq!(deadlines.next_wake(), Some(at(9 * S)));
    assert!(expired(&mut deadlines, 9 * S - 1, &leases).is_empty());
    assert_eq!(expired(&mut deadlines, 9 * S, &leases), [LeaseId(1)]);
}

#[test]
fn at_most_sixteen_revocations_are_in_flight() {
    let leases = granted(&(0..40).map(|id| (id, 2)).collect::<Vec<_>>());
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, 0);
    let first = expired(&mut deadlines, 3 * S, &leases);
    assert_eq!(first.len(), 16);
    assert!(expired(&mut deadlines, 3 * S, &leases).is_empty());
    assert_eq!(deadlines.next_wake(), Some(at(10 * S)));
    deadlines.on_revoke(first[0]);
    assert_eq!(deadlines.next_wake(), Some(at(2 * S)));
    assert_eq!(expired(&mut deadlines, 3 * S, &leases), [LeaseId(16)]);
    // Retries do not delay leases that have not been revoked before.
    assert_eq!(expired(&mut deadlines, 10 * S, &leases)[..3], [LeaseId(17), LeaseId(18), LeaseId(19)]);
}

#[test]
fn at_most_five_hundred_leases_are_revoked_in_half_a_second() {
    let leases = granted(&(0..900).map(|id| (id, 2)).collect::<Vec<_>>());
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, 0);
    let mut revoked_by = BTreeMap::new();
    for now in (0..4_000).map(|ms| ms * MS) {
        for id in expired(&mut deadlines, now, &leases) {
            deadlines.on_revoke(id);
            *revoked_by.entry(now / (500 * MS)).or_insert(0) += 1;
        }
    }
    assert_eq!(revoked_by.values().sum::<u32>(), 900);
    assert!(revoked_by.values().all(|&count| count <= 500), "{revoked_by:?}");
}

#[test]
fn deadlines_of_many_leases_are_spread_at_promotion() {
    let leases = granted(&(0..5_000).map(|id| (id, 10 + id % 2)).collect::<Vec<_>>());
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, S / 2);
    assert!(expired(&mut deadlines, 0, &leases).is_empty());
    let mut by_second = BTreeMap::new();
    for id in leases.ids() {
        let left_s = deadlines.remaining_s(id, at(0), &leases).expect("the lease exists");
        assert!(left_s >= leases.ttl(id).expect("the lease exists"));
        *by_second.entry(left_s).or_insert(0) += 1;
    }
    assert!(by_second.values().all(|&count| count <= 750), "{by_second:?}");
    assert_eq!(by_second.len(), 7);
}

/// Compares the deadlines with a simple model: no lease is revoked too early or forgotten, and renewals return the
/// right time.
struct Model {
    rng: ChaCha8Rng,
    now: u64,
    leases: Leases,
    deadlines: Deadlines,
    /// The earliest time at which each lease may be revoked.
    earliest: BTreeMap<LeaseId, u64>,
    /// Revocations that may still be applied, with the time of their proposal.
    in_flight: BTreeMap<LeaseId, u64>,
    revoked: u32,
}

impl Model {
    fn new(seed: u64) -> Model {
        Model {
            rng: ChaCha8Rng::seed_from_u64(seed),
            now: 0,
            leases: Leases::new(),
            deadlines: Deadlines::new(2),
            earliest: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            revoked: 0,
        }
    }

    fn random_id(&mut self) -> LeaseId {
        LeaseId(self.rng.random_range(-40..40))
    }

    fn step(&mut self) {
        self.now += self.rng.random_range(0..300) * MS;
        match self.rng.random_range(0..100) {
            0 => self.change_leader(),
            1..30 => self.grant(),
            30..60 => self.renew(),
            60..75 => self.apply_revocation(),
            _ => self.expire(),
        }
    }

    fn change_leader(&mut self) {
        self.deadlines.demote();
        self.in_flight.clear();
        self.deadlines.promote(at(self.now), &self.leases, S);
        for LeaseRecord { id, ttl_s, .. } in self.leases.iter(None) {
            self.earliest.insert(id, self.now + (ttl_s as u64 + 1) * S);
        }
    }

    fn grant(&mut self) {
        let id = self.random_id();
        let ttl_s = self.rng.random_range(2..9);
        if self.leases.grant(id, ttl_s, LogIndex(1)).is_ok() {
            self.deadlines.on_grant(id, ttl_s, at(self.now));
            self.earliest.insert(id, self.now + ttl_s as u64 * S);
        }
    }

    fn renew(&mut self) {
        let id = self.random_id();
        let renewal = self.deadlines.renew(id, at(self.now), &self.leases);
        let Some(earliest) = self.earliest.get_mut(&id) else {
            assert_eq!(renewal, Renewal::Unknown);
            return;
        };
        if !self.deadlines.is_leader() {
            assert_eq!(renewal, Renewal::Unknown);
        } else if self.now >= *earliest {
            assert_eq!(renewal, Renewal::Expiring);
        } else {
            let ttl_s = self.leases.ttl(id).expect("the lease exists");
            assert_eq!(renewal, Renewal::Ok(ttl_s));
            *earliest = self.now + ttl_s as u64 * S;
        }
    }

    fn expire(&mut self) {
        let max = self.rng.random_range(0..20);
        let mut work = self.rng.random_range(0..30);
        for id in self.deadlines.expired(at(self.now), &self.leases, max, &mut work) {
            assert!(self.earliest[&id] <= self.now, "{id} is revoked early");
            self.in_flight.insert(id, self.now);
        }
        let recent = self.in_flight.values().filter(|&&since| since + 7 * S > self.now).count();
        assert!(recent <= 16, "{recent} revocations are in flight");
    }

    fn apply_revocation(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let index = self.rng.random_range(0..self.in_flight.len());
        let id = *self.in_flight.keys().nth(index).expect("the index is in range");
        // One revocation in four is lost, and has to be repeated.
        if self.rng.random_range(0..4) > 0 {
            assert!(self.leases.remove(id).is_some());
            self.deadlines.on_revoke(id);
            self.in_flight.remove(&id);
            self.earliest.remove(&id);
            self.revoked += 1;
        }
    }

    /// Without further renewals, all leases have to expire.
    fn drain(&mut self) {
        for _ in 0..2_000 {
            let Some(wake) = self.deadlines.next_wake() else { break };
            self.now = self.now.max(wake.0);
            for id in self.deadlines.expired(at(self.now), &self.leases, 3, &mut 10) {
                assert!(self.earliest[&id] <= self.now, "{id} is revoked early");
                self.leases.remove(id);
                self.deadlines.on_revoke(id);
            }
        }
        assert!(self.leases.is_empty(), "some leases were never revoked");
    }
}

#[test]
fn no_lease_is_revoked_early_or_forgotten() {
    let mut revoked = 0;
    for seed in 0..60 {
        let mut model = Model::new(seed);
        for _ in 0..1_500 {
            model.step();
        }
        revoked += model.revoked;
        model.change_leader();
        model.drain();
    }
    assert!(revoked > 1_000, "the runs must have revoked leases: {revoked}");
}
