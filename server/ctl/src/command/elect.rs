//! `elect`: takes part in an election, or watches the current leader.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::wire::KeyValue;
use holdfast_client::keys::prefix_end;
use holdfast_client::lease::Session;
use holdfast_client::queue::{QueueEntry, compare_created, op};
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client};
use holdfast_core::base;
use holdfast_core::boundary::EventKind;
use pb::request_op::Request as Op;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::Printer;
use crate::signals::Signals;

/// How long the candidate's key exists after the program was killed.
const TTL_S: i64 = 60;

const LISTEN: Flag<bool> =
    Flag::bool("listen", "print each leader and its proposal instead of campaigning").short('l');

pub static SPEC: Spec = Spec::leaf(
    "elect <election-name> [proposal]",
    "Campaigns in a leader election, or observes one",
    |parsed| Box::pin(elect(parsed)),
)
.long(
    "Campaigns in a leader election, or observes one.

With a proposal, the command waits until it is elected, prints its key and the proposal, and remains the
leader until it is interrupted. If it is killed, its leadership ends within about 60 seconds.",
)
.group(Group::Concurrency)
.flags(&[LISTEN.spec]);

async fn elect(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.words();
    let listen = parsed.get(LISTEN);
    let (name, proposal) = match words.as_slice() {
        [name] if listen => (name, None),
        [_] => return Err(Exit::arguments("no proposal argument but -l not set")),
        [_, _] if listen => return Err(Exit::arguments("proposal given but -l is set")),
        [name, proposal] => (name, Some(proposal)),
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            return Err(Exit::arguments(text));
        }
    };
    let (client, printer) = parsed.connect_to_stay().await?;
    let prefix = [name.as_slice(), b"/"].concat();
    match proposal {
        Some(proposal) => campaign(&client, printer, &prefix, proposal).await,
        None => {
            let mut signals = Signals::new().map_err(Exit::error)?;
            tokio::select! {
                outcome = observe(&client, printer, &prefix) => outcome,
                () = signals.recv() => Ok(()),
            }
        }
    }
}

async fn campaign(client: &Client, printer: Printer, prefix: &[u8], proposal: &[u8]) -> CommandResult {
    let mut session = Session::new(client, TTL_S).await?;
    // Before this, there is nothing to clean up, and a signal ends the program.
    let mut signals = Signals::new().map_err(Exit::error)?;
    // A signal also ends the wait for a server that does not respond. If it creates the key later, the key is deleted
    // with its lease.
    let entry = tokio::select! {
        entry = client.join_queue(prefix, session.lease, proposal) => entry?,
        () = signals.recv() => return Err(CallError::Canceled.into()),
    };
    if !entry.is_new && entry.value != proposal {
        proclaim(client, &entry, session.lease, proposal).await?;
    }
    let elected = tokio::select! {
        elected = client.wait_turn(prefix, entry.create_revision) => elected,
        () = signals.recv() => Err(CallError::Canceled),
    };
    if let Err(error) = elected {
        client.leave(&entry).await?;
        return Err(error.into());
    }
    printer.print(&client.get(&entry.key).await?)?;
    tokio::select! {
        () = signals.recv() => Ok(client.leave(&entry).await?),
        () = session.ended() => Err(Exit::error("elect: session expired")),
    }
}

/// Sets another value for the candidate's own key.
async fn proclaim(client: &Client, entry: &QueueEntry, lease: i64, value: &[u8]) -> Result<(), CallError> {
    let put = pb::PutRequest {
        key: entry.key.clone().into(),
        value: value.to_vec().into(),
        lease,
        ..pb::PutRequest::default()
    };
    let request = pb::TxnRequest {
        compare: vec![compare_created(&entry.key, entry.create_revision)],
        success: vec![op(Op::RequestPut(put))],
        failure: Vec::new(),
    };
    if client.txn(request).await?.succeeded {
        return Ok(());
    }
    Err(CallError::Own("election: not leader".to_owned()))
}

fn lost() -> Exit {
    Exit::error("elect: observer lost")
}

/// Prints each leader, and each value that it proclaims.
async fn observe(client: &Client, printer: Printer, prefix: &[u8]) -> CommandResult {
    loop {
        let response = client.first_in_queue(prefix).await.map_err(|_| lost())?;
        let header = response.header.unwrap_or_default();
        let (header, kv) = match response.kvs.into_iter().next() {
            Some(KeyValue(kv)) => (header, kv),
            None => first_put(client, prefix, header.revision).await?,
        };
        let key = kv.key.to_vec();
        let revision = header.revision;
        printer.print(&leader(header, kv))?;
        follow(client, printer, key, revision + 1).await?;
    }
}

fn leader(header: pb::ResponseHeader, kv: base::KeyValue) -> pb::RangeResponse {
    pb::RangeResponse { header: Some(header), kvs: vec![KeyValue(kv)], ..pb::RangeResponse::default() }
}

/// Waits for the first key under a prefix that has none.
async fn first_put(
    client: &Client,
    prefix: &[u8],
    revision: i64,
) -> Result<(pb::ResponseHeader, base::KeyValue), Exit> {
    let create = pb::WatchCreateRequest {
        key: prefix.to_vec().into(),
        range_end: prefix_end(prefix).into(),
        start_revision: revision,
        ..pb::WatchCreateRequest::default()
    };
    let mut watcher = Watcher::new(client, create);
    while let Some(update) = watcher.next().await {
        if update.error().is_some() {
            break;
        }
        let put = update.events.into_iter().find(|event| event.kind == EventKind::Put);
        if let Some(event) = put {
            // The response may contain later events, which belong to the next watch.
            let revision = event.kv.mod_revision;
            let header = pb::ResponseHeader { revision, ..update.header.unwrap_or_default() };
            return Ok((header, event.kv));
        }
    }
    Err(lost())
}

/// Prints the values that a leader proclaims, until its key is deleted.
async fn follow(client: &Client, printer: Printer, key: Vec<u8>, start_revision: i64) -> CommandResult {
    let create =
        pb::WatchCreateRequest { key: key.into(), start_revision, ..pb::WatchCreateRequest::default() };
    let mut watcher = Watcher::new(client, create);
    while let Some(update) = watcher.next().await {
        let header = update.header.unwrap_or_default();
        for event in update.events {
            if event.kind == EventKind::Delete {
                return Ok(());
            }
            printer.print(&leader(header, event.kv))?;
        }
    }
    Err(lost())
}
