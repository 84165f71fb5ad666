//! Keeps the process within its memory limit: measures it, and tells the node and the account of clients what the other
//! one holds.

use std::cmp::Reverse;
use std::collections::VecDeque;

use holdfast_api::proto::holdfast::v1::MemoryShortage;
use holdfast_api::proto::holdfast::v1::UsageResponse;
use holdfast_api::proto::holdfast::v1::memory_shortage::Share;
use holdfast_core::base::Instant;
use holdfast_core::boundary::Eviction;
use holdfast_core::internal::clients::{ClientRules, MemoryHolder};
use holdfast_core::internal::memory::{ClientShare, MemoryAccount, ProgramMemory, Shares};
use holdfast_core::{Input, Node};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::core_handle::usage::UsageRequest;
use holdfast_net::go::humanize;
use tracing::warn;

use super::usage::take_census;
use super::{denials, usage};
use crate::config::ServerConfig;
use crate::host::resident;
use crate::metrics::Metrics;

/// The time between two updates of the account.
const INTERVAL_NS: u64 = 50_000_000;
/// The time between two counts of what each client holds, while clients have much of their share.
const CENSUS_INTERVAL_NS: u64 = 1_000_000_000;
/// The node learns of smaller changes only when they add up, so that a recording is not full of them.
const STEP_BYTES: u64 = 256 << 10;
/// Memory that nothing explains counts once it has lasted so long. Freed memory is returned within this time.
const LASTING_NS: u64 = 3_000_000_000;
/// A disconnection frees memory at once, but operators hear of it for this long.
const DISCONNECTION_REPORT_NS: u64 = 60_000_000_000;

/// The core loop's part in the account of memory.
pub(super) struct MemoryKeeper {
    /// The shares that depend on the limit alone. Without a limit, they are endless.
    fixed: Shares,
    core_handle: CoreHandle,
    metrics: Metrics,
    /// When the next update is due.
    due: Instant,
    /// The resident memory beyond the account at recent updates, oldest first.
    excesses: VecDeque<(Instant, u64)>,
    /// The memory that the node had taken or moved at the last update, and after the last turn.
    turnover_bytes: u64,
    last_turnover_bytes: u64,
    census: Census,
    is_short: bool,
    /// When a client was last disconnected for its memory.
    disconnected_at: Option<Instant>,
    pub rules: ClientRules,
}

/// The last count of what each client holds.
#[derive(Default)]
struct Census {
    at: Instant,
    client_bytes: u64,
    largest_client_bytes: u64,
}

impl MemoryKeeper {
    /// Passes the limits to the ports. The node has them from its options.
    pub fn new(config: &ServerConfig, core_handle: &CoreHandle, metrics: &Metrics) -> MemoryKeeper {
        let settings = config.memory;
        let fixed = Shares::at_start(settings.limit_bytes().unwrap_or(u64::MAX));
        if settings.limit_bytes() >= Some(resident::LIMIT_BYTES_MIN) {
            core_handle.connection_memory().limit_process(fixed.process_bytes, resident::exceeds);
        }
        core_handle.connection_memory().limit_requests(settings.request_bytes());
        core_handle.connection_memory().set_share(ClientShare::UNLIMITED);
        MemoryKeeper {
            fixed,
            core_handle: core_handle.clone(),
            metrics: metrics.clone(),
            due: Instant(0),
            excesses: VecDeque::new(),
            turnover_bytes: 0,
            last_turnover_bytes: 0,
            census: Census::default(),
            is_short: false,
            disconnected_at: None,
            rules: ClientRules::default(),
        }
    }

    pub fn evict(&mut self, node: &Node, eviction: Eviction) {
        match eviction {
            Eviction::UnreadResponse(waiter) => self.end_if_unread(MemoryHolder::Response(waiter)),
            Eviction::UnreadStream(stream) => self.end_if_unread(MemoryHolder::Stream(stream)),
            Eviction::ObstructingResponse(waiter) => {
                self.on_ended(self.core_handle.readers().end(MemoryHolder::Response(waiter)).into());
            }
            Eviction::MemoryWanted(bytes) => {
                self.census.largest_client_bytes = take_census(node, &self.core_handle);
                self.core_handle.connection_memory().make_room(bytes);
            }
        }
    }

    /// Updates the account if that is due. What the node has to know of that is added to its next `inputs`.
    pub fn after_turn(&mut self, now: Instant, node: &Node, inputs: &mut Vec<Input>) {
        let turnover_bytes = node.memory_turnover_bytes();
        let grown_bytes = turnover_bytes.saturating_sub(self.last_turnover_bytes);
        self.last_turnover_bytes = turnover_bytes;
        if grown_bytes > 0 {
            self.core_handle.connection_memory().on_node_growth(grown_bytes);
        }

        // A burst must not outrun the updates.
        let burst_bytes = self.fixed.write_overdraft_bytes;
        let is_burst = turnover_bytes.abs_diff(self.turnover_bytes) >= burst_bytes;
        #[cfg(not(madsim))]
        if is_burst && node.state().kv.is_compacting() {
            crate::host::memory::release_soon();
        }
        if now >= self.due || is_burst {
            self.turnover_bytes = turnover_bytes;
            self.update(now, node, inputs);
        }
        if now >= self.due {
            self.due = now.plus_ns(INTERVAL_NS);
            self.core_handle.connection_memory().tick(now, node);
            if self.rules.limits_leases() {
                self.note_closed();
            }
        }
    }

    /// Serves a request of `holdfastctl top` or `holdfastctl client`. Its caller may no longer wait.
    pub fn serve_operator(&mut self, now: Instant, node: &Node, request: UsageRequest) {
        let connections = self.core_handle.connection_memory().clone();
        self.core_handle.identify_clients(node);

        match request {
            UsageRequest::Turns { earlier, reply } => {
                take_census(node, &self.core_handle);
                reply.send(usage::of_turns(&connections.clients(), &earlier)).ok();
            }
            UsageRequest::Read { earlier, reply } => {
                take_census(node, &self.core_handle);
                self.note_closed();
                let clients = usage::of_clients(&connections.clients(), &earlier, &self.rules.lease_owners);
                let blocks = denials::report(now, &self.rules.blocks);
                let groups = usage::of_groups(node);
                reply.send(UsageResponse { header: None, clients, groups, blocks }).ok();
            }
            UsageRequest::Disconnect { request, caller, reply } => {
                let open = connections.connections();
                reply.send(denials::disconnect(now, &mut self.rules.blocks, &request, &open, caller)).ok();
            }
        }
    }

    fn note_closed(&mut self) {
        let connections = self.core_handle.connection_memory().connections();
        let open = connections.iter().filter_map(|it| it.origin().address()).collect();
        self.rules.lease_owners.note_closed(&open);
    }

    fn end_if_unread(&self, holder: MemoryHolder) {
        self.on_ended(self.core_handle.readers().end_if_unread(holder).into());
    }

    fn on_ended(&self, count: u64) {
        if count > 0 {
            self.metrics.memory.unread_ended.inc_by(count);
            warn!(
                count,
                "ended streams or connections whose clients do not read, because others need their memory"
            );
        }
    }

    fn update(&mut self, now: Instant, node: &Node, inputs: &mut Vec<Input>) {
        let total = self.core_handle.connection_memory().total();
        let mut account = node.memory();
        let known = std::mem::take(&mut account.program);
        account.program.connection_bytes = total.connection_bytes();
        account.program.buffer_bytes = total.buffer_bytes() + total.request_bytes;
        self.measure_excess(now, &mut account);
        let shares = node.shares(&account);
        self.metrics.memory.set_account(&account, shares.as_ref());

        self.core_handle.identify_clients(node);
        self.rules.update(now, &node.state().leases, shares.and_then(|shares| shares.lease_bytes));

        let Some(shares) = shares else { return self.count_refusals(now) };
        self.limit_clients(now, node, account.client_bytes(), shares.clients);
        self.count_refusals(now);

        let mut program = account.program;
        program.largest_client_bytes = self.census.largest_client_bytes;
        if difference_bytes(&program, &known) >= STEP_BYTES {
            inputs.push(Input::ProgramMemory(program));
        }

        let has_disconnected =
            self.disconnected_at.is_some_and(|at| now.since_ns(at) < DISCONNECTION_REPORT_NS);
        let shortage = shortage(&account, &shares, has_disconnected);
        if let Some(MemoryShortage { detail, .. }) = shortage.as_ref().filter(|_| !self.is_short) {
            warn!(detail, "memory is short");
        }
        self.is_short = shortage.is_some();
        self.core_handle.host_facts().memory_shortage = shortage;
    }

    /// Tells the account what the clients may have, and what each of them holds in the node.
    fn limit_clients(&mut self, now: Instant, node: &Node, client_bytes: u64, share: ClientShare) {
        let has_changed = client_bytes.abs_diff(self.census.client_bytes) >= share.overdraft_bytes / 2;
        let is_due = client_bytes > share.bytes_max / 2 && now.since_ns(self.census.at) >= CENSUS_INTERVAL_NS;
        if has_changed || is_due {
            let largest_client_bytes = take_census(node, &self.core_handle);
            self.census = Census { at: now, client_bytes, largest_client_bytes };
        }
        self.core_handle.connection_memory().set_share(share);
    }

    /// The budget for large requests holds without a memory limit too.
    fn count_refusals(&mut self, now: Instant) {
        let connections = self.core_handle.connection_memory();
        let disconnected_count = connections.close_unread();
        if disconnected_count > 0 {
            self.disconnected_at = Some(now);
        }
        self.metrics.memory.disconnected.inc_by(disconnected_count);
        self.metrics.memory.refused.inc_by(connections.take_refused_count());
    }

    /// Adds what the process has beyond the account.
    fn measure_excess(&mut self, now: Instant, account: &mut MemoryAccount) {
        let Shares { limit_bytes, unreserved_bytes, .. } = self.fixed;
        if limit_bytes < resident::LIMIT_BYTES_MIN {
            return;
        }
        let Some(resident_bytes) = resident::bytes_trimmed_to(unreserved_bytes) else { return };
        let excess_bytes = resident_bytes.saturating_sub(account.used_bytes());

        // What the start has freed has not lasted yet.
        let bytes_max = if self.excesses.is_empty() { limit_bytes - unreserved_bytes } else { u64::MAX };
        self.excesses.push_back((now, excess_bytes.min(bytes_max)));
        while self.excesses.get(1).is_some_and(|(at, _)| now.since_ns(*at) >= LASTING_NS) {
            self.excesses.pop_front();
        }

        let lasting_bytes = self.excesses.iter().map(|(_, bytes)| *bytes).min().unwrap_or(0);
        account.program.other_bytes = lasting_bytes;
        if resident_bytes > unreserved_bytes {
            account.program.surge_bytes = excess_bytes - lasting_bytes;
        }
    }
}

fn difference_bytes(one: &ProgramMemory, other: &ProgramMemory) -> u64 {
    one.connection_bytes.abs_diff(other.connection_bytes)
        + (one.buffer_bytes + one.surge_bytes).abs_diff(other.buffer_bytes + other.surge_bytes)
        + one.other_bytes.abs_diff(other.other_bytes)
        + one.largest_client_bytes.abs_diff(other.largest_client_bytes)
}

/// Which share of the limit is nearly used, and the parts with at least 1 % of the limit. `None`: no share is.
fn shortage(account: &MemoryAccount, shares: &Shares, has_disconnected: bool) -> Option<MemoryShortage> {
    let Shares { limit_bytes, data_percent, client_percent, is_short, .. } = *shares;
    if !is_short {
        return has_disconnected.then(|| MemoryShortage {
            share: Share::Clients.into(),
            detail: format!(
                "{client_percent} % of its memory for clients, but ran out of it in the last minute"
            ),
        });
    }

    let mut parts: Vec<_> = account.parts().filter(|(_, bytes)| *bytes >= limit_bytes / 100).collect();
    parts.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let parts: Vec<_> =
        parts.iter().map(|(name, bytes)| format!("{name} {}", humanize::bytes(*bytes))).collect();

    let (percent, name, share) =
        (data_percent, "data", Share::Data).max((client_percent, "clients", Share::Clients));
    let limit = humanize::bytes(limit_bytes);
    let detail = format!("{percent} % of its memory for {name} (limit {limit}: {})", parts.join(", "));
    Some(MemoryShortage { share: share.into(), detail })
}
