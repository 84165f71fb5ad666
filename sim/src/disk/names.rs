//! Changes of file names in directories, before and after they are flushed.

use std::collections::BTreeMap;

/// A directory change that is only in the cache.
#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Bind {
        name: String,
        file: u64,
    },
    /// The file is recorded too, since another file may have the name when the change is applied.
    Rename {
        from: String,
        to: String,
        file: u64,
    },
    Unbind {
        name: String,
    },
}

impl NameChange {
    pub(super) fn directory(&self) -> &str {
        match self {
            NameChange::Bind { name, .. } | NameChange::Unbind { name } => parent(name),
            NameChange::Rename { to, .. } => parent(to),
        }
    }

    /// The file that the change gives a name to.
    pub(super) fn file(&self) -> Option<u64> {
        match self {
            NameChange::Bind { file, .. } | NameChange::Rename { file, .. } => Some(*file),
            NameChange::Unbind { .. } => None,
        }
    }

    pub(super) fn apply(self, names: &mut BTreeMap<String, u64>) {
        match self {
            NameChange::Bind { name, file } => {
                names.insert(name, file);
            }
            NameChange::Unbind { name } => {
                names.remove(&name);
            }
            NameChange::Rename { from, to, file } => {
                if names.get(&from) == Some(&file) {
                    names.remove(&from);
                }
                names.insert(to, file);
            }
        }
    }
}

pub fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}
