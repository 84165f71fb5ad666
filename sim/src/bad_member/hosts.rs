//! What hosts do without an operator. With `--members-file`, a host sets its data aside if its verdict says so, leaders
//! admit the hosts that have none, and a supervisor starts again what has ended.

use holdfast_core::Request;
use holdfast_core::internal::members::Member;
use holdfast_core::internal::{HostReport, Remains};
use holdfast_core::storage::ledger;
use holdfast_core::verdict::Verdict;

use super::machine::{Exit, Machine};
use super::require;
use super::volume::Lineage;
use super::world::{SECOND, World};
use crate::disk::{DiskFaults, SimDisk};

/// The pause of a supervisor before it starts a process again.
const RESTART_STEPS: u64 = 4 * SECOND;

/// Lets time pass, with a round of the hosts in each second.
pub fn pass(world: &mut World, steps: u64) {
    for _ in 0..steps {
        world.pass(1);
        if world.has_members_file && world.step.is_multiple_of(SECOND) {
            take_round(world);
        }
    }
}

/// Starts the program on a machine.
pub fn start(world: &mut World, m: usize) {
    let machine = &mut world.machines[m];
    let follows_file = world.has_members_file && machine.copy_of.is_none();
    if machine.process.is_some() || machine.awaits_admission {
        return;
    }
    if follows_file && machine.disk.names().next().is_none() {
        machine.awaits_admission = true;
        return;
    }

    world.start(m);
    let machine = &mut world.machines[m];
    if std::mem::take(&mut machine.is_forced) && machine.process.is_none() {
        // The refusal says to start without the flag.
        return start(world, m);
    }
    avoid_unnoticed_start(world, m);
    if !follows_file {
        return;
    }

    let reports = reports_about(world, m);
    let machine = &world.machines[m];
    let verdict = match (world.node(m), &machine.exit) {
        (Some(node), _) => Some(node.verdict_before_start(&reports)),
        (None, Some(Exit::Unreadable)) => remains(world, m).verdict(&reports),
        (None, Some(Exit::RemovedInOwnData)) => return move_data_away(world, m),
        (None, _) => None,
    };
    if let Some(Verdict::SetAside(grounds)) = verdict {
        world.log(|| format!("m{m} sets its data aside: {}", grounds.reason));
        check_removed_by_own_cluster(world, m);
        move_data_away(world, m);
    }
}

/// No protocol could tell the only voter of an earlier cluster from that of the right one, unless another member
/// connects to it in time. And one that was forced is taken at its operator's word unless a majority does. So these two
/// have no clients, whose stale reads guarantees.md allows.
fn avoid_unnoticed_start(world: &mut World, m: usize) {
    let size = world.machines[m].bootstrap.members.len();
    let witness_count = world.intact().filter(|other| *other < size && world.node(*other).is_some()).count();

    let machine = &mut world.machines[m];
    machine.has_no_clients = matches!(machine.lineage, Lineage::Earlier(_)) && 2 * witness_count <= size;
}

fn other_hosts(world: &World, m: usize) -> impl Iterator<Item = usize> {
    (0..world.machines.len()).filter(move |other| *other != m && world.machines[*other].copy_of.is_none())
}

fn reports_about(world: &World, m: usize) -> Vec<HostReport> {
    let id = world.machines[m].listed_id;
    let report_of = |other: usize| {
        let mut report = HostReport::default();
        if let Some(node) = world.node(other) {
            report.introduction = Some(node.introduction(id));
            report.lists_as_removed = node.state().members.is_removed(id);
        }
        report
    };
    other_hosts(world, m).map(report_of).collect()
}

fn remains(world: &World, m: usize) -> Remains {
    let machine = &world.machines[m];
    Remains::new(machine.listed_id, machine.disk.read(ledger::FILE).map(Into::into))
}

fn check_removed_by_own_cluster(world: &World, m: usize) {
    let machine = &world.machines[m];
    let has_removed = |other: usize| {
        world.machines[other].lineage == machine.lineage
            && world.node(other).is_some_and(|node| {
                let is_former = node.former_members().iter().any(|member| member.id == machine.listed_id);
                is_former || node.state().members.is_removed(machine.listed_id)
            })
    };
    let has_nothing = machine.lineage == Lineage::Empty;
    require!(
        "wiped",
        "data-stays-for-stranger",
        has_nothing || other_hosts(world, m).any(has_removed),
        "m{m} gives up its data for a stranger"
    );
}

/// Leaves the machine without data, until a leader admits it.
pub fn move_data_away(world: &mut World, m: usize) {
    world.stop(m);
    let machine = &mut world.machines[m];
    machine.disk = SimDisk::new(world.rng.next(), DiskFaults::default());
    machine.lineage = Lineage::Empty;
    machine.exit = None;
    machine.is_switched_off = false;
    machine.has_no_clients = false;
    machine.awaits_admission = true;
}

fn take_round(world: &mut World) {
    let hosts: Vec<usize> =
        (0..world.machines.len()).filter(|m| world.machines[*m].copy_of.is_none()).collect();
    for &m in &hosts {
        let machine = &world.machines[m];
        if machine.exit.is_some() && !machine.is_switched_off && world.step.is_multiple_of(RESTART_STEPS) {
            start(world, m);
        }
    }

    let leads =
        |m: &usize| world.machines[*m].is_serving() && world.node(*m).is_some_and(|it| it.gauges().is_leader);
    for leader in hosts.into_iter().filter(leads).collect::<Vec<_>>() {
        change_members(world, leader, true);
    }
}

/// Requests the next change that makes members of the hosts without data. `removes_stopped`: so it does for those that
/// have stopped and ask for their removal.
pub fn change_members(world: &mut World, endpoint: usize, removes_stopped: bool) {
    let size =
        world.machines[endpoint].bootstrap.members.len().max(world.machines[0].bootstrap.members.len());
    let mut removal = None;
    let mut promotion = None;
    let mut addition = None;

    for m in other_hosts(world, endpoint).collect::<Vec<_>>() {
        let peer_urls = vec![format!("http://m{m}:2380")];
        let members = &world.node(endpoint).expect("it serves").state().members;
        let member: Option<Member> = members.iter().find(|member| member.peer_urls == peer_urls).cloned();
        let machine = &world.machines[m];

        match member {
            None if machine.awaits_admission => {
                // The id depends on this time. Two clusters do not add a host in the same second.
                let unix_s = world.step * world.machines.len() as u64 + endpoint as u64;
                addition = Some(Request::MemberAdd { peer_urls, is_learner: true, unix_s });
            }
            Some(member) if machine.awaits_admission && member.is_learner && !member.is_started() => {
                let Machine { lineage, has_no_clients, .. } = world.machines[endpoint];
                let machine = &mut world.machines[m];
                machine.join_as(member.id);
                machine.lineage = lineage;
                machine.has_no_clients = has_no_clients;
                machine.awaits_admission = false;
                world.start(m);
            }
            Some(member)
                if machine.awaits_admission || (removes_stopped && asks_for_removal(world, m, endpoint)) =>
            {
                removal = Some(Request::MemberRemove { id: member.id });
            }
            Some(member) if member.is_learner && m < size && machine.is_serving() => {
                promotion = Some(Request::MemberPromote { id: member.id });
            }
            _ => {}
        }
    }

    if let Some(request) = removal.or(promotion).or(addition) {
        world.log(|| format!("m{endpoint} receives {request:?}"));
        let input = world.clients.change(request);
        world.machines[endpoint].process.as_mut().expect("it serves").inputs.push(input);
    }
}

fn asks_for_removal(world: &World, m: usize, leader: usize) -> bool {
    let machine = &world.machines[m];
    match &machine.exit {
        _ if machine.is_switched_off => false,
        Some(Exit::Stopped(verdict)) => verdict.allows_replacement(),
        Some(Exit::Unreadable) => {
            let report = HostReport {
                introduction: world.node(leader).map(|node| node.introduction(machine.listed_id)),
                lists_as_removed: false,
            };
            !remains(world, m).is_stranger(&report)
        }
        _ => false,
    }
}
