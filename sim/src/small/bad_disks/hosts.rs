//! What hosts do without an operator. With `--members-file`, a host sets its data aside if its verdict says so, leaders
//! admit the hosts that have none, and a supervisor starts again what has ended.

use holdfast_core::Request;
use holdfast_core::internal::members::Member;
use holdfast_core::internal::{HostReport, Remains};
use holdfast_core::verdict::Verdict;

use super::site::{Host, STEP_NS, Site};
use super::volume::Lineage;
use crate::plan::SECOND;
use crate::small::member::Exit;
use crate::small::{Outcome, require};
use crate::world::boot::peer_url;

/// The pause of a supervisor before it starts a process again.
const RESTART_NS: u64 = 4 * SECOND;

/// Lets time pass, with a round of the hosts in each second.
pub fn pass(site: &mut Site<'_>, ns: u64) -> Outcome {
    for _ in 0..ns / STEP_NS {
        site.pass(STEP_NS)?;
        if site.has_members_file && is_due(site, SECOND) {
            take_round(site)?;
        }
    }
    Ok(())
}

fn is_due(site: &Site<'_>, interval_ns: u64) -> bool {
    site.step_count.is_multiple_of(interval_ns / STEP_NS)
}

/// Starts the program on a machine.
pub fn start(site: &mut Site<'_>, m: usize) -> Outcome {
    let follows_file = site.has_members_file && site.hosts[m].copy_of.is_none();
    if site.node(m).is_some() || site.hosts[m].awaits_admission {
        return Ok(());
    }
    if follows_file && site.cluster.machine(m).disk.names().next().is_none() {
        site.hosts[m].awaits_admission = true;
        return Ok(());
    }

    site.start(m)?;
    if std::mem::take(&mut site.cluster.machine_mut(m).flags.is_forced) && site.node(m).is_none() {
        // The refusal says to start without the flag.
        return start(site, m);
    }
    avoid_unnoticed_start(site, m);
    if !follows_file {
        return Ok(());
    }

    let reports = reports_about(site, m);
    let verdict = match (site.node(m), &site.cluster.members[m].exit) {
        (Some(node), _) => Some(node.verdict_before_start(&reports)),
        (None, Some(Exit::Unreadable)) => remains(site, m).verdict(&reports),
        (None, Some(Exit::RemovedInOwnData)) => {
            move_data_away(site, m);
            None
        }
        (None, _) => None,
    };
    if let Some(Verdict::SetAside(grounds)) = verdict {
        site.log(|| format!("m{m} sets its data aside: {}", grounds.reason));
        check_removed_by_own_cluster(site, m)?;
        move_data_away(site, m);
    }
    Ok(())
}

/// No protocol could tell the only voter of an earlier cluster from that of the right one, unless another member
/// connects to it in time. And one that was forced is taken at its operator's word unless a majority does. So these two
/// have no clients, whose stale reads guarantees.md allows.
fn avoid_unnoticed_start(site: &mut Site<'_>, m: usize) {
    let size = site.size;
    let witness_count = site.intact().filter(|other| *other < size && site.node(*other).is_some()).count();

    let host = &mut site.hosts[m];
    host.has_no_clients = matches!(host.lineage, Lineage::Earlier(_)) && 2 * witness_count <= size;
}

fn other_hosts(site: &Site<'_>, m: usize) -> impl Iterator<Item = usize> {
    site.machines().filter(move |other| *other != m && site.hosts[*other].copy_of.is_none())
}

fn reports_about(site: &Site<'_>, m: usize) -> Vec<HostReport> {
    let id = site.cluster.id(m);
    let report_of = |other: usize| {
        let mut report = HostReport::default();
        if let Some(node) = site.node(other) {
            report.introduction = Some(node.introduction(id));
            report.lists_as_removed = node.state().members.is_removed(id);
        }
        report
    };
    other_hosts(site, m).map(report_of).collect()
}

fn remains(site: &Site<'_>, m: usize) -> Remains {
    Remains::new(site.cluster.id(m), site.cluster.machine(m).directory.ledger.clone())
}

fn check_removed_by_own_cluster(site: &Site<'_>, m: usize) -> Outcome {
    let id = site.cluster.id(m);
    let lineage = site.hosts[m].lineage;
    let has_removed = |other: usize| {
        site.hosts[other].lineage == lineage
            && site.node(other).is_some_and(|node| {
                let is_former = node.former_members().iter().any(|member| member.id == id);
                is_former || node.state().members.is_removed(id)
            })
    };
    let has_nothing = lineage == Lineage::Empty;
    require!(
        "wiped",
        "data-stays-for-stranger",
        has_nothing || other_hosts(site, m).any(has_removed),
        "m{m} gives up its data for a stranger"
    );
    Ok(())
}

/// Leaves the machine without data, until a leader admits it.
pub fn move_data_away(site: &mut Site<'_>, m: usize) {
    site.cluster.stop(m);
    site.empty_disk(m);
    site.cluster.members[m].exit = None;
    site.hosts[m] = Host { lineage: Lineage::Empty, awaits_admission: true, ..Host::default() };
}

fn take_round(site: &mut Site<'_>) -> Outcome {
    let hosts = site.originals();
    for &m in &hosts {
        if site.cluster.members[m].exit.is_some()
            && !site.hosts[m].is_switched_off
            && is_due(site, RESTART_NS)
        {
            start(site, m)?;
        }
    }

    let leads = |m: &usize| site.is_serving(*m) && site.leads(*m);
    for leader in hosts.into_iter().filter(leads).collect::<Vec<_>>() {
        change_members(site, leader, true)?;
    }
    Ok(())
}

/// Requests the next change that makes members of the hosts without data. `removes_stopped`: so it does for those that
/// have stopped and ask for their removal.
pub fn change_members(site: &mut Site<'_>, endpoint: usize, removes_stopped: bool) -> Outcome {
    let mut removal = None;
    let mut promotion = None;
    let mut addition = None;

    for m in other_hosts(site, endpoint).collect::<Vec<_>>() {
        let peer_urls = vec![peer_url(m)];
        let members = &site.node(endpoint).expect("it serves").state().members;
        let member: Option<Member> = members.iter().find(|member| member.peer_urls == peer_urls).cloned();
        let host = site.hosts[m];

        match member {
            None if host.awaits_admission => {
                // The id depends on this time. Two clusters do not add a host in the same second.
                let unix_s = site.step_count * site.hosts.len() as u64 + endpoint as u64;
                addition = Some(Request::MemberAdd { peer_urls, is_learner: true, unix_s });
            }
            Some(member) if host.awaits_admission && member.is_learner && !member.is_started() => {
                let Host { lineage, has_no_clients, .. } = site.hosts[endpoint];
                site.hosts[m] = Host { lineage, has_no_clients, ..Host::default() };
                site.prepare_newcomer(m, member.id);
                site.start(m)?;
            }
            Some(member)
                if host.awaits_admission || (removes_stopped && asks_for_removal(site, m, endpoint)) =>
            {
                removal = Some(Request::MemberRemove { id: member.id });
            }
            Some(member) if member.is_learner && m < site.size && site.is_serving(m) => {
                promotion = Some(Request::MemberPromote { id: member.id });
            }
            _ => {}
        }
    }

    if let Some(request) = removal.or(promotion).or(addition) {
        site.request(endpoint, request);
    }
    Ok(())
}

fn asks_for_removal(site: &Site<'_>, m: usize, leader: usize) -> bool {
    match &site.cluster.members[m].exit {
        _ if site.hosts[m].is_switched_off => false,
        Some(Exit::Stopped(verdict)) => verdict.allows_replacement(),
        Some(Exit::Unreadable) => {
            let report = HostReport {
                introduction: site.node(leader).map(|node| node.introduction(site.cluster.id(m))),
                lists_as_removed: false,
            };
            !remains(site, m).is_stranger(&report)
        }
        _ => false,
    }
}
