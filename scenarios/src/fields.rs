//! Reads and writes the fields of scenario files with the same code.
//!
//! A type lists its fields once, in a function with the argument `Fields`. Such a function fills the value from a table
//! of a file, writes the value as text, or calls a function for all members that the value refers to. Each field has a
//! key and a format (`format.rs`).

use std::fmt::Debug;
use std::mem::discriminant;

use crate::format::{Format, quoted};
use crate::members::MemberGroup;
use crate::script::Known;
use crate::table::{FileError, Read, Table};

/// A function that is called for each group of members. A single member is a group of one.
pub type Visit<'v> = dyn FnMut(&mut MemberGroup) -> Read<()> + 'v;

/// The fields of one table.
pub struct Fields<'f> {
    side: Side<'f>,
}

enum Side<'f> {
    Read {
        table: Table<'f>,
        known: &'f Known,
        /// Whether `set` refuses a table without the key.
        needs_all: bool,
    },
    Write(Written),
    Visit(&'f mut Visit<'f>),
}

/// What was written so far.
enum Written {
    Fields(Vec<String>),
    /// A value without a key.
    Value(String),
}

/// The name of each kind of a type, with a value to be filled.
pub type Kinds<T> = &'static [(&'static str, fn() -> T)];

/// A value whose kind is selected by a key, such as `put = { .. }`, or by the text of a field.
pub trait Kind: Sized + Debug + 'static {
    /// A name of two words, as in `cut links`, requires that the table under the first word contains the second. Such
    /// lines come before the one that requires nothing.
    const KINDS: Kinds<Self>;

    /// Lists the fields of each kind.
    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()>;

    /// Whether both values have the same name in `KINDS`.
    fn is_like(&self, other: &Self) -> bool {
        discriminant(self) == discriminant(other)
    }
}

/// The name of a value's kind. Errors: a value that files cannot contain.
fn name_of<T: Kind>(value: &T) -> Read<&'static str> {
    let found = T::KINDS.iter().find(|(_, new)| value.is_like(&new()));
    let name = found.map(|(name, _)| *name).ok_or_else(|| unsupported(value))?;
    Ok(key_of(name))
}

pub(crate) fn unsupported(value: &impl Debug) -> FileError {
    FileError::new(0, format!("scenarios do not support {value:?}"))
}

/// The key of a kind: the first word of its name.
fn key_of(name: &'static str) -> &'static str {
    name.split(' ').next().unwrap_or(name)
}

/// The keys that select a kind of `T`.
pub(crate) fn keys<T: Kind>() -> impl Iterator<Item = &'static str> {
    T::KINDS.iter().map(|(name, _)| key_of(name))
}

impl<'f> Fields<'f> {
    /// Fills values from a table.
    pub fn reader(table: Table<'f>, known: &'f Known) -> Fields<'f> {
        Fields { side: Side::Read { table, known, needs_all: false } }
    }

    /// Writes values.
    pub fn writer() -> Fields<'f> {
        Fields { side: Side::Write(Written::Fields(Vec::new())) }
    }

    /// Calls a function for all groups of members.
    pub fn visitor(visit: &'f mut Visit<'f>) -> Fields<'f> {
        Fields { side: Side::Visit(visit) }
    }

    pub fn is_reader(&self) -> bool {
        matches!(self.side, Side::Read { .. })
    }

    /// From now on, `set` refuses a table without the key.
    pub fn need_all(&mut self) {
        if let Side::Read { needs_all, .. } = &mut self.side {
            *needs_all = true;
        }
    }

    /// Whether the table that is read contains a key that was not read yet.
    pub fn has(&self, key: &str) -> bool {
        matches!(&self.side, Side::Read { table, .. } if table.has(key))
    }

    /// The place of a key in the file that is read; 0 if it is missing.
    pub fn place_of(&self, key: &str) -> usize {
        if let Side::Read { table, .. } = &self.side { table.place_of(key).unwrap_or(0) } else { 0 }
    }

    /// An error at the beginning of the table that is read.
    pub fn error(&self, what: impl Into<String>) -> FileError {
        FileError::new(if let Side::Read { table, .. } = &self.side { table.at } else { 0 }, what)
    }

    /// Counts bytes that a reader is about to generate. Errors: the file generates too many.
    pub(crate) fn generate(&self, bytes: u64) -> Read<()> {
        if let Side::Read { table, known, .. } = &self.side {
            known.generate(table.at, bytes)
        } else {
            Ok(())
        }
    }

    /// Refuses a key, with the reason.
    pub fn refuse(&mut self, key: &str, why: &str) -> Read<()> {
        match &mut self.side {
            Side::Read { table, .. } => table.take(key).map_or(Ok(()), |item| Err(item.error_at(why))),
            _ => Ok(()),
        }
    }

    /// A field that a file must have.
    pub fn need<T>(&mut self, key: &str, format: impl Format<T>, value: &mut T) -> Read<()> {
        match &mut self.side {
            Side::Read { table, known, .. } => *value = format.read(table.need(key)?, known)?,
            _ => self.set(key, format, value)?,
        }
        Ok(())
    }

    /// A field that keeps its value if the file does not have it.
    pub fn set<T>(&mut self, key: &str, format: impl Format<T>, value: &mut T) -> Read<()> {
        match &mut self.side {
            Side::Read { table, known, needs_all } => {
                let item = if *needs_all { Some(table.need(key)?) } else { table.take(key) };
                if let Some(item) = item {
                    *value = format.read(item, known)?;
                }
            }
            Side::Write(_) => {
                let text = format.write(value)?;
                self.push(key, &text);
            }
            Side::Visit(visit) => format.visit(value, visit)?,
        }
        Ok(())
    }

    /// A field that is not written if it has this value.
    pub fn unless<T: PartialEq>(
        &mut self,
        default: T,
        key: &str,
        format: impl Format<T>,
        value: &mut T,
    ) -> Read<()> {
        match &mut self.side {
            Side::Read { table, known, .. } => {
                if let Some(item) = table.take(key) {
                    *value = format.read(item, known)?;
                }
                Ok(())
            }
            _ if *value == default => Ok(()),
            _ => self.set(key, format, value),
        }
    }

    /// A field that is not written if it is empty, 0 or false.
    pub fn field<T: Default + PartialEq>(
        &mut self,
        key: &str,
        format: impl Format<T>,
        value: &mut T,
    ) -> Read<()> {
        self.unless(T::default(), key, format, value)
    }

    /// A field that is written if it has a value.
    pub fn option<T>(&mut self, key: &str, format: impl Format<T>, value: &mut Option<T>) -> Read<()> {
        match &mut self.side {
            Side::Read { table, known, .. } => {
                if let Some(item) = table.take(key) {
                    *value = Some(format.read(item, known)?);
                }
                Ok(())
            }
            _ => value.as_mut().map_or(Ok(()), |value| self.set(key, format, value)),
        }
    }

    /// A value that stands directly after its key, instead of a table with fields.
    pub fn only<T>(&mut self, format: impl Format<T>, value: &mut T) -> Read<()> {
        match &mut self.side {
            Side::Read { table, known, .. } => *value = format.read(table.take_value()?, known)?,
            Side::Write(written) => *written = Written::Value(format.write(value)?),
            Side::Visit(visit) => format.visit(value, visit)?,
        }
        Ok(())
    }

    /// A table inside this one, which the file need not have. It is written in braces.
    pub fn table(&mut self, key: &str, fields: impl FnOnce(&mut Fields<'_>) -> Read<()>) -> Read<()> {
        match &mut self.side {
            Side::Read { table, known, .. } => {
                let Some(item) = table.take(key) else { return Ok(()) };
                let mut f = Fields::reader(item.table()?, known);
                fields(&mut f)?;
                f.finish()
            }
            Side::Write(_) => {
                let mut f = Fields::writer();
                fields(&mut f)?;
                self.push(key, &f.inline());
                Ok(())
            }
            Side::Visit(_) => fields(self),
        }
    }

    /// A table of the file, which is written with a header and a line for each field.
    pub fn section(&mut self, key: &str, fields: impl FnOnce(&mut Fields<'_>) -> Read<()>) -> Read<()> {
        if !matches!(self.side, Side::Write(_)) {
            return self.table(key, fields);
        }
        let mut f = Fields::writer();
        fields(&mut f)?;
        self.push_line(format!("\n[{key}]\n{}", f.lines()));
        Ok(())
    }

    /// A list of tables that is only read. Returns whether the file has it.
    pub fn each(&mut self, key: &str, mut fields: impl FnMut(&mut Fields<'_>) -> Read<()>) -> Read<bool> {
        let Side::Read { table, known, .. } = &mut self.side else { return Ok(false) };
        let Some(item) = table.take(key) else { return Ok(false) };
        for table in item.tables()? {
            let mut f = Fields::reader(table, known);
            fields(&mut f)?;
            f.finish()?;
        }
        Ok(true)
    }

    /// A list of tables of the file, each of which is written with a header and a line for each field. A value that is
    /// read begins as a copy of `new`.
    pub fn sections<T: Clone>(
        &mut self,
        key: &str,
        new: &T,
        values: &mut Vec<T>,
        fields: fn(&mut T, &mut Fields<'_>) -> Read<()>,
    ) -> Read<()> {
        let mut read = Vec::new();
        let is_read = self.each(key, |f| {
            read.push(new.clone());
            fields(read.last_mut().expect("it was just added"), f)
        })?;
        if is_read {
            *values = read;
        } else if !self.is_reader() {
            for value in values {
                let mut f = Fields::writer();
                fields(value, &mut f)?;
                self.push_line(format!("\n[[{key}]]\n{}", f.lines()));
            }
        }
        Ok(())
    }

    /// A value whose kind is a key of this table. False if the table that is read has no such key.
    pub fn kind<T: Kind>(&mut self, value: &mut T) -> Read<bool> {
        self.kind_with(value, |_, _| Ok(()))
    }

    /// Like `kind`; `first` lists fields that all kinds have.
    pub fn kind_with<T: Kind>(
        &mut self,
        value: &mut T,
        first: impl FnOnce(&mut T, &mut Fields<'_>) -> Read<()>,
    ) -> Read<bool> {
        match &mut self.side {
            Side::Read { table, known, .. } => {
                let keys: Vec<&str> = keys::<T>().collect();
                let Some(item) = table.take_one_of(&keys)? else { return Ok(false) };
                let matches = |name: &str| match name.split_once(' ') {
                    Some((key, field)) => key == item.key() && item.has(field),
                    None => name == item.key(),
                };
                let (_, new) =
                    T::KINDS.iter().find(|(name, _)| matches(name)).expect("its key is in the list");
                *value = new();
                let mut f = Fields::reader(item.into_table(), known);
                first(value, &mut f)?;
                value.fields(&mut f)?;
                f.finish()?;
            }
            Side::Write(_) => {
                let mut f = Fields::writer();
                first(value, &mut f)?;
                value.fields(&mut f)?;
                self.push(name_of(value)?, &f.inline());
            }
            Side::Visit(_) => {
                first(value, self)?;
                value.fields(self)?;
            }
        }
        Ok(true)
    }

    /// A value whose kind is the text of a field, with its other fields next to that one.
    pub fn tagged<T: Kind>(&mut self, key: &str, value: &mut T) -> Read<()> {
        match &mut self.side {
            Side::Read { table, .. } => *value = table.need(key)?.choice(T::KINDS)?(),
            Side::Write(_) => {
                let name = name_of(value)?;
                self.push(key, &quoted(name));
            }
            Side::Visit(_) => {}
        }
        value.fields(self)
    }

    /// Refuses keys that were not read.
    pub fn finish(self) -> Read<()> {
        if let Side::Read { table, .. } = self.side { table.finish() } else { Ok(()) }
    }

    fn push(&mut self, key: &str, value: &str) {
        self.push_line(format!("{key} = {value}"));
    }

    /// Adds a line to the text that is written.
    pub fn push_line(&mut self, line: String) {
        if let Side::Write(Written::Fields(fields)) = &mut self.side {
            fields.push(line);
        }
    }

    /// What was written, as a table in braces or as a value.
    pub fn inline(&self) -> String {
        match &self.side {
            Side::Write(Written::Fields(fields)) if fields.is_empty() => "{}".to_owned(),
            Side::Write(Written::Fields(fields)) => format!("{{ {} }}", fields.join(", ")),
            Side::Write(Written::Value(value)) => value.clone(),
            _ => String::new(),
        }
    }

    /// What was written, with a line for each field.
    pub fn lines(&self) -> String {
        if let Side::Write(Written::Fields(fields)) = &self.side { fields.join("\n") } else { String::new() }
    }
}
