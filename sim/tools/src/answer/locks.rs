//! The sentences of an answer about holders.

use holdfast_incident::words::printable;
use holdfast_sim::describe;
use holdfast_sim::world::holders::HolderRecord;

use super::{Draft, FAST_CLOCK};
use crate::experiment::Symptom;
use crate::findings::committed_ns;
use crate::findings::locks::{self, loses};

const UNNOTICED_LOSS: &str =
    "Locks and elections: a client can lose its lock without noticing, so each write must be fenced.";

/// Limit for the holders that an answer names besides the one that it is about.
const FURTHER_HOLDERS_MAX: usize = 3;

impl Draft<'_> {
    pub(super) fn add_overlap(&mut self) {
        let Some(overlap) = locks::worst_overlap(self.output) else { return };
        let [first, second] = overlap.holders.map(|number| &self.output.holders[number].holder);

        let clause = format!(
            "{} and {} both believe that they {} `{}`, for {}",
            printable(&first.name),
            printable(&second.name),
            if first.is_election { "lead" } else { "hold" },
            printable(&first.lock),
            crate::faults::duration(overlap.span_ns.end - overlap.span_ns.start)
        );
        self.add_event(overlap.span_ns.start, &clause);
    }

    pub(super) fn add_lost_lock(&mut self, number: usize) {
        let output = self.output;
        let holder = &output.holders[number];
        let name = printable(&holder.holder.name);
        let removal = locks::removal(output, holder);
        let removed_ns = removal.map_or(u64::MAX, |index| committed_ns(&output.history, index));

        let has_noticed_first = holder.ended.is_some_and(|(at_ns, _)| at_ns < removed_ns);
        if let Some((at_ns, ending)) = holder.ended.filter(|_| has_noticed_first) {
            self.add_event(at_ns, &format!("{name} {}", ending.text()));
            self.allowed_by = ending.is_timeout().then_some(super::NO_LATENCY);
        }

        if locks::has_given_up_before(holder, removed_ns) {
            let ended_ns = locks::end_of_lease_ns(output, holder);
            let lease = match ended_ns.filter(|at_ns| !locks::has_given_up_before(holder, *at_ns)) {
                Some(at_ns) => format!(". The lease has already ended at {}", self.time(at_ns)),
                None if output.forks.starts.is_empty() => ", although the lease lives on".to_owned(),
                None => String::new(),
            };
            self.lines.push(format!("So {}{lease}.", loses(holder)));
        }

        let Some(index) = removal else { return };
        match Symptom::LostLock(number).expiry(output).filter(|expiry| expiry.index == Some(index)) {
            Some(expiry) => self.add_expiry(&expiry),
            None => {
                let command = describe::command(&output.history.log[index - 1].command);
                self.add_event(removed_ns, &format!("{}: `{command}` removes the key", loses(holder)));
            }
        }

        self.add_stale_writes(holder);
        let needs_fence = !has_noticed_first || !locks::stale_writes(output, holder).is_empty();
        if needs_fence && self.allowed_by != Some(FAST_CLOCK) {
            self.allowed_by = Some(UNNOTICED_LOSS);
        }
    }

    pub(super) fn add_further_losses(&mut self, explained: usize) {
        let output = self.output;
        let others = output.holders.iter().enumerate().filter(|(number, _)| *number != explained);
        for (_, holder) in others.filter(|(_, it)| locks::has_lost(output, it)).take(FURTHER_HOLDERS_MAX) {
            self.lines.push(format!("In the same run, {}.", loses(holder)));
            self.add_stale_writes(holder);
        }
    }

    fn add_stale_writes(&mut self, holder: &HolderRecord) {
        let writes = locks::stale_writes(self.output, holder);
        let Some(first) = writes.first() else { return };

        let name = printable(&holder.holder.name);
        let clause = match writes.len() {
            _ if !first.is_accepted => {
                format!("{name} writes without the lock, and the fence refuses the write")
            }
            1 => format!("a write of {name} takes effect without the lock, because it is not fenced"),
            count => format!(
                "{count} writes of {name} begin to take effect without the lock, because they are not fenced"
            ),
        };
        self.add_event(first.at_ns, &clause);
    }

    /// Names the holders at the end, unless there have been two at once.
    pub(super) fn add_kept_locks(&mut self) {
        let output = self.output;
        if !locks::overlaps(output).is_empty() {
            return;
        }

        let ended = output.holders.iter().filter(|it| !self.explained_leases.contains(&it.lease));
        let keeping: Vec<_> =
            ended.filter(|it| locks::has_left_key(output, it)).take(FURTHER_HOLDERS_MAX).collect();
        for HolderRecord { holder, .. } in keeping {
            let [name, lock] = [&holder.name, &holder.lock].map(|text| printable(text));
            self.lines.push(format!("At the end, the key that {name} has left behind still keeps `{lock}`."));
        }

        let living = output.holders.iter().filter(|it| it.ended.is_none() && !locks::has_lost(output, it));
        let holding = living.filter_map(|it| Some((it.acquired_ns?, &it.holder)));
        for (at_ns, holder) in holding.take(FURTHER_HOLDERS_MAX) {
            let [name, lock] = [&holder.name, &holder.lock].map(|text| printable(text));
            self.lines.push(format!("From {} to the end, {name} holds `{lock}`.", self.time(at_ns)));
        }
    }
}
