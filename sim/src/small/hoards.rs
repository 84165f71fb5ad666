//! Clients of the world of memory that hold much in the ports: streams, or the parts of a large request.
//! Source: docs/reference/clients.md ("Waiting, refusing and disconnecting").

use holdfast_core::internal::clients::HoldingKind;

use super::cluster::{Cluster, HEARTBEAT_NS};
use super::floods::FIRST_GREEDY_CLIENT;
use super::memory::Site;
use super::{Outcome, require};

const LEAKING_CLIENT: u16 = FIRST_GREEDY_CLIENT;
const RENEWING_CLIENT: u16 = FIRST_GREEDY_CLIENT + 1;

/// "A client that renews leases [...] is disconnected before another client only if it holds four times as much."
pub fn leak_streams_beside_renewals(cluster: &mut Cluster, site: Site) -> Outcome {
    let clients = [LEAKING_CLIENT, RENEWING_CLIENT];
    clients.into_iter().try_for_each(|client| cluster.hang_up(site.m, client))?;

    let leaked_count = cluster.rng.between(15, 25);
    let renewal_count = cluster.rng.between(1, 2 * leaked_count);
    let ports = cluster.ports(site.m);
    let are_all_open = (0..leaked_count).all(|_| ports.open_stream(LEAKING_CLIENT, HoldingKind::Stream));
    for _ in 0..renewal_count {
        ports.open_stream(RENEWING_CLIENT, HoldingKind::RenewalStream);
    }

    ports.account.on_process_full(None);
    cluster.pass(HEARTBEAT_NS)?;
    let connected = clients.map(|client| cluster.ports(site.m).is_connected(client));
    require!(
        "refusal",
        "memory-renewing-client-stays",
        !are_all_open || connected == [false, true],
        "of the clients with {leaked_count} leaked streams and {renewal_count} renewals, {connected:?} stay"
    );
    clients.into_iter().try_for_each(|client| cluster.hang_up(site.m, client))
}

/// A request that is alone may exceed the budget for large requests. A second one of that size is refused meanwhile.
pub fn upload_in_parts(cluster: &mut Cluster, site: Site) -> Outcome {
    const BUDGET_BYTES: u64 = 16 << 10;
    let part_count = cluster.rng.between(2, 8);
    let part_bytes = cluster.rng.between(BUDGET_BYTES, 2 * BUDGET_BYTES) / part_count;
    let parts_bytes = vec![part_bytes; part_count as usize];

    let ports = cluster.ports(site.m);
    ports.account.limit_requests(BUDGET_BYTES);
    let [first, second] =
        [0, 1].map(|number| ports.receive_in_parts(FIRST_GREEDY_CLIENT + number, &parts_bytes));
    let admitted = [first.is_some(), second.is_some()];
    first.into_iter().chain(second).flatten().for_each(|grant| ports.account.release(grant));

    require!(
        "refusal",
        "memory-lone-request-fits",
        admitted == [true, false],
        "of two requests in the parts {parts_bytes:?}, {admitted:?} are admitted with a budget of {BUDGET_BYTES}"
    );
    Ok(())
}
