//! The way in which a run has its symptom. A step that fails for another reason is another failure.

use std::cmp::Ordering;
use std::mem::{Discriminant, discriminant};

use bytes::Bytes;
use holdfast_core::base::LeaseId;
use holdfast_core::{Request, Response, Status};
use holdfast_scenarios::{Action, Expect, ExpectedResponse, RequestOutcome, is_unknown};
use holdfast_sim::checks::history::AppliedLog;
use holdfast_sim::history::Op;
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::HolderRecord;

use super::Symptom;
use crate::findings::{self, locks};

/// It has nothing that merely depends on the timing, such as revisions, so runs with other seeds can be compared.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Manner {
    /// The rule that a step has broken.
    rule: Option<&'static str>,
    result: Option<WrongResult>,
    /// The kind of the last change that the request of the step has seen, or of the one that has removed a lock.
    change: Option<ChangeKind>,
    /// Whether the expected value was ever written. If so, it was replaced, or the read was stale.
    had_expected_value: bool,
    /// The holders whose key or value the step has read.
    holders: Vec<HolderState>,
}

#[derive(Clone, Debug, PartialEq)]
enum WrongResult {
    Unknown,
    NoConnection,
    Refused(Status),
    /// Each field is only there if the step expects something of it.
    Response {
        value: Option<Bytes>,
        is_empty: bool,
        count: Option<Ordering>,
        ttl: Option<Ordering>,
    },
}

#[derive(Clone, Debug, PartialEq)]
enum ChangeKind {
    Request(Discriminant<Request>),
    Other(Discriminant<ModelCommand>),
}

#[derive(Clone, Debug, PartialEq)]
struct HolderState {
    lease: LeaseId,
    has_lost: bool,
    /// It has ended, and its key still keeps the lock from the others.
    has_left_key: bool,
}

impl Manner {
    /// `output` has the symptom.
    pub fn of(output: &RunOutput, symptom: Symptom) -> Manner {
        match symptom {
            Symptom::FailedStep(step) => Manner::of_step(output, step),
            Symptom::TwoHolders(holder) | Symptom::LostLock(holder) => {
                // A holder that cannot renew loses its lock, whether it gives up before the expiry or after it.
                let removal = locks::removal(output, &output.holders[holder]);
                let change = removal.map(|index| ChangeKind::of(output, index));
                Manner {
                    change: change.filter(|it| matches!(it, ChangeKind::Request(_))),
                    ..Manner::default()
                }
            }
            _ => Manner::default(),
        }
    }

    fn of_step(output: &RunOutput, number: usize) -> Manner {
        let mut manner = Manner { rule: output.failed.as_ref().map(|it| it.rule), ..Manner::default() };
        let (Some(step), Some(outcome)) =
            (output.performed.steps.get(number), &output.performed.failed_outcome)
        else {
            return manner;
        };
        let Action::Call { call, .. } = &step.action else { return manner };
        let expected = if let Expect::Ok(expected) = &call.expect {
            expected.clone()
        } else {
            ExpectedResponse::default()
        };
        manner.result = Some(WrongResult::of(outcome, &expected));

        let depends_on_data =
            matches!(outcome, RequestOutcome::Responded(Ok(_) | Err(Status::LeaseNotFound)));
        let Some(op) = step.op.map(|op| &output.history.ops[op]).filter(|_| depends_on_data) else {
            return manner;
        };
        let last_change = findings::changes_before(&output.history, op).first().copied();
        manner.change = last_change.map(|index| ChangeKind::of(output, index));
        manner.had_expected_value = expected.value.is_some_and(|value| was_written(output, op, &value));

        if let RequestOutcome::Responded(Ok(Response::Range(range))) = outcome {
            let is_read = |holder: &&HolderRecord| {
                let write = holder.holder.write();
                range
                    .kvs
                    .iter()
                    .any(|kv| *kv.key == *holder.key || (*kv.key == *write.key && *kv.value == *write.value))
            };
            let states = output.holders.iter().filter(is_read).map(|holder| HolderState {
                lease: holder.lease,
                has_lost: locks::has_lost(output, holder),
                has_left_key: locks::has_left_key(output, holder),
            });
            manner.holders = states.collect();
        }
        manner
    }
}

impl WrongResult {
    fn of(outcome: &RequestOutcome, expected: &ExpectedResponse) -> WrongResult {
        let response = match outcome {
            RequestOutcome::NoConnection => return WrongResult::NoConnection,
            RequestOutcome::Unknown(_) => return WrongResult::Unknown,
            RequestOutcome::Responded(Ok(response)) => response,
            RequestOutcome::Responded(Err(status)) => {
                let is_refusal =
                    !is_unknown(*status) || matches!(status, Status::NoSpace | Status::Unhealthy);
                return if is_refusal { WrongResult::Refused(*status) } else { WrongResult::Unknown };
            }
        };

        let (value, count, ttl) = match response {
            Response::Range(range) => {
                (range.kvs.first().map(|kv| Bytes::copy_from_slice(&kv.value)), Some(range.count), None)
            }
            Response::DeleteRange(delete) => (None, Some(delete.deleted), None),
            Response::LeaseKeepAlive { ttl, .. } | Response::LeaseTimeToLive { ttl, .. } => {
                (None, None, Some(*ttl))
            }
            _ => (None, None, None),
        };
        WrongResult::Response {
            value: value.filter(|_| expected.value.is_some()),
            is_empty: count.or(ttl).is_some_and(|number| number <= 0),
            count: count.zip(expected.count).map(|(count, expected)| count.cmp(&expected)),
            ttl: ttl.zip(expected.ttl).map(|(ttl, expected)| ttl.cmp(&expected)),
        }
    }
}

impl ChangeKind {
    fn of(output: &RunOutput, index: usize) -> ChangeKind {
        match &output.history.log[index - 1].command {
            ModelCommand::Request(request) => ChangeKind::Request(discriminant(request)),
            other => ChangeKind::Other(discriminant(other)),
        }
    }
}

/// Whether a key that a request reads has ever had this value.
fn was_written(output: &RunOutput, op: &Op, value: &[u8]) -> bool {
    let model = AppliedLog::of(&output.history).model;
    let mut changes = model.store.changes_within(2, model.now().revision());
    changes.any(|it| it.kv.version > 0 && *it.kv.value == *value && findings::reads(&op.request, &it.kv.key))
}
