//! The process of an uploader, and what its effects do.

use std::rc::Rc;

use holdfast_archive::catalog::Catalog;
use holdfast_archive::check::{self, Continuity, Finding};
use holdfast_archive::names::Name;
use holdfast_archive::objects::{ObjectFault, ObjectReadError, Objects as _};
use holdfast_archive::tables::Tables;
use holdfast_archive::uploader::{
    BaseDownload, ClusterReading, Now, Task, UploadEffect, UploadInput, UploadNote, Uploader,
};

use super::store::{Object, Snapshot};
use super::world::{Event, World};

pub struct Process {
    pub uploader: Uploader,
    pub clock_ahead_ms: i64,
    /// Whether this uploader has taken a step. Only then can it notice that its clock jumps.
    pub has_read_clock: bool,
    /// The process is down or paused until then.
    pub sleeps_until_ms: u64,
    /// Counts resets and crashes. Only the results of the current session arrive.
    pub session: u64,
    pub is_connected: bool,
    /// The next revision of the watch, and the position of its next record.
    watch: Option<(i64, usize)>,
    snapshot: Option<Rc<Snapshot>>,
    /// The generation in which it has last written.
    generation: u32,
}

/// A task on its way to the store.
pub struct Request {
    task: Task,
    snapshot: Option<Rc<Snapshot>>,
    /// The process and its session. `None`: it has received a failure.
    sender: Option<(usize, u64)>,
}

impl Process {
    pub fn new(uploader: Uploader, clock_ahead_ms: i64) -> Process {
        Process {
            uploader,
            clock_ahead_ms,
            has_read_clock: false,
            sleeps_until_ms: 0,
            session: 0,
            is_connected: false,
            watch: None,
            snapshot: None,
            generation: 0,
        }
    }

    pub fn reset(&mut self) {
        self.session += 1;
        self.is_connected = false;
        self.watch = None;
        self.snapshot = None;
    }
}

impl World {
    pub fn step(&mut self, p: usize, input: UploadInput) {
        if !matches!(input, UploadInput::Tick) {
            self.trace(|| format!("{p} <- {input:?}"));
        }
        let now = Now { steady_ms: self.now_ms, unix_ms: self.unix_ms() + self.processes[p].clock_ahead_ms };
        self.processes[p].has_read_clock = true;
        for effect in self.processes[p].uploader.step(now, input) {
            self.trace(|| format!("{p} -> {effect:?}"));
            self.perform(p, effect);
        }
    }

    /// Passes on the next response of the watch. Returns whether there was one.
    pub fn deliver_events(&mut self, p: usize) -> bool {
        let process = &mut self.processes[p];
        let cluster = self.clusters.last().expect("there is a cluster");
        let Some((revision, from)) = process.watch else { return false };
        let rest = cluster.records.get(from..).unwrap_or_default();
        let input = if !process.uploader.wants_events() {
            self.marks.insert("full buffer");
            return false;
        } else if !process.is_connected {
            UploadInput::Disconnected
        } else if revision < cluster.compact_revision {
            UploadInput::Compacted
        } else if rest.is_empty() {
            return false;
        } else {
            let (sent, rest) = rest.split_at(rest.len().min(self.rng.log_between(1, 30) as usize));
            let last = sent[sent.len() - 1].main;
            let is_fragment = rest.first().is_some_and(|next| next.main == last);
            process.watch = Some((last + i64::from(!is_fragment), from + sent.len()));
            UploadInput::Events {
                kvs: sent.iter().map(|record| record.as_ref().to_kv()).collect(),
                is_fragment,
            }
        };
        self.step(p, input);
        true
    }

    fn perform(&mut self, p: usize, effect: UploadEffect) {
        let fails = self.fails();
        let process = &mut self.processes[p];
        let cluster = self.clusters.last().expect("there is a cluster");
        match effect {
            UploadEffect::Connect if self.now_ms < self.cluster_down_until_ms => {
                self.respond(p, 1000, UploadInput::Disconnected)
            }
            UploadEffect::Connect => {
                process.is_connected = true;
                self.respond(p, 100, UploadInput::Connected);
            }
            UploadEffect::Sample { .. } if !process.is_connected => {
                self.respond(p, 1000, UploadInput::Disconnected)
            }
            UploadEffect::Sample { with_tables } => {
                let accounts = cluster.tables.accounts.clone().filter(|_| !self.is_etcd);
                let tables = with_tables.then(|| Tables { accounts, ..cluster.tables.clone() });
                let reading = ClusterReading { cluster_id: cluster.id, revision: cluster.revision, tables };
                self.respond(p, 200, UploadInput::Sampled(reading));
            }
            UploadEffect::Watch { start_revision } => {
                process.watch = Some((start_revision, cluster.position_of(start_revision)))
            }
            UploadEffect::CancelWatch => process.watch = None,
            UploadEffect::Download if fails || !process.is_connected => {
                self.respond(p, 1000, UploadInput::DownloadFailed)
            }
            UploadEffect::Download => {
                process.snapshot = Some(cluster.snapshot().into());
                let hash = std::array::from_fn(|_| self.rng.next() as u8);
                let download = BaseDownload { revision: cluster.revision, hash, bytes: 0 };
                self.respond(p, 4000, UploadInput::Downloaded(download));
            }
            UploadEffect::DiscardSnapshot => process.snapshot = None,
            UploadEffect::Store(task) => self.send(p, task, fails || self.now_ms < self.store_down_until_ms),
            UploadEffect::Reset => process.reset(),
            UploadEffect::Note(note) => self.on_note(note),
        }
    }

    fn respond(&mut self, p: usize, within_ms: u64, input: UploadInput) {
        self.schedule(within_ms, Event::Response(p, self.processes[p].session, input));
    }

    fn send(&mut self, p: usize, task: Task, fails: bool) {
        let process = &mut self.processes[p];
        match &task {
            Task::Create(name, _) => process.generation = name.generation,
            Task::Upload(Name::Base { generation, .. }) => process.generation = *generation,
            Task::Remove(names) => {
                let own = format!("generations/{}/", process.generation);
                assert!(
                    names.iter().all(|name| name.to_string().starts_with(&own)),
                    "{names:?} are not in {own}"
                );
            }
            _ => {}
        }
        let sender = (!fails).then_some((p, process.session));
        let request = Request { task: task.clone(), snapshot: process.snapshot.clone(), sender };
        if !fails {
            let within_ms = if self.fails() { 30_000 } else { 200 };
            return self.schedule(within_ms, Event::Request(request));
        }
        self.respond(p, 10_000, UploadInput::StoreFailed(task));
        if self.rng.chance(0.5) {
            self.marks.insert("late request");
            self.schedule(60_000, Event::Request(request));
        }
    }

    pub fn on_request(&mut self, Request { task, snapshot, sender }: Request) {
        let reads_left = self.fails().then(|| self.rng.below(10));
        self.store.reads_left.set(reads_left);
        self.store.false_fault =
            *self.surroundings.pick(&[None, Some(ObjectFault::Missing), Some(ObjectFault::Altered)]);
        let result = self.perform_task(task.clone(), snapshot);
        self.store.reads_left.set(None);
        if matches!(task, Task::Remove(_)) && self.store.bases_max.is_none() {
            self.check_retention();
        }
        if let Some((p, session)) = sender {
            self.schedule(200, Event::Response(p, session, result.unwrap_or(UploadInput::StoreFailed(task))));
        }
    }

    fn perform_task(
        &mut self,
        task: Task,
        snapshot: Option<Rc<Snapshot>>,
    ) -> Result<UploadInput, ObjectReadError> {
        let snapshot = || snapshot.expect("the uploader has downloaded a snapshot");
        let is_contended = self.fails();
        let store = &mut self.store;
        Ok(match task {
            Task::ReadCatalog => UploadInput::Listed(Catalog::read(store)?),
            Task::Create(..) | Task::Upload(_) if store.is_full() => UploadInput::StoreFailed(task),
            Task::Create(name, _) if is_contended || store.objects.contains_key(&Name::Link(name)) => {
                UploadInput::Exists
            }
            Task::Create(name, bytes) => {
                let later = store.objects.range(Name::Link(name)..).next();
                let is_stray =
                    matches!(later, Some((Name::Link(later), _)) if later.generation == name.generation);
                self.marks.extend(is_stray.then_some("stray link"));
                store.objects.insert(Name::Link(name), Object::Bytes(bytes));
                UploadInput::Created
            }
            Task::Read(name) => match store.link(name) {
                Err(ObjectReadError::Damaged(damage)) => UploadInput::Read(Err(damage.fault)),
                link => UploadInput::Read(Ok(link?.head().into())),
            },
            Task::Compare(generation) => {
                let continuity = check::continuity(store, &generation, |visit| Ok(snapshot().read(visit)))?;
                self.marks.extend((continuity == Continuity::Seamless).then_some("seamless"));
                UploadInput::Compared(continuity)
            }
            Task::Upload(name) => {
                store.objects.insert(name, Object::Snapshot(snapshot()));
                UploadInput::Uploaded
            }
            Task::Check(generation, base) => {
                UploadInput::Checked(check::check_base(store, *generation, &base)?)
            }
            Task::Remove(names) => {
                self.marks.extend(matches!(names[0], Name::Base { .. }).then_some("base removed"));
                let count = store.reads_left.get().map_or(names.len(), |left| names.len().min(left as usize));
                names[..count].iter().for_each(|name| store.remove(*name));
                if count == names.len() {
                    UploadInput::Removed
                } else {
                    UploadInput::StoreFailed(Task::Remove(names))
                }
            }
        })
    }

    fn on_note(&mut self, note: UploadNote) {
        self.marks.insert(match note {
            UploadNote::Head(head) if head.summary.cursor.is_open => "open revision",
            UploadNote::Continued { .. } => "continued",
            UploadNote::NewGeneration { generation: 2.., .. } => "new generation",
            UploadNote::Gap { .. } => "gap",
            UploadNote::CheckFailed(Finding::Damaged(_)) => "check failed",
            UploadNote::ClockStep(_) => "clock step",
            UploadNote::Suspected(_) if !self.is_damaged => "false damage",
            UploadNote::StandingBy => "standby",
            _ => return,
        });
    }
}
