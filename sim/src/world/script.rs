//! Performs the steps of a script during the fault phase.
//!
//! Conditions are checked after every event, so a step is performed at the very moment at which its condition becomes
//! true.

mod links;
mod requests;

use holdfast_core::boundary::StreamOp;
use holdfast_core::request::{AuthResponse, CompactRequest, Credentials, Request, Response, Secret};
use holdfast_scenarios::{
    Action, Cluster, Down, FilterAction, HolderFault, MemberGroup, MemberNames, MemberRef, MessageFilter,
    Occurrence, RequestOutcome, ScenarioStep, StepRequest, StepUser,
};

use super::World;
use super::environment::Phase;
use super::event::Event;
use super::faults::accidents::mishandle;
use super::faults::damage::{damage_file, damage_part};
use super::faults::partitions::clog;
use super::faults::pauses::{pause, suspend};
use super::forks::{fork_op, history_op};
use super::machines::machine::{Machine, PendingCrash};
use super::recorded_plan::PerformedStep;
use crate::describe;
use crate::record::Class;
use crate::script::{Script, Stage};

/// What a name in the script refers to.
#[derive(Clone, Copy, Debug)]
pub enum Named {
    Member(usize),
    Cut(u32),
    Firewall,
    /// The fault of links that the step with this number has begun.
    Impairment(usize),
    /// The number of a message filter.
    Filter(usize),
    /// A request: its number. `None`: the client could not connect.
    Op(Option<u32>),
    /// A watch stream.
    Slot(u32),
}

impl Cluster for World {
    fn member_count(&self) -> usize {
        self.machines.len()
    }

    fn leader(&self) -> Option<usize> {
        let leads = |m: &usize| self.node(*m).is_some_and(|node| node.gauges().is_leader);
        let is_usable =
            |m: &usize| !self.env.plan.is_like_lab() || self.is_awake(*m) && !self.is_isolated(*m);
        self.checks.leader().filter(is_usable).or_else(|| self.forks.members.keys().copied().find(leads))
    }

    fn old_leader(&self) -> Option<usize> {
        self.checks.old_leader()
    }

    fn follower(&self) -> Option<usize> {
        let is_follower = |m: &usize| self.machines[*m].process.is_some() && !self.checks.statuses[*m].leads;
        (0..self.machines.len()).find(is_follower)
    }

    fn named(&self, name: &str) -> Option<usize> {
        if let Some(Named::Member(m)) = self.script.names.get(name) { Some(*m) } else { None }
    }

    fn is_holder(&self, name: &str) -> bool {
        self.holder_named(name).is_some()
    }

    fn has_caught_up(&self, m: usize) -> bool {
        self.machines[m].process.is_none()
            || self.checks.statuses[m].applied == self.env.history.log.len() as u64
    }

    fn has_response(&self, name: &str) -> bool {
        let Some(Named::Op(Some(op))) = self.script.names.get(name) else { return false };
        match fork_op(*op) {
            Some(op) => {
                matches!(self.forks.record.requests[op].outcome, Some((_, RequestOutcome::Responded(_))))
            }
            None => self.env.history.ops[*op as usize].response.is_some(),
        }
    }

    fn has_installed_snapshot(&self, m: usize) -> bool {
        self.checks.statuses[m].snapshots > 0
    }

    fn held_messages(&self, name: &str) -> usize {
        let Some(Named::Filter(number)) = self.script.names.get(name) else { return 0 };
        self.network.held_messages(*number)
    }
}

impl Stage for World {
    type Named = Named;

    fn script(&self) -> &Script<Named> {
        &self.script
    }

    fn script_mut(&mut self) -> &mut Script<Named> {
        &mut self.script
    }

    fn now_ns(&self) -> u64 {
        self.env.clock.now_ns
    }

    fn accepts_steps(&self) -> bool {
        self.env.failed.is_none() && self.env.phase == Phase::Faults
    }

    fn election_wait_ns(&self) -> Option<u64> {
        self.env.plan.is_like_lab().then(|| self.env.plan.election_wait_ns())
    }

    fn schedule_step(&mut self, number: u32, at_ns: u64) {
        match self.env.plan.events_before(number as usize) {
            Some(nth) => self.env.clock.queue.place(Occurrence { at_ns, nth }, Event::Step { number }),
            None => self.env.clock.schedule_at(at_ns, Event::Step { number }),
        }
    }

    /// The next step must not be performed in the middle of a turn.
    fn schedule_next_step(&mut self, number: u32) {
        self.env.clock.schedule_at(self.env.clock.now_ns, Event::NextStep { number });
    }

    /// If the fault phase was only waiting for the script, it ends. The last step of a recorded plan is that end.
    fn on_end_of_script(&mut self) {
        if self.env.plan.recording.is_some() {
            self.env.clock.queue.place(Occurrence { at_ns: self.env.clock.now_ns, nth: 0 }, Event::Recovery);
        } else if self.ending.faults_are_over {
            self.env.clock.schedule_at(self.env.clock.now_ns, Event::Recovery);
        }
    }

    fn member_names(&self) -> MemberNames {
        self.env.plan.names.clone()
    }

    fn member_states(&self) -> String {
        let states =
            self.machines.iter().zip(&self.checks.statuses).enumerate().map(|(m, (machine, status))| {
                let role = if status.leads { "leads" } else { "does not lead" };
                match machine.process {
                    Some(_) => format!(
                        "{m} {role} and has applied entry {}",
                        status.applied,
                        m = self.env.plan.names.of(m)
                    ),
                    None if self.is_forked(m) => {
                        format!("{m} has left the cluster", m = self.env.plan.names.of(m))
                    }
                    None => format!("{m} is down", m = self.env.plan.names.of(m)),
                }
            });
        states.collect::<Vec<_>>().join(", ")
    }

    fn fail(&mut self, check: &'static str, rule: &'static str, what: String) {
        self.env.fail(check, rule, what);
    }

    fn perform(&mut self, number: usize, step: &ScenarioStep) -> Result<Option<Named>, String> {
        self.env.log(None, Class::Step, |names| {
            format!("step of line {}: {}", step.line, describe::action(names, &step.action))
        });
        let of_holder =
            step.action.as_holder_fault().and_then(|(name, fault)| Some((self.holder_named(name)?, fault)));
        let (action, named) = match of_holder {
            Some((holder, fault)) => {
                let is_isolation = fault == HolderFault::Isolate;
                self.env
                    .record_action(is_isolation.then(|| links::recorded_name(number)), step.action.clone());
                self.holders[holder].strike(self.env.clock.now_ns, number, fault);
                (step.action.clone(), is_isolation.then_some(Named::Impairment(number)))
            }
            None => {
                let action = step.action.resolved(self).map_err(|error| error.to_string())?;
                self.check_forked_members(&action)?;
                (action.clone(), self.perform_resolved(number, step, action)?)
            }
        };

        let request = if let Some(Named::Op(request)) = named { request } else { None };
        self.env.performed.steps.push(PerformedStep {
            at_ns: self.env.clock.now_ns,
            action,
            op: request.and_then(history_op),
            fork_op: request.and_then(fork_op),
        });
        Ok(named)
    }
}

impl World {
    fn is_isolated(&self, m: usize) -> bool {
        let is_cut_from = |other| !self.network.reaches(m, other) && !self.network.reaches(other, m);
        self.machines.len() > 1 && (0..self.machines.len()).filter(|other| *other != m).all(is_cut_from)
    }

    /// Refuses what the machine of a forked member cannot do.
    fn check_forked_members(&self, action: &Action) -> Result<(), String> {
        let is_possible = matches!(
            action,
            Action::Member(_)
                | Action::CutLinks(_)
                | Action::CutClients(_)
                | Action::Crash { .. }
                | Action::Start(_)
                | Action::Pause { .. }
                | Action::Clock { .. }
                | Action::WallClock { .. }
                | Action::RestoreApart { .. }
                | Action::Holder(_)
        ) || matches!(action, Action::Call { call, .. } if !matches!(call.request, Request::Auth(_)));
        if is_possible || action.holder_link().is_some() || self.forks.members.is_empty() {
            return Ok(());
        }

        let is_of_all = matches!(action, Action::Restore(_) | Action::ForceNewCluster(_));
        let is_concerned = |m: &&usize| is_of_all || action.members().contains(&MemberRef::Number(**m));
        match self.forks.members.keys().find(is_concerned) {
            Some(m) => Err(format!(
                "{m} has left the cluster; it only takes requests, partitions, crashes, pauses and wrong clocks",
                m = self.env.plan.names.of(*m)
            )),
            None => Ok(()),
        }
    }

    fn perform_resolved(
        &mut self,
        number: usize,
        step: &ScenarioStep,
        action: Action,
    ) -> Result<Option<Named>, String> {
        Ok(match action {
            Action::Member(member) => Some(Named::Member(member.number())),
            Action::CutLinks(links) => Some(Named::Cut(self.faults.begin_cut(
                &mut self.env,
                &mut self.machines,
                &mut self.network,
                &self.checks,
                links,
                Vec::new(),
            ))),
            Action::CutClients(members) => Some(Named::Cut(self.faults.begin_cut(
                &mut self.env,
                &mut self.machines,
                &mut self.network,
                &self.checks,
                Vec::new(),
                members.numbers(),
            ))),
            Action::Cut { .. } | Action::Impair { .. } => Some(self.impair(number, action)),
            // Members have no connections here: messages pass if one of two members can connect to the other.
            Action::Firewall { .. } => Some(Named::Firewall),
            Action::Filter { action, filter } => Some(self.add_filter(action, filter)),
            Action::CompactAll(to) => {
                let process = self.machines[to.number()].process.as_ref();
                let revision = process.map_or(0, |process| process.node.state().kv.revision());
                let compact = CompactRequest { revision, physical: true };
                let call = StepRequest::new(Request::Compact(compact));
                let credentials = self.clients.own_credentials();
                Some(Named::Op(self.send_step_request(number, to.number(), credentials, &call)))
            }
            Action::Call { to, call } => {
                let credentials = self.credentials_of(&call.by)?;
                Some(Named::Op(self.send_step_request(number, to.number(), credentials, &call)))
            }
            Action::Open { to, by, op, reads } => {
                let credentials = self.credentials_of(&by)?;
                let slot = match step.name.as_ref().and_then(|name| self.script.names.get(name)) {
                    Some(Named::Slot(slot)) => Some(*slot),
                    _ => None,
                };
                let opened = self.clients.open_scripted(
                    &mut self.env,
                    &mut self.machines,
                    slot,
                    to.number(),
                    (credentials, op),
                    reads,
                );
                opened.or(slot).map(Named::Slot)
            }
            Action::Crash { members, power, down } => {
                let is_of_all = matches!(step.action, Action::Crash { members: MemberGroup::All, .. });
                self.crash_group(members, is_of_all, power, down);
                None
            }
            action => {
                self.perform_unnamed(action)?;
                None
            }
        })
    }

    /// Performs an action that no later step can refer to.
    fn perform_unnamed(&mut self, action: Action) -> Result<(), String> {
        match action {
            Action::Wait => {}
            Action::CloseConnections(members) => {
                members.numbers().into_iter().for_each(|m| self.close_connections(m));
                self.env.record_action(None, Action::CloseConnections(members));
            }
            Action::LoseReplies(count) => {
                self.faults.replies_to_lose = count;
                self.env.record_action(None, Action::LoseReplies(count));
            }
            Action::Heal(name) => self.heal(name.as_deref())?,
            Action::CrashAfter { member, trigger, occurrence, skip, power } => {
                let pending_crash = PendingCrash { trigger, occurrence, skip, power };
                self.machines[member.number()].pending_crashes.push(pending_crash);
            }
            Action::Start(members) => {
                for m in members.numbers() {
                    if self.is_forked(m) {
                        self.env.record_action(None, Action::Start(MemberGroup::one(m)));
                        self.start_forked(m);
                    } else {
                        self.machines.start_machine(&mut self.env, m);
                    }
                }
            }
            Action::Pause { members, lasts_ns } => {
                for m in members.numbers() {
                    pause(&mut self.env, &mut self.machines, &self.checks, m, lasts_ns);
                }
            }
            Action::Suspend { members, lasts_ns } => {
                for m in members.numbers() {
                    suspend(&mut self.env, &mut self.machines, &self.checks, m, lasts_ns);
                }
            }
            Action::Wipe { member, returns_ns } => self.wipe_for(member.number(), returns_ns)?,
            Action::Restore(source) => self.restore(source.number())?,
            Action::ForceNewCluster(survivor) => self.force_new_cluster(survivor.number())?,
            Action::Force(member) => self.force(member.number()),
            Action::Holder(holder) => self.start_holder(holder)?,
            Action::Unlock(name) => self.unlock(name)?,
            Action::ChangeRelease { member, state_version } => {
                self.change_release(member.number(), state_version);
            }
            Action::Clog { from, to, lasts_ns } => {
                clog(&mut self.env, &mut self.network, from.number(), to.number(), lasts_ns)
            }
            Action::Release { name, count, times } => self.release(&name, count, times)?,
            Action::Clock { member, rate } => {
                self.machines.set_clock_rate(&mut self.env, member.number(), rate)
            }
            Action::WallClock { member, ahead_s } => {
                self.machines.set_wall_clock(&mut self.env, member.number(), ahead_s)
            }
            Action::Stream { name, op } => self.send_on_stream(&name, op)?,
            Action::Advance(_) => unreachable!("a script waits instead of advancing the time"),
            other => self.disturb_disk(other)?,
        }
        Ok(())
    }

    fn disturb_disk(&mut self, action: Action) -> Result<(), String> {
        match action {
            Action::DisturbFlush { member, occurrence, fault } => {
                self.machines[member.number()].disk.plan_flush_fault(occurrence, fault);
            }
            Action::SlowDisk { members, sync_ns } => {
                for m in members.numbers() {
                    self.machines[m].disk.faults.sync_ns = (sync_ns, sync_ns);
                }
                self.env.record_action(None, Action::SlowDisk { members, sync_ns });
            }
            Action::FillDisk(members) => {
                members.numbers().into_iter().for_each(|m| self.machines[m].fill_disk());
                self.env.record_action(None, Action::FillDisk(members));
            }
            Action::Damage { member, file, offset, damage } => {
                damage_file(&mut self.env, &mut self.machines, member.number(), &file, offset, damage);
            }
            Action::DamagePart { member, part, kind } => {
                damage_part(&mut self.env, &mut self.machines, member.number(), part, kind)?
            }
            Action::RestoreApart { members, backup, keeps_members } => {
                self.restore_apart(members, backup, keeps_members)?
            }
            Action::Mishandle { member, accident } => {
                mishandle(&mut self.env, &mut self.machines, member.number(), accident)?
            }
            named => unreachable!("`perform` performs {named:?}"),
        }
        Ok(())
    }

    /// Whether all steps are performed, and none of their clients still waits.
    pub fn has_finished_script(&self) -> bool {
        self.script.is_done() && !self.clients.list.iter().any(|it| it.is_scripted && it.waits_for.is_some())
    }

    /// Whether the fault phase may end now. If not, it ends with the script.
    pub(super) fn may_end_faults(&mut self) -> bool {
        self.ending.faults_are_over = true;
        self.script.is_done()
    }

    fn add_filter(&mut self, action: FilterAction, filter: MessageFilter) -> Named {
        let MessageFilter { kind, from, to, count } = &filter;
        let numbers = |members: &Option<MemberGroup>| members.as_ref().map(MemberGroup::numbers);
        let number = self.network.add_filter(action, *kind, (numbers(from), numbers(to)), *count);
        self.env.record_action(Some(format!("filter{number}")), Action::Filter { action, filter });
        Named::Filter(number)
    }

    fn release(&mut self, name: &str, count: u64, times: u64) -> Result<(), String> {
        let Some(&Named::Filter(number)) = self.script.names.get(name) else {
            return Err(format!("`{name}` is not a message filter"));
        };
        self.env.record_action(None, Action::Release { name: format!("filter{number}"), count, times });
        self.network.release_messages(&mut self.env, &self.machines, number, count, times);
        Ok(())
    }

    fn crash_group(&mut self, members: MemberGroup, is_of_all: bool, power: bool, down: Down) {
        if is_of_all && power {
            self.note_blackout();
        }
        let numbers = members.numbers();
        // In a recorded plan, `all` would also keep those machines down that this run has not added yet.
        let members = if is_of_all && down != Down::UntilStarted {
            MemberGroup::All
        } else {
            MemberGroup::Of(numbers.iter().copied().map(MemberRef::Number).collect())
        };
        self.env.record_action(None, Action::Crash { members, power, down });
        numbers.into_iter().for_each(|m| self.crash_for(m, power, down));
    }

    /// Sends an operation on a client's stream. If its connection is broken, the stream has ended and the operation is
    /// ignored.
    fn send_on_stream(&mut self, name: &str, op: StreamOp) -> Result<(), String> {
        let Some(&Named::Slot(slot)) = self.script.names.get(name) else {
            return Err(format!("`{name}` is not a stream"));
        };
        if self.clients.slots[slot as usize].is_open() {
            self.clients.perform_stream_op(&mut self.env, &mut self.machines, slot, op);
        }
        Ok(())
    }

    /// The credentials of a user at this moment. Errors: a name that refers to no request.
    fn credentials_of(&self, by: &StepUser) -> Result<Credentials, String> {
        let name = match by {
            StepUser::Root => return Ok(self.clients.own_credentials()),
            StepUser::Is(credentials) => return Ok(credentials.clone()),
            StepUser::TokenOf(name) => name,
        };
        let Some(Named::Op(op)) = self.script.names.get(name) else {
            return Err(format!("`{name}` is not a request"));
        };
        let response = op.and_then(history_op).and_then(|op| self.env.history.ops[op].response.as_ref());
        Ok(Credentials::Token(match response.map(|response| &response.result) {
            Some(Ok(Response::Auth { answer: AuthResponse::Token { token, .. }, .. })) => token.clone(),
            _ => Secret::new("no token, since the login failed"),
        }))
    }

    pub(super) fn heal(&mut self, name: Option<&str>) -> Result<(), String> {
        match name.map(|name| (name, self.script.names.get(name))) {
            None => {
                self.faults.heal_cuts(&mut self.env, &mut self.machines, &mut self.network);
                self.network.end_filters();
                self.machines.iter_mut().for_each(Machine::free_disk);
                self.faults.replies_to_lose = 0;
                self.env.plan.network.impairments.clear();
                self.holders.iter_mut().for_each(|holder| holder.heal(None));
                if self.env.plan.is_like_lab() {
                    self.end_pauses_and_slow_disks();
                }
                self.env.record_action(None, Action::Heal(None));
            }
            Some((_, Some(Named::Cut(cut)))) => {
                self.faults.end_cut(&mut self.env, &mut self.machines, &mut self.network, &self.checks, *cut)
            }
            Some((_, Some(Named::Firewall))) => {}
            Some((_, Some(Named::Impairment(step)))) => self.end_impairment(*step),
            Some((_, Some(Named::Filter(number)))) => {
                let number = *number;
                self.network.end_filter(number);
                self.env.record_action(None, Action::Heal(Some(format!("filter{number}"))));
            }
            Some((name, _)) => {
                let missing = || format!("`{name}` is neither a partition nor a message filter");
                let holder = self.holder_named(name).ok_or_else(missing)?;
                self.holders[holder].heal(None);
                self.env.record_action(None, Action::Heal(Some(name.to_owned())));
            }
        }
        Ok(())
    }

    fn end_pauses_and_slow_disks(&mut self) {
        let now_ns = self.env.clock.now_ns;
        self.holders.iter_mut().for_each(|holder| holder.paused_until_ns = 0);

        // A suspended machine cannot be told from a paused one, and its clock needs the planned end.
        let is_any_suspended = self.env.history.suspended_ns(now_ns) > 0;
        for m in 0..self.machines.len() {
            self.machines[m].disk.faults.sync_ns = self.env.plan.member(m).disk.sync_ns;
            if self.machines[m].paused_until_ns > now_ns && !is_any_suspended {
                self.machines[m].paused_until_ns = now_ns;
                self.machines.schedule_turn_now(&mut self.env, m);
            }
        }
    }
}
