//! What the clients of one run observed, and whether one sequence of revisions explains all of it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::Status;
use holdfast_core::request::{Request, Response};

use super::trace;
use holdfast_sim::blackbox::history::{self as blackbox, ClientHistory, StreamMessage};
use holdfast_sim::exceptions::Excuses;
use holdfast_sim::rng::mix;

/// A key as a client read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedKey {
    pub value: String,
    pub create: i64,
    pub modified: i64,
    pub version: i64,
    pub lease: i64,
}

/// Live keys at one revision.
pub type Keys = BTreeMap<String, ObservedKey>;

/// A request, as far as `History::check` needs it.
#[derive(Clone, Debug)]
pub enum ClientRequest {
    /// Puts (with values that no other write has) and deletes of one revision. `has_compare`: applied only if a compare
    /// succeeded.
    Write { sets: BTreeMap<String, Option<String>>, has_compare: bool },
    /// Live keys of `from..to`.
    Read { from: String, to: String, serializable: bool },
    /// Live keys at a past revision.
    ReadAt { revision: i64 },
    /// A grant or a keep-alive: the full TTL of a lease begins again.
    Renew { is_grant: bool },
    /// Ends a lease and deletes its keys.
    Revoke { lease: i64 },
    /// A request of a scenario. Only the black-box checker checks it.
    Scripted,
}

/// The content of a successful response.
#[derive(Clone, Debug)]
pub enum CallOutcome {
    /// `applied`: the write changed something, at `ClientResponse::revision`.
    Written {
        applied: bool,
    },
    Read(Keys),
    /// Lease and its TTL; 0 if the lease does not exist.
    Renewed {
        lease: i64,
        ttl_s: i64,
    },
    Revoked,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub client: u64,
    pub began_ns: u64,
    pub request: ClientRequest,
    pub response: Option<ClientResponse>,
}

#[derive(Clone, Debug)]
pub struct ClientResponse {
    pub at_ns: u64,
    /// Revision in the response header.
    pub revision: i64,
    pub outcome: CallOutcome,
}

/// All calls and watch streams of the clients of one run.
#[derive(Clone, Debug)]
pub struct History {
    pub bounds: blackbox::ClientBounds,
    pub calls: Vec<Call>,
    /// Number of calls that ended without a response, by the text of their status.
    pub unanswered: BTreeMap<String, u64>,
    /// The calls in `calls`, as the black-box checker reads them.
    pub seen: Vec<blackbox::Call>,
    pub streams: Vec<blackbox::Stream>,
    pub marks: Marks,
    pub excuses: Excuses,
    /// Raft terms in response headers.
    pub leader_terms: BTreeSet<u64>,
    hash: u64,
}

/// How often each event that a run should cover happened.
pub type Marks = BTreeMap<&'static str, u64>;

impl Default for History {
    /// For clocks without drift, and etcd's default limits.
    fn default() -> History {
        // 1.5 election timeouts, rounded up to seconds, and `--max-txn-ops`.
        let bounds = blackbox::ClientBounds { drift: 0.0, ttl_min_s: 2, txn_ops_max: 128, has_quota: true };
        History {
            bounds,
            calls: Vec::new(),
            unanswered: BTreeMap::new(),
            seen: Vec::new(),
            streams: Vec::new(),
            marks: Marks::new(),
            excuses: Excuses::default(),
            leader_terms: BTreeSet::new(),
            hash: 0,
        }
    }
}

/// More than the number of processes that all members of a run start.
const RUNS_MAX: usize = 1 << 20;

/// Clients only have clocks, so events at the same instant count as concurrent.
fn time(at_ns: u64) -> blackbox::Time {
    blackbox::Time { order: at_ns, at_ns }
}

/// A call in progress.
#[derive(Clone, Copy, Debug)]
pub struct CallId(usize);

#[derive(Clone, Copy, Debug)]
pub struct StreamId(usize);

impl History {
    pub fn begin(&mut self, client: u64, now_ns: u64, summary: ClientRequest, request: Request) -> CallId {
        self.add_to_hash(&format!("{now_ns} {client} requests {summary:?}"));
        self.calls.push(Call { client, began_ns: now_ns, request: summary, response: None });
        let run = self.calls.len() + RUNS_MAX;
        let (client, call) = (client as u32, time(now_ns));
        self.seen.push(blackbox::Call { client, run, request, call, response: None });
        CallId(self.calls.len() - 1)
    }

    pub fn succeeded(&mut self, call: CallId, now_ns: u64, revision: i64, outcome: CallOutcome) {
        self.add_to_hash(&format!("{now_ns} {} receives {revision} {outcome:?}", call.0));
        self.calls[call.0].response = Some(ClientResponse { at_ns: now_ns, revision, outcome });
    }

    /// The call that began as the `number`th.
    pub fn call(&self, number: usize) -> CallId {
        assert!(number < self.calls.len());
        CallId(number)
    }

    /// Records the response for the black-box checker. `run`: the process run that must have sent it, if that is known.
    pub fn record_response(&mut self, call: CallId, now_ns: u64, response: Response, run: Option<usize>) {
        let seen = &mut self.seen[call.0];
        seen.response = Some(blackbox::ObservedResponse { at: time(now_ns), result: Ok(response) });
        seen.run = run.unwrap_or(seen.run);
    }

    /// Records the result of a scenario's request.
    pub fn finished(&mut self, call: CallId, now_ns: u64, result: Result<Response, Status>) {
        self.add_to_hash(&format!("{now_ns} {} receives {result:?}", call.0));
        self.seen[call.0].response = Some(blackbox::ObservedResponse { at: time(now_ns), result });
    }

    /// Number of calls with a successful response.
    pub fn response_count(&self) -> u64 {
        let succeeded = |call: &&blackbox::Call| call.response.as_ref().is_some_and(|a| a.result.is_ok());
        self.seen.iter().filter(succeeded).count() as u64
    }

    pub fn failed(&mut self, call: CallId, now_ns: u64, why: &str) {
        self.add_to_hash(&format!("{now_ns} {} fails: {why}", call.0));
        *self.unanswered.entry(why.to_owned()).or_default() += 1;
    }

    pub fn mark(&mut self, what: &'static str) {
        *self.marks.entry(what).or_default() += 1;
    }

    /// Opens a watch stream. `run`: the process run that serves it, if that is known.
    pub fn open_stream(&mut self, run: Option<usize>) -> StreamId {
        let run = run.unwrap_or(2 * RUNS_MAX + self.streams.len());
        self.streams.push(blackbox::Stream { run, messages: Vec::new(), stays_open: false });
        StreamId(self.streams.len() - 1)
    }

    /// Records a message on a stream.
    pub fn record_message(&mut self, stream: StreamId, now_ns: u64, message: StreamMessage) {
        self.add_to_hash(&format!("{now_ns} stream {} {message:?}", stream.0));
        self.streams[stream.0].messages.push((time(now_ns), message));
    }

    /// Records that an unknown process run serves the stream, not the one given to `open_stream`.
    pub fn forget_run(&mut self, stream: StreamId) {
        self.streams[stream.0].run = 2 * RUNS_MAX + stream.0;
    }

    /// Records that the stream stayed open until the end of the run.
    pub fn stays_open(&mut self, stream: StreamId) {
        self.streams[stream.0].stays_open = true;
    }

    /// Number of writes that took effect although their client received no response.
    pub fn applied_without_response(&self, revisions: &[Keys]) -> u64 {
        let values: BTreeSet<&str> =
            revisions.iter().flat_map(Keys::values).map(|s| s.value.as_str()).collect();
        let is_applied = |call: &&Call| match &call.request {
            ClientRequest::Write { sets, .. } => {
                call.response.is_none()
                    && sets.values().flatten().any(|value| values.contains(value.as_str()))
            }
            _ => false,
        };
        self.calls.iter().filter(is_applied).count() as u64
    }

    /// Adds a text to the hash.
    pub fn add_to_hash(&mut self, text: &str) {
        trace::add_line(|| text.to_owned());
        self.hash = mix(self.hash, text.as_bytes());
    }

    /// Equal for two runs in which clients observed the same at the same times.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn acknowledged(&self) -> u64 {
        self.calls.iter().filter(|call| call.response.is_some()).count() as u64
    }

    /// What the clients observed, for the black-box checker.
    pub fn blackbox(&self) -> ClientHistory {
        ClientHistory { bounds: self.bounds, calls: self.seen.clone(), streams: self.streams.clone() }
    }

    /// Checks every response against `revisions`, the live keys at each revision from 1 on, read at the end of the run.
    /// Errors: the first response that does not fit.
    pub fn check(&self, revisions: &[Keys]) -> Result<(), String> {
        self.check_time()?;
        let writes = self.writes_by_revision(revisions)?;
        self.check_revisions(revisions, &writes)?;
        self.check_reads(revisions)?;
        self.check_leases(revisions)
    }

    /// Checks that revisions never go back: a response is at least as new as every response received before its call
    /// began.
    fn check_time(&self) -> Result<(), String> {
        let mut newest: Vec<(u64, i64)> =
            self.responses().map(|(_, response)| (response.at_ns, response.revision)).collect();
        newest.sort_unstable();
        for i in 1..newest.len() {
            newest[i].1 = newest[i].1.max(newest[i - 1].1);
        }
        for (call, response) in self.responses() {
            // The header of a keep-alive has the member's own revision, which may be older than that of the leader that
            // renewed the lease.
            if let ClientRequest::Read { serializable: true, .. } | ClientRequest::Renew { is_grant: false } =
                call.request
            {
                continue;
            }
            let before = newest.partition_point(|(at_ns, _)| *at_ns < call.began_ns);
            let floor = before.checked_sub(1).map_or(0, |last| newest[last].1);
            if response.revision < floor {
                return Err(format!("revision {floor} was seen before this call: {call:?}"));
            }
        }
        Ok(())
    }

    /// The call that made each revision, by the acknowledged writes.
    /// Errors: two calls made the same revision, or the revision of an acknowledged write is missing.
    fn writes_by_revision(&self, revisions: &[Keys]) -> Result<BTreeMap<i64, usize>, String> {
        let mut writes = BTreeMap::new();
        for (index, call) in self.calls.iter().enumerate() {
            let Some(ClientResponse { revision, outcome: CallOutcome::Written { applied: true }, .. }) =
                call.response
            else {
                continue;
            };
            if let Some(other) = writes.insert(revision, index) {
                return Err(format!(
                    "two calls made revision {revision}: {call:?} and {:?}",
                    self.calls[other]
                ));
            }
            let Some(keys) = keys_at(revisions, revision) else {
                return Err(format!(
                    "acknowledged and lost, the last revision is {}: {call:?}",
                    revisions.len()
                ));
            };
            let ClientRequest::Write { sets, .. } = &call.request else { continue };
            for (key, value) in sets {
                let found = keys.get(key).map(|seen| (&seen.value, seen.modified));
                let is_correct = match value {
                    Some(value) => found == Some((value, revision)),
                    None => found.is_none(),
                };
                if !is_correct {
                    return Err(format!("acknowledged, but {key} is {found:?} at {revision}: {call:?}"));
                }
            }
        }
        Ok(writes)
    }

    /// Checks that each revision contains exactly the changes of one call, and that no call took effect twice.
    fn check_revisions(&self, revisions: &[Keys], writes: &BTreeMap<i64, usize>) -> Result<(), String> {
        let mut by_value: BTreeMap<&str, usize> = BTreeMap::new();
        for (index, call) in self.calls.iter().enumerate() {
            if let ClientRequest::Write { sets, .. } = &call.request {
                by_value.extend(sets.values().flatten().map(|value| (value.as_str(), index)));
            }
        }
        let mut applied = BTreeSet::new();
        for (before, revision) in revisions.windows(2).zip(2..) {
            let [before, after] = before else { unreachable!("windows of two") };
            let changed = |(key, seen): &(&String, &ObservedKey)| before.get(*key) != Some(*seen);
            let changed_keys: BTreeMap<&String, &ObservedKey> = after.iter().filter(changed).collect();
            let deleted: Vec<&String> = before.keys().filter(|key| !after.contains_key(*key)).collect();
            for (key, seen) in &changed_keys {
                check_version(key, seen, before.get(*key), revision)?;
            }
            let Some((key, seen)) = changed_keys.first_key_value() else {
                self.check_deletion(&deleted, revision, writes, before)?;
                continue;
            };
            let Some(&index) = by_value.get(seen.value.as_str()) else {
                return Err(format!("no client wrote {key} at {revision}: {seen:?}"));
            };
            let call = &self.calls[index];
            let ClientRequest::Write { sets, .. } = &call.request else {
                unreachable!("only writes have values")
            };
            let change_count = changed_keys.len() + deleted.len();
            let has_all_changes = sets.values().flatten().count() == changed_keys.len()
                && changed_keys.iter().all(|(key, seen)| sets.get(*key) == Some(&Some(seen.value.clone())))
                && deleted.iter().all(|key| sets.get(*key) == Some(&None));
            if !has_all_changes {
                return Err(format!("{change_count} changes at {revision} are not those of {call:?}"));
            }
            if !applied.insert(index) {
                return Err(format!("applied twice, the second time at {revision}: {call:?}"));
            }
            if call.response.as_ref().is_some_and(|response| response.revision != revision) {
                return Err(format!(
                    "the response has another revision than {revision}, at which the call took effect: {call:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks a revision that only deletes: it must be a delete of these keys, or the end of a lease.
    fn check_deletion(
        &self,
        deleted: &[&String],
        revision: i64,
        writes: &BTreeMap<i64, usize>,
        before: &Keys,
    ) -> Result<(), String> {
        if deleted.is_empty() {
            return Err(format!("nothing changed at {revision}"));
        }
        if writes.contains_key(&revision) {
            return Ok(());
        }
        let is_end_of_lease = deleted
            .iter()
            .all(|key| before[*key].lease != 0 && before[*key].lease == before[deleted[0]].lease);
        let is_unanswered_delete = |call: &&Call| match &call.request {
            ClientRequest::Write { sets, .. } => {
                call.response.is_none() && deleted.iter().all(|key| sets.get(*key) == Some(&None))
            }
            _ => false,
        };
        if is_end_of_lease || self.calls.iter().any(|call| is_unanswered_delete(&call)) {
            Ok(())
        } else {
            Err(format!("no client deleted {deleted:?} at {revision}"))
        }
    }

    fn check_reads(&self, revisions: &[Keys]) -> Result<(), String> {
        for call in &self.calls {
            let (ClientRequest::Read { from, to, .. }, Some(response)) = (&call.request, &call.response)
            else {
                continue;
            };
            let CallOutcome::Read(keys) = &response.outcome else { continue };
            let Some(expected) = keys_at(revisions, response.revision) else {
                return Err(format!("read at a revision that does not exist: {call:?}"));
            };
            let expected = expected.range(from.clone()..to.clone());
            if !keys.iter().eq(expected.clone()) {
                let expected: Keys = expected.map(|(key, seen)| (key.clone(), seen.clone())).collect();
                return Err(format!("expected {expected:?}: {call:?}"));
            }
        }
        Ok(())
    }

    /// Checks that no key is deleted before its lease ends, and that every key is deleted afterwards. All leases have
    /// ended by the end of the run.
    fn check_leases(&self, revisions: &[Keys]) -> Result<(), String> {
        let remaining: Vec<_> =
            revisions.last().into_iter().flatten().filter(|(_, seen)| seen.lease != 0).collect();
        if !remaining.is_empty() {
            return Err(format!("keys of expired leases remain: {remaining:?}"));
        }
        let mut revoked = BTreeSet::new();
        let mut alive_until_ns: BTreeMap<i64, u64> = BTreeMap::new();
        for call in &self.calls {
            if let ClientRequest::Revoke { lease } = call.request {
                revoked.insert(lease);
            }
            if let Some(ClientResponse { outcome: CallOutcome::Renewed { lease, ttl_s }, .. }) = call.response
                && let Ok(ttl_s @ 1..) = u64::try_from(ttl_s)
            {
                let duration_ns = (ttl_s * 1_000_000_000) as f64 * (1.0 - self.bounds.drift);
                let until_ns = call.began_ns + duration_ns as u64;
                let latest = alive_until_ns.entry(lease).or_default();
                *latest = until_ns.max(*latest);
            }
        }
        let mut seen_at: Vec<(i64, u64)> =
            self.responses().map(|(_, response)| (response.revision, response.at_ns)).collect();
        seen_at.sort_unstable();
        for i in (1..seen_at.len()).rev() {
            seen_at[i - 1].1 = seen_at[i - 1].1.min(seen_at[i].1);
        }
        for (before, revision) in revisions.windows(2).zip(2..) {
            let [before, after] = before else { unreachable!("windows of two") };
            let Some((_, first_ns)) = seen_at.get(seen_at.partition_point(|(at, _)| *at < revision)) else {
                continue;
            };
            for (key, seen) in
                before.iter().filter(|(key, seen)| seen.lease != 0 && !after.contains_key(*key))
            {
                let until_ns = alive_until_ns.get(&seen.lease).copied().unwrap_or(0);
                if *first_ns < until_ns && !revoked.contains(&seen.lease) {
                    return Err(format!(
                        "{key} was deleted by {first_ns} ns, but its lease lasts until {until_ns}: {seen:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    fn responses(&self) -> impl Iterator<Item = (&Call, &ClientResponse)> {
        self.calls.iter().filter_map(|call| Some((call, call.response.as_ref()?)))
    }
}

/// Checks that a changed key continues the versions of its previous record.
fn check_version(
    key: &str,
    seen: &ObservedKey,
    before: Option<&ObservedKey>,
    revision: i64,
) -> Result<(), String> {
    let (create, version) = before.map_or((revision, 1), |before| (before.create, before.version + 1));
    if (seen.create, seen.version, seen.modified) == (create, version, revision) {
        Ok(())
    } else {
        Err(format!("{key} at {revision} is {seen:?} after {before:?}"))
    }
}

/// Live keys at `revision`; `revisions` begins with revision 1.
fn keys_at(revisions: &[Keys], revision: i64) -> Option<&Keys> {
    revisions.get(usize::try_from(revision.checked_sub(1)?).ok()?)
}
