//! Performs the steps of scenarios, which also run in the simulator, on the cluster of a lab.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_scenarios::format::{Format, Worded};
use holdfast_scenarios::{
    Action as Step, Cluster, Down, Expect, MemberGroup, RequestOutcome, ScenarioStep, StepRequest, When,
    request_about,
};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::client_port::PortCommand;
use super::cluster::{Lab, unknown_member};
use super::error::ActionError;
use super::member::LabMember;
use super::requests::is_write;
use super::scenario_file::check_step;

/// Interval at which conditions are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Names that steps have given to members, partitions and requests.
#[derive(Debug, Default)]
pub struct StepNames {
    members: BTreeMap<String, usize>,
    partitions: BTreeMap<String, Partition>,
    /// The requests that have received a response.
    answered: BTreeSet<String>,
}

/// What a partition cuts.
#[derive(Debug)]
enum Partition {
    /// Links between members, as sender and receiver.
    Links(Vec<(usize, usize)>),
    /// The connections of clients to these members.
    Clients(Vec<usize>),
}

/// The state of a cluster, as far as steps refer to it.
struct View {
    /// Name, whether the member is running, and the index of the last entry that it has applied.
    members: Vec<(String, bool, i64)>,
    named: BTreeMap<String, usize>,
    answered: BTreeSet<String>,
    leader: Option<usize>,
    old_leader: Option<usize>,
}

impl Cluster for View {
    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn leader(&self) -> Option<usize> {
        self.leader
    }

    fn old_leader(&self) -> Option<usize> {
        self.old_leader
    }

    fn follower(&self) -> Option<usize> {
        (0..self.members.len()).find(|member| self.members[*member].1 && self.leader != Some(*member))
    }

    fn named(&self, name: &str) -> Option<usize> {
        let position = self.members.iter().position(|(known, _, _)| known == name);
        position.or_else(|| self.named.get(name).copied())
    }

    fn has_caught_up(&self, member: usize) -> bool {
        let Some((_, is_running, applied)) = self.members.get(member) else { return false };
        !is_running || self.members.iter().all(|(_, _, other)| other <= applied)
    }

    fn has_response(&self, name: &str) -> bool {
        self.answered.contains(name)
    }
}

impl Lab {
    /// Waits until a step can be performed. Returns the members, and the action with the numbers of its members.
    /// Errors: a lab cannot perform the step, its condition was not met in time, or a member does not exist.
    pub(super) async fn wait_until_due(
        &self,
        step: &ScenarioStep,
    ) -> Result<(MutexGuard<'_, Vec<LabMember>>, Step), ActionError> {
        check_step(step)?;
        self.wait_for(&step.when).await?;
        let members = self.members.lock().await;
        let action = self.resolve(&members, &step.action).await?;
        Ok((members, action))
    }

    async fn wait_for(&self, when: &When) -> Result<(), ActionError> {
        match when {
            When::After(0) => {}
            When::After(ns) => sleep(Duration::from_nanos(*ns)).await,
            When::At(ns) => sleep(Duration::from_nanos(*ns).saturating_sub(self.history.elapsed())).await,
            When::Once { condition, within_ns } => {
                let within = Duration::from_nanos(*within_ns);
                let deadline = Instant::now() + within;
                while !condition.holds(&self.view(&self.members.lock().await)) {
                    if Instant::now() >= deadline {
                        return Err(ActionError::ConditionNotMet {
                            condition: as_written(condition),
                            within,
                        });
                    }
                    sleep(CHECK_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    /// Performs an action from `wait_until_due`. `name`: the `as` of its step. Returns what has happened; nothing if
    /// the step only waits.
    /// Errors: the action has failed, or a request does not have the expected result.
    pub(super) async fn perform(
        &self,
        members: &mut [LabMember],
        name: Option<&str>,
        action: Step,
    ) -> Result<String, ActionError> {
        if let Some(name) = name {
            self.name(name, &action);
        }
        match action {
            Step::Wait | Step::Member(_) => Ok(String::new()),
            Step::CutLinks(links) => self.cut(members, links),
            Step::Heal(None) => Ok(self.heal(members)),
            Step::Heal(Some(name)) => self.end_partition(members, &name),
            Step::Crash { members: group, power, down } => {
                for member in group.numbers() {
                    if power {
                        self.surroundings.links.cut_power(member);
                    } else {
                        self.surroundings.links.close_port(member);
                    }
                    members[member].kill(&self.surroundings).await;
                }
                let killed = format!("{} was killed", names(members, &group));
                let Down::For(ns) = down else { return Ok(killed) };
                if ns > 0 {
                    self.history.record(&killed);
                    // When the program under test has ended, nothing observes the rest of this time.
                    timeout(Duration::from_nanos(ns), self.scenario.stopping()).await.ok();
                }
                self.start_members(members, &group).await
            }
            Step::Start(group) => self.start_members(members, &group).await,
            Step::Advance(ns) => {
                let by = Duration::from_nanos(ns);
                self.advance(members, by, &[]).await?;
                Ok(format!("{} has passed", duration::format(by)))
            }
            Step::CompactAll(to) => self.compact(&members[to.number()]).await,
            Step::Call { to, call } => self.send(members, &members[to.number()], name, call).await,
            other => self.disturb(members, other),
        }
    }

    /// Performs an action that takes effect at once.
    fn disturb(&self, members: &[LabMember], action: Step) -> Result<String, ActionError> {
        let each = |group: &MemberGroup, act: &dyn Fn(&LabMember)| {
            group.numbers().into_iter().for_each(|member| act(&members[member]));
            names(members, group)
        };
        Ok(match action {
            Step::Pause { members: group, lasts_ns } => {
                let group = MemberGroup::of(group.numbers().into_iter().filter(|m| members[*m].is_running()));
                if group.numbers().is_empty() {
                    return Err(ActionError::NothingToPause);
                }
                let lasts = Duration::from_nanos(lasts_ns);
                let paused = each(&group, &|member| self.pause(member, Some(lasts)));
                format!("{paused} is paused for {}", duration::format(lasts))
            }
            Step::SlowDisk { members: group, sync_ns } => {
                let delay = Duration::from_nanos(sync_ns);
                let slow = each(&group, &|member| member.disk_faults.set_delay(delay));
                format!("each write of {slow} takes {} longer", duration::format(delay))
            }
            Step::FillDisk(group) => {
                format!("the disk of {} is full", each(&group, &|member| member.disk_faults.set_full(true)))
            }
            Step::CutClients(group) => {
                format!("clients are cut off from {}", each(&group, &LabMember::cut_clients))
            }
            Step::CloseConnections(group) => {
                let closed = each(&group, &|member| member.command_port(PortCommand::CloseConnections));
                format!("the connections of clients to {closed} were closed")
            }
            Step::LoseReplies(count) => {
                self.surroundings.requests.lose_replies(count);
                format!("the replies to the next writes will be lost: {count}")
            }
            other => unreachable!("`check_step` refuses {other:?}"),
        })
    }

    /// Finds the members of an action. An election may be in progress, so this waits for a while.
    async fn resolve(&self, members: &[LabMember], action: &Step) -> Result<Step, ActionError> {
        let deadline = Instant::now() + self.leader_timeout(members);
        loop {
            let view = self.view(members);
            let why = match action.resolved(&view) {
                Ok(resolved) => match missing_member(&resolved, members.len()) {
                    None => return Ok(resolved),
                    Some(number) => format!("there is no member {number}"),
                },
                Err(why) => why.to_string(),
            };
            if view.leader.is_some() || Instant::now() >= deadline {
                return Err(unknown_member(why, members));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn view(&self, members: &[LabMember]) -> View {
        let state = |member: &LabMember| {
            let applied = member.metrics().map_or(0, |metrics| metrics.raft.applied.get());
            (member.name().to_owned(), member.is_running(), applied)
        };
        let names = self.names();
        View {
            members: members.iter().map(state).collect(),
            named: names.members.clone(),
            answered: names.answered.clone(),
            leader: self.current_leader(members),
            old_leader: self.old_leader(),
        }
    }

    /// Gives a name to the partition or the member of an action.
    fn name(&self, name: &str, action: &Step) {
        let mut names = self.names();
        let member = match action {
            Step::CutLinks(links) => {
                names.partitions.insert(name.to_owned(), Partition::Links(links.clone()));
                return;
            }
            Step::CutClients(members) => {
                names.partitions.insert(name.to_owned(), Partition::Clients(members.numbers()));
                return;
            }
            Step::Member(member) => Some(member.number()),
            Step::Crash { members, .. } | Step::Pause { members, .. } => members.numbers().first().copied(),
            _ => None,
        };
        names.members.extend(member.map(|member| (name.to_owned(), member)));
    }

    fn cut(&self, members: &[LabMember], links: Vec<(usize, usize)>) -> Result<String, ActionError> {
        if links.is_empty() {
            return Err(ActionError::NoLinks);
        }
        self.surroundings.links.cut(links.iter().copied());
        let is_isolated = |member: &&LabMember| self.surroundings.links.is_isolated(member.index);
        let isolated: Vec<&str> = members.iter().filter(is_isolated).map(LabMember::name).collect();
        Ok(match isolated.as_slice() {
            [] => format!("{} links between members are cut", links.len()),
            all if all.len() == members.len() => {
                "no member reaches another one, so there is no quorum".to_owned()
            }
            some => format!("{} is cut off from all other members", some.join(", ")),
        })
    }

    fn end_partition(&self, members: &[LabMember], name: &str) -> Result<String, ActionError> {
        let partition = self.names().partitions.remove(name);
        match partition.ok_or_else(|| ActionError::UnknownPartition(name.to_owned()))? {
            Partition::Links(links) => self.surroundings.links.repair(&links),
            Partition::Clients(cut) => cut.iter().for_each(|member| members[*member].reconnect_clients()),
        }
        Ok(format!("the partition {name} has ended"))
    }

    async fn start_members(
        &self,
        members: &mut [LabMember],
        group: &MemberGroup,
    ) -> Result<String, ActionError> {
        let mut started = Vec::new();
        for member in group.numbers() {
            started.push(if members[member].is_running() {
                format!("{} is already running", members[member].name())
            } else {
                self.restart(members, member).await?
            });
        }
        Ok(started.join("; "))
    }

    /// Sends the request of a step to a member.
    /// Errors: the result is not the expected one.
    async fn send(
        &self,
        members: &[LabMember],
        member: &LabMember,
        name: Option<&str>,
        step: StepRequest,
    ) -> Result<String, ActionError> {
        let StepRequest { subject, request, expect, timeout_ns, .. } = step;
        let subject = subject.map(|subject| members[subject.number()].id);
        let request = request_about(&request, subject);
        let is_write = is_write(&request);
        let outcome = match member.core_handle() {
            None => RequestOutcome::NoConnection,
            Some(core_handle) => {
                let result = core_handle.call_as_root(request);
                match timeout(Duration::from_nanos(timeout_ns), result).await {
                    Ok(Ok(_)) if is_write && self.surroundings.requests.take_lost_reply() => {
                        RequestOutcome::Unknown("the reply was lost".to_owned())
                    }
                    Ok(result) => RequestOutcome::Responded(result),
                    Err(_) => RequestOutcome::Unknown("it has timed out".to_owned()),
                }
            }
        };
        if let (Some(name), RequestOutcome::Responded(_)) = (name, &outcome) {
            self.names().answered.insert(name.to_owned());
        }
        let result = match &outcome {
            RequestOutcome::Responded(Ok(_)) => "a request of the scenario succeeded".to_owned(),
            RequestOutcome::Responded(Err(status)) => format!("a request of the scenario failed: {status}"),
            unknown => format!("a request of the scenario has {unknown}"),
        };
        if expect.is_met_by(&outcome) {
            return Ok(result);
        }
        let expected = as_written(&expect);
        let advice = if Expect::Unknown.is_met_by(&outcome) {
            "check that the member has a quorum here; on a busy machine, raise `election_ticks` in `timing`"
                .to_owned()
        } else {
            format!("compare `expect` with the result: {outcome}")
        };
        Err(ActionError::Unexpected { result, expected, advice })
    }
}

/// A member of an action that the lab does not have, such as one that a step has added.
fn missing_member(action: &Step, member_count: usize) -> Option<usize> {
    let mut numbers = Vec::new();
    let visited = action.clone().visit_members(&mut |group| {
        numbers.extend(group.numbers());
        Ok(())
    });
    visited.expect("this visitor does not fail");
    numbers.into_iter().find(|number| *number >= member_count)
}

/// A condition or an expectation as a scenario file contains it.
fn as_written<T: Clone>(value: &T) -> String
where
    Worded: Format<T>,
{
    Worded.write(&mut value.clone()).unwrap_or_else(|error| error.what)
}

fn names(members: &[LabMember], group: &MemberGroup) -> String {
    group.numbers().into_iter().map(|member| members[member].name()).collect::<Vec<_>>().join(", ")
}
