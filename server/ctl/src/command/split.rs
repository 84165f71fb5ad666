//! `why split`, `split save` and `split apply`: compare the two sides of a split brain, and carry the changes of one
//! over to the other. holdfastutl adds the directories of stopped members as sides.

mod accounts;
mod apply;
mod comparison;
mod file;
mod log;
mod origin;
mod outcome;
mod pair;
mod report;
mod running;
mod save;
mod source;
mod stopped;
mod unread;

use std::path::Path;

use holdfast_client::Client;

use self::pair::{FoundSides, Pair};
use self::report::{NoSplit, SplitReport};
pub use self::stopped::StoppedSide;
use self::unread::{UnreadEndpoint, with_login_advice};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::Format;

pub const FROM: Flag<String> =
    Flag::text("from", "", "an endpoint or a directory of the side that goes (required)");
pub const LIMIT: Flag<u64> =
    Flag::uint("limit", "10", "lines of each list, except with -w json (0: no limit)");

pub static WHY: Spec = Spec::leaf("split", "Compares the two sides of a split brain", |parsed| {
    Box::pin(async {
        if !parsed.texts().is_empty() {
            return Err(Exit::arguments(
                "why split command accepts no arguments; for data directories, use `holdfastutl why split`",
            ));
        }
        explain(parsed, Some(connect(parsed).await?), Vec::new()).await
    })
})
.long(
    "Compares the two sides of a split brain.

Give it endpoints of both sides. It says when and how the history has forked, and lists the writes that only one
side has, the keys in conflict, and the locks and elections with two holders. It changes nothing.
The exit code is 1 if no split is found, but an endpoint cannot be read.
For members that are not running, use `holdfastutl why split`.",
)
.flags(&[LIMIT.spec]);

pub static SPEC: Spec = Spec::holder(
    "split <subcommand>",
    "Carries the changes of one side of a split brain over to the other",
    &[&SAVE, &apply::SPEC],
)
.extension()
.group(Group::ClusterMaintenance);

static SAVE: Spec =
    Spec::leaf("save <filename>", "Writes the changes that only one side of a split brain has to a file", |parsed| {
        Box::pin(async {
            let [path] = parsed.os_arguments()[..] else {
                return Err(Exit::arguments(
                    "split save command needs 1 argument; for data directories, use `holdfastutl split save`",
                ));
            };
            save(parsed, Path::new(path), Some(connect(parsed).await?), Vec::new()).await
        })
    })
    .long(
        "Writes the changes that only one side of a split brain has to a file.

Give it endpoints of both sides, and name the side that goes with --from. The file contains values.
With authentication, the command needs the role root. For members that are not running, use `holdfastutl split save`.",
    )
    .flags(&[FROM.spec]);

async fn connect(parsed: &ParsedArgs) -> Result<Client, Exit> {
    let config = globals::config(parsed).await?;
    Client::connect_to_any(config).await.map_err(bad_connection).map_err(with_login_advice)
}

/// Prints the answer of `why split`. `client`: that of the running members, if the user has named any.
pub async fn explain(
    parsed: &ParsedArgs,
    client: Option<Client>,
    directories: Vec<StoppedSide>,
) -> CommandResult {
    let printer = parsed.printer()?;
    let (found, unread) = pair::find(parsed, client, directories).await?;
    let no_split = |description| {
        printer.print(&NoSplit { description, unread: &unread })?;
        if unread.is_empty() { Ok(()) } else { Err(Exit::silent(1)) }
    };
    let sources = match found {
        FoundSides::One(description) => return no_split(description),
        FoundSides::Two(sources) => *sources,
    };

    let limit = match parsed.get(LIMIT) {
        limit @ 1.. if printer.format != Format::Json => usize::try_from(limit).unwrap_or(usize::MAX),
        _ => usize::MAX,
    };
    let pair = Pair::compare(sources).await?;
    if let Some(description) = pair.one_history() {
        return no_split(description);
    }
    printer.print(&SplitReport::read(&pair, &unread, limit).await)
}

/// Runs `split save`.
pub async fn save(
    parsed: &ParsedArgs,
    path: &Path,
    client: Option<Client>,
    directories: Vec<StoppedSide>,
) -> CommandResult {
    let from = parsed.get(FROM);
    if from.is_empty() {
        return Err(Exit::arguments("name an endpoint or a directory of the side that goes with --from"));
    }
    if path.symlink_metadata().is_ok() {
        return Err(Exit::error(format!(
            "{} exists, and may have the only copy of some changes; choose another name",
            path.display()
        )));
    }

    let (found, unread) = pair::find(parsed, client, directories).await?;
    let sources = match found {
        FoundSides::One(description) => return Err(only_one_side(&description, &unread)),
        FoundSides::Two(sources) => *sources,
    };
    let Some(going) = sources.iter().position(|source| source.is_named(&from)) else {
        let [first, second] = sources.map(|source| source.description);
        let cause = unread::as_cause(&unread);
        return Err(Exit::arguments(format!(
            "--from {from:?} belongs to neither side: {first}; {second}{cause}"
        )));
    };

    let pair = Pair::compare(sources).await?;
    match pair.one_history() {
        Some(description) => Err(only_one_side(&description, &unread)),
        None => save::write(&pair, going, &unread, path).await,
    }
}

fn only_one_side(description: &str, unread: &[UnreadEndpoint]) -> Exit {
    Exit::error(format!(
        "only one side was found: {description}; name both sides{}",
        unread::as_cause(unread)
    ))
}
