//! Shares the work of a turn, and the memory for responses, among the reads that are ready.
//!
//! Renewals, new reads and long reads each have their own queue and their own work in a turn, so that short requests do
//! not wait behind scans. A read that finds no memory drops its keys, waits without any, and then starts again.

use std::collections::VecDeque;

use super::job::{Job, Progress};
use super::memory::{Hold, Memory, MemoryUse, READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use super::{Query, Read, ReadContext, ReadReply, ReadResult};
use crate::base::{Instant, WaiterId};
use crate::lease::Deadlines;
use crate::peer::Caller;
use crate::request::Response;
use crate::status::Status;
use crate::txn::Ranges;

/// The work after which a read counts as long. It is small, so that a turn starts many reads.
const FIRST_SLICE_WORK: u32 = 100;

/// The work that a long read does before the next one continues.
const SLICE_WORK: u32 = 2_000;

/// The reads that are being executed.
#[derive(Default)]
pub(crate) struct Jobs {
    /// By `Class`.
    queues: [VecDeque<Job>; 3],
    /// `None`: responses may take any amount of memory.
    memory: Option<Memory>,
    /// Reads that wait for memory, oldest first.
    waiting: VecDeque<Waiting>,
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
        self.queues[class as usize].push_back(job);
    }

    pub fn count(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum::<usize>() + self.waiting.len()
    }

    pub fn has_work(&self) -> bool {
        let may_resume = self.memory.as_ref().is_some_and(|memory| !memory.has_exempt());
        self.queues.iter().any(|queue| !queue.is_empty()) || (may_resume && !self.waiting.is_empty())
    }

    pub fn pinned_revision(&self) -> Option<i64> {
        let waiting = self.waiting.iter().map(|waiting| &waiting.job);
        self.queues.iter().flatten().chain(waiting).filter_map(Job::revision).min()
    }

    pub fn memory_use(&self) -> MemoryUse {
        self.memory.as_ref().map(|memory| memory.usage(self.waiting.len() as u64)).unwrap_or_default()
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
        self.queues.iter_mut().flatten().chain(waiting).for_each(Job::on_state_replaced);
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

    /// Lets one waiting read try again if the budget has room for twice what it had reached, and refuses those that have
    /// waited too long.
    pub fn on_tick(&mut self, now: Instant, results: &mut Vec<ReadReply>) {
        let Some(memory) = &self.memory else { return };
        if let Some(position) = self.waiting.iter().position(|waiting| memory.fits(2 * waiting.reached_bytes))
        {
            let waiting = self.waiting.remove(position).expect("it was found above");
            self.push(Class::Long, waiting.job);
        }
        let is_over =
            |waiting: &mut Waiting| now.since_ns(waiting.since.max(self.advanced_at)) >= self.patience_ns;
        while let Some(waiting) = self.waiting.pop_front_if(is_over) {
            results.push((waiting.job.caller(), ReadResult::Done(Err(status_without_memory(&waiting.job)))));
        }
    }

    /// Executes each queue in slices, until it is empty or has done `work`. Passes each job that leaves the queues to
    /// `on_end`, with the reason.
    pub(super) fn step(
        &mut self,
        ctx: &ReadContext<'_>,
        mut deadlines: Option<&mut Deadlines>,
        work: &mut u32,
        mut on_end: impl FnMut(Job, Progress),
    ) {
        self.resume_waiting(ctx.now);
        let work_max = *work;
        for (class, slice_max) in
            [(Class::Renewal, FIRST_SLICE_WORK), (Class::New, FIRST_SLICE_WORK), (Class::Long, SLICE_WORK)]
        {
            *work = work_max;
            while *work > 0
                && let Some(mut job) = self.queues[class as usize].pop_front()
            {
                let slice = (*work).min(slice_max);
                let mut remaining = slice - 1;
                let progress = job.step(ctx, deadlines.as_deref_mut(), &mut remaining);
                *work -= slice - remaining;
                if let Some((job, progress)) = self.requeue(job, progress, ctx.now) {
                    on_end(job, progress);
                }
                self.resume_waiting(ctx.now);
            }
        }
    }

    /// Counts the memory of a job after a slice, and queues it again. Returns it if it has ended.
    fn requeue(&mut self, mut job: Job, progress: Progress, now: Instant) -> Option<(Job, Progress)> {
        if let (Some(memory), Caller::Local(waiter)) = (&mut self.memory, job.caller()) {
            let (bytes, largest_bytes) = job.held_bytes();
            let is_returned = matches!(progress, Progress::Done(Ok(_)));
            if !is_returned && !matches!(progress, Progress::More) {
                memory.release(waiter);
            } else if memory.is_too_large(bytes - largest_bytes) {
                memory.release(waiter);
                let status = status_without_memory(&job);
                return Some((job, Progress::Done(Err(status))));
            } else if !memory.try_hold(waiter, Hold { bytes, is_returned }) {
                job.restart();
                self.waiting.push_back(Waiting { job, waiter, since: now, reached_bytes: bytes });
                return None;
            }
        }
        if !matches!(progress, Progress::More) {
            return Some((job, progress));
        }
        self.push(Class::Long, job);
        None
    }

    /// Exempts the oldest waiting read from the budget, if no other response is exempt.
    fn resume_waiting(&mut self, now: Instant) {
        if let Some(memory) = &mut self.memory
            && !memory.has_exempt()
            && let Some(Waiting { job, waiter, .. }) = self.waiting.pop_front()
        {
            memory.exempt(waiter);
            self.advanced_at = now;
            self.push(Class::Long, job);
        }
    }
}

fn status_without_memory(job: &Job) -> Status {
    match job {
        Job::Query(_) => READ_WITHOUT_MEMORY,
        Job::Write(_) => WRITE_WITHOUT_MEMORY,
    }
}
