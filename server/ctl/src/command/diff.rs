//! `diff`: shows the differences between two revisions. etcdctl has no such command, but any etcd supports it.

use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Changed, RevisionDifference};
use crate::read::diff::{at, compare_page};

const PREFIX: Flag<bool> = Flag::bool("prefix", "compare all keys that start with <key>");

pub static SPEC: Spec = Spec::leaf(
    "diff <from-revision> <to-revision> [key] [range_end]",
    "Shows the keys that changed between two revisions",
    |parsed| Box::pin(diff(parsed)),
)
.extension()
.long(
    "Shows the keys that changed between two revisions.

Without a key, all keys are compared. Neither revision may be compacted.
With range_end, the range is from key up to, but not including, range_end.",
)
.group(Group::KeyValue)
.flags(&[PREFIX.spec]);

async fn diff(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.words();
    let (revisions, keys) = words.split_at(words.len().min(2));
    let [from, to] = revisions else {
        return Err(Exit::arguments("diff command needs two revisions and an optional range of keys"));
    };
    let revision = |word: &Vec<u8>| parse_int(&String::from_utf8_lossy(word), 10).map_err(Exit::arguments);
    let from = revision(from)?;
    let to = revision(to)?;
    let (key, range_end) = match keys {
        [] => (vec![0], vec![0]),
        [prefix] if parsed.get(PREFIX) => prefix_range(prefix.clone()),
        [key] => (key.clone(), Vec::new()),
        [key, end] if !parsed.get(PREFIX) => (key.clone(), end.clone()),
        _ => {
            return Err(Exit::arguments(
                "diff command takes one key with --prefix, else a key and a range_end",
            ));
        }
    };
    let (client, printer) = parsed.connect_bounded().await?;
    let mut range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
    let mut changes = Vec::new();
    loop {
        let page = compare_page(&client, &range, [from, to]).await?;
        for key in page.keys.keys() {
            changes
                .push(Changed { before: at(&client, key, from).await?, after: at(&client, key, to).await? });
        }
        match page.next {
            Some(next) => range.key = next,
            None => return printer.print(&RevisionDifference { header: page.header, changes }),
        }
    }
}
