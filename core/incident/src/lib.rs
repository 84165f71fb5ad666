//! What members record about themselves, and what these records say about an incident.
//!
//! An [`Observer`] watches the turns of a node, and writes the [`TimelineEntry`]s of its timeline. An [`Incident`]
//! contains the timelines of all members. [`why`] finds the cause of a lost leader or an expired lease in them,
//! [`page`] shows it, and [`scenario`] describes it for the simulator. A [`recording`] contains every input of a node
//! instead.
//!
//! Like the core, this crate does no I/O and reads no clock. So the simulator runs the same code as the server, and can
//! compare each answer with the fault that it has injected.

#![warn(clippy::unwrap_used)]

pub mod event;
pub mod file;
mod forced;
pub mod go_client;
mod incident;
mod observer;
pub mod page;
pub mod recording;
mod redact;
pub mod scenario;
mod trouble;
pub mod why;
pub mod words;

pub use event::{Event, TimelineEntry};
pub use incident::{Incident, Missing, Timeline};
pub use observer::Observer;
pub use trouble::TroubleCause;
