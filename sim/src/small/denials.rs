//! Clients of the world of memory that a member refuses, while it serves all others.
//! Source: docs/operate/memory.md ("A client that takes too much").

use holdfast_core::base::LeaseId;
use holdfast_core::internal::clients::ClientSelector;
use holdfast_core::request::LeaseGrantRequest;
use holdfast_core::{Request, Response, Status};

use super::calls::{delete, get};
use super::cluster::{Cluster, HEARTBEAT_NS, REQUEST_NS};
use super::floods::{FIRST_GREEDY_CLIENT as GREEDY_CLIENT, MODEST_CLIENT};
use super::memory::smallest_limit;
use super::ports::machine_of;
use super::{Outcome, require};
use crate::plan::SECOND;

const GRANT: Request = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(0), ttl: 600 });

impl Cluster {
    /// Each of the two clients has a user of its own.
    fn expect_of(
        &mut self,
        client: u16,
        m: usize,
        request: Request,
        expected: (Result<(), Status>, &str),
    ) -> Outcome {
        self.calls.user = Some(if client == GREEDY_CLIENT { "greedy" } else { "modest" });
        let number = self.send_as(client, m, request);
        self.calls.user = None;

        let (result, because) = expected;
        self.expect_reply(number, result, REQUEST_NS, because).map(drop)
    }

    fn draw_call(&mut self) -> Request {
        let put = self.calls.put("denied/key", 20);
        if self.rng.chance(0.5) { self.in_any_form(put) } else { Request::Range(get("denied/key")) }
    }
}

/// An operator blocks a user or an address, and may end that early.
pub fn block_client(cluster: &mut Cluster, m: usize) -> Outcome {
    let names = ["user:greedy".to_owned(), machine_of(GREEDY_CLIENT.into()).to_string()];
    let client: ClientSelector = cluster.rng.pick(&names).parse().expect("the manual shows these forms");
    let is_ended_early = cluster.rng.chance(0.3);
    let seconds = if is_ended_early { 3600 } else { 1 };

    let end_ns = cluster.now_ns() + SECOND;
    let now = cluster.instant(m);
    cluster.ports(m).rules.blocks.add(now, client.clone(), seconds).expect("it is the only block");

    cluster.expect_of(GREEDY_CLIENT, m, Request::Status, (Ok(()), "an operator needs it to end a block"))?;
    while cluster.now_ns() < end_ns {
        let [blocked, other] = [(); 2].map(|()| cluster.draw_call());
        cluster.expect_of(GREEDY_CLIENT, m, blocked, (Err(Status::PermissionDenied), "it is blocked"))?;
        cluster.expect_of(MODEST_CLIENT, m, other, (Ok(()), "another client is blocked"))?;
        cluster.pass_up_to(4 * HEARTBEAT_NS)?;
    }

    if is_ended_early {
        cluster.ports(m).rules.blocks.remove(&client);
    }
    let request = cluster.draw_call();
    cluster.expect_of(GREEDY_CLIENT, m, request, (Ok(()), "its block has ended"))
}

/// A client asks for leases without end: on one connection, or like a script on a new one each time. It is refused
/// before the store is full, and served again when it has revoked them.
pub fn hoard_leases(cluster: &mut Cluster) -> Outcome {
    const LEASES_PER_HEARTBEAT: usize = 20;
    let (limit_bytes, m) = smallest_limit(cluster);
    cluster.compact(m)?;

    // The data may take two thirds. Keys take most of that, so that few leases are needed.
    let mut key_count = 0;
    while cluster.node(m).memory().data_bytes() < limit_bytes * 57 / 100 {
        cluster.put(m, &format!("denied/{key_count}"), 10 << 10, "the data is below its share")?;
        key_count += 1;
    }

    let is_script = cluster.rng.chance(0.5);
    let mut leases = Vec::new();
    let refusal = loop {
        let number = cluster.send_as(GREEDY_CLIENT, m, GRANT);
        match cluster.await_reply(number)? {
            Ok(Response::LeaseGrant { id, .. }) => leases.push(id),
            other => break other,
        }
        if is_script {
            cluster.hang_up(m, GREEDY_CLIENT)?;
        }
        if leases.len() % LEASES_PER_HEARTBEAT == 0 {
            cluster.pass(HEARTBEAT_NS)?;
        }
    };
    require!(
        "refusal",
        "memory-hoarder-is-refused",
        refusal == Err(Status::TooManyRequests) && leases.len() >= LEASES_PER_HEARTBEAT,
        "m{m} answers a client that has {} leases with {refusal:?}",
        leases.len()
    );

    let put = Request::Put(cluster.calls.put("denied/key", 20));
    cluster.expect_of(GREEDY_CLIENT, m, put, (Ok(()), "only its leases are limited"))?;
    cluster.expect_of(MODEST_CLIENT, m, GRANT, (Ok(()), "its client has no lease"))?;

    for id in leases {
        cluster.succeed(m, Request::LeaseRevoke { id }, "a revocation needs no room")?;
    }
    cluster.pass(2 * HEARTBEAT_NS)?;
    cluster.expect_of(GREEDY_CLIENT, m, GRANT, (Ok(()), "its client has revoked its leases"))?;

    cluster.succeed(m, Request::DeleteRange(delete("denied/")), "a deletion always fits")?;
    cluster.compact(m)
}
