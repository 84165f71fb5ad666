//! The membership according to committed entries, and the checks that members agree with it.

use holdfast_core::base::MemberId;
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::{Alarm, Member, Request};
use raft::eraftpb::MessageType;

use super::Checks;
use crate::checks::history::RepeatFilter;
use crate::marks::Mark;
use crate::oracle::members::{Change, MemberTable};
use crate::oracle::model::ModelCommand;
use crate::record::Class;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// The membership from a log entry on.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The entry that caused it.
    pub from: u64,
    pub member_table: MemberTable,
    /// Numbers of the voters.
    pub voters: Vec<usize>,
}

/// All committed memberships.
#[derive(Clone, Debug, Default)]
pub struct Configs {
    /// Oldest first. The first one contains the initial members, even before their entries are applied.
    pub list: Vec<MemberConfig>,
    /// The current membership, with the names that members have published.
    pub member_table: MemberTable,
    seen: RepeatFilter,
    /// The changes that were committed in the current turn.
    pub new_changes: Vec<Change>,
}

impl Configs {
    pub fn new(voters: usize) -> Configs {
        let first =
            MemberConfig { from: 0, member_table: MemberTable::default(), voters: (0..voters).collect() };
        Configs { list: vec![first], ..Configs::default() }
    }

    /// The current membership.
    pub fn member_table(&self) -> &MemberTable {
        &self.member_table
    }

    /// Numbers of the current voters.
    pub fn voters(&self) -> &[usize] {
        &self.newest().voters
    }

    /// Ids of all members after entry `index` is applied, including initial members whose entries follow later.
    pub fn members_at(&self, index: u64) -> Vec<MemberId> {
        self.at(index).member_table.list().iter().map(|member| member.id).collect()
    }

    fn newest(&self) -> &MemberConfig {
        self.list.last().expect("there is always one")
    }

    /// The membership after entry `index` is applied.
    fn at(&self, index: u64) -> &MemberConfig {
        &self.list[self.list.partition_point(|config| config.from <= index) - 1]
    }

    /// Voters of each membership that a member has while it applies the entries from `from` to `to`.
    pub fn voters_within(&self, from: u64, to: u64) -> impl Iterator<Item = &[usize]> {
        let first = self.list.partition_point(|config| config.from <= from) - 1;
        let end = self.list.partition_point(|config| config.from <= to);
        self.list[first..end].iter().map(|config| &config.voters[..])
    }

    /// Voters of the memberships with which entry `index` can have been committed. The leader may have applied all
    /// entries before it, or only those before the last membership change.
    pub fn voters_for(&self, index: u64) -> impl Iterator<Item = &[usize]> {
        let end = self.list.partition_point(|config| config.from < index).max(1);
        self.list[end.saturating_sub(2)..end].iter().map(|config| &config.voters[..])
    }

    pub fn is_voter_at(&self, id: MemberId, index: u64) -> bool {
        self.at(index).member_table.voters().any(|voter| voter == id)
    }

    pub fn is_learner_at(&self, id: MemberId, index: u64) -> bool {
        self.at(index).member_table.get(id).is_some_and(|member| member.is_learner)
    }

    pub fn is_removed(&self, id: MemberId) -> bool {
        self.member_table.is_removed(id)
    }
}

impl Checks {
    /// Members that can run: all current members, except for those whose directory is damaged.
    pub fn healthy(&self, machines: &Machines) -> impl Iterator<Item = usize> {
        let member_table = self.configs.member_table();
        let can_run = move |m: &usize| {
            let machine = &machines[*m];
            !machine.directory.is_refused
                && !machine.is_off
                && !machine.directory.is_wiped
                && member_table.get(machines[*m].id).is_some()
        };
        (0..machines.len()).filter(can_run)
    }

    /// Handles a newly committed entry. If it changes the membership, quorums are different from now on.
    pub fn on_entry_committed(&mut self, env: &mut Environment, machines: &Machines, index: u64) {
        let entry = &env.history.log[index as usize - 1];
        let configs = &mut self.configs;
        let is_repeat = configs.seen.is_repeat(entry);
        match &entry.command {
            _ if is_repeat => {}
            ModelCommand::Publish { member, name, client_urls } => {
                configs.member_table.publish(*member, name, client_urls);
            }
            ModelCommand::Member(change) => {
                let change = change.clone();
                let is_requested = entry.id.is_some();
                let is_bootstrap = !is_requested && index <= env.plan.members.len() as u64;
                if configs.member_table.change(&change).is_err() {
                    return;
                }
                self.on_members_changed(env, machines, index, &change, is_bootstrap);
                if let (true, Change::Promote(id)) = (is_requested, change) {
                    self.check_caught_up(env, machines, id);
                }
            }
            ModelCommand::Nothing => self.observe_downgrade(env, index),
            ModelCommand::NoSpace(member) => {
                let member = *member;
                env.marks.hit(Mark::QuotaReached);
                self.check_space_alarm(env, machines, member);
            }
            &ModelCommand::Request(Request::AlarmSet { activate: false, member, alarm: Alarm::NoSpace }) => {
                self.check_disarming(env, machines, member);
            }
            _ => self.observe_corrupt_alarm(env, machines, index),
        }
    }

    fn on_members_changed(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        index: u64,
        change: &Change,
        is_bootstrap: bool,
    ) {
        let member_table = self.configs.member_table.clone();
        let numbers: Option<Vec<usize>> = member_table.voters().map(|id| machines.number_of(id)).collect();
        match numbers {
            // Every member has the initial ones from the start.
            Some(_) if is_bootstrap => self.configs.list[0].member_table = member_table,
            Some(voters) => self.use_membership(env, index, change, member_table, voters),
            None => env.fail(
                "members",
                "added-member-has-machine",
                format!("entry {index} adds a member without a machine: {change:?}"),
            ),
        }
    }

    fn use_membership(
        &mut self,
        env: &mut Environment,
        index: u64,
        change: &Change,
        member_table: MemberTable,
        mut voters: Vec<usize>,
    ) {
        voters.sort_unstable();
        env.log(None, Class::Node, |_| format!("entry {index} is {change:?}: voters are {voters:?}"));
        self.configs.list.push(MemberConfig { from: index, member_table, voters });
        self.configs.new_changes.push(change.clone());
        env.counts.member_changes += 1;
    }

    /// Checks that a promoted learner had at least nine tenths of the entries that every voter had on disk when the
    /// promotion was requested. The leader that approved the promotion has at least these entries, and the learner's
    /// log has only grown since. Source: etcd 3.7.4 server/etcdserver/server.go (readyPercentThreshold).
    pub fn check_caught_up(&self, env: &mut Environment, machines: &Machines, id: MemberId) {
        let Some(m) = machines.number_of(id) else { return };
        let floor = self.members[m].promotion_floor.unwrap_or(0);
        let last = self.logs[m].last();
        if !machines[m].directory.is_wiped && !machines[m].is_destroyed && last * 10 < floor * 9 {
            let what = format!(
                "{m} is promoted with {last} entries, less than nine tenths of the {floor} of all voters",
                m = env.plan.names.of(m)
            );
            env.fail("members", "promoted-learner-caught-up", what);
        }
    }

    /// Records the committed entries that every voter has on disk when a promotion is requested.
    pub fn note_promotion(&mut self, env: &Environment, machines: &Machines, id: MemberId) {
        let Some(m) = machines.number_of(id) else { return };
        let committed = env.history.log.len() as u64;
        let others = self.healthy(machines).filter(|other| *other != m);
        let least = others.map(|other| self.logs[other].last_durable()).min().unwrap_or(0);
        let floor = self.members[m].promotion_floor.get_or_insert(u64::MAX);
        *floor = (*floor).min(least.min(committed));
    }

    /// Checks that a member has the commit of a membership change on disk before it reports it to others. Otherwise it
    /// could lose the change in a crash and need the old quorum again, of which some members may already have left.
    pub fn check_change_written(&self, env: &mut Environment, m: usize, message: &PeerMessage) {
        let reported = match message {
            PeerMessage::SnapshotChunk(chunk) => chunk.index.0,
            PeerMessage::Raft(message) => match message.get_msg_type() {
                MessageType::MsgAppend | MessageType::MsgHeartbeat => message.commit,
                _ => return,
            },
            _ => return,
        };
        let change = self.configs.at(reported).from;
        let on_disk = self.logs[m].commit_on_disk();
        if change > on_disk {
            let what = format!(
                "{m} reports the membership change {change} as committed, but the commit index on its \
                 disk is {on_disk}",
                m = env.plan.names.of(m)
            );
            env.fail("durability", "change-on-disk-before-sent", what);
        }
    }

    /// Checks that the list of members and raft's configuration match the entries that the member has applied.
    pub fn check_configuration(&self, env: &mut Environment, machines: &Machines, m: usize) {
        let Some(process) = &machines[m].process else { return };
        let applied = process.node.state().applied.0;
        let id = machines[m].id;
        let config = self.configs.at(applied);
        // The list of initial members grows entry by entry.
        if applied < env.plan.members.len() as u64 || config.member_table.is_removed(id) {
            return;
        }
        let listed: Vec<_> = process.node.state().members.iter().collect();
        let expected = config.member_table.list();
        let is_same = |(known, expected): (&&Member, &Member)| {
            (known.id, &known.peer_urls, known.is_learner)
                == (expected.id, &expected.peer_urls, expected.is_learner)
        };
        let agrees = listed.len() == expected.len() && listed.iter().zip(&expected).all(is_same);
        let voters: Vec<MemberId> = expected.iter().filter(|m| !m.is_learner).map(|m| m.id).collect();
        let learners: Vec<MemberId> = expected.iter().filter(|m| m.is_learner).map(|m| m.id).collect();
        let raft = process.node.configuration();
        if agrees && raft.as_ref().is_none_or(|raft| *raft == (voters, learners)) {
            return;
        }
        let what = format!(
            "{m} has the members {listed:?}, and raft has {raft:?}, after entry {applied}; expected {expected:?}",
            m = env.plan.names.of(m)
        );
        env.fail("members", "members-follow-log", what);
    }
}

/// Whether `votes` selects more than half of the voters.
pub fn is_quorum(voters: &[usize], votes: impl Fn(usize) -> bool) -> bool {
    2 * voters.iter().filter(|m| votes(**m)).count() > voters.len()
}
