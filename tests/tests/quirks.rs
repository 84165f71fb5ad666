//! Surprising behaviour of etcd, by its number in docs/reference/quirks.md.
//!
//! Most tests send the same requests to Holdfast and to a real etcd, whose responses are in
//! `tests/tests/snapshots/quirks_*.snap`.

mod auth;
mod cluster;
mod keys;
mod leases;
mod limits;
mod streams;
