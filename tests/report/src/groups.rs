//! The checks that a plain `cargo test` leaves out, because they are slow or need other programs.

use std::env;

use crate::Skip;

/// Selects groups by their names, with commas between them.
const GROUPS: &str = "HOLDFAST_GROUPS";

/// Selects all groups.
const FULL: &str = "HOLDFAST_FULL";

/// Checks that are selected together. `.ci/run` always selects the first two, and the others if their files have
/// changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Comparisons with the reference release of etcd.
    Etcd,
    /// The planted bugs still apply to the sources.
    Patches,
    /// The tests of the core's simulator at their full size.
    Ring1,
    /// The simulated server, optimised and with more seeds.
    Ring2,
    /// The slow tests with real processes at their full size.
    Ring3,
    /// Moves from earlier releases of etcd, and back to them.
    Upgrades,
    /// Pages in a browser.
    Console,
    /// Programs in other languages, proxies, and a server of S3.
    Clients,
}

impl Group {
    pub const ALL: [Group; 8] = [
        Group::Etcd,
        Group::Patches,
        Group::Ring1,
        Group::Ring2,
        Group::Ring3,
        Group::Upgrades,
        Group::Console,
        Group::Clients,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Group::Etcd => "etcd",
            Group::Patches => "patches",
            Group::Ring1 => "ring-1",
            Group::Ring2 => "ring-2",
            Group::Ring3 => "ring-3",
            Group::Upgrades => "upgrades",
            Group::Console => "console",
            Group::Clients => "clients",
        }
    }

    /// # Panics
    /// If the environment names an unknown group. A misspelt name would otherwise omit checks unnoticed.
    pub fn is_selected(self) -> bool {
        let names = env::var(GROUPS).unwrap_or_default();
        let selected = parse(&names).unwrap_or_else(|error| panic!("{GROUPS}={names}: {error}"));
        selected.contains(&self) || env::var_os(FULL).is_some()
    }

    /// The error is a reason to [`skip`](crate::skip) a check of this group.
    pub fn check_selected(self) -> Result<(), Skip> {
        if self.is_selected() { Ok(()) } else { Err(Skip::NotSelected(self)) }
    }

    /// The size of a slow test: `full` if this group is selected.
    pub fn sample_or_full<T>(self, sample: T, full: T) -> T {
        if self.is_selected() { full } else { sample }
    }
}

fn parse(names: &str) -> Result<Vec<Group>, String> {
    let find = |name: &str| {
        Group::ALL.into_iter().find(|group| group.name() == name).ok_or_else(|| {
            format!("the tests have no group `{name}`, only {}", Group::ALL.map(Group::name).join(", "))
        })
    };
    names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(find).collect()
}

/// Names the groups that have not run, if there are any.
pub(crate) fn closing_lines() -> Vec<String> {
    let omitted: Vec<&str> =
        Group::ALL.into_iter().filter(|group| !group.is_selected()).map(Group::name).collect();
    let Some(example) = omitted.first() else { return Vec::new() };
    vec![
        format!("groups of further checks that were not selected: {}", omitted.join(", ")),
        format!(
            "`{GROUPS}={example} cargo test-all` adds one, and `{FULL}=1` all; see docs/internals/testing.md#groups"
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_group_is_refused() {
        assert_eq!(parse(""), Ok(Vec::new()));
        assert_eq!(parse("etcd, ring-2,"), Ok(vec![Group::Etcd, Group::Ring2]));
        assert!(parse("etcd,ring2").is_err_and(|error| error.contains("no group `ring2`")));
    }

    #[test]
    fn ci_knows_every_group() {
        let script = include_str!("../../../ci/groups.sh");
        let names = Group::ALL.map(Group::name).join(" ");
        assert!(script.contains(&format!("groups_of_tests=({names})")), "ci/groups.sh must list: {names}");
    }
}
