//! `top`: names the prefixes and the clients that take most space, writes, leases and watches. etcdctl has no such
//! command. Any etcd supports it, but only Holdfast reports its clients.

use std::time::Duration;

use holdfast_client::Client;

use super::refresh;
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::read::observer::ClusterReader;
use crate::read::top::live::Live;
use crate::read::top::read;

const LIMIT: Flag<u64> = Flag::uint("limit", "10", "maximum number of prefixes, and of clients, to show");
const WATCH: Flag<u64> =
    Flag::uint("watch", "0", "show only connections and quotas, and refresh at this interval, in seconds")
        .if_bare("2");

pub static SPEC: Spec =
    Spec::leaf("top [prefix]", "Shows the key prefixes and clients that use the most resources", |parsed| {
        Box::pin(top(parsed))
    })
    .extension()
    .long(
        "Shows the key prefixes and clients that use the most resources.

The command reports space, writes, leases and watches. It lists all keys, or those with the prefix, and
samples their values and the latest changes. The last lines of the output state how much was read.
Only Holdfast servers report clients, their connections and watches, and the quotas of prefixes.
With --watch, no keys are read. `client` disconnects or blocks a client.",
    )
    .group(Group::ClusterMaintenance)
    .flags(&[LIMIT.spec, WATCH.spec]);

async fn top(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.words();
    let prefix = match &words[..] {
        [] => Vec::new(),
        [prefix] => prefix.clone(),
        _ => return Err(Exit::arguments("top command accepts one prefix")),
    };
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let timeouts = globals::timeouts(parsed);
    let client = Client::connect(config).await.map_err(bad_connection)?;
    let mut observer = ClusterReader::new(client.clone(), timeouts);
    let count_max = usize::try_from(parsed.get(LIMIT)).unwrap_or(usize::MAX);
    let interval = Duration::from_secs(parsed.get(WATCH));
    if interval.is_zero() {
        return printer
            .print(&read(&client, &observer.locate().await?, prefix, timeouts.call, count_max).await?);
    }

    let read_live =
        async || Ok(Live::read(&client, &observer.locate().await?, &prefix, timeouts.call, count_max).await);
    refresh::show_repeatedly(parsed, printer, interval, read_live).await
}
