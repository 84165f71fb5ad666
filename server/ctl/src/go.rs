//! Go's formats for sizes and JSON, which users and scripts of etcdctl expect. `holdfast_api::go` has the others.

pub(crate) mod csv;

pub use holdfast_api::go::{humanize, json};
