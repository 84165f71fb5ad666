//! Shares the work of a turn, and the memory for responses, among the reads that are ready.
//!
//! Renewals, new reads and long reads each have their own queue and their own work in a turn, so that short requests do
//! not wait behind scans. Within each queue, clients take turns. A read that finds no memory drops its keys, waits
//! without any, and then starts again.

use super::fair_queue::FairQueue;
use super::job::{Job, Progress};
use super::memory::{Hold, Memory, MemoryUse, READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use super::{Query, Read, ReadContext, ReadReply, ReadResult};
use crate::base::{Instant, Revision, WaiterId};
use crate::holdings::Holdings;
use crate::lease::Deadlines;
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
    /// The memory that the rest of the member leaves for responses. `None`: it has no limit.
    pub spare_bytes: Option<u64>,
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

struct Waiting {
    job: Job,
    waiter: WaiterId,
    since: Instant,
    /// The size of the response when it was dropped.
    reached_bytes: u64,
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
        self.queues.iter().map(FairQueue::len).sum::<usize>() + self.waiting.len()
    }

    pub fn has_work(&self) -> bool {
        let may_resume = self.memory.as_ref().is_some_and(|memory| !memory.has_exempt());
        self.queues.iter().any(|queue| !queue.is_empty()) || (may_resume && !self.waiting.is_empty())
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
        self.memory.iter().filter(|_| !self.waiting.is_empty()).flat_map(move |memory| memory.unread(now))
    }

    /// Whether the response to this waiter has been returned, and still counts against the budget.
    pub fn holds_response(&self, waiter: WaiterId) -> bool {
        self.memory.as_ref().is_some_and(|memory| memory.is_returned(waiter))
    }

    /// Frees the memory of a response.
    pub fn release(&mut self, waiter: WaiterId) {
        self.memory.iter_mut().for_each(|memory| memory.release(waiter));
    }

    pub fn on_state_replaced(&mut self) {
        let waiting = self.waiting.iter_mut().map(|waiting| &mut waiting.job);
        self.queues.iter_mut().flat_map(FairQueue::iter_mut).chain(waiting).for_each(Job::on_state_replaced);
    }

    /// Drops the reads of callers that no longer wait.
    pub fn abandon(&mut self, is_gone: impl Fn(WaiterId) -> bool) {
        self.waiting.retain(|waiting| !is_gone(waiting.waiter));
        for queue in &mut self.queues {
            queue.retain(|job| match job.caller() {
                Caller::Local(waiter) if is_gone(waiter) => {
                    self.memory.iter_mut().for_each(|memory| memory.release(waiter));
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
        if let Some(waiting) = self.waiting.pop_where(|waiting| memory.fits(2 * waiting.reached_bytes)) {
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
        let Sizes { first_slice_work_max: first_max, slice_work_max: later_max, .. } = self.sizes;
        self.work_done = 0;
        for (class, slice_max) in
            [(Class::Renewal, first_max), (Class::New, first_max), (Class::Long, later_max)]
        {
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
                if let Some((job, progress)) = self.requeue(job, progress, ctx.now) {
                    on_end(job, progress);
                }
                self.resume_waiting(ctx.now);
            }
            self.work_done += u64::from(work_max - work);
        }
    }

    /// Counts the memory of a job after a slice, and queues it again. Returns it if it has ended.
    fn requeue(&mut self, mut job: Job, progress: Progress, now: Instant) -> Option<(Job, Progress)> {
        if let (Some(memory), Caller::Local(waiter)) = (&mut self.memory, job.caller()) {
            let (bytes, largest_bytes) = job.held_bytes();
            let is_returned = matches!(progress, Progress::Done(Ok(_)));
            let allocated_bytes = job.allocated_bytes();
            let exceeds_spare =
                self.spare_bytes.is_some_and(|spare| memory.exceeds_spare(allocated_bytes, spare));
            if !is_returned && !matches!(progress, Progress::More) {
                memory.release(waiter);
            } else if exceeds_spare || memory.is_too_large(bytes - largest_bytes) {
                memory.release(waiter);
                let status = status_without_memory(&job);
                return Some((job, Progress::Done(Err(status))));
            } else if !memory.try_hold(waiter, Hold { bytes, is_returned, since: now, allocated_bytes }) {
                job.restart();
                self.waiting.push(waiter.client(), Waiting { job, waiter, since: now, reached_bytes: bytes });
                return None;
            }
        }
        if !matches!(progress, Progress::More) {
            return Some((job, progress));
        }
        self.push(Class::Long, job);
        None
    }

    /// Exempts the next waiting read from the budget, if no other response is exempt.
    fn resume_waiting(&mut self, now: Instant) {
        if let Some(memory) = &mut self.memory
            && !memory.has_exempt()
            && let Some(Waiting { job, waiter, .. }) = self.waiting.pop()
        {
            memory.exempt(waiter);
            self.advanced_at = now;
            self.push(Class::Long, job);
        }
    }

    pub fn assert_invariants(&self) {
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
            waiting,
            spare_bytes: _,
            sizes: _,
            work_done: _,
            patience_ns: _,
            advanced_at: _,
        } = self;
        held.count("queues of running reads", queues.iter().filter(|queue| !queue.is_empty()).count());
        held.flag("queue of reads that wait for memory", !waiting.is_empty());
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
