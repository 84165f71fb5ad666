//! The names by which a scenario, and all output about it, calls the members.

use std::collections::BTreeSet;

use crate::format::{Format, List, TEXT};
use crate::script::Known;
use crate::table::{FileError, Item, Read};

/// Limit for the names of a scenario. No simulated cluster starts with more members.
const NAMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 255;

/// The names of the members, by number. Members without a given name are m0, m1 and so on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberNames {
    given: Vec<String>,
}

/// Why a list cannot be the names of the members.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNames {
    #[error("there may be at most {NAMES_MAX} names")]
    TooMany,
    #[error("the name of a member must have 1 to {NAME_BYTES_MAX} bytes")]
    Length,
    #[error("two members have the name `{}`", .0.escape_debug())]
    Repeated(String),
}

impl MemberNames {
    pub fn new(given: Vec<String>) -> Result<MemberNames, InvalidNames> {
        if given.len() > NAMES_MAX {
            return Err(InvalidNames::TooMany);
        }

        let mut seen = BTreeSet::new();
        for name in &given {
            if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
                return Err(InvalidNames::Length);
            }
            if !seen.insert(name) {
                return Err(InvalidNames::Repeated(name.clone()));
            }
        }
        Ok(MemberNames { given })
    }

    pub fn given(&self) -> &[String] {
        &self.given
    }

    /// The name of a member, with control characters escaped. No two members have the same.
    pub fn of(&self, m: usize) -> String {
        if let Some(name) = self.given.get(m) {
            return name.escape_debug().to_string();
        }

        let numbered = (self.given.len()..).map(|number| format!("m{number}"));
        let mut free = numbered.filter(|name| !self.given.contains(name));
        free.nth(m - self.given.len()).expect("only a few numbers are taken")
    }

    /// The number of the member with this name, among the first `member_count`. A lab has its own names, so this knows
    /// none unless some are given.
    pub(crate) fn number_of(&self, name: &str, member_count: usize) -> Option<usize> {
        let has_name =
            |m: &usize| self.given.get(*m).map_or_else(|| self.of(*m) == name, |given| given == name);
        if self.given.is_empty() { None } else { (0..member_count).find(has_name) }
    }
}

/// The format of the key `names`.
pub struct NameList;

impl Format<MemberNames> for NameList {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<MemberNames> {
        let place = item.error_at("");
        MemberNames::new(List(TEXT).read(item, known)?)
            .map_err(|error| FileError { what: error.to_string(), ..place })
    }

    fn write(&self, names: &mut MemberNames) -> Read<String> {
        List(TEXT).write(&mut names.given)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_member_gets_no_name_that_is_taken() {
        let names = MemberNames::new(["m1", "m2", "m3"].map(str::to_owned).into()).expect("they differ");
        assert_eq!([0, 2, 3].map(|m| names.of(m)), ["m1", "m3", "m4"]);
        assert_eq!(["m1", "m4", "m5"].map(|name| names.number_of(name, 4)), [Some(0), Some(3), None]);
    }
}
