//! `snapshot status` of an archive of continuous backups.

use holdfast_archive::catalog::Generation;
use holdfast_archive::link::Moment;
use holdfast_archive::spans::Spans;
use holdfast_ctl::archive::Archive;
use holdfast_ctl::archive::moment::read_catalog;
use holdfast_ctl::command::journal::time_text;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::table::Table;
use holdfast_ctl::output::{Lines, Printable, Printer, Style, Unsupported};
use serde_json::{Value, json};

struct Status(Vec<Report>);

/// What was found in a generation.
struct Report {
    number: u32,
    cluster_id: u64,
    base_count: usize,
    /// When a base has last passed its check.
    checked: Option<String>,
    /// Each has its kind, and its two ends.
    periods: Vec<(&'static str, Moment, Moment)>,
    problems: Vec<String>,
}

pub async fn print(archive: Archive, printer: Printer, skips_hash_check: bool) -> CommandResult {
    let status = archive.run(move |archive| read(archive, skips_hash_check)).await?;
    printer.print(&status)?;
    let problems: Vec<String> = status.0.into_iter().flat_map(|report| report.problems).collect();
    if problems.is_empty() { Ok(()) } else { Err(Exit::error(problems.join("\n"))) }
}

fn read(archive: &Archive, skips_hash_check: bool) -> Result<Status, Exit> {
    let mut found = Vec::new();
    for generation in read_catalog(archive)?.generations {
        let spans =
            if skips_hash_check { Ok(Spans::assume(&generation)) } else { Spans::read(archive, &generation) };
        found.push((spans.map_err(Exit::error)?, generation));
    }
    // An uploader may have removed the oldest objects while they were read.
    let later = read_catalog(archive)?;
    for (spans, generation) in &mut found {
        let later = later.generation(generation.number);
        spans.damage.retain(|damage| later.is_none_or(|later| !later.is_outdated(damage.name)));
    }
    Ok(Status(found.iter().map(|(spans, generation)| Report::new(generation, spans)).collect()))
}

impl Report {
    fn new(generation: &Generation, Spans { spans, damage }: &Spans) -> Report {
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
        Report {
            number,
            cluster_id: summary.cluster_id,
            base_count: generation.bases.len(),
            checked: (summary.checked_base > 0).then(|| time_text(summary.checked_unix_ms)),
            periods,
            problems: damage.iter().map(ToString::to_string).chain(disputed).collect(),
        }
    }

    fn json(&self) -> Value {
        let moment = |moment: &Moment| json!({ "time": moment.time(), "revision": moment.revision });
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
            "problems": self.problems,
        })
    }
}

impl Printable for Status {
    fn simple(&self, out: &mut Lines) {
        for Report { number, cluster_id, base_count, checked, periods, .. } in &self.0 {
            let checked = checked.as_deref().unwrap_or("none");
            out.raw(format!("Generation {number}, of cluster {cluster_id:x}. "));
            out.raw(format!("Bases: {base_count}. Last passed check: {checked}.\n"));
            periods.iter().for_each(|(kind, from, to)| out.raw(format!("  {kind:16}  {from} to {to}\n")));
        }
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(json!({ "generations": Value::from_iter(self.0.iter().map(Report::json)) }).to_string())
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
