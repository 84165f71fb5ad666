//! `compaction`: deletes the history before a revision.

use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::print_line;

const PHYSICAL: Flag<bool> =
    Flag::bool("physical", "wait until the member has finished removing the old revisions");

pub static SPEC: Spec =
    Spec::leaf("compaction <revision>", "Discards the history of keys before a revision", |parsed| {
        Box::pin(compaction(parsed))
    })
    .long(
        "Discards the history of keys before a revision.

Earlier revisions can no longer be read or watched. The given revision and all later ones remain.",
    )
    .group(Group::KeyValue)
    .flags(&[PHYSICAL.spec]);

async fn compaction(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [revision] = words.as_slice() else {
        return Err(Exit::arguments("compaction command needs 1 argument"));
    };
    let revision = parse_int(revision, 10).map_err(Exit::error)?;
    let (client, _) = parsed.connect_bounded().await?;
    client.compact(pb::CompactionRequest { revision, physical: parsed.get(PHYSICAL) }).await?;
    print_line(&format!("compacted revision {revision}"))
}
