//! The file `DATA-DIR/replacement`, in which `holdfastctl member replace` records its work for its own next run, and
//! for the next start of the member.
//!
//! Shape: a JSON object with the fields of `Replacement`.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use holdfast_core::storage::checkpoint;
use holdfast_core::storage::recover::is_own_file;
use holdfast_core::storage::wal::{self, Identity, watermark};
use serde_json::{Value, from_value, json};
use thiserror::Error;

use crate::file_owner::{FileOwner, HEAD_LEN};

pub const FILE: &str = "replacement";

/// The replacement of a member by a new one with the same peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    pub cluster_id: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Whether the old member was a learner. The new one then stays one.
    pub is_learner: bool,
    pub old_id: u64,
    /// The member that has been added and has yet to join. Without one, a start ignores the file.
    pub new_id: Option<u64>,
    /// The peer URLs of the other members, by their ids.
    pub others: BTreeMap<u64, Vec<String>>,
}

/// Why files may not be set aside.
#[derive(Debug, Error)]
pub enum WrongFiles {
    #[error("it has files of another cluster, {0:x}")]
    Cluster(u64),
    #[error("it has files of another member, {0:x}")]
    Member(u64),
}

impl Replacement {
    /// `None`: the data directory `dir` has no such file.
    pub fn read(dir: &Path) -> io::Result<Option<Replacement>> {
        let path = dir.join(FILE);
        if !path.is_file() {
            return Ok(None);
        }

        let object: Value = serde_json::from_slice(&fs::read(path)?)?;
        let field = |name: &str| object[name].clone();
        Ok(Some(Replacement {
            cluster_id: from_value(field("cluster_id"))?,
            name: from_value(field("name"))?,
            peer_urls: from_value(field("peer_urls"))?,
            is_learner: from_value(field("is_learner"))?,
            old_id: from_value(field("old_id"))?,
            new_id: from_value(field("new_id"))?,
            others: from_value(field("others"))?,
        }))
    }

    /// Replaces the file durably. All users may read it, because the member may run as another one than the command.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let object = json!({
            "cluster_id": self.cluster_id,
            "name": self.name,
            "peer_urls": self.peer_urls,
            "is_learner": self.is_learner,
            "old_id": self.old_id,
            "new_id": self.new_id,
            "others": self.others,
        });

        let file = tempfile::NamedTempFile::new_in(dir)?;
        serde_json::to_writer_pretty(file.as_file(), &object)?;
        file.as_file().set_permissions(Permissions::from_mode(0o644))?;
        file.as_file().sync_all()?;
        file.persist(dir.join(FILE))?;
        File::open(dir)?.sync_all()
    }

    /// Checks the `owners` of a directory. An old or restored copy may have the id of any former member.
    pub fn check_owners(&self, owners: &[Identity]) -> Result<(), WrongFiles> {
        for Identity { cluster_id, member_id } in owners {
            if cluster_id.0 != self.cluster_id {
                return Err(WrongFiles::Cluster(cluster_id.0));
            }
            if self.others.contains_key(&member_id.0) {
                return Err(WrongFiles::Member(member_id.0));
            }
        }
        Ok(())
    }
}

/// The members that the intact headers in a member directory and in the directory of its log name.
pub fn owners(member: &Path, log: &Path) -> Vec<Identity> {
    let mut paths = vec![member.join(watermark::FILE)];
    let checkpoints = member.join(checkpoint::files::DIR);
    for (kind, directory) in [(wal::segment::DIR, log), (checkpoint::files::DIR, checkpoints.as_path())] {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let own = entries.filter(|entry| is_own_file(&format!("{kind}/{}", entry.file_name().display())));
        paths.extend(own.map(|entry| entry.path()));
    }
    paths.iter().filter_map(|path| owner(path)).collect()
}

fn owner(path: &Path) -> Option<Identity> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_LEN).read_to_end(&mut head).ok()?;
    match FileOwner::of(&head)? {
        FileOwner::Member(identity) => Some(identity),
        FileOwner::NewerRelease => None,
    }
}
