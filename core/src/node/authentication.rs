//! Authentication: tokens, logins, and the hashing of passwords.

use std::collections::BTreeMap;

use super::Turn;
use super::proposals::ClientCommand;
use crate::auth::{Auth, AuthEvent, Tokens, token_index, token_prefix};
use crate::base::{Instant, LogIndex, StreamId, WaiterId};
use crate::boundary::{Effect, Input, StreamOp, WatchCreate};
use crate::command::{Action, AuthChange};
use crate::peer::Caller;
use crate::permit;
use crate::read::ReadResult;
use crate::request::{Credentials, Identity, RangeRequest, Response, Secret};
use crate::state::State;
use crate::status::Status;

/// Authentication data of one member. Not replicated.
pub(super) struct Authentication {
    tokens: Tokens,
    /// Logins in entries up to this one belong to an earlier run of the member, whose tokens are lost.
    tokens_from: LogIndex,
    /// Credentials of watch streams whose client has sent some.
    streams: BTreeMap<StreamId, Credentials>,
    jobs: BTreeMap<u64, Job>,
    next_job: u64,
}

/// A request that waits for a password to be hashed or checked.
enum Job {
    Login(Login),
    Change { waiter: WaiterId, identity: Option<Identity>, change: AuthChange },
}

struct Login {
    waiter: WaiterId,
    name: String,
    password: Secret,
    /// The auth revision at which the password was read. If users have changed since, it is checked again.
    checked_revision: u64,
}

impl Authentication {
    pub fn new(token_ttl_ns: u64, tokens_from: LogIndex) -> Authentication {
        Authentication {
            tokens: Tokens::new(token_ttl_ns),
            tokens_from,
            streams: BTreeMap::new(),
            jobs: BTreeMap::new(),
            next_job: 0,
        }
    }

    /// Updates the tokens after an applied entry.
    pub fn on_event(&mut self, event: AuthEvent, index: LogIndex, now: Instant) {
        match event {
            AuthEvent::None => {}
            AuthEvent::UserRevoked(user) => self.tokens.revoke(&user),
            AuthEvent::Disabled => self.tokens.clear(),
            AuthEvent::Login { user, token } if index > self.tokens_from => {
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
    ) -> Result<Option<Identity>, Status> {
        if !auth.is_enabled() {
            return Ok(None);
        }
        let identity = |user: &str, auth_revision| Some(Identity { user: user.to_owned(), auth_revision });
        Ok(match credentials {
            Credentials::None => None,
            Credentials::Certificate(name) => identity(name, None),
            Credentials::Signed { user, auth_revision } => identity(user, Some(*auth_revision)),
            Credentials::Token(token) => {
                let user = self.tokens.user_of(token, now).ok_or(Status::InvalidAuthToken)?;
                identity(user, None)
            }
        })
    }

    /// The user of a simple token, without renewing the token.
    pub fn user_of_token(&self, token: &Secret) -> Option<&str> {
        self.tokens.peek(token)
    }

    /// The entry that has to be applied before the credentials of an input can be checked, if it is not applied yet.
    pub fn needed_entry(&self, input: &Input, state: &State) -> Option<LogIndex> {
        let credentials = match input {
            Input::Client { credentials, .. } => credentials,
            Input::Stream { op: StreamOp::Create(_), stream } => self.streams.get(stream)?,
            _ => return None,
        };
        match credentials {
            Credentials::Token(token) if state.auth.is_enabled() => {
                // A token of etcd names the entry before its own.
                let index = token_index(token)?.0.saturating_add(state.follows_etcd().into());
                Some(LogIndex(index)).filter(|index| *index > state.applied)
            }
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
        let key = match create.key.is_empty() {
            // The smallest possible key, as for the watcher itself.
            true => bytes::Bytes::from_static(&[0]),
            false => create.key.clone(),
        };
        let range = RangeRequest { key, range_end: create.range_end.clone(), ..RangeRequest::default() };
        permit::check_range(auth, auth.principal(identity.as_ref()), &range)
    }

    /// Hashes the password that a change contains.
    pub fn hash_password(
        &mut self,
        turn: &mut Turn<'_>,
        waiter: WaiterId,
        identity: Option<Identity>,
        password: Secret,
        change: AuthChange,
    ) {
        let job = self.add_job(Job::Change { waiter, identity, change });
        turn.effects.push(Effect::HashPassword { job, password });
    }

    /// Begins a login, which continues with `on_login_result` after a barrier. Returns the caller for that barrier.
    pub fn log_in(&mut self, waiter: WaiterId, name: String, password: Secret) -> Caller {
        let job = self.add_job(Job::Login(Login { waiter, name, password, checked_revision: 0 }));
        Caller::Login { job }
    }

    /// Returns the change with the hash, for the log.
    pub fn on_password_hashed(&mut self, job: u64, hash: Secret) -> (Caller, ClientCommand) {
        let Some(Job::Change { waiter, identity, mut change }) = self.jobs.remove(&job) else {
            unreachable!("a password hash that was not requested")
        };
        match &mut change {
            AuthChange::UserAdd { password_hash, .. }
            | AuthChange::UserChangePassword { password_hash, .. } => {
                *password_hash = hash;
            }
            other => unreachable!("{other:?} has no password"),
        }
        let command = ClientCommand { action: Action::Auth(change), identity, physical: false };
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
        let identity = Identity { user: String::new(), auth_revision: Some(login.checked_revision) };
        let (user, token_prefix) = (login.name.clone(), token_prefix(entropy));
        let action = Action::Authenticate { user, token_prefix };
        let command = ClientCommand { action, identity: Some(identity), physical: false };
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
                let (password, hash) = (login.password.clone(), hash.clone());
                turn.effects.push(Effect::CheckPassword { job, password, hash });
            }
            Err(status) => self.end_login(turn, job, Err(status)),
        }
    }

    fn end_login(&mut self, turn: &mut Turn<'_>, job: u64, result: Result<Response, Status>) {
        let Some(Job::Login(Login { waiter, .. })) = self.jobs.remove(&job) else {
            unreachable!("a login is kept until it has a result")
        };
        turn.effects.push(Effect::Reply { waiter, result });
    }

    /// On each tick: removes tokens that have not been used for their time to live.
    pub fn expire_tokens(&mut self, now: Instant) {
        self.tokens.expire(now);
    }
}
