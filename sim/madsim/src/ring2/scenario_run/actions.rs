//! What the steps of a scenario do to machines, links and the membership.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::boundary::StreamOp;
use holdfast_core::request::{Request, Response};
use holdfast_core::storage::checkpoint::files::DIR as CHECKPOINTS;
use holdfast_net::peer::Block;
use holdfast_scenarios::{
    Action, Cluster, DamageKind, Down, MemberGroup, Part, RequestOutcome, ScenarioStep, StepRequest, links,
    request_about,
};
use tokio::sync::watch;
use tokio::time::sleep;

use super::super::cluster::SimCluster;
use super::super::member::{SimMember, Start, ip};
use super::super::random_run::lock;
use super::super::requests::ScriptedRequest;
use super::super::scripted_watch::ScriptedWatch;
use super::{Named, REQUEST_DELAY_NS_MAX, RESTART_NS, ScenarioRun, parts};
use crate::clients::trace;
use holdfast_sim::disk::DiskFaults;
use holdfast_sim::plan::{MS, SECOND};
use holdfast_sim::script::{Script, Stage};

impl Cluster for ScenarioRun {
    fn member_count(&self) -> usize {
        lock(&self.cluster).members.len()
    }

    fn leader(&self) -> Option<usize> {
        lock(&self.cluster).leader()
    }

    fn old_leader(&self) -> Option<usize> {
        lock(&self.cluster).observe().old_leader()
    }

    fn follower(&self) -> Option<usize> {
        let is_follower = |member: &&Arc<SimMember>| member.serves() && !member.is_leader();
        lock(&self.cluster).members.iter().find(is_follower).map(|member| member.number)
    }

    fn named(&self, name: &str) -> Option<usize> {
        if let Some(Named::Member(m)) = self.script.names.get(name) { Some(*m) } else { None }
    }

    fn has_caught_up(&self, m: usize) -> bool {
        let cluster = lock(&self.cluster);
        let raft = |member: &Arc<SimMember>| Some(member.handles()?.metrics.raft);
        let committed = cluster.members.iter().filter_map(raft).map(|raft| raft.committed.get()).max();
        raft(&cluster.members[m]).is_none_or(|raft| Some(raft.applied.get()) == committed)
    }

    fn has_response(&self, name: &str) -> bool {
        let Some(Named::Request(outcome)) = self.script.names.get(name) else { return false };
        let outcome = outcome.lock().expect("no thread panics while it holds the lock");
        matches!(*outcome, Some(RequestOutcome::Responded(_)))
    }
}

impl Stage for ScenarioRun {
    type Named = Named;

    fn script(&self) -> &Script<Named> {
        &self.script
    }

    fn script_mut(&mut self) -> &mut Script<Named> {
        &mut self.script
    }

    fn now_ns(&self) -> u64 {
        self.shared.now_ns()
    }

    fn accepts_steps(&self) -> bool {
        self.failed.is_none() && self.now_ns() >= self.busy_until_ns
    }

    fn schedule_step(&mut self, number: u32, at_ns: u64) {
        self.scheduled = Some((number, at_ns));
    }

    /// `perform_steps` asks for the next step itself.
    fn schedule_next_step(&mut self, _number: u32) {}

    fn member_states(&self) -> String {
        let cluster = lock(&self.cluster);
        let states = cluster.members.iter().enumerate().map(|(m, member)| {
            match (member.is_leader(), member.serves()) {
                (true, _) => format!("m{m} leads"),
                (false, true) => format!("m{m} serves"),
                (false, false) => format!("m{m} is down"),
            }
        });
        states.collect::<Vec<_>>().join(", ")
    }

    fn fail(&mut self, check: &'static str, _rule: &'static str, what: String) {
        let check = match check {
            "expect" => "safety/expect",
            "no_progress" => "liveness/progress",
            _ => "script/step",
        };
        self.failed.get_or_insert(format!("{check}  {what}"));
    }

    fn perform(&mut self, number: usize, step: &ScenarioStep) -> Result<Option<Named>, String> {
        trace::add_line(|| {
            format!("{:?} step of line {}: {:?}", self.shared.began.elapsed(), step.line, step.action)
        });
        let action = step.action.resolved(self).map_err(|error| error.to_string())?;
        let cluster = Arc::clone(&self.cluster);
        let cluster = &mut lock(&cluster);
        match action {
            Action::Wait => {}
            Action::Member(member) => return Ok(Some(Named::Member(member.number()))),
            Action::CutLinks(links) => {
                cluster.cut(&links);
                return Ok(Some(Named::Cut(links)));
            }
            Action::CutClients(members) => {
                members.numbers().into_iter().for_each(|m| cluster.cut_clients(m, true));
            }
            Action::Firewall { from, to } => {
                let pairs = links(&from.numbers(), &to.numbers(), false);
                cluster.block(&pairs, Some(Block::Reject));
                return Ok(Some(Named::Firewall(pairs)));
            }
            Action::Heal(name) => self.heal(cluster, name.as_deref()),
            Action::Crash { members, power, down } => {
                members.numbers().into_iter().for_each(|m| self.crash(cluster, m, power, down));
            }
            Action::Start(members) => members.numbers().into_iter().for_each(|m| self.start(cluster, m)),
            Action::Wipe { member, returns_ns } => self.wipe(member.number(), returns_ns, cluster),
            Action::Pause { members, lasts_ns } => {
                for m in members.numbers() {
                    cluster.pause(m);
                    self.run_later(lasts_ns, move |cluster| cluster.resume(m));
                }
            }
            Action::DisturbFlush { member, occurrence, fault } => {
                cluster.members[member.number()].disk.lock().plan_flush_fault(occurrence, fault);
            }
            Action::SlowDisk { members, sync_ns } => {
                each_disk(cluster, &members, |faults| faults.sync_ns = (sync_ns, sync_ns));
            }
            // Without any capacity, even overwriting fails, as on a file system that copies on write.
            Action::FillDisk(members) => each_disk(cluster, &members, |faults| faults.capacity_bytes = 0),
            Action::DamagePart { member, part: Part::Checkpoint, kind } => {
                self.damage_checkpoint(cluster, member.number(), kind)?;
            }
            Action::Clog { from, to, lasts_ns } => {
                let links = [(from.number(), to.number())];
                cluster.cut(&links);
                self.run_later(lasts_ns, move |cluster| cluster.heal(&links));
            }
            Action::Clock { member, rate } => cluster.members[member.number()].clock.set_rate(rate),
            Action::Call { to, call } => {
                return Ok(Some(self.send_request(cluster, number, to.number(), &call)));
            }
            Action::Open { to, op, reads, .. } => {
                return Ok(Some(self.open_stream(cluster, to.number(), &op, reads)));
            }
            Action::Stream { name, op } => match self.script.names.get(&name) {
                Some(Named::Stream(stream)) => stream.send(&self.shared, &op),
                _ => return Err(format!("`{name}` is not a stream")),
            },
            other => return Err(format!("ring 2 does not support {other:?}")),
        }
        Ok(None)
    }
}

fn each_disk(cluster: &SimCluster, members: &MemberGroup, change: impl Fn(&mut DiskFaults)) {
    members.numbers().into_iter().for_each(|m| change(&mut cluster.members[m].disk.lock().faults));
}

impl ScenarioRun {
    fn send_request(&mut self, cluster: &SimCluster, step: usize, m: usize, call: &StepRequest) -> Named {
        let subject = call.subject.as_ref().map(|member| self.ids[member.number()]);
        let mut request = request_about(&call.request, subject);
        if let Request::MemberAdd { peer_urls, .. } = &mut request {
            *peer_urls = vec![format!("http://{}:2380", ip(self.ids.len()))];
        }
        let timeout = Duration::from_nanos(call.timeout_ns);
        let request =
            ScriptedRequest { client: step as u64, request, timeout, member: cluster.members[m].clone() };
        let outcome = request.send(&cluster.clients, &self.shared);
        self.script.add_request(step, step as u32);
        self.requests.push((step as u32, outcome.clone()));
        if !call.waits {
            // The next request must arrive after this one, even if its connection is faster.
            self.busy_until_ns = self.now_ns() + REQUEST_DELAY_NS_MAX;
        }
        Named::Request(outcome)
    }

    fn open_stream(&mut self, cluster: &SimCluster, m: usize, op: &StreamOp, reads: bool) -> Named {
        let end_signal = watch::Sender::new(false);
        let (clients, member, end) = (&cluster.clients, &cluster.members[m], end_signal.subscribe());
        let stream = ScriptedWatch::open(clients, &self.shared, member, reads, end);
        self.end_signals.push(end_signal);
        stream.send(&self.shared, op);
        Named::Stream(stream)
    }

    /// Starts a member that is down, or a new one.
    fn start(&mut self, cluster: &mut SimCluster, m: usize) {
        self.down.lock().expect("no thread panics while it holds this").remove(&m);
        match cluster.members.get(m) {
            Some(member) => member.start(),
            None => self.add_member(cluster, m),
        }
    }

    /// A member loses its disk. It restarts after this time, or never.
    fn wipe(&mut self, m: usize, returns_ns: Option<u64>, cluster: &SimCluster) {
        cluster.members[m].wipe();
        self.down.lock().expect("no thread panics while it holds this").insert(m);
        if let Some(after_ns) = returns_ns {
            let member = cluster.members[m].clone();
            self.run_later(after_ns, move |_| member.start());
        }
    }

    fn crash(&mut self, cluster: &SimCluster, m: usize, power: bool, down: Down) {
        cluster.members[m].kill(power);
        self.down.lock().expect("no thread panics while it holds the lock").insert(m);
        match down {
            Down::Random => {
                let after_ns = self.rng.log_between(100 * MS, 2 * SECOND);
                self.start_later(m, after_ns, cluster);
            }
            Down::For(after_ns) => self.start_later(m, after_ns, cluster),
            Down::UntilStarted => {}
        }
    }

    /// Ends the partition or the firewall with this name, or all of them and all full disks.
    fn heal(&self, cluster: &mut SimCluster, name: Option<&str>) {
        match name.and_then(|name| self.script.names.get(name)) {
            Some(Named::Cut(links)) => cluster.heal(links),
            Some(Named::Firewall(pairs)) => cluster.block(pairs, None),
            _ => {
                cluster.heal_all();
                cluster.open_firewalls(|_| true);
                cluster.members.iter().for_each(|member| member.disk.free());
                for member in cluster.members.iter().filter(|_| self.plan.is_like_lab()) {
                    member.disk.lock().faults.sync_ns = self.plan.member(member.number).disk.sync_ns;
                    cluster.resume(member.number);
                }
            }
        }
    }

    /// Damages the newest checkpoint of a member. Errors: it has none.
    fn damage_checkpoint(&mut self, cluster: &SimCluster, m: usize, kind: DamageKind) -> Result<(), String> {
        let mut disk = cluster.members[m].disk.lock();
        let newest = disk.list(CHECKPOINTS).into_iter().rfind(|name| name.ends_with(".ckpt"));
        let newest = newest.ok_or_else(|| format!("m{m} has no files in {CHECKPOINTS}"))?;
        let length = disk.length(&newest).expect("it was just listed");
        disk.damage(&newest, self.rng.below(length), kind.draw(&mut self.rng, length));
        Ok(())
    }

    fn run_later(&self, after_ns: u64, action: impl FnOnce(&SimCluster) + Send + 'static) {
        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            sleep(Duration::from_nanos(after_ns)).await;
            action(&lock(&cluster));
        });
    }

    fn start_later(&self, m: usize, after_ns: u64, cluster: &SimCluster) {
        let (member, down) = (cluster.members[m].clone(), self.down.clone());
        tokio::spawn(async move {
            sleep(Duration::from_nanos(after_ns)).await;
            down.lock().expect("no thread panics while it holds the lock").remove(&m);
            member.start();
        });
    }

    /// Restarts members whose process ended by itself, after a while.
    pub(super) fn restart_stopped(&self, cluster: &SimCluster) {
        for member in cluster
            .members
            .iter()
            .filter(|member| !member.is_up() && !member.is_removed() && !member.is_wiped())
        {
            if self.down.lock().expect("no thread panics while it holds the lock").insert(member.number) {
                self.start_later(member.number, RESTART_NS, cluster);
            }
        }
    }

    /// Creates the machine of a new member, which joins the current members.
    fn add_member(&self, cluster: &mut SimCluster, m: usize) {
        let is_current = |member: &&Arc<SimMember>| !member.is_removed_by_operator();
        let others = cluster.members.iter().filter(is_current).map(|member| member.number).collect();
        cluster.add(parts(&self.plan, m, &Start::Join(others)));
    }

    /// Updates the list of members after a membership request.
    pub(super) fn update_members(&mut self, outcome: &RequestOutcome) {
        match outcome {
            RequestOutcome::Responded(Ok(Response::MemberAdd { member, .. })) => self.ids.push(member.id),
            RequestOutcome::Responded(Ok(Response::MemberRemove { members, .. })) => {
                let is_removed = |m: &usize| members.iter().all(|member| member.id != self.ids[*m]);
                let cluster = lock(&self.cluster);
                (0..cluster.members.len())
                    .filter(is_removed)
                    .for_each(|m| cluster.members[m].record_removal());
            }
            _ => {}
        }
    }
}
