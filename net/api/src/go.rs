//! Go's formats for durations, numbers, sizes, strings, JSON and system errors, which users and scripts of etcd expect.

pub mod duration;
pub mod humanize;
pub mod json;
pub mod number;
pub mod quote;
pub mod system;
