//! What takes most in a cluster: prefixes and clients.

use holdfast_api::clock::time_text;

use super::{Lines, Printable, Style, Unsupported};
use crate::go::humanize;
use crate::go::json::{Object, bytes, list, string};
use crate::read::top::client_use::ClientUse;
use crate::read::top::prefixes::{Row, Usage};
use crate::read::top::{Changes, Top, TopReport};
use crate::screen::{Columns, list_item, plain};

const PREFIX_HEADER: &[&str] = &["PREFIX", "KEYS", "SIZE", "WRITES", "ON LEASES", "WATCHERS"];
const HISTORY_HEADER: &[&str] = &["PREFIX", "KEYS", "SIZE", "WRITES", "ON LEASES", "WATCHERS", "HISTORY"];
const CLIENT_HEADER: &[&str] =
    &["CLIENT", "MEMBERS", "WRITES", "WRITTEN", "READS", "LEASE GRANTS", "WATCHERS"];

impl Top {
    /// Whether sizes and leases are estimated from some of the values.
    fn is_estimate(&self) -> bool {
        self.sample.value_count < self.total.keys
    }

    fn prefix_row(&self, name: String, usage: Usage, is_key: bool) -> Vec<String> {
        let or_unknown = |is_known: bool, text: String| if is_known { text } else { "-".to_owned() };
        // An estimate describes prefixes, but no single key.
        let has_value = !(is_key && self.is_estimate());
        vec![
            name,
            usage.keys.to_string(),
            or_unknown(has_value, humanize::bytes(usage.bytes)),
            usage.writes.to_string(),
            or_unknown(has_value, usage.leased.to_string()),
            or_unknown(self.clients_since_unix_ms.is_some(), usage.watchers.to_string()),
        ]
    }

    fn prefix_rows(&self) -> Vec<Vec<String>> {
        let rows = self.rows.iter().map(|row| {
            let rest = if row.is_rest { " (rest)" } else { "" };
            self.prefix_row(format!("{}{rest}", plain(&row.prefix)), row.usage, is_key(row))
        });
        rows.chain([self.prefix_row("all".to_owned(), self.total, false)]).collect()
    }

    /// The table of the prefixes, and that of the clients if any are known.
    pub(crate) fn tables(&self) -> Vec<Columns> {
        let clients = self.clients.iter().map(client_row).collect();
        let tables = [(PREFIX_HEADER, self.prefix_rows()), (CLIENT_HEADER, clients)].into_iter();
        tables
            .filter(|(_, rows)| !rows.is_empty())
            .map(|(header, rows)| Columns { header, rows, text_count: 1 })
            .collect()
    }

    /// What was read, and what is missing.
    pub(crate) fn notes(&self) -> Vec<String> {
        let sample = &self.sample;
        let keys = self.total.keys;
        let sizes = if self.is_estimate() {
            format!("estimated from {} of {keys} values", sample.value_count)
        } else {
            "all keys".to_owned()
        };
        let Changes { first_revision, last_revision, .. } = self.changes;
        let unused = match self.leases.unused {
            None | Some(0) => String::new(),
            Some(unused) => format!(", {unused} of them without a key"),
        };
        let mut notes = vec![
            format!("Sizes and leases: {sizes} at revision {}.", sample.revision),
            format!("Writes: changes and deletions in the revisions {first_revision} to {last_revision}."),
            format!("Leases in the cluster: {}{unused}.", self.leases.count),
        ];
        match (self.clients_since_unix_ms, self.watcher_count) {
            (Some(since), _) => notes.push(format!("Clients: requests since {}.", time_text(since))),
            (None, Some(count)) => notes.push(format!("Watchers in the cluster: {count}.")),
            (None, None) => {}
        }
        notes.extend(self.missing.iter().map(|(name, why)| format!("Clients of {name} are missing: {why}.")));
        notes
    }
}

fn is_key(row: &Row) -> bool {
    !row.prefix.ends_with(b"/")
}

fn client_row(client: &ClientUse) -> Vec<String> {
    let user =
        if client.user.is_empty() { String::new() } else { format!(" ({})", plain(client.user.as_bytes())) };
    vec![
        format!("{}{user}", plain(client.address.as_bytes())),
        client.members.len().to_string(),
        client.writes.to_string(),
        humanize::bytes(client.written_bytes.cast_unsigned()),
        client.reads.to_string(),
        client.lease_grants.to_string(),
        client.watchers.to_string(),
    ]
}

fn usage_json(object: Object, usage: Usage) -> Object {
    object
        .raw("keys", usage.keys)
        .raw("bytes", usage.bytes)
        .raw("writes", usage.writes)
        .raw("leased_keys", usage.leased)
        .raw("watchers", usage.watchers)
}

fn client_json(client: &ClientUse) -> Object {
    Object::new()
        .raw("address", string(&client.address))
        .raw("user", string(&client.user))
        .raw("members", list(client.members.iter().map(|name| string(name))))
        .raw("writes", client.writes)
        .raw("written_bytes", client.written_bytes)
        .raw("reads", client.reads)
        .raw("lease_grants", client.lease_grants)
        .raw("watchers", client.watchers)
}

pub(super) fn write_screen(tables: impl IntoIterator<Item = Columns>, notes: &[String], out: &mut Lines) {
    for table in tables {
        out.raw(table.lines());
        out.line("");
    }
    notes.iter().for_each(|note| out.raw(list_item(note)));
}

impl TopReport {
    pub(crate) fn tables(&self) -> Vec<Columns> {
        let mut tables = self.top.tables();
        let of_rows = self.top.rows.iter().map(|row| self.history.of_row(row, &self.top.rows));
        tables[0].header = HISTORY_HEADER;
        for (cells, history) in tables[0].rows.iter_mut().zip(of_rows.chain([self.history.total()])) {
            cells.push(humanize::bytes(history.bytes));
        }

        tables.extend(self.live.tables());
        tables
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        let history = "History of a prefix: about what the writes above have replaced.".to_owned();
        let is_known = |member: &str| self.top.missing.iter().any(|(missing, _)| missing == member);
        [self.top.notes(), vec![history], self.live.notes(is_known)].concat()
    }
}

impl Printable for TopReport {
    fn simple(&self, out: &mut Lines) {
        write_screen(self.tables(), &self.notes(), out);
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let top = self.top.object(|object, row| {
            object.raw("history_bytes", self.history.of_row(row, &self.top.rows).bytes)
        });
        Ok(self.live.add_json(top).to_string())
    }
}

impl Printable for Top {
    fn simple(&self, out: &mut Lines) {
        write_screen(self.tables(), &self.notes(), out);
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(self.object(|object, _| object).to_string())
    }
}

impl Top {
    /// `complete` adds fields to the object of each row.
    fn object(&self, complete: impl Fn(Object, &Row) -> Object) -> Object {
        let row = |row: &Row| {
            let object = Object::new().raw("prefix", bytes(&row.prefix)).raw("is_rest", row.is_rest);
            complete(usage_json(object, row.usage), row)
        };
        let Changes { count, first_revision, last_revision } = self.changes;
        let changes = Object::new()
            .raw("count", count)
            .raw("first_revision", first_revision)
            .raw("last_revision", last_revision);
        let leases = Object::new().raw("count", self.leases.count);
        let leases = match self.leases.unused {
            Some(unused) => leases.raw("without_keys", unused),
            None => leases,
        };
        let mut object = Object::new()
            .raw("revision", self.sample.revision)
            .raw("total", usage_json(Object::new(), self.total))
            .raw("values_read", self.sample.value_count)
            .raw("changes", changes)
            .raw("leases", leases)
            .raw("prefixes", list(self.rows.iter().map(row)));
        if let Some(since) = self.clients_since_unix_ms {
            object = object.raw("clients_since", string(&time_text(since)));
        }
        if let Some(count) = self.watcher_count {
            object = object.raw("watchers", count);
        }
        let missing = self
            .missing
            .iter()
            .map(|(name, why)| Object::new().raw("member", string(name)).raw("reason", string(why)));
        let object = object.raw("clients", list(self.clients.iter().map(client_json)));
        object.raw("clients_missing", list(missing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::top::{KeySample, LeaseFigures};

    fn top() -> Top {
        let usage = |keys, bytes| Usage { keys, bytes, writes: 70, leased: 3, watchers: 2 };
        let row = |prefix: &[u8], keys, bytes, is_rest| Row {
            prefix: prefix.to_vec(),
            usage: usage(keys, bytes),
            is_rest,
        };
        Top {
            total: usage(500, 48_000_000),
            rows: vec![
                row(b"/registry/events/", 400, 40_000_000, false),
                row(b"/registry/", 99, 9, true),
                row(b"a\n", 1, 9, false),
            ],
            sample: KeySample { revision: 900, value_count: 500, leases: [1, 2].into() },
            changes: Changes { count: 70, first_revision: 831, last_revision: 900 },
            leases: LeaseFigures { count: 5, unused: Some(3) },
            clients: vec![ClientUse {
                address: "10.0.0.7".to_owned(),
                user: "app".to_owned(),
                members: vec!["m1".to_owned(), "m2".to_owned()],
                writes: 65,
                written_bytes: 6_000_000,
                reads: 12,
                lease_grants: 1,
                watchers: 2,
            }],
            clients_since_unix_ms: Some(1_800_000_000_000),
            watcher_count: Some(2),
            missing: vec![("m3".to_owned(), "no response".to_owned())],
        }
    }

    fn screen(top: &Top) -> String {
        let mut out = Lines::new(Style::default());
        top.simple(&mut out);
        out.text()
    }

    #[test]
    fn the_screen_names_prefixes_and_clients_and_what_was_read() {
        assert_eq!(
            screen(&top()),
            "PREFIX             KEYS   SIZE  WRITES  ON LEASES  WATCHERS
/registry/events/   400  40 MB      70          3         2
/registry/ (rest)    99    9 B      70          3         2
a\\n                   1    9 B      70          3         2
all                 500  48 MB      70          3         2

CLIENT          MEMBERS  WRITES  WRITTEN  READS  LEASE GRANTS  WATCHERS
10.0.0.7 (app)        2      65   6.0 MB     12             1         2

- Sizes and leases: all keys at revision 900.
- Writes: changes and deletions in the revisions 831 to 900.
- Leases in the cluster: 5, 3 of them without a key.
- Clients: requests since 2027-01-15T08:00:00.000Z.
- Clients of m3 are missing: no response.
"
        );
    }

    #[test]
    fn a_sample_and_a_plain_etcd_leave_gaps() {
        let mut top = top();
        top.sample.value_count = 50;
        (top.clients, top.clients_since_unix_ms, top.leases.unused) = (Vec::new(), None, None);
        top.missing.clear();
        assert_eq!(
            screen(&top),
            "PREFIX             KEYS   SIZE  WRITES  ON LEASES  WATCHERS
/registry/events/   400  40 MB      70          3         -
/registry/ (rest)    99    9 B      70          3         -
a\\n                   1      -      70          -         -
all                 500  48 MB      70          3         -

- Sizes and leases: estimated from 50 of 500 values at revision 900.
- Writes: changes and deletions in the revisions 831 to 900.
- Leases in the cluster: 5.
- Watchers in the cluster: 2.
"
        );
    }
}
