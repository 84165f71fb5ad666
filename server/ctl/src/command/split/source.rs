//! One side of a split brain, which runs or is stopped.

use std::cell::Cell;
use std::time::{Duration, Instant};

use holdfast_api::proto::holdfast::v1::Stamp;
use holdfast_core::base::KeyValue;
use holdfast_incident::Timeline;

use super::accounts::Accounts;
use super::log::{Log, SideChange};
use super::running::Running;
use super::stopped::StoppedSide;
use crate::cluster::witness::is_same_address;
use crate::exit::Exit;
use crate::output::print_error_line;

/// Whole lines are printed, because the output may go to a log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub struct SideSource {
    pub description: String,
    /// Its endpoints or directories.
    pub places: Vec<String>,
    pub cluster_id: u64,
    /// The id and the name of each member, sorted by id.
    pub members: Vec<(u64, String)>,
    /// Later changes are not read.
    pub revision: i64,
    pub timelines: Vec<Timeline>,
    /// Sentences about what may be missing or wrong in its data.
    pub doubts: Vec<String>,
    pub store: SideStore,
}

pub enum SideStore {
    Running(Running),
    Stopped(Box<StoppedSide>),
}

/// Counts the steps of a long task, and reports them on standard error.
pub struct TaskProgress {
    what: String,
    count: Cell<u64>,
    reported: Cell<Instant>,
}

impl SideSource {
    pub fn is_named(&self, name: &str) -> bool {
        let is_same = |place: &String| match self.store {
            SideStore::Running(_) => is_same_address(place, name),
            SideStore::Stopped(_) => std::fs::canonicalize(place)
                .is_ok_and(|one| std::fs::canonicalize(name).is_ok_and(|it| it == one)),
        };
        self.places.iter().any(is_same)
    }

    pub fn member_ids(&self) -> Vec<u64> {
        self.members.iter().map(|(id, _)| *id).collect()
    }

    pub async fn log(&self) -> Result<Log, Exit> {
        let progress = TaskProgress::new(format!("changes read from {}", self.places[0].escape_debug()));
        let mut changes = Vec::new();
        let mut add = |kv: &KeyValue| {
            changes.push(SideChange::of(kv));
            progress.add(1);
        };

        let compact_revision = match &self.store {
            SideStore::Running(running) => running.visit_log(self.revision, &mut add).await?,
            SideStore::Stopped(directory) => directory.visit_log(&mut add),
        };
        Ok(Log::new(self.revision, compact_revision, changes))
    }

    /// Visits the keys from `first` to `last` in their order.
    pub async fn visit_keys(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&KeyValue),
    ) -> Result<(), Exit> {
        match &self.store {
            SideStore::Running(running) => running.visit_keys(first, Some(last), self.revision, visit).await,
            SideStore::Stopped(directory) => {
                directory.visit_keys(self.revision, &mut |kv| {
                    if (first..=last).contains(&&*kv.key) {
                        visit(kv);
                    }
                });
                Ok(())
            }
        }
    }

    /// The stamp of each change.
    pub async fn stamps(&self, changes: &[&SideChange]) -> Result<Vec<Stamp>, Exit> {
        match &self.store {
            SideStore::Running(running) => running.stamps(changes).await,
            SideStore::Stopped(directory) => {
                Ok(changes.iter().map(|change| directory.stamp(change)).collect())
            }
        }
    }

    pub async fn accounts(&self) -> Result<Accounts, Exit> {
        match &self.store {
            SideStore::Running(running) => Ok(Accounts::read(running).await?),
            SideStore::Stopped(directory) => Ok(Accounts::of(directory.state.auth.backup())),
        }
    }
}

impl TaskProgress {
    /// `what`: the words after the number.
    pub fn new(what: String) -> TaskProgress {
        TaskProgress { what, count: Cell::new(0), reported: Cell::new(Instant::now()) }
    }

    pub fn add(&self, count: usize) {
        self.count.set(self.count.get() + count as u64);
        if self.reported.get().elapsed() >= PROGRESS_INTERVAL {
            self.reported.set(Instant::now());
            print_error_line(&format!("{} {} so far", self.count.get(), self.what));
        }
    }
}
