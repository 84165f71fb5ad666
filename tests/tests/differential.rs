//! Sends the same random requests to a real etcd and to Holdfast. The responses must be equal in every field, and so
//! must the texts of refusals.
//!
//! Masked, since they depend on the cluster or the moment: cluster and member ids, raft terms, hashes, the remaining
//! TTL of leases, the order of leases and of a lease's keys, and the order within a range of more than 12 keys that is
//! sorted by anything but the key.
//!
//! `tests/src/pair.rs` describes how to run other seeds and more requests.

use holdfast_tests::pair::{Pair, differ_in_leases_of_keys, plan, without};
use holdfast_tests::process::{Program, Server, http_get};
use holdfast_tests::script::{Request, Script, crashes_old_etcd};
use holdfast_tests::send::{MaskedResponse, send_request};

const SEEDS: &[u64] = &[1, 2, 3, 4];
/// Number of requests for each seed.
const REQUESTS: u64 = 6_000;
/// Number of differences shown for each seed. After the first one the states may differ.
const SHOWN_MAX: usize = 5;

/// The log message with which etcd 3.7.4 exits if a compaction has removed data that a read needs (seed 1008, request
/// 1372).
const ETCD_PANIC: &str = "range failed to find revision pair";

/// An intended difference.
struct Intended {
    reason: &'static str,
    /// Minor version of the first etcd 3 that does not differ.
    until: u32,
    matches: fn(&Request, &MaskedResponse, &MaskedResponse) -> bool,
}

/// `matches` receives the request, etcd's response and Holdfast's.
const INTENDED: &[Intended] = &[
    Intended {
        reason: "etcd 3.7 omits the leases from a range with keys_only; Holdfast and etcd 3.6 return them (Q22)",
        until: u32::MAX,
        matches: |request, etcd, ours| {
            etcd.revision == ours.revision
                && differ_in_leases_of_keys(&format!("{request:?}"), &etcd.text, &ours.text)
        },
    },
    Intended {
        reason: "for the revisions of its last ten compactions, etcd returns a stored hash, taken with the previous \
                 compact revision; Holdfast always uses the current one, so that equal members return equal hashes",
        until: u32::MAX,
        matches: |request, etcd, ours| match request {
            Request::HashKv(hash) if hash.revision >= 0 && !is_refused(etcd) => {
                is_refused_as_compacted(ours) || same_header(etcd, ours)
            }
            _ => false,
        },
    },
    Intended {
        reason: "for a negative revision, HashKV returns a hash of no data in etcd, and of the current revision in \
                 Holdfast",
        until: u32::MAX,
        matches: |request, _, _| matches!(request, Request::HashKv(hash) if hash.revision < 0),
    },
    Intended {
        reason: "if a RangeStream has a sort target other than the key and no order, etcd sorts each chunk and \
                 continues after its last key, so it repeats and omits keys; which ones depends on encoded sizes",
        until: u32::MAX,
        matches: |request, etcd, ours| match request {
            Request::RangeStream(range) => {
                range.sort_order == 0 && range.sort_target != 0 && is_refused(etcd) == is_refused(ours)
            }
            _ => false,
        },
    },
    Intended {
        reason: "etcd before 3.7 has no RangeStream",
        until: 7,
        matches: |request, etcd, _| {
            matches!(request, Request::RangeStream(_)) && etcd.text.contains("unknown method RangeStream")
        },
    },
    Intended {
        reason: "if a txn has several errors, etcd before 3.7 may return another one",
        until: 7,
        matches: |request, etcd, ours| {
            matches!(request, Request::Txn(_)) && is_refused(etcd) && is_refused(ours)
        },
    },
    Intended {
        reason: "etcd before 3.7 responds to a progress request before the watch has received all events",
        until: 7,
        matches: |request, etcd, _| matches!(request, Request::Watch(_)) && etcd.text.ends_with(", [])"),
    },
    Intended {
        reason: "etcd before 3.7 returns keys with equal sort values in another order",
        until: 7,
        matches: |request, etcd, ours| {
            let text = format!("{request:?}");
            let by_another_field = text.split("sort_target: ").skip(1).any(|rest| !rest.starts_with("Key"));
            by_another_field && etcd.revision == ours.revision && !is_refused(etcd) && !is_refused(ours)
        },
    },
    Intended {
        reason: "etcd before 3.6 refuses HashKV of the compact revision itself",
        until: 6,
        matches: |request, etcd, _| matches!(request, Request::HashKv(_)) && is_refused_as_compacted(etcd),
    },
    Intended {
        reason: "etcd before 3.6 does not return the revision of a HashKV response",
        until: 6,
        matches: |request, etcd, ours| {
            let field = "hash_revision: ";
            matches!(request, Request::HashKv(_)) && without(field, &etcd.text) == without(field, &ours.text)
        },
    },
];

fn is_refused(response: &MaskedResponse) -> bool {
    response.text.starts_with("refused")
}

/// Whether two responses with hashes (which are masked) have the same revision.
fn same_header(etcd: &MaskedResponse, ours: &MaskedResponse) -> bool {
    let header =
        |response: &MaskedResponse| response.text.split_once("hash: 0").map(|(header, _)| header.to_owned());
    header(etcd).is_some_and(|text| Some(text) == header(ours))
}

fn is_refused_as_compacted(response: &MaskedResponse) -> bool {
    response.text == "refused OutOfRange \"etcdserver: mvcc: required revision has been compacted\""
}

/// The part of a response around its first difference.
fn window(response: &MaskedResponse, other: &MaskedResponse) -> String {
    let same = response.text.bytes().zip(other.text.bytes()).take_while(|(a, b)| a == b).count();
    let window = &response.text.as_bytes()[same.saturating_sub(300)..];
    String::from_utf8_lossy(&window[..window.len().min(900)]).into_owned()
}

/// A difference between the two responses.
struct Difference {
    seed: u64,
    index: u64,
    request: Request,
    etcd: MaskedResponse,
    ours: MaskedResponse,
}

impl Difference {
    fn is_intended(&self, etcd_minor: u32) -> bool {
        let mut intended = INTENDED.iter().filter(|intended| etcd_minor < intended.until);
        intended.any(|intended| (intended.matches)(&self.request, &self.etcd, &self.ours))
    }
}

/// The minor version of an etcd 3, such as 7 for 3.7.4.
fn minor_version(server: &Server) -> u32 {
    let page = http_get(server.client_port, "/version").expect("it serves");
    let rest = page.split_once("\"etcdserver\":\"3.").expect("an etcd 3").1;
    rest.split('.').next().and_then(|minor| minor.parse().ok()).expect("a version")
}

/// Runs one script on two new servers. Returns the unintended differences, and the number of intended ones.
async fn compare(etcd: Program, seed: u64, requests: u64) -> (Vec<Difference>, u64) {
    let pair = Pair::start(&etcd, &[]);
    let etcd_minor = minor_version(&pair.servers[0]);
    let mut clients = pair.clients();
    let (mut script, mut found, mut known) = (Script::new(seed), Vec::new(), 0);
    for index in 0..requests {
        let request = script.draw();
        if etcd_minor < 7 && crashes_old_etcd(&request) {
            continue;
        }
        let [first, second] = &mut clients;
        let (etcd, ours) =
            tokio::join!(send_request(first, request.clone()), send_request(second, request.clone()));
        script.revision = script.revision.max(etcd.revision);
        if let (Request::Compact(compact), false) = (&request, etcd.text.starts_with("refused")) {
            script.compact_revision = compact.revision;
        }
        if etcd.text.contains("transport error") {
            let log = pair.servers[0].log();
            assert!(log.contains(ETCD_PANIC), "etcd has ended after request {index} {request:?}\n{log}");
            println!("seed {seed}: etcd exited after {index} requests");
            break;
        }
        if etcd == ours {
            continue;
        }
        let difference = Difference { seed, index, request, etcd, ours };
        if difference.is_intended(etcd_minor) {
            known += 1;
            continue;
        }
        found.push(difference);
        if found.len() == SHOWN_MAX {
            break;
        }
    }
    (found, known)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_match_etcd() {
    let Some(plan) = plan(SEEDS, REQUESTS) else { return };
    let compare = |seed| tokio::spawn(compare(plan.etcd.clone(), seed, plan.requests));
    let runs: Vec<_> = plan.seeds.iter().copied().map(compare).collect();
    let (mut text, mut known_count) = (String::new(), 0);
    for run in runs {
        let (found, known) = run.await.expect("a run does not panic");
        known_count += known;
        for Difference { seed, index, request, etcd, ours } in found {
            text += &format!(
                "seed {seed} request {index}: {request:?}\n  etcd: {}\n  ours: {}\n",
                window(&etcd, &ours),
                window(&ours, &etcd),
            );
        }
    }
    println!("{known_count} differences of {} known kinds:", INTENDED.len());
    INTENDED.iter().for_each(|known| println!("- {}", known.reason));
    assert!(text.is_empty(), "responses differ:\n{text}");
}
