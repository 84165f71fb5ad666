//! Rotates the log file when it is full, and removes or compresses old files.
//!
//! `etcd.log` is renamed to `etcd-2026-07-23T10-00-00.123.log`. A separate thread then removes files that are too old
//! or too many and compresses the others, so that this does not delay log lines.
//!
//! Source: lumberjack 2 (gopkg.in/natefinch/lumberjack.v2), which etcd uses: names, order, defaults.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use chrono::{Local, NaiveDateTime, Utc};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::config::Rotation;

/// Format of the time between the file's stem and its extension.
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const COMPRESSED: &str = ".gz";

/// The time for the names of files.
fn now(rotation: &Rotation) -> NaiveDateTime {
    if rotation.is_local { Local::now().naive_local() } else { Utc::now().naive_utc() }
}

/// The current log file.
pub struct RotatingFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    rotation: Rotation,
    /// Wakes the thread that cleans up old files; `None` if all of them are kept uncompressed.
    cleaner: Option<SyncSender<()>>,
}

impl RotatingFile {
    /// Opens the log file, and appends to it if it exists.
    pub fn open(path: &Path, rotation: &Rotation) -> io::Result<RotatingFile> {
        let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
        if let Some(directory) = directory {
            DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
        }
        let file = append(path)?;
        let bytes = file.metadata()?.len();
        let keeps_all = rotation.age_max.is_none() && rotation.backups_max.is_none();
        let cleaner = if keeps_all && !rotation.is_compressed {
            None
        } else {
            Some(start_cleaner(path.to_path_buf(), rotation.clone())?)
        };
        let rotating =
            RotatingFile { path: path.to_path_buf(), file, bytes, rotation: rotation.clone(), cleaner };
        rotating.wake_cleaner();
        Ok(rotating)
    }

    /// Writes a line, which is never split between files. A line that exceeds the limit gets a file of its own.
    pub fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let bytes = line.len() as u64;
        if self.bytes > 0 && self.bytes + bytes > self.rotation.bytes_max {
            // If the file cannot be renamed, it continues to grow, and the next line tries again. No line is lost.
            self.rotate().ok();
        }
        self.file.write_all(line)?;
        self.bytes += bytes;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        match fs::rename(&self.path, backup_path(&self.path, now(&self.rotation))) {
            // The file is missing: it was removed by another program, or an earlier attempt could not create the next
            // one.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        self.file = append(&self.path)?;
        self.bytes = 0;
        self.wake_cleaner();
        Ok(())
    }

    fn wake_cleaner(&self) {
        if let Some(cleaner) = &self.cleaner {
            // If the queue is full, the next cleaning has not begun yet and will find this file too.
            cleaner.try_send(()).ok();
        }
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Splits the name of a log file into its stem and its extension, which includes the dot.
fn name_parts(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let extension = text(path.extension());
    (text(path.file_stem()), if extension.is_empty() { extension } else { format!(".{extension}") })
}

fn backup_path(path: &Path, at: NaiveDateTime) -> PathBuf {
    let (stem, extension) = name_parts(path);
    path.with_file_name(format!("{stem}-{}{extension}", at.format(TIME)))
}

fn start_cleaner(path: PathBuf, rotation: Rotation) -> io::Result<SyncSender<()>> {
    let (wake, woken): (_, Receiver<()>) = sync_channel(1);
    std::thread::Builder::new().name("log-rotation".to_owned()).spawn(move || {
        while woken.recv().is_ok() {
            clean(&path, &rotation, now(&rotation));
        }
    })?;
    Ok(wake)
}

/// Removes old files that are too many or too old, and compresses the others. The next cleaning tries again to change
/// files that cannot be changed now. This is not logged, because the log is what is being cleaned.
fn clean(path: &Path, rotation: &Rotation, now: NaiveDateTime) {
    let oldest =
        rotation.age_max.and_then(|age| now.checked_sub_signed(chrono::Duration::from_std(age).ok()?));
    let mut kept: Vec<NaiveDateTime> = Vec::new();
    for (at, backup) in backups(path).unwrap_or_default() {
        let is_same_file = kept.last() == Some(&at);
        let exceeds_count = !is_same_file && rotation.backups_max.is_some_and(|count| kept.len() >= count);
        if exceeds_count || oldest.is_some_and(|oldest| at < oldest) {
            fs::remove_file(&backup).ok();
            continue;
        }
        if !is_same_file {
            kept.push(at);
        }
        if rotation.is_compressed && !backup.to_string_lossy().ends_with(COMPRESSED) {
            compress(&backup).ok();
        }
    }
}

/// Returns the old log files, newest first. The plain and the compressed version of the same file are adjacent.
fn backups(path: &Path) -> io::Result<Vec<(NaiveDateTime, PathBuf)>> {
    let (stem, extension) = name_parts(path);
    let directory =
        path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let plain = name.strip_suffix(COMPRESSED).unwrap_or(&name);
        let middle = plain.strip_prefix(&stem).and_then(|rest| rest.strip_prefix('-'));
        let time = middle.and_then(|rest| rest.strip_suffix(&extension));
        if let Some(at) = time.and_then(|time| NaiveDateTime::parse_from_str(time, TIME).ok()) {
            found.push((at, entry.path()));
        }
    }
    found.sort_by(|a, b| b.cmp(a));
    Ok(found)
}

/// Compresses a file. The original is removed only after the compressed file is complete and flushed.
fn compress(path: &Path) -> io::Result<()> {
    let mut name = OsString::from(path);
    name.push(COMPRESSED);
    let target = PathBuf::from(name);
    let compressed = File::open(path).and_then(|mut from| {
        let to = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&target)?;
        let mut encoder = GzEncoder::new(to, Compression::default());
        io::copy(&mut from, &mut encoder)?;
        encoder.finish()?.sync_all()
    });
    match compressed {
        Ok(()) => fs::remove_file(path),
        Err(error) => {
            fs::remove_file(&target).ok();
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::Duration;

    use chrono::DateTime;
    use flate2::read::GzDecoder;

    use super::*;

    fn at(text: &str) -> NaiveDateTime {
        DateTime::parse_from_rfc3339(text).expect("the test uses valid times").naive_utc()
    }

    fn names(directory: &Path) -> Vec<String> {
        let name = |entry: io::Result<fs::DirEntry>| {
            entry.expect("the directory is readable").file_name().to_string_lossy().into_owned()
        };
        let mut names: Vec<String> =
            fs::read_dir(directory).expect("the directory is readable").map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn full_file_is_rotated_without_splitting_or_losing_lines() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("new/etcd.log");
        let rotation = Rotation { bytes_max: 10, ..Rotation::parse("{}").expect("the settings are valid") };
        let mut written = Vec::new();
        for run in 0..2 {
            let mut file = RotatingFile::open(&path, &rotation).expect("the directory is writable");
            for line in ["1234\n", "5678\n", "a line that is too long\n", "9\n"] {
                let line = format!("{run}{line}");
                file.write_line(line.as_bytes()).expect("the file is writable");
                written.push(line);
                // The time in the file names has a resolution of a millisecond.
                std::thread::sleep(Duration::from_millis(2));
            }
        }
        let mut backups = backups(&path).expect("the directory is readable");
        backups.reverse();
        let files = backups.iter().map(|(_, path)| path).chain([&path]);
        let contents: Vec<String> =
            files.map(|path| fs::read_to_string(path).expect("the file is readable")).collect();
        assert_eq!(contents.concat(), written.concat());
        assert!(contents.iter().all(|text| text.len() <= 10 || text.lines().count() == 1), "{contents:?}");
        assert!(contents.len() > 4, "{contents:?}");
    }

    #[test]
    fn lines_are_written_after_the_file_was_removed_or_moved() {
        let temporary = tempfile::tempdir().expect("a temporary directory is created");
        let directory = temporary.path().join("logs");
        let path = temporary.path().join("logs/etcd.log");
        let rotation = Rotation { bytes_max: 10, ..Rotation::parse("{}").expect("the settings are valid") };
        let mut file = RotatingFile::open(&path, &rotation).expect("the directory is writable");
        let mut write = |line: &str| file.write_line(line.as_bytes()).expect("the file is writable");
        write("1 is long\n");
        fs::remove_file(&path).expect("the file exists");
        write("2 is long\n");
        assert_eq!(fs::read_to_string(&path).expect("a new file was created"), "2 is long\n");
        fs::rename(&directory, temporary.path().join("away")).expect("the directory can be renamed");
        write("3 is long\n");
        let kept =
            fs::read_to_string(temporary.path().join("away/etcd.log")).expect("the moved file still exists");
        assert_eq!(kept, "2 is long\n3 is long\n");
        fs::create_dir(&directory).expect("the directory can be created");
        write("4\n");
        assert_eq!(fs::read_to_string(&path).expect("a new file was created"), "4\n");
    }

    #[test]
    fn old_file_is_removed_although_a_newer_one_cannot_be() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("etcd.log");
        let backup = |day: &str| backup_path(&path, at(&format!("2026-07-{day}T10:00:00Z")));
        fs::write(backup("01"), "").expect("the directory is writable");
        // A folder cannot be removed as a file.
        fs::create_dir(backup("02")).expect("the directory is writable");
        let rotation = Rotation::parse("{\"maxage\": 3}").expect("the settings are valid");
        clean(&path, &rotation, at("2026-07-09T10:00:00Z"));
        assert_eq!(names(directory.path()), ["etcd-2026-07-02T10-00-00.000.log"]);
    }

    #[test]
    fn old_files_are_removed_and_the_others_compressed() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("etcd.log");
        for day in ["01", "02", "03", "04"] {
            let name = backup_path(&path, at(&format!("2026-07-{day}T10:00:00.5Z")));
            fs::write(name, format!("day {day}\n")).expect("the directory is writable");
        }
        for other in ["etcd.log", "etcd-x.log", "other-2026-07-01T10-00-00.500.log"] {
            fs::write(directory.path().join(other), "").expect("the directory is writable");
        }
        let now = at("2026-07-05T10:00:00Z");
        let rotation =
            Rotation::parse("{\"maxage\": 3, \"compress\": true}").expect("the settings are valid");
        clean(&path, &rotation, now);
        let others = ["etcd-x.log", "etcd.log", "other-2026-07-01T10-00-00.500.log"];
        let kept = |days: &[&str]| -> Vec<String> {
            let backups = days.iter().map(|day| format!("etcd-2026-07-{day}T10-00-00.500.log.gz"));
            backups.chain(others.map(str::to_owned)).collect()
        };
        assert_eq!(names(directory.path()), kept(&["02", "03", "04"]));
        let compressed = File::open(directory.path().join("etcd-2026-07-03T10-00-00.500.log.gz"))
            .expect("the compressed file exists");
        let mut text = String::new();
        GzDecoder::new(compressed).read_to_string(&mut text).expect("the compressed file is complete");
        assert_eq!(text, "day 03\n");
        let rotation = Rotation::parse("{\"maxbackups\": 1}").expect("the settings are valid");
        clean(&path, &rotation, now);
        assert_eq!(names(directory.path()), kept(&["04"]));
    }
}
