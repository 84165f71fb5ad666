//! What each member has had at any time of a run: its role, its log, its data, and its sizes and limits.

use std::collections::BTreeMap;
use std::ops::{Range, RangeBounds};

use bytes::Bytes;
use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::request::Alarm;
use holdfast_core::storage::wal::EntryKind;

/// The end of a period that lasts.
pub const ONGOING: u64 = u64::MAX;

/// Everything about one member. While it is down, its log, keys and leases stay as they were.
#[derive(Clone, Debug, Default)]
pub struct MemberViews {
    pub status: Periods<(), StatusView>,
    pub size: Periods<(), SizeView>,
    pub memory: Periods<(), MemoryView>,
    /// By the member that has raised each.
    pub alarms: Periods<(MemberId, Alarm), ()>,
    /// Only while it runs, and does not serve or is in doubt.
    pub verdict: Periods<(), VerdictView>,
    /// By index.
    pub log: Periods<u64, EntryView>,
    pub keys: Periods<Bytes, KeyView>,
    pub leases: Periods<LeaseId, LeaseView>,
    /// The run of the process, and its revision, that `keys` shows.
    pub keys_as_of: (u64, i64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct StatusView {
    pub role: Role,
    pub is_forked: bool,
    pub term: u64,
    pub committed: u64,
    pub revision: i64,
    pub clock_rate: f64,
    pub wall_clock_ahead_s: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Down,
    Leaderless,
    Follows(usize),
    Leads,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SizeView {
    /// What counts against the quota.
    pub data_bytes: u64,
    pub database_bytes: u64,
    pub quota_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MemoryView {
    /// The state with its reserve, and the size at which that raises NOSPACE.
    pub data_bytes: u64,
    pub data_bytes_max: Option<u64>,
    pub used_bytes: u64,
    pub limit_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct VerdictView {
    pub is_in_doubt: bool,
    /// Why it does not serve.
    pub reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct EntryView {
    pub term: u64,
    pub kind: EntryKind,
    pub data: Bytes,
}

#[derive(Clone, Debug, PartialEq)]
pub struct KeyView {
    /// The beginning of the value, and its whole length.
    pub value: Bytes,
    pub value_len: usize,
    pub mod_revision: i64,
    pub lease: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LeaseView {
    pub ttl_s: i64,
    /// In true time, if the clock keeps its rate. Only a leader has one.
    pub deadline_ms: Option<u64>,
}

/// A map with its past.
#[derive(Clone, Debug)]
pub struct Periods<K, V> {
    /// By their beginnings.
    pub all: Vec<Period<K, V>>,
    /// Indexes into `all`.
    ongoing: BTreeMap<K, usize>,
}

#[derive(Clone, Debug)]
pub struct Period<K, V> {
    pub key: K,
    pub value: V,
    pub span_ns: Range<u64>,
}

impl<K, V> Default for Periods<K, V> {
    fn default() -> Periods<K, V> {
        Periods { all: Vec::new(), ongoing: BTreeMap::new() }
    }
}

impl<K: Ord + Clone, V: PartialEq> Periods<K, V> {
    pub fn get(&self, key: &K) -> Option<&V> {
        self.ongoing.get(key).map(|index| &self.all[*index].value)
    }

    pub fn ongoing_count(&self) -> usize {
        self.ongoing.len()
    }

    pub fn set(&mut self, now_ns: u64, key: K, value: V) {
        if self.get(&key) == Some(&value) {
            return;
        }
        if let Some(earlier) = self.ongoing.insert(key.clone(), self.all.len()) {
            self.all[earlier].span_ns.end = now_ns;
        }
        self.all.push(Period { key, value, span_ns: now_ns..ONGOING });
    }

    pub fn remove(&mut self, now_ns: u64, keys: impl RangeBounds<K>, is_gone: impl Fn(&K) -> bool) {
        for (_, index) in self.ongoing.extract_if(keys, |key, _| is_gone(key)) {
            self.all[index].span_ns.end = now_ns;
        }
    }
}
