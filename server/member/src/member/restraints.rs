//! Refuses single clients: those that an operator has blocked, and those whose leases fill the member.

use holdfast_api::proto::holdfast::v1::UsageResponse;
use holdfast_core::base::{Instant, LeaseId};
use holdfast_core::{Credentials, Node, Request, Status};
use holdfast_net::core_handle::usage::UsageRequest;
use holdfast_net::core_handle::{CoreHandle, Origin};

use super::blocks::{self, Blocks};
use super::lease_owners::LeaseOwners;
use super::usage;

/// About the memory of a lease with its reserve.
const LEASE_BYTES: u64 = 512;
const SWEPT_PER_UPDATE: usize = 1000;
const CLOSED_INTERVAL_NS: u64 = 250_000_000;

#[derive(Default)]
pub(super) struct Restraints {
    blocks: Blocks,
    lease_owners: LeaseOwners,
    closed_noted_at: Instant,
    /// While the data is short of memory, the leases that a client may have.
    leases_max: Option<u64>,
}

pub(super) struct Sender<'a> {
    pub origin: Origin,
    pub credentials: &'a Credentials,
}

impl Restraints {
    /// The error for a sender that is blocked.
    pub fn block_of(&self, now: Instant, node: &Node, sender: &Sender<'_>) -> Option<String> {
        if self.blocks.is_empty() {
            None
        } else {
            self.blocks.refusal(now, sender.origin, node.user_of(sender.credentials))
        }
    }

    /// Errors: the status for the client, and its text.
    pub fn check(
        &self,
        now: Instant,
        node: &Node,
        sender: &Sender<'_>,
        request: &Request,
    ) -> Result<(), (Status, String)> {
        if let Some(reason) = self.block_of(now, node, sender).filter(|_| !blocks::is_never_blocked(request))
        {
            return Err((Status::PermissionDenied, reason));
        }

        let (Request::LeaseGrant(_), Some(count_max)) = (request, self.leases_max) else { return Ok(()) };
        let count = self.lease_owners.count_of_client(sender.origin, node.user_of(sender.credentials));
        if count <= count_max {
            return Ok(());
        }
        let reason = format!(
            "holdfast: the member has no memory for more leases (--memory-limit-bytes), and this client holds \
             {count}; revoke some"
        );
        Err((Status::TooManyRequests, reason))
    }

    pub fn on_grant(&mut self, node: &Node, id: LeaseId, origin: Origin, user: String) {
        if origin != Origin::Member {
            self.lease_owners.on_grant(id, origin, user, &node.state().leases);
        }
    }

    pub fn update(&mut self, now: Instant, node: &Node, core_handle: &CoreHandle, lease_bytes: Option<u64>) {
        self.blocks.expire(now);
        self.lease_owners.sweep(&node.state().leases, SWEPT_PER_UPDATE);

        self.leases_max = lease_bytes.map(|bytes| bytes / LEASE_BYTES);
        if self.leases_max.is_some() && now.since_ns(self.closed_noted_at) >= CLOSED_INTERVAL_NS {
            self.note_closed(now, core_handle);
        }
    }

    fn note_closed(&mut self, now: Instant, core_handle: &CoreHandle) {
        let open = core_handle.connection_memory().connections().iter().map(|it| it.origin()).collect();
        self.lease_owners.note_closed(&open);
        self.closed_noted_at = now;
    }

    /// Serves a request of `holdfastctl top` and `holdfastctl client`. Its caller may no longer wait.
    pub fn serve_operator(
        &mut self,
        now: Instant,
        node: &Node,
        core_handle: &CoreHandle,
        request: UsageRequest,
    ) {
        core_handle.identify_clients(node);
        let clients = || {
            usage::take_census(node, core_handle);
            core_handle.connection_memory().clients()
        };
        match request {
            UsageRequest::Turns { earlier, reply } => drop(reply.send(usage::of_turns(&clients(), &earlier))),
            UsageRequest::Read { earlier, reply } => {
                self.note_closed(now, core_handle);
                let clients = usage::of_clients(&clients(), &earlier, &self.lease_owners);
                let blocks = self.blocks.report(now);
                reply
                    .send(UsageResponse { header: None, clients, groups: usage::of_groups(node), blocks })
                    .ok();
            }
            UsageRequest::Disconnect { request, caller, reply } => {
                let connections = core_handle.connection_memory().connections();
                reply.send(self.blocks.disconnect(now, &request, &connections, caller)).ok();
            }
        }
    }
}
