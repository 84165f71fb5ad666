//! An operator adds and replaces members.

use holdfast_core::Request;
use holdfast_core::internal::members::{Members, derive_added_member_id};

use super::site::{RECOVERY_NS, Site};
use crate::plan::SECOND;
use crate::small::{Outcome, require};
use crate::world::boot::peer_url;

/// Adds the machine `m` as a learner, and starts it with an empty disk.
pub fn add_learner(site: &mut Site<'_>, m: usize) -> Outcome {
    let peer_urls = vec![peer_url(m)];
    // The id depends on this time.
    let unix_s = u64::from(site.is_bad(m));
    let id = derive_added_member_id(&peer_urls, unix_s);
    site.prepare_newcomer(m, id);

    let request = Request::MemberAdd { peer_urls, is_learner: true, unix_s };
    change(site, &request, |members| members.get(id).is_some())?;

    site.empty_disk(m);
    site.start(m)?;
    require!(
        "no_progress",
        "learner-joins",
        site.pass_until(RECOVERY_NS, |site| site.is_serving(m))?,
        "m{m} does not join"
    );
    Ok(())
}

pub fn promote(site: &mut Site<'_>, m: usize) -> Outcome {
    let id = site.cluster.id(m);
    let is_voter = |members: &Members| members.voters().any(|voter| voter.id == id);
    change(site, &Request::MemberPromote { id }, is_voter)?;

    let has_applied = |site: &Site<'_>| site.node(m).is_some_and(|node| is_voter(&node.state().members));
    require!(
        "no_progress",
        "learner-is-promoted",
        site.pass_until(RECOVERY_NS, has_applied)?,
        "m{m} stays a learner"
    );
    Ok(())
}

pub fn remove(site: &mut Site<'_>, m: usize) -> Outcome {
    let id = site.cluster.id(m);
    change(site, &Request::MemberRemove { id }, |members| members.is_removed(id))
}

/// Removes a running member for good, and leaves the others time to allow the next change.
pub fn shrink_by(site: &mut Site<'_>, m: usize) -> Outcome {
    site.cluster.mark_bad(m);
    remove(site, m)?;
    site.pass(5 * SECOND)
}

/// Repeats `move-leader` once a second, until the machine `m` leads.
pub fn hand_over_to(site: &mut Site<'_>, m: usize) -> Outcome {
    let target = site.cluster.id(m);
    let end_ns = site.cluster.now_ns() + RECOVERY_NS;

    while !site.leads(m) {
        require!(
            "no_progress",
            "newcomer-leads",
            site.cluster.now_ns() < end_ns,
            "m{m} does not become the leader"
        );
        let leader = site.machines().find(|other| site.leads(*other));
        if let Some(leader) = leader {
            site.request(leader, Request::MoveLeader { target });
        }
        site.pass_until(SECOND, |site| site.leads(m))?;
    }
    Ok(())
}

/// The steps of `holdfastctl member replace`.
pub fn replace(site: &mut Site<'_>, m: usize) -> Outcome {
    remove(site, m)?;
    add_learner(site, m)?;
    promote(site, m)?;
    site.cluster.mark_intact(m);
    Ok(())
}

/// Repeats a request once a second, until the members show its result.
fn change(site: &mut Site<'_>, request: &Request, is_done: impl Fn(&Members) -> bool) -> Outcome {
    let end_ns = site.cluster.now_ns() + RECOVERY_NS;
    loop {
        site.request(endpoint(site), request.clone());
        if site.pass_until(SECOND, |site| is_done(members(site)))? {
            return Ok(());
        }

        let has_time = site.cluster.now_ns() < end_ns;
        require!("no_progress", "operator-changes-members", has_time, "the cluster refuses {request:?}");
    }
}

fn endpoint(site: &Site<'_>) -> usize {
    site.intact().find(|m| site.is_serving(*m)).expect("the intact members work")
}

fn members<'a>(site: &'a Site<'_>) -> &'a Members {
    &site.node(endpoint(site)).expect("it serves").state().members
}
