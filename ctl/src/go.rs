//! Go's formats for sizes and JSON, which users and scripts of etcdctl expect. `holdfast_net::go` has the others.

pub(crate) mod csv;
pub mod humanize;
pub mod json;

#[doc(hidden)]
pub use {
    crate::earlier_names::{duration, number},
    holdfast_net::go::{quote, system},
};
