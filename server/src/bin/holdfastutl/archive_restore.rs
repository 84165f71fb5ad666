//! `snapshot restore` from an archive of continuous backups.

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::path::Path;

use holdfast_api::go::system::error_text;
use holdfast_archive::restore::{Restored, UNKNOWN_TTL_S};
use holdfast_core::base::{KeyRange, Revision};
use holdfast_core::internal::lineage::{Numbering, revision_after_skip};
use holdfast_ctl::archive::Archive;
use holdfast_ctl::archive::moment::Choice;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_member::disk::restore::RestoreOptions;
use holdfast_net::backup;
use sha2::{Digest as _, Sha256};

use crate::snapshot_restore::{OUTPUT, UNIQUE, make_unique};

/// Reads the chosen moment, and completes `options` for it.
pub async fn read(
    parsed: &ParsedArgs,
    archive: &Archive,
    options: &mut RestoreOptions,
) -> Result<Restored, Exit> {
    let mut choice = Choice::of(parsed)?;
    choice.accepts_disputed = options.skip_hash_check;
    let (generation, restored) = archive.run(move |archive| choice.read(archive, &KeyRange::all())).await?;
    let Restored { moment, backup, records, .. } = &restored;
    print_error_line(&format!(
        "Restoring generation {} at {moment}. Keys: {}. Leases: {}.",
        generation.number,
        records.len(),
        backup.leases.len()
    ));
    warnings(&restored).iter().for_each(|warning| print_error_line(&format!("Warning: {warning}")));

    // Members with different data must not form a cluster. That can happen while an archive grows.
    options.bootstrap.token += &format!("-{}-{:x}", generation.number, hash_of(&restored));
    if parsed.get(UNIQUE) {
        make_unique(options, moment.revision);
    }

    let saved = generation.extent().map_or(moment.revision, |(_, last)| last.revision);
    if options.numbering == Numbering::Skips && parsed.is_on_command_line(OUTPUT) {
        // The file may be restored by etcd, which skips no revisions by itself.
        let Revision(first) = revision_after_skip(Revision(saved), chrono::Utc::now().timestamp_millis());
        options.bump_revision = first.abs_diff(moment.revision);
        print_error_line(&format!("The new cluster begins at revision {first} or later."));
    } else if options.numbering == Numbering::Continues
        && moment.revision.saturating_add_unsigned(options.bump_revision) < saved
    {
        print_error_line(&format!(
            "Warning: with these flags, the revisions up to {saved} will be used a second time."
        ));
    }

    options.bootstrap.token += &format!("-{}", options.bump_revision);
    Ok(restored)
}

/// What the restore had to guess or to change.
fn warnings(restored: &Restored) -> Vec<String> {
    const NAMED_LEASES_MAX: usize = 10;
    let mut warnings = Vec::new();

    if restored.has_uncertain_accounts {
        warnings
            .push("users or roles changed at about this moment. Check them after the restore.".to_owned());
    }
    if restored.accounts.is_none() && restored.backup.auth.as_ref().is_some_and(|auth| !auth.users.is_empty())
    {
        warnings.push("users and roles are those of the last base. Check them after the restore.".to_owned());
    }
    if restored.had_alarms {
        warnings.push("the cluster had alarms at the last base, which are not restored.".to_owned());
    }

    let guessed = &restored.guessed_leases;
    if !guessed.is_empty() {
        let ids = Vec::from_iter(guessed.iter().take(NAMED_LEASES_MAX).map(|id| format!("{:016x}", id.0)))
            .join(", ");
        warnings.push(format!(
            "leases whose TTL was never read get {UNKNOWN_TTL_S} seconds: {} in all, such as {ids}.",
            guessed.len()
        ));
    }
    warnings
}

/// Identifies a state of a generation. Leases and users can change while the revision stays.
fn hash_of(Restored { backup, .. }: &Restored) -> u64 {
    let auth_revision = backup.auth.as_ref().map_or(0, |auth| auth.revision);
    let leases = backup.leases.iter().flat_map(|lease| [lease.id.0, lease.ttl_s]);
    let numbers = [backup.revision, backup.index.0.cast_signed(), auth_revision.cast_signed()]
        .into_iter()
        .chain(leases);
    let hash = numbers.fold(Sha256::new(), |hash, number| hash.chain_update(number.to_le_bytes())).finalize();
    u64::from_le_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

/// Writes an ordinary snapshot.
pub fn write_snapshot(mut restored: Restored, options: &RestoreOptions, path: &Path) -> CommandResult {
    restored.backup = options.with_raised_revision(restored.backup).map_err(Exit::error)?;
    // `read` has made this id depend on the state and on the new revision.
    let token = format!("restored-{:x}", options.bootstrap.cluster_id());

    save(path, |file| write_state(restored, file))?;
    print_error_line(&format!("Restore each member from this file, with --initial-cluster-token {token}"));
    Ok(())
}

fn write_state(restored: Restored, mut file: &File) -> io::Result<()> {
    let history = [restored.records].into_iter();
    backup::write(&restored.backup, restored.version, history, BufWriter::new(file))?.0.flush()?;

    file.rewind()?;
    let mut hash = Sha256::new();
    io::copy(&mut file, &mut hash)?;
    file.write_all(&hash.finalize())
}

/// The path that stands for the standard output.
pub const STANDARD_OUTPUT: &str = "-";

/// A snapshot is not written in order, so it is completed in a temporary file.
fn print(fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let mut file = tempfile::tempfile()?;
    fill(&file)?;
    file.rewind()?;

    io::copy(&mut file, &mut io::stdout())?;
    io::stdout().flush()
}

/// Creates a snapshot file. It gets its name when it is complete, and replaces no other.
pub fn save(path: &Path, fill: impl FnOnce(&File) -> io::Result<()>) -> CommandResult {
    if path.as_os_str() == STANDARD_OUTPUT {
        return print(fill)
            .map_err(|error| Exit::error(format!("write the snapshot: {}", error_text(&error))));
    }

    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let create = || {
        let partial = tempfile::NamedTempFile::new_in(directory)?;
        fill(partial.as_file())?;
        partial.as_file().sync_all()?;
        partial.persist_noclobber(path)?;
        File::open(directory)?.sync_all()
    };

    create().map_err(|error| Exit::error(format!("write {}: {}", path.display(), error_text(&error))))?;
    print_error_line(&format!("Snapshot saved at {}", path.display()));
    Ok(())
}
