//! Finds the member with the newest data.

use std::time::Duration;

use futures_util::future::join_all;

use crate::client::{Client, Config};
use crate::exit::Exit;
use crate::output::print_error_line;
use crate::probe::{Probe, probe};

/// Prints what each endpoint has, and returns the best one. Errors: none responds, or they are of different clusters.
pub async fn find(config: &Config, within: Duration) -> Result<String, Exit> {
    let client = Client::new(config.clone()).await?;
    let probes =
        join_all(config.endpoints.iter().map(|endpoint| probe(&client, endpoint.clone(), within))).await;
    let mut cluster_id = None;
    let mut newest = None;
    for Probe { endpoint, status, .. } in probes {
        match status.map(|status| (status.raft_applied_index, status.header.unwrap_or_default())) {
            Err(why) => {
                print_error_line(&format!("{endpoint} does not respond, and may have newer data: {why}"))
            }
            Ok((_, header)) if *cluster_id.get_or_insert(header.cluster_id) != header.cluster_id => {
                return Err(Exit::error(format!(
                    "{endpoint} belongs to another cluster than the endpoints before it"
                )));
            }
            Ok((index, header)) => {
                print_error_line(&format!(
                    "{endpoint} has applied entry {index}, at revision {}",
                    header.revision
                ));
                newest = newest.max(Some((index, endpoint)));
            }
        }
    }
    newest.map(|(_, endpoint)| endpoint).ok_or_else(|| Exit::error("no endpoint responds"))
}
