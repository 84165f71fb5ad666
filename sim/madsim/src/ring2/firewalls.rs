//! Firewalls that let two members connect in one direction only.
//!
//! They stay until the end of a run, even in the recovery phase: two members must be able to exchange messages if one
//! of them can connect to the other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_net::peer::Block;
use tokio::time::sleep;

use super::cluster::SimCluster;
use super::random_run::{FAULT_PHASE, lock};
use crate::clients::client::Shared;
use holdfast_sim::rng::Rng;

/// Number of the joining member. It must connect to the others before they can connect to it.
const JOINING: usize = 3;

/// The firewalls of a run.
#[derive(Clone, Debug)]
pub struct Firewalls {
    /// The first member of each pair cannot connect to the second.
    blocked: Vec<(usize, usize)>,
    block: Block,
    /// Time from the beginning of the run after which connections are blocked. Open connections stay open.
    after: Duration,
}

impl Firewalls {
    /// A third of all seeds has firewalls. They use a separate generator, so that the other random values of a seed
    /// stay the same.
    pub fn draw(seed: u64) -> Option<Firewalls> {
        let mut rng = Rng::named(seed, "firewalls");
        if !rng.chance(0.33) {
            return None;
        }
        let mut blocked = Vec::new();
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            match rng.below(3) {
                0 => blocked.push((one, other)),
                1 => blocked.push((other, one)),
                _ => {}
            }
        }
        blocked.extend((0..JOINING).filter(|_| rng.chance(0.5)).map(|m| (m, JOINING)));
        if blocked.is_empty() {
            return None;
        }
        let block = if rng.chance(0.5) { Block::Reject } else { Block::Drop };
        let fault_phase_ns = u64::try_from(FAULT_PHASE.as_nanos()).expect("a few seconds");
        let after = if rng.chance(0.5) { 0 } else { rng.below(fault_phase_ns) };
        Some(Firewalls { blocked, block, after: Duration::from_nanos(after) })
    }

    /// Blocks the connections when it is time. If that is at the beginning, no member runs yet.
    pub fn close(self, cluster: &Arc<Mutex<SimCluster>>, shared: &Shared) {
        let (cluster, shared) = (Arc::clone(cluster), shared.clone());
        let close = move || {
            lock(&cluster).block(&self.blocked, Some(self.block));
            shared.record(|history, _| history.mark("firewalls"));
        };
        if self.after.is_zero() {
            return close();
        }
        tokio::spawn(async move {
            sleep(self.after).await;
            close();
        });
    }
}
