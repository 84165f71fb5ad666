//! What can be done to the cluster of a lab.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::Status;
use holdfast_core::base::{Alarm, LeaseId};
use holdfast_core::request::{CompactRequest, DeleteRangeRequest, Request, Response};
use holdfast_net::core_handle::CoreHandle;
use tokio::time::{sleep, timeout};

use super::cluster::{Lab, NO_QUORUM_TIMEOUT, PROGRESS_TIMEOUT, start_all};
use super::error::{ActionError, OpenError};
use super::member::LabMember;
use super::saved::Saved;
use super::words::{self, LabAction};

impl Lab {
    /// Does what `holdfast lab do` does, for instance `run("advance 1h")`. Returns what has happened.
    /// Errors: why it is impossible, or what was probably meant.
    pub async fn run(&self, text: &str) -> Result<String, String> {
        self.act(text).await.map_err(|error| error.to_string())
    }

    pub(super) async fn act(&self, text: &str) -> Result<String, ActionError> {
        let done = match words::parse(text)? {
            LabAction::Step(step) => {
                let (mut members, action) = self.wait_until_due(&step).await?;
                self.perform(&mut members, step.name.as_deref(), action).await?
            }
            LabAction::Pause(word) => {
                let members = self.members.lock().await;
                let member = &members[self.find(&members, &word).await?];
                self.pause(member, None);
                format!("{} is paused until `heal`", member.name())
            }
            LabAction::MoveLeader(word) => self.move_leader(&self.members.lock().await, word).await?,
            LabAction::RevokeLease(id) => self.revoke(&self.members.lock().await, id).await?,
            LabAction::ExpireLease(id) => self.expire(&self.members.lock().await, id).await?,
            LabAction::Elapse(by) => self.elapse(&self.members.lock().await, by).await?,
            LabAction::Freeze => self.set_frozen(true),
            LabAction::Run => self.set_frozen(false),
            LabAction::Save(name) => self.save(&self.members.lock().await, name).await?,
            LabAction::Load(name) => self.load(&self.members.lock().await, &name).await?,
            LabAction::Reset => self.reset(&mut self.members.lock().await).await?,
            LabAction::End => self.end().await?,
        };
        self.history.record(&done);
        Ok(done)
    }

    /// Stops the scenario and all members. Errors: the scenario has not passed.
    async fn end(&self) -> Result<String, ActionError> {
        let passed = self.scenario.stop().await;
        let mut members = self.members.lock().await;
        join_all(members.iter_mut().map(|member| member.kill(&self.surroundings))).await;
        self.has_ended.send_replace(true);
        passed?;
        Ok("the cluster has ended".to_owned())
    }

    /// Undoes what a test has done. The restart ends its requests, so that none is applied after the deletion.
    async fn reset(&self, members: &mut [LabMember]) -> Result<String, ActionError> {
        self.heal(members);
        join_all(members.iter_mut().map(|member| member.kill(&self.surroundings))).await;
        self.surroundings.time.set_frozen(false);
        self.surroundings.time.begin_first_election();
        start_all(members, &self.surroundings).await?;
        self.hold_requests(members).await;
        let emptied = self.empty(members).await;
        self.surroundings.requests.release();
        emptied.map(|()| "the cluster is empty and has no faults".to_owned())
    }

    /// Deletes all keys, leases, users, roles and alarms.
    async fn empty(&self, members: &[LabMember]) -> Result<(), ActionError> {
        let leader = &members[self.leader(members).await?];
        let Response::AlarmList { alarms, .. } =
            call(leader, Request::AlarmList { alarm: Alarm::None }).await?
        else {
            return Err(ActionError::OtherResponse);
        };
        for (member, alarm) in alarms.iter().copied() {
            call(leader, Request::AlarmSet { activate: false, member, alarm }).await?;
        }
        // Unlike the transactions of `load`, this request is accepted above the quota.
        let everything =
            DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        call(leader, Request::DeleteRange(everything)).await?;
        if alarms.iter().any(|(_, alarm)| *alarm == Alarm::NoSpace) {
            match self.compact(leader).await {
                Ok(_) | Err(ActionError::Refused(Status::Compacted)) => {}
                Err(error) => return Err(error),
            }
        }
        Saved::default().load(leader.core_handle().ok_or(ActionError::LeaderEnded)?, self.txn_ops_max).await
    }

    /// Ends all faults, except that killed members stay down.
    pub(super) fn heal(&self, members: &[LabMember]) -> String {
        self.surroundings.links.heal();
        self.surroundings.requests.lose_replies(0);
        for member in members {
            member.disk_faults.set_delay(Duration::ZERO);
            member.disk_faults.set_full(false);
            member.resume(&self.surroundings);
            member.reconnect_clients();
        }
        let killed = members.iter().filter(|member| !member.is_running()).map(LabMember::name);
        match killed.collect::<Vec<_>>().join(", ") {
            names if names.is_empty() => "all faults have ended".to_owned(),
            names => format!("all other faults have ended; `restart` starts {names}"),
        }
    }

    /// Starts a member that is not running.
    pub(super) async fn restart(
        &self,
        members: &mut [LabMember],
        index: usize,
    ) -> Result<String, ActionError> {
        // If the member has ended by itself, this closes its port.
        members[index].kill(&self.surroundings).await;
        members[index].start(&self.surroundings).await?;
        // Without a quorum, the member serves clients only later.
        let limit = if self.reaches_quorum(members, index) { PROGRESS_TIMEOUT } else { NO_QUORUM_TIMEOUT };
        let member = &mut members[index];
        let is_ready = timeout(limit, member.wait_ready()).await;
        let serves = match is_ready {
            Ok(true) => "",
            Ok(false) => return Err(OpenError::Ended(member.name().to_owned()).into()),
            Err(_) => ", and will serve clients when there is a leader",
        };
        Ok(format!("{} was restarted{serves}", member.name()))
    }

    /// `None`: until `heal`.
    pub(super) fn pause(&self, member: &LabMember, lasts: Option<Duration>) {
        let number = member.pause(&self.surroundings);
        let Some(lasts) = lasts else { return };
        let pause = Arc::clone(&member.pause);
        let index = member.index;
        let surroundings = Arc::clone(&self.surroundings);
        tokio::spawn(async move {
            sleep(lasts).await;
            if pause.is_in(number) {
                surroundings.links.set_paused(index, false);
                pause.end();
            }
        });
    }

    /// Transfers leadership to the member `word`, or else to any other one.
    async fn move_leader(&self, members: &[LabMember], word: Option<String>) -> Result<String, ActionError> {
        let leader = self.leader(members).await?;
        let target = match word {
            Some(word) => self.find(members, &word).await?,
            None => self.find(members, "follower").await?,
        };
        call(&members[leader], Request::MoveLeader { target: members[target].id }).await?;
        Ok(format!("{} leads", members[target].name()))
    }

    /// Removes all old revisions.
    pub(super) async fn compact(&self, member: &LabMember) -> Result<String, ActionError> {
        let Response::Status(status) = call(member, Request::Status).await? else {
            unreachable!("of a status")
        };
        let revision = status.header.revision;
        call(member, Request::Compact(CompactRequest { revision, physical: true })).await?;
        Ok(format!("the revisions before {revision} were removed"))
    }

    async fn revoke(&self, members: &[LabMember], id: LeaseId) -> Result<String, ActionError> {
        let leader = &members[self.leader(members).await?];
        call(leader, Request::LeaseRevoke { id }).await?;
        Ok(format!("lease {:x} was revoked", id.0))
    }

    async fn expire(&self, members: &[LabMember], id: LeaseId) -> Result<String, ActionError> {
        self.revoke(members, id).await?;
        let when = if self.surroundings.holders.notify(id) { "at once" } else { "at its next renewal" };
        Ok(format!("lease {:x} has ended; its holder notices {when}", id.0))
    }

    async fn save(&self, members: &[LabMember], name: String) -> Result<String, ActionError> {
        let leader = members[self.leader(members).await?].core_handle().ok_or(ActionError::LeaderEnded)?;
        let saved = Saved::read(leader).await?;
        let done = format!("saved as {name}: {}", saved.describe());
        self.saved.lock().await.insert(name, saved);
        Ok(done)
    }

    async fn load(&self, members: &[LabMember], name: &str) -> Result<String, ActionError> {
        let all = self.saved.lock().await;
        let not_saved =
            || ActionError::NotSaved { name: name.to_owned(), names: all.keys().cloned().collect() };
        let saved = all.get(name).ok_or_else(not_saved)?;
        let leader = members[self.leader(members).await?].core_handle().ok_or(ActionError::LeaderEnded)?;
        self.hold_requests(members).await;
        let loaded = saved.load(leader, self.txn_ops_max).await;
        self.surroundings.requests.release();
        loaded.map(|()| format!("loaded {name}: {}", saved.describe()))
    }

    fn set_frozen(&self, is_frozen: bool) -> String {
        self.surroundings.time.set_frozen(is_frozen);
        if is_frozen { "time stands still" } else { "time runs" }.to_owned()
    }
}

/// Sends a request to a member as root.
pub(super) async fn call(member: &LabMember, request: Request) -> Result<Response, ActionError> {
    let core_handle: &CoreHandle = member.core_handle().ok_or(ActionError::TargetNotRunning)?;
    Ok(core_handle.call_as_root(request).await?)
}
