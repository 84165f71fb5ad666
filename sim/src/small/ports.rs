//! The ports of a member with a memory limit. Like the server's, they ask the account of clients, and report to it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use holdfast_core::internal::clients::{
    Account, AccountAnswer, ClientRules, ConnectionId, Decision, Grant, HoldingKind, InNode, MemoryHolder,
    Need, Requester, Scale,
};
use holdfast_core::internal::memory::ProgramMemory;
use holdfast_core::{ClientAddress, Input, Response, Status};

use super::calls::{Call, NEVER, Reply};
use super::cluster::{Cluster, REQUEST_NS};
use super::{Outcome, require};
use crate::world::environment::op_of;

/// The sizes of the account, scaled down with the limit.
const SCALE: Scale =
    Scale { modest_bytes: 4 << 10, small_bytes: 2 << 10, window_bytes: 256, running_count: 64 };
const CALL_BYTES: u64 = 256;
const STREAM_BYTES: u64 = 4 << 10;

/// Each watch stream is a client of its own. Their numbers follow those of the clients with calls.
const FIRST_WATCHING_CLIENT: u64 = 1 << 16;

pub struct Ports {
    pub account: Account<usize>,
    pub rules: ClientRules,
    /// By client.
    connections: BTreeMap<u64, ConnectionId>,
    /// What the open calls have been granted, by their numbers.
    grants: BTreeMap<usize, Vec<Grant>>,
    /// What the idle streams of each client have been granted.
    streams: BTreeMap<u64, Vec<Grant>>,
}

impl Ports {
    pub fn new() -> Ports {
        Ports {
            account: Account::new(SCALE),
            rules: ClientRules::default(),
            connections: BTreeMap::new(),
            grants: BTreeMap::new(),
            streams: BTreeMap::new(),
        }
    }

    fn connection_of(&mut self, client: u64) -> ConnectionId {
        *self.connections.entry(client).or_insert_with(|| self.account.open(client, 0))
    }

    pub fn is_connected(&self, client: u16) -> bool {
        self.connections.contains_key(&client.into())
    }

    /// Opens a stream on which nothing is sent, until its connection ends. Returns whether that is admitted.
    pub fn open_stream(&mut self, client: u16, kind: HoldingKind) -> bool {
        let id = self.connection_of(client.into());
        let AccountAnswer::Admit(grant) = self.account.ask(id, Need { kind, bytes: STREAM_BYTES }) else {
            return false;
        };
        self.streams.entry(client.into()).or_default().push(grant);
        true
    }

    /// Lets a large request arrive in parts. Returns their grants, or `None` if a part is refused.
    pub fn receive_in_parts(&mut self, client: u16, parts_bytes: &[u64]) -> Option<Vec<Grant>> {
        let id = self.connection_of(client.into());
        let announced_bytes = parts_bytes.iter().sum();
        let mut earlier_bytes = 0;
        let mut grants = Vec::new();

        for &bytes in parts_bytes {
            let kind = HoldingKind::Request { earlier_bytes, announced_bytes };
            let AccountAnswer::Admit(grant) = self.account.ask(id, Need { kind, bytes }) else {
                grants.into_iter().for_each(|grant| self.account.release(grant));
                return None;
            };
            grants.push(grant);
            earlier_bytes += bytes;
        }
        Some(grants)
    }

    /// Each client has a machine, and each of its connections a port.
    fn address_of(&self, client: u64) -> ClientAddress {
        let port = self.connections.get(&client).map_or(0, |id| id.0 as u16);
        ClientAddress::Tcp((machine_of(client), port).into())
    }

    fn requester_of<'a>(&self, call: &'a Call) -> Requester<'a> {
        Requester { address: Some(self.address_of(call.waiter.client().into())), user: call.user() }
    }
}

pub fn machine_of(client: u64) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits() + client as u32)
}

impl Cluster {
    /// Lets the account decide about a new call.
    pub(super) fn ask_account(&mut self, number: usize) {
        let call = &self.calls.list[number];
        let ports = self.members[call.member].ports.as_mut().expect("the member has a limit");
        let id = ports.connection_of(call.waiter.client().into());

        for need in
            [Need { kind: HoldingKind::Call, bytes: CALL_BYTES }, ports.account.turn_of(&call.request)]
        {
            match ports.account.ask(id, need) {
                AccountAnswer::Admit(grant) => ports.grants.entry(number).or_default().push(grant),
                AccountAnswer::Wait => return ports.account.wait(id, need, number),
                AccountAnswer::Refuse(_) | AccountAnswer::Disconnect => {
                    return self.refuse_at_port(number, Status::TooManyRequests);
                }
            }
        }
        self.pass_to_node(number);
    }

    /// The error for a call that may not reach the node.
    pub(super) fn denial_of(&self, number: usize) -> Option<Status> {
        let call = &self.calls.list[number];
        let ports = self.members[call.member].ports.as_ref()?;
        let denial =
            ports.rules.check(self.instant(call.member), ports.requester_of(call), &call.request).err()?;
        Some(denial.status())
    }

    pub(super) fn refuse_at_port(&mut self, number: usize, status: Status) {
        let now_ns = self.now_ns();
        let call = &mut self.calls.list[number];
        call.reply = Some(Reply { at_ns: now_ns, result: Err(status) });
        self.world.env.trace.line(now_ns, || call.describe(now_ns));

        self.release_grants(number);
    }

    /// A call has its response, or its client has left.
    pub(super) fn release_grants(&mut self, number: usize) {
        let call = &self.calls.list[number];
        let Some(ports) = &mut self.members[call.member].ports else { return };
        let node = self.world.machines[call.member].node();
        if let (Some(Response::LeaseGrant { id, .. }), Some(node)) = (call.response(), node) {
            let requester = ports.requester_of(call);
            ports.rules.lease_owners.on_grant(*id, requester, &node.state().leases);
        }

        for grant in ports.grants.remove(&number).unwrap_or_default() {
            match call.response() {
                Some(_) => {
                    ports.account.release_served(grant, self.world.env.clock.now_ns - call.admitted_ns)
                }
                None => ports.account.release(grant),
            }
        }
    }

    /// Tells the account and the node what the other one holds. `wanted_bytes`: what the node has asked for.
    pub(super) fn update_account(&mut self, m: usize, wanted_bytes: Option<u64>) {
        let (Some(ports), Some(process)) = (&mut self.members[m].ports, &self.world.machines[m].process)
        else {
            return;
        };
        let node = &process.node;
        let now = process.clock.at(self.world.env.clock.now_ns);

        let mut in_node: BTreeMap<ConnectionId, InNode> = BTreeMap::new();
        for (holder, held) in node.client_memory() {
            let (client, is_reading) = match holder {
                MemoryHolder::Stream(it) => {
                    (FIRST_WATCHING_CLIENT + it.0, self.watchers[it.0 as usize].reading_ns != NEVER)
                }
                MemoryHolder::Response(it) => {
                    (it.client().into(), self.world.clients.is_reading(&self.world.env, op_of(it)))
                }
            };
            let id = ports.connection_of(client);
            *in_node.entry(id).or_default() += held;
            if is_reading {
                ports.account.on_sent(id);
            }
        }

        let shares = node.shares(&node.memory()).expect("only a member with a limit has ports");
        ports.rules.update(now, &node.state().leases, shares.lease_bytes);
        if ports.rules.limits_leases() {
            let open = ports.connections.keys().map(|client| ports.address_of(*client)).collect();
            ports.rules.lease_owners.note_closed(&open);
        }

        let account = &mut ports.account;
        account.set_in_node(&in_node);
        account.set_share(shares.clients);
        account.set_write_room(node.write_room_bytes());
        match wanted_bytes {
            Some(bytes) => account.make_room(bytes),
            None => account.tick(now, REQUEST_NS),
        }

        let program = ProgramMemory {
            connection_bytes: account.total().connection_bytes(),
            buffer_bytes: account.total().buffer_bytes(),
            largest_client_bytes: account.reclaimable_bytes(),
            ..ProgramMemory::default()
        };
        self.pass_input(m, Input::ProgramMemory(program));
    }

    /// Does what the account has decided since the last turn.
    pub(super) fn follow_account(&mut self, m: usize) -> Outcome {
        let Some(ports) = &mut self.members[m].ports else { return Ok(()) };
        for decision in ports.account.take_decisions() {
            let ports = self.members[m].ports.as_mut().expect("no decision ends a process");
            match decision {
                Decision::Admit(number, grant) if self.calls.list[number].is_given_up => {
                    ports.account.release(grant)
                }
                Decision::Admit(number, grant) => {
                    ports.grants.entry(number).or_default().push(grant);
                    self.pass_to_node(number);
                }
                Decision::Refuse(number, _) => self.refuse_at_port(number, Status::TooManyRequests),
                Decision::Renew(id) => self.disconnect(m, id)?,
                Decision::Disconnect { connections, .. } => {
                    connections.into_iter().try_for_each(|id| self.disconnect(m, id))?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn ports(&mut self, m: usize) -> &mut Ports {
        self.members[m].ports.as_mut().expect("the member has a limit")
    }

    /// All clients of a member close their connections. Then they must hold nothing.
    pub(super) fn check_account_is_empty(&mut self, m: usize) -> Outcome {
        let Some(ports) = &self.members[m].ports else { return Ok(()) };
        for id in ports.connections.values().copied().collect::<Vec<_>>() {
            self.disconnect(m, id)?;
        }

        let total = self.ports(m).account.total();
        let is_empty = total.bytes() == 0 && total.slot_count == 0;
        require!("leftover", "small-account-is-empty", is_empty, "without clients, m{m} counts {total:?}");
        Ok(())
    }

    /// A client closes its connection. Its next call opens another one.
    pub(super) fn hang_up(&mut self, m: usize, client: u16) -> Outcome {
        let id = self.ports(m).connection_of(client.into());
        self.disconnect(m, id)
    }

    fn disconnect(&mut self, m: usize, id: ConnectionId) -> Outcome {
        let ports = self.members[m].ports.as_mut().expect("its account has decided this");
        ports.account.close(id);
        let Some((client, _)) = ports.connections.extract_if(.., |_, open| *open == id).next() else {
            return Ok(());
        };
        for grant in ports.streams.remove(&client).unwrap_or_default() {
            ports.account.release(grant);
        }
        if let Some(watcher) = client.checked_sub(FIRST_WATCHING_CLIENT) {
            self.close_watcher(watcher as usize);
            return Ok(());
        }

        for number in 0..self.calls.list.len() {
            let call = &self.calls.list[number];
            if call.member == m
                && u64::from(call.waiter.client()) == client
                && (call.is_open() || self.is_being_read(number))
            {
                let what = call.describe(self.now_ns());
                require!(
                    "refusal",
                    "small-reader-stays",
                    self.reading_ns(number) == NEVER,
                    "{what}, and disconnects it"
                );
                self.abandon(number);
                self.calls.list[number].is_given_up = true;
                self.release_response(number);
            }
        }
        Ok(())
    }
}
