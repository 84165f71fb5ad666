//! `snapshot restore` from an archive of continuous backups.

use std::io::{self, BufWriter, Seek as _, Write as _};
use std::path::Path;

use holdfast_api::go::system::error_text;
use holdfast_archive::catalog::Catalog;
use holdfast_archive::names::Name;
use holdfast_archive::restore::Restored;
use holdfast_core::base::KeyRange;
use holdfast_ctl::archive::Archive;
use holdfast_ctl::archive::moment::Choice;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_net::backup;
use holdfast_server::disk::restore::RestoreOptions;
use sha2::{Digest as _, Sha256};

use crate::snapshot_restore::{BUMP_REVISION, UNIQUE, make_unique};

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
    if restored.has_uncertain_accounts {
        print_error_line(
            "Warning: users or roles changed at about this moment. Check them after the restore.",
        );
    }
    // Members with different data must not form a cluster. That can happen while an archive grows.
    options.bootstrap.token += &format!("-{}-{:x}", generation.number, hash_of(&restored));
    if parsed.get(UNIQUE) {
        make_unique(options, moment.revision);
    }
    if !parsed.is_on_command_line(BUMP_REVISION) {
        let cluster = options.bootstrap.cluster_id().0;
        let member = options.bootstrap.member_id().map_or(0, |id| id.0);
        let lowest = moment.revision.saturating_add_unsigned(options.bump_revision);
        let revision = archive.run(move |archive| reserve(archive, cluster, member, lowest)).await?;
        options.bump_revision = revision.abs_diff(moment.revision);
        print_error_line(&format!("The new cluster begins at revision {revision}."));
    }
    options.bootstrap.token += &format!("-{}", options.bump_revision);
    Ok(restored)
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

/// Returns a revision that was never used, and records it in the archive.
fn reserve(archive: &Archive, cluster: u64, member: u64, lowest: i64) -> Result<i64, Exit> {
    let mut reservation = Catalog::read(archive).map_err(Exit::error)?.reserve(cluster, member);
    reservation.revision = reservation.revision.max(lowest);
    if let Err(error) = archive.create(Name::Reservation(reservation), &[]) {
        print_error_line(&format!(
            "Warning: {error}. Another restore can get the same revisions until the new cluster is in this archive."
        ));
    }
    Ok(reservation.revision)
}

/// Writes an ordinary snapshot. It gets its name when it is complete, and replaces no file.
pub fn write_snapshot(mut restored: Restored, options: &RestoreOptions, path: &Path) -> CommandResult {
    restored.backup = options.with_raised_revision(restored.backup).map_err(Exit::error)?;
    write_file(restored, path)
        .map_err(|error| Exit::error(format!("write {}: {}", path.display(), error_text(&error))))?;
    print_error_line(&format!("Snapshot saved at {}", path.display()));
    Ok(())
}

fn write_file(restored: Restored, path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let partial = tempfile::NamedTempFile::new_in(directory)?;
    let mut file = partial.as_file();
    backup::write(&restored.backup, restored.version, [restored.records].into_iter(), BufWriter::new(file))?
        .0
        .flush()?;
    file.rewind()?;
    let mut hash = Sha256::new();
    io::copy(&mut file, &mut hash)?;
    file.write_all(&hash.finalize())?;
    file.sync_all()?;
    partial.persist_noclobber(path)?;
    std::fs::File::open(directory)?.sync_all()
}
