//! An operator moves the leadership under load. Each request has a stated result, and clients hardly notice.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::EtcdDifference;
use holdfast_core::{Request, Status};

use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS, REQUEST_NS};
use super::{Outcome, ms, require};
use crate::plan::{MS, SECOND};

/// What a request may cost the clients of the members that it does not concern.
struct Cost {
    outage_ns: u64,
    election_count: usize,
    absent: Vec<usize>,
}

type Step = fn(&mut Cluster, usize) -> Outcome<Cost>;

const STEPS: [(&str, Step); 9] = [
    ("a transfer", move_leader),
    ("transfers that change nothing", move_in_vain),
    ("a transfer to a member that is down", move_to_absent_member),
    ("a handover", hand_over),
    ("a handover beside a silent voter", hand_over_beside_silent_voter),
    ("a handover that voters decline", hand_over_to_unwilling_voters),
    ("a handover without another voter", hand_over_alone),
    ("a handover whose client leaves", abandon_handover),
    ("a handover of a leader that is deposed meanwhile", hand_over_while_cut_off),
];

/// A transfer that does not succeed stops writes for an election timeout.
const FAILED_TRANSFER_NS: u64 = ELECTION_NS + 3 * HEARTBEAT_NS;

pub fn run(cluster: &mut Cluster) -> Outcome {
    let size = *cluster.rng.pick(&[3, 3, 5]);
    cluster.found(size, |_, _| {})?;
    cluster.begin_load(50 * MS, 30, 100)?;

    for _ in 0..3 {
        let (name, step) = *cluster.rng.pick(&STEPS);
        let leader = cluster.settle("a cluster without faults")?;
        cluster.pass(ELECTION_NS + SECOND / 2)?;
        let since_ns = cluster.now_ns();
        let earlier_count = cluster.election_count();

        cluster.log(|| format!("the operator tries {name}"));
        let Cost { outage_ns, election_count, absent } = step(cluster, leader)?;
        cluster.pass(outage_ns + cluster.prompt_ns())?;

        cluster.check_load(
            since_ns,
            &absent,
            outage_ns + cluster.prompt_ns(),
            &format!("there is only {name}"),
        )?;
        let count = cluster.election_count() - earlier_count;
        require!(
            "election",
            "handover-elections",
            count == election_count,
            "{count} leaders are elected after {name}, not {election_count}"
        );

        cluster.heal();
        for m in absent.into_iter().filter(|m| cluster.machine(*m).process.is_none()).collect::<Vec<_>>() {
            cluster.start(m)?;
        }
    }
    Ok(())
}

/// The successor catches up, is told to campaign, and collects its votes.
fn transfer_ns(cluster: &Cluster) -> u64 {
    6 * cluster.round_ns()
}

fn one_election(outage_ns: u64) -> Cost {
    Cost { outage_ns, election_count: 1, absent: Vec::new() }
}

/// Waits for the success of a request. At that moment, one of `successors` must lead.
fn await_successor(cluster: &mut Cluster, number: usize, successors: &[usize], within_ns: u64) -> Outcome {
    cluster.expect_reply(number, Ok(()), within_ns, "a voter can take over")?;

    let leader = cluster.leader();
    require!(
        "handover",
        "handover-has-a-leader",
        leader.is_some_and(|leader| successors.contains(&leader)),
        "{}, but {leader:?} leads, and not one of {successors:?}",
        cluster.calls.list[number].describe(cluster.now_ns())
    );
    Ok(())
}

fn others(cluster: &Cluster, excluded: &[usize]) -> Vec<usize> {
    cluster.running().filter(|m| !excluded.contains(m)).collect()
}

fn move_leader(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let target = cluster.other_than(&[leader]);
    let number = cluster.send(leader, Request::MoveLeader { target: cluster.id(target) });

    await_successor(cluster, number, &[target], transfer_ns(cluster))?;
    Ok(one_election(transfer_ns(cluster)))
}

fn move_in_vain(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let follower = cluster.other_than(&[leader]);
    let to_follower = Request::MoveLeader { target: cluster.id(follower) };
    cluster.refuse(follower, to_follower, Status::NotLeader, "only the leader can transfer")?;

    let to_unknown = Request::MoveLeader { target: MemberId(7) };
    cluster.refuse(leader, to_unknown, Status::BadLeaderTransferee, "the target is no member")?;

    cluster.succeed(
        leader,
        Request::MoveLeader { target: cluster.id(leader) },
        "the target leads already",
    )?;
    cluster.succeed(follower, Request::HandOver, "a follower has nothing to hand over")?;
    Ok(Cost { outage_ns: 0, election_count: 0, absent: Vec::new() })
}

/// The request fails, also if another transfer succeeds meanwhile.
fn move_to_absent_member(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let target = cluster.other_than(&[leader]);
    cluster.kill(target);
    let number = cluster.send(leader, Request::MoveLeader { target: cluster.id(target) });

    let has_second_transfer = cluster.rng.chance(0.5);
    if has_second_transfer {
        cluster.pass(2 * ELECTION_NS)?;
        move_leader(cluster, leader)?;
    }

    let within_ns = REQUEST_NS + 2 * HEARTBEAT_NS;
    cluster.expect_reply(number, Err(Status::TimeoutLeaderTransfer), within_ns, "the target is down")?;
    let outage_ns = FAILED_TRANSFER_NS + transfer_ns(cluster);
    Ok(Cost { outage_ns, election_count: has_second_transfer.into(), absent: vec![target] })
}

/// A second request does not disturb the first.
fn hand_over(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let first = cluster.send(leader, Request::HandOver);
    cluster.pass_up_to(cluster.network.one_way_ns / 4)?;
    let second = cluster.send(leader, Request::HandOver);

    let successors = others(cluster, &[leader]);
    await_successor(cluster, first, &successors, transfer_ns(cluster))?;
    await_successor(cluster, second, &successors, transfer_ns(cluster))?;
    Ok(one_election(transfer_ns(cluster)))
}

/// The leader prefers a voter that responds to one that has missed its last heartbeats.
fn hand_over_beside_silent_voter(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let silent = cluster.other_than(&[leader]);
    cluster.network.silenced.insert(silent);
    let silent_ns = cluster.rng.between(ELECTION_NS / 2, 2 * ELECTION_NS);
    cluster.pass(silent_ns)?;

    let number = cluster.send(leader, Request::HandOver);
    await_successor(cluster, number, &others(cluster, &[leader, silent]), transfer_ns(cluster))?;
    Ok(Cost { absent: vec![silent], ..one_election(transfer_ns(cluster)) })
}

/// A member that differs from etcd declines in silence. The leader tries each voter once.
fn hand_over_to_unwilling_voters(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let willing = Some(cluster.other_than(&[leader])).filter(|_| cluster.rng.chance(0.6));
    let unwilling: Vec<usize> =
        others(cluster, &[leader]).into_iter().filter(|m| Some(*m) != willing).collect();
    let tell = |cluster: &mut Cluster, difference| {
        unwilling.iter().for_each(|m| cluster.world.set_etcd_difference(*m, difference));
    };

    tell(cluster, Some(EtcdDifference::Members));
    let number = cluster.send(leader, Request::HandOver);
    let within_ns = unwilling.len() as u64 * FAILED_TRANSFER_NS + transfer_ns(cluster);
    match willing {
        Some(willing) => await_successor(cluster, number, &[willing], within_ns)?,
        None => {
            drop(cluster.expect_reply(number, Err(Status::Unhealthy), within_ns, "all voters decline")?)
        }
    }

    tell(cluster, None);
    Ok(Cost { outage_ns: within_ns, election_count: willing.iter().count(), absent: Vec::new() })
}

/// The leader still leads, since it has not counted its followers yet. It must not wait for them.
fn hand_over_alone(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let absent = others(cluster, &[leader]);
    absent.iter().for_each(|m| cluster.kill(*m));
    cluster.pass(ELECTION_NS + HEARTBEAT_NS)?;

    let is_leader = cluster.node(leader).gauges().is_leader;
    let result = cluster.call(leader, Request::HandOver)?;
    let took_ns =
        cluster.calls.list.iter().rfind(|call| !call.is_of_load).map_or(0, |it| it.took_ns(cluster.now_ns()));
    let has_stepped_down = !cluster.node(leader).gauges().is_leader;
    require!(
        "handover",
        "handover-needs-a-voter",
        took_ns <= cluster.prompt_ns() && if result.is_ok() { has_stepped_down } else { is_leader },
        "m{leader} has no follower, but answers a handover with {result:?} after {}",
        ms(took_ns)
    );

    cluster.pass(ELECTION_NS + HEARTBEAT_NS)?;
    absent.iter().try_for_each(|m| cluster.start(*m))?;
    cluster.settle("a cluster that has all its members again")?;
    Ok(Cost { absent: cluster.running().collect(), ..one_election(0) })
}

/// The leader tries no further voter for a client that has left.
fn abandon_handover(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    let unwilling = others(cluster, &[leader]);
    let tell = |cluster: &mut Cluster, difference| {
        unwilling.iter().for_each(|m| cluster.world.set_etcd_difference(*m, difference));
    };

    tell(cluster, Some(EtcdDifference::Members));
    let number = cluster.send(leader, Request::HandOver);
    cluster.pass(ELECTION_NS / 2)?;
    cluster.abandon(number);

    // The voters would accept the next offer, but the first one was made to a member that has declined it for good.
    cluster.pass(3 * ELECTION_NS)?;
    tell(cluster, None);
    Ok(Cost { outage_ns: FAILED_TRANSFER_NS, election_count: 0, absent: Vec::new() })
}

/// A leader that has stepped down has not handed over. It reports a success only when it knows its successor.
fn hand_over_while_cut_off(cluster: &mut Cluster, leader: usize) -> Outcome<Cost> {
    cluster.network.silenced.insert(leader);
    let number = cluster.send(leader, Request::HandOver);
    cluster.pass(4 * ELECTION_NS)?;

    let call = &cluster.calls.list[number];
    let what = call.describe(cluster.now_ns());
    require!(
        "handover",
        "handover-knows-its-successor",
        call.response().is_none(),
        "{what}, but it is cut off"
    );

    let outage_ns = FAILED_TRANSFER_NS + 3 * transfer_ns(cluster) + 50 * MS;
    Ok(Cost { absent: vec![leader], ..one_election(outage_ns) })
}
