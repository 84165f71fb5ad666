//! The objects of a simulated store. The world decides when a request takes effect, and what its sender learns.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use holdfast_archive::link::{BaseFile, Link};
use holdfast_archive::names::{LinkName, Name};
use holdfast_archive::objects::{BaseState, ObjectFault, ObjectReadError, Objects, Visit};
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::mvcc::Record;

#[derive(Clone, Default)]
pub struct Store {
    pub objects: BTreeMap<Name, Object>,
    /// Reads fail after this many more.
    pub reads_left: Cell<Option<u64>>,
    /// What the failing read reports, instead of an error of the store. That happens once to each object.
    pub false_fault: Option<ObjectFault>,
    wronged: RefCell<BTreeSet<Name>>,
    /// With so many bases, the store refuses all writes.
    pub bases_max: Option<usize>,
    /// What was removed, and what a copy that never deletes still has.
    pub removed: BTreeMap<Name, Object>,
}

#[derive(Clone)]
pub enum Object {
    Bytes(Bytes),
    Snapshot(Rc<Snapshot>),
}

pub struct Snapshot {
    pub backup: Backup,
    pub records: Vec<Record>,
}

impl Snapshot {
    pub fn read(&self, visit: Visit<'_>) -> BaseState {
        self.records.iter().cloned().for_each(visit);
        BaseState { backup: self.backup.clone(), version: ClusterVersion::OURS }
    }
}

impl Store {
    pub fn is_full(&self) -> bool {
        let bases = self.objects.keys().filter(|name| matches!(name, Name::Base { .. }));
        self.bases_max.is_some_and(|bases_max| bases.count() >= bases_max)
    }

    pub fn remove(&mut self, name: Name) {
        if let Some(object) = self.objects.remove(&name) {
            self.removed.entry(name).or_insert(object);
        }
    }

    pub fn copy_without_removals(&self) -> Store {
        let mut copy = self.clone();
        copy.objects.append(&mut copy.removed);
        copy
    }

    fn get(&self, name: Name) -> Result<&Object, ObjectReadError> {
        if self.reads_left.replace(self.reads_left.get().map(|left| left.saturating_sub(1))) == Some(0) {
            if let Some(fault) = self.false_fault.filter(|_| self.wronged.borrow_mut().insert(name)) {
                self.reads_left.set(None);
                return Err(fault.of(name));
            }
            return Err(ObjectReadError::Unavailable("the store has failed".to_owned()));
        }
        self.objects.get(&name).ok_or(ObjectFault::Missing.of(name))
    }
}

impl Objects for Store {
    fn list(&self) -> Result<Vec<Name>, ObjectReadError> {
        Ok(self.objects.keys().copied().collect())
    }

    fn link(&self, name: LinkName) -> Result<Link, ObjectReadError> {
        let Object::Bytes(bytes) = self.get(Name::Link(name))? else {
            panic!("a snapshot has the name of a link")
        };
        Link::decode(name, bytes.clone())
    }

    fn base(&self, generation: u32, file: &BaseFile, visit: Visit<'_>) -> Result<BaseState, ObjectReadError> {
        let name = Name::Base { generation, name: file.name };
        match self.get(name)? {
            Object::Snapshot(snapshot) => Ok(snapshot.read(visit)),
            Object::Bytes(_) => Err(ObjectFault::Altered.of(name)),
        }
    }
}
