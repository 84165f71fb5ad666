//! Membership changes: what clients request, and when machines of new members start.

use holdfast_core::base::MemberId;

use super::{MS, MemberPlan, SECOND};
use crate::rng::Rng;

/// The member that a new machine belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberMachine {
    pub id: MemberId,
    /// The machine whose address it takes over.
    pub takes_address_of: Option<usize>,
}

/// Changes of the membership.
#[derive(Clone, Debug)]
pub struct MembershipPlan {
    /// Probability that a client's request changes the membership; 0: it never changes.
    pub share: f64,
    /// Machines for new members, in the order of their use. When all are used, no more members are added.
    pub joining: Vec<MemberPlan>,
    /// Ids of the members that use the first of these machines, if they are known in advance, as in scripts.
    pub known_members: Vec<MemberMachine>,
    /// No more voters are added above this number.
    pub voters_max: usize,
    /// `--strict-reconfig-check` and `--max-learners` of all members.
    pub strict_reconfig: bool,
    pub learners_max: u32,
    /// Probability that a new member starts before the response to its request, and that it does not start in the fault
    /// phase.
    pub early: f64,
    pub never: f64,
    /// Shortest and longest time between the response and the first start of the new member.
    pub join_ns: (u64, u64),
    /// Probability that a new member uses the address of a removed one.
    pub takes_address: f64,
}

impl MembershipPlan {
    /// A plan without membership changes.
    pub fn none() -> MembershipPlan {
        MembershipPlan {
            share: 0.0,
            joining: Vec::new(),
            known_members: Vec::new(),
            voters_max: 7,
            strict_reconfig: true,
            learners_max: 1,
            early: 0.0,
            never: 1.0,
            join_ns: (MS, SECOND),
            takes_address: 0.0,
        }
    }

    /// Keeps the machines, but only a script requests changes and starts members.
    pub fn scripted(&self, known_members: Vec<MemberMachine>) -> MembershipPlan {
        MembershipPlan {
            known_members,
            share: 0.0,
            early: 0.0,
            never: 1.0,
            takes_address: 0.0,
            ..self.clone()
        }
    }

    /// Random changes of the membership, still without machines.
    pub fn draw(rng: &mut Rng) -> MembershipPlan {
        MembershipPlan {
            share: *rng.pick(&[0.02, 0.05, 0.12]),
            joining: Vec::new(),
            known_members: Vec::new(),
            voters_max: *rng.pick(&[3, 5, 7]),
            strict_reconfig: rng.chance(0.7),
            learners_max: *rng.pick(&[1, 1, 2, 3]),
            early: *rng.pick(&[0.0, 0.2]),
            never: *rng.pick(&[0.0, 0.1]),
            join_ns: (MS, rng.log_between(10 * MS, 5 * SECOND)),
            takes_address: *rng.pick(&[0.0, 0.5, 1.0]),
        }
    }
}
