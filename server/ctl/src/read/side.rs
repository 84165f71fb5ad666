//! One history of a cluster, with the means to read more from it.

use std::ops::Deref;

use holdfast_client::Client;

use super::connection::{WitnessConnections, has_password};
use crate::cluster::split::Side;
use crate::cluster::witness::Witness;
use crate::exit::{Exit, bad_connection};
use crate::screen::plain;

pub struct ConnectedSide {
    pub(super) side: Side,
    pub(super) connections: WitnessConnections,
}

impl Deref for ConnectedSide {
    type Target = Side;

    fn deref(&self) -> &Side {
        &self.side
    }
}

impl ConnectedSide {
    /// The member that knows most, among those to which the user's password may be sent.
    pub fn best(&self, client: &Client) -> &Witness {
        let rank = |it: &&Witness| {
            let may_log_in = it.is_given || !has_password(client);
            let is_readable = !it.status.is_learner && it.serves_keys();
            (may_log_in, is_readable, it.confirmed().is_some(), it.revision(), it.is_given)
        };
        self.witnesses.iter().max_by_key(rank).expect("a side is never empty")
    }

    /// A client that reaches only this side. `client` has the user's settings.
    pub async fn connect(&self, client: &Client) -> Result<Client, Exit> {
        let Witness { probe, is_given, .. } = self.best(client);
        if !is_given && has_password(client) {
            return Err(Exit::arguments(format!(
                "add {} to --endpoints; the password is sent only to endpoints that you have named",
                plain(probe.endpoint.as_bytes())
            )));
        }
        Client::connect(client.config().at(&probe.endpoint)).await.map_err(bad_connection)
    }
}

/// Tells the user of another command about a split brain. `consequence`: a sentence about that command.
pub fn warning(histories: &[ConnectedSide], consequence: &str) -> String {
    let each: Vec<String> = histories.iter().map(|side| side.describe()).collect();
    format!(
        "Warning: split brain. The endpoints belong to {} different histories: {}. {consequence} `holdfastctl why \
         split` compares them.",
        histories.len(),
        each.join("; ")
    )
}
