//! Authentication: tokens, logins, and the hashing of passwords.

use std::collections::BTreeMap;

use super::Turn;
use super::proposals::{ClientCommand, Proposer};
use crate::admit::{Admitted, needs_quorum};
use crate::auth::{Auth, AuthEvent, Tokens, token_index, token_prefix};
use crate::base::{Instant, LogIndex, StreamId, Term, WaiterId};
use crate::boundary::{Effect, Input, StreamOp, WatchCreate};
use crate::command::{Action, AuthChange};
use crate::holdings::Holdings;
use crate::peer::Caller;
use crate::permit;
use crate::read::{Read, ReadResult};
use crate::request::{AuthRequest, Credentials, RangeRequest, Request, Response, Secret, UserIdentity};
use crate::state::State;
use crate::status::Status;

/// Authentication data of one member. Not replicated.
pub(super) struct Authentication {
    pub tokens: Tokens,
    /// Logins in entries up to this one belong to an earlier run of the member, whose tokens are lost. The term
    /// counts first, because a later leader may overwrite the end of the log with new logins.
    tokens_from: (Term, LogIndex),
    /// Credentials of watch streams whose client has sent some.
    streams: BTreeMap<StreamId, Credentials>,
    /// The tokens of linearizable reads. The entries for which such a read waits may assign or revoke its token.
    read_tokens: BTreeMap<WaiterId, Secret>,
    jobs: BTreeMap<u64, Job>,
    next_job: u64,
}

/// A request that waits for a password to be hashed or checked, or for this member to catch up.
enum Job {
    Login(Login),
    Barrier(Barrier),
    Change { waiter: WaiterId, author: Proposer, change: AuthChange },
}

/// Why an input waits until this member has applied everything that was committed when the input arrived.
#[derive(Clone, Copy)]
pub(super) enum Barrier {
    /// The request of this client needs to know whether auth is on.
    CatchUp(WaiterId),
    /// A token is issued only after its entry is committed. If that entry is still missing after the barrier, the token
    /// is from another history, such as the one before a restore.
    TokenEntry,
}

struct Login {
    waiter: WaiterId,
    name: String,
    password: Secret,
    /// The auth revision at which the password was read. If users have changed since, it is checked again.
    checked_revision: u64,
}

impl Authentication {
    pub fn new(token_ttl_ns: u64, tokens_from: (Term, LogIndex)) -> Authentication {
        Authentication {
            tokens: Tokens::new(token_ttl_ns),
            tokens_from,
            streams: BTreeMap::new(),
            read_tokens: BTreeMap::new(),
            jobs: BTreeMap::new(),
            next_job: 0,
        }
    }

    /// Updates the tokens after an applied entry.
    pub fn on_event(&mut self, event: AuthEvent, entry: (Term, LogIndex), now: Instant) {
        match event {
            AuthEvent::None => {}
            AuthEvent::UserRevoked(user) => self.tokens.revoke(&user),
            AuthEvent::Disabled => self.tokens.clear(),
            AuthEvent::Login { user, token } if entry > self.tokens_from => {
                self.tokens.assign(token, user, now);
            }
            AuthEvent::Login { .. } => {}
        }
    }

    /// The state was replaced by a leader's. It is unknown which tokens were revoked by the skipped entries, so all are
    /// dropped.
    pub fn on_state_replaced(&mut self) {
        self.tokens.clear();
    }

    fn add_job(&mut self, job: Job) -> u64 {
        self.next_job += 1;
        self.jobs.insert(self.next_job, job);
        self.next_job
    }

    /// The user that credentials belong to; `None`: no credentials, or auth is off. While auth is off, tokens are
    /// ignored, even invalid ones. Errors: `InvalidAuthToken`.
    pub fn identify(
        &mut self,
        now: Instant,
        credentials: &Credentials,
        auth: &Auth,
    ) -> Result<Option<UserIdentity>, Status> {
        match credentials {
            _ if !auth.is_enabled() => Ok(None),
            Credentials::Token(token) => identity_of_token(self.tokens.user_of(token, now)),
            _ => Ok(named_identity(credentials)),
        }
    }

    /// Keeps the token of a linearizable read for `identify_read`.
    pub fn keep_token(&mut self, waiter: WaiterId, credentials: &Credentials) {
        if let Credentials::Token(token) = credentials {
            self.read_tokens.insert(waiter, token.clone());
        }
    }

    /// Drops the token of a read that has ended.
    pub fn drop_token(&mut self, waiter: WaiterId) {
        self.read_tokens.remove(&waiter);
    }

    /// The number of reads that have not passed `identify_read` yet.
    pub fn kept_token_count(&self) -> usize {
        self.read_tokens.len()
    }

    pub fn assert_invariants(&self) {
        self.tokens.assert_invariants();
    }

    /// Sets the user of a linearizable read, once the state contains everything that the read has to see.
    /// Errors: `InvalidAuthToken`.
    /// Source: etcd 3.7.4 server/etcdserver/v3_server.go (Range, doSerialize).
    pub fn identify_read(&mut self, now: Instant, read: &mut Read, auth: &Auth) -> Result<(), Status> {
        if let Caller::Local(waiter) = read.caller
            && let Some(token) = self.read_tokens.remove(&waiter)
        {
            // `auth disable` has revoked the token, and auth may be on again before the read is executed.
            read.identity = if auth.is_enabled() {
                identity_of_token(self.tokens.user_if_valid(&token, now))?
            } else {
                None
            };
        }
        Ok(())
    }

    /// Begins to catch up, if auth is off here and the token of a request names an entry that is not applied. Either
    /// this member has missed `auth enable`, or the token is from before a restore and its entry never comes. Returns
    /// the job of a barrier, after which the state shows which is true.
    pub fn catch_up(&mut self, input: &Input, state: &State) -> Option<u64> {
        let Input::Client { waiter, credentials: Credentials::Token(token), request, .. } = input else {
            return None;
        };
        let is_due =
            !state.auth.is_enabled() && missing_entry(token, state).is_some() && needs_quorum(request);
        is_due.then(|| self.add_barrier(Barrier::CatchUp(*waiter)))
    }

    /// Returns the job of a new barrier. Later barriers have higher numbers.
    pub fn add_barrier(&mut self, barrier: Barrier) -> u64 {
        self.add_job(Job::Barrier(barrier))
    }

    /// Ends `job` if it is a barrier.
    pub fn take_barrier(&mut self, job: u64) -> Option<Barrier> {
        let Some(&Job::Barrier(barrier)) = self.jobs.get(&job) else { return None };
        self.jobs.remove(&job);
        Some(barrier)
    }

    /// The user of a simple token, without renewing the token.
    pub fn user_of_token(&self, token: &Secret) -> Option<&str> {
        self.tokens.peek(token)
    }

    /// The entry that has to be applied before the credentials of an input can be checked, if it is not applied yet.
    pub fn needed_entry(&self, input: &Input, state: &State) -> Option<LogIndex> {
        let credentials = match input {
            // etcd's client sends its old token with a login, which does not need one.
            Input::Client { request: Request::Auth(AuthRequest::Authenticate { .. }), .. } => return None,
            Input::Client { credentials, .. } => credentials,
            Input::Stream { op: StreamOp::Create(_), stream } => self.streams.get(stream)?,
            _ => return None,
        };
        match credentials {
            Credentials::Token(token) if state.auth.is_enabled() => missing_entry(token, state),
            _ => None,
        }
    }

    pub fn open_stream(&mut self, stream: StreamId, credentials: Credentials) {
        self.streams.insert(stream, credentials);
    }

    pub fn close_stream(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// Checks that the user may read the whole range. This happens once: a watcher continues even if the permission is
    /// revoked later.
    /// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/watch.go (isWatchPermitted).
    pub fn check_watch(
        &mut self,
        now: Instant,
        stream: StreamId,
        create: &WatchCreate,
        auth: &Auth,
    ) -> Result<(), Status> {
        let credentials = self.streams.get(&stream).cloned().unwrap_or_default();
        let identity = self.identify(now, &credentials, auth)?;
        let key = if create.key.is_empty() {
            // The smallest possible key, as for the watcher itself.
            bytes::Bytes::from_static(&[0])
        } else {
            create.key.clone()
        };
        let range = RangeRequest { key, range_end: create.range_end.clone(), ..RangeRequest::default() };
        permit::check_range(auth, auth.principal(identity.as_ref()), &range)
    }

    /// Hashes the password that a change contains.
    pub fn hash_password(
        &mut self,
        turn: &mut Turn<'_>,
        waiter: WaiterId,
        author: Proposer,
        password: Secret,
        change: AuthChange,
    ) {
        let job = self.add_job(Job::Change { waiter, author, change });
        turn.effects.push(Effect::HashPassword { job, password });
    }

    /// Begins a login, which continues with `on_login_result` after a barrier. Returns the caller for that barrier.
    pub fn log_in(&mut self, waiter: WaiterId, name: String, password: Secret) -> Caller {
        let job = self.add_job(Job::Login(Login { waiter, name, password, checked_revision: 0 }));
        Caller::Login { job }
    }

    /// Returns the change with the hash, for the log.
    pub fn on_password_hashed(&mut self, job: u64, hash: Secret) -> (Caller, ClientCommand) {
        let Some(Job::Change { waiter, author, mut change }) = self.jobs.remove(&job) else {
            unreachable!("a password hash that was not requested")
        };
        match &mut change {
            AuthChange::UserAdd { password_hash, .. }
            | AuthChange::UserChangePassword { password_hash, .. } => {
                *password_hash = hash;
            }
            other => unreachable!("{other:?} has no password"),
        }
        let command = ClientCommand { action: Action::Auth(change), author, physical: false };
        (Caller::Local(waiter), command)
    }

    /// If the password is correct, returns the command that assigns a token.
    pub fn on_password_checked(
        &mut self,
        turn: &mut Turn<'_>,
        job: u64,
        is_correct: bool,
        entropy: u128,
    ) -> Option<(Caller, ClientCommand)> {
        let Some(Job::Login(login)) = self.jobs.get(&job) else {
            unreachable!("a password check that was not requested")
        };
        if !is_correct {
            self.end_login(turn, job, Err(Status::AuthFailed));
            return None;
        }
        let identity = UserIdentity { user: String::new(), auth_revision: Some(login.checked_revision) };
        let user = login.name.clone();
        let token_prefix = token_prefix(entropy);
        let action = Action::Authenticate { user, token_prefix };
        let author = Proposer { identity: Some(identity), address: None };
        let command = ClientCommand { action, author, physical: false };
        Some((Caller::Login { job }, command))
    }

    /// Continues a login after one of its steps. If users have changed since the password was read, it is checked
    /// again, since it may be another one.
    /// Source: etcd 3.7.4 server/etcdserver/v3_server.go (Authenticate).
    pub fn on_login_result(&mut self, turn: &mut Turn<'_>, job: u64, result: ReadResult, auth: &Auth) {
        match result {
            ReadResult::Reached | ReadResult::Done(Err(Status::AuthOldRevision)) => {
                self.check_password(turn, job, auth)
            }
            ReadResult::Done(result) => self.end_login(turn, job, result),
            ReadResult::Index(_) | ReadResult::NotLeader => {
                unreachable!("only other members receive these results")
            }
        }
    }

    fn check_password(&mut self, turn: &mut Turn<'_>, job: u64, auth: &Auth) {
        let Some(Job::Login(login)) = self.jobs.get_mut(&job) else {
            unreachable!("a login is kept until it has a result")
        };
        login.checked_revision = auth.revision();
        match auth.password_hash(&login.name) {
            Ok(hash) => {
                let password = login.password.clone();
                let hash = hash.clone();
                turn.effects.push(Effect::CheckPassword { job, password, hash });
            }
            Err(status) => self.end_login(turn, job, Err(status)),
        }
    }

    fn end_login(&mut self, turn: &mut Turn<'_>, job: u64, result: Result<Response, Status>) {
        let Some(Job::Login(Login { waiter, .. })) = self.jobs.remove(&job) else {
            unreachable!("a login is kept until it has a result")
        };
        turn.reply(Caller::Local(waiter), result);
    }

    /// On each tick: removes tokens that have not been used for their time to live.
    pub fn expire_tokens(&mut self, now: Instant) {
        self.tokens.expire(now);
    }

    pub fn add_holdings(&self, now: Instant, held: &mut Holdings) {
        let Authentication { tokens, streams, read_tokens, jobs, tokens_from: _, next_job: _ } = self;
        held.count("expired tokens", tokens.expired_count(now));
        held.count("credentials of streams", streams.len());
        held.count("tokens of reads", read_tokens.len());
        held.count("logins and passwords in progress", jobs.len());
    }
}

/// The entry that assigns a token, if it is not applied yet.
fn missing_entry(token: &Secret, state: &State) -> Option<LogIndex> {
    // A token of etcd names the entry before its own.
    let index = token_index(token)?.0.saturating_add(state.follows_etcd().into());
    Some(LogIndex(index)).filter(|index| *index > state.applied)
}

fn identity_of_token(user: Option<&str>) -> Result<Option<UserIdentity>, Status> {
    let user = user.ok_or(Status::InvalidAuthToken)?;
    Ok(Some(UserIdentity { user: user.to_owned(), auth_revision: None }))
}

/// The user that a certificate or a signed token names.
fn named_identity(credentials: &Credentials) -> Option<UserIdentity> {
    let (user, auth_revision) = match credentials {
        Credentials::Certificate(user) => (user, None),
        Credentials::Signed { user, auth_revision } => (user, Some(*auth_revision)),
        Credentials::None | Credentials::Token(_) => return None,
    };
    Some(UserIdentity { user: user.clone(), auth_revision })
}

/// The user of a request while auth is off here. Auth may be on where the request takes effect.
pub(super) fn presumed_identity(
    credentials: &Credentials,
    admitted: &Admitted,
    auth: &Auth,
) -> Option<UserIdentity> {
    // If the user is added later, the entry is refused for its auth revision. So its name would only lengthen the
    // entries of clusters that have certificates and no users.
    let is_unknown = matches!(credentials, Credentials::Certificate(user) if !auth.has_user(user));
    if is_unknown && !matches!(admitted, Admitted::Linearizable(_)) {
        return None;
    }
    named_identity(credentials)
}
