//! The sections of the manual to which log lines and errors refer for the full procedure of a remedy.
//!
//! Each link is one literal with its path from the root of the repository, as in the alert rules. In that form, the
//! test `pages_that_sources_alerts_and_packages_name_exist` checks its page and its heading.

#[cfg(not(madsim))]
pub const COMPARISON_WITH_ETCD: &str = "docs/operate/migration.md#the-comparison";
#[cfg(not(madsim))]
pub const COPIED_FILES: &str = "docs/reference/configuration.md#the-data-directory";
pub const DAMAGED_FILES: &str = "docs/operate/troubleshooting.md#files-are-damaged-or-lost";
pub const DATA_DIFFERS: &str = "docs/operate/troubleshooting.md#data-differs-between-members";
#[cfg(not(madsim))]
pub const MISSING_DIRECTORY: &str = "docs/operate/troubleshooting.md#a-directory-is-missing";
#[cfg(not(madsim))]
pub const MOVE_FROM_ETCD: &str = "docs/operate/migration.md#move-from-etcd";
pub const NO_SPACE: &str = "docs/operate/troubleshooting.md#no-space";
pub const OLD_DIRECTORY: &str = "docs/operate/troubleshooting.md#the-data-directory-is-empty-or-old";
#[cfg(not(madsim))]
pub const REFUSED_MOVE: &str = "docs/operate/migration.md#if-a-member-is-refused";
pub const WRONG_LOG: &str = "docs/operate/troubleshooting.md#the-log-is-not-the-right-one";
