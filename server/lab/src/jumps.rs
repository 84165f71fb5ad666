//! `advance` and `elapse`: time that passes at once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::go::duration;
use holdfast_core::AutoCompaction;
use holdfast_core::base::LeaseId;
use holdfast_core::internal::auth::ROOT;
use holdfast_core::request::{Credentials, DeleteRangeRequest, Request, Response};
use holdfast_net::core_handle::CoreHandle;
use tokio::time::{Instant, sleep, timeout};

use super::actions::call;
use super::cluster::{Lab, PROGRESS_TIMEOUT};
use super::error::ActionError;
use super::holders::Life;
use super::member::LabMember;

/// How long a change of time waits for a response that may never come, because the member has no quorum.
const TURN_TIMEOUT: Duration = Duration::from_millis(200);

/// Interval in which the leader revokes a limited number of leases.
const REVOKE_WINDOW: Duration = Duration::from_millis(500);

/// How long `elapse` may wait for a renewal, in real time.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The clock counts nanoseconds in 64 bits, which last for 584 years.
pub const YEARS_MAX: u64 = 580;

impl Lab {
    /// Lets time pass in which living clients renew their leases.
    pub(super) async fn elapse(&self, members: &[LabMember], by: Duration) -> Result<String, ActionError> {
        let leader = &members[self.leader(members).await?];
        let time = &self.surroundings.time;
        let was_frozen = time.is_frozen();
        time.set_frozen(true);
        let living = self.living_leases(members, leader, by).await;
        time.set_frozen(was_frozen);
        let living = living?;
        self.advance(members, by, &living).await?;
        Ok(format!("{} has passed; leases that clients have kept: {}", duration::format(by), living.len()))
    }

    /// The leases whose holders would renew them during `by`.
    async fn living_leases(
        &self,
        members: &[LabMember],
        leader: &LabMember,
        by: Duration,
    ) -> Result<Vec<LeaseId>, ActionError> {
        let holders = &self.surroundings.holders;
        let ids = self.leases(members).await.ok_or(ActionError::NoLeader)?;
        join_all(members.iter().map(LabMember::settle_port)).await;
        let asked_at = Instant::now();
        let lives: BTreeMap<_, _> = ids.into_iter().map(|id| (id, holders.life(id, asked_at))).collect();
        for (&id, &life) in &lives {
            let Life::Unknown { until } = life else { continue };
            if outlasts(leader, id, by).await? {
                continue;
            }
            if until > asked_at + RENEWAL_TIMEOUT {
                return Err(ActionError::UnknownHolder(id));
            }
            while matches!(holders.life(id, asked_at), Life::Unknown { .. }) {
                sleep(Duration::from_millis(10)).await;
            }
        }
        let reaches_leader = |member: usize| {
            members[member].serves_clients() && self.surroundings.links.connects(member, leader.index)
        };
        // Clients may have come during the wait.
        let mut ids = self.leases(members).await.ok_or(ActionError::NoLeader)?;
        ids.retain(|id| match (holders.life(*id, asked_at), lives.get(id).copied()) {
            // In the second case, the holder has just ended the stream of its last renewal.
            (Life::Living { member }, _) | (Life::Unknown { .. }, Some(Life::Living { member })) => {
                reaches_leader(member)
            }
            _ => false,
        });
        Ok(ids)
    }

    /// All leases, once the leader has given each a deadline. `None`: there is no leader with a quorum.
    async fn leases(&self, members: &[LabMember]) -> Option<Vec<LeaseId>> {
        if !self.take_turn(members).await {
            return None;
        }
        match call(&members[self.current_leader(members)?], Request::LeaseLeases).await {
            Ok(Response::LeaseLeases { ids, .. }) => Some(ids),
            _ => None,
        }
    }

    /// Lets time pass for all nodes, and waits until leases that have expired are gone. Those in `kept` stay.
    pub(super) async fn advance(
        &self,
        members: &[LabMember],
        by: Duration,
        kept: &[LeaseId],
    ) -> Result<(), ActionError> {
        if self.surroundings.time.elapsed() + by > Duration::from_hours(YEARS_MAX * 365 * 24) {
            return Err(ActionError::EndOfClock);
        }
        self.hold_requests(members).await;
        let (step, steps_max) = self.steps();
        let mut left = by;
        let mut next = by.saturating_sub(step.saturating_mul(steps_max));
        while !left.is_zero() {
            next = if next.is_zero() { left.min(step) } else { next };
            self.jump(members, next, kept).await;
            left -= next;
            // Without a quorum, there are no compactions, and the rest can pass at once.
            next = if self.take_turn(members).await { Duration::ZERO } else { left };
        }
        self.expire_leases(members, kept).await;
        self.surroundings.requests.release();
        Ok(())
    }

    /// Turns the clock, and renews the leases in `kept` at the same moment.
    async fn jump(&self, members: &[LabMember], by: Duration, kept: &[LeaseId]) {
        let time = self.surroundings.time.clone();
        let tick = self.tick;
        let leader = self.current_leader(members).filter(|_| !kept.is_empty()).map(|leader| &members[leader]);
        let Some((leader, core_handle)) = leader.zip(leader.and_then(LabMember::core_handle)) else {
            return time.advance(by, tick);
        };
        let kept = kept.to_vec();
        let renewer = core_handle.clone();
        leader.jump.set(move || {
            time.advance(by, tick);
            let renewals = kept.into_iter().map(|id| Request::LeaseKeepAlive { id });
            renewer.call_all_detached(&Credentials::Certificate(ROOT.to_owned()), renewals);
        });
        // Any request causes a turn. If the member has ended instead, the time must still pass for the others.
        core_handle.call_as_root(Request::Status).await.ok();
        leader.jump.perform();
    }

    /// The length of a step in which time is turned, and the number of steps after which longer ones make no
    /// difference. Periodic compaction records the revision at intervals, so it must see each of them.
    fn steps(&self) -> (Duration, u32) {
        let ages_ns = self.auto_compaction.map_or(Vec::new(), AutoCompaction::ages_to_recall_ns);
        match ages_ns.get(1) {
            Some(interval_ns) => (Duration::from_nanos(*interval_ns), 2 * ages_ns.len() as u32),
            None => (Duration::MAX, 1),
        }
    }

    /// Lets each member notice the current time, and waits until the leader's commands so far have been applied.
    /// Returns false if there is no leader with a quorum.
    async fn take_turn(&self, members: &[LabMember]) -> bool {
        let running =
            members.iter().filter(|member| !member.pause.is_on()).filter_map(LabMember::core_handle);
        let turns = running.map(|core_handle| core_handle.call_as_root(Request::Status));
        // A member that does not respond notices the time later.
        timeout(TURN_TIMEOUT, join_all(turns)).await.ok();
        let Some((leader, limit)) = self.leader_and_timeout(members) else { return false };
        // Deletes nothing, and is applied after everything that the leader has proposed before.
        let nothing = DeleteRangeRequest { key: "\0".into(), ..DeleteRangeRequest::default() };
        let applied = timeout(limit, leader.call_as_root(Request::DeleteRange(nothing))).await;
        applied.is_ok_and(|response| response.is_ok())
    }

    /// The current leader, and how long to wait for each of its responses.
    fn leader_and_timeout<'a>(&self, members: &'a [LabMember]) -> Option<(&'a CoreHandle, Duration)> {
        let leader = self.current_leader(members)?;
        let limit = if self.reaches_quorum(members, leader) { PROGRESS_TIMEOUT } else { TURN_TIMEOUT };
        Some((members[leader].core_handle()?, limit))
    }

    /// Waits until the leases that have expired are gone. As in production, the leader revokes at most 500 in half a
    /// second of its time. If there are more, this time passes too.
    async fn expire_leases(&self, members: &[LabMember], kept: &[LeaseId]) {
        let mut before = None;
        while let Some((leader, limit)) = self.leader_and_timeout(members) {
            let request = |request| timeout(limit, leader.call_as_root(request));
            let Ok(Ok(Response::LeaseLeases { ids, .. })) = request(Request::LeaseLeases).await else {
                return;
            };
            // The next lease to expire is the first one.
            let Some(id) = ids.first().copied() else { return };
            let next = request(Request::LeaseTimeToLive { id, keys: false }).await;
            let Ok(Ok(Response::LeaseTimeToLive { ttl, .. })) = next else { return };
            if before.replace(ids.len()) == Some(ids.len()) {
                if ttl >= 0 {
                    return;
                }
                self.jump(members, REVOKE_WINDOW, kept).await;
            }
            if !self.take_turn(members).await {
                return;
            }
        }
    }
}

/// Whether a lease has more than half of its TTL after `by`, so that a living holder can still renew it in time.
async fn outlasts(leader: &LabMember, id: LeaseId, by: Duration) -> Result<bool, ActionError> {
    match call(leader, Request::LeaseTimeToLive { id, keys: false }).await? {
        Response::LeaseTimeToLive { ttl, granted_ttl, .. } => {
            Ok(u64::try_from(ttl - granted_ttl / 2).is_ok_and(|spare_s| spare_s > by.as_secs()))
        }
        _ => Err(ActionError::OtherResponse),
    }
}
