//! Performs random lock and election calls on a real etcd and on Holdfast. After every step, the waiting calls, the
//! responses and the remaining keys must be equal.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_net::proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use holdfast_tests::client::Client;
use holdfast_tests::pair::{Pair, plan};
use holdfast_tests::process::Program;
use holdfast_tests::wait::WITHIN;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;
use tonic::Status;

const SEEDS: &[u64] = &[1, 2];
/// Number of steps for each seed.
const STEPS: u64 = 250;
const LEASES: i64 = 5;
const LOCKS: &[&str] = &["l", "l/", ""];
const ELECTIONS: &[&str] = &["e", "ee"];

/// One step. Lease ids start at 1; the last one is never granted.
#[derive(Clone, Debug)]
enum LockStep {
    Grant(i64),
    Revoke(i64),
    Lock {
        name: &'static str,
        lease: i64,
    },
    Unlock {
        name: &'static str,
        lease: i64,
    },
    Campaign {
        name: &'static str,
        lease: i64,
        value: u8,
    },
    /// With the key of a candidate, or with one that never existed.
    Proclaim {
        leader: election::LeaderKey,
        value: u8,
    },
    Resign(election::LeaderKey),
    Leader(&'static str),
    /// The caller of an earlier step cancels while it waits.
    Cancel(usize),
}

impl LockStep {
    /// Name and lease of the key under which a call waits.
    fn queue_key(&self) -> Option<(&'static str, i64)> {
        match self {
            LockStep::Lock { name, lease } | LockStep::Campaign { name, lease, .. } => Some((name, *lease)),
            _ => None,
        }
    }

    /// The value of that key while the call waits.
    fn value(&self) -> Vec<u8> {
        match self {
            LockStep::Campaign { value, .. } => vec![*value],
            _ => Vec::new(),
        }
    }
}

fn key(name: &str, lease: i64) -> Bytes {
    format!("{name}/{lease:x}").into()
}

/// A response as text: the revision of its header, and the rest.
fn describe<T>(response: Result<(Option<pb::ResponseHeader>, T), Status>) -> String
where
    T: std::fmt::Debug,
{
    match response {
        Ok((header, rest)) => format!("{} {rest:?}", header.map_or(0, |header| header.revision)),
        Err(status) => format!("refused {:?} {:?}", status.code(), status.message()),
    }
}

async fn send_request(mut client: Client, step: LockStep) -> String {
    match step {
        LockStep::Grant(id) => {
            let granted = client.lease.lease_grant(pb::LeaseGrantRequest { ttl: 10_000, id }).await;
            describe(granted.map(|response| (None, response.into_inner().ttl)))
        }
        LockStep::Revoke(id) => {
            let revoked = client.lease.lease_revoke(pb::LeaseRevokeRequest { id }).await;
            describe(revoked.map(|response| (response.into_inner().header, ())))
        }
        LockStep::Lock { name, lease } => {
            let locked = client.lock.lock(lock::LockRequest { name: name.into(), lease }).await;
            describe(locked.map(tonic::Response::into_inner).map(|response| (response.header, response.key)))
        }
        LockStep::Unlock { name, lease } => {
            let unlocked = client.lock.unlock(lock::UnlockRequest { key: key(name, lease) }).await;
            describe(unlocked.map(|response| (response.into_inner().header, ())))
        }
        LockStep::Campaign { name, lease, value } => {
            let request = election::CampaignRequest { name: name.into(), lease, value: vec![value].into() };
            let elected = client.election.campaign(request).await.map(tonic::Response::into_inner);
            describe(elected.map(|response| (response.header, response.leader)))
        }
        LockStep::Proclaim { leader, value } => {
            let request = election::ProclaimRequest { leader: Some(leader), value: vec![value].into() };
            describe(
                client.election.proclaim(request).await.map(|response| (response.into_inner().header, ())),
            )
        }
        LockStep::Resign(leader) => {
            let resigned = client.election.resign(election::ResignRequest { leader: Some(leader) }).await;
            describe(resigned.map(|response| (response.into_inner().header, ())))
        }
        LockStep::Leader(name) => {
            let leader = client.election.leader(election::LeaderRequest { name: name.into() }).await;
            describe(leader.map(tonic::Response::into_inner).map(|response| (response.header, response.kv)))
        }
        LockStep::Cancel(_) => unreachable!("no call"),
    }
}

/// A call without a response.
struct Waiting {
    queue_key: Option<(&'static str, i64)>,
    value: Vec<u8>,
    /// Create revision of its key, once that exists.
    created: Option<i64>,
    response: JoinHandle<String>,
}

/// One of the two servers, with its calls.
struct Side {
    client: Client,
    /// By step.
    waiting: BTreeMap<usize, Waiting>,
    /// Keys of cancelled calls that are not deleted yet.
    cancelled: Vec<(Bytes, i64)>,
}

/// The observable state of a server: new responses, waiting calls, and all keys.
#[derive(Debug, Default, PartialEq)]
struct View {
    responses: BTreeMap<usize, String>,
    waiting: Vec<usize>,
    keys: Vec<KeyValue>,
}

impl Side {
    fn new(client: Client) -> Side {
        Side { client, waiting: BTreeMap::new(), cancelled: Vec::new() }
    }

    fn begin(&mut self, index: usize, step: &LockStep) {
        if let LockStep::Cancel(earlier) = step {
            let call = self.waiting.remove(earlier).expect("only a waiting call can be cancelled");
            call.response.abort();
            let (name, lease) = call.queue_key.expect("every waiting call has a key");
            self.cancelled.extend(call.created.map(|created| (key(name, lease), created)));
            return;
        }
        let response = tokio::spawn(send_request(self.client.clone(), step.clone()));
        let call = Waiting { queue_key: step.queue_key(), value: step.value(), created: None, response };
        self.waiting.insert(index, call);
    }

    /// Reads the state once and adds the new responses. False if something is still in progress.
    async fn update(&mut self, view: &mut View) -> bool {
        let done: Vec<usize> = self
            .waiting
            .iter()
            .filter(|(_, call)| call.response.is_finished())
            .map(|(index, _)| *index)
            .collect();
        for index in done {
            let response = self.waiting.remove(&index).expect("it exists").response.await;
            view.responses.insert(index, response.expect("calls do not panic"));
        }
        let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        view.keys = self.client.kv.range(all).await.expect("it serves").into_inner().kvs;
        view.waiting = self.waiting.keys().copied().collect();
        let keys = &view.keys;
        self.cancelled.retain(|(key, created)| {
            keys.iter().any(|kv| kv.key[..] == key[..] && kv.create_revision == *created)
        });
        let mut is_settled = self.cancelled.is_empty();
        for call in self.waiting.values_mut() {
            let Some((name, lease)) = call.queue_key else { return false };
            let own = keys.iter().find(|kv| kv.key[..] == key(name, lease)[..] && kv.value[..] == call.value);
            call.created = call.created.or(own.map(|kv| kv.create_revision));
            let prefix = format!("{name}/");
            // A call may wait only for earlier keys under the same prefix.
            is_settled &= call.created.is_some_and(|created| {
                keys.iter().any(|kv| kv.key.starts_with(prefix.as_bytes()) && kv.create_revision < created)
            });
        }
        is_settled
    }
}

/// Waits until nothing is in progress on either server. Returns the state of both.
async fn settle(sides: &mut [Side; 2]) -> [View; 2] {
    let (mut views, started) = ([View::default(), View::default()], Instant::now());
    loop {
        let [theirs, ours] = sides;
        let [wanted, got] = &mut views;
        let settled = tokio::join!(theirs.update(wanted), ours.update(got));
        if settled == (true, true) {
            return views;
        }
        assert!(started.elapsed() < WITHIN, "calls are still in progress (etcd, Holdfast): {views:#?}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// An intended difference: in etcd, a candidate whose lease ended while it waited becomes the leader.
fn is_intended(step: &LockStep, etcd: &str, ours: &str) -> bool {
    matches!(step, LockStep::Campaign { .. })
        && !etcd.starts_with("refused")
        && ours == "refused Unknown \"election: not leader\""
}

/// Draws steps that depend on the earlier ones.
struct Script {
    rng: ChaCha8Rng,
    steps: Vec<LockStep>,
    revision: i64,
}

impl Script {
    fn pick(&mut self, names: &[&'static str]) -> &'static str {
        names[self.rng.random_range(0..names.len())]
    }

    fn leader(&mut self) -> election::LeaderKey {
        let (name, lease) = (self.pick(ELECTIONS), self.rng.random_range(1..=LEASES));
        let rev = self.revision - self.rng.random_range(0..4);
        election::LeaderKey { name: name.into(), key: key(name, lease), rev, lease }
    }

    /// Draws a step; `view` has the existing keys and the waiting steps.
    fn draw(&mut self, view: &View) -> LockStep {
        let lease = self.rng.random_range(1..=LEASES);
        let value = self.rng.random_range(b'a'..=b'c');
        let step = match self.rng.random_range(0..20) {
            0..=3 => LockStep::Grant(lease.min(LEASES - 1)),
            4 => LockStep::Revoke(lease),
            5..=8 => LockStep::Lock { name: self.pick(LOCKS), lease },
            9 | 10 => LockStep::Unlock { name: self.pick(LOCKS), lease },
            11..=13 => LockStep::Campaign { name: self.pick(ELECTIONS), lease, value },
            14 | 15 => {
                let mut leader = self.leader();
                // Usually the key of a current candidate.
                if let Some(kv) = view.keys.iter().find(|kv| kv.key[..] == leader.key[..]) {
                    leader.rev = kv.create_revision;
                }
                if value == b'a' { LockStep::Resign(leader) } else { LockStep::Proclaim { leader, value } }
            }
            16 => LockStep::Leader(self.pick(ELECTIONS)),
            _ if view.waiting.is_empty() => LockStep::Leader(self.pick(ELECTIONS)),
            _ => LockStep::Cancel(view.waiting[self.rng.random_range(0..view.waiting.len())]),
        };
        // Two waiting calls with the same key would interfere with each other.
        let waits =
            |queue_key| view.waiting.iter().any(|index| self.steps[*index].queue_key() == Some(queue_key));
        if step.queue_key().is_some_and(waits) { LockStep::Grant(1) } else { step }
    }
}

/// Runs one script on two new servers. Returns the first difference, and the number of calls that had to wait.
async fn compare(etcd: &Program, seed: u64, steps: u64) -> (Option<String>, usize) {
    let pair = Pair::start(etcd, &[]);
    let mut sides = pair.clients().map(Side::new);
    let mut script = Script { rng: ChaCha8Rng::seed_from_u64(seed), steps: Vec::new(), revision: 1 };
    let (mut view, mut waited) = (View::default(), 0);
    for index in 0..steps as usize {
        let step = script.draw(&view);
        sides.iter_mut().for_each(|side| side.begin(index, &step));
        script.steps.push(step);
        let [wanted, mut got] = settle(&mut sides).await;
        for (index, text) in &mut got.responses {
            if let Some(etcd) =
                wanted.responses.get(index).filter(|etcd| is_intended(&script.steps[*index], etcd, text))
            {
                text.clone_from(etcd);
            }
        }
        if wanted != got {
            let steps: Vec<_> = script.steps.iter().enumerate().skip(index.saturating_sub(12)).collect();
            return (
                Some(format!("seed {seed}, after {steps:#?}\n  etcd: {wanted:?}\n  ours: {got:?}\n")),
                waited,
            );
        }
        waited += usize::from(wanted.waiting.contains(&index));
        let newest = wanted.keys.iter().map(|kv| kv.mod_revision).max();
        script.revision = script.revision.max(newest.unwrap_or_default());
        view = wanted;
    }
    (None, waited)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_and_elections_match_etcd() {
    let Some(plan) = plan(SEEDS, STEPS) else { return };
    let mut text = String::new();
    for seed in plan.seeds {
        let (found, waited) = compare(&plan.etcd, seed, plan.requests).await;
        println!("seed {seed}: {waited} calls had to wait");
        assert!(found.is_some() || plan.requests < STEPS || waited > 10, "too few calls had to wait");
        text.extend(found);
    }
    assert!(text.is_empty(), "locks differ:\n{text}");
}
