//! Tables of a scenario file: keys are taken one by one, and those that remain are refused.
//!
//! A value is a single value or a range `[low, high]` from which the seed draws: logarithmically if the bounds differ
//! by a factor of ten or more. Each key has its own random stream, so a new key in a file does not change what the same
//! seed draws for the others.

use std::ops::Range;

use bytes::Bytes;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::rng::Rng;
use crate::spelling::{did_you_mean, nearest};

/// An error in a file, with its byte offset.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct FileError {
    pub at: usize,
    pub what: String,
}

impl FileError {
    pub fn new(at: usize, what: impl Into<String>) -> FileError {
        FileError { at, what: what.into() }
    }
}

impl From<String> for FileError {
    fn from(what: String) -> FileError {
        FileError::new(0, what)
    }
}

pub type Read<T> = Result<T, FileError>;

/// The beginning of the keys that the words of a short text get.
pub const WORD_KEY: &str = "word ";

/// A table whose keys are read one by one.
pub struct Table<'a> {
    /// Byte offset of its beginning.
    pub at: usize,
    /// Its name in messages and for random streams, such as `fault.2`.
    path: String,
    items: Vec<Item<'a>>,
    /// The value, before anything was taken from it. It need not be a table.
    value: Option<Item<'a>>,
    /// The keys that were looked for, with spaces between them.
    known_keys: String,
}

/// A key that was taken, with its value.
pub struct Item<'a> {
    pub at: usize,
    seed: u64,
    path: String,
    value: DeValue<'a>,
}

impl<'a> Table<'a> {
    /// Parses a whole file; `seed` draws from the ranges in it.
    pub fn parse(text: &'a str, seed: u64) -> Read<Table<'a>> {
        let table = DeTable::parse(text).map_err(|error| {
            FileError::new(error.span().map_or(0, |span| span.start), error.message().trim_end())
        })?;
        let at = table.span().start;
        Ok(Table::of(at, seed, "", table.into_inner()))
    }

    fn of(at: usize, seed: u64, path: &str, entries: DeTable<'a>) -> Table<'a> {
        let items = entries.into_iter().map(|(key, value)| {
            let at = key.span().start;
            let path = if path.is_empty() {
                key.into_inner().into_owned()
            } else {
                format!("{path}.{}", key.get_ref())
            };
            Item { at, seed, path, value: value.into_inner() }
        });
        Table { at, path: path.to_owned(), items: items.collect(), value: None, known_keys: String::new() }
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.items.iter().position(|item| item.key() == key)
    }

    pub fn has(&self, key: &str) -> bool {
        self.position(key).is_some() || self.value.as_ref().is_some_and(|value| value.has(key))
    }

    /// Makes the keys of the value available, if it is a table.
    fn open(&mut self) {
        if let Some(Item { at, seed, path, value: DeValue::Table(entries) }) =
            self.value.take_if(|value| value.is_table())
        {
            *self = Table::of(at, seed, &path, entries);
        }
    }

    /// Byte offset of a key, if there is one.
    pub fn place_of(&self, key: &str) -> Option<usize> {
        Some(self.items[self.position(key)?].at)
    }

    /// Removes and returns the value of a key, if there is one.
    pub fn take(&mut self, key: &str) -> Option<Item<'a>> {
        self.open();
        self.known_keys.extend([key, " "]);
        let index = self.position(key)?;
        Some(self.items.swap_remove(index))
    }

    /// Removes and returns the first word of a short text that has no key.
    fn take_word(&mut self, key: &str) -> Option<Item<'a>> {
        let words = self.items.iter().enumerate().filter(|(_, item)| item.is_word());
        let (index, _) = words.min_by_key(|(_, item)| item.at)?;

        let mut item = self.items.swap_remove(index);
        let parent_length = item.path.len() - item.key().len();
        item.path.replace_range(parent_length.., key);
        Some(item)
    }

    /// Removes and returns the value of a required key. In a short text, the key itself may be missing.
    pub fn need(&mut self, key: &str) -> Read<Item<'a>> {
        self.open();
        if let Some(value) = &self.value {
            return Err(value.mismatch("a table"));
        }
        let item = self.take(key).or_else(|| self.take_word(key));
        item.ok_or_else(|| {
            let slip = nearest(key, self.items.iter().map(Item::key));
            let hint = slip.map_or(String::new(), |slip| format!("; did you mean it by `{slip}`?"));
            FileError::new(self.at, format!("{}: `{key}` is missing{hint}", self.named()))
        })
    }

    /// Returns the value itself instead of one of its fields. In a short text, that is the first word.
    pub fn take_value(&mut self) -> Read<Item<'a>> {
        let key = self.path.rsplit('.').next().unwrap_or_default().to_owned();
        if self.value.as_ref().is_some_and(Item::has_words) {
            self.open();
        }
        let value = self.value.take().or_else(|| self.take_word(&key));
        value.ok_or_else(|| FileError::new(self.at, format!("`{key}` must be a single value or a list")))
    }

    /// Removes and returns the only key of `keys` that is present. Errors: there are two.
    pub fn take_one_of(&mut self, keys: &[&str]) -> Read<Option<Item<'a>>> {
        let mut found: Vec<Item> = keys.iter().filter_map(|key| self.take(key)).collect();
        found.sort_by_key(|item| item.at);
        match found.get(1) {
            Some(second) => {
                let what = format!("`{}` cannot be combined with `{}`", second.key(), found[0].key());
                Err(FileError::new(second.at, what))
            }
            None => Ok(found.pop()),
        }
    }

    /// The keys that have not been taken.
    pub fn into_rest(mut self) -> Vec<Item<'a>> {
        self.open();
        self.items
    }

    /// Refuses the table if it has keys that were not taken.
    pub fn finish(mut self) -> Read<()> {
        self.open();
        if let Some(value) = &self.value {
            return Err(value.mismatch("a table"));
        }
        match self.items.iter().min_by_key(|item| item.at) {
            Some(item) if item.is_word() => {
                let what = format!("{}: {} is one word too many", self.named(), display(&item.value));
                Err(FileError::new(item.at, what))
            }
            Some(item) => {
                let mut hint = did_you_mean(item.key(), self.known_keys.split(' '));
                if hint.is_empty() && !self.known_keys.is_empty() {
                    hint = format!("; there are {}", self.known_keys.trim_end().replace(' ', ", "));
                }
                let what = format!("unknown key `{}` in {}{hint}", item.key(), self.named());
                Err(FileError::new(item.at, what))
            }
            None => Ok(()),
        }
    }

    pub fn named(&self) -> &str {
        if self.path.is_empty() { "a scenario" } else { &self.path }
    }
}

impl<'a> Item<'a> {
    pub fn key(&self) -> &str {
        self.path.rsplit('.').next().expect("a path has a last part")
    }

    pub fn error_at(&self, what: impl Into<String>) -> FileError {
        FileError::new(self.at, what)
    }

    /// The error for a value of another type than `expected`.
    fn mismatch(&self, expected: &str) -> FileError {
        self.error_at(format!("`{}` must be {expected}, not {}", self.key(), display(&self.value)))
    }

    /// Whether it is a word of a short text, whose key is only a number (`text.rs`).
    fn is_word(&self) -> bool {
        self.key().starts_with(WORD_KEY)
    }

    pub fn is_table(&self) -> bool {
        self.value.is_table()
    }

    /// Whether the value consists of the words of a short text.
    fn has_words(&self) -> bool {
        let is_word =
            |key: &Spanned<_>| -> bool { AsRef::<str>::as_ref(key.get_ref()).starts_with(WORD_KEY) };
        self.value.as_table().is_some_and(|table| table.keys().any(is_word))
    }

    /// Whether the value is a table with this key.
    pub fn has(&self, key: &str) -> bool {
        self.value.as_table().is_some_and(|table| table.keys().any(|other| other.get_ref() == key))
    }

    pub fn is_list(&self) -> bool {
        self.value.is_array()
    }

    pub fn is_text(&self) -> bool {
        self.value.is_str()
    }

    pub fn text(&self) -> Read<String> {
        self.value.as_str().map(str::to_owned).ok_or_else(|| self.mismatch("a string"))
    }

    /// A string in which `\xNN` stands for a byte, and `\\` for a backslash.
    pub fn bytes(&self) -> Read<Bytes> {
        let text = self.text()?;
        let mut bytes = Vec::with_capacity(text.len());
        let mut rest = text.as_str();
        while let Some((before, after)) = rest.split_once('\\') {
            bytes.extend_from_slice(before.as_bytes());
            if let Some(after) = after.strip_prefix('\\') {
                bytes.push(b'\\');
                rest = after;
                continue;
            }
            let number = after.strip_prefix('x').and_then(|hex| u8::from_str_radix(hex.get(..2)?, 16).ok());
            let what = r"a backslash must be followed by `xNN` or another backslash";
            bytes.push(number.ok_or_else(|| self.error_at(what))?);
            rest = &after[3..];
        }
        bytes.extend_from_slice(rest.as_bytes());
        Ok(Bytes::from(bytes))
    }

    pub fn flag(&self) -> Read<bool> {
        self.value.as_bool().ok_or_else(|| self.mismatch("true or false"))
    }

    /// A whole number, not drawn from a range.
    pub fn integer(&self) -> Read<i64> {
        integer(&self.value)
            .and_then(|number| i64::try_from(number).ok())
            .ok_or_else(|| self.mismatch("a whole number"))
    }

    /// A 64-bit number, even above the largest one that TOML guarantees.
    pub fn bits(&self) -> Read<u64> {
        integer(&self.value)
            .and_then(|number| u64::try_from(number).ok())
            .ok_or_else(|| self.mismatch("a whole number"))
    }

    /// The value of one of the given names.
    pub fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Read<T> {
        let text = self.value.as_str();
        let chosen = choices.iter().find(|(name, _)| text == Some(name));
        chosen.map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            self.mismatch(&format!("one of {}", names.join(", ")))
        })
    }

    pub fn table(self) -> Read<Table<'a>> {
        let error = self.mismatch("a table");
        match self.value {
            DeValue::Table(entries) => Ok(Table::of(self.at, self.seed, &self.path, entries)),
            _ => Err(error),
        }
    }

    /// The value as a table, which is an error only if one of its fields is taken.
    pub fn into_table(self) -> Table<'a> {
        Table {
            at: self.at,
            path: self.path.clone(),
            items: Vec::new(),
            value: Some(self),
            known_keys: String::new(),
        }
    }

    /// The values of a list; a single value is a list of one.
    pub fn list(self) -> Read<Vec<Item<'a>>> {
        let Item { at, seed, path, value } = self;
        Ok(match value {
            DeValue::Array(values) => (1..)
                .zip(values)
                .map(|(number, value)| Item {
                    at: offset(&value, at),
                    seed,
                    path: format!("{path} {number}"),
                    value: value.into_inner(),
                })
                .collect(),
            value => vec![Item { at, seed, path, value }],
        })
    }

    pub fn tables(self) -> Read<Vec<Table<'a>>> {
        if !self.is_list() {
            return Err(self.mismatch("a list of tables"));
        }
        self.list()?.into_iter().map(Item::table).collect()
    }

    /// The values of a list of steps, each of which is a table or a text.
    pub fn steps(self) -> Read<Vec<Item<'a>>> {
        if self.is_list() { self.list() } else { Err(self.mismatch("a list of tables")) }
    }

    pub(crate) fn rng(&self) -> Rng {
        Rng::named(self.seed, &format!("scenario {}", self.path))
    }

    /// The bounds of a range, in the file's order; a single value is both.
    fn bounds<T: Copy + PartialOrd>(
        &self,
        expected: &str,
        read: impl Fn(&DeValue) -> Option<T>,
    ) -> Read<(T, T)> {
        let bounds = match &self.value {
            DeValue::Array(values) => match values.iter().map(Spanned::get_ref).collect::<Vec<_>>()[..] {
                [low, high] => read(low).zip(read(high)),
                _ => None,
            },
            value => read(value).map(|value| (value, value)),
        };
        let (low, high) =
            bounds.ok_or_else(|| self.mismatch(&format!("{expected} or a range [low, high] of them")))?;
        if low > high {
            return Err(self.error_at(format!(
                "`{}`: the first value of the range {} exceeds the second",
                self.key(),
                display(&self.value)
            )));
        }
        Ok((low, high))
    }

    /// The bounds of a range of numbers that are not negative.
    pub fn counts(&self) -> Read<(u64, u64)> {
        self.bounds("a number", |value| u64::try_from(integer(value)?).ok())
    }

    /// A number from `min` to `max`, drawn if it is a range.
    pub fn count_in(&self, min: u64, max: u64) -> Read<u64> {
        let (low, high) = self.counts()?;
        if low < min || high > max {
            return Err(self.error_at(format!("`{}` must be from {min} to {max}", self.key())));
        }
        Ok(draw(&mut self.rng(), (low, high)))
    }

    /// The bounds of a range of times, in nanoseconds.
    pub fn times_ns(&self) -> Read<(u64, u64)> {
        self.bounds("a time like \"300ms\"", |value| parse_ns(value.as_str()?))
    }

    pub fn time_ns(&self) -> Read<u64> {
        Ok(draw(&mut self.rng(), self.times_ns()?))
    }

    /// A number from 0 to 1.
    pub fn probability(&self) -> Read<f64> {
        self.number_in(0.0..1.0)
    }

    /// A number, drawn if it is a range, that lies within `bounds`, both included.
    pub fn number_in(&self, bounds: Range<f64>) -> Read<f64> {
        let (low, high) = self.bounds("a number", number)?;
        if low < bounds.start || high > bounds.end {
            return Err(self.error_at(format!(
                "`{}` must be from {} to {}",
                self.key(),
                bounds.start,
                bounds.end
            )));
        }
        Ok(if low < high { low + (high - low) * self.rng().unit() } else { low })
    }

    /// A rate per second, as in "200/s".
    pub fn per_second(&self) -> Read<f64> {
        let read = |value: &DeValue| {
            let rate: f64 = value.as_str()?.strip_suffix("/s")?.trim().parse().ok()?;
            (rate > 0.0 && rate.is_finite()).then_some(rate)
        };
        let (low, high) = self.bounds("a rate like \"200/s\"", read)?;
        Ok(if low < high { low + (high - low) * self.rng().unit() } else { low })
    }
}

/// Byte offset of a value of a list. Values without one get that of the list.
fn offset(value: &Spanned<DeValue>, list: usize) -> usize {
    let start = value.span().start;
    if start == 0 { list } else { start }
}

fn integer(value: &DeValue) -> Option<i128> {
    let number = value.as_integer()?;
    i128::from_str_radix(number.as_str(), number.radix()).ok()
}

fn number(value: &DeValue) -> Option<f64> {
    let number = match value {
        DeValue::Float(number) => number.as_str().parse().ok()?,
        value => integer(value)? as f64,
    };
    number.is_finite().then_some(number)
}

fn draw(rng: &mut Rng, (low, high): (u64, u64)) -> u64 {
    match low {
        1.. if high / low >= 10 => rng.log_between(low, high),
        _ if low == high => low,
        _ => rng.between(low, high),
    }
}

/// Parses a time: numbers, each with a unit, as in "300ms" or "1h30m".
pub fn parse_ns(text: &str) -> Option<u64> {
    let mut total_ns = 0_u64;
    let mut rest = text;
    loop {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let unit = &rest[digits..];
        let length = unit.find(|c: char| c.is_ascii_digit()).unwrap_or(unit.len());
        total_ns = total_ns.checked_add(units_ns(&rest[..digits], &unit[..length])?)?;
        rest = &unit[length..];
        if rest.is_empty() {
            return Some(total_ns);
        }
    }
}

/// A number of units, in nanoseconds.
fn units_ns(number: &str, unit: &str) -> Option<u64> {
    let unit_ns: u64 = match unit {
        "ns" => 1,
        "us" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        "d" => 86_400_000_000_000,
        _ => return None,
    };
    match number.split_once('.') {
        None => number.parse::<u64>().ok()?.checked_mul(unit_ns),
        Some((whole, part)) => {
            let fraction: f64 = format!("0.{part}").parse().ok()?;
            let whole_ns = whole.parse::<u64>().ok()?.checked_mul(unit_ns)?;
            whole_ns.checked_add((fraction * unit_ns as f64).round() as u64)
        }
    }
}

/// A value as text, for error messages.
fn display(value: &DeValue) -> String {
    match value {
        DeValue::String(text) => format!("{text:?}"),
        DeValue::Integer(number) => number.as_str().to_owned(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(values) => {
            let values: Vec<String> = values.iter().map(|value| display(value.get_ref())).collect();
            format!("[{}]", values.join(", "))
        }
        DeValue::Table(_) => "a table".to_owned(),
    }
}
