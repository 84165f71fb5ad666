//! How the plans read an archive.

use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::mvcc::Record;

use crate::link::{BaseFile, Link};
use crate::names::{LinkName, Name};

/// The objects of an archive, in a real store or in a simulated one.
pub trait Objects {
    /// All names, in any order.
    fn list(&self) -> Result<Vec<Name>, ObjectReadError>;

    fn link(&self, name: LinkName) -> Result<Link, ObjectReadError>;

    /// Reads several links. A distant store reads them at the same time.
    fn links(&self, names: &[LinkName]) -> Vec<Result<Link, ObjectReadError>> {
        names.iter().map(|name| self.link(*name)).collect()
    }

    /// Compares a base with its hash, and visits its history in order.
    fn base(&self, generation: u32, file: &BaseFile, visit: Visit<'_>) -> Result<BaseState, ObjectReadError>;
}

pub type Visit<'a> = &'a mut dyn FnMut(Record);

/// A snapshot without its history.
#[derive(Clone, Debug)]
pub struct BaseState {
    pub backup: Backup,
    pub version: ClusterVersion,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ObjectReadError {
    /// The store has failed, so nothing is known about the object. A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The object needs another key, other rights, or a later release.
    #[error("{0}")]
    Unreadable(String),
    #[error(transparent)]
    Damaged(DamagedObject),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{name} {fault}")]
pub struct DamagedObject {
    pub name: Name,
    pub fault: ObjectFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum ObjectFault {
    #[error("is missing")]
    Missing,
    #[error("is cut or altered")]
    Altered,
    #[error("does not fit the objects around it")]
    Foreign,
}

impl ObjectFault {
    pub fn of(self, name: Name) -> ObjectReadError {
        ObjectReadError::Damaged(DamagedObject { name, fault: self })
    }
}

/// Returns `None` for a damaged object, which is added to `found`. Other errors remain errors.
pub(crate) fn unless_damaged<T>(
    read: Result<T, ObjectReadError>,
    found: &mut Vec<DamagedObject>,
) -> Result<Option<T>, ObjectReadError> {
    match read {
        Err(ObjectReadError::Damaged(damage)) => {
            found.push(damage);
            Ok(None)
        }
        read => read.map(Some),
    }
}
