//! The model of the whole database. It applies the log entry by entry, and every earlier state stays readable.

mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use holdfast_core::Status;
use holdfast_core::base::{KeyRange, LeaseId, MemberId, Revision};
use holdfast_core::internal::command::LeaseCheckpoint;
use holdfast_core::internal::lineage::revision_after_skip;
use holdfast_core::request::{
    Alarm, AuthRequest, AuthResponse, CompactRequest, Header, LeaseGrantRequest, Member, Request, RequestOp,
    Response, Secret, TxnRequest,
};

use super::auth::{Accounts, EntryUser};
use super::expect::Expected;
use super::members::{Change, MemberTable};
use super::store::Store;
use super::txn;
pub use view::View;

/// One log entry, as the model applies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModelCommand {
    /// An entry that clients cannot see, such as the first entry of a term.
    Nothing,
    /// A membership change.
    Member(Change),
    /// A member publishes its name and its client URLs.
    Publish {
        member: MemberId,
        name: String,
        client_urls: Vec<String>,
    },
    /// A write of a client. A lease grant contains the final id and the effective TTL. A change of users contains the
    /// password itself, not its hash.
    Request(Request),
    /// A login whose password was correct at the auth revision of the entry.
    Login {
        user: String,
        token_prefix: Secret,
    },
    /// The lease that entry `granted` created has expired by the clock of the leader of `term`. This has no effect in
    /// an entry of another term, or if the lease does not exist any more.
    Expire {
        id: LeaseId,
        granted: u64,
        term: u64,
    },
    /// The remaining TTLs of leases by the clock of the leader of `term`. Clients cannot see them.
    Checkpoint {
        term: u64,
        items: Vec<LeaseCheckpoint>,
    },
    /// An automatic compaction by the leader.
    AutoCompaction {
        revision: i64,
    },
    /// A member raises the NOSPACE alarm.
    NoSpace(MemberId),
    /// A new cluster with these members is restored from a backup, which has everything except for tokens.
    /// Earlier releases skip no revisions.
    Restore {
        members: Vec<Member>,
        skips_revisions: bool,
    },
    ForcedStart,
    /// A leader begins with this time on its clock.
    Election {
        unix_ms: i64,
    },
}

/// The state after a prefix of the log, except for what the store records.
#[derive(Clone, Copy, Debug)]
struct PrefixState {
    revision: i64,
    compact: i64,
    term: u64,
    awaits_skip: bool,
}

/// A lease, from the entry that granted it to the entry that ended it.
#[derive(Clone, Copy, Debug)]
struct LeasePeriod {
    from: usize,
    until: usize,
    ttl: i64,
}

/// A token, from the entry that created it to the entry that made it invalid.
#[derive(Clone, Debug)]
pub struct TokenPeriod {
    token: Secret,
    pub user: String,
    pub from: usize,
    pub until: usize,
}

/// The database after each prefix of the log. A *position* is the number of applied entries.
#[derive(Clone, Debug)]
pub struct Model {
    pub store: Store,
    states: Vec<PrefixState>,
    leases: BTreeMap<LeaseId, Vec<LeasePeriod>>,
    /// Users and roles, after each position at which they changed.
    accounts: Vec<(usize, Accounts)>,
    tokens: Vec<TokenPeriod>,
    /// The membership, after each position at which it changed.
    member_tables: Vec<(usize, MemberTable)>,
    /// The alarms, after each position at which they changed.
    alarms: Vec<(usize, Alarms)>,
    /// Whether etcd has logged the next entry, whose rules for users differ.
    pub follows_etcd: bool,
}

/// Raised alarms, with the member that each belongs to.
pub type Alarms = BTreeSet<(MemberId, Alarm)>;

impl Default for Model {
    fn default() -> Model {
        let start = PrefixState { revision: 1, compact: -1, term: 0, awaits_skip: false };
        Model {
            store: Store::default(),
            states: vec![start],
            leases: BTreeMap::new(),
            accounts: vec![(0, Accounts::default())],
            tokens: Vec::new(),
            member_tables: vec![(0, MemberTable::default())],
            alarms: vec![(0, Alarms::default())],
            follows_etcd: false,
        }
    }
}

impl Model {
    /// Number of applied entries.
    pub fn position(&self) -> usize {
        self.states.len() - 1
    }

    /// Applies the next entry, which belongs to no user. Returns the expected response.
    pub fn apply(&mut self, term: u64, command: &ModelCommand) -> Option<Expected> {
        self.apply_by(term, &EntryUser::default(), command)
    }

    /// Applies the next entry. Returns the response that its client must receive; `None` for entries without a client.
    pub fn apply_by(&mut self, term: u64, by: &EntryUser, command: &ModelCommand) -> Option<Expected> {
        let mut state = *self.states.last().expect("there is a state for the empty prefix");
        state.term = term;
        let position = self.states.len();
        let expected = match command {
            ModelCommand::Nothing | ModelCommand::Checkpoint { .. } => None,
            ModelCommand::Member(change) => Some(self.change_members(by, change, position, term)),
            ModelCommand::Publish { member, name, client_urls } => {
                let mut member_table = self.at(position - 1).member_table().clone();
                member_table.publish(*member, name, client_urls);
                self.member_tables.push((position, member_table));
                None
            }
            ModelCommand::NoSpace(member) => {
                let mut alarms = self.at(position - 1).alarms().clone();
                alarms.insert((*member, Alarm::NoSpace));
                self.alarms.push((position, alarms));
                None
            }
            ModelCommand::ForcedStart => {
                state.awaits_skip = true;
                None
            }
            ModelCommand::Election { unix_ms } => {
                if std::mem::take(&mut state.awaits_skip) {
                    // The cluster may choose any revision here. The small worlds judge whether it is high enough.
                    self.store.skip_to(revision_after_skip(Revision(self.store.revision()), *unix_ms).0);
                }
                None
            }
            ModelCommand::Restore { members, skips_revisions } => {
                state.awaits_skip = *skips_revisions;
                self.member_tables.push((position, MemberTable::of(members)));
                self.tokens.iter_mut().for_each(|period| period.until = period.until.min(position));
                None
            }
            ModelCommand::Expire { id, granted, term: of } => {
                let found = self.at(position - 1).lease_granted_at(*id);
                if *of == term && found == Some(*granted as usize) {
                    self.revoke(*id, position);
                }
                None
            }
            ModelCommand::AutoCompaction { revision } => {
                let compact = CompactRequest { revision: *revision, physical: false };
                self.apply_request(by, &Request::Compact(compact), position, &mut state);
                None
            }
            ModelCommand::Request(request) => Some(self.apply_request(by, request, position, &mut state)),
            ModelCommand::Login { user, token_prefix } => Some(self.login(by, user, token_prefix, position)),
        };
        self.store.finish();
        state.revision = self.store.revision();
        self.states.push(state);
        let header = Header { revision: state.revision, raft_term: term };
        expected.map(|expected| with_header(expected, header))
    }

    fn change_members(&mut self, by: &EntryUser, change: &Change, position: usize, term: u64) -> Expected {
        if let Some(status) = self.accounts_at(position - 1).member_refusal(by) {
            return Expected::refusal(status);
        }
        let mut member_table = self.at(position - 1).member_table().clone();
        match member_table.change(change) {
            Err(status) => Expected::refusal(status),
            Ok(()) => {
                let response = member_table.response(change, term);
                self.member_tables.push((position, member_table));
                Expected::response(response)
            }
        }
    }

    fn apply_request(
        &mut self,
        by: &EntryUser,
        request: &Request,
        position: usize,
        state: &mut PrefixState,
    ) -> Expected {
        let is_full = self.at(position - 1).alarms().iter().any(|(_, alarm)| *alarm == Alarm::NoSpace);
        if is_full && needs_space(request) {
            return Expected::refusal(Status::NoSpace);
        }
        if let Some(status) = self.entry_refusal(by, request) {
            return Expected::refusal(status);
        }
        let header = Header::default();
        let result = match request {
            Request::Put(put) => {
                let checked = {
                    let view = self.at(position - 1);
                    view.with_context(|context| txn::check_put(&self.store, context, put, &[]))
                };
                checked.map(|()| Response::Put(txn::put(&mut self.store, put)))
            }
            Request::DeleteRange(delete) => Ok(Response::DeleteRange(txn::delete(&mut self.store, delete))),
            Request::Txn(request) => return self.apply_txn(request, position),
            Request::Compact(CompactRequest { revision, .. }) => {
                if *revision <= state.compact {
                    Err(Status::Compacted)
                } else if *revision > state.revision {
                    Err(Status::FutureRev)
                } else {
                    state.compact = *revision;
                    Ok(Response::Compact { header })
                }
            }
            Request::LeaseGrant(LeaseGrantRequest { id, ttl }) => {
                let periods = self.leases.entry(*id).or_default();
                if periods.last().is_some_and(|period| period.until == usize::MAX) {
                    Err(Status::LeaseExist)
                } else {
                    periods.push(LeasePeriod { from: position, until: usize::MAX, ttl: *ttl });
                    Ok(Response::LeaseGrant { header, id: *id, ttl: *ttl })
                }
            }
            Request::LeaseRevoke { id } => {
                if self.revoke(*id, position) {
                    Ok(Response::LeaseRevoke { header })
                } else {
                    Err(Status::LeaseNotFound)
                }
            }
            Request::Auth(change) => self.change_accounts(change, position),
            Request::AlarmSet { activate: false, member, alarm } => {
                let mut alarms = self.at(position - 1).alarms().clone();
                let existed = alarms.remove(&(*member, *alarm));
                self.alarms.push((position, alarms));
                let removed = existed.then_some((*member, *alarm));
                Ok(Response::AlarmList { header, alarms: removed.into_iter().collect() })
            }
            other => unreachable!("{other:?} does not go through the log"),
        };
        Expected { result, pools: Vec::new() }
    }

    /// The status that refuses the next entry for lack of permissions. For some requests, etcd checks the user only
    /// before it proposes them.
    fn entry_refusal(&self, by: &EntryUser, request: &Request) -> Option<Status> {
        let view = self.now();
        match request {
            Request::Compact(_) | Request::AlarmSet { .. } | Request::LeaseGrant(_) if self.follows_etcd => {
                None
            }
            Request::LeaseRevoke { id } if self.follows_etcd => {
                view.accounts().revocation_refusal(by, *id, &|id| view.keys_of_lease(id))
            }
            _ => view.refusal(by, request),
        }
    }

    fn apply_txn(&mut self, request: &TxnRequest, position: usize) -> Expected {
        let path = txn::Path::choose(&self.store, self.store.revision(), request);
        let checked = {
            let view = self.at(position - 1);
            view.with_context(|context| txn::precheck(&self.store, context, &path, &mut Vec::new()))
        };
        if let Err(status) = checked {
            return Expected::refusal(status);
        }
        let mut pools = Vec::new();
        let response = txn::execute(&mut self.store, &path, &mut pools);
        Expected { result: Ok(Response::Txn(response)), pools }
    }

    fn change_accounts(&mut self, change: &AuthRequest, position: usize) -> Result<Response, Status> {
        let mut accounts = self.accounts_at(position).clone();
        accounts.change(change)?;
        let was_on = self.accounts_at(position).is_enabled;
        let is_void = |period: &TokenPeriod| match change {
            AuthRequest::UserDelete { name } | AuthRequest::UserChangePassword { name, .. } => {
                period.user == *name
            }
            AuthRequest::Disable => was_on,
            _ => false,
        };
        for period in self.tokens.iter_mut().filter(|period| period.until == usize::MAX) {
            if is_void(period) {
                period.until = position;
            }
        }
        self.accounts.push((position, accounts));
        Ok(Response::Auth { header: Header::default(), answer: AuthResponse::Done })
    }

    fn login(&mut self, by: &EntryUser, user: &str, token_prefix: &Secret, position: usize) -> Expected {
        if let Some(status) = self.accounts_at(position).token_refusal(user, by.auth_revision) {
            return Expected::refusal(status);
        }
        // A token of etcd names the entry before its own.
        let index = position - usize::from(self.follows_etcd);
        let token = Secret([&token_prefix.0[..], format!(".{index}").as_bytes()].concat().into());
        let period =
            TokenPeriod { token: token.clone(), user: user.to_owned(), from: position, until: usize::MAX };
        self.tokens.push(period);
        let response = AuthResponse::Token { token, auth_revision: self.accounts_at(position).revision };
        Expected::response(Response::Auth { header: Header::default(), answer: response })
    }

    /// Users and roles after `position` entries.
    pub fn accounts_at(&self, position: usize) -> &Accounts {
        let end = self.accounts.partition_point(|(from, _)| *from <= position);
        &self.accounts[end - 1].1
    }

    /// The period in which a token was valid; `None`: no login returned it.
    pub fn token(&self, token: &Secret) -> Option<&TokenPeriod> {
        self.tokens.iter().find(|period| period.token == *token)
    }

    /// Ends a lease and deletes its keys. False if there is no such lease.
    fn revoke(&mut self, id: LeaseId, position: usize) -> bool {
        let Some(period) = self.leases.get_mut(&id).and_then(|periods| periods.last_mut()) else {
            return false;
        };
        if period.until != usize::MAX {
            return false;
        }
        period.until = position;
        for key in keys_of_lease(&self.store, self.store.revision(), id) {
            self.store.delete(&KeyRange::single(key));
        }
        true
    }

    /// Undoes the last entry.
    pub fn remove_last(&mut self) {
        let position = self.position();
        assert!(position > 0, "there is an entry to undo");
        let removed = self.states.pop().expect("there is a state for each entry");
        if self.store.revision() > self.states[position - 1].revision {
            self.store.remove_last();
        }
        assert!(self.store.revision() >= removed.revision - 1, "an entry makes one revision");
        self.accounts.retain(|(from, _)| *from < position);
        self.tokens.retain(|period| period.from < position);
        for period in self.tokens.iter_mut().filter(|period| period.until == position) {
            period.until = usize::MAX;
        }
        self.member_tables.pop_if(|(from, _)| *from == position);
        self.alarms.pop_if(|(from, _)| *from == position);
        for periods in self.leases.values_mut() {
            if periods.last().is_some_and(|period| period.from == position) {
                periods.pop();
            } else if let Some(period) = periods.last_mut().filter(|period| period.until == position) {
                period.until = usize::MAX;
            }
        }
    }

    /// The database after all applied entries.
    pub fn now(&self) -> View<'_> {
        self.at(self.position())
    }

    /// The database after `position` entries.
    pub fn at(&self, position: usize) -> View<'_> {
        View { model: self, position, state: self.states[position] }
    }

    /// The positions of the grants of all leases with this id that existed at some position of a span.
    pub fn grants_within(&self, id: LeaseId, span: RangeInclusive<usize>) -> impl Iterator<Item = usize> {
        let periods = self.leases.get(&id).map_or(&[][..], |periods| &periods[..]);
        let existed = move |period: &&LeasePeriod| period.from <= *span.end() && *span.start() < period.until;
        periods.iter().filter(existed).map(|period| period.from)
    }

    /// Leases that ended, with the positions at which they were granted and ended, and their TTL.
    pub fn ended_leases(&self) -> impl Iterator<Item = (LeaseId, usize, usize, i64)> {
        let periods = self.leases.iter().flat_map(|(id, periods)| periods.iter().map(|period| (*id, period)));
        let ended = periods.filter(|(_, period)| period.until != usize::MAX);
        ended.map(|(id, period)| (id, period.from, period.until, period.ttl))
    }

    /// The memberships at the positions of a span, oldest first.
    pub fn member_tables_within(&self, span: RangeInclusive<usize>) -> impl Iterator<Item = &MemberTable> {
        let first = self.member_tables.partition_point(|(from, _)| from <= span.start()) - 1;
        let end = self.member_tables.partition_point(|(from, _)| from <= span.end());
        self.member_tables[first..end].iter().map(|(_, member_table)| member_table)
    }

    /// Whether a key that is older than a revision exists at it.
    pub fn has_keys_at(&self, revision: i64) -> bool {
        // etcd overlooks a key that the revision deletes and creates again.
        self.store.live(&KeyRange::all(), revision).any(|kv| kv.create_revision < revision)
    }

    /// First and last position at which the store had this revision; `None` if it never did.
    pub fn positions_of(&self, revision: i64) -> Option<(usize, usize)> {
        let first = self.states.partition_point(|state| state.revision < revision);
        let end = self.states.partition_point(|state| state.revision <= revision);
        (first < end).then(|| (first, end - 1))
    }
}

/// Whether every operation in both branches of a transaction is a range, so that it can change nothing.
pub fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| matches!(op, RequestOp::Range(_)))
}

fn keys_of_lease(store: &Store, revision: i64, id: LeaseId) -> Vec<bytes::Bytes> {
    let all = KeyRange::all();
    let keys = store.live(&all, revision).filter(|kv| kv.lease == id);
    keys.map(|kv| bytes::Bytes::copy_from_slice(&kv.key)).collect()
}

/// Whether the NOSPACE alarm refuses a request: puts, lease grants, and transactions with a put in either branch.
pub fn needs_space(request: &Request) -> bool {
    fn puts(ops: &[RequestOp]) -> bool {
        ops.iter().any(|op| match op {
            RequestOp::Put(_) => true,
            RequestOp::Txn(child) => puts(&child.success) || puts(&child.failure),
            _ => false,
        })
    }
    match request {
        Request::Put(_) | Request::LeaseGrant(_) => true,
        Request::Txn(txn) => puts(&txn.success) || puts(&txn.failure),
        _ => false,
    }
}

/// Sets the response's own header, which contains the state after the entry. Headers inside a transaction stay.
fn with_header(mut expected: Expected, after: Header) -> Expected {
    if let Ok(response) = &mut expected.result {
        match response {
            Response::Put(put) => put.header = after,
            Response::DeleteRange(delete) => delete.header = after,
            Response::Txn(txn) => txn.header = after,
            Response::Compact { header }
            | Response::LeaseGrant { header, .. }
            | Response::LeaseRevoke { header }
            | Response::AlarmList { header, .. }
            | Response::Auth { header, .. } => *header = after,
            // Responses to membership changes contain no revision.
            Response::MemberAdd { .. }
            | Response::MemberRemove { .. }
            | Response::MemberUpdate { .. }
            | Response::MemberPromote { .. } => {}
            other => unreachable!("{other:?} is not a response to a write"),
        }
    }
    expected
}
