//! `accept-loss`: lets a member that doubts its log continue without the members for which it waits.
//!
//! It works through the data directory, because a login needs the leader that such a cluster lacks.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use holdfast_api::go::system::error_text;
use holdfast_core::storage::ledger::{self, Doubt, Ledger};
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print;
use holdfast_member::disk::ledger_writer::CONSENT_FILE;

const DATA_DIR: Flag<String> =
    Flag::text("data-dir", "", "data directory of the member that waits (required)");
const YES: Flag<bool> = Flag::bool("yes", "accept the loss; without this flag, nothing is changed");

pub static SPEC: Spec = Spec::leaf(
    "accept-loss",
    "Lets a member that may have lost writes continue without the others",
    |parsed| Box::pin(async { accept_loss(parsed) }),
)
.long(
    "Lets a member that may have lost writes continue without the others.

A member whose log is damaged at its end, or is an older copy, waits until all other voters have shown
what it lacks. If one of them is gone for good, this command says what may be lost, and with --yes ends
the wait. The member may be running.",
)
.flags(&[DATA_DIR.spec, YES.spec]);

const RISK: &str = "\
If it continues, a write is lost if this member has acknowledged and forgotten it, and no running voter has it.
Its revision may then be used again. Start all other members that still have their data first.
A learner does not count: if it has the write, save its data with `snapshot save` instead.
A member that is given up must not return: remove it when the cluster has a leader.";

/// Root may run the command for a member of another user. The directory keeps all others out.
const READABLE: u32 = 0o644;

fn accept_loss(parsed: &ParsedArgs) -> CommandResult {
    let data_dir = PathBuf::from(parsed.os_text(DATA_DIR));
    if data_dir.as_os_str().is_empty() {
        return Err(Exit::error("required flag(s) \"data-dir\" not set"));
    }

    let member = data_dir.join("member");
    let Some(doubt) = read_doubt(&member)? else {
        return print(b"This member has recorded no doubt about its log, so there is nothing to accept.\n");
    };
    if !doubt.may_be_accepted() {
        return Err(Exit::error(
            "the cluster has refused this data directory, so the member cannot continue with it; while a majority \
             runs, use `holdfastctl member replace`; otherwise run `holdfastutl snapshot restore` on the \
             directory with the newest data",
        ));
    }

    // A member that was killed at once has stored its doubt without an explanation.
    if !doubt.explanation.is_empty() {
        print(format!("The member reports: {}.\n", doubt.explanation).as_bytes())?;
    }
    print(format!("{RISK}\n").as_bytes())?;
    if !parsed.get(YES) {
        return Err(Exit::error("nothing was changed; add --yes to accept this"));
    }

    let path = member.join(CONSENT_FILE);
    fs::write(&path, doubt.id.to_le_bytes())
        .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(READABLE)))
        .map_err(|error| Exit::error(format!("write {}: {}", path.display(), error_text(&error))))?;
    print(b"Accepted. A running member continues within seconds, and a stopped one at its next start.\n")
}

fn read_doubt(member: &Path) -> Result<Option<Doubt>, Exit> {
    let path = member.join(ledger::FILE);
    let contents = match fs::read(&path) {
        Ok(contents) => contents,
        Err(error) if error.kind() == ErrorKind::NotFound && member.join("ckpt").is_dir() => return Ok(None),
        Err(error) => return Err(Exit::error(format!("open {}: {}", path.display(), error_text(&error)))),
    };

    let ledger = Ledger::decode(contents.into());
    let ledger =
        ledger.map_err(|_| Exit::error(format!("{} is damaged; start the member first", path.display())))?;
    Ok(ledger.doubt().cloned())
}
