//! Kills, pauses, cuts off and slows down real processes, in an order drawn from a seed, while clients continue. The
//! black-box checker must accept all that they observed.
//! `HOLDFAST_RING3_SEEDS` sets the number of seeds, `HOLDFAST_RING3_SEED` runs one of them.

use std::time::Duration;

use holdfast_report::{is_linux, number};
use holdfast_sim::rng::derive;
use holdfast_tests::links::LinkState;
use holdfast_tests::process::Signal;
use holdfast_tests::ring3::{Plan, Ring3Report, Run};
use tokio::time::sleep;

/// Number of seeds in a plain `cargo test`.
const SEEDS: u64 = 4;

/// Number of faults in a run.
const FAULT_COUNT: usize = 6;

/// A fault of a member, which ends after a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberFault {
    Kill,
    Terminate,
    Pause,
    /// Cut off from all others: messages are dropped, or connections are closed.
    Isolate(LinkState),
    /// A fault of the link to one other member.
    Towards(LinkState),
    Blackout,
}

const FAULTS: [MemberFault; 10] = [
    MemberFault::Kill,
    MemberFault::Terminate,
    MemberFault::Pause,
    MemberFault::Isolate(LinkState::Silent),
    MemberFault::Isolate(LinkState::Refused),
    MemberFault::Isolate(LinkState::Delayed(Duration::from_millis(60))),
    MemberFault::Towards(LinkState::Silent),
    MemberFault::Towards(LinkState::HalfOpen),
    MemberFault::Towards(LinkState::Refused),
    MemberFault::Blackout,
];

async fn inject_fault(run: &mut Run) {
    let fault = *run.rng.pick(&FAULTS);
    let members = run.cluster.members.len();
    let target =
        if run.rng.chance(0.5) { run.leader().await } else { run.rng.below(members as u64) as usize };
    let duration = Duration::from_nanos(run.rng.log_between(50_000_000, 1_500_000_000));
    run.note((fault, target, duration));
    match fault {
        MemberFault::Kill | MemberFault::Terminate | MemberFault::Blackout => {
            for member in (0..members).filter(|member| *member == target || fault == MemberFault::Blackout) {
                match fault {
                    MemberFault::Terminate => drop(run.cluster.members[member].terminate()),
                    _ => run.kill(member),
                }
            }
            sleep(duration / 2).await;
            for member in 0..members {
                if !run.cluster.members[member].is_running() {
                    run.spawn(member);
                }
            }
        }
        MemberFault::Pause => {
            run.cluster.members[target].signal(Signal::STOP);
            sleep(duration).await;
            run.cluster.members[target].signal(Signal::CONT);
        }
        MemberFault::Isolate(state) => {
            run.links.set_around(target, state);
            sleep(duration).await;
            run.links.set_around(target, LinkState::Open);
        }
        MemberFault::Towards(state) => {
            let other = (target + 1 + run.rng.below(members as u64 - 1) as usize) % members;
            run.links.set(target, other, state);
            sleep(duration).await;
            run.links.set(target, other, LinkState::Open);
        }
    }
}

async fn run_fault_phase(seed: u64) -> Ring3Report {
    let members = if seed.is_multiple_of(4) { 5 } else { 3 };
    let mut run = Run::start(Plan::new(seed, members)).await;
    run.await_writes(20).await;
    for _ in 0..FAULT_COUNT {
        // Half of the faults may hit a cluster that has not recovered from the previous one.
        if run.rng.chance(0.5) {
            run.await_writes(10).await;
        }
        let pause = run.rng.log_between(10_000_000, 400_000_000);
        sleep(Duration::from_nanos(pause)).await;
        inject_fault(&mut run).await;
    }
    run.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observations_of_clients_are_linearizable_under_faults() {
    if !is_linux() {
        return;
    }
    let base = holdfast_sim::seeds::base();
    let seeds = match number("HOLDFAST_RING3_SEED") {
        Some(seed) => vec![seed],
        // One seed in four has five members.
        None => (0..number("HOLDFAST_RING3_SEEDS").unwrap_or(SEEDS))
            .map(|n| (derive(base, n) & !3) | (n % 4))
            .collect(),
    };
    let mut sum = Ring3Report::default();
    for seed in &seeds {
        let report = run_fault_phase(*seed).await;
        println!("seed {seed:#x}: {report:?}");
        sum += report;
    }
    let Ring3Report { calls, acknowledged, events, revisions, faults, undecided } = sum;
    println!(
        "ring3 seeds={} failed=0 faults={faults} ops={calls} acked={acknowledged} revisions={revisions} \
         events={events} undecided={undecided}",
        seeds.len()
    );
    assert!(2 * undecided < seeds.len() as u64, "the black-box checker has decided too few histories");
}
