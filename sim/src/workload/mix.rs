//! How often clients send each kind of request.

use crate::rng::Rng;

/// Weights of the kinds of requests, in the order of `Workload::next`.
#[derive(Clone, Debug)]
pub struct Mix {
    pub(super) weights: [u32; 17],
    /// The longest TTL that is requested, in seconds.
    pub(super) ttl_s_max: i64,
    /// Whether some grants name the id of their lease.
    pub(super) names_leases: bool,
}

impl Mix {
    fn of(weights: [u32; 17]) -> Mix {
        Mix { weights, ttl_s_max: 8, names_leases: true }
    }

    /// The usual weights. Each except those of puts and gets is switched off or multiplied at random.
    pub fn draw(rng: &mut Rng) -> Mix {
        let mut weights = Mix::mixed().weights;
        for weight in &mut weights[2..16] {
            *weight *= *rng.pick(&[0, 1, 1, 3]);
        }
        Mix::of(weights)
    }

    /// Adds puts of hundreds of keys, which are then deleted together.
    pub fn put_many(&mut self) {
        let [_, _, deletes, wipes, .., bulk] = &mut self.weights;
        (*deletes, *wipes, *bulk) = (0, 0, 120);
    }

    /// Compacts so often that it coincides with reads, watches and snapshots that take several turns.
    pub fn compact_often(&mut self) {
        let [puts, ranges, _, _, txns, read_txns, compactions, ..] = &mut self.weights;
        (*puts, *ranges, *txns, *read_txns, *compactions) = (30, 20, 20, 10, 16);
    }

    /// Makes entries, reads and compactions that concern many keys common.
    pub fn work_long(&mut self) {
        let [puts, _, deletes, wipes, _, _, compactions, .., hashes, _, _, _, _] = &mut self.weights;
        (*puts, *deletes, *wipes, *compactions, *hashes) = (80, 6, 3, 1, 3);
    }

    /// Frees space and disarms alarms, so that a full cluster does not refuse all writes until the end.
    pub fn free_space(&mut self) {
        let [_, _, _, _, _, _, compactions, .., maintenance, _, _, _] = &mut self.weights;
        (*compactions, *maintenance) = (3, 20);
    }

    /// Grants, revokes and renews the same few lease ids.
    pub fn contend_for_leases(&mut self) {
        let [puts, ranges, .., grants, revokes, renewals, remaining, _, _, _, _, _, _] = &mut self.weights;
        (*puts, *ranges) = (15, 5);
        (*grants, *revokes, *renewals, *remaining) = (25, 14, 20, 4);
    }

    /// No id of a lease is used twice.
    pub fn leave_lease_ids_to_members(&mut self) {
        self.names_leases = false;
    }

    /// Grants leases often enough, and some for so many seconds.
    pub fn grant_for(&mut self, ttl_s: i64) {
        (self.weights[7], self.ttl_s_max) = (self.weights[7].max(8), ttl_s);
    }

    /// Puts so often and deletes so rarely that many keys are live.
    pub fn grow(&mut self) {
        let [puts, _, deletes, wipes, ..] = &mut self.weights;
        (*puts, *deletes, *wipes) = (120, 1, 1);
    }

    /// No requests at all; `add` adds some.
    pub fn none() -> Mix {
        Mix::of([0; 17])
    }

    /// All kinds of requests.
    pub fn mixed() -> Mix {
        Mix::of([40, 24, 6, 2, 14, 3, 3, 4, 2, 5, 3, 1, 2, 2, 1, 2, 0])
    }

    /// Puts, ranges, deletes and transactions.
    pub fn register() -> Mix {
        Mix::of([40, 40, 6, 0, 14, 6, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0])
    }

    /// Leases, and puts that attach keys to them.
    pub fn lease() -> Mix {
        Mix::of([20, 0, 0, 0, 0, 0, 0, 8, 3, 20, 5, 2, 0, 0, 0, 0, 0])
    }

    /// Puts, ranges, leases, status requests, and a few compactions. Nothing deletes the keys of other clients.
    pub fn modest() -> Mix {
        Mix::of([30, 30, 0, 0, 0, 0, 1, 4, 1, 10, 2, 1, 0, 2, 0, 0, 0])
    }

    /// Puts alone.
    pub fn puts() -> Mix {
        Mix::of([1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0])
    }

    /// Compactions.
    pub fn compact() -> Mix {
        Mix::of([0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0])
    }

    pub fn add(&mut self, other: &Mix) {
        for (weight, more) in self.weights.iter_mut().zip(other.weights) {
            *weight += more;
        }
    }
}
