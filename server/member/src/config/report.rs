//! Problems, warnings and notes that are collected while the settings are read.

use std::collections::BTreeSet;
use std::fmt::Display;

/// A problem with the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigProblem {
    /// The exit code if this is the first problem: 2 for an argument that cannot be parsed, otherwise 1.
    pub code: u8,
    pub text: String,
}

/// Collects all problems, so that users can correct them together.
#[derive(Debug, Default)]
pub struct ConfigReport {
    /// Problems that prevent a start, in the order in which etcd would find them.
    pub problems: Vec<ConfigProblem>,
    /// Misspelt names, which etcd ignores. A start warns of them; `check-config` refuses them.
    pub misspelt: Vec<String>,
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
    /// Flags whose value could not be parsed and was replaced by the default.
    pub unreadable: BTreeSet<&'static str>,
}

impl ConfigReport {
    /// Adds a problem with an argument that cannot be parsed.
    pub fn refuse_argument(&mut self, text: String) {
        self.problems.push(ConfigProblem { code: 2, text });
    }

    /// Adds any other problem. It is ignored if it concerns a flag whose value could not be parsed: the value was
    /// replaced with the default, so the problem would be misleading.
    pub fn refuse(&mut self, problem: impl Display) {
        let text = problem.to_string();
        if !self.unreadable.iter().any(|name| names_flag(&text, name)) {
            self.problems.push(ConfigProblem { code: 1, text });
        }
    }

    /// Adds a problem unless an earlier check has reported it.
    #[cfg(not(madsim))]
    pub fn refuse_once(&mut self, problem: impl Display) {
        let text = problem.to_string();
        if !self.problems.iter().any(|problem| problem.text == text) {
            self.refuse(text);
        }
    }

    /// Returns the value. If there is an error, adds it to the problems and returns `otherwise`.
    pub fn take<T>(&mut self, result: Result<T, impl Display>, otherwise: T) -> T {
        result.unwrap_or_else(|why| {
            self.refuse(why);
            otherwise
        })
    }
}

/// Whether a text contains `--name`, other than as the start of a longer flag.
pub fn names_flag(text: &str, name: &str) -> bool {
    text.match_indices(&format!("--{name}")).any(|(at, found)| {
        let next = text[at + found.len()..].chars().next();
        !next.is_some_and(|next| next == '-' || next.is_ascii_alphanumeric())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_is_not_found_in_a_longer_one() {
        assert!(names_flag("--name must not be empty", "name"));
        assert!(names_flag("--election-timeout[5ms] is short", "election-timeout"));
        assert!(!names_flag("--discovery-srv-name and --names", "name"));
        assert!(!names_flag("--discovery-srv-name", "discovery-srv"));
    }

    #[test]
    fn problems_that_follow_from_an_invalid_value_are_omitted() {
        let mut report = ConfigReport::default();
        report.refuse_argument("invalid value \"3s\" for flag -election-timeout: parse error".to_owned());
        report.unreadable.insert("election-timeout");
        report.refuse("--election-timeout[1000ms] should be at least as 5 times as ...".to_owned());
        assert_eq!(report.take(Err("--logger=x is unknown".to_owned()), 7), 7);
        assert_eq!(report.problems.iter().map(|problem| problem.code).collect::<Vec<u8>>(), [2, 1]);
    }
}
