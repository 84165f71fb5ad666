//! Changes of keys with their times and authors.

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{KeyRevision, Stamp};

use super::kv::kv_fields;
use super::past::{change_line, change_row};
use super::table::Table;
use super::watch::{event_json, kind_name};
use super::{Format, Lines, Printable, Printer, Style, Unsupported, headed, header_fields, print};
use crate::exit::CommandResult;
use crate::go::json::{self, Object};
use crate::read::history::History;
use crate::read::stamps::{FetchedStamps, words};

/// A history with a stamp for each of its changes.
pub(crate) struct StampedHistory<'a> {
    pub history: &'a History,
    pub stamps: &'a FetchedStamps,
}

impl Printable for StampedHistory<'_> {
    fn simple(&self, out: &mut Lines) {
        for (event, stamp) in self.history.events.iter().zip(&self.stamps.each) {
            out.line(format!("{} ({})", change_line(event), words::stamp(stamp)));
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.history.header.as_ref());
        out.field("CompactRevision", self.history.compact_revision);
        for (event, stamp) in self.history.events.iter().zip(&self.stamps.each) {
            out.field("Type", kind_name(event));
            kv_fields(out, "", &event.kv);
            stamp_fields(out, stamp);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let changes = self.history.events.iter().zip(&self.stamps.each);
        let object = headed(self.history.header.as_ref())
            .number("compact_revision", self.history.compact_revision)
            .list("events", changes.map(|(event, stamp)| words::with_stamp(event_json(event), stamp)))
            .flag("hides_authors", self.stamps.hides_authors);
        Ok(object.to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let changes = self.history.events.iter().zip(&self.stamps.each);
        let rows = changes.map(|(event, stamp)| [change_row(event), vec![words::time(stamp), author(stamp)]]);
        Ok(Table {
            header: &["revision", "type", "key", "version", "value", "time", "author"],
            rows: rows.map(|parts| parts.concat()).collect(),
        })
    }
}

/// A part of the output of `blame`, which is printed before the next one is read.
pub(crate) struct BlamePage {
    pub header: pb::ResponseHeader,
    /// The revision at which all pages are read.
    pub revision: i64,
    /// The last put of each key.
    pub puts: Vec<KeyRevision>,
    pub stamps: FetchedStamps,
    pub is_first: bool,
    pub is_last: bool,
}

impl BlamePage {
    /// In JSON, the pages together are one object on one line.
    pub fn print(&self, printer: &Printer) -> CommandResult {
        if printer.format != Format::Json {
            return printer.print(self);
        }

        let mut text = ",".to_owned();
        if self.is_first {
            let start = headed(Some(&self.header))
                .number("revision", self.revision)
                .flag("hides_authors", self.stamps.hides_authors)
                .raw("keys", "[");
            text = start.to_string().strip_suffix('}').expect("an object ends with a brace").to_owned();
        }

        let keys = self.rows().map(|(put, stamp)| {
            let object = Object::new().bytes("key", &put.key).number("mod_revision", put.revision);
            words::with_stamp(object, stamp).to_string()
        });
        text += &json::printable(&keys.collect::<Vec<_>>().join(","));

        if self.is_last {
            text += "]}\n";
        }
        print(text.as_bytes())
    }

    fn rows(&self) -> impl Iterator<Item = (&KeyRevision, &Stamp)> {
        self.puts.iter().zip(&self.stamps.each)
    }
}

impl Printable for BlamePage {
    fn simple(&self, out: &mut Lines) {
        for (put, stamp) in self.rows() {
            out.line(format!("{} ({}) {}", put.revision, words::stamp(stamp), quoted(&put.key)));
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        if self.is_first {
            header_fields(out, Some(&self.header));
        }
        for (put, stamp) in self.rows() {
            out.quoted("Key", &put.key);
            out.field("ModRevision", put.revision);
            stamp_fields(out, stamp);
        }
        Ok(())
    }

    /// A page is no whole object, so `print` writes its JSON.
    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Err(Unsupported::Format)
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let rows = self.rows().map(|(put, stamp)| {
            vec![put.revision.to_string(), words::time(stamp), author(stamp), quoted(&put.key)]
        });
        Ok(Table { header: &["revision", "time", "author", "key"], rows: rows.collect() })
    }
}

fn stamp_fields(out: &mut Lines, stamp: &Stamp) {
    out.quoted("Time", words::time(stamp).as_bytes());
    out.quoted("Author", author(stamp).as_bytes());
}

fn author(stamp: &Stamp) -> String {
    stamp.author.as_ref().map(words::author).unwrap_or_default()
}
