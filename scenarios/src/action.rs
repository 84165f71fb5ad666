//! What a step does to a cluster, apart from requests: faults, partitions, and operations on watch streams.
//!
//! A new fault is a variant of `Action`, with a line in `KINDS` and one in `fields`. The programs that perform steps
//! match on `Action`.

use std::mem::discriminant;

use holdfast_core::boundary::StreamOp;
use holdfast_core::internal::state::STATE_VERSION;

use crate::fields::{Fields, Kind, Kinds, Visit};
use crate::filter::{FilterAction, MESSAGE_KINDS, MessageFilter};
use crate::format::{
    COUNT, FLAG, Format, Group, Links, Member, Name, Number, OneOf, Plain, TEXT, TIME, Within, Worded, quoted,
};
use crate::holder::{CLOCK_RATE_MAX, HolderStep};
use crate::link_fault::{LinkFault, side_fields};
use crate::members::{MemberGroup, MemberRef, member_number};
use crate::named_enum;
use crate::occurrence::Occurrence;
use crate::request::watch_fields;
use crate::rng::Rng;
use crate::script::Known;
use crate::step::{StepRequest, StepUser};
use crate::table::{Item, Read};

const SECOND: u64 = 1_000_000_000;

/// What a step does. An action with an `occurrence` is prepared before the time of that occurrence.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Nothing, except for waiting until the step is due.
    Wait,
    /// Gives a member a name.
    Member(MemberRef),
    /// Blocks messages between two groups. `both`: in both directions.
    Cut { from: MemberGroup, to: MemberGroup, both: bool },
    /// Blocks messages on these links, as sender and receiver.
    CutLinks(Vec<(usize, usize)>),
    /// From now on, the links between two groups lose or delay messages. `both`: in both directions.
    Impair { from: MemberGroup, to: MemberGroup, both: bool, fault: LinkFault },
    /// Cuts members off from their clients.
    CutClients(MemberGroup),
    /// Closes the connections of clients to these members. The clients can connect again at once.
    CloseConnections(MemberGroup),
    /// From now on, this number of writes take effect, but their clients receive no response.
    LoseReplies(u64),
    /// From now on, the members `from` cannot open connections to the members `to`. Open ones stay open.
    Firewall { from: MemberGroup, to: MemberGroup },
    /// Ends the named partition or message filter, or all of them.
    Heal(Option<String>),
    /// Ends processes.
    Crash { members: MemberGroup, power: bool, down: Down },
    /// Ends a process after an event of a kind: the first one at or after `occurrence`, once `skip` others have passed.
    CrashAfter { member: MemberRef, trigger: CrashTrigger, occurrence: Occurrence, skip: u64, power: bool },
    /// Starts machines that an earlier step stopped, that are switched off, or whose member has just been added.
    Start(MemberGroup),
    /// Stops processes. They continue after this time.
    Pause { members: MemberGroup, lasts_ns: u64 },
    /// Stops a machine and its clock. It continues as if no time had passed.
    Suspend { members: MemberGroup, lasts_ns: u64 },
    /// Makes the first flush at or after `occurrence` fail or stall.
    DisturbFlush { member: MemberRef, occurrence: Occurrence, fault: FlushFault },
    /// From now on, each flush takes this time.
    SlowDisk { members: MemberGroup, sync_ns: u64 },
    /// Leaves disks no free space, until `Heal(None)`.
    FillDisk(MemberGroup),
    /// Damages a file at an offset.
    Damage { member: MemberRef, file: String, offset: u64, damage: Damage },
    /// Damages a part of a directory, at an offset that depends on the seed.
    DamagePart { member: MemberRef, part: Part, kind: DamageKind },
    /// An operator mishandles the files of a member that is down.
    Mishandle { member: MemberRef, accident: Accident },
    /// A member loses its disk. It restarts under its old id after `returns_ns`, or never.
    Wipe { member: MemberRef, returns_ns: Option<u64> },
    /// Stops all members, and restores them from a backup of this one.
    Restore(MemberRef),
    /// Destroys all other members, and restarts this one with `--force-new-cluster`.
    ForceNewCluster(MemberRef),
    /// Restarts this member with `--force-new-cluster`, and leaves the others as they are.
    Force(MemberRef),
    /// Restores only these members, from the named backup or else from one of the first of them. `keeps_members`: with
    /// the list of all members, instead of as a cluster of their own.
    RestoreApart { members: MemberGroup, backup: Option<String>, keeps_members: bool },
    /// Starts a holder.
    Holder(HolderStep),
    /// The holder with this name gives up its lock, and ends.
    Unlock(String),
    /// Restarts a member with the program of another release, whose newest version of the state is `state_version`.
    ChangeRelease { member: MemberRef, state_version: u32 },
    /// Delays all messages from one member to another.
    Clog { from: MemberRef, to: MemberRef, lasts_ns: u64 },
    /// From now on, holds, copies or drops the messages that match the filter.
    Filter { action: FilterAction, filter: MessageFilter },
    /// Delivers the first `count` messages that the named filter held or copied, `times` times.
    Release { name: String, count: u64, times: u64 },
    /// From now on, the member's clock runs at this rate.
    Clock { member: MemberRef, rate: f64 },
    /// From now on, the wall clock of the member's machine is this many seconds ahead of the true time.
    WallClock { member: MemberRef, ahead_s: i64 },
    /// Lets this time pass. A lab turns its clocks instead of waiting.
    Advance(u64),
    /// Removes all revisions before the current one.
    CompactAll(MemberRef),
    /// Sends a request from a separate client.
    Call { to: MemberRef, call: StepRequest },
    /// Opens a watch stream, which replaces an earlier one of the same name. A client that does not read grants no
    /// credit before the recovery phase.
    Open { to: MemberRef, by: StepUser, op: StreamOp, reads: bool },
    /// Sends an operation on the named stream.
    Stream { name: String, op: StreamOp },
}

/// Values to be filled.
const ONE: MemberRef = MemberRef::Leader;
const MANY: MemberGroup = MemberGroup::All;
const NEXT: Occurrence = Occurrence { at_ns: 0, nth: 0 };

impl Kind for Action {
    const KINDS: Kinds<Action> = &[
        ("member", || Action::Member(ONE)),
        ("cut links", || Action::CutLinks(Vec::new())),
        ("cut clients_of", || Action::CutClients(MANY)),
        ("close_connections", || Action::CloseConnections(MANY)),
        ("lose_replies", || Action::LoseReplies(1)),
        ("cut from", || Action::Cut { from: MANY, to: MANY, both: false }),
        ("cut", || Action::Cut { from: MANY, to: MANY, both: true }),
        ("loss from", || impair(false, LinkFault::Loss(0.0))),
        ("loss", || impair(true, LinkFault::Loss(0.0))),
        ("delay from", || impair(false, LinkFault::Delay(0))),
        ("delay", || impair(true, LinkFault::Delay(0))),
        ("firewall", || Action::Firewall { from: MANY, to: MANY }),
        ("heal", || Action::Heal(None)),
        ("crash after_event", || {
            let trigger = CrashTrigger::Effect;
            Action::CrashAfter { member: ONE, trigger, occurrence: NEXT, skip: 0, power: true }
        }),
        ("crash", || Action::Crash { members: MANY, power: true, down: Down::Random }),
        ("start", || Action::Start(MANY)),
        ("pause", || Action::Pause { members: MANY, lasts_ns: 0 }),
        ("suspend", || Action::Suspend { members: MANY, lasts_ns: 0 }),
        ("stall_sync", || flush_fault(FlushFault::Stall(0))),
        ("fail_sync", || flush_fault(FlushFault::Fail)),
        ("slow_disk", || Action::SlowDisk { members: MANY, sync_ns: 0 }),
        ("fill_disk", || Action::FillDisk(MANY)),
        ("flip part", || Action::DamagePart { member: ONE, part: Part::Log, kind: DamageKind::Bit }),
        ("flip", || damage(Damage::Bit(0))),
        ("lose_write part", || Action::DamagePart {
            member: ONE,
            part: Part::Log,
            kind: DamageKind::LostWrite,
        }),
        ("lose_write", || damage(Damage::LostWrite)),
        ("misplace_write part", || Action::DamagePart {
            member: ONE,
            part: Part::Log,
            kind: DamageKind::MisplacedWrite,
        }),
        ("misplace_write", || damage(Damage::MisplacedWrite { to: 0 })),
        ("mishandle", || Action::Mishandle { member: ONE, accident: Accident::NoLog }),
        ("wipe", || Action::Wipe { member: ONE, returns_ns: None }),
        ("restore", || Action::Restore(ONE)),
        ("force_new_cluster", || Action::ForceNewCluster(ONE)),
        ("force", || Action::Force(ONE)),
        ("restore_apart", || Action::RestoreApart { members: MANY, backup: None, keeps_members: false }),
        ("holder", || Action::Holder(HolderStep::default())),
        ("unlock", || Action::Unlock(String::new())),
        ("change_release", || Action::ChangeRelease { member: ONE, state_version: STATE_VERSION }),
        ("clog", || Action::Clog { from: ONE, to: ONE, lasts_ns: 0 }),
        ("hold", || filter(FilterAction::Hold)),
        ("copy", || filter(FilterAction::Copy)),
        ("drop", || filter(FilterAction::Drop)),
        ("release", || Action::Release { name: String::new(), count: u64::MAX, times: 1 }),
        ("clock", || Action::Clock { member: ONE, rate: 1.0 }),
        ("wall_clock", || Action::WallClock { member: ONE, ahead_s: 0 }),
        ("advance", || Action::Advance(0)),
        ("compact_all", || Action::CompactAll(ONE)),
        ("open", || Action::Open { to: ONE, by: StepUser::Root, op: StreamOp::Progress, reads: true }),
        ("watch", || {
            let op = StreamOp::Create(Default::default());
            Action::Open { to: ONE, by: StepUser::Root, op, reads: true }
        }),
        ("stream", || Action::Stream { name: String::new(), op: StreamOp::Progress }),
    ];

    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            Action::Wait | Action::Call { .. } => Ok(()),
            Action::Member(member)
            | Action::CompactAll(member)
            | Action::Restore(member)
            | Action::Force(member)
            | Action::ForceNewCluster(member) => f.only(Member, member),
            Action::Holder(holder) => holder.fields(f),
            Action::Unlock(name) => f.only(Name, name),
            Action::Cut { .. }
            | Action::Impair { .. }
            | Action::CutLinks(_)
            | Action::CutClients(_)
            | Action::CloseConnections(_)
            | Action::LoseReplies(_)
            | Action::Firewall { .. }
            | Action::Heal(_)
            | Action::Clog { .. }
            | Action::Filter { .. }
            | Action::Release { .. } => self.link_fields(f),
            Action::DisturbFlush { .. }
            | Action::SlowDisk { .. }
            | Action::FillDisk(_)
            | Action::Damage { .. }
            | Action::DamagePart { .. }
            | Action::Mishandle { .. }
            | Action::RestoreApart { .. }
            | Action::Wipe { .. } => self.disk_fields(f),
            Action::Crash { members, power, down } => {
                f.need("member", Group, members)?;
                f.set("power", FLAG, power)?;
                f.field("down", DOWN, down)
            }
            Action::CrashAfter { member, trigger, occurrence, skip, power } => {
                f.need("member", Member, member)?;
                f.set("power", FLAG, power)?;
                f.need("after_event", OneOf(CrashTrigger::NAMES), trigger)?;
                f.set("at", TIME, &mut occurrence.at_ns)?;
                f.set("nth", COUNT, &mut occurrence.nth)?;
                f.field("skip", COUNT, skip)
            }
            Action::Start(members) => f.only(Group, members),
            Action::Advance(ns) => f.only(TIME, ns),
            Action::Pause { members, lasts_ns } | Action::Suspend { members, lasts_ns } => {
                f.need("member", Group, members)?;
                f.need("lasts", TIME, lasts_ns)
            }
            Action::ChangeRelease { member, state_version } => {
                f.need("member", Member, member)?;
                f.need("state_version", STATE_VERSIONS, state_version)
            }
            Action::Clock { member, rate } => {
                f.need("member", Member, member)?;
                f.need("rate", Within(0.01..CLOCK_RATE_MAX), rate)
            }
            Action::WallClock { member, ahead_s } => wall_clock_fields(member, ahead_s, f),
            Action::Open { to, by, op, reads } => {
                f.need("to", Member, to)?;
                f.field("by", Worded, by)?;
                f.set("reads", FLAG, reads)?;
                match op {
                    // This is the key `watch`, which has no other operation.
                    StreamOp::Create(create) if f.is_reader() => watch_fields(create, f),
                    _ => f.tagged("op", op),
                }
            }
            Action::Stream { name, op } => {
                f.need("of", Name, name)?;
                f.tagged("op", op)
            }
        }
    }

    fn is_like(&self, other: &Action) -> bool {
        match (self, other) {
            (Action::Cut { both: one, .. }, Action::Cut { both: other, .. }) => one == other,
            (Action::Impair { fault: one, .. }, Action::Impair { fault: other, .. }) => {
                discriminant(one) == discriminant(other)
            }
            (Action::DisturbFlush { fault: one, .. }, Action::DisturbFlush { fault: other, .. }) => {
                discriminant(one) == discriminant(other)
            }
            (Action::Damage { damage: one, .. }, Action::Damage { damage: other, .. }) => {
                discriminant(one) == discriminant(other)
            }
            (Action::DamagePart { kind: one, .. }, Action::DamagePart { kind: other, .. }) => one == other,
            (Action::Filter { action: one, .. }, Action::Filter { action: other, .. }) => one == other,
            _ => discriminant(self) == discriminant(other),
        }
    }
}

impl Action {
    /// Lists the fields of actions on links and messages.
    fn link_fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        let error = f.error("`rest` means all members that are not on the other side");
        match self {
            Action::Cut { from, to, both } => side_fields(from, to, *both, f),
            Action::Impair { from, to, both, fault } => {
                side_fields(from, to, *both, f)?;
                fault.fields(f)
            }
            Action::CutLinks(links) => f.need("links", Links, links),
            Action::CutClients(members) => f.need("clients_of", Group, members),
            Action::CloseConnections(members) => f.only(Group, members),
            Action::LoseReplies(count) => f.only(COUNT, count),
            Action::Firewall { from, to } => {
                f.need("from", Group, from)?;
                f.need("to", Group, to)
            }
            Action::Heal(name) => f.only(Healed, name),
            Action::Clog { from, to, lasts_ns } => {
                f.need("from", Member, from)?;
                f.need("to", Member, to)?;
                f.need("lasts", TIME, lasts_ns)
            }
            Action::Filter { filter: MessageFilter { kind, from, to, count }, .. } => {
                f.option("kind", OneOf(&MESSAGE_KINDS.map(|kind| (kind, kind))), kind)?;
                f.option("from", Group, from)?;
                f.option("to", Group, to)?;
                f.unless(u64::MAX, "count", COUNT, count)?;
                match (from, to) {
                    (Some(MemberGroup::Rest), to) if !matches!(to, Some(MemberGroup::Of(_))) => Err(error),
                    _ => Ok(()),
                }
            }
            Action::Release { name, count, times } => {
                f.need("messages", Name, name)?;
                f.unless(u64::MAX, "count", COUNT, count)?;
                f.set("times", COUNT, times)
            }
            _ => Ok(()),
        }
    }

    /// Lists the fields of actions on disks.
    fn disk_fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            Action::DisturbFlush { member, occurrence, fault } => {
                f.need("member", Member, member)?;
                f.set("at", TIME, &mut occurrence.at_ns)?;
                f.set("nth", COUNT, &mut occurrence.nth)?;
                match fault {
                    FlushFault::Stall(lasts_ns) => f.need("lasts", TIME, lasts_ns),
                    FlushFault::Fail => Ok(()),
                }
            }
            Action::SlowDisk { members, sync_ns } => {
                f.need("member", Group, members)?;
                f.need("sync", TIME, sync_ns)
            }
            Action::FillDisk(members) => f.only(Group, members),
            Action::DamagePart { member, part, .. } => {
                f.need("member", Member, member)?;
                f.need("part", OneOf(Part::NAMES), part)
            }
            Action::Mishandle { member, accident } => {
                f.need("member", Member, member)?;
                f.need("accident", OneOf(Accident::NAMES), accident)
            }
            Action::RestoreApart { members, backup, keeps_members } => {
                f.need("member", Group, members)?;
                f.option("backup", Name, backup)?;
                f.field("keeps_members", FLAG, keeps_members)
            }
            Action::Wipe { member, returns_ns } => {
                f.need("member", Member, member)?;
                f.option("returns", TIME, returns_ns)
            }
            Action::Damage { member, file, offset, damage } => {
                f.need("member", Member, member)?;
                f.need("file", TEXT, file)?;
                f.need("offset", COUNT, offset)?;
                match damage {
                    Damage::Bit(bit) => f.need("bit", Number(0, 7), bit),
                    Damage::LostWrite => Ok(()),
                    Damage::MisplacedWrite { to } => f.need("to", COUNT, to),
                }
            }
            _ => Ok(()),
        }
    }

    /// Calls a function for all groups of members in the action, which it can change. Errors: that of the function.
    pub fn visit_members(&mut self, visit: &mut Visit<'_>) -> Read<()> {
        let f = &mut Fields::visitor(visit);
        match self {
            Action::Call { to, call } => call.fields(to, f).map(drop),
            _ => self.fields(f),
        }
    }

    /// How long a fault lasts that ends without another step.
    pub fn lasts_ns(&self) -> Option<u64> {
        match self {
            Action::Pause { lasts_ns, .. }
            | Action::Suspend { lasts_ns, .. }
            | Action::Clog { lasts_ns, .. }
            | Action::DisturbFlush { fault: FlushFault::Stall(lasts_ns), .. }
            | Action::Crash { down: Down::For(lasts_ns), .. } => Some(*lasts_ns),
            _ => None,
        }
    }

    /// All members that the action names.
    pub fn members(&self) -> Vec<MemberRef> {
        let mut all = Vec::new();
        let visited = self.clone().visit_members(&mut |group| {
            if let MemberGroup::Of(members) = group {
                all.extend_from_slice(members);
            }
            Ok(())
        });
        visited.map(|()| all).unwrap_or_default()
    }

    /// Whether the action is prepared right after the previous step, since its occurrence contains its time.
    pub fn is_prepared_early(&self) -> bool {
        match self {
            Action::CrashAfter { occurrence, .. } | Action::DisturbFlush { occurrence, .. } => {
                occurrence.at_ns > 0
            }
            _ => false,
        }
    }
}

fn impair(both: bool, fault: LinkFault) -> Action {
    Action::Impair { from: MANY, to: MANY, both, fault }
}

fn flush_fault(fault: FlushFault) -> Action {
    Action::DisturbFlush { member: ONE, occurrence: NEXT, fault }
}

fn damage(damage: Damage) -> Action {
    Action::Damage { member: ONE, file: String::new(), offset: 0, damage }
}

fn filter(action: FilterAction) -> Action {
    Action::Filter { action, filter: MessageFilter { kind: None, from: None, to: None, count: u64::MAX } }
}

/// Lists by how much a wall clock is `ahead` of the true time or `behind` it.
fn wall_clock_fields(member: &mut MemberRef, ahead_s: &mut i64, f: &mut Fields<'_>) -> Read<()> {
    f.need("member", Member, member)?;
    let is_behind = *ahead_s < 0 || f.has("behind");
    let mut distance_ns = ahead_s.unsigned_abs() * SECOND;
    f.need(if is_behind { "behind" } else { "ahead" }, TIME, &mut distance_ns)?;
    let distance_s = (distance_ns / SECOND).cast_signed();
    *ahead_s = if is_behind { -distance_s } else { distance_s };
    Ok(())
}

/// The versions of the state that some release supports.
pub const STATE_VERSIONS: Number = Number(1, STATE_VERSION as u64);

/// The name of a partition or filter, or `all`.
struct Healed;

impl Format<Option<String>> for Healed {
    fn read(&self, item: Item<'_>, known: &Known) -> Read<Option<String>> {
        match item.text()? {
            name if name == "all" => Ok(None),
            name if member_number(&name).or(known.given_member(&name)).is_some()
                && !known.names.contains(&name) =>
            {
                Err(item.error_at("`heal` takes no member, but the name that `as` has given to a fault"))
            }
            _ => Name.read(item, known).map(Some),
        }
    }

    fn write(&self, name: &mut Option<String>) -> Read<String> {
        Ok(quoted(name.as_deref().unwrap_or("all")))
    }
}

/// How long a machine stays down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Down {
    /// A random time within the bounds of the plan.
    #[default]
    Random,
    /// For this time, in ns.
    For(u64),
    /// Until a step starts it.
    UntilStarted,
}

const DOWN: Plain<Down> = Plain(
    |item| match item.text().as_deref() {
        Ok("until_started") => Ok(Down::UntilStarted),
        _ => item.time_ns().map(Down::For),
    },
    |down| match down {
        Down::For(ns) => (TIME.1)(ns),
        _ => "\"until_started\"".to_owned(),
    },
);

named_enum! {
    /// An event after which a process can crash.
    pub enum CrashTrigger {
        Effect = "effect",
        DiskOp = "disk_op",
        /// A turn that leaves unsynced bytes on the disk.
        Turn = "turn",
        /// A granted vote was sent.
        Vote = "vote",
        /// A received snapshot is complete on disk, but the log does not refer to it yet.
        Received = "received",
    }
}

/// A fault of one flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushFault {
    /// It takes this much longer, in ns.
    Stall(u64),
    Fail,
}

named_enum! {
    /// A part of a member's directory.
    pub enum Part {
        /// The log without its last append.
        Log = "log",
        /// The end of the log, also without its last append.
        LogEnd = "log_end",
        /// The first frame of the last append, which the other two parts of the log leave out.
        LastAppend = "last_append",
        /// The newest checkpoint.
        Checkpoint = "checkpoint",
    }
}

named_enum! {
    /// What an operator does to the files of a member.
    pub enum Accident {
        /// The disk of the log is not mounted.
        NoLog = "no_log",
        /// The log is replaced by a copy from before the last start.
        OlderLog = "older_log",
        NewestSegmentRemoved = "newest_segment_removed",
        NewestSegmentRenamed = "newest_segment_renamed",
        /// Files of other programs, and a copy of a segment, are left in the directories.
        StrayFiles = "stray_files",
    }
}

/// Damage to stored bytes at an offset in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// This bit of the byte is flipped.
    Bit(u8),
    /// The last write of the block was lost: the block has its previous content.
    LostWrite,
    /// The last write of the block went to the block at this offset instead.
    MisplacedWrite { to: u64 },
}

/// A kind of damage, without its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    Bit,
    LostWrite,
    MisplacedWrite,
}

impl DamageKind {
    /// Draws the parameters for a file of which the first `length` bytes may be damaged.
    pub fn draw(self, rng: &mut Rng, length: u64) -> Damage {
        match self {
            DamageKind::Bit => Damage::Bit(rng.below(8) as u8),
            DamageKind::LostWrite => Damage::LostWrite,
            DamageKind::MisplacedWrite => Damage::MisplacedWrite { to: rng.below(length) },
        }
    }
}
