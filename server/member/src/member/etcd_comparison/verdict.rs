//! Keeps the result of the comparison of the keys across restarts, after which there may be no member to compare with.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use tracing::warn;

use super::Finding;
use crate::disk::from_etcd::VERDICT_FILE;

/// Shape: one of the words `equal` and `different`, and a line feed.
pub struct ComparisonFile {
    path: PathBuf,
}

impl ComparisonFile {
    pub fn new(member: &Path) -> ComparisonFile {
        ComparisonFile { path: member.join(VERDICT_FILE) }
    }

    pub fn read(&self) -> Finding {
        match fs::read_to_string(&self.path).as_deref() {
            Ok("equal\n") => Finding::Equal,
            Ok("different\n") => Finding::Different,
            _ => Finding::Unknown,
        }
    }

    pub fn write(&self, finding: Finding) {
        let written = match finding {
            Finding::Equal => self.replace("equal\n"),
            Finding::Different => self.replace("different\n"),
            Finding::Unknown if self.path.exists() => fs::remove_file(&self.path),
            Finding::Unknown => Ok(()),
        };
        if let Err(error) = written {
            warn!(path = %self.path.display(), %error, "cannot record the result of the comparison with etcd");
        }
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        let temporary = self.path.with_extension("tmp");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        File::open(self.path.parent().expect("it is in the member directory"))?.sync_all()
    }
}
