//! Go's formats for durations, numbers, strings and system errors, which users and scripts of etcd expect.

pub mod duration;
pub mod number;
pub mod quote;
pub mod system;
