//! Lease checkpoints with a slow log, changes of leader, and renewals that have to survive both.

use std::collections::{BTreeMap, VecDeque};

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::base::{Instant, LeaseId, LogIndex};
use crate::command::LeaseCheckpoint;
use crate::lease::{Deadlines, Leases, Renewal};

const S: u64 = 1_000_000_000;
const MS: u64 = S / 1_000;
const L: LeaseId = LeaseId(1);

fn at(ns: u64) -> Instant {
    Instant(ns)
}

/// A leader with one lease of `ttl_s`, and checkpoints every ten seconds.
fn leader(ttl_s: i64) -> (Deadlines, Leases) {
    let mut leases = Leases::new();
    leases.grant(L, ttl_s, LogIndex(1)).expect("a fresh id");
    let mut deadlines = Deadlines::new(2).with_checkpoints(Some(10 * S));
    deadlines.promote(at(0), &leases, 0);
    deadlines.expired(at(0), &leases, 9, &mut 9);
    (deadlines, leases)
}

/// The contents of command `number`, for at most `max` leases.
fn checkpoints(
    deadlines: &mut Deadlines,
    leases: &Leases,
    now: u64,
    number: u64,
    max: usize,
) -> Vec<(LeaseId, i64)> {
    let items = deadlines.take_checkpoints(at(now), number, leases, max);
    assert!(items.iter().all(|item| item.granted == LogIndex(1)));
    items.into_iter().map(|item| (item.id, item.left_s)).collect()
}

/// Applies a command. Leases that no longer exist are ignored.
fn apply(deadlines: &mut Deadlines, leases: &mut Leases, number: u64, items: &[(LeaseId, i64)], now: u64) {
    let found = items.iter().filter(|(id, left_s)| leases.checkpoint(*id, *left_s));
    let found: Vec<LeaseCheckpoint> =
        found.map(|&(id, left_s)| LeaseCheckpoint { id, granted: LogIndex(1), left_s }).collect();
    deadlines.on_checkpoint(number, &found, at(now));
}

#[test]
fn remaining_time_of_long_leases_is_recorded_at_each_interval() {
    let (mut deadlines, mut leases) = leader(25);
    assert_eq!(checkpoints(&mut deadlines, &leases, 10 * S - 1, 1, 9), []);
    assert_eq!(checkpoints(&mut deadlines, &leases, 10 * S + MS, 1, 9), [(L, 15)]);
    assert_eq!(checkpoints(&mut deadlines, &leases, 10 * S + 2 * MS, 2, 9), [], "it is in flight");
    apply(&mut deadlines, &mut leases, 1, &[(L, 15)], 11 * S);
    assert_eq!(checkpoints(&mut deadlines, &leases, 21 * S, 3, 9), [(L, 4)]);
    apply(&mut deadlines, &mut leases, 3, &[(L, 4)], 21 * S);
    // The remaining time is shorter than the interval to the next checkpoint.
    assert_eq!(checkpoints(&mut deadlines, &leases, 24 * S, 4, 9), []);
    assert_eq!(deadlines.expired(at(25 * S), &leases, 9, &mut 9), [L]);
}

#[test]
fn short_leases_have_no_checkpoints_and_neither_has_a_member_without_interval() {
    let (mut deadlines, leases) = leader(10);
    assert_eq!(deadlines.renew(L, at(5 * S), &leases), Renewal::Ok(10));
    assert_eq!(
        checkpoints(&mut deadlines, &leases, 10 * S, 1, 9),
        [],
        "its TTL is not longer than the interval"
    );
    let mut leases = Leases::new();
    leases.grant(L, 60, LogIndex(1)).expect("a fresh id");
    let mut deadlines = Deadlines::new(2);
    assert_eq!(checkpoints(&mut deadlines, &leases, 30 * S, 1, 9), []);
    deadlines.promote(at(0), &leases, 0);
    deadlines.expired(at(0), &leases, 9, &mut 9);
    assert_eq!(checkpoints(&mut deadlines, &leases, 30 * S, 1, 9), []);
}

#[test]
fn renewal_after_a_checkpoint_waits_for_the_reset() {
    let (mut deadlines, mut leases) = leader(25);
    assert_eq!(deadlines.renew(L, at(S), &leases), Renewal::Ok(25));
    let items = checkpoints(&mut deadlines, &leases, 12 * S, 1, 9);
    apply(&mut deadlines, &mut leases, 1, &items, 12 * S);
    assert_eq!(deadlines.renew(L, at(13 * S), &leases), Renewal::Resetting);
    assert!(deadlines.wants_reset() && deadlines.is_held(L, at(13 * S)));
    assert_eq!(checkpoints(&mut deadlines, &leases, 13 * S, 2, 9), [(L, 0)]);
    assert!(!deadlines.wants_reset() && deadlines.is_held(L, at(13 * S)));
    apply(&mut deadlines, &mut leases, 2, &[(L, 0)], 14 * S);
    assert!(!deadlines.is_held(L, at(14 * S)));
    assert_eq!(deadlines.renew(L, at(14 * S), &leases), Renewal::Ok(25));
    assert_eq!(checkpoints(&mut deadlines, &leases, 24 * S, 3, 9), [(L, 15)], "the next interval has begun");
}

/// etcd only considers applied checkpoints, so one that is in flight survives the renewal.
#[test]
fn renewal_also_resets_a_checkpoint_in_flight() {
    let (mut deadlines, mut leases) = leader(25);
    let items = checkpoints(&mut deadlines, &leases, 10 * S, 1, 9);
    assert_eq!(items, [(L, 15)]);
    assert_eq!(deadlines.renew(L, at(10 * S + MS), &leases), Renewal::Resetting);
    assert_eq!(checkpoints(&mut deadlines, &leases, 10 * S + MS, 2, 9), [(L, 0)]);
    apply(&mut deadlines, &mut leases, 1, &items, 11 * S);
    assert!(deadlines.is_held(L, at(11 * S)), "the log contains 15 s");
    apply(&mut deadlines, &mut leases, 2, &[(L, 0)], 11 * S);
    assert_eq!(leases.remaining_at_checkpoint(L), Some(0));
    assert_eq!(deadlines.renew(L, at(11 * S), &leases), Renewal::Ok(25));
}

#[test]
fn lease_has_its_full_time_while_its_renewal_waits() {
    let (mut deadlines, mut leases) = leader(25);
    let items = checkpoints(&mut deadlines, &leases, 10 * S, 1, 9);
    apply(&mut deadlines, &mut leases, 1, &items, 10 * S);
    assert_eq!(deadlines.renew(L, at(25 * S - 1), &leases), Renewal::Resetting);
    assert_eq!(deadlines.expired(at(30 * S), &leases, 9, &mut 9), []);
    assert_eq!(deadlines.remaining_s(L, at(30 * S - 1), &leases), Some(20));
}

#[test]
fn lost_checkpoints_are_proposed_again() {
    let (mut deadlines, mut leases) = leader(25);
    assert_eq!(checkpoints(&mut deadlines, &leases, 10 * S, 1, 9), [(L, 15)]);
    assert_eq!(checkpoints(&mut deadlines, &leases, 11 * S, 2, 9), [(L, 14)]);
    assert_eq!(deadlines.renew(L, at(11 * S), &leases), Renewal::Resetting);
    assert_eq!(checkpoints(&mut deadlines, &leases, 11 * S, 3, 9), [(L, 0)]);
    assert_eq!(checkpoints(&mut deadlines, &leases, 12 * S, 4, 9), [(L, 0)]);
    // The first reset was delayed, not lost. Only the second one counts.
    apply(&mut deadlines, &mut leases, 3, &[(L, 0)], 12 * S);
    assert!(deadlines.is_held(L, at(12 * S)));
    apply(&mut deadlines, &mut leases, 4, &[(L, 0)], 12 * S);
    assert!(!deadlines.is_held(L, at(12 * S)));
}

#[test]
fn member_without_interval_resets_checkpoints_of_earlier_leaders() {
    let mut leases = Leases::new();
    leases.grant(L, 60, LogIndex(1)).expect("a fresh id");
    leases.checkpoint(L, 20);
    let mut deadlines = Deadlines::new(2);
    deadlines.promote(at(0), &leases, 0);
    assert_eq!(deadlines.renew(L, at(S), &leases), Renewal::Resetting);
    assert_eq!(checkpoints(&mut deadlines, &leases, S, 1, 9), [(L, 0)]);
    apply(&mut deadlines, &mut leases, 1, &[(L, 0)], S);
    assert_eq!(deadlines.renew(L, at(S), &leases), Renewal::Ok(60));
}

#[test]
fn number_of_leases_in_a_command_is_limited() {
    let mut leases = Leases::new();
    for id in 0..25 {
        leases.grant(LeaseId(id), 60, LogIndex(1)).expect("a fresh id");
    }
    let mut deadlines = Deadlines::new(2).with_checkpoints(Some(10 * S));
    deadlines.promote(at(0), &leases, 0);
    deadlines.expired(at(0), &leases, 9, &mut 99);
    let counts: Vec<usize> =
        (1..5).map(|number| checkpoints(&mut deadlines, &leases, 10 * S, number, 10).len()).collect();
    assert_eq!(counts, [10, 10, 5, 0]);
    // Resets are limited as well.
    for id in 0..25 {
        assert_eq!(deadlines.renew(LeaseId(id), at(10 * S), &leases), Renewal::Resetting);
    }
    let counts: Vec<usize> =
        (5..9).map(|number| checkpoints(&mut deadlines, &leases, 10 * S, number, 10).len()).collect();
    assert_eq!(counts, [10, 10, 5, 0]);
}

#[test]
fn removed_lease_has_no_further_checkpoints() {
    let (mut deadlines, mut leases) = leader(25);
    let items = checkpoints(&mut deadlines, &leases, 10 * S, 1, 9);
    assert_eq!(deadlines.renew(L, at(10 * S), &leases), Renewal::Resetting);
    leases.remove(L);
    deadlines.on_revoke(L);
    apply(&mut deadlines, &mut leases, 1, &items, 10 * S);
    assert_eq!(checkpoints(&mut deadlines, &leases, 60 * S, 2, 9), []);
    assert!(!deadlines.is_held(L, at(10 * S)));
}

/// Successive leaders with one log. Invariant: when a leader takes over, the log gives each lease at least the time
/// that its last acknowledged renewal promised.
struct Model {
    rng: ChaCha8Rng,
    now: u64,
    number: u64,
    leases: Leases,
    deadlines: Deadlines,
    /// Commands in the log that are not applied yet.
    log: VecDeque<(u64, Vec<(LeaseId, i64)>)>,
    /// The end of each lease, by its last acknowledged renewal.
    promised: BTreeMap<LeaseId, u64>,
    held: Vec<LeaseId>,
    acknowledged_after_reset: u32,
    recorded: u32,
}

impl Model {
    fn new(seed: u64) -> Model {
        let mut model = Model {
            rng: ChaCha8Rng::seed_from_u64(seed),
            now: 0,
            number: 0,
            leases: Leases::new(),
            deadlines: Deadlines::new(2),
            log: VecDeque::new(),
            promised: BTreeMap::new(),
            held: Vec::new(),
            acknowledged_after_reset: 0,
            recorded: 0,
        };
        for id in 0..8 {
            model.leases.grant(LeaseId(id), 4 + 3 * id, LogIndex(1)).expect("a fresh id");
            model.promised.insert(LeaseId(id), 0);
        }
        model.change_leader();
        model
    }

    fn step(&mut self) {
        self.now += self.rng.random_range(0..400) * MS;
        match self.rng.random_range(0..100) {
            0..2 => self.change_leader(),
            2..30 => {
                let id = LeaseId(self.rng.random_range(0..8));
                self.renew(id);
            }
            30..60 => self.propose(),
            _ => self.apply_one(),
        }
        for id in std::mem::take(&mut self.held) {
            if self.deadlines.is_held(id, at(self.now)) {
                self.held.push(id)
            } else {
                self.acknowledged_after_reset += 1;
                self.renew(id);
            }
        }
    }

    /// The first entry of the new leader follows everything in the log.
    fn change_leader(&mut self) {
        self.deadlines.demote();
        while !self.log.is_empty() {
            self.apply_one();
        }
        self.held.clear();
        let interval_ns = self.rng.random_range(1..4) * S;
        self.deadlines =
            Deadlines::new(2).with_checkpoints((self.rng.random_range(0..6) > 0).then_some(interval_ns));
        self.deadlines.promote(at(self.now), &self.leases, 0);
        for (&id, &until) in &self.promised {
            let left_s =
                self.deadlines.remaining_s(id, at(self.now), &self.leases).expect("the lease exists");
            assert!(self.now + left_s as u64 * S >= until, "lease {id} was promised more time");
        }
        // Assigns the deadlines of all leases, without revoking any.
        self.deadlines.expired(at(self.now), &self.leases, 0, &mut 99);
    }

    fn renew(&mut self, id: LeaseId) {
        match self.deadlines.renew(id, at(self.now), &self.leases) {
            Renewal::Ok(ttl_s) => {
                self.promised.insert(id, self.now + ttl_s as u64 * S);
            }
            Renewal::Resetting => self.held.push(id),
            Renewal::Expiring => {}
            Renewal::Unknown => panic!("lease {id} exists"),
        }
    }

    fn propose(&mut self) {
        self.number += 1;
        let items = checkpoints(&mut self.deadlines, &self.leases, self.now, self.number, 3);
        for (id, left_s) in &items {
            let until = self.promised[id];
            assert!(
                *left_s == 0 || self.now + *left_s as u64 * S >= until,
                "too little time is recorded for {id}"
            );
            self.recorded += u32::from(*left_s > 0);
        }
        // Raft drops one command in eight.
        if !items.is_empty() && self.rng.random_range(0..8) > 0 {
            self.log.push_back((self.number, items));
        }
    }

    fn apply_one(&mut self) {
        let Some((number, items)) = self.log.pop_front() else { return };
        apply(&mut self.deadlines, &mut self.leases, number, &items, self.now);
    }
}

#[test]
fn new_leaders_give_leases_at_least_the_acknowledged_time() {
    let mut recorded = 0;
    let mut after_reset = 0;
    for seed in 0..100 {
        let mut model = Model::new(seed);
        for _ in 0..2_000 {
            model.step();
        }
        recorded += model.recorded;
        after_reset += model.acknowledged_after_reset;
    }
    assert!(
        recorded > 10_000 && after_reset > 1_000,
        "recorded {recorded}, acknowledged after a reset {after_reset}"
    );
}
