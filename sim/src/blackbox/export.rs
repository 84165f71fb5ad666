//! Exports histories for porcupine, an independent checker of linearizability.
//!
//! The effect of a request depends on the state: a transaction has two branches, and a delete removes what it finds.
//! A model for porcupine is too small for that. So each record contains its effect in the order that the
//! black-box checker found: the keys that it set and deleted, or the keys that it saw. Porcupine then decides
//! independently whether real time and all reads allow some order of these effects. A write without a response is left
//! out if the order does not need it. The expiry of a lease is exported as a write of a separate client that never
//! returned. Ranges with a limit, a filter or an explicit revision, local reads and read-only transactions are not
//! exported.
//!
//! Keys and values are exported as digests, so that no byte needs an escape. Each value and each deletion has its own
//! number. A register that never had either has 0.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use holdfast_core::base::{Key, KeyRange};
use holdfast_core::boundary::EventKind;
use holdfast_core::request::{RangeRequest, Request, Response};

use super::history::{ClientHistory, ObservedResponse, Time};
use super::{Explanation, Judgement, explain};
use crate::oracle::store::{Change, Store};
use crate::rng::mix;

/// One operation: what it set, or what it saw. A register without a value has the number 0.
struct Record {
    client: u64,
    call: u64,
    until: Option<u64>,
    revision: i64,
    effect: Effect,
}

enum Effect {
    Set(BTreeMap<Key, u64>),
    Saw(BTreeMap<Key, u64>),
}

/// Exports a history as JSON lines. Errors: the history breaks a guarantee, or the search was undecided.
///
/// Shape: `client`, `call` and `return` (positions in the order of the simulated world; -1: never), `revision`, and
/// either `set` or `saw`, which map keys to numbers. A write makes `revision`, a read sees the state at `revision`.
pub fn export(history: &ClientHistory) -> Result<String, String> {
    let explanation = match explain(history) {
        (Judgement::Ok, Some(explanation)) => explanation,
        (Judgement::Violation(conflict), _) => return Err(conflict.to_string()),
        (Judgement::Undecided { why }, _) => return Err(why),
        (Judgement::Ok, None) => unreachable!("a valid history has an order"),
    };
    Ok(json_lines(&records(history, &explanation)))
}

fn records(history: &ClientHistory, explanation: &Explanation) -> Vec<Record> {
    let mut records = Vec::new();
    let mut last_client = history.calls.iter().map(|call| u64::from(call.client)).max().unwrap_or(0);
    let mut keys = BTreeSet::new();
    for (revision, made_by) in &explanation.made_by {
        let changes = explanation.store.changes(*revision);
        keys.extend(changes.iter().map(|change| change.kv.key.clone()));
        let call = made_by.map(|made_by| &history.calls[made_by]);
        let until = call.and_then(|call| call.response.as_ref()).filter(|response| response.result.is_ok());
        // A client whose call never returned does nothing more, so its later calls get a new client.
        let client = match (call, until) {
            (Some(call), Some(_)) => u64::from(call.client),
            _ => {
                last_client += 1;
                last_client
            }
        };
        records.push(Record {
            client,
            call: call.map_or(0, |call| call.call.order),
            until: until.map(|response| response.at.order),
            revision: *revision,
            effect: Effect::Set(
                changes.iter().map(|change| (change.kv.key.clone(), number(change))).collect(),
            ),
        });
    }
    for call in &history.calls {
        let Some(ObservedResponse { at: Time { order, .. }, result: Ok(Response::Range(range)) }) =
            &call.response
        else {
            continue;
        };
        let Request::Range(request) = &call.request else { continue };
        if !can_be_exported(request) {
            continue;
        }
        let requested_range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let mut saw: BTreeMap<Key, u64> = keys
            .iter()
            .filter(|key| requested_range.contains(key))
            .map(|key| (key.clone(), last_deletion(&explanation.store, key, range.header.revision)))
            .collect();
        saw.extend(range.kvs.iter().map(|kv| (kv.key.clone(), digest(&kv.value))));
        records.push(Record {
            client: u64::from(call.client),
            call: call.call.order,
            until: Some(*order),
            revision: range.header.revision,
            effect: Effect::Saw(saw),
        });
    }
    records.sort_by_key(|record| record.call);
    records
}

/// Whether a range has no limit, filter, explicit revision or other option that the model for porcupine does not
/// support.
fn can_be_exported(request: &RangeRequest) -> bool {
    let shape = RangeRequest {
        key: request.key.clone(),
        range_end: request.range_end.clone(),
        sort_order: request.sort_order,
        sort_target: request.sort_target,
        ..RangeRequest::default()
    };
    *request == shape
}

/// The number of a put value, or of a deletion.
fn number(change: &Change) -> u64 {
    match change.kind {
        EventKind::Put => digest(&change.kv.value),
        EventKind::Delete => digest(format!("deleted {}", change.kv.mod_revision).as_bytes()),
    }
}

fn digest(bytes: &[u8]) -> u64 {
    mix(1, bytes)
}

/// The number of a register without a value at a revision: that of its last deletion, or 0 if it never had a value.
fn last_deletion(store: &Store, key: &Key, revision: i64) -> u64 {
    let changes = (2..=revision).rev().flat_map(|revision| store.changes(revision));
    let mut deletions = changes.filter(|change| change.kv.key == *key && change.kind == EventKind::Delete);
    deletions.next().map_or(0, number)
}

fn json_lines(records: &[Record]) -> String {
    let mut text = String::new();
    for Record { client, call, until, revision, effect } in records {
        let until = until.map_or(-1, |until| until as i64);
        let (name, registers) = match effect {
            Effect::Set(registers) => ("set", registers),
            Effect::Saw(registers) => ("saw", registers),
        };
        let registers: Vec<String> = registers
            .iter()
            .map(|(key, value)| format!("\"{:#018x}\":\"{value:#018x}\"", digest(key)))
            .collect();
        writeln!(
            text,
            "{{\"client\":{client},\"call\":{call},\"return\":{until},\"revision\":{revision},\"{name}\":{{{}}}}}",
            registers.join(",")
        )
        .expect("writing to a string cannot fail");
    }
    text
}
