//! The search for a TTL or a timeout that prevents an event. Every answer that offers one has it from here.

use std::convert::Infallible;

use holdfast_sim::threads::{map, processor_count};

use crate::experiment::{Delay, Rerun, Trial};

/// The points between two renewals, in percent, at which a fault is tried. Just before a renewal is the worst for one
/// fault, but not always for those that follow it.
pub const JUST_BEFORE_RENEWAL: u64 = 100;
pub const PHASES: [u64; 3] = [JUST_BEFORE_RENEWAL, 66, 33];

/// The number of shorter TTLs that are tried if the longest one does not help.
const TTL_SAMPLES: u64 = 12;

/// How thoroughly a value is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Test {
    /// One seed shows whether a search is worth its time.
    Glance,
    Candidate,
    /// The value is offered if it passes.
    Proof,
}

/// A real fault is never quite the same twice, so a value that just helps is raised by a fifth.
pub fn with_margin(seconds: u64) -> u64 {
    seconds + seconds.div_ceil(5)
}

/// The smallest value above `failing_s` that helps, with a margin. `None`: not even `largest_s` helps.
pub fn search<E>(
    mut failing_s: u64,
    largest_s: u64,
    helps: impl Fn(u64, Test) -> Result<bool, E>,
) -> Result<Option<u64>, E> {
    if largest_s <= failing_s || !helps(largest_s, Test::Glance)? {
        return Ok(None);
    }

    let mut helping_s = largest_s;
    while helping_s - failing_s > 1.max(failing_s / 10) {
        let middle_s = (failing_s * helping_s).isqrt().max(failing_s + 1);
        if helps(middle_s, Test::Candidate)? {
            helping_s = middle_s;
        } else {
            failing_s = middle_s;
        }
    }

    loop {
        helping_s = with_margin(helping_s).min(largest_s);
        if helps(helping_s, Test::Proof)? {
            return Ok(Some(helping_s));
        }
        if helping_s == largest_s {
            return Ok(None);
        }
    }
}

/// A TTL with which nothing is lost in these runs of a scenario, wherever between two renewals its faults begin.
pub fn sufficient_ttl_s(reruns: &[Rerun]) -> Option<u64> {
    let first = reruns.first()?;
    let (failing_s, longest_s) = (first.ttl_s()?, first.ttl_s_max()?);
    let helps = |ttl_s, test| Ok::<_, Infallible>(helps(reruns, ttl_s, test));

    // A TTL can also be too long, for a step that expects another holder.
    let mut bounds = (failing_s + 1..=longest_s).rev().step_by((longest_s / TTL_SAMPLES) as usize);
    bounds.find_map(|largest_s| {
        let Ok(ttl_s) = search(failing_s, largest_s, helps);
        ttl_s
    })
}

/// The first run is tried with all times of its faults. In a proof, each of the others is tried with one of them.
fn helps(reruns: &[Rerun], ttl_s: u64, test: Test) -> bool {
    let pass = |trials: Vec<(&Rerun, Delay)>| {
        trials.chunks(processor_count()).all(|batch| {
            let results =
                map(processor_count(), batch.iter(), |(rerun, delay)| rerun.with_ttl(ttl_s, *delay));
            results.iter().all(|result| *result == Trial::Gone)
        })
    };
    let of_first = reruns[0].delays(ttl_s).into_iter().map(|delay| (&reruns[0], delay));
    let of_others = reruns.iter().enumerate().skip(1).map(|(number, rerun)| {
        let delays = rerun.delays(ttl_s);
        (rerun, delays[number % delays.len()])
    });
    pass(of_first.collect()) && (test != Test::Proof || pass(of_others.collect()))
}
