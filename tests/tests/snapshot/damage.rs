//! After damage at any place, a rescue returns the keys of one revision, with at least everything before the damage.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_member::disk::rescue::{FileFault, RescueError, RescueReport, StoppedMember};
use holdfast_net::backup::{Snapshot, SnapshotReadError};
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::files;
use super::random_member::{Keys, LAYOUT, RandomMember};

/// Rescues a member, and checks that the keys are those of its history as far as the report calls them certain.
fn rescue(member: &RandomMember, case: &str) -> Result<RescueReport, RescueError> {
    let mut stopped = StoppedMember::find(&member.directory, None).expect("it is the directory of a member");
    stopped.layout = LAYOUT;
    let rescued = stopped.rescue()?;
    let report = rescued.report.clone();
    let certain = report.uncertain_from.map_or(report.revision, |(_, revision)| revision);
    let image = rescued.into_snapshot();
    let snapshot = Snapshot::read(image.as_slice()).expect("the snapshot is valid");
    assert_eq!(snapshot.backup().revision, report.revision, "{case}");
    let mut keys = Keys::new();
    let visited = snapshot.for_each_record::<SnapshotReadError>(&mut |record| {
        if record.main <= certain {
            keys.insert(Bytes::copy_from_slice(&record.key), record.value);
        }
        Ok(())
    });
    visited.expect("the snapshot is valid");
    assert!(keys == member.revisions[certain as usize - 1], "{case}: {report:?}");
    assert!(!report.may_have_loss() || !report.damage.is_empty(), "{case}: {report:?}");
    Ok(report)
}

/// Flips a bit, overwrites a block, shortens the file or removes it. Returns the first offset that is affected.
fn damage(file: &Path, rng: &mut ChaCha8Rng) -> u64 {
    let mut bytes = fs::read(file).expect("the file exists");
    let mut at = rng.random_range(0..bytes.len());
    match rng.random_range(0..8) {
        0 => {
            fs::remove_file(file).expect("the file exists");
            return 0;
        }
        1 => bytes.truncate(at),
        2 => {
            at -= at % 4096;
            let end = bytes.len().min(at + 4096);
            rng.fill(&mut bytes[at..end]);
        }
        kind => {
            // The headers of files and frames are at the beginning of a block.
            at = if kind == 3 { at - at % 4096 + at % 64 } else { at };
            bytes[at] ^= 1 << rng.random_range(0..8);
        }
    }
    fs::write(file, bytes).expect("scratch is writable");
    at as u64
}

/// The lowest revision that a rescue must reach if these files are damaged from these offsets on.
fn revision_before(member: &RandomMember, damaged: &[(PathBuf, u64)]) -> i64 {
    let is_whole = |file: &PathBuf| file.exists() && damaged.iter().all(|(other, _)| other != file);
    let (start, first_frame) = match member.checkpoints.iter().rfind(|(file, ..)| is_whole(file)) {
        Some((_, revision, marker)) => (*revision, marker.0 as usize),
        None => (1, 0),
    };
    let mut previous = start;
    for (frame, next) in member.frames.iter().zip(1..).skip(first_frame) {
        let is_hit = damaged.iter().any(|(file, at)| *file == frame.file && *at < frame.bytes.end);
        if is_hit || !frame.file.exists() {
            return previous;
        }
        let revision = member.frames.get(next).map_or(member.revision(), |next| next.revision_before);
        // More changes than a frame holds come from the checkpoint of a leader.
        if revision > previous + 2 {
            return previous;
        }
        previous = revision;
    }
    previous
}

#[test]
fn rescue_returns_a_prefix_of_the_history_and_reports_what_is_lost() {
    let (mut lossy_count, mut harmless_count, mut partial_count) = (0, 0, 0);
    for seed in 0..12 {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let checkpoint_turns: &[u32] = [&[][..], &[60], &[25, 50, 75]][seed as usize % 3];
        let member = RandomMember::write(scratch.path(), seed, [1, 3][seed as usize % 2], checkpoint_turns);
        let whole = rescue(&member, &format!("seed {seed}")).expect("nothing is damaged");
        assert_eq!((whole.revision, &whole.damage[..]), (member.revision(), &[][..]), "seed {seed}");
        assert!(whole.has_other_voters || whole.lines().is_empty(), "seed {seed}: {whole:?}");
        let mut all = [files(&scratch.path().join("ckpt")), files(&scratch.path().join("wal"))].concat();
        all.retain(|file| file.extension().is_some_and(|extension| extension != "spare"));
        let last_segment = all.last().expect("there is a log").clone();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        for round in 0..60 {
            let chosen = all.choose_multiple(&mut rng, 1 + round % 3);
            let saved: Vec<_> = chosen.map(|file| (file, fs::read(file).expect("the file exists"))).collect();
            let damaged: Vec<_> =
                saved.iter().map(|(file, _)| ((*file).clone(), damage(file, &mut rng))).collect();
            let case = format!("seed {seed}, round {round}, {damaged:?}");
            let revision_min = revision_before(&member, &damaged);
            match rescue(&member, &case) {
                Ok(report) => {
                    assert!(report.revision >= revision_min, "{case}: {revision_min}, {report:?}");
                    // Nothing in the other files proves that the last segment or its last write has existed.
                    let last_write = member.frames.last().expect("there is a log").bytes.start;
                    let is_traceless =
                        !last_segment.exists() || damaged.contains(&(last_segment.clone(), last_write));
                    let is_lossy = report.revision < member.revision();
                    assert!(!is_lossy || report.may_have_loss() || is_traceless, "{case}: {report:?}");
                    lossy_count += u32::from(is_lossy);
                    harmless_count += u32::from(!is_lossy && !report.damage.is_empty());
                    partial_count += u32::from(report.checkpoint_revision.is_some());
                }
                Err(error) => assert!(
                    revision_min == 1 && matches!(error, RescueError::Nothing { .. }),
                    "{case}: {error}"
                ),
            }
            saved.into_iter().for_each(|(file, bytes)| fs::write(file, bytes).expect("scratch is writable"));
        }
    }
    assert!(
        lossy_count > 100 && harmless_count > 100 && partial_count > 3,
        "{lossy_count}, {harmless_count}, {partial_count}"
    );
}

#[test]
fn only_checkpoint_is_used_up_to_its_damage() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = RandomMember::write(scratch.path(), 1, 1, &[99]);
    fs::remove_dir_all(scratch.path().join("wal")).expect("there is a log");
    let (file, revision, _) = &member.checkpoints[0];
    let whole = fs::read(file).expect("there is a checkpoint");
    let with_damage = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        fs::write(file, bytes).expect("scratch is writable");
        rescue(&member, &format!("offset {at}"))
    };
    // Without the first record of the history, nothing proves that there were no users.
    assert!(matches!(with_damage(1_000), Err(RescueError::Nothing { .. })));
    let part = with_damage(whole.len() - 100).expect("the first records are whole");
    assert!(
        (2..*revision).contains(&part.revision) && part.checkpoint_revision == Some(*revision),
        "{part:?}"
    );
    let without_footer = with_damage(whole.len() - 1).expect("all records are whole");
    assert_eq!((without_footer.revision, without_footer.checkpoint_revision), (*revision, None));
}

#[test]
fn missing_last_segment_is_noticed_by_the_missing_spare_file() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = RandomMember::write(scratch.path(), 1, 1, &[]);
    let log = files(&scratch.path().join("wal"));
    log[1..].iter().for_each(|file| fs::remove_file(file).expect("the file exists"));
    let report = rescue(&member, "one segment").expect("the first segment is whole");
    let damage: Vec<_> = report.damage.iter().map(|damage| (&damage.path, damage.cause)).collect();
    assert_eq!(damage, [(&scratch.path().join("wal/0000000000000002.wal"), FileFault::ProbablyMissing)]);
}

#[test]
fn report_names_the_lost_entries_and_the_uncertain_ones() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = RandomMember::write(scratch.path(), 1, 3, &[]);
    let whole = rescue(&member, "whole").expect("nothing is damaged");
    let second = scratch.path().join("wal/0000000000000002.wal");
    fs::remove_file(&second).expect("the file exists");
    let report = rescue(&member, "without a segment").expect("the first segment is whole");
    let (first_uncertain, certain_revision) =
        report.uncertain_from.expect("the last commit is in the next frame");
    let (lines, first_lost) = (report.lines(), report.index.0 + 1);
    assert_eq!(lines[0], format!("{}: this segment is missing", second.display()));
    assert_eq!(lines[1], format!("The last revision that is kept is {}.", report.revision));
    assert!(lines[2].starts_with(&format!("Lost: entries {first_lost} to {} of", whole.index)), "{lines:?}");
    assert!(
        lines[4].starts_with(&format!("The data is certain up to revision {certain_revision}.")),
        "{lines:?}"
    );
    assert!(
        lines[4].contains(&format!(" {first_uncertain}")) && first_uncertain <= report.index,
        "{lines:?}"
    );
}
