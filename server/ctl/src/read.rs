//! Reads from a cluster what takes more than one call. Nothing here parses flags or prints.

pub mod observer;
pub mod probe;
pub mod stamps;
pub mod survey;
