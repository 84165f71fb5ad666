//! Replays the committed log with the core's own code, divided into other batches than on any member.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::base::{LogIndex, Term};
use holdfast_core::internal::apply::Applier;
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::internal::raft::Committed;
use holdfast_core::internal::state::{STATE_VERSION, State};

use crate::checks::Violation;
use crate::history::History;
use crate::oracle::model::ModelCommand;
use crate::rng::Rng;
use crate::world::disasters::restored;

/// Applies the log entry by entry, in slices drawn from `seed`, and compares every digest that a node reported with
/// that of the replay at the same index. Returns the number of digests compared.
pub fn check_digests(history: &History, seed: u64) -> Result<u64, Violation> {
    let mut digests = BTreeMap::new();
    for digest in &history.digests {
        digests.insert(digest.applied, *digest);
    }
    let mut rng = Rng::named(seed, "replay");
    let mut state = State::new();
    let mut applier = Applier::new(STATE_VERSION);
    let mut queue: VecDeque<Committed> = (1..)
        .zip(&history.log)
        .map(|(index, entry)| Committed {
            index: LogIndex(index),
            term: Term(entry.term),
            payload: entry.payload.clone(),
        })
        .collect();
    let mut compared = 0;
    while applier.is_busy() || !queue.is_empty() {
        let mut work = rng.log_between(1, 1000) as u32;
        let before = state.applied;
        if let ModelCommand::Restore { members, skips_revisions } = &history.log[before.0 as usize].command {
            queue.pop_front();
            let numbering = if *skips_revisions { Numbering::Skips } else { Numbering::Continues };
            state = restored(&state, members.clone(), numbering);
            applier = Applier::new(STATE_VERSION);
        } else if let Err(error) = applier.step(&mut state, &mut queue, &mut work) {
            let what = format!("entry {} cannot be applied again: {}", error.index, error.why);
            return Err(Violation { check: "replay", rule: "log-applies-again", what, at: history.end });
        }
        if rng.chance(0.3) {
            state.kv.compact_step(&mut work);
        }
        if state.applied == before {
            continue;
        }
        if let Some(digest) = digests.get(&state.applied.0) {
            compared += 1;
            let hash = state.hash();
            if hash != digest.hash {
                let what = format!(
                    "the state after entry {} has the hash {:016x} in run {}, and {hash:016x} in a replay of the log",
                    digest.applied, digest.hash, digest.run
                );
                return Err(Violation { check: "replay", rule: "same-state-in-replay", what, at: digest.at });
            }
        }
    }
    Ok(compared)
}
