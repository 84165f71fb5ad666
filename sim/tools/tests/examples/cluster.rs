//! A cluster without faults that an example controls step by step. The model computes its responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_core::Status;
use holdfast_core::base::{LeaseId, LogIndex, MemberId, Term, WaiterId, WatchId};
use holdfast_core::boundary::{StreamOp, WatchCreate, WatchEvent, WatchResponse};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::command::RequestId;
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_core::internal::raft::Payload;
use holdfast_core::request::{
    AuthRequest, Credentials, Header, LeaseGrantRequest, Request, Response, Secret, StatusResponse,
};
use holdfast_sim::checks::history::auth::refusal_at;
use holdfast_sim::checks::history::matching::goes_through_log;
use holdfast_sim::history::{
    Digest, History, Leadership, LogEntry, Moment, Op, ProcessRun, RecordedResponse, RunBounds, Stream,
    StreamMessage,
};
use holdfast_sim::oracle::auth::EntryUser;
use holdfast_sim::oracle::members::{Change, change_of};
use holdfast_sim::oracle::model::{Model, ModelCommand};

use super::requests::{compact, put, users};

const SECOND_NS: u64 = 1_000_000_000;
/// Distance between two moments, so that others fit between them.
const STRIDE: u64 = 16;
/// The id of the first lease whose id a member chooses.
const CHOSEN_LEASE: i64 = 7_700;

/// The cluster, and everything that its clients and members did.
pub struct ModelCluster {
    pub history: History,
    pub model: Model,
    /// The process run that receives the next requests.
    pub run: usize,
    /// The credentials of the next requests.
    pub credentials: Credentials,
    pub term: u64,
    now: Moment,
    /// The entry of each write.
    entries: BTreeMap<usize, usize>,
    /// The result that the model predicts for each entry of a client.
    predicted: Vec<Option<Result<Response, Status>>>,
}

impl ModelCluster {
    /// Members with ids from 1 on. Each is one process run, and the first one leads.
    pub fn new(members: usize) -> ModelCluster {
        let bounds = RunBounds {
            ttl_min_s: 2,
            txn_ops_max: 128,
            expiry_slack_ns: 4 * SECOND_NS,
            election_ns: SECOND_NS,
            progress_ns: 10 * SECOND_NS,
            progress_slack_ns: SECOND_NS,
            token_ttl_ns: 300 * SECOND_NS,
            token_slack_ns: SECOND_NS,
            is_undisturbed: true,
            strict_reconfig: true,
            learners_max: 1,
            ..RunBounds::default()
        };
        let mut cluster = ModelCluster {
            history: History::new(bounds),
            model: Model::default(),
            run: 0,
            credentials: Credentials::None,
            term: 1,
            now: Moment::default(),
            entries: BTreeMap::new(),
            predicted: Vec::new(),
        };
        for member in 0..members {
            cluster.history.ids.push(MemberId(member as u64 + 1));
            cluster.start_run(member);
        }
        for id in cluster.history.ids.clone() {
            let change =
                Change::Add { id, peer_urls: vec![peer_url(id)], is_learner: false, learners_max: 1 };
            let entry = cluster.entry(ModelCommand::Member(change));
            cluster.history.log[entry].id = None;
        }
        for id in cluster.history.ids.clone() {
            cluster.publish(id);
        }
        cluster.elect(0);
        cluster.run = 0;
        cluster
    }

    /// A cluster of one member with users: `root`, and `ann`, who may read and write keys from `a` to `m`. The next
    /// requests are from `root`.
    pub fn with_users() -> ModelCluster {
        let mut cluster = ModelCluster::new(1);
        cluster.add_users();
        cluster
    }

    pub fn add_users(&mut self) {
        for request in users() {
            self.call(request);
        }
        self.credentials = Credentials::Certificate("root".to_owned());
    }

    /// Starts another process run of a member, which receives the next requests.
    pub fn start_run(&mut self, member: usize) -> usize {
        let from = self.moment();
        self.history.runs.push(ProcessRun { member, from, until: None });
        self.run = self.history.runs.len() - 1;
        self.run
    }

    /// A member becomes leader of the current term.
    pub fn elect(&mut self, member: usize) {
        let run = self.history.runs.iter().rposition(|run| run.member == member).unwrap_or(0);
        let at = self.moment();
        let term = self.term;
        let member = self.history.ids[member];
        self.history.leaderships.push(Leadership { at, term, member, run });
    }

    /// A member becomes leader of the next term.
    pub fn elect_next(&mut self, member: usize) {
        self.term += 1;
        self.elect(member);
    }

    /// A member publishes its name.
    pub fn publish(&mut self, id: MemberId) {
        let client_urls = vec![format!("http://c{id}:2379")];
        self.entry(ModelCommand::Publish { member: id, name: format!("m{id}"), client_urls });
    }

    /// The next moment.
    pub fn moment(&mut self) -> Moment {
        self.now.seq += STRIDE;
        self.now.at_ns += 1000;
        self.now.turn += 1;
        self.now
    }

    /// Time passes.
    pub fn wait(&mut self, seconds: f64) {
        self.now.at_ns += (seconds * SECOND_NS as f64) as u64;
        self.moment();
    }

    /// The faults end now.
    pub fn recover(&mut self) {
        self.history.recovery_since = self.moment();
    }

    /// Ends the run, and the faults if they did not end before.
    pub fn finish(mut self) -> History {
        self.history.end = self.moment();
        if self.history.recovery_since == Moment::default() {
            self.history.recovery_since = self.history.end;
        }
        self.history
    }

    /// A client sends a request, and its member receives it.
    pub fn send(&mut self, request: Request) -> usize {
        let call = self.moment();
        let arrived = Some(self.moment());
        let run = self.run;
        let credentials = self.credentials.clone();
        let member = self.history.runs[run].member;
        self.history.ops.push(Op {
            waiter: WaiterId(self.history.ops.len() as u64),
            client: 0,
            member,
            run,
            credentials,
            request,
            call,
            arrived,
            response: None,
        });
        self.history.ops.len() - 1
    }

    /// Commits the entry of a request. Returns its index in `History::log`.
    pub fn commit(&mut self, op: usize) -> usize {
        let Op { request, credentials, run, .. } = self.history.ops[op].clone();
        let command = self.command_of(&request);
        let by = match &command {
            // The entry of a login has the auth revision at which the password was checked.
            ModelCommand::Login { .. } => EntryUser {
                user: String::new(),
                auth_revision: self.model.accounts_at(self.model.position()).revision,
            },
            _ => self.entry_user(&credentials),
        };
        let entry = self.append(command, by, run);
        self.assign(op, entry);
        entry
    }

    /// The member has proposed an entry for a request. As a real one, it does not report that for a login.
    pub fn assign(&mut self, op: usize, entry: usize) {
        self.entries.insert(op, entry);

        let LogEntry { id, run, command, .. } = &self.history.log[entry];
        if !matches!(command, ModelCommand::Login { .. }) {
            self.history.proposals.insert((*run, id.expect("it was proposed").counter), op);
        }
    }

    /// The member has proposed an entry for a request, and responds with its result.
    pub fn respond_from(&mut self, op: usize, entry: usize) {
        self.assign(op, entry);
        self.respond(op);
    }

    /// Commits an entry that no client requested. Returns its index in `History::log`.
    pub fn entry(&mut self, command: ModelCommand) -> usize {
        self.append(command, EntryUser::default(), self.run)
    }

    /// Commits an entry by a user, which a process run proposes.
    pub fn append(&mut self, command: ModelCommand, by: EntryUser, run: usize) -> usize {
        let seen = self.moment();
        let member = self.history.ids[self.history.runs[run].member];
        let counter = self.history.log.len() as u64 + 1;
        let id = Some(RequestId { member, epoch: run as u64 + 1, counter });
        let expected = self.model.apply_by(self.term, &by, &command);
        self.history.log.push(LogEntry {
            term: self.term,
            id,
            command,
            by,
            payload: Payload::Empty,
            run,
            seen,
            committed_in: self.term,
            led_ns: Some(seen.at_ns),
        });
        self.predicted.push(expected.map(|expected| expected.result));
        self.history.log.len() - 1
    }

    /// Commits the entry of a login whose password was checked at an auth revision.
    pub fn login_entry(&mut self, user: &str, auth_revision: u64) -> usize {
        let by = EntryUser { user: String::new(), auth_revision };
        let token_prefix = Secret::new("token");
        self.append(ModelCommand::Login { user: user.to_owned(), token_prefix }, by, self.run)
    }

    /// The result that the model predicts for an entry.
    pub fn predicted(&self, entry: usize) -> Result<Response, Status> {
        self.predicted[entry].clone().expect("it is the entry of a client")
    }

    /// A member reports the hash of its state.
    pub fn digest(&mut self, applied: u64, hash: u64) {
        let at = self.moment();
        self.history.digests.push(Digest { run: self.run, at, applied, hash });
    }

    /// The member responds with the correct result.
    pub fn respond(&mut self, op: usize) {
        let result = match self.entries.get(&op) {
            Some(entry) => self.predicted(*entry),
            None => self.read(op),
        };
        self.respond_with(op, result);
    }

    pub fn respond_with(&mut self, op: usize, result: Result<Response, Status>) {
        let at = self.moment();
        let applied = self.history.log.len() as u64;
        self.history.ops[op].response = Some(RecordedResponse { at, result, applied, committed: applied });
    }

    /// A client sends a request and receives the correct response.
    pub fn call(&mut self, request: Request) -> usize {
        let op = self.send(request);
        let request = &self.history.ops[op].request;
        if goes_through_log(request) || change_of(request, 1).is_some() {
            self.commit(op);
        }
        self.respond(op);
        op
    }

    /// A client sends a request and receives the correct response. Returns that, for an example that repeats it.
    pub fn result_of(&mut self, request: Request) -> Result<Response, Status> {
        let op = self.call(request);
        self.recorded(op).result.clone()
    }

    /// A client sends a request, whose entry is committed. There is no response yet.
    pub fn send_and_commit(&mut self, request: Request) -> usize {
        let op = self.send(request);
        self.commit(op);
        op
    }

    /// A client sends a request and receives this error, although its entry is committed.
    pub fn commit_and_refuse(&mut self, request: Request, status: Status) {
        let op = self.send_and_commit(request);
        self.respond_with(op, Err(status));
    }

    /// A client sends a request and receives this error. It has no entry.
    pub fn refuse(&mut self, request: Request, status: Status) {
        self.answer(request, Err(status));
    }

    /// Puts the key a at the revisions 2 to 4, and compacts at this one.
    pub fn put_and_compact(&mut self, revision: i64) {
        for value in ["1", "2", "3"] {
            self.call(put("a", value));
        }
        self.call(compact(revision));
    }

    /// A client sends a request and receives the correct response with a change.
    pub fn changed(&mut self, request: Request, change: impl FnOnce(&mut Response)) {
        let op = self.call(request);
        change(self.response(op));
    }

    /// A client sends a request, and the header of the response contains a later term.
    pub fn in_later_term(&mut self, request: Request) {
        self.changed(request, |response| {
            response.header_mut().expect("the response has a header").raft_term += 1;
        });
    }

    /// A client sends a request and receives this result. It has no entry.
    pub fn answer(&mut self, request: Request, result: Result<Response, Status>) -> usize {
        let op = self.send(request);
        self.respond_with(op, result);
        op
    }

    /// The response of a request, for an example that changes it.
    pub fn response(&mut self, op: usize) -> &mut Response {
        self.recorded(op).result.as_mut().expect("the request was successful")
    }

    pub fn recorded(&mut self, op: usize) -> &mut RecordedResponse {
        self.history.ops[op].response.as_mut().expect("the request has a response")
    }

    pub fn header(&mut self, op: usize) -> &mut Header {
        self.response(op).header_mut().expect("the response has a header")
    }

    /// The token in the response to a login.
    pub fn token(&mut self, op: usize) -> Credentials {
        use holdfast_core::request::AuthResponse;
        match self.response(op) {
            Response::Auth { answer: AuthResponse::Token { token, .. }, .. } => {
                Credentials::Token(token.clone())
            }
            other => panic!("{other:?} contains no token"),
        }
    }

    /// The user of an entry, as its proposer knows it.
    fn entry_user(&self, credentials: &Credentials) -> EntryUser {
        let accounts = self.model.accounts_at(self.model.position());
        let user = match credentials {
            Credentials::Certificate(user) => user.clone(),
            Credentials::Token(token) => {
                self.model.token(token).map_or(String::new(), |period| period.user.clone())
            }
            Credentials::Signed { user, auth_revision } => {
                return EntryUser { user: user.clone(), auth_revision: *auth_revision };
            }
            Credentials::None => String::new(),
        };
        if accounts.is_enabled && !user.is_empty() {
            EntryUser { user, auth_revision: accounts.revision }
        } else {
            EntryUser::default()
        }
    }

    fn command_of(&self, request: &Request) -> ModelCommand {
        match request {
            Request::LeaseGrant(grant) => {
                let id = match grant.id {
                    LeaseId(0) => LeaseId(CHOSEN_LEASE + self.history.log.len() as i64),
                    id => id,
                };
                let ttl = grant.ttl.max(self.history.bounds.ttl_min_s);
                ModelCommand::Request(Request::LeaseGrant(LeaseGrantRequest { id, ttl }))
            }
            Request::Auth(AuthRequest::Authenticate { name, .. }) => {
                ModelCommand::Login { user: name.clone(), token_prefix: Secret::new("token") }
            }
            other => match change_of(other, self.history.bounds.learners_max) {
                Some(change) => ModelCommand::Member(change),
                None => ModelCommand::Request(other.clone()),
            },
        }
    }

    /// The correct result of a read at this moment.
    fn read(&self, op: usize) -> Result<Response, Status> {
        let Op { request, credentials, .. } = &self.history.ops[op];
        let view = self.model.now();
        if let Some(status) = refusal_at(&self.model, view.position, credentials, request) {
            return Err(status);
        }
        let header = view.header();
        Ok(match request {
            Request::Range(range) => return view.range(range).result,
            Request::Txn(txn) => return view.read_txn(txn).result,
            Request::LeaseKeepAlive { id } => {
                Response::LeaseKeepAlive { header, id: *id, ttl: view.lease(*id).unwrap_or(0) }
            }
            Request::LeaseTimeToLive { id, keys } => {
                let granted = view.lease(*id);
                let keys = if *keys { view.keys_of_lease(*id) } else { Vec::new() };
                let ttl = granted.unwrap_or(-1);
                let granted_ttl = granted.unwrap_or(0);
                Response::LeaseTimeToLive { header, id: *id, ttl, granted_ttl, keys }
            }
            Request::LeaseLeases => Response::LeaseLeases { header, ids: view.leases() },
            Request::HashKv { revision } => {
                let hash_revision = if *revision == 0 { view.revision() } else { *revision };
                let compact_revision = view.compact_revision();
                Response::HashKv { header, hash: hash_revision as u32, compact_revision, hash_revision }
            }
            Request::Hash => Response::Hash { header, hash: 1 },
            Request::Status => {
                let raft_applied_index = view.position as u64;
                Response::Status(StatusResponse { header, raft_applied_index, ..StatusResponse::default() })
            }
            Request::MemberList { .. } => Response::MemberList {
                header: Header { revision: 0, ..header },
                members: view.member_table().list(),
            },
            Request::AlarmList { .. } => {
                Response::AlarmList { header, alarms: view.alarms().iter().copied().collect() }
            }
            Request::Backup => Response::Backup { header, backup: Box::new(self.backup()) },
            Request::Defragment => Response::Defragment,
            Request::MoveLeader { .. } => Response::MoveLeader,
            Request::Auth(query) => {
                let by = self.entry_user(credentials);
                Response::Auth { header, answer: view.accounts().response(&by, query)? }
            }
            other => panic!("the examples have no response to {other:?}"),
        })
    }

    fn backup(&self) -> Backup {
        let view = self.model.now();
        let leases = view.leases().into_iter().map(|id| LeaseRecord {
            id,
            ttl_s: view.lease(id).unwrap_or(0),
            remaining_s: 0,
            granted: LogIndex(0),
        });
        Backup {
            index: LogIndex(view.position as u64),
            term: Term(view.header().raft_term),
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            members: view.member_table().list(),
            removed: view.member_table().removed(),
            leases: leases.collect(),
            alarms: view.alarms().iter().copied().collect(),
            auth: None,
        }
    }
}

/// Watch streams.
impl ModelCluster {
    /// Opens a stream with one watch, which the member creates with id 0.
    pub fn watch(&mut self, create: WatchCreate) -> usize {
        let stream = self.open();
        self.create(stream, create, 0);
        stream
    }

    pub fn open(&mut self) -> usize {
        let run = self.run;
        let member = self.history.runs[run].member;
        self.history.streams.push(Stream { member, run, messages: Vec::new(), stays_open: false });
        let stream = self.history.streams.len() - 1;
        if self.credentials != Credentials::None {
            self.stream_op(stream, StreamOp::Open { credentials: self.credentials.clone() });
        }
        stream
    }

    pub fn stream_op(&mut self, stream: usize, op: StreamOp) {
        let at = self.moment();
        self.history.streams[stream].messages.push((at, StreamMessage::Op(op)));
    }

    /// Creates a watch; the member responds with this id.
    pub fn create(&mut self, stream: usize, create: WatchCreate, id: i64) {
        self.stream_op(stream, StreamOp::Create(create));
        let response = self.message(id);
        self.deliver(stream, WatchResponse { created: true, ..response });
    }

    /// A response on a stream without any content: a progress notification.
    pub fn message(&self, id: i64) -> WatchResponse {
        let Header { revision, raft_term } = self.model.now().header();
        WatchResponse {
            revision,
            raft_term,
            watch_id: WatchId(id),
            created: false,
            canceled: false,
            compact_revision: 0,
            cancel_reason: "",
            fragment: false,
            events: Arc::default(),
        }
    }

    pub fn deliver(&mut self, stream: usize, response: WatchResponse) {
        let at = self.moment();
        let applied = self.history.log.len() as u64;
        self.history.streams[stream].messages.push((at, StreamMessage::Delivered(response, applied)));
    }

    /// The member cancels a watch without a reason.
    pub fn deliver_cancel(&mut self, stream: usize, id: i64) {
        self.deliver(stream, WatchResponse { canceled: true, ..self.message(id) });
    }

    /// The member ends a watch because of a compaction at this revision.
    pub fn deliver_compaction(&mut self, stream: usize, id: i64, compact_revision: i64) {
        let response = WatchResponse { canceled: true, compact_revision, revision: 0, ..self.message(id) };
        self.deliver(stream, response);
    }

    /// Delivers all changes of these revisions to a watch, without previous values.
    pub fn deliver_events(&mut self, stream: usize, id: i64, revisions: std::ops::RangeInclusive<i64>) {
        let response = WatchResponse { events: Arc::new(self.events(revisions)), ..self.message(id) };
        self.deliver(stream, response);
    }

    /// All changes of these revisions.
    pub fn events(&self, revisions: std::ops::RangeInclusive<i64>) -> Vec<WatchEvent> {
        let changes = revisions.flat_map(|revision| self.model.store.changes(revision));
        changes.map(|change| WatchEvent { kind: change.kind, kv: change.kv.clone(), prev_kv: None }).collect()
    }

    /// The last message of a stream, for an example that changes it.
    pub fn last_message(&mut self, stream: usize) -> &mut WatchResponse {
        match self.history.streams[stream].messages.last_mut() {
            Some((_, StreamMessage::Delivered(response, _))) => response,
            other => panic!("{other:?} is not a delivery"),
        }
    }
}

fn peer_url(id: MemberId) -> String {
    format!("http://p{id}:2380")
}
