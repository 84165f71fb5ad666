//! `snapshot save --changes-every`: performs the effects of the uploader until a signal arrives.

use std::ffi::OsStr;
use std::fs::File;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, LocalBoxStream, StreamExt as _};
use holdfast_api::clock::WallClock;
use holdfast_archive::catalog::Catalog;
use holdfast_archive::check;
use holdfast_archive::names::Name;
use holdfast_archive::objects::{BaseState, ObjectReadError, Objects as _};
use holdfast_archive::uploader::{Now, Task, UploadEffect, UploadInput, UploadSettings, Uploader};
use holdfast_client::Config;
use holdfast_client::watch::Watcher;
use holdfast_etcd_files::backup::read_checked;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::archive_reports::ArchiveReports;
use super::source::BackupSource;
use super::{EVERY, KEEP, not_written};
use crate::archive::Archive;
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::{CommandResult, Exit};
use crate::signals::Signals;

const TICK: Duration = Duration::from_millis(50);

/// Changes need about 40 MiB while the store is down.
const DELTA_BYTES_MAX: usize = 4 << 20;
const WAITING_DELTAS_MAX: usize = 10;

/// How long the last changes may take after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub struct ContinuousBackup<'a> {
    parsed: &'a ParsedArgs,
    config: &'a Config,
    archive: Archive,
    uploader: Uploader,
    reports: ArchiveReports,
    /// The endpoint that the next connection tries first.
    endpoint_index: usize,
    source: Option<Rc<BackupSource>>,
    snapshot: Option<Arc<File>>,
    watch: LocalBoxStream<'static, Outcome>,
    /// The effects in progress.
    running: FuturesUnordered<Pin<Box<dyn Future<Output = Outcome> + 'a>>>,
}

/// How an effect has ended.
enum Outcome {
    Done(UploadInput),
    /// The input says what has failed, and the text why.
    Failed(UploadInput, String),
    Connected(BackupSource),
    /// No later attempt would succeed.
    Fatal(String),
}

impl<'a> ContinuousBackup<'a> {
    /// Errors: mistakes in the flags, or a store that cannot be used.
    pub async fn new(
        parsed: &'a ParsedArgs,
        config: &'a Config,
        target: &OsStr,
        changes_every: Duration,
    ) -> Result<ContinuousBackup<'a>, Exit> {
        let archive = Archive::open(parsed, target)?;
        let reports = ArchiveReports::start(parsed, archive.target(), changes_every)?;
        archive.run(Archive::test_store).await?;
        let uploader = Uploader::new(UploadSettings {
            base_interval_ms: parsed.get(EVERY).as_millis() as u64,
            delta_interval_ms: changes_every.as_millis() as u64,
            keep: usize::try_from(parsed.get(KEEP)).unwrap_or(usize::MAX),
            delta_bytes_max: DELTA_BYTES_MAX,
            waiting_deltas_max: WAITING_DELTAS_MAX,
        });
        Ok(ContinuousBackup {
            parsed,
            config,
            archive,
            uploader,
            reports,
            endpoint_index: 0,
            source: None,
            snapshot: None,
            watch: stream::pending().boxed_local(),
            running: FuturesUnordered::new(),
        })
    }

    pub async fn run_until_signal(mut self) -> CommandResult {
        let mut signals = Signals::new().map_err(Exit::error)?;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let began = Instant::now();
        let mut signalled: Option<Instant> = None;
        while !self.uploader.has_stopped() {
            if signalled.is_some_and(|signalled| signalled.elapsed() > STOP_TIMEOUT) {
                return Err(Exit::error("the last changes could not be saved before the stop"));
            }
            let outcome = tokio::select! {
                () = signals.recv(), if signalled.is_none() => {
                    signalled = Some(Instant::now());
                    Outcome::Done(UploadInput::Stop)
                }
                _ = ticks.tick() => Outcome::Done(UploadInput::Tick),
                Some(outcome) = self.running.next() => outcome,
                Some(outcome) = self.watch.next(), if self.uploader.wants_events() => outcome,
            };
            let input = self.input_of(outcome)?;
            let now =
                Now { steady_ms: began.elapsed().as_millis() as u64, unix_ms: WallClock::TRUE.unix_ms() };
            for effect in self.uploader.step(now, input) {
                self.perform(effect);
            }
        }
        Ok(())
    }

    fn input_of(&mut self, outcome: Outcome) -> Result<UploadInput, Exit> {
        match outcome {
            Outcome::Done(input) => {
                if let UploadInput::Listed(catalog) = &input {
                    self.reports.on_catalog(catalog);
                }
                Ok(input)
            }
            Outcome::Failed(input, error) => {
                if matches!(input, UploadInput::DownloadFailed) {
                    self.archive.leave_full_disk();
                }
                self.reports.on_failure(&input, error);
                Ok(input)
            }
            Outcome::Connected(source) => {
                self.endpoint_index = source.endpoint_index + 1;
                self.source = Some(Rc::new(source));
                Ok(UploadInput::Connected)
            }
            Outcome::Fatal(error) => Err(Exit::error(error)),
        }
    }

    fn perform(&mut self, effect: UploadEffect) {
        match effect {
            UploadEffect::Connect => {
                let connecting = BackupSource::connect(self.parsed, self.config, self.endpoint_index);
                self.start(UploadInput::Disconnected, async { connecting.await.map(Outcome::Connected) });
            }
            UploadEffect::Sample { with_tables } => {
                let source = self.source();
                self.start(UploadInput::Disconnected, async move {
                    Ok(Outcome::Done(UploadInput::Sampled(source.sample(with_tables).await?)))
                });
            }
            UploadEffect::Watch { start_revision } => {
                let next = async |mut watcher| Some((next_events(&mut watcher).await, watcher));
                self.watch = stream::unfold(self.source().watch(start_revision), next).boxed_local();
            }
            UploadEffect::CancelWatch => self.watch = stream::pending().boxed_local(),
            UploadEffect::Download => {
                self.reports.on_download();
                let source = self.source();
                let file = self.archive.scratch_file().map(Arc::new).map_err(not_written);
                self.snapshot = file.as_ref().ok().cloned();
                self.start(UploadInput::DownloadFailed, async move {
                    Ok(Outcome::Done(UploadInput::Downloaded(source.download(&*file?).await?)))
                });
            }
            UploadEffect::DiscardSnapshot => self.snapshot = None,
            UploadEffect::Store(task) => {
                let archive = self.archive.clone();
                let snapshot = self.snapshot.clone();
                let work =
                    move |archive: &Archive| match perform_task(archive, task.clone(), snapshot.as_deref()) {
                        Ok(input) => Outcome::Done(input),
                        Err(ObjectReadError::Unreadable(error)) => Outcome::Fatal(error),
                        Err(error) => Outcome::Failed(UploadInput::StoreFailed(task), error.to_string()),
                    };
                self.running.push(Box::pin(async move { archive.run(work).await }));
            }
            UploadEffect::Reset => {
                self.perform(UploadEffect::CancelWatch);
                self.running.clear();
                self.source = None;
                self.snapshot = None;
            }
            UploadEffect::Note(note) => self.reports.on_note(note),
        }
    }

    fn source(&self) -> Rc<BackupSource> {
        self.source.clone().expect("the uploader connects first")
    }

    /// Starts work with the cluster. `failure`: what the uploader learns of an error.
    fn start(&mut self, failure: UploadInput, work: impl Future<Output = Result<Outcome, Exit>> + 'a) {
        let failed = |exit: Exit| Outcome::Failed(failure, exit.text.unwrap_or_default());
        self.running.push(Box::pin(async { work.await.unwrap_or_else(failed) }));
    }
}

async fn next_events(watcher: &mut Watcher) -> Outcome {
    match watcher.receive().await {
        Err(error) => Outcome::Failed(UploadInput::Disconnected, error.to_string()),
        Ok(response) if response.compact_revision != 0 => Outcome::Done(UploadInput::Compacted),
        Ok(response) if response.canceled => {
            Outcome::Failed(UploadInput::Disconnected, response.cancel_reason.into_owned())
        }
        Ok(response) if response.events.is_empty() => Outcome::Done(UploadInput::Tick),
        Ok(response) => {
            let kvs = response.events.iter().map(|event| event.kv.clone()).collect();
            Outcome::Done(UploadInput::Events { kvs, is_fragment: response.fragment })
        }
    }
}

fn perform_task(
    archive: &Archive,
    task: Task,
    snapshot: Option<&File>,
) -> Result<UploadInput, ObjectReadError> {
    let snapshot = || snapshot.expect("the uploader downloads a snapshot first");
    Ok(match task {
        Task::ReadCatalog => UploadInput::Listed(Catalog::read(archive)?),
        Task::Create(name, bytes) if archive.create(Name::Link(name), &bytes)? => UploadInput::Created,
        Task::Create(..) => UploadInput::Exists,
        Task::Read(name) => match archive.link(name) {
            Err(ObjectReadError::Damaged(damage)) => UploadInput::Read(Err(damage.fault)),
            link => UploadInput::Read(Ok(link?.head().into())),
        },
        Task::Compare(generation) => {
            UploadInput::Compared(check::continuity(archive, &generation, |visit| {
                let read = read_checked(snapshot(), visit)
                    .map_err(|error| ObjectReadError::Unavailable(error.to_string()))?;
                Ok(BaseState { backup: read.backup, version: read.version })
            })?)
        }
        Task::Upload(name) => archive.upload(name, snapshot()).map(|()| UploadInput::Uploaded)?,
        Task::Check(generation, base) => {
            UploadInput::Checked(check::check_base(archive, *generation, &base)?)
        }
        Task::Remove(names) => archive.remove(&names).map(|()| UploadInput::Removed)?,
    })
}
