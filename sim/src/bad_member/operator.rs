//! An operator adds and replaces members.

use holdfast_core::Request;
use holdfast_core::internal::members::Members;

use super::world::{RECOVERY_STEPS, SECOND, World};
use super::{fail, require};
use crate::disk::{DiskFaults, SimDisk};

/// Adds the machine `m` as a learner, and starts it with an empty disk.
pub fn add_learner(world: &mut World, m: usize) {
    let peer_urls = vec![format!("http://m{m}:2380")];
    let id_in =
        |members: &Members| members.iter().find(|member| member.peer_urls == peer_urls).map(|it| it.id);
    // The id depends on this time.
    let unix_s = u64::from(world.bad.contains(&m));
    let request = Request::MemberAdd { peer_urls: peer_urls.clone(), is_learner: true, unix_s };
    change(world, &request, |members| id_in(members).is_some());

    let member_id = id_in(members(world)).expect("it was added");
    let machine = &mut world.machines[m];
    machine.disk = SimDisk::new(world.rng.next(), DiskFaults::default());
    machine.join_as(member_id);

    world.start(m);
    require!(
        "no_progress",
        "learner-joins",
        world.pass_until(RECOVERY_STEPS, |world| world.machines[m].is_serving()),
        "m{m} does not join"
    );
}

pub fn promote(world: &mut World, m: usize) {
    let id = world.machines[m].listed_id;
    let is_voter = |members: &Members| members.voters().any(|voter| voter.id == id);
    change(world, &Request::MemberPromote { id }, is_voter);

    let has_applied = |world: &World| world.node(m).is_some_and(|node| is_voter(&node.state().members));
    require!(
        "no_progress",
        "learner-is-promoted",
        world.pass_until(RECOVERY_STEPS, has_applied),
        "m{m} stays a learner"
    );
}

pub fn remove(world: &mut World, m: usize) {
    let id = world.machines[m].listed_id;
    change(world, &Request::MemberRemove { id }, |members| members.is_removed(id));
}

/// Repeats `move-leader` once a second, until the machine `m` leads.
pub fn hand_over_to(world: &mut World, m: usize) {
    let leads = |world: &World, m: usize| world.node(m).is_some_and(|node| node.gauges().is_leader);
    let target = world.machines[m].listed_id;

    for _ in 0..RECOVERY_STEPS / SECOND {
        let leader = world.intact().find(|other| leads(world, *other));
        if let Some(leader) = leader {
            let input = world.clients.change(Request::MoveLeader { target });
            world.machines[leader].process.as_mut().expect("it leads").inputs.push(input);
        }
        if world.pass_until(SECOND, |world| leads(world, m)) {
            return;
        }
    }
    fail!("no_progress", "newcomer-leads", "m{m} does not become the leader");
}

/// The steps of `holdfastctl member replace`.
pub fn replace(world: &mut World, m: usize) {
    remove(world, m);
    add_learner(world, m);
    promote(world, m);
    world.bad.remove(&m);
}

/// Repeats a request once a second, until the members show its result.
fn change(world: &mut World, request: &Request, is_done: impl Fn(&Members) -> bool) {
    world.log(|| format!("the operator requests {request:?}"));
    for _ in 0..RECOVERY_STEPS / SECOND {
        let m = endpoint(world);
        let input = world.clients.change(request.clone());
        world.machines[m].process.as_mut().expect("it serves").inputs.push(input);

        if world.pass_until(SECOND, |world| is_done(members(world))) {
            return;
        }
    }
    fail!("no_progress", "operator-changes-members", "the cluster refuses {request:?}");
}

fn endpoint(world: &World) -> usize {
    world.intact().find(|m| world.machines[*m].is_serving()).expect("the intact members work")
}

fn members(world: &World) -> &Members {
    &world.node(endpoint(world)).expect("it serves").state().members
}
