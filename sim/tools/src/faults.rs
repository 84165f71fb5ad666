//! Puts faults into words. The `match` lists every action, so a new fault does not compile without its sentence.

pub mod periods;

use holdfast_core::Request;
use holdfast_incident::words::{self, printable};
use holdfast_scenarios::{
    Action, Damage, DamageKind, Down, FilterAction, FlushFault, LinkFault, MemberGroup, MemberNames,
    MessageFilter,
};
use holdfast_sim::describe::{self, cut};
use holdfast_sim::plan::{MS, SECOND};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::recorded_plan::PerformedAction;

/// A clause in the present tense. `None`: the action is no fault.
pub fn describe(action: &Action, output: &RunOutput) -> Option<String> {
    let names = &output.plan.names;
    let member = |one| describe::member(names, one);
    let group = |members| describe::group(names, members);
    let is = |members| is(names, members);

    Some(match action {
        Action::Cut { from, to, both: false } => {
            format!("the network loses all messages from {} to {}", group(from), group(to))
        }
        Action::Impair { from, to, both, fault } => impairment([group(from), group(to)], *both, *fault),
        Action::Cut { from, to, .. } => format!("the network cuts {} off from {}", group(from), group(to)),
        Action::CutLinks(links) => partition(names, output.history.ids.len(), links),
        Action::CutClients(members) => format!("clients cannot reach {}", group(members)),
        Action::CloseConnections(members) => format!("clients lose their connections to {}", group(members)),
        Action::LoseReplies(1) => "the response to the next write is lost".to_owned(),
        Action::LoseReplies(count) => format!("the responses to the next {count} writes are lost"),
        Action::Firewall { from, to } => format!("{} cannot open connections to {}", group(from), group(to)),
        Action::Clog { from, to, lasts_ns } => {
            format!("messages from {} to {} wait for {}", member(from), member(to), duration(*lasts_ns))
        }
        Action::Filter { action, filter } => filtering(names, *action, filter),

        Action::Crash { members, power, down } => crash(&is(members), *power, *down),
        Action::CrashAfter { member: m, trigger, .. } => {
            format!("{} is set to crash after an event of the kind `{}`", member(m), trigger.name())
        }
        Action::Pause { members, lasts_ns } => format!("{} paused for {}", is(members), duration(*lasts_ns)),
        Action::Suspend { members, lasts_ns } => {
            format!("time stands still on {} for {}", group(members), duration(*lasts_ns))
        }
        Action::Clock { member: m, rate } => {
            format!("the clock of {} runs at {} times the true speed", member(m), *rate as f32)
        }
        Action::WallClock { member: m, ahead_s } => {
            format!("the wall clock of {} is {}", member(m), offset(*ahead_s))
        }
        Action::ChangeRelease { member: m, state_version } => {
            format!("{} restarts with state version {state_version}", member(m))
        }

        Action::DisturbFlush { member: m, fault: FlushFault::Stall(lasts_ns), .. } => {
            format!("the next flush of {} takes {}", member(m), duration(*lasts_ns))
        }
        Action::DisturbFlush { member: m, .. } => format!("the next flush of {} fails", member(m)),
        Action::SlowDisk { members, sync_ns } => {
            format!("each flush of {} takes {}", group(members), duration(*sync_ns))
        }
        Action::FillDisk(members) => format!("{} out of disk space", is(members)),
        Action::Damage { member: m, file, damage, .. } => {
            format!("{} in {} of {}", damaging(kind_of(*damage)), printable(file), member(m))
        }
        Action::DamagePart { member: m, part, kind } => {
            format!("{} in the {} of {}", damaging(*kind), part.name().replace('_', " "), member(m))
        }
        Action::Mishandle { member: m, accident } => {
            format!("an operator mishandles the files of {} (`{}`)", member(m), accident.name())
        }
        Action::Wipe { member: m, .. } => format!("{} loses its disk", member(m)),
        Action::Restore(source) => format!("all members are restored from a backup of {}", member(source)),
        Action::ForceNewCluster(m) | Action::Force(m) => {
            format!("{} is started with --force-new-cluster", member(m))
        }
        Action::RestoreApart { members, keeps_members, .. } => {
            let how = if *keeps_members { "with the old list of members" } else { "as a new cluster" };
            format!("{} restored from a backup, {how}", is(members))
        }

        Action::Heal(_) | Action::Start(_) | Action::Release { .. } => return None,
        Action::Holder(_) | Action::Unlock(_) => return None,
        Action::Wait | Action::Advance(_) | Action::Member(_) => return None,
        Action::Call { .. } | Action::CompactAll(_) | Action::Open { .. } | Action::Stream { .. } => {
            return None;
        }
    })
}

/// The same for a request with which an operator changes the cluster.
pub fn describe_intervention(action: &Action, output: &RunOutput) -> Option<String> {
    // Random clients revoke and compact all the time.
    let is_random = output.plan.recording.is_some();
    let call = match action {
        Action::Call { call, .. } => call,
        Action::CompactAll(_) => return Some("the history is compacted".to_owned()),
        _ => return None,
    };

    let subject =
        call.subject.as_ref().map_or("a member".to_owned(), |one| describe::member(&output.plan.names, one));
    Some(match &call.request {
        Request::MemberAdd { is_learner: false, .. } => "a voter is added".to_owned(),
        Request::MemberRemove { .. } => format!("{subject} is removed"),
        Request::MemberPromote { .. } => format!("{subject} is promoted"),
        Request::MoveLeader { .. } => format!("the leadership is moved to {subject}"),
        Request::HandOver => "the leader hands over".to_owned(),
        Request::Compact(compact) if !is_random => {
            format!("the history is compacted at revision {}", compact.revision)
        }
        Request::LeaseRevoke { id } if !is_random => format!("lease {:x} is revoked", id.0),
        _ => return None,
    })
}

/// Whether `heal` with this name ends a fault: it is the name of its step, or that of the holder whose link it strikes.
pub fn is_healed_by(fault: &PerformedAction, name: &str) -> bool {
    fault.name.as_deref() == Some(name) || fault.action.holder_link().is_some_and(|link| link.holder == name)
}

/// Replaces the ids of members by their names.
pub fn with_names(output: &RunOutput, mut text: String) -> String {
    if text.contains("member ") || text.contains(" (") {
        for (m, id) in output.history.ids.iter().enumerate() {
            text = text
                .replace(&format!("member {id:x}"), &output.plan.names.of(m))
                .replace(&format!(" ({id:x})"), "");
        }
    }
    text
}

/// A time of the run, on the clock of its scenario.
pub fn time(output: &RunOutput, at_ns: u64) -> String {
    format!("{:.1} s", at_ns.saturating_sub(output.plan.duration.lead_in_ns) as f64 / 1e9)
}

pub fn duration(ns: u64) -> String {
    words::duration((ns / MS).cast_signed())
}

/// The members as the subject of "to be".
fn is(names: &MemberNames, members: &MemberGroup) -> String {
    let is_one = matches!(members, MemberGroup::Of(members) if members.len() == 1);
    format!("{} {}", describe::group(names, members), if is_one { "is" } else { "are" })
}

fn partition(names: &MemberNames, member_count: usize, links: &[(usize, usize)]) -> String {
    let is_isolated = |m: &usize| {
        links.len() == 2 * (member_count - 1) && links.iter().all(|(from, to)| from == m || to == m)
    };
    if let Some(m) = (0..member_count).find(is_isolated) {
        return format!("{m} is cut off from the other members", m = names.of(m));
    }
    if links.iter().all(|(from, to)| links.contains(&(*to, *from))) {
        return format!("the network is cut ({})", cut(names, member_count, links, &[]));
    }
    let links: Vec<String> = links
        .iter()
        .map(|&(from, to)| format!("from {from} to {to}", from = names.of(from), to = names.of(to)))
        .collect();
    format!("the network loses all messages {}", links.join(" and "))
}

fn impairment([from, to]: [String; 2], both: bool, fault: LinkFault) -> String {
    let link = if both { format!("between {from} and {to}") } else { format!("from {from} to {to}") };
    match fault {
        LinkFault::Loss(share) => format!("{}% of the messages {link} are lost", (share * 100.0) as f32),
        LinkFault::Delay(adds_ns) => format!("each message {link} takes {} longer", duration(adds_ns)),
    }
}

/// `subject_is`: the beginning of the clause, with its verb.
fn crash(subject_is: &str, power: bool, down: Down) -> String {
    let how = if power { "switched off" } else { "killed" };
    match down {
        Down::For(0) if !power => format!("{subject_is} restarted"),
        Down::For(ns) => format!("{subject_is} {how}, and down for {}", duration(ns)),
        Down::Random | Down::UntilStarted => format!("{subject_is} {how}"),
    }
}

pub fn offset(ahead_s: i64) -> String {
    let distance = duration(ahead_s.unsigned_abs() * SECOND);
    match ahead_s {
        ..0 => format!("{distance} behind"),
        0 => "right".to_owned(),
        1.. => format!("{distance} ahead"),
    }
}

fn kind_of(damage: Damage) -> DamageKind {
    match damage {
        Damage::Bit(_) => DamageKind::Bit,
        Damage::LostWrite => DamageKind::LostWrite,
        Damage::MisplacedWrite { .. } => DamageKind::MisplacedWrite,
    }
}

fn damaging(kind: DamageKind) -> &'static str {
    match kind {
        DamageKind::Bit => "a bit flips",
        DamageKind::LostWrite => "a write is lost",
        DamageKind::MisplacedWrite => "a write is misplaced",
    }
}

fn filtering(names: &MemberNames, action: FilterAction, filter: &MessageFilter) -> String {
    let verb = match action {
        FilterAction::Hold => "held",
        FilterAction::Copy => "copied",
        FilterAction::Drop => "dropped",
    };
    let limit =
        if filter.count == u64::MAX { String::new() } else { format!(" (the next {})", filter.count) };
    format!("{} are {verb}{limit}", filtered_messages(names, filter))
}

pub fn filtered_messages(names: &MemberNames, filter: &MessageFilter) -> String {
    let MessageFilter { kind, from, to, .. } = filter;
    let side = |preposition: &str, group: &Option<MemberGroup>| match group {
        Some(MemberGroup::Of(members)) => {
            let members: Vec<String> = members.iter().map(|one| describe::member(names, one)).collect();
            format!(" {preposition} {}", members.join(" "))
        }
        _ => String::new(),
    };
    format!("{} messages{}{}", kind.unwrap_or("all"), side("from", from), side("to", to))
}
