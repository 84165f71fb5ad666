//! The simulator cannot see the allocator. So a real member with a limit is filled, thinned out and restarted, as a
//! seed draws it. It must never be killed, and never refuse while it has room.

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::Group;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::memory_group::MemoryGroup;
use holdfast_tests::process::{Program, Schemes};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{MIB, leak_watchers_and_streams, part_bytes};

const LIMIT_BYTES: u64 = 128 * MIB;
/// So much of the quota is always usable. Short values need more of it for their tombstones.
const USABLE_PERCENT: i64 = 90;
const USABLE_PERCENT_WITH_SHORT_VALUES: i64 = 65;
const SHORT_VALUE_BYTES: usize = 3000;

/// One filling. Of every ten runs of keys, the first few are kept for the next round, and the others deleted.
#[derive(Debug)]
struct Round {
    number: u32,
    value_bytes: usize,
    run_length: usize,
    kept_runs: usize,
    has_leak: bool,
    has_lease: bool,
    has_restart: bool,
}

impl Round {
    fn draw(number: u32, rng: &mut impl Rng) -> Round {
        let value_bytes = 2_f64.powf(rng.random_range(8.7..20.0)) as usize;
        Round {
            number,
            value_bytes,
            run_length: if rng.random() {
                1
            } else {
                rng.random_range(1..250_000_usize).div_ceil(value_bytes)
            },
            kept_runs: rng.random_range(1..9),
            has_leak: rng.random_bool(0.4),
            has_lease: rng.random_bool(0.3),
            has_restart: rng.random_bool(0.5),
        }
    }

    async fn fill(&self, client: &mut Client, lease: i64, bytes: usize) {
        let put = |n: usize| {
            let is_kept = n / self.run_length % 10 < self.kept_runs;
            let (round, lease) = if is_kept { (self.number + 1, 0) } else { (self.number, lease) };
            let key = format!("{round:02}/{is_kept}/{n}").into();
            let put = pb::PutRequest {
                key,
                value: vec![b'v'; self.value_bytes].into(),
                lease,
                ..Default::default()
            };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };

        let numbers: Vec<usize> = (0..bytes / (self.value_bytes + 80)).collect();
        for batch in numbers.chunks((400_000 / self.value_bytes).clamp(1, 128)) {
            let txn =
                pb::TxnRequest { success: batch.iter().copied().map(put).collect(), ..Default::default() };
            if let Err(refusal) = client.kv.txn(txn).await {
                panic!("key {} of {}: {refusal}", batch[0], numbers.len());
            }
        }
    }
}

async fn churn(seed: u64, round_count: u32) {
    // This is declared first, so that it is dropped after the member.
    let mut groups = Vec::new();
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 1, STEADY);
    groups.push(MemoryGroup::around(&mut cluster.members[0], LIMIT_BYTES));
    cluster.start_all();
    let endpoint = cluster.members[0].endpoint();

    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut earlier_value_bytes = usize::MAX;
    for round in (0..round_count).map(|number| Round::draw(number, rng)) {
        println!("seed {seed}: {round:?}");
        let _leaked =
            if round.has_leak { leak_watchers_and_streams(&cluster.members[0]).await } else { Vec::new() };

        let mut client = Client::new(&endpoint);
        let lease = if round.has_lease { client.grant(3600).await.expect("there is room") } else { 0 };
        let is_short = round.value_bytes.min(earlier_value_bytes) < SHORT_VALUE_BYTES;
        let percent = if is_short { USABLE_PERCENT_WITH_SHORT_VALUES } else { USABLE_PERCENT };
        let before = status(&endpoint).await.expect("it serves");
        round
            .fill(
                &mut client,
                lease,
                (before.db_size_quota * percent / 100 - before.db_size_in_use).max(0) as usize,
            )
            .await;
        earlier_value_bytes = round.value_bytes;

        if round.has_restart {
            cluster.members[0].kill();
            cluster.start_all();
        }
        cluster.ctl_text(&["del", "--prefix", &format!("{:02}/", round.number)]);
        let revision = Client::new(&endpoint).put("in service", "yes").await.expect("there is no alarm");
        cluster.ctl_text(&["compact", "--physical", &revision.to_string()]);

        let other_mib = part_bytes(&cluster.members[0], "other") as u64 / MIB;
        println!("a peak of {} MiB, and {other_mib} MiB unexplained", groups[0].take_peak_bytes() / MIB);
    }
}

#[tokio::test]
async fn space_that_was_freed_can_be_used_again() {
    let chosen = std::env::var("HOLDFAST_CHURN_SEED").map(|seed| seed.parse().expect("it is a number"));
    for seed in chosen.map_or(0..Group::Ring3.sample_or_full(1, 4), |seed| seed..seed + 1) {
        churn(seed, 6).await;
    }
}
