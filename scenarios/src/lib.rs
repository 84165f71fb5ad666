//! The language of scenarios: what happens to a cluster, step by step, and what clients must observe.
//!
//! A step is plain data (`ScenarioStep`). It is read from a table of a scenario file, or from a short text such as
//! `isolate leader` (`parse_step`). `docs/reference/scenarios.md` describes the files.
//!
//! Each type lists its fields once, in a function that reads them, writes them, and finds the members in them
//! (`Fields`). Programs that perform steps implement `Cluster`, which finds the members that a step refers to and
//! checks its conditions.

#![warn(clippy::unwrap_used)]

mod action;
pub mod fields;
mod filter;
pub mod format;
mod holder;
mod link_fault;
mod member_names;
mod members;
mod names;
mod occurrence;
mod outcome;
mod ready;
mod request;
pub mod rng;
mod script;
mod spelling;
mod step;
pub mod table;
mod text;
mod users;

pub use action::{
    Accident, Action, CrashTrigger, Damage, DamageKind, Down, FlushFault, Part, STATE_VERSIONS,
};
pub use filter::{FilterAction, MESSAGE_KINDS, MessageFilter};
pub use holder::{CLOCK_RATE_MAX, HolderFault, HolderStep};
pub use link_fault::{HolderLink, LinkFault};
pub use member_names::{InvalidNames, MemberNames, NameList};
pub use members::{Cluster, MemberGroup, MemberRef, UnresolvedMember, links, member_number};
pub use occurrence::{Occurrence, OccurrenceCounter};
pub use outcome::{RequestOutcome, is_unknown};
pub use ready::{READY_SCENARIOS, ReadyScenario};
pub use request::request_about;
pub use script::{Joining, Known, take_version};
pub use spelling::did_you_mean;
pub use step::{
    Condition, Expect, ExpectedResponse, REQUEST_TIMEOUT_NS, ScenarioStep, StepRequest, StepUser, When,
};
pub use text::{StepTextError, parse_step};
