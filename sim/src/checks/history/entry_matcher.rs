//! Assigns an entry of the log to each write that has a response, and no entry to two writes.

use holdfast_core::request::{AuthRequest, Request};
use holdfast_core::status::Status;

use super::AppliedLog;
use super::matching::matches_request;
use crate::checks::Violation;
use crate::describe;
use crate::history::{History, RecordedResponse};

/// The responses of one run of a member, and the entries (`own_entries`, by index) that this run proposed.
pub struct EntryMatcher<'a> {
    pub history: &'a History,
    pub applied_log: &'a AppliedLog,
    pub own_entries: &'a [usize],
}

impl EntryMatcher<'_> {
    fn response(&self, o: usize) -> &RecordedResponse {
        self.history.ops[o]
            .response
            .as_ref()
            .expect("a request whose result the log determines has a response")
    }

    fn is_in_time(&self, o: usize, position: usize) -> bool {
        (self.own_entries[position] as u64) < self.response(o).applied
    }

    fn may_come_from(&self, o: usize, position: usize) -> bool {
        let op = &self.history.ops[o];
        let entry = &self.history.log[self.own_entries[position]];
        let arrived = op.arrived.expect("a request with a response had arrived");
        entry.seen.seq >= arrived.seq && matches_request(self.history, self.applied_log, op, entry)
    }

    /// Whether the member applied the entry before it responded, and the response is the one that the model predicts.
    fn explains_response(&self, o: usize, position: usize) -> bool {
        let request = &self.history.ops[o].request;
        let result = &self.response(o).result;
        let expected = self.applied_log.expected[self.own_entries[position]].as_ref();
        // If users change during a login, its entry is refused, but the member proposes it again before it responds.
        let is_login = matches!(request, Request::Auth(AuthRequest::Authenticate { .. }));
        let is_proposed_again = is_login && *result == Err(Status::AuthOldRevision);
        self.is_in_time(o, position)
            && self.may_come_from(o, position)
            && !is_proposed_again
            && expected.is_some_and(|expected| expected.agrees(request, result))
    }

    /// The first fitting entry from a position on, for requests whose order is that of their entries.
    pub fn first(&self, o: usize, from: usize) -> Option<usize> {
        (from..self.own_entries.len()).find(|position| self.explains_response(o, *position))
    }

    /// A fitting entry, for requests and entries without a common order. If other requests own all fitting entries,
    /// they are moved to different entries that fit them too.
    pub fn any(&self, o: usize, owners: &mut [Option<usize>]) -> Option<usize> {
        // An entry without a user may be from any client, so entries that name this client are tried first.
        let has_no_user = |position: usize| self.history.log[self.own_entries[position]].by.user.is_empty();
        let free = (0..self.own_entries.len())
            .filter(|position| owners[*position].is_none() && self.explains_response(o, *position))
            .min_by_key(|position| (has_no_user(*position), *position));
        let may_own = |o, position| self.explains_response(o, position);
        free.or_else(|| free_position(o, owners, &mut vec![false; owners.len()], &may_own))
    }

    pub fn not_found(&self, o: usize, from: usize, owners: &[Option<usize>]) -> Violation {
        let op = &self.history.ops[o];
        let response = self.response(o);
        let closest = (from..self.own_entries.len())
            .find(|position| owners[*position].is_none() && self.may_come_from(o, *position));
        let request = describe::request(&op.request);
        let result = describe::response(&response.result);
        let what = match closest {
            Some(position) if !self.is_in_time(o, position) => {
                let entry = self.own_entries[position] + 1;
                format!("m{} answers {request} before it has applied entry {entry}", op.member)
            }
            Some(position) => format!(
                "the response to {:?} is {:?}, but entry {} predicts {:?}",
                op.request,
                response.result,
                self.own_entries[position] + 1,
                self.applied_log.expected[self.own_entries[position]]
                    .as_ref()
                    .map(|expected| &expected.result)
            ),
            None => format!("m{} answers {request}: {result}, but the request is not in the log", op.member),
        };
        Violation { check: "write", rule: "acknowledged-write-in-log", what, at: response.at }
    }
}

/// Searches for an augmenting path, as in any bipartite matching. The entry that it returns is free afterwards.
pub fn free_position(
    o: usize,
    owners: &mut [Option<usize>],
    visited: &mut [bool],
    may_own: &impl Fn(usize, usize) -> bool,
) -> Option<usize> {
    for position in 0..owners.len() {
        if visited[position] || !may_own(o, position) {
            continue;
        }
        visited[position] = true;
        let Some(owner) = owners[position] else { return Some(position) };
        if let Some(other) = free_position(owner, owners, visited, may_own) {
            owners[other] = Some(owner);
            owners[position] = None;
            return Some(position);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two equal compactions got the same refusal. The first fits both entries, the second only one, which the first
    /// owns.
    #[test]
    fn request_is_moved_from_an_entry_that_another_request_needs() {
        let may_own = |o: usize, position: usize| o == 1 || position == 1;
        let mut owners = vec![None, Some(1)];
        assert_eq!(free_position(2, &mut owners, &mut [false; 2], &may_own), Some(1));
        assert_eq!(owners, [Some(1), None]);
        owners[1] = Some(2);
        assert_eq!(free_position(3, &mut owners, &mut [false; 2], &may_own), None);
    }
}
