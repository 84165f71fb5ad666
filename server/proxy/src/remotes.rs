//! Selects the server for a connection: by priority, then by weight, or in turns among servers without a weight.
//!
//! Source: etcd 3.7.4 server/proxy/tcpproxy/userspace.go (pick); RFC 2782.

use std::fmt;

use rand::Rng;

/// Percentage of connections for servers without a weight, if others of the same priority have one.
const UNWEIGHTED_PERCENT: u32 = 1;

/// A server to which the gateway can connect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    pub host: String,
    pub port: u16,
    /// Only the servers with the lowest priority value are used, as long as one of them can be reached.
    pub priority: u16,
    /// Share of the connections among servers of the same priority; 0 means no weight.
    pub weight: u16,
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// All servers, and whether each could be reached at the last attempt.
#[derive(Debug)]
pub struct Remotes {
    all: Vec<(Upstream, bool)>,
    /// Counts the selections among servers without a weight.
    unweighted_count: usize,
}

impl Remotes {
    pub fn new(all: Vec<Upstream>) -> Remotes {
        Remotes { all: all.into_iter().map(|remote| (remote, true)).collect(), unweighted_count: 0 }
    }

    /// Returns the index of the server for the next connection; `None` if none can be reached.
    pub fn pick(&mut self, rng: &mut impl Rng) -> Option<usize> {
        let active = || self.all.iter().enumerate().filter(|(_, (_, is_active))| *is_active);
        let priority_min = active().map(|(_, (remote, _))| remote.priority).min()?;
        let candidates: Vec<(usize, u32)> = active()
            .filter(|(_, (remote, _))| remote.priority == priority_min)
            .map(|(index, (remote, _))| (index, u32::from(remote.weight)))
            .collect();
        let total: u32 = candidates.iter().map(|(_, weight)| weight).sum();
        let unweighted: Vec<usize> =
            candidates.iter().filter(|(_, weight)| *weight == 0).map(|(index, _)| *index).collect();
        let picks_unweighted =
            !unweighted.is_empty() && (total == 0 || rng.random_range(0..100) < UNWEIGHTED_PERCENT);
        if picks_unweighted {
            self.unweighted_count += 1;
            return Some(unweighted[(self.unweighted_count - 1) % unweighted.len()]);
        }
        let mut position = rng.random_range(0..total);
        candidates.iter().find_map(|(index, weight)| match position.checked_sub(*weight) {
            None => Some(*index),
            Some(left) => {
                position = left;
                None
            }
        })
    }

    pub fn get(&self, index: usize) -> &Upstream {
        &self.all[index].0
    }

    pub fn set_active(&mut self, index: usize, is_active: bool) {
        self.all[index].1 = is_active;
    }

    /// Returns the indices of the servers that could not be reached.
    pub fn inactive(&self) -> Vec<usize> {
        self.all.iter().enumerate().filter(|(_, (_, is_active))| !is_active).map(|(index, _)| index).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn remotes(servers: &[(u16, u16)]) -> Remotes {
        let remote = |(priority, weight): &(u16, u16)| Upstream {
            priority: *priority,
            weight: *weight,
            ..Upstream::default()
        };
        Remotes::new(servers.iter().map(remote).collect())
    }

    /// Returns the number of connections that each server received.
    fn shares(remotes: &mut Remotes, connections: usize) -> Vec<usize> {
        let mut rng = StdRng::seed_from_u64(7);
        let mut shares = vec![0; remotes.all.len()];
        for _ in 0..connections {
            shares[remotes.pick(&mut rng).expect("a server is active")] += 1;
        }
        shares
    }

    #[test]
    fn servers_without_weights_are_used_in_turn() {
        assert_eq!(shares(&mut remotes(&[(0, 0), (0, 0), (0, 0)]), 300), [100, 100, 100]);
    }

    #[test]
    fn weights_determine_the_shares_of_the_connections() {
        let shares = shares(&mut remotes(&[(0, 30), (0, 10), (0, 0)]), 10_000);
        assert!((7_000..8_000).contains(&shares[0]), "{shares:?}");
        assert!((2_000..3_000).contains(&shares[1]), "{shares:?}");
        assert!((1..300).contains(&shares[2]), "{shares:?}");
    }

    #[test]
    fn lower_priority_is_used_only_if_no_other_server_is_active() {
        let mut remotes = remotes(&[(10, 0), (20, 0), (20, 0)]);
        assert_eq!(shares(&mut remotes, 10), [10, 0, 0]);
        remotes.set_active(0, false);
        assert_eq!(shares(&mut remotes, 10), [0, 5, 5]);
        assert_eq!(remotes.inactive(), [0]);
        remotes.set_active(1, false);
        remotes.set_active(2, false);
        assert_eq!(remotes.pick(&mut StdRng::seed_from_u64(1)), None);
        remotes.set_active(0, true);
        assert_eq!(shares(&mut remotes, 10), [10, 0, 0]);
    }
}
