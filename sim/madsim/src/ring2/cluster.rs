//! Members that run the whole server, each on a node of one simulated network, and the leaders among them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_net::peer::Block;
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};

use super::member::{FirstFailure, Parts, SimMember, ip};
use crate::clients::client::Server;

/// The members' machines, the clients' machine, and the network between them.
pub struct SimCluster {
    pub members: Vec<Arc<SimMember>>,
    nodes: Vec<NodeHandle>,
    pub clients: NodeHandle,
    /// Pairs of members, the first of which cannot open connections to the second.
    blocked: Mutex<BTreeSet<(usize, usize)>>,
    failed: FirstFailure,
    leaders: Mutex<Leaders>,
}

/// The leaders so far.
#[derive(Debug, Default)]
pub struct Leaders {
    /// Numbers of the members, in the order in which they became leader.
    pub order: Vec<usize>,
    /// Whether each member was the leader at the last check.
    were_leaders: Vec<bool>,
}

impl Default for SimCluster {
    fn default() -> SimCluster {
        let clients = Handle::current().create_node().name("clients").ip([10, 0, 1, 99].into()).build();
        SimCluster {
            members: Vec::new(),
            nodes: Vec::new(),
            clients,
            blocked: Mutex::default(),
            failed: FirstFailure::default(),
            leaders: Mutex::default(),
        }
    }
}

impl SimCluster {
    /// Adds a machine, and starts its process at once.
    pub fn add(&mut self, parts: Parts) {
        let member = Arc::new(SimMember::new(parts, self.failed.clone()));
        let handle = Handle::current();
        let node = handle.create_node().name(member.name()).ip(ip(member.number));
        self.members.push(member.clone());
        self.nodes.push(node.init(move || member.clone().run()).build());
    }

    /// Numbers of the initial members that still belong to the cluster.
    pub fn voters(&self) -> Vec<usize> {
        let is_voter = |member: &&Arc<SimMember>| {
            member.is_initial()
                && !member.is_removed()
                && !member.is_removed_by_operator()
                && !member.is_wiped()
                && member.is_wanted()
        };
        self.members.iter().filter(is_voter).map(|member| member.number).collect()
    }

    /// The members as clients see them.
    pub fn servers(&self) -> Vec<Server> {
        self.members.iter().map(|member| member.server().clone()).collect()
    }

    /// Returns the first failure of a member, if there is one.
    pub fn failure(&self) -> Result<(), String> {
        self.failed.lock().expect("no thread panics while it holds the lock").take().map_or(Ok(()), Err)
    }

    /// Checks which members are leaders. If this is called rarely, it misses some of them.
    pub fn observe(&self) -> MutexGuard<'_, Leaders> {
        let mut leaders = self.leaders.lock().expect("no thread panics while it holds the lock");
        leaders.were_leaders.resize(self.members.len(), false);
        for member in &self.members {
            let is_leader = member.is_leader();
            if is_leader && !leaders.were_leaders[member.number] {
                leaders.order.push(member.number);
            }
            leaders.were_leaders[member.number] = is_leader;
        }
        leaders
    }

    /// The member that became leader last, if it still considers itself leader.
    pub fn leader(&self) -> Option<usize> {
        self.observe().leader()
    }

    /// Blocks messages on these links, as sender and receiver.
    pub fn cut(&self, links: &[(usize, usize)]) {
        for (from, to) in links {
            NetSim::current().clog_link(self.nodes[*from].id(), self.nodes[*to].id());
        }
    }

    pub fn heal(&self, links: &[(usize, usize)]) {
        for (from, to) in links {
            NetSim::current().unclog_link(self.nodes[*from].id(), self.nodes[*to].id());
        }
    }

    /// Sets how later attempts of the first member of each pair to connect to the second fail. `None`: they succeed.
    /// Open connections stay open.
    pub fn block(&self, pairs: &[(usize, usize)], block: Option<Block>) {
        let mut blocked = self.blocked.lock().expect("no panic while it is locked");
        for (from, to) in pairs {
            self.members[*from].block(*to, block);
            match block {
                Some(_) => blocked.insert((*from, *to)),
                None => blocked.remove(&(*from, *to)),
            };
        }
    }

    /// Allows connections again between the blocked pairs for which `is_selected` returns true.
    pub fn open_firewalls(&self, is_selected: impl Fn(&(usize, usize)) -> bool) {
        let blocked = self.blocked.lock().expect("no panic while it is locked").clone();
        let pairs: Vec<_> = blocked.into_iter().filter(is_selected).collect();
        self.block(&pairs, None);
    }

    /// Blocks a member's responses to clients and, if `requests_too` is set, also their requests.
    pub fn cut_clients(&self, m: usize, requests_too: bool) {
        let (member, clients) = (self.nodes[m].id(), self.clients.id());
        NetSim::current().clog_link(member, clients);
        if requests_too {
            NetSim::current().clog_link(clients, member);
        }
    }

    pub fn heal_clients(&self, m: usize) {
        let (member, clients) = (self.nodes[m].id(), self.clients.id());
        NetSim::current().unclog_link(member, clients);
        NetSim::current().unclog_link(clients, member);
    }

    pub fn pause(&self, m: usize) {
        Handle::current().pause(self.nodes[m].id());
    }

    pub fn resume(&self, m: usize) {
        Handle::current().resume(self.nodes[m].id());
    }

    /// Ends all partitions.
    pub fn heal_all(&self) {
        let members = 0..self.members.len();
        let links: Vec<_> = members.clone().flat_map(|a| members.clone().map(move |b| (a, b))).collect();
        self.heal(&links);
        members.for_each(|m| self.heal_clients(m));
    }

    /// Ends all faults: partitions, failing disks, and processes that are down. A firewall stays if it blocks one
    /// direction only.
    pub fn end_faults(&self) {
        self.heal_all();
        let blocked = self.blocked.lock().expect("no panic while it is locked").clone();
        self.open_firewalls(|(from, to)| blocked.contains(&(*to, *from)));
        for member in &self.members {
            let mut disk = member.disk.lock();
            (disk.faults.sync_fails, disk.faults.stall) = (0.0, 0.0);
            drop(disk);
            member.disk.free();
            if !member.is_removed() && !member.is_wiped() {
                member.start();
            }
        }
    }

    /// Equal for two runs in which all members read the same times from their clocks and wrote the same to their disks.
    pub fn digest(&self) -> u64 {
        let fold = |digest: u64, member: &Arc<SimMember>| {
            digest.rotate_left(7) ^ member.disk.digest() ^ member.clock.digest().rotate_left(32)
        };
        self.members.iter().fold(0, fold)
    }
}

impl Leaders {
    pub fn leader(&self) -> Option<usize> {
        self.order.iter().rev().copied().find(|m| self.were_leaders[*m])
    }

    /// The leader before the last one.
    pub fn old_leader(&self) -> Option<usize> {
        let last = self.order.last()?;
        self.order.iter().rev().copied().find(|m| m != last)
    }
}
