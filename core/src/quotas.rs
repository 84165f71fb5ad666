//! Quotas for prefixes, so that one program cannot fill the store.
//!
//! Each member applies its own rules before it proposes a write, so they are not part of the replicated state.
//!
//! ```
//! use holdfast_core::internal::quotas::QuotaRules;
//!
//! let rules: QuotaRules = "/teams/*/ 100MiB\n/teams/core/ none".parse()?;
//! assert_eq!(rules.group_of(b"/teams/web/key"), Some(&b"/teams/web/"[..]));
//! # Ok::<(), holdfast_core::internal::quotas::RuleError>(())
//! ```

mod text;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::codec::DecodeError;
use crate::encoded::Encoded;

pub use text::RuleError;

/// From this use of its quota on, a group accepts no new keys. Kubernetes has to update an object before it can
/// delete it.
pub const CREATION_PERCENT: u64 = 80;

/// From this use on, a group needs attention.
pub const WARNING_PERCENT: u64 = 70;

/// The names of groups are cut at this length.
const NAME_BYTES_MAX: usize = 256;

/// The rules of a member. Their text has a prefix and a size on each line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaRules {
    /// Sorted by prefix.
    pub(crate) rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// Without the final `*/`.
    prefix: Vec<u8>,
    /// Whether each name after the prefix is a group of its own.
    pub has_star: bool,
    size: Size,
    pub is_enforced: bool,
    /// From 1, in the order of the text.
    number: u32,
    /// The last earlier rule whose prefix this one begins with.
    parent: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    Unlimited,
    Bytes(u64),
    /// Of the quota of the store.
    Millionths(u64),
}

/// The group of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Match<'a> {
    /// An index of `QuotaRules::rules`.
    pub rule: usize,
    pub name: &'a [u8],
}

/// The keys that share a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupUse {
    /// What they begin with. It ends in `*/` for the groups that were too many to be counted apart.
    pub prefix: Vec<u8>,
    /// The number of its rule, from 1.
    pub rule: u32,
    /// The size of the keys with their history.
    pub bytes: u64,
    /// The part of `bytes` that a compaction would free.
    pub history_bytes: u64,
    /// `None`: it has no limit.
    pub quota_bytes: Option<u64>,
    /// False if the rule only warns.
    pub is_enforced: bool,
}

impl QuotaRules {
    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// A checksum that does not depend on the order of the rules. `None`: there is no rule.
    pub fn hash(&self) -> Option<u32> {
        self.rules.iter().map(|rule| crc32c::crc32c(rule.to_string().as_bytes())).reduce(u32::wrapping_add)
    }

    /// Whether a rule refers to the quota of the store.
    pub fn has_percentage(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule.size, Size::Millionths(_)))
    }

    /// The prefix of the group that a key belongs to.
    pub fn group_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        self.find(key).map(|found| found.name)
    }

    /// The longest match wins, and a name wins over `*`.
    pub(crate) fn find<'a>(&self, key: &'a [u8]) -> Option<Match<'a>> {
        let last = self.rules.partition_point(|rule| *rule.prefix <= *key).checked_sub(1);
        let candidates = std::iter::successors(last, |at| self.rules[*at].parent);
        let matches = candidates.filter_map(|at| Some((self.rules[at].matched_len(key)?, at)));
        let (len, rule) = matches.max_by_key(|(len, at)| (*len, !self.rules[*at].has_star))?;
        Some(Match { rule, name: &key[..len.min(NAME_BYTES_MAX)] })
    }
}

impl Rule {
    fn matched_len(&self, key: &[u8]) -> Option<usize> {
        let rest = key.strip_prefix(&self.prefix[..])?;
        let name_len = if self.has_star { rest.iter().position(|byte| *byte == b'/')? + 1 } else { 0 };
        Some(self.prefix.len() + name_len)
    }

    pub fn quota_bytes(&self, store_quota_bytes: Option<u64>) -> Option<u64> {
        match self.size {
            Size::Unlimited => None,
            Size::Bytes(bytes) => Some(bytes),
            Size::Millionths(parts) => {
                Some((u128::from(store_quota_bytes?) * u128::from(parts) / 1_000_000) as u64)
            }
        }
    }

    /// An empty group of this rule. Without a name, it is the rule's own.
    pub fn group(&self, name: Option<&[u8]>, store_quota_bytes: Option<u64>) -> GroupUse {
        let star: &[u8] = if self.has_star { b"*/" } else { b"" };
        GroupUse {
            prefix: name.map_or_else(|| [&self.prefix, star].concat(), <[u8]>::to_vec),
            rule: self.number,
            bytes: 0,
            history_bytes: 0,
            quota_bytes: self.quota_bytes(store_quota_bytes),
            is_enforced: self.is_enforced,
        }
    }
}

impl GroupUse {
    /// How much of its quota it has; 0 without one.
    pub fn percent(&self) -> u64 {
        self.quota_bytes.map_or(0, |quota_bytes| 100 * self.bytes / quota_bytes.max(1))
    }
}

/// Its prefix, with escapes for the bytes that are not printable ASCII.
impl fmt::Display for GroupUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.prefix.escape_ascii().fmt(f)
    }
}

impl Encoded for Arc<QuotaRules> {
    fn to_bytes(&self) -> Bytes {
        self.to_string().into()
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let rules = str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok());
        rules.map(Arc::new).ok_or(DecodeError("a rule for a prefix is invalid"))
    }
}

#[cfg(test)]
mod tests;
