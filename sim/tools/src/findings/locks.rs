//! Compares what holders have believed with what has happened to their locks.

use std::ops::Range;

use holdfast_core::Request;
use holdfast_incident::words::printable;
use holdfast_sim::checks::history::AppliedLog;
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::plan::SECOND;
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::{Ending, HolderRecord};

use super::{committed_ns, end_of_script_ns};

/// Two holders believe that they hold the same lock.
pub struct Overlap {
    /// Their numbers, in the order in which they have acquired it.
    pub holders: [usize; 2],
    pub span_ns: Range<u64>,
}

pub struct StaleWrite {
    pub at_ns: u64,
    /// False if the fence has refused it.
    pub is_accepted: bool,
}

/// When a holder has believed that it holds its lock.
pub fn belief(output: &RunOutput, holder: &HolderRecord) -> Option<Range<u64>> {
    let until_ns = holder.ended.map_or_else(|| end_of_script_ns(output), |(at_ns, _)| at_ns);
    Some(holder.acquired_ns?..until_ns)
}

/// Oldest first.
pub fn overlaps(output: &RunOutput) -> Vec<Overlap> {
    let beliefs: Vec<_> = output.holders.iter().map(|holder| belief(output, holder)).collect();
    let overlap = |holders @ [first, second]: [usize; 2]| {
        let (earlier, later) = beliefs[first].as_ref().zip(beliefs[second].as_ref())?;
        let is_same_lock = output.holders[first].holder.lock == output.holders[second].holder.lock;
        let is_in_order = (earlier.start, first) < (later.start, second);
        let span_ns = later.start..later.end.min(earlier.end);
        (is_same_lock && is_in_order && !span_ns.is_empty()).then_some(Overlap { holders, span_ns })
    };

    let numbers = || 0..output.holders.len();
    let pairs = numbers().flat_map(|first| numbers().map(move |second| [first, second]));
    let mut all: Vec<Overlap> = pairs.filter_map(overlap).collect();
    all.sort_by_key(|overlap| overlap.span_ns.start);
    all
}

/// The first of those that last the most seconds.
pub fn worst_overlap(output: &RunOutput) -> Option<Overlap> {
    overlaps(output)
        .into_iter()
        .rev()
        .max_by_key(|overlap| (overlap.span_ns.end - overlap.span_ns.start) / SECOND)
}

/// The index of the entry that has removed a holder's key during the script.
pub fn removal(output: &RunOutput, holder: &HolderRecord) -> Option<usize> {
    let model = AppliedLog::of(&output.history).model;
    let removes_key = |index: &usize| {
        let [before, after] = [index - 1, *index].map(|position| model.at(position).revision());
        after > before
            && model.store.changes(after).iter().any(|it| *it.kv.key == *holder.key && it.kv.version == 0)
    };
    let index = (1..=output.history.log.len()).find(removes_key)?;
    (committed_ns(&output.history, index) <= end_of_script_ns(output)).then_some(index)
}

/// When the lease of a holder has expired or was revoked. That may be before it has had a key.
pub fn end_of_lease_ns(output: &RunOutput, holder: &HolderRecord) -> Option<u64> {
    let model = AppliedLog::of(&output.history).model;
    let exists = |position: usize| model.at(position).lease(holder.lease).is_some();
    let index = (1..=output.history.log.len()).find(|index| exists(index - 1) && !exists(*index))?;
    Some(committed_ns(&output.history, index))
}

/// Whether a holder has lost its lock, or its place in the queue, although it has wanted to keep it.
pub fn has_lost(output: &RunOutput, holder: &HolderRecord) -> bool {
    let removed_ns = removal(output, holder).map(|index| committed_ns(&output.history, index));
    match holder.ended {
        Some((ended_ns, Ending::Unlocked | Ending::Killed)) => {
            removed_ns.is_some_and(|at_ns| at_ns < ended_ns)
        }
        Some(_) => true,
        None => removed_ns.is_some(),
    }
}

/// Whether a holder has ended its session before this time, because no renewal has succeeded.
pub fn has_given_up_before(holder: &HolderRecord, at_ns: u64) -> bool {
    holder.ended.is_some_and(|(ended_ns, ending)| ending.is_timeout() && ended_ns < at_ns)
}

/// The later processes of the same holder, oldest first.
pub fn successors<'a>(
    output: &'a RunOutput,
    record: &HolderRecord,
) -> impl Iterator<Item = &'a HolderRecord> {
    output
        .holders
        .iter()
        .filter(|it| it.holder.name == record.holder.name && it.restart_count > record.restart_count)
}

/// A clause about the loss.
pub fn loses(record: &HolderRecord) -> String {
    let [name, lock] = [&record.holder.name, &record.holder.lock].map(|text| printable(text));
    match record.acquired_ns {
        Some(_) => format!("{name} loses `{lock}`"),
        None => format!("{name} loses the place in the queue for `{lock}`"),
    }
}

/// Whether the key of a holder that has ended is still there at the end of the script.
pub fn has_left_key(output: &RunOutput, holder: &HolderRecord) -> bool {
    let has_held = holder.acquired_ns.is_some() && holder.ended.is_some();
    // The keys in a fork are unknown.
    has_held && output.forks.starts.is_empty() && removal(output, holder).is_none()
}

/// The writes of a holder that have reached the log after its key was removed, whenever it has sent them.
pub fn stale_writes(output: &RunOutput, record: &HolderRecord) -> Vec<StaleWrite> {
    if record.holder.is_fenced {
        return record.refused_ns.iter().map(|&at_ns| StaleWrite { at_ns, is_accepted: false }).collect();
    }
    let Some(removed) = removal(output, record) else { return Vec::new() };

    let history = &output.history;
    let repeats = AppliedLog::of(history).repeats;
    let write = Request::Put(record.holder.write());
    let is_write = |index: &usize| {
        !repeats[index - 1]
            && matches!(&history.log[index - 1].command, ModelCommand::Request(it) if *it == write)
    };
    // The next process of the same holder makes the same writes.
    let inherited_ns = successors(output, record).find_map(|it| it.acquired_ns).unwrap_or(u64::MAX);
    let later =
        (removed + 1..=history.log.len()).take_while(|index| committed_ns(history, *index) < inherited_ns);
    let later = later.filter(is_write);
    later.map(|index| StaleWrite { at_ns: committed_ns(history, index), is_accepted: true }).collect()
}
