//! Earlier states of keys: their changes, and differences between revisions.

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base::KeyValue;
use holdfast_core::boundary::{EventKind, WatchEvent};

use super::kv::{kv_fields, kv_json};
use super::table::Table;
use super::watch::{event_json, kind_name};
use super::{Lines, Printable, Style, Unsupported, headed, header_fields};
use crate::go::json::Object;
use crate::read::history::History;

impl Printable for History {
    fn simple(&self, out: &mut Lines) {
        self.events.iter().for_each(|event| out.line(change_line(event)));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        out.field("CompactRevision", self.compact_revision);
        for event in &self.events {
            out.field("Type", kind_name(event));
            kv_fields(out, "", &event.kv);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let object = headed(self.header.as_ref()).number("compact_revision", self.compact_revision);
        Ok(object.list("events", self.events.iter().map(event_json)).to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let rows = self.events.iter().map(change_row);
        Ok(Table { header: &["revision", "type", "key", "version", "value"], rows: rows.collect() })
    }
}

pub(super) fn change_line(WatchEvent { kind, kv, .. }: &WatchEvent) -> String {
    let revision = kv.mod_revision;
    let key = quoted(&kv.key);
    match kind {
        EventKind::Put => format!("{revision} PUT {key} {}", quoted(&kv.value)),
        EventKind::Delete => format!("{revision} DELETE {key}"),
    }
}

pub(super) fn change_row(event: &WatchEvent) -> Vec<String> {
    let kv = &event.kv;
    let value = if event.kind == EventKind::Put { quoted(&kv.value) } else { String::new() };
    vec![
        kv.mod_revision.to_string(),
        kind_name(event).to_owned(),
        quoted(&kv.key),
        kv.version.to_string(),
        value,
    ]
}

/// A key that differs between two revisions.
#[derive(Clone, Debug)]
pub struct Changed {
    pub before: Option<KeyValue>,
    pub after: Option<KeyValue>,
}

/// Keys that differ between two revisions, sorted.
#[derive(Clone, Debug)]
pub struct RevisionDifference {
    pub header: Option<pb::ResponseHeader>,
    pub changes: Vec<Changed>,
}

impl Changed {
    /// The sign of the change, the key, and its values before and after.
    fn row(&self) -> [String; 4] {
        let value = |kv: &Option<KeyValue>| kv.as_ref().map_or(String::new(), |kv| quoted(&kv.value));
        let sign = match (&self.before, &self.after) {
            (None, _) => "+",
            (_, None) => "-",
            _ => "~",
        };
        let key = self.after.as_ref().or(self.before.as_ref()).map_or(String::new(), |kv| quoted(&kv.key));
        [sign.to_owned(), key, value(&self.before), value(&self.after)]
    }
}

impl Printable for RevisionDifference {
    fn simple(&self, out: &mut Lines) {
        for [sign, key, before, after] in self.changes.iter().map(Changed::row) {
            match &sign[..] {
                "~" => out.line(format!("~ {key} {before} -> {after}")),
                "+" => out.line(format!("+ {key} {after}")),
                _ => out.line(format!("- {key} {before}")),
            }
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        for Changed { before, after } in &self.changes {
            if let Some(kv) = before {
                kv_fields(out, "Prev", kv);
            }
            if let Some(kv) = after {
                kv_fields(out, "", kv);
            }
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let changes = self.changes.iter().map(|Changed { before, after }| {
            Object::new()
                .object("before", before.as_ref().map(kv_json))
                .object("after", after.as_ref().map(kv_json))
        });
        Ok(headed(self.header.as_ref()).list("changes", changes).to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let rows = self.changes.iter().map(|change| change.row().to_vec()).collect();
        Ok(Table { header: &["", "key", "before", "after"], rows })
    }
}
