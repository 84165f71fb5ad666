//! Performs what an operator asks of `holdfastctl client`, and tells a refused client the reason.

use holdfast_api::proto::holdfast::v1::{ClientBlock, DisconnectRequest, DisconnectResponse};
use holdfast_core::base::Instant;
use holdfast_core::internal::clients::{Block, BlockError, Blocks, ClientSelector, Denial, Requester};
use holdfast_net::connection_memory::Connection;
use tracing::warn;

pub(super) fn reason(now: Instant, denial: &Denial<'_>) -> String {
    match denial {
        Denial::Blocked(block) => format!(
            "holdfast: an operator has blocked the client {} for another {} s",
            block.client,
            block.remaining_s(now)
        ),
        Denial::TooManyLeases { count } => format!(
            "holdfast: the member has no memory for more leases (--memory-limit-bytes), and this client holds \
             {count}; revoke some"
        ),
    }
}

pub(super) fn report(now: Instant, blocks: &Blocks) -> Vec<ClientBlock> {
    let row = |block: &Block| ClientBlock {
        client: block.client.to_string(),
        remaining_seconds: block.remaining_s(now),
    };
    blocks.iter().map(row).collect()
}

/// `caller`: the number of a connection that stays open.
pub(super) fn disconnect(
    now: Instant,
    blocks: &mut Blocks,
    request: &DisconnectRequest,
    connections: &[Connection],
    caller: Option<u64>,
) -> Result<DisconnectResponse, BlockError> {
    let client: ClientSelector = request.client.parse()?;
    let was_blocked = blocks.iter().any(|block| block.client == client);
    let mut response = DisconnectResponse { was_blocked, ..DisconnectResponse::default() };
    if request.unblock {
        blocks.remove(&client);
        return Ok(response);
    }
    if request.block_seconds > 0 {
        blocks.add(now, client.clone(), request.block_seconds)?;
    }

    for connection in connections {
        if !client.matches(Requester { address: connection.origin().address(), user: &connection.user() }) {
            continue;
        }
        if Some(connection.number()) == caller {
            response.includes_caller = true;
        } else {
            response.closed_connections += u64::from(connection.close());
        }
    }

    warn!(
        client = client.to_string(),
        connections = response.closed_connections,
        "block-seconds" = request.block_seconds,
        "an operator has disconnected a client"
    );
    Ok(response)
}
