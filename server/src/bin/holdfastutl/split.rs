//! `why split` and `split save` for sides whose members are not running.

use std::ffi::OsStr;
use std::path::Path;

use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_api::replacement::owners;
use holdfast_ctl::cli::globals;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{FlagSpec, Spec};
use holdfast_ctl::client::Client;
use holdfast_ctl::command::split::{self, StoppedSide};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_incident::Timeline;
use holdfast_member::journal::read_timeline;

use crate::rescue;

/// The flags for a side that runs, and for a damaged directory.
const FLAGS: &[FlagSpec] = &[
    globals::AUTH_JWT_TOKEN.spec,
    globals::CACERT.spec,
    globals::CERT.spec,
    globals::COMMAND_TIMEOUT.spec,
    globals::DEBUG.spec,
    globals::DIAL_TIMEOUT.spec,
    globals::DISCOVERY_SRV.spec,
    globals::DISCOVERY_SRV_NAME.spec,
    FlagSpec { default: "", about: "endpoints of a side that runs", ..globals::ENDPOINTS.spec },
    globals::HEX.spec,
    globals::INSECURE_DISCOVERY.spec,
    globals::INSECURE_SKIP_TLS_VERIFY.spec,
    globals::INSECURE_TRANSPORT.spec,
    globals::KEEPALIVE_TIME.spec,
    globals::KEEPALIVE_TIMEOUT.spec,
    globals::KEY.spec,
    globals::MAX_RECV_BYTES.spec,
    globals::MAX_REQUEST_BYTES.spec,
    globals::PASSWORD.spec,
    globals::USER.spec,
    FlagSpec { about: "use the intact part of a damaged data directory", ..rescue::SKIP_HASH_CHECK.spec },
];

pub static WHY: Spec = Spec::holder(
    "why <subcommand>",
    "Explains a split brain from the directories of stopped members",
    &[&WHY_SPLIT],
)
.extension()
.persistent_flags(FLAGS);

static WHY_SPLIT: Spec =
    Spec::leaf("split <data-dir>...", "Compares the two sides of a split brain", |parsed| {
        Box::pin(async {
            let directories = read_all(parsed, &parsed.os_arguments())?;
            split::explain(parsed, connect(parsed).await?, directories).await
        })
    })
    .long(
        "Compares the two sides of a split brain.

Name the data directories of both sides, or those of one side and the --endpoints of the other.
The directories are not changed. The answer is that of `holdfastctl why split`.",
    )
    .flags(&[split::LIMIT.spec]);

pub static SPEC: Spec =
    Spec::holder("split <subcommand>", "Saves the changes of one side of a split brain", &[&SAVE])
        .extension()
        .persistent_flags(FLAGS);

static SAVE: Spec = Spec::leaf(
    "save <filename> <data-dir>...",
    "Writes the changes that only one side of a split brain has to a file",
    |parsed| Box::pin(save(parsed)),
)
.long(
    "Writes the changes that only one side of a split brain has to a file.

Name the data directories of both sides, or those of one side and the --endpoints of the other.
The directories are not changed. The file contains values, and is for `holdfastctl split apply`.",
)
.flags(&[split::FROM.spec]);

async fn save(parsed: &ParsedArgs) -> CommandResult {
    let [file, paths @ ..] = &parsed.os_arguments()[..] else {
        return Err(Exit::arguments(
            "split save needs the name of the file, and at least one data directory",
        ));
    };
    let directories = read_all(parsed, paths)?;
    split::save(parsed, Path::new(file), connect(parsed).await?, directories).await
}

async fn connect(parsed: &ParsedArgs) -> Result<Option<Client>, Exit> {
    if !parsed.is_on_command_line(globals::ENDPOINTS) {
        return Ok(None);
    }
    Ok(Some(parsed.connect().await?.0))
}

fn read_all(parsed: &ParsedArgs, paths: &[&OsStr]) -> Result<Vec<StoppedSide>, Exit> {
    if paths.is_empty() {
        return Err(Exit::arguments("name at least one data directory; if both sides run, use holdfastctl"));
    }
    paths.iter().map(|path| read(parsed, Path::new(path))).collect()
}

fn read(parsed: &ParsedArgs, path: &Path) -> Result<StoppedSide, Exit> {
    let name = path.display().to_string();
    let no_member = || Exit::error(format!("{name} is not the data directory of a Holdfast member"));
    let member = rescue::find_member(path, None).ok_or_else(no_member)?;
    print_error_line(&format!("Reading {name}"));
    let rescued = member.rescue().map_err(Exit::error)?;
    rescue::check_damage(&rescued.report, parsed)?;

    let mut doubts: Vec<String> = rescued.report.damage.iter().map(|damage| format!("{damage}.")).collect();
    let revision = rescued.report.revision;
    if let Some((_, certain)) = rescued.report.uncertain_from.filter(|(_, certain)| *certain < revision) {
        doubts.push(format!("The writes in {name} after revision {certain} may not have been acknowledged."));
    }

    let files = Some(path.join("member")).filter(|files| files.is_dir()).unwrap_or_else(|| path.to_owned());
    let owner = *owners(&files, &files.join("wal")).first().ok_or_else(no_member)?;
    // Without a timeline, the answer says that the beginning of the split is unknown.
    let lines = read_timeline(&files, &TimelineRequest::default()).ok();
    let timeline = lines.map(|lines| Timeline::read(owner.member_id.0, &lines, None));
    Ok(StoppedSide { path: name, owner, state: rescued.into_state(), revision, timeline, doubts })
}
