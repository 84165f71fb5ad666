//! Watch streams of clients: opened, used, read slowly, and resumed after a restart.

use holdfast_core::base::StreamId;
use holdfast_core::boundary::{Input, StreamOp, WatchResponse};
use holdfast_core::request::Credentials;
use holdfast_scenarios::{Action, MemberRef};

use super::{Clients, RECONNECT_NS};
use crate::checks::cluster::Checks;
use crate::history::{Lull, Stream, StreamMessage};
use crate::marks::Mark;
use crate::plan::{PlantedFault, Routing, SECOND};
use crate::rng::Rng;
use crate::workload::{AuthWorkload, Workload};
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;

/// Share of random watch clients that resume for the final reads. Each costs time, as it may read the whole history.
const RESUMED_SHARE: f64 = 0.2;
/// Share of the watches of all keys whose clients freeze, on members with a budget.
const FROZEN_SHARE: f64 = 0.2;
/// How long a frozen client may keep other watchers waiting.
const FROZEN_NS_MAX: u64 = 3 * SECOND;

/// A client that keeps one stream open at a time.
#[derive(Clone, Debug, Default)]
pub struct Slot {
    /// Index into `History::streams`; `None`: no stream is open.
    pub open: Option<usize>,
    /// Index of its first stream. Unlike the number of the slot, this is the same in a run and in its recorded plan.
    first: Option<usize>,
    /// The member of the current or last stream.
    member: Option<usize>,
    /// It belongs to the final reads of this member.
    is_final_read: bool,
    /// It belongs to a script, and only the script uses it.
    is_scripted: bool,
    /// Its client grants no credit before the recovery phase.
    never_reads: bool,
    /// How long its client takes for each response, and when it will have read all that it has received. `None`: it
    /// reads them together, after a random time.
    pub reading_ns: Option<u64>,
    read_at_ns: u64,
    /// Number of watches requested on the stream.
    created: u64,
    /// Revision at which a watch of all keys resumes; 0: there was none yet.
    resume_at: i64,
    /// Whether the first watch of the open stream covers all keys.
    watches_all: bool,
    /// Bytes delivered and not yet returned as credit.
    pub unacknowledged_bytes: u64,
    /// Whether they include a large revision beyond the member's budget.
    pub is_exempt: bool,
    /// The ticks of its member for which a client that never reads has been exempt.
    frozen_ticks: u64,
    /// Credit that the open stream has left, at least: credit in flight counts as arrived.
    pub credit_bytes: i64,
    /// When it last received events.
    served_ns: u64,
    /// At its last lull: the revision of its member, and the number of messages on the stream.
    lull: (i64, usize),
}

impl Slot {
    /// A slot for the final reads of a member.
    pub fn probe(member: usize) -> Slot {
        Slot { member: Some(member), is_final_read: true, ..Slot::default() }
    }

    /// The name of its streams in a recorded plan.
    fn name(&self) -> String {
        format!("stream{}", self.first.expect("it has had a stream"))
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub fn is_open_on(&self, member: usize) -> bool {
        self.open.is_some() && self.member == Some(member)
    }

    /// Ends the stream, as the member's process has ended.
    pub fn end(&mut self, member: usize) {
        if self.member == Some(member) {
            self.open = None;
        }
    }
}

impl Clients {
    /// Records whether events exceed the budget for them. Credit that is on its way to the member counts as arrived.
    fn note_exemption(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        slot: usize,
        response: &WatchResponse,
    ) {
        let member = env.plan.member(m);
        let Some(budget_bytes) = member.client_memory_bytes.map(|bytes| bytes / 2) else { return };
        let Some(process) = machines[m].process.as_ref().filter(|_| !response.events.is_empty()) else {
            return;
        };
        env.marks.hit_if(Mark::WatcherWaitedForMemory, process.node.event_memory().waiting_count > 0);
        let open = || self.slots.iter().filter(|slot| slot.is_open_on(m));
        let mut revisions = response.events.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision);
        let is_large = revisions.any(|events| events.len() > member.sizes.revision_events_max as usize);
        let budgeted_bytes: u64 =
            open().filter(|slot| !slot.is_exempt).map(|slot| slot.unacknowledged_bytes).sum();
        let needs_exemption = is_large && budgeted_bytes + response.credit_bytes() > budget_bytes;
        self.slots[slot].is_exempt |= needs_exemption;
    }

    /// Performs the next random operation of a watch client.
    pub fn on_stream_op(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        slot: u32,
    ) {
        if env.phase != Phase::Faults {
            return;
        }
        let pause_ns = env.random.draw_pause(env.plan.streams.every_ns);
        env.clock.schedule_after(pause_ns, Event::StreamOp { slot });
        let op = match self.slots[slot as usize].open {
            None => return self.open_random_stream(env, machines, checks, slot),
            Some(_) if self.slots[slot as usize].never_reads => return,
            Some(_) if env.random.faults.chance(0.05) => StreamOp::Close,
            Some(_) => self.workload.stream_op(self.slots[slot as usize].created),
        };
        self.perform_stream_op(env, machines, slot, op);
    }

    /// Requests progress on a random stream, at a moment at which a wrong response is most likely.
    pub fn request_progress(&mut self, env: &mut Environment, machines: &mut Machines) {
        if self.slots.is_empty() || env.phase != Phase::Faults {
            return;
        }
        let slot = env.random.pace.below(self.slots.len() as u64) as u32;
        if self.slots[slot as usize].open.is_some() && !self.slots[slot as usize].is_scripted {
            self.perform_stream_op(env, machines, slot, StreamOp::Progress);
        }
    }

    /// Sends an operation that a watch client or a script has chosen.
    pub fn perform_stream_op(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        slot: u32,
        op: StreamOp,
    ) {
        let name = self.slots[slot as usize].name();
        env.record_action(None, Action::Stream { name, op: op.clone() });
        self.send_op(env, machines, slot, op);
    }

    /// Opens a stream for a script, in a new slot or in one that it used before.
    pub fn open_scripted(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        slot: Option<u32>,
        m: usize,
        (credentials, op): (Credentials, StreamOp),
        reads: bool,
    ) -> Option<u32> {
        machines[m].run_number()?;
        let slot = slot.unwrap_or_else(|| {
            self.slots.push(Slot { is_scripted: true, ..Slot::default() });
            self.slots.len() as u32 - 1
        });
        self.open_stream(env, machines, slot, m, (credentials, op), reads);
        Some(slot)
    }

    /// Opens a stream with a watch of all keys that resumes after the last one, or with a random operation.
    fn open_random_stream(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        slot: u32,
    ) {
        let member = self.fixed_member(env, slot).unwrap_or_else(|| {
            let serving = machines.serving();
            *env.random.pace.pick(&serving)
        });
        if !accepts_streams(machines, checks, member) {
            return;
        }
        if env.random.faults.chance(0.6) {
            return self.watch_all(env, machines, slot, member, 0);
        }
        let op = self.workload.stream_op(0);
        let credentials = self.auth_workload.as_mut().map_or(Credentials::None, AuthWorkload::credentials);
        self.open_stream(env, machines, slot, member, (credentials, op), true);
    }

    /// Lets watch clients resume for the final reads.
    pub fn resume_streams(&self, env: &mut Environment) {
        for slot in self.used_slots() {
            if env.properties.resumes_all_streams || self.slot_rng(env, "resumes", slot).chance(RESUMED_SHARE)
            {
                env.clock.schedule_at(env.clock.now_ns, Event::ResumeStream { slot });
            }
        }
    }

    /// Keeps a watch of all keys open during the final reads.
    pub fn resume_stream(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        slot: u32,
    ) {
        if env.phase != Phase::FinalReads {
            return;
        }
        env.clock.schedule_after(RECONNECT_NS, Event::ResumeStream { slot });
        let Slot { open, is_final_read, .. } = self.slots[slot as usize];
        if open.is_some() {
            return;
        }
        let member = self
            .fixed_member(env, slot)
            .unwrap_or_else(|| *self.slot_rng(env, "stream", slot).pick(&machines.serving()));
        if accepts_streams(machines, checks, member) {
            let oldest = if is_final_read { self.workload.compacted().max(1) } else { 1 };
            self.watch_all(env, machines, slot, member, oldest);
        }
    }

    /// The slots that have had a stream, in the order of their first streams.
    pub fn used_slots(&self) -> Vec<u32> {
        let first = |slot: &u32| self.slots[*slot as usize].first;
        let mut used: Vec<u32> = (0..self.slots.len() as u32).filter(|slot| first(slot).is_some()).collect();
        used.sort_by_key(first);
        used
    }

    fn slot_rng(&self, env: &Environment, name: &str, slot: u32) -> Rng {
        env.random.rng_for(name, self.slots[slot as usize].first.unwrap_or(0) as u64, env.clock.now_ns)
    }

    /// The member of a client's next stream, unless the client chooses a random one.
    fn fixed_member(&self, env: &Environment, slot: u32) -> Option<usize> {
        let Slot { member, is_final_read, .. } = self.slots[slot as usize];
        member.filter(|_| is_final_read || env.plan.clients.routing == Routing::Sticky)
    }

    /// Opens a stream that watches all keys from the revision after the client's last event, or from `oldest`.
    fn watch_all(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        slot: u32,
        member: usize,
        oldest: i64,
    ) {
        let state = &mut self.slots[slot as usize];
        state.resume_at = state.resume_at.max(oldest);
        let has_moved = state.resume_at > 1 && state.member.is_some_and(|before| before != member);
        env.marks.hit_if(Mark::WatchMoved, has_moved);
        let op = StreamOp::Create(Workload::watch_all(state.resume_at));
        let credentials = self.own_credentials();
        let may_freeze = env.phase == Phase::Faults && env.plan.member(member).client_memory_bytes.is_some();
        let freezes = may_freeze && env.random.pace.chance(FROZEN_SHARE);
        self.open_stream(env, machines, slot, member, (credentials, op), !freezes);
    }

    /// Replaces the stream of a slot by one to a running member, and sends its first operation.
    pub fn open_stream(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        slot: u32,
        member: usize,
        (credentials, op): (Credentials, StreamOp),
        reads: bool,
    ) {
        if self.slots[slot as usize].is_open() {
            self.send_op(env, machines, slot, StreamOp::Close);
        }
        let run = machines[member].run_number().expect("the member is running");
        let number = env.history.streams.len();
        env.history.streams.push(Stream { member, run, messages: Vec::new(), stays_open: false });
        let state = &mut self.slots[slot as usize];
        *state = Slot {
            open: Some(number),
            first: state.first.or(Some(number)),
            member: Some(member),
            never_reads: !reads,
            created: 0,
            watches_all: is_watch_of_all_keys(&op),
            unacknowledged_bytes: 0,
            is_exempt: false,
            frozen_ticks: 0,
            lull: (0, 0),
            credit_bytes: env.plan.member(member).limits.watch_credit_bytes as i64,
            ..*state
        };
        let name = state.name();
        let by = self.user_of(&credentials);
        env.record_action(
            Some(name),
            Action::Open { to: MemberRef::Number(member), by, op: op.clone(), reads },
        );
        if self.auth_workload.is_some() {
            self.send_op(env, machines, slot, StreamOp::Open { credentials });
        }
        self.send_op(env, machines, slot, op);
    }

    /// Closes a stream that its member has reported. Its client resumes, like one whose member has stopped.
    pub fn end_unread_stream(&mut self, env: &mut Environment, machines: &mut Machines, stream: StreamId) {
        let is_unread = |slot: &Slot| slot.open == Some(stream.0 as usize) && slot.unacknowledged_bytes > 0;
        if let Some(slot) = self.slots.iter().position(is_unread) {
            env.marks.hit(Mark::UnreadStreamClosed);
            self.send_op(env, machines, slot as u32, StreamOp::Close);
        }
    }

    pub fn count_frozen_ticks(&mut self, m: usize) {
        let frozen =
            self.slots.iter_mut().filter(|slot| slot.is_exempt && slot.never_reads && slot.is_open_on(m));
        frozen.for_each(|slot| slot.frozen_ticks += 1);
    }

    /// From now on every client reads its streams.
    pub fn read_all_streams(&mut self, env: &mut Environment) {
        for slot in self.used_slots() {
            if std::mem::take(&mut self.slots[slot as usize].never_reads) {
                env.clock.schedule_at(env.clock.now_ns, Event::Credit { slot });
            }
        }
    }

    /// After a turn that leaves a node without work: records the lulls of its streams. `has_ticked_in_vain`: the turn
    /// had a tick, but it has delivered nothing, and as many watchers wait for memory as before it.
    pub fn note_lulls(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        has_ticked_in_vain: bool,
    ) {
        let Some(process) = machines[m].process.as_ref().filter(|it| it.inbox.inputs.is_empty()) else {
            return;
        };
        let memory = process.node.event_memory();
        let is_overdue = |slot: &Slot| {
            slot.is_open_on(m) && slot.frozen_ticks * env.plan.settings.heartbeat_ns > FROZEN_NS_MAX
        };
        let may_be_held = || memory.held_bytes > 0 && !self.slots.iter().any(is_overdue);
        // A watcher may wait for the memory that a stream holds for a while, and then for the next tick.
        if memory.waiting_count > 0 && (may_be_held() || !has_ticked_in_vain) {
            return;
        }
        let state = process.node.state();
        // All streams share one moment, because a recorded plan has their slots in another order.
        let mut at = None;
        for slot in
            self.slots.iter_mut().filter(|slot| slot.member == Some(m) && slot.unacknowledged_bytes == 0)
        {
            let Some(number) = slot.open else { continue };
            let lull = (state.kv.revision(), env.history.streams[number].messages.len());
            if std::mem::replace(&mut slot.lull, lull) != lull {
                let at = *at.get_or_insert_with(|| env.moment());
                env.history.lulls.entry(number).or_default().push(Lull { at, applied: state.applied.0 });
            }
        }
    }

    /// Closes all streams, except for those of a member whose watchers lag and receive nothing. If that lasts, its
    /// streams are reported as left over.
    pub fn close_served_streams(&mut self, env: &mut Environment, machines: &mut Machines) {
        for slot in self.used_slots() {
            let Slot { open: Some(_), member: Some(m), .. } = self.slots[slot as usize] else { continue };
            let lags = machines[m].process.as_ref().is_some_and(|process| process.node.watch_counts().2 > 0);
            let is_served =
                |slot: &Slot| slot.member == Some(m) && env.clock.now_ns - slot.served_ns < SECOND;
            if !lags || self.slots.iter().any(is_served) {
                self.send_op(env, machines, slot, StreamOp::Close);
            }
        }
    }

    pub fn send_op(&mut self, env: &mut Environment, machines: &mut Machines, slot: u32, op: StreamOp) {
        let number = self.slots[slot as usize].open.expect("the stream is open");
        let at = env.moment();
        let is_close = op == StreamOp::Close;
        self.slots[slot as usize].created += u64::from(matches!(op, StreamOp::Create(_)));
        env.history.streams[number].messages.push((at, StreamMessage::Op(op.clone())));
        let m = env.history.streams[number].member;
        machines.add_input(env, m, Input::Stream { stream: StreamId(number as u64), op });
        if is_close {
            self.slots[slot as usize].open = None;
        }
    }

    pub fn on_deliver(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        stream: StreamId,
        response: WatchResponse,
        applied: u64,
    ) {
        let at = env.moment();
        env.counts.deliveries += 1;
        env.marks.hit_if(Mark::WatchDenied, response.cancel_reason.contains("permission denied"));
        let number = stream.0 as usize;
        let slot = self.slots.iter().position(|slot| slot.open == Some(number));
        if let Some(slot) = slot {
            self.check_credit(env, slot, &response);
            self.note_exemption(env, machines, m, slot, &response);
            self.take_delivery(env, slot as u32, &response);
        }
        match env.history.streams.get_mut(number) {
            Some(recorded) if Some(recorded.run) == machines[m].run_number() => {
                // Responses in flight are dropped when the stream is closed.
                if slot.is_some() {
                    recorded.messages.push((at, StreamMessage::Delivered(response, applied)));
                }
            }
            _ => env.fail(
                "watch",
                "delivery-has-stream",
                format!("a response on stream {stream}, which this process run does not have: {response:?}"),
            ),
        }
    }

    /// Checks that nothing is delivered without credit, so that the memory used for a slow watcher is bounded.
    pub fn check_credit(&mut self, env: &mut Environment, slot: usize, response: &WatchResponse) {
        let bytes = response.credit_bytes() as i64;
        let credit = self.slots[slot].credit_bytes;
        self.slots[slot].credit_bytes -= bytes;
        if bytes > 0 && credit <= 0 {
            let what = format!("{bytes} bytes are delivered on a watch stream whose credit is {credit}");
            env.fail("memory", "credit-of-client", what);
        }
    }

    fn take_delivery(&mut self, env: &mut Environment, slot: u32, response: &WatchResponse) {
        let state = &mut self.slots[slot as usize];
        if state.watches_all && response.watch_id.0 == 0 {
            if response.canceled && response.compact_revision > 0 {
                state.resume_at = response.compact_revision;
            } else if let Some(event) = response.events.last() {
                state.resume_at = event.kv.mod_revision + 1;
            }
        }
        if !response.events.is_empty() {
            state.served_ns = env.clock.now_ns;
        }
        let is_first = state.unacknowledged_bytes == 0;
        state.unacknowledged_bytes += response.credit_bytes();
        if state.never_reads {
            return;
        }

        if let Some(reading_ns) = state.reading_ns {
            if !response.events.is_empty() {
                state.read_at_ns = state.read_at_ns.max(env.clock.now_ns) + reading_ns;
                env.clock.schedule_at(
                    state.read_at_ns,
                    Event::EventsRead { slot, bytes: response.credit_bytes() },
                );
            }
        } else if is_first {
            let (low, high) = env.plan.streams.credit_ns;
            let member = state.member.map_or(0, |member| member as u64);
            let pause_ns = env.random.rng_for("credit", member, env.clock.now_ns).between(low, high);
            env.clock.schedule_after(pause_ns, Event::Credit { slot });
        }
    }

    pub fn on_credit(&mut self, env: &mut Environment, machines: &mut Machines, slot: u32) {
        self.grant_credit(env, machines, slot, self.slots[slot as usize].unacknowledged_bytes);
    }

    pub fn grant_credit(&mut self, env: &mut Environment, machines: &mut Machines, slot: u32, bytes: u64) {
        let state = &mut self.slots[slot as usize];
        state.unacknowledged_bytes -= bytes;
        state.is_exempt &= state.unacknowledged_bytes > 0;
        state.frozen_ticks = 0;
        if state.open.is_some() && bytes > 0 {
            if env.plan.planted != Some(PlantedFault::IgnoredCredit) {
                state.credit_bytes += bytes as i64;
            }
            self.send_op(env, machines, slot, StreamOp::Credit { bytes });
        }
    }

    /// Marks the streams that are open at the end: they must have received everything.
    pub fn mark_survivors(&self, env: &mut Environment, machines: &Machines, checks: &Checks) {
        // A member that has not noticed its removal receives no events any more.
        let members: Vec<usize> = checks.healthy(machines).collect();
        for slot in &self.slots {
            if let Some(number) = slot.open.filter(|_| slot.member.is_some_and(|m| members.contains(&m))) {
                env.history.streams[number].stays_open = true;
            }
        }
    }
}

/// The server of a learner refuses watch streams, as in etcd.
pub fn accepts_streams(machines: &Machines, checks: &Checks, m: usize) -> bool {
    machines.serving_run(m).is_some() && !checks.is_learner(machines, m)
}

fn is_watch_of_all_keys(op: &StreamOp) -> bool {
    matches!(op, StreamOp::Create(create) if create.key[..] == [0] && create.range_end[..] == [0])
}
