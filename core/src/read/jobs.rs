//! Shares the work of a turn, and the memory for responses, among the reads that are ready.
//!
//! Renewals, new reads and long reads each have their own queue and their own work in a turn, so that short requests do
//! not wait behind scans. Within each queue, clients take turns. A read that finds no memory, or whose client has
//! other large responses (`turns`), drops its keys, waits without any, and then starts again.

use super::fair_queue::FairQueue;
use super::job::{Job, Progress};
use super::memory::{Hold, Memory, MemoryUse, READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use super::turns::Turns;
use super::{Query, Read, ReadContext, ReadReply, ReadResult};
use crate::base::{Instant, Revision, WaiterId};
use crate::boundary::UNREAD_NS;
use crate::holdings::Holdings;
use crate::lease::Deadlines;
use crate::memory::Room;
use crate::peer::Caller;
use crate::request::Response;
use crate::sizes::Sizes;
use crate::status::Status;
use crate::txn::Ranges;
use crate::work;

/// The reads that are being executed.
#[derive(Default)]
pub(crate) struct Jobs {
    pub sizes: Sizes,
    /// By `Class`.
    queues: [FairQueue<Job>; 3],
    /// The units of the last `step`.
    work_done: u64,
    /// `None`: responses may take any amount of memory.
    memory: Option<Memory>,
    /// Whether a read has found no room since the last tick. The waiting ones then do not try again.
    lacks_room: bool,
    /// Since when that has been so, without a tick at which no read has waited for memory.
    short_since: Option<Instant>,
    /// What such a read asks of the largest client.
    claim_bytes: Option<u64>,
    turns: Turns,
    /// Reads that wait for memory.
    waiting: FairQueue<Waiting>,
    /// How long a read waits for memory while no other one receives any.
    patience_ns: u64,
    /// When a waiting read last became exempt from the budget.
    advanced_at: Instant,
}

#[derive(Clone, Copy)]
enum Class {
    Renewal,
    New,
    Long,
}

/// Whether a job may keep what it has read.
enum Holding {
    /// Its response does not count, and has not before.
    Small,
    /// It has no response that counts, but may have had one.
    Nothing,
    Response,
    AfterOwnResponses,
    /// With the size that it has reached.
    AfterOtherResponses(Hold),
    Never,
}

struct Waiting {
    job: Job,
    waiter: WaiterId,
    since: Instant,
    /// The size of the response when it was dropped.
    reached: Hold,
}

impl Jobs {
    pub fn limit_memory(&mut self, budget_bytes: u64, patience_ns: u64) {
        assert!(self.memory.is_none(), "the budget is set once");
        self.memory = Some(Memory::new(budget_bytes));
        self.patience_ns = patience_ns;
    }

    pub fn start(&mut self, read: Read) {
        let class = if matches!(read.query, Query::KeepAlive(_)) { Class::Renewal } else { Class::New };
        self.push(class, Job::query(read));
    }

    /// Reads the `ranges` that the response to an applied write lacks, and then returns it.
    pub fn complete_write(&mut self, caller: Caller, outline: Response, ranges: Ranges) {
        self.push(Class::New, Job::write(caller, outline, ranges));
    }

    fn push(&mut self, class: Class, job: Job) {
        // The reads of other members share the turns of one client.
        let client = if let Caller::Local(waiter) = job.caller() { waiter.client() } else { u16::MAX };
        self.queues[class as usize].push(client, job);
    }

    pub fn work_done(&self) -> u64 {
        self.work_done
    }

    pub fn count(&self) -> usize {
        self.queues.iter().map(FairQueue::len).sum::<usize>()
            + self.waiting.len()
            + self.turns.postponed_count()
    }

    pub fn has_work(&self) -> bool {
        let may_resume = !self.lacks_room && self.memory.as_ref().is_some_and(|memory| !memory.has_exempt());
        self.queues.iter().any(|queue| !queue.is_empty())
            || self.turns.has_changed()
            || (may_resume && !self.waiting.is_empty())
    }

    pub fn pinned_revision(&self) -> Option<Revision> {
        let waiting = self.waiting.iter().map(|waiting| &waiting.job);
        self.queues.iter().flat_map(FairQueue::iter).chain(waiting).filter_map(Job::revision).min()
    }

    pub fn memory_use(&self) -> MemoryUse {
        self.memory.as_ref().map(|memory| memory.usage(self.waiting.len() as u64)).unwrap_or_default()
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.memory.as_ref().map_or(0, Memory::allocated_bytes)
    }

    /// The responses that keep others waiting, because their clients do not read them.
    pub fn unread_responses(&self, now: Instant) -> impl Iterator<Item = WaiterId> {
        let is_needed = !self.waiting.is_empty() || self.delays_compaction();
        let held = self.memory.iter().filter(move |_| is_needed).flat_map(Memory::returned);
        held.filter(move |(_, hold)| now.since_ns(hold.since) >= UNREAD_NS).map(|(waiter, _)| waiter)
    }

    /// The responses that keep replaced blocks, and have had as much time as a request may take.
    pub fn obstructing_responses(&self, now: Instant) -> impl Iterator<Item = WaiterId> {
        let is_obstructing =
            move |hold: &Hold| hold.retired_bytes > 0 && now.since_ns(hold.since) >= self.patience_ns;
        self.memory
            .iter()
            .flat_map(Memory::returned)
            .filter(move |(_, hold)| is_obstructing(hold))
            .map(|(waiter, _)| waiter)
    }

    pub fn held_responses(&self) -> impl Iterator<Item = (WaiterId, u64)> {
        self.memory
            .iter()
            .flat_map(Memory::returned)
            .map(|(waiter, hold)| (waiter, hold.own_bytes() + hold.retired_bytes))
    }

    /// The reads that wait for memory, or for their turn.
    pub fn waiters(&self) -> impl Iterator<Item = WaiterId> {
        self.waiting.iter().map(|waiting| waiting.waiter).chain(self.turns.postponed())
    }

    /// `event_bytes`: what watch events have taken of the room.
    pub fn set_room(&mut self, room: Room, event_bytes: u64) {
        if let Some(memory) = &mut self.memory {
            memory.room = room;
            memory.usable_bytes = room.left_by(event_bytes);
        }
    }

    /// Whether a read has waited for room since the last tick.
    pub fn lacks_room(&self) -> bool {
        self.lacks_room
    }

    pub fn take_claim(&mut self) -> Option<u64> {
        self.claim_bytes.take()
    }

    pub fn on_retired(&mut self, bytes: u64) {
        self.memory.iter_mut().filter(|_| bytes > 0).for_each(|memory| memory.on_retired(bytes));
    }

    pub fn delays_compaction(&self) -> bool {
        self.memory.as_ref().is_some_and(Memory::delays_compaction)
    }

    /// Whether the response to this waiter has been returned, and still counts against the budget.
    pub fn holds_response(&self, waiter: WaiterId) -> bool {
        self.memory.as_ref().is_some_and(|memory| memory.is_returned(waiter))
    }

    /// Frees the memory of a response.
    pub fn release(&mut self, waiter: WaiterId) {
        self.memory.as_mut().and_then(|memory| memory.release(waiter));
        self.turns.end(waiter);
    }

    pub fn on_state_replaced(&mut self) {
        let waiting = self.waiting.iter_mut().map(|waiting| &mut waiting.job);
        self.queues.iter_mut().flat_map(FairQueue::iter_mut).chain(waiting).for_each(Job::on_state_replaced);
    }

    /// Drops the reads of callers that no longer wait.
    pub fn abandon(&mut self, is_gone: impl Fn(WaiterId) -> bool) {
        self.waiting.retain(|waiting| !is_gone(waiting.waiter));
        self.turns.abandon(&is_gone);
        for queue in &mut self.queues {
            queue.retain(|job| match job.caller() {
                Caller::Local(waiter) if is_gone(waiter) => {
                    self.memory.as_mut().and_then(|memory| memory.release(waiter));
                    false
                }
                _ => true,
            });
        }
    }

    /// Lets one waiting read try again if the budget has room for twice what it had reached, and refuses those that
    /// have waited too long.
    pub fn on_tick(&mut self, now: Instant, results: &mut Vec<ReadReply>) {
        let Some(memory) = &self.memory else { return };
        self.turns.end_old(now);
        self.lacks_room = false;
        self.short_since.take_if(|_| self.waiting.is_empty() && !memory.has_exempt());
        if let Some(waiting) = self.waiting.pop_where(|waiting| memory.fits(&waiting.reached, 2)) {
            self.push(Class::Long, waiting.job);
        }
        self.waiting.retain(|Waiting { job, since, .. }| {
            let is_over = now.since_ns(self.advanced_at.max(*since)) >= self.patience_ns;
            if is_over {
                results.push((job.caller(), ReadResult::Done(Err(status_without_memory(job)))));
            }
            !is_over
        });
    }

    /// Executes each queue in slices, until it is empty or has done `work_max`. Passes each job that leaves the queues
    /// to `on_end`, with the reason.
    pub(super) fn step(
        &mut self,
        ctx: &ReadContext<'_>,
        mut deadlines: Option<&mut Deadlines>,
        work_max: u32,
        mut on_end: impl FnMut(Job, Progress),
    ) {
        self.resume_waiting(ctx.now);
        self.work_done = 0;

        let Sizes { first_slice_work_max: first_max, slice_work_max: later_max, floor_long_work, .. } =
            self.sizes;
        let long_work_max = (work_max / 10).max(floor_long_work).min(work_max);
        for (class, work_max, slice_max) in [
            (Class::Renewal, work_max, first_max),
            (Class::New, work_max, first_max),
            (Class::Long, long_work_max, later_max),
        ] {
            let mut work = work_max;
            while work > 0
                && let Some(mut job) = self.queues[class as usize].pop()
            {
                let slice = work.min(slice_max);
                // The first unit is for starting the slice, unless it is the only one.
                let mut remaining = (slice - 1).max(1);
                let progress = job.step(ctx, &self.sizes, deadlines.as_deref_mut(), &mut remaining);
                work -= (slice - remaining).max(1);
                work::spend_bytes(&mut work, job.copied_bytes());
                if let Some((job, progress)) = self.requeue(job, progress, ctx) {
                    on_end(job, progress);
                }
                self.resume_waiting(ctx.now);
            }
            self.work_done += u64::from(work_max - work);
        }
    }

    /// Counts the memory of a job after a slice, and queues it again. Returns it if it has ended.
    fn requeue(
        &mut self,
        mut job: Job,
        progress: Progress,
        ctx: &ReadContext<'_>,
    ) -> Option<(Job, Progress)> {
        if let Caller::Local(waiter) = job.caller() {
            let is_returned = matches!(progress, Progress::Done(Ok(_)));
            let verdict = match progress {
                Progress::More | Progress::Done(Ok(_)) => self.try_hold(waiter, &job, is_returned, ctx),
                _ => Holding::Nothing,
            };

            match verdict {
                Holding::Response => {}
                Holding::Small if is_returned => self.turns.end(waiter),
                Holding::Small => {}
                Holding::Nothing => self.release(waiter),
                Holding::Never => {
                    self.release(waiter);
                    let status = status_without_memory(&job);
                    return Some((job, Progress::Done(Err(status))));
                }
                Holding::AfterOwnResponses => {
                    job.restart();
                    self.turns.postpone(waiter, is_returned, job);
                    return None;
                }
                Holding::AfterOtherResponses(reached) => {
                    self.release(waiter);
                    job.restart();
                    self.waiting.push(waiter.client(), Waiting { job, waiter, since: ctx.now, reached });
                    return None;
                }
            }
        }

        if !matches!(progress, Progress::More) {
            return Some((job, progress));
        }
        self.push(Class::Long, job);
        None
    }

    fn try_hold(&mut self, waiter: WaiterId, job: &Job, is_returned: bool, ctx: &ReadContext<'_>) -> Holding {
        let (bytes, largest_bytes) = job.held_bytes();
        let counts = |memory: &&mut Memory| !memory.is_small(bytes) || memory.is_holder(waiter);
        let Some(memory) = self.memory.as_mut().filter(counts) else { return Holding::Small };

        let now = ctx.now;
        let allocated_bytes = job.allocated_bytes();
        let hold = Hold {
            bytes,
            is_returned,
            since: now,
            allocated_bytes,
            encoded_bytes: (2 * bytes).min(self.sizes.floor_encoded_bytes.into()),
            store_bytes: ctx.state.kv.allocated_bytes(),
            retired_bytes: 0,
        };

        // The ranges of a write do not wait for a turn, since they would keep its history from being compacted.
        let needs_turn = matches!(job, Job::Query(_)) && !memory.is_holder(waiter);
        if needs_turn && !self.turns.try_begin(waiter, is_returned, now, self.sizes.floor_unsent_bytes.into())
        {
            return Holding::AfterOwnResponses;
        }

        let lacks_room = memory.exceeds_room(waiter, allocated_bytes);
        let claim_bytes = memory.room.claim(allocated_bytes).filter(|_| allocated_bytes > memory.room.bytes);
        let may_get_room = claim_bytes.is_some() || allocated_bytes <= memory.room.bytes;
        let has_lasted = self.short_since.is_some_and(|since| now.since_ns(since) >= self.patience_ns);
        if (lacks_room && (!may_get_room || has_lasted)) || memory.is_too_large(bytes - largest_bytes) {
            return Holding::Never;
        }

        if lacks_room || !memory.try_hold(waiter, hold) {
            self.lacks_room |= lacks_room;
            self.short_since = self.short_since.or(lacks_room.then_some(now));
            self.claim_bytes = self.claim_bytes.max(claim_bytes);
            return Holding::AfterOtherResponses(hold);
        }

        if is_returned && !memory.is_holder(waiter) {
            return Holding::Nothing;
        }
        if is_returned {
            self.turns.on_returned(waiter, bytes);
        }
        Holding::Response
    }

    /// Continues the reads whose turn has come. Exempts the next one that waits for memory from the budget, if no other
    /// response is exempt.
    fn resume_waiting(&mut self, now: Instant) {
        while let Some(job) = self.turns.take_next(now, self.sizes.floor_unsent_bytes.into()) {
            self.push(Class::Long, job);
        }

        if let Some(memory) = &mut self.memory
            && !memory.has_exempt()
            && !self.lacks_room
            && let Some(Waiting { job, waiter, .. }) = self.waiting.pop()
        {
            memory.exempt(waiter);
            self.advanced_at = now;
            self.push(Class::Long, job);
        }
    }

    pub fn assert_invariants(&self) {
        self.turns.assert_invariants();
        if let Some(memory) = &self.memory {
            memory.assert_invariants();
            let running_count = self.count() - self.waiting.len();
            assert!(memory.unfinished_count() <= running_count, "memory is freed with its read");
            let is_holder = |waiting: &Waiting| memory.is_holder(waiting.waiter);
            assert!(!self.waiting.iter().any(is_holder), "a read waits without any memory");
        }
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Jobs {
            queues,
            memory,
            turns,
            waiting,
            lacks_room,
            short_since,
            claim_bytes,
            sizes: _,
            work_done: _,
            patience_ns: _,
            advanced_at: _,
        } = self;
        held.count("queues of running reads", queues.iter().filter(|queue| !queue.is_empty()).count());
        held.count("clients with large responses", turns.client_count());
        held.flag("queue of reads that wait for memory", !waiting.is_empty());
        held.flag(
            "shortage of room for reads",
            *lacks_room || short_since.is_some() || claim_bytes.is_some(),
        );
        if let Some(memory) = memory {
            memory.add_holdings(held);
        }
    }
}

fn status_without_memory(job: &Job) -> Status {
    match job {
        Job::Query(_) => READ_WITHOUT_MEMORY,
        Job::Write(_) => WRITE_WITHOUT_MEMORY,
    }
}
