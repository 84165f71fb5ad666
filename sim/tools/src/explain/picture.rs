//! The lanes of a run: members with their roles and faults, holders, leases, and the requests of steps.

use std::collections::BTreeSet;
use std::ops::Range;

use holdfast_core::Response;
use holdfast_core::base::LeaseId;
use holdfast_incident::page::lanes::{Bar, Lane, Picture, Tone};
use holdfast_incident::words::printable;
use holdfast_scenarios::{MemberRef, RequestOutcome};
use holdfast_sim::checks::history::AppliedLog;
use holdfast_sim::describe;
use holdfast_sim::plan::{MS, SECOND};
use holdfast_sim::record::views::{MemberViews, ONGOING, Role};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::HolderRecord;

use super::holders_by_name;
use crate::answer::Answer;
use crate::facts::{HolderStage, holder_stages, role_text};
use crate::faults::periods::{FaultPeriod, periods};
use crate::faults::with_names;
use crate::findings::{self, Expiry, Fate, locks};

/// Limits for the rows of faults in a lane, for the rows and the number of requests, and for the lanes of leases.
const FAULT_ROWS_MAX: usize = 2;
const REQUEST_ROWS_MAX: usize = 4;
const REQUESTS_MAX: usize = 200;
const LEASES_MAX: usize = 4;
const LEASE_ROWS: usize = 2;

/// The picture goes on for this part of its time, so that the last events have room for their labels.
const MARGIN_PER_SPAN: u64 = 6;

/// Of a longer run, the picture has only so much before and after the moment of the answer.
const WHOLE_RUN_NS_MAX: u64 = 90 * SECOND;
const FOCUS_NS: u64 = 30 * SECOND;

/// The part of a run that is drawn by default: until its faults end, or until the moment of its answer.
pub fn default_span_ns(output: &RunOutput, answer: &Answer) -> Range<u64> {
    let zero_ns = output.plan.duration.lead_in_ns;
    let faults_end_ns = output.history.recovery_since.at_ns;
    let end_ns = if faults_end_ns == 0 { output.history.end.at_ns } else { faults_end_ns };

    let Some(at_ns) = answer.at_ns else { return zero_ns..end_ns };
    if end_ns <= zero_ns + WHOLE_RUN_NS_MAX {
        return zero_ns..end_ns.max(at_ns);
    }
    let trigger_ns = answer.cause.last().map_or(at_ns, |fault| fault.at_ns.min(at_ns));
    trigger_ns.saturating_sub(FOCUS_NS).max(zero_ns)..end_ns.clamp(at_ns, at_ns + FOCUS_NS)
}

pub fn picture(output: &RunOutput, answer: &Answer, span_ns: Range<u64>) -> Picture {
    let end_ns = span_ns.end;
    let from_ms = (span_ns.start.saturating_sub(output.plan.duration.lead_in_ns) / MS).cast_signed();
    let lasts_ns = end_ns.saturating_sub(span_ns.start).max(SECOND);

    let span_ms = from_ms..from_ms + ((lasts_ns + lasts_ns / MARGIN_PER_SPAN) / MS).cast_signed();
    let picture = Picture { span_ms, lanes: Vec::new(), bands: Vec::new(), moment: None };
    let mut painter =
        Painter { output, end_ns, faults: periods(output), expiries: findings::expiries(output), picture };

    for (m, views) in output.record.iter().flat_map(|record| &record.views).enumerate() {
        painter.add_member(m, views);
    }
    holders_by_name(output).iter().for_each(|records| painter.add_holder(records));
    painter.add_leases();
    painter.add_requests();
    painter.add_bands();

    Picture {
        moment: answer
            .at_ns
            .filter(|at_ns| (span_ns.start..=end_ns).contains(at_ns))
            .map(|at_ns| (painter.ms(at_ns), answer.title.to_owned())),
        ..painter.picture
    }
}

struct Painter<'a> {
    output: &'a RunOutput,
    end_ns: u64,
    faults: Vec<FaultPeriod>,
    expiries: Vec<Expiry>,
    picture: Picture,
}

impl Painter<'_> {
    fn ms(&self, at_ns: u64) -> i64 {
        (at_ns.min(self.end_ns) / MS).cast_signed()
            - (self.output.plan.duration.lead_in_ns / MS).cast_signed()
    }

    fn name(&self, m: usize) -> String {
        self.output.plan.names.of(m)
    }

    /// `None`: it is outside of the picture.
    fn bar(&self, tone: Tone, span_ns: Range<u64>, label: impl Into<String>) -> Option<Bar> {
        let span_ms = self.ms(span_ns.start)..self.ms(span_ns.end);
        let is_inside = span_ns.start <= self.end_ns && span_ms.end >= self.picture.span_ms.start;
        is_inside.then(|| Bar::new(tone, span_ms, with_names(self.output, label.into())))
    }

    fn add_lane(&mut self, name: String, mut rows: Vec<Vec<Bar>>) {
        rows.retain(|row| !row.is_empty());
        if !rows.is_empty() {
            self.picture.lanes.push(Lane { name, rows });
        }
    }

    fn fault_bars(&self, victim: &MemberRef) -> Vec<Bar> {
        let own = self.faults.iter().filter(|fault| fault.strikes(victim));
        own.filter_map(|fault| self.bar(Tone::Bad, fault.span_ns.clone(), &fault.text)).collect()
    }

    fn add_member(&mut self, m: usize, views: &MemberViews) {
        let mut running =
            views.status.all.iter().filter(|it| it.value.role != Role::Down).map(|it| &it.span_ns);
        let Some(first_ns) = running.next() else { return };
        let last_ns = running.next_back().unwrap_or(first_ns);

        // Random faults also strike machines that have not joined yet, or are gone.
        let mut faults = self.fault_bars(&MemberRef::Number(m));
        faults.retain(|bar| {
            bar.span_ms.end >= self.ms(first_ns.start) && bar.span_ms.start <= self.ms(last_ns.end)
        });

        let roles =
            views.status.all.chunk_by(|one, next| one.value.role == next.value.role).filter_map(|periods| {
                let status = &periods[0].value;
                let span_ns = periods[0].span_ns.start..periods[periods.len() - 1].span_ns.end;
                let (tone, label) = match status.role {
                    Role::Leads => {
                        (Tone::Good, format!("{}, term {}", role_text(self.output, status), status.term))
                    }
                    Role::Follows(_) => (Tone::Plain, role_text(self.output, status)),
                    Role::Leaderless => (Tone::Doubtful, role_text(self.output, status)),
                    Role::Down => (Tone::Absent, role_text(self.output, status)),
                };
                self.bar(tone, span_ns, label).filter(|bar| !bar.span_ms.is_empty())
            });

        let mut rows = vec![roles.collect()];
        rows.extend(self.picture.stack(faults, FAULT_ROWS_MAX));
        self.add_lane(self.name(m), rows);
    }

    fn add_holder(&mut self, records: &[&HolderRecord]) {
        let name = &records[0].holder.name;
        let mut rows = vec![records.iter().flat_map(|record| self.stage_bars(record)).collect()];

        // The lease of a process outlasts its restart, so the next one is drawn in another row.
        for first in 0..LEASE_ROWS {
            let own = records.iter().skip(first).step_by(LEASE_ROWS);
            let mut bars: Vec<Bar> = own.flat_map(|record| self.lease_bars(record.lease)).collect();
            bars.sort_by_key(|bar| bar.span_ms.start);
            rows.push(bars);
        }

        let mut troubles = self.fault_bars(&MemberRef::Named(name.clone()));
        let stale_writes = records.iter().flat_map(|record| locks::stale_writes(self.output, record));
        troubles.extend(stale_writes.filter_map(|write| {
            let (tone, label) = if write.is_accepted {
                (Tone::Bad, "writes without the lock")
            } else {
                (Tone::Good, "the fence holds")
            };
            self.bar(tone, write.at_ns..write.at_ns, label)
        }));
        rows.extend(self.picture.stack(troubles, FAULT_ROWS_MAX));
        self.add_lane(printable(name), rows);
    }

    fn stage_bars(&self, record: &HolderRecord) -> Vec<Bar> {
        let bars = holder_stages(self.output, record).into_iter().filter_map(|(span_ns, stage)| {
            let tone = match stage {
                HolderStage::Waits => Tone::Plain,
                HolderStage::Holds => Tone::Good,
                HolderStage::OnlyBelieves => Tone::Bad,
            };
            self.bar(tone, span_ns, stage.text(&printable(&record.holder.lock)))
        });
        bars.collect()
    }

    /// Those that steps have granted.
    fn add_leases(&mut self) {
        let ops =
            self.output.performed.steps.iter().filter_map(|step| Some(&self.output.history.ops[step.op?]));
        let granted = ops.filter_map(|op| match op.response.as_ref()?.result {
            Ok(Response::LeaseGrant { id, .. }) => Some(id),
            _ => None,
        });
        for id in granted.collect::<BTreeSet<_>>().into_iter().take(LEASES_MAX) {
            self.add_lane(format!("lease {:x}", id.0), vec![self.lease_bars(id)]);
        }
    }

    /// A bar from each grant or renewal to the next one, or to the end of the lease.
    fn lease_bars(&self, id: LeaseId) -> Vec<Bar> {
        let history = &self.output.history;
        let model = AppliedLog::of(history).model;
        let ends = model.ended_leases().filter(|(ended, ..)| *ended == id);
        let ends_ns: BTreeSet<u64> =
            ends.map(|(_, _, index, _)| findings::committed_ns(history, index)).collect();
        let renewals_ns: BTreeSet<u64> =
            history.ops.iter().filter(|op| findings::extends(op, id)).map(|op| op.call.at_ns).collect();

        let bar = |&from_ns: &u64| {
            let next = [&renewals_ns, &ends_ns]
                .map(|times| times.range(from_ns + 1..).next().map_or(ONGOING, |ns| *ns));
            let until_ns = next[0].min(next[1]);
            let expires =
                until_ns <= self.end_ns && self.expiries.iter().any(|it| it.id == id && it.at_ns == until_ns);
            let (tone, label) =
                if expires { (Tone::Doubtful, "lease runs out") } else { (Tone::Plain, "renewed") };
            self.bar(tone, from_ns..until_ns, label)
        };
        renewals_ns.iter().filter_map(bar).collect()
    }

    fn add_requests(&mut self) {
        let RunOutput { history, forks, performed, .. } = self.output;
        let fates = findings::fates(self.output);
        let mut bars = Vec::new();

        for (step, number) in
            performed.steps.iter().filter_map(|step| Some((step, step.op?))).take(REQUESTS_MAX)
        {
            let op = &history.ops[number];
            let (tone, result) = match (fates.get(&number), &op.response) {
                (Some(Fate::Applied { .. }), _) => {
                    (Tone::Doubtful, "no result, but it takes effect".to_owned())
                }
                (Some(Fate::Lost), _) => (Tone::Doubtful, "no result, and no effect".to_owned()),
                (None, Some(response)) if !findings::lacks_result(self.output, number) => (
                    if response.result.is_ok() { Tone::Good } else { Tone::Bad },
                    describe::response(&response.result),
                ),
                (None, _) => (Tone::Doubtful, "no result".to_owned()),
            };

            let until_ns = findings::waited_until_ns(self.output, step, op);
            let label = format!("{}: {} → {result}", self.name(op.member), describe::request(&op.request));
            bars.extend(self.bar(tone, op.call.at_ns..until_ns, label));
        }

        for request in
            performed.steps.iter().filter_map(|step| Some(&forks.requests[step.fork_op?])).take(REQUESTS_MAX)
        {
            let (tone, result) = match &request.outcome {
                Some((_, RequestOutcome::Responded(result))) => {
                    (if result.is_ok() { Tone::Good } else { Tone::Bad }, describe::response(result))
                }
                _ => (Tone::Doubtful, "no result".to_owned()),
            };

            let until_ns = request.outcome.as_ref().map_or(ONGOING, |(at_ns, _)| *at_ns);
            let label =
                format!("{}: {} → {result}", self.name(request.member), describe::request(&request.request));
            bars.extend(self.bar(tone, request.sent_ns..until_ns, label));
        }
        self.add_lane("requests".to_owned(), self.picture.stack(bars, REQUEST_ROWS_MAX));
    }

    fn add_bands(&mut self) {
        for overlap in locks::overlaps(self.output) {
            let [first, second] =
                overlap.holders.map(|number| printable(&self.output.holders[number].holder.name));
            let band = self.bar(Tone::Bad, overlap.span_ns, format!("two holders: {first} and {second}"));
            self.picture.bands.extend(band);
        }
        for split in &self.output.forks.splits {
            let band = self.bar(Tone::Bad, split.span_ns.clone(), "two clusters");
            self.picture.bands.extend(band);
        }
    }
}
