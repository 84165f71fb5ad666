//! The rules for a member whose cluster is moving from etcd.
//!
//! They hold until the member applies the *takeover*: the first command of a Holdfast leader. No etcd can receive that
//! entry (`etcd_peer`), so none can be elected after it. The state shows whether that has happened
//! (`State::follows_etcd`), so the node never needs to know which program its leader runs.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};

use super::{Proposals, Turn, View};
use crate::admit::Admitted;
use crate::apply::check_ranges_for_etcd;
use crate::base::{Instant, MemberId};
use crate::boundary::EtcdDifference;
use crate::command::Action;
use crate::read::{Query, check_permission};
use crate::request::UserIdentity;
use crate::status::Status;

/// The error for requests that only etcd's members serve until the takeover.
const ONLY_WITH_ETCD: Status = Status::NotCapable;

/// The error for all requests if the data differs. With it, clients send even writes to another member.
const USE_ANOTHER_MEMBER: Status = Status::DiskStalled;

/// Pause before the takeover is proposed again.
const RETRY_NS: u64 = 1_000_000_000;

/// What a member knows about the move besides the state.
#[derive(Default)]
pub(super) struct EtcdMove {
    pub difference: Option<EtcdDifference>,
    /// The last ping of each member. Only Holdfast sends pings.
    pinged_at: BTreeMap<MemberId, Instant>,
    takeover_proposed_at: Option<Instant>,
}

impl EtcdMove {
    /// Refuses the request of a client that this member cannot serve.
    pub fn check(
        &self,
        now: Instant,
        view: &View<'_>,
        admitted: &Admitted,
        identity: Option<&UserIdentity>,
    ) -> Result<(), Status> {
        if self.difference == Some(EtcdDifference::Data) && !is_for_diagnosis(admitted) {
            return Err(USE_ANOTHER_MEMBER);
        }
        if !view.state.follows_etcd() {
            return Ok(());
        }
        match admitted {
            Admitted::Conf(_) | Admitted::Propose { action: Action::DowngradeSet { .. }, .. } => {
                Err(ONLY_WITH_ETCD)
            }
            Admitted::Propose { action: Action::Txn(txn), .. } => {
                check_ranges_for_etcd(view.state, view.state.auth.principal(identity), txn)
            }
            // etcd's leader does not learn the user of these.
            Admitted::Linearizable(query @ (Query::KeepAlive(_) | Query::TimeToLive { .. })) => {
                check_permission(query, identity, &view.machine.read_context(now))
            }
            _ => Ok(()),
        }
    }

    pub fn on_ping(&mut self, now: Instant, view: &View<'_>, from: MemberId) {
        if view.state.follows_etcd() && view.state.members.get(from).is_some() {
            self.pinged_at.insert(from, now);
        }
    }

    /// Whether this message hands over a leadership that this member cannot win. Its campaign would depose etcd's
    /// leader.
    pub fn declines(&self, now: Instant, view: &View<'_>, message: &Message) -> bool {
        if message.get_msg_type() != MessageType::MsgTimeoutNow {
            return false;
        }
        let has_pinged = |id| {
            self.pinged_at.get(&id).is_some_and(|at| now.since_ns(*at) <= view.config.election_timeout_ns())
        };
        let voters = || view.state.members.voters();
        let supporters =
            voters().filter(|voter| voter.id == view.config.id() || has_pinged(voter.id)).count();
        self.difference.is_some() || (view.state.follows_etcd() && supporters <= voters().count() / 2)
    }

    /// Whether a message must not be sent. A member that differs from etcd must not lead, or it would spread its state.
    pub fn withholds(&self, message: &Message) -> bool {
        self.difference.is_some()
            && matches!(message.get_msg_type(), MessageType::MsgRequestPreVote | MessageType::MsgRequestVote)
    }

    /// Whether this member may be unable to win any election. Without a pre-vote, it would raise the term again and
    /// again.
    pub fn needs_pre_vote(&self, view: &View<'_>) -> bool {
        view.state.follows_etcd() || self.difference.is_some()
    }

    /// On a leader: proposes a command without an effect, so that the takeover does not wait for a client.
    pub fn take_over(&mut self, turn: &Turn<'_>, view: &View<'_>, proposals: &mut Proposals) {
        let is_due = self.takeover_proposed_at.is_none_or(|at| turn.now.since_ns(at) >= RETRY_NS);
        if view.state.follows_etcd() && view.consensus.is_leader() && is_due && !proposals.imitates_etcd {
            self.takeover_proposed_at = Some(turn.now);
            let action = Action::StateVersionSet { version: view.state.version };
            proposals.propose_as_leader(turn, view.consensus.term(), action);
        }
    }

    /// The error that Status reports.
    pub fn problem(&self) -> Option<&'static str> {
        Some(match self.difference? {
            EtcdDifference::Data => {
                "its data differs from that of etcd, so it serves no clients and does not lead"
            }
            EtcdDifference::Members => {
                "its list of members differs from that of etcd, so it does not lead; check --max-learners"
            }
        })
    }
}

fn is_for_diagnosis(admitted: &Admitted) -> bool {
    matches!(
        admitted,
        Admitted::Status
            | Admitted::HandOver
            | Admitted::Login { .. }
            | Admitted::Local(
                Query::HashKv { .. } | Query::Members | Query::Backup | Query::BackupHistory(_)
            )
    )
}
