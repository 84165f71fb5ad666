//! One fault under load. Each has one bound on the outage, the elections and the snapshots, and costs no request of a
//! member that it does not concern.

use holdfast_core::boundary::Note;
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::RangeRequest;
use holdfast_core::{Input, Request, Status};

use super::calls::get;
use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS, REQUEST_NS};
use super::load::{LEASE, PREFIX};
use super::{Outcome, ms, require};
use crate::plan::{MS, SECOND};
use crate::world::network::Sent;
use crate::world::stalls::Writes;

/// What a fault may cost.
#[derive(Default)]
struct Cost {
    /// How much longer than without a fault a request may take.
    outage_ns: u64,
    election_count: usize,
    snapshot_count: usize,
    /// The member whose own clients are not served meanwhile.
    victim: Option<usize>,
}

/// The members that a fault may strike.
#[derive(Clone, Copy)]
struct Roles {
    leader: usize,
    follower: usize,
}

type Fault = fn(&mut Cluster, Roles) -> Outcome<Cost>;

const FAULTS: [(&str, Fault); 23] = [
    ("messages for an earlier run of a follower", repeat_old_messages),
    ("broken connections of a follower", break_connections),
    ("a leader with entries that are never committed", strand_entries),
    ("a leader whose disk is slow now and then", hamper_leader),
    ("a follower that falls silent during its snapshot", interrupt_snapshot),
    ("a distant follower that needs a large snapshot", slow_down_snapshot),
    ("nothing", no_fault),
    ("the end of the leader", kill_leader),
    ("the end of the leader", kill_leader),
    ("a leader without a network", silence_leader),
    ("a quick restart of the leader", restart_leader),
    ("a pause of the leader", pause_leader),
    ("a leader with a slow disk", slow_down_leader),
    ("a leader with a stalled disk", stall_leader),
    ("the end of a follower", kill_follower),
    ("a follower without a network", silence_follower),
    ("false evidence of the leader's end", accuse_leader),
    ("broken connections of a follower", break_connections),
    ("a lost write of a follower", lose_forward),
    ("a lost question to the leader", lose_question),
    ("a distant follower", delay_follower),
    ("slow disks that are not the leader's alone", slow_down_others),
    ("a follower that has missed more than the log keeps", leave_follower_behind),
];

/// The log in memory is this short, so that a follower soon depends on what the leader keeps for it.
const TAIL_BYTES: u64 = 16 << 10;

pub fn run(cluster: &mut Cluster) -> Outcome {
    if cluster.rng.chance(0.15) {
        cluster.network.one_way_ns = 40 * MS;
    }
    let size = *cluster.rng.pick(&[3, 3, 5]);
    cluster.found(size, |member, _| {
        member.limits.log_tail_bytes_max = TAIL_BYTES;
        member.limits.checkpoint_piece_bytes_max = 2 << 10;
        member.sizes.record_bytes_max = 2 << 10;
    })?;
    cluster.begin_load(25 * MS, 30, 300)?;
    cluster.pass_up_to(SECOND)?;

    let (name, fault) = *cluster.rng.pick(&FAULTS);
    let leader = cluster.settle("a new cluster")?;
    let roles = Roles { leader, follower: cluster.other_than(&[leader]) };
    let since_ns = cluster.now_ns();
    let earlier_election_count = cluster.election_count();

    cluster.log(|| format!("the fault is {name}; m{leader} leads, and m{} follows", roles.follower));
    let cost = fault(cluster, roles)?;
    cluster.pass(cost.outage_ns + SECOND)?;

    let because = format!("the only fault is {name}");
    cluster.check_load(since_ns, cost.victim.as_slice(), cluster.prompt_ns() + cost.outage_ns, &because)?;
    check_elections(cluster, cluster.election_count() - earlier_election_count, &cost, &because)?;
    check_snapshots(cluster, since_ns, &cost, &because)?;
    check_loyalty(cluster, since_ns, &cost, &because)
}

fn check_elections(cluster: &Cluster, count: usize, cost: &Cost, because: &str) -> Outcome {
    let expected = cost.election_count;
    let term = cluster.leader().map(|leader| cluster.node(leader).gauges().term);
    require!(
        "election",
        "outage-elections",
        count == expected,
        "{count} leaders are elected up to term {term:?}, not {expected}; {because}"
    );
    Ok(())
}

fn check_snapshots(cluster: &Cluster, since_ns: u64, cost: &Cost, because: &str) -> Outcome {
    let count =
        cluster.notes(since_ns).filter(|(_, note)| matches!(note, Note::SnapshotSending { .. })).count();
    let count_max = cost.snapshot_count;
    require!("busy", "outage-snapshots", count <= count_max, "{count} snapshots, not {count_max}; {because}");
    Ok(())
}

/// Without an election, no member that reaches the leader gives it up.
fn check_loyalty(cluster: &Cluster, since_ns: u64, cost: &Cost, because: &str) -> Outcome {
    let mut changes = cluster.notes(since_ns).filter(|(report, note)| {
        matches!(note, Note::LeaderChanged { .. }) && Some(report.member) != cost.victim
    });
    let change = changes.next().filter(|_| cost.election_count == 0);
    let change = change.map(|(report, note)| format!("m{} reports {note:?}", report.member));
    require!("election", "outage-leader-is-kept", change.is_none(), "{change:?}; {because}");
    Ok(())
}

/// The time for an election whose cause is known at once. Source: docs/internals/testing.md ("twelve round trips").
/// Each voter may need its own turn, since the first ones may lack an entry.
fn failover_ns(cluster: &Cluster) -> u64 {
    12 * cluster.round_ns() + cluster.size() as u64 * 10 * MS
}

/// Each write is forwarded at most once, and sent to each follower once.
fn no_fault(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let before = cluster.world.network.sent;
    let first_index = cluster.node(roles.leader).gauges().applied;
    cluster.pass(3 * SECOND)?;

    let Sent { forwarded_count, entry_count, .. } = cluster.world.network.sent;
    let write_count = cluster.node(roles.leader).gauges().last_index - first_index;
    let forwarded_count = forwarded_count - before.forwarded_count;
    let copy_count = (entry_count - before.entry_count) / (cluster.size() as u64 - 1);

    // A few writes are still on their way.
    let count_max = write_count + write_count / 4 + 5;
    require!(
        "busy",
        "outage-nothing-is-repeated",
        forwarded_count.max(copy_count) <= count_max,
        "for {write_count} entries, {forwarded_count} writes are forwarded, and {copy_count} sent to each follower"
    );
    Ok(Cost::default())
}

fn kill_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.kill(roles.leader);
    let outage_ns = failover_ns(cluster);
    cluster.pass(outage_ns)?;
    let has_leader = cluster.leader().is_some();
    require!("no_progress", "outage-election-in-time", has_leader, "nobody leads after {}", ms(outage_ns));

    cluster.start(roles.leader)?;
    Ok(Cost { outage_ns, election_count: 1, snapshot_count: 0, victim: Some(roles.leader) })
}

/// The followers notice the silence at a tick, after an election timeout.
fn silent_failover_ns(cluster: &Cluster) -> u64 {
    ELECTION_NS + 2 * HEARTBEAT_NS + failover_ns(cluster)
}

fn silence_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let victim = roles.leader;
    cluster.network.silenced.insert(victim);

    let step_down_ns = 2 * ELECTION_NS + 2 * HEARTBEAT_NS + cluster.round_ns();
    let has_stepped_down = cluster.pass_until(step_down_ns, |it| !it.node(victim).gauges().is_leader)?;
    require!(
        "election",
        "outage-lone-leader-steps-down",
        has_stepped_down,
        "m{victim} still leads after {} without a quorum",
        ms(step_down_ns)
    );

    check_cut_off_member(cluster, victim)?;
    cluster.heal();
    Ok(Cost {
        outage_ns: silent_failover_ns(cluster),
        election_count: 1,
        snapshot_count: 1,
        victim: Some(victim),
    })
}

/// The new leader's log is shorter than that of the old one, and stays so until the end of the run.
fn strand_entries(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.load.interval_ns = None;
    cluster.pass(cluster.prompt_ns())?;
    cluster.network.silenced.insert(roles.leader);

    let puts: Vec<Request> = (0..5).map(|_| Request::Put(cluster.calls.put("stranded", 10))).collect();
    let calls: Vec<usize> = puts.into_iter().map(|put| cluster.send(roles.leader, put)).collect();
    cluster.pass(silent_failover_ns(cluster))?;
    calls.into_iter().for_each(|number| cluster.abandon(number));

    cluster.heal();
    Ok(Cost { election_count: 1, victim: Some(roles.leader), ..Cost::default() })
}

/// A member without a leader serves what needs none. Everything else fails when its time is over, and no earlier.
fn check_cut_off_member(cluster: &mut Cluster, m: usize) -> Outcome {
    let local = cluster.send(m, Request::Range(RangeRequest { serializable: true, ..get(PREFIX) }));
    cluster.expect_reply(local, Ok(()), cluster.prompt_ns(), "a serializable read needs no quorum")?;
    if cluster.rng.chance(0.5) {
        return Ok(());
    }

    let put = Request::Put(cluster.calls.put("unacknowledged", 10));
    let calls = [
        (put, Status::ContextDeadlineExceeded),
        (Request::Range(get(PREFIX)), Status::Timeout),
        (Request::LeaseKeepAlive { id: LEASE }, Status::NoLeader),
    ];
    for (number, status) in calls.map(|(request, status)| (cluster.send(m, request), status)) {
        cluster.expect_reply(
            number,
            Err(status),
            REQUEST_NS + 2 * HEARTBEAT_NS,
            "its member has no leader",
        )?;

        let call = &cluster.calls.list[number];
        let has_waited = call.took_ns(cluster.now_ns()) >= REQUEST_NS;
        let what = call.describe(cluster.now_ns());
        require!(
            "timeout",
            "outage-request-had-its-time",
            has_waited,
            "{what}, not after {}",
            ms(REQUEST_NS)
        );
    }
    Ok(())
}

/// Its machine is back before the others miss it.
fn restart_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.pass_until(SECOND, |it| !it.is_flushing(roles.leader))?;
    cluster.lose_power(roles.leader);
    cluster.start(roles.leader)?;

    let outage_ns = 2 * HEARTBEAT_NS + 2 * failover_ns(cluster);
    Ok(Cost { outage_ns, election_count: 1, snapshot_count: 0, victim: Some(roles.leader) })
}

fn pause_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let outage_ns = silent_failover_ns(cluster);
    let pause_ns = outage_ns + cluster.rng.below(SECOND);
    cluster.pause(roles.leader, pause_ns);
    cluster.pass(SECOND)?;
    Ok(Cost { outage_ns, election_count: 1, snapshot_count: 1, victim: Some(roles.leader) })
}

/// "The member gives up its leadership" (guarantees.md), and then the others are as fast as before.
fn slow_down_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    const HANDOVER_NS: u64 = 10 * SECOND;
    let slow_ns = (12 * cluster.round_ns()).max(100 * MS);
    if slow_ns > ELECTION_NS / 3 {
        return Ok(Cost::default());
    }

    let usual_ns = cluster.set_flush_ns(roles.leader, slow_ns);
    let has_successor =
        cluster.pass_until(HANDOVER_NS, |it| it.leader().is_some_and(|m| m != roles.leader))?;
    require!(
        "no_progress",
        "outage-slow-leader-hands-over",
        has_successor,
        "m{} still leads after {} with flushes of up to {}",
        roles.leader,
        ms(HANDOVER_NS),
        ms(slow_ns)
    );

    cluster.pass(SECOND)?;
    let since_ns = cluster.now_ns();
    cluster.pass(SECOND)?;
    cluster.check_load(since_ns, &[roles.leader], cluster.prompt_ns(), "the slow disk is a follower's")?;

    cluster.set_flush_ns(roles.leader, usual_ns);
    Ok(Cost { outage_ns: 5 * slow_ns + failover_ns(cluster), election_count: 1, ..Cost::default() })
}

/// Any disk has its slow moments. They are no reason for an election, however many there have been.
fn hamper_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let slow_ns = (12 * cluster.round_ns()).clamp(60 * MS, 200 * MS);
    for _ in 0..15 {
        let usual_ns = cluster.set_flush_ns(roles.leader, slow_ns);
        cluster.pass(slow_ns)?;
        cluster.set_flush_ns(roles.leader, usual_ns);
        cluster.pass(SECOND / 2 + 8 * cluster.round_ns())?;
    }
    Ok(Cost { outage_ns: 3 * slow_ns, ..Cost::default() })
}

fn stall_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let victim = roles.leader;
    cluster.world.stall_disk(victim, Writes::Log);
    let put = cluster.calls.put("stalled", 10);
    cluster.send(victim, Request::Put(put));

    let outage_ns = silent_failover_ns(cluster) + HEARTBEAT_NS;
    cluster.pass(outage_ns)?;
    let put = cluster.calls.put("stalled", 10);
    cluster.refuse(victim, Request::Put(put), Status::DiskStalled, "the disk of its member hangs")?;

    cluster.world.release_disk(victim);
    Ok(Cost { outage_ns, election_count: 1, snapshot_count: 0, victim: Some(victim) })
}

fn kill_follower(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.kill(roles.follower);
    cluster.pass_up_to(ELECTION_NS / 2)?;
    cluster.start(roles.follower)?;
    Ok(Cost { victim: Some(roles.follower), ..Cost::default() })
}

/// A follower that has restarted, and lags, must not take the responses to its earlier run for new ones.
fn repeat_old_messages(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let Roles { leader, follower } = roles;
    let read = Request::Range(get("newest"));
    let restart = |cluster: &mut Cluster| {
        cluster.kill(follower);
        cluster.start(follower)?;
        cluster.settle("a cluster after a restart")
    };

    restart(cluster)?;
    cluster.world.network.tapped = Some(follower);
    for _ in 0..30 {
        cluster.succeed(follower, read.clone(), "nothing is broken")?;
    }
    cluster.world.network.tapped = None;

    restart(cluster)?;
    cluster.network.distant = Some((follower, HEARTBEAT_NS));
    cluster.put(leader, "newest", 10, "a majority is near")?;
    cluster.send(follower, read);
    cluster.pass(MS)?;
    for (from, message) in std::mem::take(&mut cluster.world.network.copies) {
        cluster.pass_input(follower, Input::Peer { from, message });
    }
    Ok(Cost { victim: Some(follower), ..Cost::default() })
}

/// It campaigns in vain meanwhile, which must not disturb the leader when it is back.
fn silence_follower(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.network.silenced.insert(roles.follower);
    let put = cluster.calls.put("forwarded", 10);
    let forwarded = cluster.send(roles.follower, Request::Put(put));

    cluster.pass(2 * ELECTION_NS + HEARTBEAT_NS)?;
    check_cut_off_member(cluster, roles.follower)?;
    if !cluster.calls.list[forwarded].is_open() {
        let within_ns = REQUEST_NS + 2 * HEARTBEAT_NS;
        cluster.expect_reply(
            forwarded,
            Err(Status::TimeoutDueToLeaderFail),
            within_ns,
            "its leader was lost",
        )?;
    }

    cluster.heal();
    Ok(Cost { snapshot_count: 1, victim: Some(roles.follower), ..Cost::default() })
}

/// "A closed connection [...] cannot depose a leader that a majority still hears" (guarantees.md).
fn accuse_leader(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let since_ns = cluster.now_ns();
    cluster.world.tell_of_end(roles.follower, roles.leader, Input::PeerEnded);
    cluster.pass(SECOND)?;

    cluster.check_load(since_ns, &[], cluster.prompt_ns() + 4 * HEARTBEAT_NS, "the leader is heard again")?;
    Ok(Cost { victim: Some(roles.follower), ..Cost::default() })
}

/// The follower knows that its messages are lost, so it need not wait for a timeout. The leader keeps what it misses.
fn break_connections(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.load.value_len_max = *cluster.rng.pick(&[100, 4 * TAIL_BYTES]);
    let broken_ns = cluster.rng.below(3 * HEARTBEAT_NS);
    let outage_ns = broken_ns + 4 * HEARTBEAT_NS;

    // Several times, so that it meets whatever the leader does periodically.
    for _ in 0..5 {
        cluster.network.broken.insert(roles.follower);
        cluster.pass(broken_ns)?;
        cluster.heal();
        cluster.pass(outage_ns + cluster.prompt_ns())?;
    }
    Ok(Cost { outage_ns, ..Cost::default() })
}

/// A member sends a write again "if it has not reached the log after an election timeout" (guarantees.md).
fn lose_forward(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let outage_ns = ELECTION_NS + 3 * HEARTBEAT_NS;
    if cluster.rng.chance(0.5) {
        cluster.load.interval_ns = None;
        cluster.pass(2 * HEARTBEAT_NS + cluster.prompt_ns())?;
    }

    cluster.world.network.lost = Some(|message| matches!(message, PeerMessage::Forward { .. }));
    let put = cluster.calls.put("forwarded", 10);
    let number = cluster.send(roles.follower, Request::Put(put));
    cluster.expect_reply(number, Ok(()), cluster.prompt_ns() + outage_ns, "one message was lost")?;
    Ok(Cost { outage_ns, ..Cost::default() })
}

/// A lost renewal must not cost the shortest lease, which lasts two election timeouts.
fn lose_question(cluster: &mut Cluster, _: Roles) -> Outcome<Cost> {
    cluster.world.network.lost = Some(if cluster.rng.chance(0.5) {
        |message| matches!(message, PeerMessage::Request { .. })
    } else {
        |message| matches!(message, PeerMessage::Response { .. })
    });
    cluster.pass(SECOND)?;
    Ok(Cost { outage_ns: ELECTION_NS, ..Cost::default() })
}

/// The leader keeps its log for a follower that is connected, although that lacks more than the tail.
fn delay_follower(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    cluster.network.distant = Some((roles.follower, cluster.rng.between(HEARTBEAT_NS, 2 * HEARTBEAT_NS)));
    cluster.load.value_len_max = TAIL_BYTES;
    cluster.pass(4 * ELECTION_NS)?;
    Ok(Cost { victim: Some(roles.follower), ..Cost::default() })
}

/// Another leader would not help if the slow disk is a follower's, or if all are slow.
fn slow_down_others(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    const SLOW_NS: u64 = 80 * MS;
    let is_everywhere = cluster.rng.chance(0.5);
    for m in cluster.running().filter(|m| is_everywhere || *m == roles.follower) {
        cluster.set_flush_ns(m, SLOW_NS);
    }

    cluster.pass(5 * SECOND)?;
    Ok(Cost { victim: Some(roles.follower).filter(|_| !is_everywhere), ..Cost::default() })
}

/// Ends a follower, and writes more than the leader keeps for one that is down.
fn write_without(cluster: &mut Cluster, roles: Roles) -> Outcome {
    cluster.kill(roles.follower);
    cluster.pass(2 * ELECTION_NS + HEARTBEAT_NS)?;
    for number in 0..4 {
        cluster.put(roles.leader, &format!("missed/{number}"), TAIL_BYTES / 2, "a majority runs")?;
    }
    Ok(())
}

/// The leader may give the transfer up meanwhile, and then has to begin another one.
fn interrupt_snapshot(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    write_without(cluster, roles)?;
    cluster.start(roles.follower)?;
    cluster.pass_until(SECOND, |cluster| cluster.world.network.sent.chunk_bytes > 0)?;

    cluster.network.silenced.insert(roles.follower);
    cluster.pass_up_to(8 * SECOND)?;
    cluster.heal();

    await_snapshot(cluster, roles, 4 * SECOND)?;
    Ok(Cost { snapshot_count: 2, victim: Some(roles.follower), ..Cost::default() })
}

/// However long a transfer takes, it goes on while it makes progress.
fn slow_down_snapshot(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    write_without(cluster, roles)?;
    for number in 0..cluster.rng.between(30, 60) {
        cluster.put(roles.leader, &format!("large/{number}"), TAIL_BYTES / 2, "a majority runs")?;
    }

    let delay_ns = cluster.rng.between(2 * HEARTBEAT_NS, 4 * HEARTBEAT_NS);
    cluster.network.distant = Some((roles.follower, delay_ns));
    cluster.load.spared.push(roles.follower);
    cluster.start(roles.follower)?;

    // That is time for one chunk in each round trip.
    await_snapshot(cluster, roles, 100 * 2 * delay_ns)?;
    cluster.heal();
    cluster.load.spared.clear();
    Ok(Cost { snapshot_count: 1, victim: Some(roles.follower), ..Cost::default() })
}

fn await_snapshot(cluster: &mut Cluster, roles: Roles, pause_ns: u64) -> Outcome {
    let Roles { leader, follower } = roles;
    let last_index = cluster.node(leader).gauges().last_index;
    let within_ns = pause_ns + 30 * cluster.round_ns();
    cluster.pass_until(within_ns, |it| it.node(follower).gauges().applied >= last_index)?;

    let applied = cluster.node(follower).gauges().applied;
    require!(
        "no_progress",
        "outage-snapshot-in-time",
        applied >= last_index,
        "m{follower} has applied {applied} of {last_index} entries after {}",
        ms(within_ns)
    );
    Ok(())
}

/// One snapshot is enough, also if one of its messages is lost, and while the writes go on.
fn leave_follower_behind(cluster: &mut Cluster, roles: Roles) -> Outcome<Cost> {
    let Roles { leader, follower } = roles;
    write_without(cluster, roles)?;

    let losses: [fn(&PeerMessage) -> bool; 3] = [
        |_| false,
        |message| matches!(message, PeerMessage::SnapshotChunk(chunk) if chunk.number == 2),
        |message| matches!(message, PeerMessage::SnapshotAck { next: 2, .. }),
    ];
    cluster.world.network.lost = Some(*cluster.rng.pick(&losses));
    cluster.start(follower)?;
    await_snapshot(cluster, roles, 2 * SECOND)?;

    let state_bytes = cluster.node(leader).gauges().bytes_in_use;
    let sent_bytes = cluster.world.network.sent.chunk_bytes;
    let is_frugal = sent_bytes <= 2 * state_bytes;
    require!(
        "busy",
        "outage-snapshot-bytes",
        is_frugal,
        "{sent_bytes} bytes are sent for a state of {state_bytes}"
    );
    Ok(Cost { snapshot_count: 1, victim: Some(follower), ..Cost::default() })
}
