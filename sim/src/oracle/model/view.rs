//! The model after a prefix of the log.

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{Header, RangeRequest, Request, Response, TxnRequest};

use super::{Alarms, LeasePeriod, Model, PrefixState, keys_of_lease, with_header};
use crate::oracle::auth::{Accounts, EntryUser};
use crate::oracle::expect::Expected;
use crate::oracle::members::MemberTable;
use crate::oracle::{range, txn};

/// The database at one position.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub(super) model: &'a Model,
    pub position: usize,
    pub(super) state: PrefixState,
}

impl View<'_> {
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    pub fn compact_revision(&self) -> i64 {
        self.state.compact
    }

    /// Whether some compaction so far was at exactly this revision.
    pub fn was_compacted_at(&self, revision: i64) -> bool {
        let states = &self.model.states[..=self.position];
        let first = states.partition_point(|state| state.compact < revision);
        states.get(first).is_some_and(|state| state.compact == revision)
    }

    /// If a restore or a forced start has skipped this revision: the first later one that it has not.
    pub fn end_of_skip(&self, revision: i64) -> Option<i64> {
        self.model.store.end_of_skip(revision, self.state.revision)
    }

    pub fn header(&self) -> Header {
        Header { revision: self.state.revision, raft_term: self.state.term }
    }

    /// The membership at this position.
    pub fn member_table(&self) -> &MemberTable {
        let tables = &self.model.member_tables;
        let end = tables.partition_point(|(from, _)| *from <= self.position);
        &tables[end - 1].1
    }

    /// The alarms at this position.
    pub fn alarms(&self) -> &Alarms {
        let alarms = &self.model.alarms;
        let end = alarms.partition_point(|(from, _)| *from <= self.position);
        &alarms[end - 1].1
    }

    /// Users and roles at this position.
    pub fn accounts(&self) -> &Accounts {
        self.model.accounts_at(self.position)
    }

    /// The status that refuses a user's request for lack of permissions; `None`: it is allowed.
    pub fn refusal(&self, by: &EntryUser, request: &Request) -> Option<Status> {
        let accounts = self.accounts();
        let keys_of = |id: LeaseId| self.keys_of_lease(id);
        let refused = accounts.refusal(by, request, &keys_of);
        let leases = match request {
            // The response contains all leases, so the user must be allowed to read the keys of all of them.
            Request::LeaseLeases if accounts.is_enabled && refused.is_none() => self.leases(),
            _ => Vec::new(),
        };
        refused.or_else(|| {
            let of_lease = |id| accounts.refusal(by, &Request::LeaseTimeToLive { id, keys: true }, &keys_of);
            leases.into_iter().find_map(of_lease)
        })
    }

    /// TTL of a lease; `None` if there is no such lease.
    pub fn lease(&self, id: LeaseId) -> Option<i64> {
        self.lease_period(id).map(|period| period.ttl)
    }

    /// The position at which the existing lease with this id was granted.
    pub fn lease_granted_at(&self, id: LeaseId) -> Option<usize> {
        self.lease_period(id).map(|period| period.from)
    }

    fn lease_period(&self, id: LeaseId) -> Option<&LeasePeriod> {
        let periods = self.model.leases.get(&id)?;
        periods.iter().find(|period| period.from <= self.position && self.position < period.until)
    }

    pub fn leases(&self) -> Vec<LeaseId> {
        self.model.leases.keys().copied().filter(|id| self.lease(*id).is_some()).collect()
    }

    /// Keys that are attached to a lease, ascending.
    pub fn keys_of_lease(&self, id: LeaseId) -> Vec<bytes::Bytes> {
        match self.lease(id) {
            Some(_) => keys_of_lease(&self.model.store, self.state.revision, id),
            None => Vec::new(),
        }
    }

    pub(super) fn with_context<T>(&self, call: impl FnOnce(&txn::TxnContext) -> T) -> T {
        let has_lease = |id: LeaseId| self.lease(id).is_some();
        call(&txn::TxnContext {
            store: &self.model.store,
            compact: self.state.compact,
            has_lease: &has_lease,
            revision: self.state.revision,
        })
    }

    /// The expected response to a range request.
    pub fn range(&self, request: &RangeRequest) -> Expected {
        if let Err(status) = self.with_context(|context| txn::check_revision(context, request.revision)) {
            return Expected::refusal(status);
        }
        let at = if request.revision > 0 { request.revision } else { self.state.revision };
        let (response, pool) = range::evaluate(&self.model.store, request, at);
        let result = Ok(Response::Range(range::with_header(response, self.header())));
        Expected { result, pools: vec![pool] }
    }

    /// The expected response to a read-only transaction.
    pub fn read_txn(&self, request: &TxnRequest) -> Expected {
        let store = &self.model.store;
        let path = txn::Path::choose(store, self.state.revision, request);
        let checked = self.with_context(|context| txn::precheck(store, context, &path, &mut Vec::new()));
        if let Err(status) = checked {
            return Expected::refusal(status);
        }
        let mut pools = Vec::new();
        let response = txn::execute_reads(store, &path, self.state.revision, &mut pools);
        with_header(Expected { result: Ok(Response::Txn(response)), pools }, self.header())
    }
}
