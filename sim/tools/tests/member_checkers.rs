//! Tests the checks of membership changes: a valid history with one change must be refused.

use std::sync::LazyLock;

use holdfast_core::base::MemberId;
use holdfast_core::request::{Request, Response};
use holdfast_core::status::Status;
use holdfast_sim::check::check;
use holdfast_sim::history::{History, Op};
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::plan::Profile;

use crate::checkers::record;

/// Valid histories of clusters whose membership changes.
static HISTORIES: LazyLock<Vec<History>> = LazyLock::new(|| {
    record(78, Profile::Membership, |plan, n| {
        (plan.clients.ops_max, plan.membership.strict_reconfig) = (600, n % 2 == 0)
    })
});

/// Applies `change` to each history. One of `checks` must refuse at least `least` of the changed ones; `change` returns
/// false if it finds nothing to change.
fn assert_refused(checks: &[&str], least: usize, mut change: impl FnMut(&mut History) -> bool) {
    let (mut changed, mut detected) = (0, 0);
    for (n, valid) in HISTORIES.iter().enumerate() {
        let mut corrupted = valid.clone();
        if !change(&mut corrupted) {
            continue;
        }
        changed += 1;
        if let Err(violation) = check(&corrupted) {
            assert!(checks.contains(&violation.check), "history {n}: {violation:?}");
            detected += 1;
        }
    }
    assert!(detected >= least, "detected in {detected} of {changed} histories");
}

fn succeeded(op: &Op, test: impl Fn(&Result<Response, Status>) -> bool) -> bool {
    op.response.as_ref().is_some_and(|response| test(&response.result))
}

fn set(op: &mut Op, result: Result<Response, Status>) {
    op.response.as_mut().expect("chosen for its response").result = result;
}

#[test]
fn unrequested_membership_change_is_detected() {
    assert_refused(&["members"], 3, |history| {
        let is_done = |op: &Op| {
            let is_change = matches!(op.request, Request::MemberAdd { .. } | Request::MemberRemove { .. });
            is_change && succeeded(op, Result::is_ok)
        };
        let Some(o) = history.ops.iter().position(is_done) else { return false };
        // All requests that ask for this change are altered, as the entry would otherwise be attributed to one of the
        // others.
        let request = history.ops[o].request.clone();
        for op in history.ops.iter_mut().filter(|op| op.request == request) {
            op.request = Request::MemberRemove { id: MemberId(1) };
            op.response = None;
        }
        true
    });
}

#[test]
fn acknowledged_change_that_is_missing_in_the_log_is_detected() {
    assert_refused(&["members"], 3, |history| {
        let is_refused = |op: &Op| {
            matches!(op.request, Request::MemberRemove { .. })
                && succeeded(op, |result| *result == Err(Status::Unhealthy))
        };
        let Some(o) = history.ops.iter().position(is_refused) else { return false };
        set(
            &mut history.ops[o],
            Ok(Response::MemberRemove { header: Default::default(), members: Vec::new() }),
        );
        true
    });
}

#[test]
fn member_list_without_one_member_is_detected() {
    assert_refused(&["read"], 3, |history| {
        let shows = |op: &&mut Op| {
            succeeded(
                op,
                |result| matches!(result, Ok(Response::MemberList { members, .. }) if members.len() > 1),
            )
        };
        let Some(op) = history.ops.iter_mut().find(shows) else { return false };
        let Some(Ok(Response::MemberList { members, .. })) =
            op.response.as_mut().map(|response| &mut response.result)
        else {
            unreachable!("chosen for its response")
        };
        members.pop();
        true
    });
}

#[test]
fn missing_leadership_transfer_is_detected() {
    assert_refused(&["handover"], 3, |history| {
        let leaders: Vec<MemberId> = history.leaderships.iter().map(|leadership| leadership.member).collect();
        let moved = |op: &&mut Op| succeeded(op, |result| matches!(result, Ok(Response::MoveLeader)));
        let Some(op) = history.ops.iter_mut().find(moved) else { return false };
        let Some(other) = history.ids.iter().find(|id| !leaders.contains(id)) else { return false };
        op.request = Request::MoveLeader { target: *other };
        true
    });
}

#[test]
fn change_against_the_strict_check_is_detected() {
    assert_refused(&["strict"], 2, |history| {
        // Removes all names, as if no member had ever been started.
        let is_voter = |op: &Op| {
            matches!(op.request, Request::MemberAdd { is_learner: false, .. }) && succeeded(op, Result::is_ok)
        };
        if !history.bounds.strict_reconfig || !history.ops.iter().any(is_voter) {
            return false;
        }
        for entry in &mut history.log {
            if matches!(entry.command, ModelCommand::Publish { .. }) {
                entry.command = ModelCommand::Nothing;
            }
        }
        // Names in responses would be noticed first.
        for op in &mut history.ops {
            let shows_names = succeeded(op, |result| {
                matches!(result, Ok(Response::MemberList { .. })) || result.is_ok() && names_of(result)
            });
            if shows_names {
                forget_names(op);
            }
        }
        true
    });
}

fn names_of(result: &Result<Response, Status>) -> bool {
    matches!(
        result,
        Ok(Response::MemberAdd { .. }
            | Response::MemberRemove { .. }
            | Response::MemberUpdate { .. }
            | Response::MemberPromote { .. })
    )
}

fn forget_names(op: &mut Op) {
    let Some(response) = &mut op.response else { return };
    if let Ok(
        Response::MemberList { members, .. }
        | Response::MemberAdd { members, .. }
        | Response::MemberRemove { members, .. }
        | Response::MemberUpdate { members, .. }
        | Response::MemberPromote { members, .. },
    ) = &mut response.result
    {
        for member in members {
            member.name.clear();
            member.client_urls.clear();
        }
    }
}
