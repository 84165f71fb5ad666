//! A member refuses a request at once if its state or its load demands that.

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::members::Members;
use holdfast_core::request::Request;
use holdfast_core::status::Status;

use super::{After, Before, Monitor, Verdict, require};
use crate::describe;

/// What is known about the requests of the current turn.
#[derive(Debug, Default)]
pub struct Admission(Vec<Expectation>);

#[derive(Debug)]
struct Expectation {
    waiter: WaiterId,
    status: Status,
    /// Whether there is a reason for this status. An earlier check may then refuse the request with another one.
    has_reason: bool,
}

impl Monitor for Admission {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let Some((waiter, request)) = before.prompt_request(input) else { return };
        let mut expect = |status, has_reason| self.0.push(Expectation { waiter, status, has_reason });
        let gauges = before.gauges;
        let members = &before.node.state().members;
        match request {
            // Unlike a put, a deletion never waits for the alarm of a quota.
            Request::DeleteRange(_) => {
                if gauges.committed - gauges.applied > before.plan.limits.proposals_max as u64 {
                    expect(Status::TooManyRequests, true);
                }
                let has_other_voter =
                    || before.node.configuration().is_some_and(|(voters, _)| voters.len() > 1);
                if gauges.is_stalled && before.is_first && has_other_voter() {
                    expect(Status::DiskStalled, true);
                }
            }
            Request::MemberPromote { .. } if !(gauges.is_leader && before.is_first) => {}
            Request::MemberAdd { .. } | Request::MemberRemove { .. } | Request::MemberPromote { .. } => {
                let is_strict = before.env.plan.membership.strict_reconfig;
                expect(Status::MemberNotEnoughStarted, is_strict && lacks_started_voters(members, request));
            }
            _ => {}
        }
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        for Expectation { waiter, status, has_reason } in self.0.drain(..).filter(|_| !after.has_new_state) {
            let refusal = after.turn.effects.iter().find_map(|effect| match effect {
                Effect::Reply { waiter: answered, result: Err(refusal) } if *answered == waiter => {
                    Some(*refusal)
                }
                _ => None,
            });
            let request = || describe::request(after.request(waiter));
            if has_reason {
                require!("refusal", refusal.is_some(), "does not answer {} with {status:?}", request());
            } else {
                require!(
                    "refusal",
                    refusal != Some(status),
                    "has no reason to answer {} with {status:?}",
                    request()
                );
            }
        }
        Ok(())
    }
}

/// Whether the voters that have started would be no majority after a change.
/// Source: etcd 3.7.4 server/etcdserver/api/membership/cluster.go (IsReadyTo...).
fn lacks_started_voters(members: &Members, change: &Request) -> bool {
    let voters = members.iter().filter(|member| !member.is_learner);
    let staying = voters.filter(|voter| *change != Request::MemberRemove { id: voter.id });
    let mut has_started: Vec<bool> = staying.map(|voter| !voter.name.is_empty()).collect();
    match change {
        Request::MemberAdd { is_learner, .. } if *is_learner || has_started == [true] => return false,
        Request::MemberRemove { id } if members.get(*id).is_some_and(|member| member.is_learner) => {
            return false;
        }
        Request::MemberAdd { .. } => has_started.push(false),
        Request::MemberPromote { .. } => has_started.push(true),
        _ => {}
    }
    2 * has_started.iter().filter(|has_started| **has_started).count() <= has_started.len()
}
