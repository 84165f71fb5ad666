//! How single values look in a scenario file: one format reads and writes each kind of value.

use std::fmt::Debug;
use std::ops::Range;

use bytes::Bytes;

use crate::fields::{Fields, Visit, unsupported};
use crate::members::{MemberGroup, MemberRef, member_number};
use crate::script::Known;
use crate::spelling::did_you_mean;
use crate::table::{Item, Read};

/// Reads and writes values of a type.
pub trait Format<T> {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<T>;

    /// Returns the value as text. It is mutable only for functions that can also read, and does not change.
    fn write(&self, value: &mut T) -> Read<String>;

    /// Calls `visit` for the members in the value.
    fn visit(&self, _value: &mut T, _visit: &mut Visit<'_>) -> Read<()> {
        Ok(())
    }
}

/// A format that consists of two functions.
pub struct Plain<T>(pub fn(&Item<'_>) -> Read<T>, pub fn(&T) -> String);

impl<T> Format<T> for Plain<T> {
    fn read(&self, item: Item<'_>, _: &Known) -> Read<T> {
        (self.0)(&item)
    }

    fn write(&self, value: &mut T) -> Read<String> {
        Ok((self.1)(value))
    }
}

pub const FLAG: Plain<bool> = Plain(|item| item.flag(), bool::to_string);
pub const TEXT: Plain<String> = Plain(|item| item.text(), |text| quoted(text));
/// A whole number that is not drawn from a range.
pub const INTEGER: Plain<i64> = Plain(|item| item.integer(), i64::to_string);
/// An id, or another number of 64 bits.
pub const ID: Plain<u64> = Plain(|item| item.bits(), |id| format!("{id:#018x}"));
/// A string in which `\xNN` stands for a byte.
pub const BYTES: Plain<Bytes> = Plain(|item| item.bytes(), |bytes| escaped(bytes));
/// A time in nanoseconds.
pub const TIME: Plain<u64> = Plain(|item| item.time_ns(), |ns| time(*ns));
/// The shortest and longest of several times, in nanoseconds.
pub const TIMES: Plain<(u64, u64)> =
    Plain(|item| item.times_ns(), |(low, high)| format!("[{}, {}]", time(*low), time(*high)));
pub const PROBABILITY: Within = Within(0.0..1.0);

/// A number, drawn if it is a range, from the first bound to the second, both included.
#[derive(Clone, Copy)]
pub struct Number(pub u64, pub u64);

/// A number without bounds.
pub const COUNT: Number = Number(0, u64::MAX);

impl<T: TryFrom<u64> + TryInto<u64> + Copy> Format<T> for Number {
    fn read(&self, item: Item<'_>, _: &Known) -> Read<T> {
        let number = item.count_in(self.0, self.1)?;
        // Fields of 32 bits get the largest number that they can contain.
        let number = T::try_from(number).or_else(|_| T::try_from(u32::MAX.into()));
        number.map_err(|_| item.error_at(format!("`{}` is too large", item.key())))
    }

    fn write(&self, value: &mut T) -> Read<String> {
        // No type of a field has more than 64 bits.
        let number: u64 = (*value).try_into().unwrap_or_default();
        Ok(number.to_string())
    }
}

/// A number, drawn if it is a range, that lies within the bounds, both included.
pub struct Within(pub Range<f64>);

impl Format<f64> for Within {
    fn read(&self, item: Item<'_>, _: &Known) -> Read<f64> {
        item.number_in(self.0.clone())
    }

    fn write(&self, value: &mut f64) -> Read<String> {
        Ok(format!("{value:?}"))
    }
}

/// One of several values, each with its name.
pub struct OneOf<'a, T>(pub &'a [(&'a str, T)]);

impl<T: Copy + PartialEq + Debug> Format<T> for OneOf<'_, T> {
    fn read(&self, item: Item<'_>, _: &Known) -> Read<T> {
        item.choice(self.0)
    }

    fn write(&self, value: &mut T) -> Read<String> {
        let name = self.0.iter().find(|(_, other)| other == value);
        name.map(|(name, _)| quoted(name)).ok_or_else(|| unsupported(value))
    }
}

/// A list. A single value is a list of one.
pub struct List<F>(pub F);

impl<T, F: Format<T>> Format<Vec<T>> for List<F> {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<Vec<T>> {
        item.list()?.into_iter().map(|item| self.0.read(item, known)).collect()
    }

    fn write(&self, values: &mut Vec<T>) -> Read<String> {
        let texts = values.iter_mut().map(|value| self.0.write(value)).collect::<Read<Vec<_>>>()?;
        Ok(format!("[{}]", texts.join(", ")))
    }
}

/// A list of tables. `Tables(new, fields)`: how a value begins, and the function that lists its fields.
pub struct Tables<T>(pub fn() -> T, pub fn(&mut T, &mut Fields<'_>) -> Read<()>);

impl<T> Format<Vec<T>> for Tables<T> {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<Vec<T>> {
        let tables = item.tables()?.into_iter().map(|table| {
            let mut value = (self.0)();
            let mut f = Fields::reader(table, known);
            (self.1)(&mut value, &mut f)?;
            f.finish().map(|()| value)
        });
        tables.collect()
    }

    fn write(&self, values: &mut Vec<T>) -> Read<String> {
        let texts = values.iter_mut().map(|value| {
            let mut f = Fields::writer();
            (self.1)(value, &mut f).map(|()| f.inline())
        });
        Ok(format!("[{}]", texts.collect::<Read<Vec<_>>>()?.join(", ")))
    }
}

/// The name of an earlier step.
pub struct Name;

impl Format<String> for Name {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<String> {
        let name = item.text()?;
        if known.names.contains(&name) {
            Ok(name)
        } else {
            let roles = ROLES.iter().map(|(role, _)| *role);
            let names = known.names.iter().chain(known.member_names.given());
            let hint = did_you_mean(&name, names.map(String::as_str).chain(roles));
            Err(item.error_at(format!("no earlier step has the name `{name}`{hint}")))
        }
    }

    fn write(&self, name: &mut String) -> Read<String> {
        Ok(quoted(name))
    }
}

const ROLES: [(&str, MemberRef); 3] =
    [("leader", MemberRef::Leader), ("old_leader", MemberRef::OldLeader), ("follower", MemberRef::Follower)];

/// A member: a number, a role or a name.
pub struct Member;

impl Format<MemberRef> for Member {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<MemberRef> {
        if !item.is_text() {
            let number = item.bits()? as usize;
            if number >= known.members {
                let last = known.members.saturating_sub(1);
                return Err(
                    item.error_at(format!("there is no member {number}; the members are 0 to {last}"))
                );
            }
            return Ok(MemberRef::Number(number));
        }
        let text = item.text()?;
        match ROLES.iter().find(|(role, _)| *role == text) {
            Some((_, member)) => Ok(member.clone()),
            None => match known
                .given_member(&text)
                .or(member_number(&text))
                .filter(|_| !known.names.contains(&text))
            {
                Some(number) if number < known.members => Ok(MemberRef::Number(number)),
                Some(_) if text.starts_with('m') => {
                    let [first, last] =
                        [0, known.members.saturating_sub(1)].map(|m| known.member_names.of(m));
                    Err(item
                        .error_at(format!("there is no member {text}; the members are {first} to {last}")))
                }
                None if text == "all" && !known.names.contains(&text) => {
                    Err(item.error_at(format!("`{}` takes a single member", item.key())))
                }
                _ => Ok(MemberRef::Named(Name.read(item, known)?)),
            },
        }
    }

    fn write(&self, member: &mut MemberRef) -> Read<String> {
        Ok(match member {
            MemberRef::Number(m) => m.to_string(),
            MemberRef::Named(name) => quoted(name),
            role => ROLES
                .iter()
                .find(|(_, other)| other == role)
                .map_or_else(String::new, |(name, _)| quoted(name)),
        })
    }

    fn visit(&self, member: &mut MemberRef, visit: &mut Visit<'_>) -> Read<()> {
        let mut group = MemberGroup::Of(vec![member.clone()]);
        visit(&mut group)?;
        match group {
            MemberGroup::Of(mut members) if members.len() == 1 => *member = members.remove(0),
            other => return Err(unsupported(&other)),
        }
        Ok(())
    }
}

/// A group of members: a list, `all`, or `rest`.
pub struct Group;

impl Format<MemberGroup> for Group {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<MemberGroup> {
        match item.text().as_deref() {
            Ok("rest") => Ok(MemberGroup::Rest),
            Ok("all") => Ok(MemberGroup::All),
            _ => List(Member).read(item, known).map(MemberGroup::Of),
        }
    }

    fn write(&self, group: &mut MemberGroup) -> Read<String> {
        match group {
            MemberGroup::Of(members) => List(Member).write(members),
            MemberGroup::Rest => Ok(quoted("rest")),
            MemberGroup::All => Ok(quoted("all")),
        }
    }

    fn visit(&self, group: &mut MemberGroup, visit: &mut Visit<'_>) -> Read<()> {
        visit(group)
    }
}

/// Pairs of sender and receiver, as in `[[0, 1], [1, 0]]`.
pub struct Links;

impl Format<Vec<(usize, usize)>> for Links {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<Vec<(usize, usize)>> {
        let links = item.list()?.into_iter().map(|pair| {
            let error = pair.error_at("a link is a pair of two different member numbers");
            match List(Member).read(pair, known)?[..] {
                [MemberRef::Number(from), MemberRef::Number(to)] if from != to => Ok((from, to)),
                _ => Err(error),
            }
        });
        links.collect()
    }

    fn write(&self, links: &mut Vec<(usize, usize)>) -> Read<String> {
        let links: Vec<String> = links.iter().map(|(from, to)| format!("[{from}, {to}]")).collect();
        Ok(format!("[{}]", links.join(", ")))
    }

    /// Links of which the function refuses an end are removed. Errors: none is left.
    fn visit(&self, links: &mut Vec<(usize, usize)>, visit: &mut Visit<'_>) -> Read<()> {
        let mut visited = Vec::with_capacity(links.len());
        for (from, to) in links.iter() {
            let (mut from, mut to) = (MemberRef::Number(*from), MemberRef::Number(*to));
            if Member.visit(&mut from, visit).and_then(|()| Member.visit(&mut to, visit)).is_ok() {
                visited.push((from.number(), to.number()));
            }
        }
        let is_gone = visited.is_empty() && !links.is_empty();
        *links = visited;
        if is_gone { Err(unsupported(links)) } else { Ok(()) }
    }
}

/// A value that is a word where a word is enough, and otherwise a table.
pub trait WordOrTable: Sized + PartialEq {
    /// What it is called in messages.
    const NAME: &'static str;

    /// The values that are words.
    fn words() -> impl Iterator<Item = (String, Self)>;

    /// Lists the fields of the table. Before a table is read, the value is the first one that is a word.
    fn table_fields(&mut self, f: &mut Fields<'_>) -> Read<()>;
}

/// The format of a `WordOrTable`. Those in actions contain no members.
pub struct Worded;

/// Number of words that a message lists.
const WORDS_SHOWN: usize = 6;

impl<T: WordOrTable> Format<T> for Worded {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<T> {
        let (_, first) = T::words().next().expect("there is a word");
        if item.is_table() {
            let mut value = first;
            let mut f = Fields::reader(item.table()?, known);
            value.table_fields(&mut f)?;
            f.finish()?;
            return Ok(value);
        }
        let text = item.text()?;
        T::words().find(|(word, _)| *word == text).map(|(_, value)| value).ok_or_else(|| {
            let words: Vec<String> = T::words().map(|(word, _)| word).collect();
            let hint = did_you_mean(&text, words.iter().map(String::as_str));
            let shown = words[..words.len().min(WORDS_SHOWN)].join(", ");
            item.error_at(format!("unknown {} `{text}`, expected one like {shown}{hint}", T::NAME))
        })
    }

    fn write(&self, value: &mut T) -> Read<String> {
        if let Some((word, _)) = T::words().find(|(_, other)| other == value) {
            return Ok(quoted(&word));
        }
        let mut f = Fields::writer();
        value.table_fields(&mut f)?;
        Ok(f.inline())
    }
}

/// A text in quotes.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', " "))
}

fn escaped(bytes: &[u8]) -> String {
    let escaped: String = bytes
        .iter()
        .map(|byte| match byte {
            b'\\' => "\\\\".to_owned(),
            b' '..=b'~' => char::from(*byte).to_string(),
            byte => format!("\\x{byte:02x}"),
        })
        .collect();
    quoted(&escaped)
}

/// A time without rounding.
fn time(ns: u64) -> String {
    match ns {
        0 => "\"0ns\"".to_owned(),
        ns if ns.is_multiple_of(1_000_000_000) => format!("\"{}s\"", ns / 1_000_000_000),
        ns if ns >= 1_000_000_000 => {
            let fraction = format!("{:09}", ns % 1_000_000_000);
            format!("\"{}.{}s\"", ns / 1_000_000_000, fraction.trim_end_matches('0'))
        }
        ns if ns.is_multiple_of(1_000_000) => format!("\"{}ms\"", ns / 1_000_000),
        ns => format!("\"{ns}ns\""),
    }
}
