//! Status agrees with the gauges, the size of the database follows the data, and a token names its user.

use holdfast_core::Gauges;
use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Effect, Input, PastSize};
use holdfast_core::request::{
    AuthRequest, AuthResponse, Concern, Credentials, Request, Response, StatusResponse,
};

use super::{After, Before, Verdict, require};

#[derive(Debug)]
pub struct Reports {
    /// The size that the process has received from an earlier one.
    past_size: Option<PastSize>,
    /// The expected response to the last Status.
    status: Option<(WaiterId, StatusResponse)>,
}

impl Reports {
    pub fn new(past_size: Option<PastSize>) -> Reports {
        Reports { past_size, status: None }
    }

    pub(super) fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        if let Some((waiter, Request::Status)) = before.prompt_request(input)
            && before.is_first
            && !before.node.is_loading()
        {
            self.status = Some((waiter, status_of(before)));
        }
    }

    pub(super) fn check(&mut self, after: &After<'_>) -> Verdict {
        let mut is_defragmented = false;
        for effect in after.turn.effects {
            let Effect::Reply { waiter, result: Ok(response), .. } = effect else { continue };
            is_defragmented |= matches!(response, Response::Defragment);
            self.check_response(after, *waiter, response)?;
        }

        self.check_size(after, is_defragmented)
    }

    fn check_response(&mut self, after: &After<'_>, waiter: WaiterId, response: &Response) -> Verdict {
        match response {
            Response::Status(status) => {
                let Some((_, expected)) = self.status.take_if(|(sender, _)| *sender == waiter) else {
                    return Ok(());
                };

                let mut status = status.clone();
                status.errors.retain(|error| {
                    matches!(error, Concern::Alarm(..) | Concern::NoLeader | Concern::DiskStalled)
                });
                require!(
                    "report",
                    "status-matches-gauges",
                    status == expected,
                    "reports {status:?}, not {expected:?}"
                );
            }
            // A later entry of the same turn could have ended the token.
            Response::Auth { answer: AuthResponse::Token { token, .. }, .. }
                if after.turn.gauges.applied == after.before.applied + 1 =>
            {
                let credentials = Credentials::Token(token.clone());
                let user = after.turn.node.user_of(&credentials);
                if let Request::Auth(AuthRequest::Authenticate { name, .. }) = after.request(waiter) {
                    require!(
                        "report",
                        "user-of-token",
                        name == user,
                        "names {user:?} as the user of a token of {name:?}"
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The size of the database is the largest size of the data since the last defragmentation. Source: `Gauges`.
    fn check_size(&self, after: &After<'_>, is_defragmented: bool) -> Verdict {
        let turn = after.turn;
        let state = turn.node.state();
        let Gauges { bytes, bytes_in_use, compacted_records, .. } = turn.gauges;
        let data_bytes = state.kv.bytes();
        require!(
            "report",
            "size-in-use",
            bytes_in_use >= data_bytes.max(1),
            "reports {bytes_in_use} bytes in use for data of {data_bytes}"
        );

        let earlier_bytes = if turn.node.is_replaying() {
            return Ok(());
        } else if is_defragmented {
            0
        } else if turn.was_replaying {
            let is_of_last_run = |past: &PastSize| past.epoch == state.seen.epoch(turn.node.id());
            let Some(past) = self.past_size.filter(is_of_last_run) else { return Ok(()) };
            past.bytes
        } else {
            after.before.bytes
        };

        // The data may have been larger in the middle of the turn.
        let has_shrunk = after.has_new_state || compacted_records != after.before.compacted_records;
        let expected = earlier_bytes.max(bytes_in_use);
        require!(
            "report",
            "size-of-database",
            bytes == expected || (bytes > expected && has_shrunk && !is_defragmented),
            "reports a database of {bytes} bytes, although it had {earlier_bytes}, and uses {bytes_in_use}"
        );
        Ok(())
    }
}

/// Of the errors, it has those about the leader, the disk and alarms.
fn status_of(before: &Before<'_>) -> StatusResponse {
    let gauges = before.gauges;
    let state = before.node.state();

    let mut errors = Vec::new();
    errors.extend((!gauges.has_leader).then_some(Concern::NoLeader));
    errors.extend(gauges.is_stalled.then_some(Concern::DiskStalled));
    for (member, alarm) in &state.alarms {
        errors.push(Concern::Alarm(*member, *alarm));
    }

    StatusResponse {
        header: state.header(),
        db_size_bytes: gauges.bytes.cast_signed(),
        db_size_in_use_bytes: gauges.bytes_in_use.cast_signed(),
        leader: before.node.election_status().leader.unwrap_or_default(),
        raft_index: gauges.committed,
        raft_applied_index: gauges.applied,
        is_learner: gauges.is_learner,
        db_size_quota_bytes: before.plan.quota_bytes.unwrap_or(0).cast_signed(),
        errors,
        state_version: state.version,
        cluster_version: gauges.cluster_version,
        downgrade: state.versions.downgrade,
    }
}
