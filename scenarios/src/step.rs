//! The steps of a scenario: when they are performed, and what clients expect.

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::request::{Credentials, Request, Secret};

use crate::action::Action;
use crate::fields::{Fields, Kind, Kinds, keys};
use crate::format::{BYTES, COUNT, FLAG, Group, ID, INTEGER, Member, Name, TEXT, TIME, WordOrTable, Worded};
use crate::members::{MemberGroup, MemberRef};
use crate::request::subject_of;
use crate::table::Read;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;

/// Default time limits for the condition of a step, and for the response to a request.
const WITHIN_NS: u64 = 30 * SECOND;
pub const REQUEST_TIMEOUT_NS: u64 = 10 * SECOND;

/// One step of a script.
#[derive(Clone, Debug, PartialEq)]
pub struct ScenarioStep {
    pub when: When,
    pub action: Action,
    /// The name by which later steps refer to the result: a member, a partition, messages, a request or a stream.
    pub name: Option<String>,
    /// Line in the scenario file, for error messages.
    pub line: u32,
}

impl ScenarioStep {
    /// A step that happens at once and does nothing.
    pub fn new(line: u32) -> ScenarioStep {
        ScenarioStep { when: When::After(0), action: Action::Wait, name: None, line }
    }

    pub fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        let ScenarioStep { when, action, name, .. } = self;
        when.step_fields(f)?;
        f.option("as", TEXT, name)?;
        match action {
            Action::Call { to, call } => {
                call.fields(to, f)?;
            }
            Action::Wait if f.is_reader() => {
                let mut to = MemberRef::Leader;
                let mut call = StepRequest::new(Request::Status);
                if call.fields(&mut to, f)? {
                    *action = Action::Call { to, call };
                } else {
                    f.kind(action)?;
                }
            }
            Action::Wait => {}
            _ => {
                f.kind(action)?;
            }
        }
        // `{ when = "leader", as = "a" }` names the leader.
        if let (When::Once { condition, .. }, Some(_), Action::Wait) = (&*when, &*name, &*action)
            && matches!(condition, Condition::Leader | Condition::LeaderOtherThan(_))
        {
            *action = Action::Member(MemberRef::Leader);
        }
        Ok(())
    }

    /// The keys that select an action.
    pub(crate) fn actions() -> impl Iterator<Item = &'static str> {
        keys::<Request>().chain(keys::<Action>())
    }
}

/// When a step is performed. Steps are performed one after the other.
#[derive(Clone, Debug, PartialEq)]
pub enum When {
    /// This long after the previous step, in ns.
    After(u64),
    /// At this time of the run, in ns, or at once if it has passed.
    At(u64),
    /// At the end of the first turn at which the condition holds. If it does not hold within the time limit, the run
    /// fails for lack of progress.
    Once { condition: Condition, within_ns: u64 },
}

impl When {
    /// Lists the fields of a step that determine its time.
    pub(crate) fn step_fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        if f.is_reader() || *self != When::After(0) {
            f.kind(self)?;
        }
        match self {
            When::Once { within_ns, .. } => f.unless(WITHIN_NS, "within", TIME, within_ns),
            _ => f.refuse("within", "`within` requires `when`"),
        }
    }
}

impl Kind for When {
    const KINDS: Kinds<When> = &[
        ("at", || When::At(0)),
        ("after", || When::After(0)),
        ("when", || When::Once { condition: Condition::Leader, within_ns: WITHIN_NS }),
    ];

    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            When::After(ns) | When::At(ns) => f.only(TIME, ns),
            When::Once { condition, .. } => f.only(Worded, condition),
        }
    }
}

/// A condition that a step can wait for.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// A member considers itself the leader.
    Leader,
    /// A member outside of this group leads in the latest term.
    LeaderOtherThan(MemberGroup),
    /// This member leads in the latest term.
    Leads(MemberRef),
    /// No member considers itself the leader.
    NoLeader,
    /// Every running member of the group has applied all committed entries.
    CaughtUp(MemberGroup),
    /// The named request got a response.
    Answered(String),
    /// The member has installed a snapshot since the script began.
    SnapshotAt(MemberRef),
    /// The named filter has held or copied this many messages.
    Messages { name: String, count: usize },
}

impl WordOrTable for Condition {
    const NAME: &'static str = "condition";

    fn words() -> impl Iterator<Item = (String, Condition)> {
        let words = [
            ("leader", Condition::Leader),
            ("no_leader", Condition::NoLeader),
            ("caught_up", Condition::CaughtUp(MemberGroup::All)),
        ];
        words.into_iter().map(|(word, condition)| (word.to_owned(), condition))
    }

    fn table_fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        if !f.kind(self)? {
            let keys: Vec<&str> = keys::<Condition>().collect();
            return Err(f.error(format!("a condition must be one of {}", keys.join(", "))));
        }
        match self {
            Condition::Messages { count, .. } => f.unless(1, "count", COUNT, count),
            _ => Ok(()),
        }
    }
}

impl Kind for Condition {
    const KINDS: Kinds<Condition> = &[
        ("leads", || Condition::Leads(MemberRef::Leader)),
        ("leader_other_than", || Condition::LeaderOtherThan(MemberGroup::All)),
        ("caught_up", || Condition::CaughtUp(MemberGroup::All)),
        ("answered", || Condition::Answered(String::new())),
        ("snapshot_at", || Condition::SnapshotAt(MemberRef::Leader)),
        ("messages", || Condition::Messages { name: String::new(), count: 1 }),
    ];

    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            Condition::Leader | Condition::NoLeader => Ok(()),
            Condition::Leads(member) | Condition::SnapshotAt(member) => f.only(Member, member),
            Condition::LeaderOtherThan(members) | Condition::CaughtUp(members) => f.only(Group, members),
            Condition::Answered(name) | Condition::Messages { name, .. } => f.only(Name, name),
        }
    }
}

/// The user that sends the request of a step.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum StepUser {
    /// The root user, or no credentials in a run without auth.
    #[default]
    Root,
    Is(Credentials),
    /// The token in the response to the named request, or an invalid token if there is none.
    TokenOf(String),
}

/// `by` can be added to any request and to streams:
///
/// - `"anonymous"`: no credentials
/// - `{ user = "ann" }`: her client certificate
/// - `{ user = "ann", auth_revision = 3 }`: a signed token
/// - `{ token_of = "login" }`: the token that the step of this name received
/// - `{ token = "x.9" }`: this token
impl WordOrTable for StepUser {
    const NAME: &'static str = "user";

    fn words() -> impl Iterator<Item = (String, StepUser)> {
        let words = [("root", StepUser::Root), ("anonymous", StepUser::Is(Credentials::None))];
        words.into_iter().map(|(word, user)| (word.to_owned(), user))
    }

    fn table_fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        let mut user = None;
        let mut auth_revision = None;
        let mut token = None;
        let mut token_of = None;
        match self.clone() {
            StepUser::Root | StepUser::Is(Credentials::None) => {}
            StepUser::Is(Credentials::Certificate(name)) => user = Some(name),
            StepUser::Is(Credentials::Signed { user: name, auth_revision: revision }) => {
                (user, auth_revision) = (Some(name), Some(revision));
            }
            StepUser::Is(Credentials::Token(secret)) => token = Some(secret.0),
            StepUser::TokenOf(name) => token_of = Some(name),
        }
        f.option("user", TEXT, &mut user)?;
        f.option("auth_revision", COUNT, &mut auth_revision)?;
        f.option("token", BYTES, &mut token)?;
        f.option("token_of", Name, &mut token_of)?;
        *self = match (user, auth_revision, token, token_of) {
            (Some(user), None, None, None) => StepUser::Is(Credentials::Certificate(user)),
            (Some(user), Some(auth_revision), None, None) => {
                StepUser::Is(Credentials::Signed { user, auth_revision })
            }
            (None, None, Some(token), None) => StepUser::Is(Credentials::Token(Secret(token))),
            (None, None, None, Some(name)) => StepUser::TokenOf(name),
            _ => return Err(f.error("`by` needs `user`, `token` or `token_of`")),
        };
        Ok(())
    }
}

/// The expected result of a request.
#[derive(Clone, Debug, PartialEq, Default)]
pub enum Expect {
    #[default]
    Anything,
    Ok(ExpectedResponse),
    /// No response, or one that leaves open whether the request took effect.
    Unknown,
    Refused(Status),
    /// The client could not connect to the member.
    NoConnection,
}

/// What a response must contain. `None`: anything.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExpectedResponse {
    /// Value of the first key.
    pub value: Option<Bytes>,
    pub count: Option<i64>,
    pub revision: Option<i64>,
    pub succeeded: Option<bool>,
    pub ttl: Option<i64>,
}

impl WordOrTable for Expect {
    const NAME: &'static str = "result";

    fn words() -> impl Iterator<Item = (String, Expect)> {
        let words = [
            ("ok", Expect::Ok(ExpectedResponse::default())),
            ("unknown", Expect::Unknown),
            ("no_connection", Expect::NoConnection),
            ("anything", Expect::Anything),
        ];
        let refusals = Status::ALL.iter().map(|status| (format!("{status:?}"), Expect::Refused(*status)));
        words.into_iter().map(|(word, expect)| (word.to_owned(), expect)).chain(refusals)
    }

    fn table_fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        let Expect::Ok(ExpectedResponse { value, count, revision, succeeded, ttl }) = self else {
            return Ok(());
        };
        f.option("value", BYTES, value)?;
        f.option("count", INTEGER, count)?;
        f.option("revision", INTEGER, revision)?;
        f.option("succeeded", FLAG, succeeded)?;
        f.option("ttl", INTEGER, ttl)
    }
}

/// A request from a separate client.
#[derive(Clone, Debug, PartialEq)]
pub struct StepRequest {
    pub by: StepUser,
    pub request: Request,
    /// The member that a membership request refers to, if the request does not contain its id.
    pub subject: Option<MemberRef>,
    pub expect: Expect,
    pub timeout_ns: u64,
    /// Whether the next step waits for the result.
    pub waits: bool,
}

impl StepRequest {
    /// A request of the root user, with any result.
    pub fn new(request: Request) -> StepRequest {
        StepRequest {
            by: StepUser::Root,
            request,
            subject: None,
            expect: Expect::Anything,
            timeout_ns: REQUEST_TIMEOUT_NS,
            waits: false,
        }
    }

    /// Lists the fields of a step that sends the request to the member `to`. False: the step that is read has no
    /// request.
    pub(crate) fn fields(&mut self, to: &mut MemberRef, f: &mut Fields<'_>) -> Read<bool> {
        let StepRequest { by, request, subject, expect, timeout_ns, waits } = self;
        let is_request = f.kind_with(request, |request, f| {
            f.need("to", Member, to)?;
            match subject_of(request) {
                // The member is known by its number here, and by its id in the request.
                Some(_) if f.has("member") || subject.is_some() => f.option("member", Member, subject),
                Some(id) => f.need("id", ID, &mut id.0),
                None => Ok(()),
            }
        })?;
        if !is_request {
            return Ok(false);
        }
        f.field("by", Worded, by)?;
        f.unless(Expect::Anything, "expect", Worded, expect)?;
        f.set("timeout", TIME, timeout_ns)?;
        *timeout_ns = (*timeout_ns).max(MS);
        if f.is_reader() {
            *waits = matches!(expect, Expect::Ok(_) | Expect::Refused(_));
        }
        f.set("waits", FLAG, waits)?;
        Ok(true)
    }
}
