//! `defrag`: defragments the database of each endpoint.

use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;
use tokio::time::Instant;

use super::endpoint::{CLUSTER, endpoints};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Group, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::{print_error_line, print_line};

pub static SPEC: Spec =
    Spec::leaf("defrag", "Defragments the database of each endpoint", |parsed| Box::pin(defrag(parsed)))
        .long(
            "Defragments the database of each endpoint.

The endpoints are defragmented one after the other. An etcd member rewrites its database file, and
blocks requests meanwhile. Holdfast needs no defragmentation: a member only finishes a running
compaction, and resets its reported database size to the size in use.",
        )
        .group(Group::ClusterMaintenance)
        .persistent_flags(&[CLUSTER.spec]);

/// Defragments one member after the other, since a member of etcd does not serve requests meanwhile.
async fn defrag(parsed: &ParsedArgs) -> CommandResult {
    let config = globals::config(parsed).await?;
    parsed.printer()?;
    let mut failed = false;
    for endpoint in endpoints(parsed, &config).await? {
        let client = Client::connect(config.at(&endpoint)).await.map_err(bad_connection)?;
        let began = Instant::now();
        let client = client.until(began + parsed.get(globals::COMMAND_TIMEOUT));
        let response = client.defragment(pb::DefragmentRequest {}).await;
        let took = duration::format(began.elapsed());
        match response {
            Ok(_) => print_line(&format!("Finished defragmenting etcd member[{endpoint}]. took {took}"))?,
            Err(error) => {
                print_error_line(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                ));
                failed = true;
            }
        }
    }
    if failed { Err(Exit::silent(1)) } else { Ok(()) }
}
