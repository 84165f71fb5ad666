//! Holders: clients that take a lock or win an election, and then believe that they hold it.

use holdfast_core::request::PutRequest;

use crate::action::Action;
use crate::fields::Fields;
use crate::format::{FLAG, Group, Number, TEXT, TIME};
use crate::members::{MemberGroup, MemberRef};
use crate::table::Read;

const MS: u64 = 1_000_000;
/// How many times too fast the clock of a member or a holder may run. A much faster member would send more
/// heartbeats than the checks allow.
pub const CLOCK_RATE_MAX: f64 = 10.0;

const TTL_S_MAX: u64 = 86_400;
const WRITE_PAUSE_NS_MIN: u64 = 10 * MS;

/// How a step starts a holder.
#[derive(Clone, Debug, PartialEq)]
pub struct HolderStep {
    pub name: String,
    /// The name of the lock or the election.
    pub lock: String,
    pub is_election: bool,
    /// Its endpoints. It uses the first one until that fails.
    pub to: MemberGroup,
    pub ttl_s: u64,
    /// The time between two writes, while it believes that it holds the lock.
    pub writes_ns: u64,
    /// Whether each write is conditional on its key in the lock.
    pub is_fenced: bool,
    /// Whether it finds out with pings that a member is silent, as etcdctl does.
    pub pings: bool,
}

/// What a fault means for a holder.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum HolderFault {
    Pause {
        lasts_ns: u64,
    },
    Suspend {
        lasts_ns: u64,
    },
    Clock {
        rate: f64,
    },
    /// `down_ns`: the time after which another process starts.
    Kill {
        down_ns: Option<u64>,
    },
    /// Another process starts, unless the last one still runs.
    Start,
    Isolate,
}

impl Default for HolderStep {
    fn default() -> HolderStep {
        HolderStep {
            name: String::new(),
            lock: "lock".to_owned(),
            is_election: false,
            to: MemberGroup::All,
            ttl_s: 10,
            writes_ns: 1000 * MS,
            is_fenced: false,
            pings: false,
        }
    }
}

impl HolderStep {
    /// What it writes under its lock.
    pub fn write(&self) -> PutRequest {
        PutRequest {
            key: format!("{}-data", self.lock).into(),
            value: self.name.clone().into(),
            ..PutRequest::default()
        }
    }

    pub(crate) fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        f.need("name", TEXT, &mut self.name)?;
        self.is_election |= f.has("election");
        f.set(if self.is_election { "election" } else { "lock" }, TEXT, &mut self.lock)?;
        f.refuse("lock", "`lock` cannot be combined with `election`")?;

        f.set("to", Group, &mut self.to)?;
        f.set("ttl", Number(1, TTL_S_MAX), &mut self.ttl_s)?;
        f.set("writes", TIME, &mut self.writes_ns)?;
        self.writes_ns = self.writes_ns.max(WRITE_PAUSE_NS_MIN);
        f.field("fenced", FLAG, &mut self.is_fenced)?;
        f.field("pings", FLAG, &mut self.pings)?;

        if self.to == MemberGroup::Of(Vec::new()) { Err(f.error("`to` needs a member")) } else { Ok(()) }
    }
}

impl Action {
    /// If this is a fault that a holder can have too: the name that it strikes, which may also be that of a member.
    pub fn as_holder_fault(&self) -> Option<(&str, HolderFault)> {
        let (group, fault) = match self {
            Action::Clock { member: MemberRef::Named(name), rate } => {
                return Some((name, HolderFault::Clock { rate: *rate }));
            }
            Action::Pause { members, lasts_ns } => (members, HolderFault::Pause { lasts_ns: *lasts_ns }),
            Action::Suspend { members, lasts_ns } => (members, HolderFault::Suspend { lasts_ns: *lasts_ns }),
            Action::Crash { members, .. } => (members, HolderFault::Kill { down_ns: self.lasts_ns() }),
            Action::Start(members) => (members, HolderFault::Start),
            Action::Cut { from, to: MemberGroup::Rest | MemberGroup::All, both: true } => {
                (from, HolderFault::Isolate)
            }
            _ => return None,
        };

        Some((group.only_name()?, fault))
    }
}
