//! Checks that members refuse writes beyond `--quota-backend-bytes` and `--max-request-bytes`. No other check detects a
//! write that a member wrongly accepted, since all members apply it alike.

use std::collections::BTreeSet;

use holdfast_core::boundary::Input;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_core::status::Status;

use super::World;
use super::boot::REQUEST_BYTES_MAX;
use super::greedy::op_of;

/// Puts that arrived at members without space, by the number of the request.
#[derive(Debug, Default)]
pub struct BeyondQuota(BTreeSet<u64>);

impl World {
    /// The puts among the inputs of this turn, if the member has no space. Requests with a token are left out, since
    /// checking the token may take more turns.
    pub(super) fn puts_beyond_quota(&self, m: usize, inputs: &[Input]) -> Vec<u64> {
        if !self.has_no_space(m) {
            return Vec::new();
        }
        let put = |input: &Input| match input {
            Input::Client { waiter, request: Request::Put(_), credentials }
                if !matches!(credentials, Credentials::Token(_)) =>
            {
                Some(op_of(*waiter) as u64)
            }
            _ => None,
        };
        inputs.iter().filter_map(put).collect()
    }

    pub(super) fn note_beyond_quota(&mut self, m: usize, puts: Vec<u64>) {
        if self.has_no_space(m) {
            self.beyond_quota.0.extend(puts);
        }
    }

    /// A member that still repeats the log of earlier runs does not enforce its quota, because it has not repeated their
    /// compactions yet.
    fn has_no_space(&self, m: usize) -> bool {
        let Some(quota) = self.plan.member(m).quota_bytes else { return false };
        let node = self.machines[m].process.as_ref().map(|process| &process.node);
        node.is_some_and(|node| !node.is_replaying() && node.state().kv.bytes() >= quota)
    }

    /// Checks the response to a put that the member may have had to refuse.
    pub(super) fn check_limits(&mut self, m: usize, op: usize, result: &Result<Response, Status>) {
        let Request::Put(put) = &self.history.ops[op].request else { return };
        let bytes = put.key.len() + put.value.len();
        let had_space = !self.beyond_quota.0.remove(&(op as u64));
        if result.is_ok() && (!had_space || bytes > REQUEST_BYTES_MAX) {
            // Text only: both are wrong.
            let why = if had_space { "which is too large" } else { "although it has no space" };
            self.fail("refusal", format!("m{m} accepts a put of {bytes} bytes, {why}"));
        }
    }
}
