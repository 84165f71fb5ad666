//! `snapshot status` of an archive of continuous backups.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use holdfast_api::clock::time_text;
use holdfast_archive::catalog::{Catalog, Generation};
use holdfast_archive::link::ArchivedMoment;
use holdfast_archive::objects::{ObjectFault, ObjectReadError, Objects};
use holdfast_archive::spans::Spans;
use holdfast_ctl::archive::Archive;
use holdfast_ctl::archive::moment::read_catalog;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::table::Table;
use holdfast_ctl::output::{Lines, Printable, Printer, Style, Unsupported, print_error_line};
use serde_json::{Value, json};

/// How long the command may take before a first answer is printed.
const FIRST_ANSWER_AFTER: Duration = Duration::from_secs(1);

struct Status(Vec<GenerationStatus>);

/// What was found in a generation.
struct GenerationStatus {
    number: u32,
    cluster_id: u64,
    base_count: usize,
    /// When a base has last passed its check.
    checked: Option<String>,
    /// Each has its kind, and its two ends.
    periods: Vec<(&'static str, ArchivedMoment, ArchivedMoment)>,
    /// The first and the last time of each jump of the clock.
    ambiguous_times: Vec<[String; 2]>,
    problems: Vec<String>,
}

pub async fn print(archive: Archive, printer: Printer, skips_hash_check: bool) -> CommandResult {
    let status = archive.run(move |archive| read(archive, skips_hash_check)).await?;
    printer.print(&status)?;
    let problems: Vec<String> = status.0.into_iter().flat_map(|report| report.problems).collect();
    if problems.is_empty() { Ok(()) } else { Err(Exit::error(problems.join("\n"))) }
}

fn read(archive: &Archive, skips_hash_check: bool) -> Result<Status, Exit> {
    let began = Instant::now();
    let generations = read_catalog(archive)?.generations;
    let listed = Status::read(archive, &generations, Spans::assume)?;
    if skips_hash_check {
        return Ok(listed);
    }

    thread::scope(|scope| {
        let (_is_checking, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let wait = FIRST_ANSWER_AFTER.saturating_sub(began.elapsed());
            if ended.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                print_error_line(&format!(
                    "If its objects are intact, the archive offers:\n{listed}Each is now checked. A restore need not \
                     wait for that, since it checks those that it reads."
                ));
            }
        });
        Status::read(archive, &generations, Spans::read)
    })
}

impl Status {
    fn read(
        archive: &Archive,
        generations: &[Generation],
        read_spans: fn(&dyn Objects, &Generation) -> Result<Spans, ObjectReadError>,
    ) -> Result<Status, Exit> {
        let mut reports = Vec::new();
        for generation in generations {
            let mut spans = read_spans(archive, generation).map_err(Exit::error)?;

            // An uploader may have removed the oldest objects, also while they were read.
            if !spans.damage.is_empty()
                && let Some(later) =
                    Catalog::read(archive).map_err(Exit::error)?.generation(generation.number)
            {
                spans
                    .damage
                    .retain(|damage| damage.fault == ObjectFault::Altered || !later.is_given_up(damage.name));
            }
            reports.push(GenerationStatus::new(generation, &spans));
        }
        Ok(Status(reports))
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for GenerationStatus { number, cluster_id, base_count, checked, periods, ambiguous_times, .. } in
            &self.0
        {
            let checked = checked.as_deref().unwrap_or("none");
            write!(f, "Generation {number}, of cluster {cluster_id:x}. ")?;
            writeln!(f, "Bases: {base_count}. Last passed check: {checked}.")?;

            for (kind, from, to) in periods {
                writeln!(f, "  {kind:16}  {from} to {to}")?;
            }
            for [from, to] in ambiguous_times {
                writeln!(f, "  {:16}  {from} to {to}", "ambiguous times")?;
            }
        }
        Ok(())
    }
}

impl GenerationStatus {
    fn new(generation: &Generation, Spans { spans, damage }: &Spans) -> GenerationStatus {
        let mut periods = Vec::new();
        let mut last = None;
        for span in spans {
            periods.extend(last.replace(span.last).map(|last| ("gap", last, span.first)));
            periods.push(("restorable", span.first, span.last));
            periods.extend(span.untimed.iter().map(|(after, before)| ("only by revision", *after, *before)));
        }
        let number = generation.number;
        let disputed = generation.disputed_after();
        let disputed = disputed.map(|checked| {
            format!("the deltas of generation {number} after {checked} do not lead to the next base")
        });
        let summary = generation.head.clone().unwrap_or_default().summary;
        GenerationStatus {
            number,
            cluster_id: summary.cluster_id,
            base_count: generation.bases.len(),
            checked: (summary.checked_base > 0).then(|| time_text(summary.checked_unix_ms)),
            periods,
            ambiguous_times: generation
                .ambiguous_times()
                .iter()
                .map(|times| [*times.start(), *times.end()].map(time_text))
                .collect(),
            problems: damage.iter().map(ToString::to_string).chain(disputed).collect(),
        }
    }

    fn json(&self) -> Value {
        let moment = |moment: &ArchivedMoment| json!({ "time": moment.time(), "revision": moment.revision });
        let periods = self
            .periods
            .iter()
            .map(|(kind, from, to)| json!({ "kind": kind, "from": moment(from), "to": moment(to) }));
        json!({
            "generation": self.number,
            "clusterId": format!("{:x}", self.cluster_id),
            "bases": self.base_count,
            "lastCheck": self.checked,
            "periods": Value::from_iter(periods),
            "ambiguousTimes": self.ambiguous_times,
            "problems": self.problems,
        })
    }
}

impl Printable for Status {
    fn simple(&self, out: &mut Lines) {
        out.raw(self.to_string());
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(json!({ "generations": Value::from_iter(self.0.iter().map(GenerationStatus::json)) }).to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let rows = self.0.iter().flat_map(|report| {
            report.periods.iter().map(|(kind, from, to)| {
                vec![report.number.to_string(), (*kind).to_owned(), from.to_string(), to.to_string()]
            })
        });
        Ok(Table { header: &["generation", "kind", "from", "to"], rows: rows.collect() })
    }
}
