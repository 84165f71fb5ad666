//! The names of the objects in an archive.
//!
//! ```text
//! generations/1/0000000042                                   a link
//! generations/1/snapshot-20261224T180000Z-4711-9f86d081.db   a base
//! ```

use std::fmt;

use chrono::{DateTime, NaiveDateTime};

/// The directory of the generations. Every archive has it.
pub const GENERATIONS: &str = "generations";
/// The format of the time in the name of a snapshot.
pub const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Link(LinkName),
    Base { generation: u32, name: BaseName },
}

/// Generations and their links are counted from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkName {
    pub generation: u32,
    pub number: u64,
}

/// Invariant: each base of a chain has a greater name than the one before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct BaseName {
    #[prost(int64, tag = 1)]
    pub revision: i64,
    #[prost(int64, tag = 2)]
    pub unix_s: i64,
    /// The start of the SHA-256. An upload in parts may replace an object, so other contents need another name.
    #[prost(fixed32, tag = 3)]
    pub hash: u32,
}

impl Name {
    /// `None`: the object is not part of the archive.
    pub fn parse(text: &str) -> Option<Name> {
        let name = match text.split('/').collect::<Vec<_>>()[..] {
            [GENERATIONS, generation, file] => {
                let generation = generation.parse().ok()?;
                match file.parse() {
                    Ok(number) => Name::Link(LinkName { generation, number }),
                    Err(_) => Name::Base { generation, name: parse_base(file)? },
                }
            }
            _ => return None,
        };
        // The parsers accept other spellings too, such as a sign.
        (name.to_string() == text).then_some(name)
    }
}

impl LinkName {
    #[must_use]
    pub fn next(self) -> LinkName {
        LinkName { number: self.number + 1, ..self }
    }
}

fn parse_base(file: &str) -> Option<BaseName> {
    let mut parts = file.strip_prefix("snapshot-")?.strip_suffix(".db")?.split('-');
    let unix_s = NaiveDateTime::parse_from_str(parts.next()?, TIME_FORMAT).ok()?.and_utc().timestamp();
    let revision = parts.next()?.parse().ok()?;
    Some(BaseName { revision, unix_s, hash: u32::from_str_radix(parts.next()?, 16).ok()? })
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Name::Link(LinkName { generation, number }) => {
                write!(f, "{GENERATIONS}/{generation}/{number:010}")
            }
            Name::Base { generation, name: BaseName { revision, unix_s, hash } } => {
                let time = DateTime::from_timestamp(unix_s, 0).unwrap_or_default().format(TIME_FORMAT);
                write!(f, "{GENERATIONS}/{generation}/snapshot-{time}-{revision}-{hash:08x}.db")
            }
        }
    }
}
