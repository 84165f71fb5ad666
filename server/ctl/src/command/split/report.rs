//! The answer of `why split`.

use std::collections::HashMap;

use holdfast_api::clock::time_text;
use holdfast_api::go::quote::quoted;
use holdfast_api::proto::holdfast::v1::Stamp;
use holdfast_api::proto::holdfast::v1::stamp::Lack;
use holdfast_incident::words::{date_and_time, lease, printable};

use super::comparison::{Difference, DoubleLock};
use super::log::SideChange;
use super::outcome::count;
use super::pair::Pair;
use super::unread::UnreadEndpoint;
use crate::go::json::{Object, list, string};
use crate::output::json_bytes::with_bytes;
use crate::output::{Lines, Printable, Style, Unsupported};
use crate::read::stamps::words;
use crate::screen::{list_item, paragraph};

const LETTERS: [&str; 2] = ["A", "B"];
const SIDES: [&str; 2] = ["side A", "side B"];

/// The answer if all that was read has one history.
pub struct NoSplit<'a> {
    pub description: String,
    pub unread: &'a [UnreadEndpoint],
}

pub struct SplitReport<'a> {
    pair: &'a Pair,
    unread: &'a [UnreadEndpoint],
    /// The number of entries that each list shows.
    limit: usize,
    writes: [Vec<&'a SideChange>; 2],
    conflicts: Vec<&'a Difference>,
    /// The stamps of the revisions that are shown.
    stamps: [HashMap<i64, Stamp>; 2],
    accounts: Vec<String>,
    doubts: Vec<String>,
}

impl Printable for NoSplit<'_> {
    fn simple(&self, out: &mut Lines) {
        if !self.unread.is_empty() {
            out.line(paragraph(&format!(
                "It is unknown whether there is a split brain, because {} could not be read. The rest has one \
                 history: {}.",
                count(self.unread.len(), "endpoint"),
                self.description
            )));
            list_unread(out, self.unread);
            let remedy = "What to do: Run the command again when all endpoints can be read. For a member that stays \
                          down, or has another password, name its directory with `holdfastutl why split`.";
            return out.line(format!("\n{}", paragraph(remedy)));
        }

        out.line(paragraph(&format!(
            "No split brain was found. All that was read has one history: {}. A second cluster is found only if you \
             name one of its endpoints, or its directory with `holdfastutl why split`.",
            self.description
        )));
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let sides = [Object::new().text("description", &self.description)];
        let object = Object::new().raw("is_split", false).list("sides", sides);
        Ok(with_unread(object, self.unread).to_string())
    }
}

fn list_unread(out: &mut Lines, unread: &[UnreadEndpoint]) {
    if !unread.is_empty() {
        out.line(format!("\nEndpoints that could not be read: {}", unread.len()));
        unread.iter().for_each(|it| out.raw(list_item(&it.describe())));
    }
}

fn with_unread(object: Object, unread: &[UnreadEndpoint]) -> Object {
    object.raw("unread_endpoints", list(unread.iter().map(UnreadEndpoint::json)))
}

impl<'a> SplitReport<'a> {
    /// Reads the stamps of what is shown, and the users and roles.
    pub async fn read(pair: &'a Pair, unread: &'a [UnreadEndpoint], limit: usize) -> SplitReport<'a> {
        let comparison = &pair.comparison;
        let writes = [0, 1].map(|side| -> Vec<&SideChange> {
            let known = pair.logs[side].after(comparison.shared_revision);
            comparison.hidden_deletions[side].iter().chain(known).collect()
        });
        let conflicts: Vec<&Difference> =
            comparison.differences.iter().filter(|it| it.is_conflict()).collect();

        let mut doubts = pair.doubts();
        let mut stamps = [HashMap::new(), HashMap::new()];
        for (side, source) in pair.sources.iter().enumerate() {
            let mut shown: Vec<&SideChange> = writes[side].iter().copied().take(limit).collect();
            shown.extend(conflicts.iter().take(limit).filter_map(|it| it.last[side].as_ref()));
            shown.extend(comparison.double_locks.iter().take(limit).map(|lock| &lock.holders[side]));
            shown.retain(|change| change.revision != 0);
            shown.sort_by_key(|change| change.revision);
            shown.dedup_by_key(|change| change.revision);

            match source.stamps(&shown).await {
                Ok(read) => stamps[side].extend(shown.iter().map(|change| change.revision).zip(read)),
                Err(error) => doubts.push(format!(
                    "The times and authors of {} are unknown: {}.",
                    SIDES[side],
                    error.text.unwrap_or_default()
                )),
            }
            stamps[side].insert(0, Stamp { lack: Lack::Compacted.into(), ..Stamp::default() });
        }

        let accounts = pair.account_differences(SIDES).await.unwrap_or_else(|doubt| {
            doubts.push(doubt.to_string());
            Vec::new()
        });
        SplitReport { pair, unread, limit, writes, conflicts, stamps, accounts, doubts }
    }

    fn sentences(&self) -> Vec<String> {
        let Pair { comparison, shared_ms, origin, .. } = self.pair;
        let revision = comparison.shared_revision;
        let written =
            shared_ms.map_or(String::new(), |ms| format!(", which was written at {}", date_and_time(ms)));
        let fork = match comparison.is_exact {
            true if revision <= 1 => "Split brain: the two sides have no write in common.".to_owned(),
            true => format!("Split brain: the history has forked after revision {revision}{written}."),
            false => format!(
                "Split brain: both sides have the history at least up to revision {revision}{written}."
            ),
        };
        let cause = match origin {
            Some(origin) => origin.sentence(SIDES[origin.side]),
            None => "The timelines do not show how the second side began.".to_owned(),
        };
        vec![fork, cause]
    }

    fn stamp(&self, side: usize, change: &SideChange) -> Stamp {
        self.stamps[side].get(&change.revision).cloned().unwrap_or_default()
    }

    fn line(&self, side: usize, change: &SideChange) -> String {
        let revision = if change.revision == 0 { "?".to_owned() } else { change.revision.to_string() };
        let operation = if change.put.is_some() { "PUT" } else { "DELETE" };
        let with_lease = if change.lease() == 0 { "" } else { " with a lease" };
        let stamp = words::stamp(&self.stamp(side, change));
        format!("{revision} {operation} {}{with_lease} ({stamp})", quoted(&change.key))
    }

    /// Lines about a key or a lock, with its change on each side.
    fn both_lines(&self, name: &[u8], changes: [Option<&SideChange>; 2]) -> String {
        let [first, second] = [0, 1].map(|side| match changes[side] {
            Some(change) => self.line(side, change),
            None => "lacks it, and a compaction hides whether it was deleted".to_owned(),
        });
        format!("{}\n    A: {first}\n    B: {second}", quoted(name))
    }

    fn section<T>(&self, out: &mut Lines, title: &str, all: &[T], line: impl Fn(&T) -> String) {
        out.line(format!("\n{title}: {}", all.len()));
        all.iter().take(self.limit).for_each(|entry| out.line(format!("  {}", line(entry))));
        if all.len() > self.limit {
            out.line(format!("  and {} more; --limit 0 shows all", all.len() - self.limit));
        }
    }

    fn change_json(&self, side: usize, change: &SideChange) -> Object {
        let object = with_bytes(Object::new(), "key", &change.key)
            .text("operation", if change.put.is_some() { "put" } else { "delete" })
            .number("revision", change.revision)
            .text("lease", &if change.lease() == 0 { String::new() } else { lease(change.lease()) });
        words::with_stamp(object, &self.stamp(side, change))
    }

    fn side_json(&self, side: usize) -> Object {
        let source = &self.pair.sources[side];
        let member =
            |(id, name): &(u64, String)| Object::new().text("id", &format!("{id:x}")).text("name", name);
        Object::new()
            .text("name", LETTERS[side])
            .text("description", &source.description)
            .list("places", source.places.iter().map(|place| string(place)))
            .text("cluster_id", &format!("{:x}", source.cluster_id))
            .list("members", source.members.iter().map(member))
            .raw("revision", source.revision)
            .raw("compact_revision", self.pair.logs[side].compact_revision)
            .raw("writes", list(self.writes[side].iter().map(|change| self.change_json(side, change))))
    }

    fn both_json(&self, mut object: Object, changes: [Option<&SideChange>; 2]) -> Object {
        for (side, change) in changes.into_iter().enumerate() {
            object = object.object(LETTERS[side], change.map(|change| self.change_json(side, change)));
        }
        object
    }
}

impl Printable for SplitReport<'_> {
    fn simple(&self, out: &mut Lines) {
        self.sentences().iter().for_each(|sentence| out.line(paragraph(sentence)));
        for (letter, source) in LETTERS.iter().zip(&self.pair.sources) {
            let name = |(id, name): &(u64, String)| {
                if name.is_empty() { format!("{id:x}") } else { printable(name) }
            };
            let mut names: Vec<String> = source.members.iter().map(name).collect();
            names.sort();
            out.line(format!("\nSide {letter}: {}", source.description));
            out.line(format!("  lists {}: {}", count(names.len(), "member"), names.join(", ")));
        }
        list_unread(out, self.unread);

        let locks = &self.pair.comparison.double_locks;
        self.section(out, "Locks and elections with two holders", locks, |DoubleLock { name, holders }| {
            self.both_lines(name, holders.each_ref().map(Some))
        });
        self.section(out, "Keys in conflict", &self.conflicts, |it| {
            self.both_lines(it.key(), it.last.each_ref().map(Option::as_ref))
        });
        for (side, writes) in self.writes.iter().enumerate() {
            self.section(out, &format!("Writes only on {}", SIDES[side]), writes, |change| {
                self.line(side, change)
            });
        }
        if !self.accounts.is_empty() {
            self.section(out, "Differences of users and roles", &self.accounts, String::clone);
        }

        if !self.doubts.is_empty() {
            out.line("\nNot known:");
            self.doubts.iter().for_each(|doubt| out.raw(list_item(doubt)));
        }
        let remedy = "What to do: Choose the side that stays, and keep clients away from the other. `split save` and \
                      `split apply` carry its changes over. docs/operate/split-brain.md has all steps.";
        out.line(format!("\n{}", paragraph(remedy)));
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let Pair { comparison, shared_ms, origin, .. } = self.pair;
        let causes = list(origin.iter().map(|origin| string(origin.kind.name())));
        let origin = origin.as_ref().map(|origin| {
            Object::new()
                .text("side", LETTERS[origin.side])
                .text("member", &origin.member)
                .text("time", &time_text(origin.at_ms))
        });
        let fork = Object::new()
            .raw("revision", comparison.shared_revision)
            .raw("is_exact", comparison.is_exact)
            .text("time", &shared_ms.map(time_text).unwrap_or_default())
            .object("start", origin);

        let conflicts = self.conflicts.iter().map(|it| {
            self.both_json(with_bytes(Object::new(), "key", it.key()), it.last.each_ref().map(Option::as_ref))
        });
        let locks = comparison.double_locks.iter().map(|lock| {
            self.both_json(with_bytes(Object::new(), "name", &lock.name), lock.holders.each_ref().map(Some))
        });
        let object = Object::new()
            .raw("is_split", true)
            .text("answer", &self.sentences().join(" "))
            .raw("causes", causes)
            .raw("fork", fork)
            .list("sides", [0, 1].map(|side| self.side_json(side)))
            .raw("conflicts", list(conflicts))
            .raw("locks", list(locks))
            .raw("users_and_roles", list(self.accounts.iter().map(|it| string(it))))
            .raw("not_known", list(self.doubts.iter().map(|it| string(it))));
        Ok(with_unread(object, self.unread).to_string())
    }
}
