//! Explains why a file is not a snapshot.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use holdfast_api::go::system::error_text;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_net::backup::HASH_BYTES;
use holdfast_net::bolt::stated_bytes;

/// Formats of other files: the offset of their signature, the signature, and the description with the remedy.
const FORMATS: [(usize, &[u8], &str); 10] = [
    (0, b"\x1f\x8b", "it is compressed with gzip; decompress it with gunzip"),
    (0, b"\x28\xb5\x2f\xfd", "it is compressed with zstd; decompress it with unzstd"),
    (0, b"\xfd7zXZ\0", "it is compressed with xz; decompress it with unxz"),
    (0, b"BZh", "it is compressed with bzip2; decompress it with bunzip2"),
    (0, b"\x04\x22\x4d\x18", "it is compressed with lz4; decompress it with unlz4"),
    (0, b"PK\x03\x04", "it is a zip archive; extract it with unzip"),
    (257, b"ustar", "it is a tar archive; extract it with `tar -xf`"),
    (0, b"HFASTENC", "it is an encrypted part of an archive; pass its key with --encryption-key-file"),
    (0, b"HFASTWAL", "it is a segment of a member's log; pass the member's data directory instead"),
    (0, b"HFASTCKP", "it is a checkpoint of a member; pass the member's data directory instead"),
];

/// A snapshot consists of whole sectors. If a client has saved it, a SHA-256 follows.
const SECTOR_BYTES: usize = 512;

/// Opens a file that looks like a snapshot.
pub fn open(path: &Path) -> Result<File, Exit> {
    let failed = |action, error| Exit::error(format!("{action} {}: {}", path.display(), error_text(&error)));
    fs::metadata(path).map_err(|error| failed("stat", error))?;
    check(path)?;
    File::open(path).map_err(|error| failed("open", error))
}

/// Refuses a path that is obviously not a snapshot. The caller reports a file that cannot be read.
pub fn check(path: &Path) -> CommandResult {
    for directory in [path, &path.join("member")].into_iter().filter(|directory| directory.is_dir()) {
        if let Err(error) = fs::read_dir(directory) {
            let directory = directory.display();
            let error = error_text(&error);
            return Err(Exit::error(format!(
                "open {directory}: {error}; run this as the user of the member"
            )));
        }
    }
    let Some(description) = describe(path) else { return Ok(()) };
    // Scripts search for the text of bbolt.
    Err(Exit::error(format!("invalid database: {} is not a snapshot: {description}", path.display())))
}

/// Returns the error for a file that looks like a snapshot, with its length if that is a likely cause.
pub fn explain(error: impl Display, path: &Path) -> Exit {
    let bytes = fs::metadata(path).ok().filter(fs::Metadata::is_file).map_or(0, |metadata| metadata.len());
    let rest = (bytes % SECTOR_BYTES as u64) as usize;
    if rest == 0 || rest == HASH_BYTES {
        return Exit::error(error);
    }
    Exit::error(format!(
        "{error}: the length of {}, {bytes} bytes, is invalid for a snapshot; it may be truncated",
        path.display()
    ))
}

fn describe(path: &Path) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    if metadata.is_dir() {
        return Some(describe_directory(path).to_owned());
    }
    // Opening a pipe can block.
    if !metadata.is_file() {
        return Some("it is a pipe or a device; write the snapshot to a file first".to_owned());
    }
    let file = File::open(path).ok()?;
    let mut head = Vec::new();
    (&file).take(SECTOR_BYTES as u64).read_to_end(&mut head).ok()?;
    // An archive can contain the meta of a snapshot at an offset where one is valid, so signatures come first.
    let has = |offset: usize, signature| head.get(offset..).is_some_and(|rest| rest.starts_with(signature));
    if let Some((.., description)) = FORMATS.iter().find(|(offset, signature, _)| has(*offset, *signature)) {
        return Some((*description).to_owned());
    }
    match stated_bytes(&file).ok()? {
        Some(bytes) if bytes <= metadata.len() => None,
        Some(bytes) => Some(format!(
            "it is truncated, with {} of at least {bytes} bytes; copy or save it again",
            metadata.len()
        )),
        None => Some(describe_unknown(path, &head).to_owned()),
    }
}

/// Describes a file that has no signature and no meta of bbolt. `head`: its first bytes.
fn describe_unknown(path: &Path, head: &[u8]) -> &'static str {
    let is_text = |byte: &u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
    if head.is_empty() {
        "the file is empty; copy or save it again"
    } else if head.iter().all(|byte| *byte == 0) {
        "it begins with zeros, like a copy that was interrupted; copy or save it again"
    } else if head.iter().all(is_text) {
        "it contains text, such as an error message or base64; decode it, or save the snapshot again"
    } else if path.extension().is_some_and(|extension| extension == "wal" || extension == "snap") {
        "it has the name of a file of etcd's log; the database of etcd is the file member/snap/db"
    } else {
        "its beginning is damaged, encrypted or of an unknown format; use a file from `etcdctl snapshot save`"
    }
}

fn describe_directory(path: &Path) -> &'static str {
    let member = path.join("member");
    if member.join("snap/db").exists() {
        "it is a data directory of etcd; the database is its file member/snap/db, which needs --skip-hash-check"
    } else if path.join("snap/db").exists() {
        "it is a member directory of etcd; the database is its file snap/db, which needs --skip-hash-check"
    } else if member.join("snap").exists() {
        "it is a backup of etcd's v2 store, which etcd 3.6 and later cannot read"
    } else {
        "it is a directory without the files of a member; pass a snapshot file, or the directory that contains `member`"
    }
}
