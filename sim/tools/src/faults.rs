//! Puts faults into words. The `match` lists every action, so a new fault does not compile without its sentence.

use holdfast_incident::words::{self, printable};
use holdfast_scenarios::{
    Action, Damage, DamageKind, Down, FilterAction, FlushFault, MemberGroup, MessageFilter,
};
use holdfast_sim::describe::{cut, group, member};
use holdfast_sim::plan::{MS, SECOND};

/// A clause in the present tense. `None`: the action is no fault.
pub fn describe(action: &Action, member_count: usize) -> Option<String> {
    Some(match action {
        Action::Cut { from, to, .. } => format!("the network cuts {} off from {}", group(from), group(to)),
        Action::CutLinks(links) => partition(member_count, links),
        Action::CutClients(members) => format!("clients cannot reach {}", group(members)),
        Action::CloseConnections(members) => format!("clients lose their connections to {}", group(members)),
        Action::LoseReplies(1) => "the response to the next write is lost".to_owned(),
        Action::LoseReplies(count) => format!("the responses to the next {count} writes are lost"),
        Action::Firewall { from, to } => format!("{} cannot open connections to {}", group(from), group(to)),
        Action::Clog { from, to, lasts_ns } => {
            format!("messages from {} to {} wait for {}", member(from), member(to), duration(*lasts_ns))
        }
        Action::Filter { action, filter } => filtering(*action, filter),

        Action::Crash { members, power, down } => crash(members, *power, *down),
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
        Action::ForceNewCluster(survivor) => format!("{} starts with --force-new-cluster", member(survivor)),

        Action::Heal(_) | Action::Start(_) | Action::Release { .. } => return None,
        Action::Wait | Action::Advance(_) | Action::Member(_) => return None,
        Action::Call { .. } | Action::CompactAll(_) | Action::Open { .. } | Action::Stream { .. } => {
            return None;
        }
    })
}

pub fn duration(ns: u64) -> String {
    words::duration((ns / MS).cast_signed())
}

/// The members as the subject of "to be".
fn is(members: &MemberGroup) -> String {
    let is_one = matches!(members, MemberGroup::Of(members) if members.len() == 1);
    format!("{} {}", group(members), if is_one { "is" } else { "are" })
}

fn partition(member_count: usize, links: &[(usize, usize)]) -> String {
    if links.iter().all(|(from, to)| links.contains(&(*to, *from))) {
        return format!("the network is cut ({})", cut(member_count, links, &[]));
    }
    let links: Vec<String> = links.iter().map(|(from, to)| format!("from m{from} to m{to}")).collect();
    format!("the network loses all messages {}", links.join(" and "))
}

fn crash(members: &MemberGroup, power: bool, down: Down) -> String {
    let how = if power { "switched off" } else { "killed" };
    match down {
        Down::For(ns) => format!("{} {how}, and down for {}", is(members), duration(ns)),
        Down::Random | Down::UntilStarted => format!("{} {how}", is(members)),
    }
}

fn offset(ahead_s: i64) -> String {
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

fn filtering(action: FilterAction, filter: &MessageFilter) -> String {
    let verb = match action {
        FilterAction::Hold => "held",
        FilterAction::Copy => "copied",
        FilterAction::Drop => "dropped",
    };
    let limit =
        if filter.count == u64::MAX { String::new() } else { format!(" (the next {})", filter.count) };
    format!("{} are {verb}{limit}", filtered_messages(filter))
}

pub fn filtered_messages(filter: &MessageFilter) -> String {
    let MessageFilter { kind, from, to, .. } = filter;
    let side = |preposition: &str, group: &Option<MemberGroup>| match group {
        Some(MemberGroup::Of(members)) => {
            let members: Vec<String> = members.iter().map(member).collect();
            format!(" {preposition} {}", members.join(" "))
        }
        _ => String::new(),
    };
    format!("{} messages{}{}", kind.unwrap_or("all"), side("from", from), side("to", to))
}
