//! The size of the database follows the data, and Status and the audit records agree with the member's state.

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Effect, Input, PastSize};
use holdfast_core::node::DISK_STALLED;
use holdfast_core::request::{AuthRequest, AuthResponse, Credentials, Request, Response, StatusResponse};
use holdfast_core::status::Status;

use super::{After, Before, Monitor, Verdict, require};

/// The size of an empty database.
const EMPTY_BYTES: u64 = 4096;

#[derive(Debug, Default)]
pub struct Figures {
    /// The size that the process has received from an earlier one.
    past_size: Option<PastSize>,
    /// The expected response to the last Status.
    status: Option<(WaiterId, StatusResponse)>,
    /// Whether a defragmentation has ended in this turn.
    is_defragmented: bool,
}

impl Figures {
    pub fn new(past_size: Option<PastSize>) -> Figures {
        Figures { past_size, ..Figures::default() }
    }
}

impl Monitor for Figures {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        if let Some((waiter, Request::Status)) = before.prompt_request(input)
            && before.is_first
            && !before.node.is_loading()
        {
            self.status = Some((waiter, status_of(before)));
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        let Effect::Reply { waiter, result: Ok(response) } = effect else { return Ok(()) };
        match response {
            Response::Defragment => self.is_defragmented = true,
            Response::Status(status) => {
                if let Some((_, mut expected)) = self.status.take_if(|(asker, _)| asker == waiter) {
                    let mut status = status.clone();
                    status.errors.retain(|error| !may_explain_trouble(after, error));
                    // The monitor of the move checks that error.
                    if after.etcd_difference.is_some() {
                        expected.errors.clone_from(&status.errors);
                    }
                    require!("report", status == expected, "reports {status:?}, not {expected:?}");
                }
            }
            // A later entry of the same turn could have ended the token.
            Response::Auth { answer: AuthResponse::Token { token, .. }, .. }
                if after.turn.gauges.applied == after.before.applied + 1 =>
            {
                let credentials = Credentials::Token(token.clone());
                let user = after.turn.node.user_of(&credentials);
                if let Request::Auth(AuthRequest::Authenticate { name, .. }) = after.request(*waiter) {
                    require!("report", name == user, "names {user:?} as the user of a token of {name:?}");
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let state = turn.node.state();
        let data_bytes = EMPTY_BYTES + state.kv.bytes();
        let in_use = turn.gauges.bytes_in_use;
        require!("report", in_use == data_bytes, "reports {in_use} bytes in use, not {data_bytes}");
        let is_defragmented = std::mem::take(&mut self.is_defragmented);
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
        let bytes = turn.gauges.bytes;
        let expected = earlier_bytes.max(data_bytes);
        // The data may have been larger in the middle of the turn.
        let has_shrunk =
            after.has_new_state || turn.gauges.compacted_records != after.before.compacted_records;
        let is_right = bytes == expected || (bytes > expected && has_shrunk && !is_defragmented);
        require!("report", is_right, "reports a database of {bytes} bytes, not {expected}");
        Ok(())
    }
}

fn status_of(before: &Before<'_>) -> StatusResponse {
    let gauges = before.gauges;
    let state = before.node.state();
    let mut errors = Vec::new();
    errors.extend((!gauges.has_leader).then(|| Status::NoLeader.text().to_owned()));
    errors.extend(gauges.is_stalled.then(|| DISK_STALLED.to_owned()));
    for (member, alarm) in &state.alarms {
        errors.push(format!("memberID:{} alarm:{}", member.0, format!("{alarm:?}").to_uppercase()));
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
        cluster_version: gauges.cluster_version,
        downgrade: state.versions.downgrade,
    }
}

/// Whether an error of Status is a sentence about a wait, a refusal or damage for which the member may have a reason.
fn may_explain_trouble(after: &After<'_>, error: &str) -> bool {
    let may_wait =
        !after.before.has_leader || after.env.plan.settings.cautious_starts || after.has_damaged_files;
    (error.starts_with("this member waits for ") && may_wait)
        || (error.starts_with("this member refuses ") && after.env.counts.wipes + after.env.counts.flips > 0)
        || (error.starts_with("the log of this member is damaged") && after.has_damaged_files)
}
