//! Whose changes a plan undoes. Cost: a watch of the range since the earlier revision, and 16 bytes for each change.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdfast_api::clock::time_text;
use holdfast_api::proto::holdfast::v1::{Author, KeyRevision, Stamp};
use holdfast_client::CallError;
use holdfast_incident::words::printable;

use super::Revert;
use super::plan::Plan;
use crate::cli::globals::COMMAND_TIMEOUT;
use crate::go::json::Object;
use crate::output::print_error_line;
use crate::read::history;
use crate::read::stamps::{self, StampReader, words};

/// How many authors are named. The others are counted.
const AUTHORS_MAX: usize = 10;

/// How many stamps are in memory at once.
const STAMPS_MAX: usize = 10_000;

/// The changes that a plan undoes, by their authors.
#[derive(Default)]
struct Summary {
    /// The key is the author in words, or why there is none.
    shares: BTreeMap<String, Share>,
    omissions: Omissions,
}

/// What the server has not returned.
#[derive(Default)]
struct Omissions {
    /// The history could not be read in full, so changes before the last put of a key may be missing.
    is_partial: bool,
    hides_authors: bool,
}

/// The changes of one author.
#[derive(Default)]
struct Share {
    count: usize,
    /// The first and the last of their times that are known.
    span_ms: Option<(i64, i64)>,
}

/// Prints the authors of the changes after a revision. They go to standard error, so that scripts read the same plan
/// from etcd and Holdfast. A plan can be carried out without them, so a server that does not return them is no error.
pub async fn print(revert: &Revert<'_>, plan: &Plan, after_revision: i64) {
    match Summary::read(revert, plan, after_revision).await {
        Ok(summary) => summary.lines().iter().for_each(|line| print_error_line(line)),
        Err(error) if stamps::is_unsupported(&error) => {}
        Err(error) => {
            print_error_line(&printable(&format!("Warning: the authors of the changes are unknown: {error}")))
        }
    }
}

/// Adds each change after a revision that the plan undoes, unless the server records no stamps.
pub async fn add_json(
    object: Object,
    revert: &Revert<'_>,
    plan: &Plan,
    after_revision: i64,
) -> Result<Object, CallError> {
    let mut undone = Vec::new();
    let visited = visit_undone(revert, plan, after_revision, |change, stamp| {
        let object = Object::new().bytes("key", &change.key).raw("revision", change.revision);
        undone.push(words::with_stamp(object, &stamp));
    });

    match visited.await {
        Ok(Omissions { is_partial, hides_authors }) => Ok(object
            .list("undone", undone)
            .flag("is_partial", is_partial)
            .flag("hides_authors", hides_authors)),
        Err(error) if stamps::is_unsupported(&error) => Ok(object),
        Err(error) => Err(error),
    }
}

async fn visit_undone(
    revert: &Revert<'_>,
    plan: &Plan,
    after_revision: i64,
    mut visit: impl FnMut(KeyRevision, Stamp),
) -> Result<Omissions, CallError> {
    let timeout = revert.parsed.get(COMMAND_TIMEOUT);
    let reader = StampReader { client: &revert.client, range: &revert.range, timeout };
    // This request fails for etcd, which is then spared the watch.
    let hides_authors = reader.read([]).await?.hides_authors;

    let (changes, is_partial) = undone_changes(revert, plan, after_revision).await;
    for part in changes.chunks(STAMPS_MAX) {
        let part = part.iter().map(|&(index, revision)| stamps::change(plan.writes[index].key(), revision));
        let stamps = reader.read(part.clone()).await?;
        part.zip(stamps.each).for_each(|(change, stamp)| visit(change, stamp));
    }
    Ok(Omissions { is_partial, hides_authors })
}

impl Summary {
    async fn read(revert: &Revert<'_>, plan: &Plan, after_revision: i64) -> Result<Summary, CallError> {
        let mut summary = Summary::default();
        summary.omissions = visit_undone(revert, plan, after_revision, |_, stamp| summary.add(stamp)).await?;
        Ok(summary)
    }

    fn add(&mut self, stamp: Stamp) {
        let lack = words::lack(&stamp);
        let author = match (stamp.author, lack) {
            (Some(author), _) => format!("by {}", words::author(&without_port(author))),
            (None, Some(reason)) => format!("by unknown authors ({reason})"),
            (None, None) => "by unknown authors".to_owned(),
        };

        let share = self.shares.entry(author).or_default();
        share.count += 1;
        if lack.is_none() {
            let (first_ms, last_ms) = share.span_ms.unwrap_or((stamp.unix_ms, stamp.unix_ms));
            share.span_ms = Some((first_ms.min(stamp.unix_ms), last_ms.max(stamp.unix_ms)));
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut shares: Vec<(&String, &Share)> = self.shares.iter().collect();
        shares.sort_by_key(|(_, share)| Reverse(share.count));
        let others = shares.split_off(shares.len().min(AUTHORS_MAX));

        let mut lines = vec!["Changes that this undoes:".to_owned()];
        lines.extend(
            shares.iter().map(|(author, share)| format!("  {} {author}{}", share.count, share.span())),
        );
        if !others.is_empty() {
            let count: usize = others.iter().map(|(_, share)| share.count).sum();
            let authors = if others.len() == 1 { "author" } else { "authors" };
            lines.push(format!("  {count} by {} other {authors}", others.len()));
        }

        if self.omissions.is_partial {
            lines.push(
                "  Others may be missing, because the history is compacted or could not be read.".to_owned(),
            );
        }
        if self.omissions.hides_authors {
            lines.push(format!("  {}", words::NEEDS_ROOT));
        }
        lines
    }
}

impl Share {
    fn span(&self) -> String {
        match self.span_ms {
            None => String::new(),
            Some((first_ms, last_ms)) if first_ms == last_ms => format!(", at {}", time_text(first_ms)),
            Some((first_ms, last_ms)) => format!(", from {} to {}", time_text(first_ms), time_text(last_ms)),
        }
    }
}

/// The changes of the keys that a plan writes, each as the index of the write and a revision, and whether some may be
/// missing.
async fn undone_changes(revert: &Revert<'_>, plan: &Plan, after_revision: i64) -> (Vec<(usize, i64)>, bool) {
    let indexes: BTreeMap<&[u8], usize> = plan.writes.iter().map(|write| write.key()).zip(0..).collect();
    let mut changes = Vec::new();
    let client = revert.client();
    let revisions = after_revision + 1..=plan.header.revision;
    let watched = history::visit_changes(&client, &revert.range, revisions, |kv| {
        changes.extend(indexes.get(&kv.key[..]).map(|index| (*index, kv.mod_revision)));
    });
    let is_complete = matches!(client.bounded(watched).await, Ok(Ok(true)));

    // The last put of a key has its stamp even if the history is compacted.
    let puts = plan.writes.iter().map(|write| write.mod_revision()).enumerate();
    changes.extend(puts.filter(|(_, revision)| *revision > 0));
    changes.sort_unstable();
    changes.dedup();
    (changes, !is_complete)
}

/// Each connection has a port of its own, so a script would count as many authors.
fn without_port(author: Author) -> Author {
    match author.address.parse::<SocketAddr>() {
        Ok(address) => Author { address: address.ip().to_string(), ..author },
        Err(_) => author,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_the_authors_of_most_changes() {
        let mut summary = Summary::default();
        let mut add = |user: String, port: i64| {
            let author = Author { user, address: format!("[::1]:{port}"), ..Author::default() };
            summary.add(Stamp { unix_ms: port * 1000, lack: 0, author: Some(author) });
        };
        (0..12).for_each(|number| add(format!("user{number}"), 1));
        [2, 3, 1].into_iter().for_each(|port| add("zoe".to_owned(), port));
        (0..2).for_each(|_| summary.add(Stamp::default()));

        let lines = summary.lines();
        assert_eq!(
            lines[1],
            r#"  3 by user "zoe" at ::1, from 1970-01-01T00:00:01.000Z to 1970-01-01T00:00:03.000Z"#
        );
        assert_eq!(lines[2], "  2 by unknown authors (not recorded)");
        assert_eq!(lines[3], r#"  1 by user "user0" at ::1, at 1970-01-01T00:00:01.000Z"#);
        assert_eq!(lines[11..], ["  4 by 4 other authors"]);
    }
}
