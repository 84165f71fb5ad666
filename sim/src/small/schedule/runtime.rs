//! Runs the tasks of a cluster on madsim. Each is a node of its own, which madsim wakes, orders, pauses and kills.
//!
//! A script is no task, so that it can be an ordinary function. While it waits, it lends the cluster to the tasks, and
//! after each of their steps it looks whether its wait is over.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::runtime::Runtime;
use madsim::task::NodeId;
use madsim::time::{Sleep, TimeHandle, sleep};

use crate::small::cluster::Cluster;
use crate::small::{Keep, Outcome};
use crate::world::World;
use crate::world::environment::clock::EventQueue;
use crate::world::event::Event;

thread_local! {
    /// A task of madsim can borrow nothing, and all run on the thread of their script.
    static LOAN: RefCell<Option<Loan>> = const { RefCell::new(None) };
}

pub struct Schedule {
    seed: u64,
    runtime: OnceCell<Rc<Runtime>>,
    tasks: BTreeMap<Task, Sleeper>,
    /// What the script has while it lends its cluster.
    stand_in: Option<Box<Cluster>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Clients,
    /// Delivers the packets between members.
    Network,
    /// The process of a member.
    Member(usize),
}

struct Sleeper {
    node: NodeId,
    events: EventQueue,
    /// `None`: it will run without being woken.
    waker: Option<Waker>,
    /// When its timer wakes it.
    alarm_ns: Option<u64>,
}

/// The cluster of a script that waits.
struct Loan {
    cluster: Box<Cluster>,
    /// Of the last step.
    outcome: Outcome,
    /// `None`: it is the turn of the script, and no task may take a step.
    script: Option<Waker>,
}

/// Gives the script its cluster back, also after a panic.
struct Lender<'a>(&'a mut Cluster);

impl Schedule {
    pub fn new(seed: u64) -> Schedule {
        Schedule { seed, runtime: OnceCell::new(), tasks: BTreeMap::new(), stand_in: None }
    }

    fn runtime(&self) -> &Rc<Runtime> {
        self.runtime.get_or_init(|| Rc::new(Runtime::with_seed_and_config(self.seed, Default::default())))
    }

    fn spawn_task(&mut self, task: Task) {
        let node = self.runtime().create_node().build();
        node.spawn(async move {
            let mut timer = pin!(sleep(Duration::ZERO));
            poll_fn(|context| with_loan(|loan| loan.poll_task(task, timer.as_mut(), context))).await
        });

        let sleeper = Sleeper { node: node.id(), events: EventQueue::default(), waker: None, alarm_ns: None };
        self.tasks.insert(task, sleeper);
    }

    pub fn spawn(&mut self, m: usize) {
        self.spawn_task(Task::Member(m));
    }

    /// A process may have ended within its start.
    pub fn kill(&mut self, m: usize) {
        if let Some(sleeper) = self.tasks.remove(&Task::Member(m)) {
            self.runtime().handle().kill(sleeper.node);
        }
    }

    pub fn pause(&mut self, m: usize) {
        self.runtime().handle().pause(self.tasks[&Task::Member(m)].node);
    }

    pub fn resume(&mut self, m: usize) {
        if let Some(sleeper) = self.tasks.get(&Task::Member(m)) {
            self.runtime().handle().resume(sleeper.node);
        }
    }

    /// Runs the tasks until the condition holds. Returns false if it does not by `end_ns`.
    pub fn run(
        cluster: &mut Cluster,
        end_ns: u64,
        mut condition: impl FnMut(&Cluster) -> bool,
    ) -> Outcome<bool> {
        let schedule = &mut cluster.schedule;
        if !schedule.tasks.contains_key(&Task::Clients) {
            schedule.spawn_task(Task::Clients);
            schedule.spawn_task(Task::Network);
        }
        schedule.distribute(&mut cluster.world);

        let runtime = Rc::clone(schedule.runtime());
        let _lender = Lender::lend(cluster);
        runtime.block_on(async {
            let mut timer = pin!(sleep(Duration::ZERO));
            poll_fn(|context| {
                set_alarm(timer.as_mut(), end_ns, context);
                Poll::Ready(())
            })
            .await;
            poll_fn(|context| with_loan(|loan| loan.poll_script(end_ns, &mut condition, context))).await
        })
    }

    /// Gives each new event of the world to its task. Those of ended processes are dropped.
    fn distribute(&mut self, world: &mut World) {
        while let Some((at_ns, event)) = world.env.clock.queue.pop() {
            if let Some(sleeper) = task_of(world, event).and_then(|task| self.tasks.get_mut(&task)) {
                sleeper.events.push(at_ns, event);
            }
        }
    }

    fn wake_tasks_with_new_work(&mut self) {
        for sleeper in self.tasks.values_mut() {
            let Some(next_ns) = sleeper.events.next_ns() else { continue };
            let is_too_late = sleeper.alarm_ns.is_none_or(|alarm_ns| next_ns < alarm_ns);
            if is_too_late && let Some(waker) = sleeper.waker.take() {
                waker.wake();
            }
        }
    }
}

fn task_of(world: &World, event: Event) -> Option<Task> {
    match event {
        Event::Process { run, .. } => {
            let run = &world.env.history.runs[run as usize];
            run.until.is_none().then_some(Task::Member(run.member))
        }
        Event::Message { .. } | Event::Handshake { .. } => Some(Task::Network),
        _ => Some(Task::Clients),
    }
}

impl Loan {
    /// Takes a step if one is due, and sets the timer for the next. A task ends only by being killed.
    fn poll_task(&mut self, task: Task, timer: Pin<&mut Sleep>, context: &mut Context<'_>) -> Poll<()> {
        let Loan { cluster, outcome, script } = self;
        let now_ns = now_ns();
        let Some(sleeper) = cluster.schedule.tasks.get_mut(&task) else { return Poll::Pending };
        let is_due = sleeper.events.next_ns().is_some_and(|at_ns| at_ns <= now_ns);
        if is_due && let Some(script) = script.take() {
            let (_, event) = sleeper.events.pop().expect("it is due");
            cluster.world.env.clock.now_ns = now_ns;
            *outcome = cluster.advance(event);
            cluster.schedule.distribute(&mut cluster.world);
            script.wake();
        }

        if let Some(sleeper) = cluster.schedule.tasks.get_mut(&task) {
            let next_ns = sleeper.events.next_ns().filter(|at_ns| *at_ns > now_ns);
            if let Some(at_ns) = next_ns.filter(|_| sleeper.alarm_ns != next_ns) {
                set_alarm(timer, at_ns, context);
            }
            sleeper.alarm_ns = next_ns;
            sleeper.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }

    fn poll_script(
        &mut self,
        end_ns: u64,
        condition: &mut impl FnMut(&Cluster) -> bool,
        context: &Context<'_>,
    ) -> Poll<Outcome<bool>> {
        self.script = None;
        std::mem::replace(&mut self.outcome, Ok(()))?;
        if condition(&self.cluster) {
            return Poll::Ready(Ok(true));
        }
        if now_ns() >= end_ns {
            self.cluster.world.env.clock.now_ns = now_ns();
            return Poll::Ready(Ok(false));
        }

        self.cluster.schedule.wake_tasks_with_new_work();
        self.script = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Lender<'_> {
    fn lend(owned: &mut Cluster) -> Lender<'_> {
        let stand_in = owned.schedule.stand_in.take();
        let mut cluster = stand_in.unwrap_or_else(|| Box::new(Cluster::new(0, Keep::Nothing)));
        std::mem::swap(owned, &mut cluster);

        LOAN.set(Some(Loan { cluster, outcome: Ok(()), script: None }));
        Lender(owned)
    }
}

impl Drop for Lender<'_> {
    fn drop(&mut self) {
        let mut cluster = LOAN.take().expect("only its lender ends a loan").cluster;
        std::mem::swap(self.0, &mut cluster);
        self.0.schedule.stand_in = Some(cluster);
    }
}

fn with_loan<T>(borrow: impl FnOnce(&mut Loan) -> T) -> T {
    LOAN.with_borrow_mut(|loan| borrow(loan.as_mut().expect("tasks run only while their script waits")))
}

fn now_ns() -> u64 {
    TimeHandle::current().elapsed().as_nanos() as u64
}

/// Wakes the current task at a time. `sleep` would round a shorter wait up to a millisecond, which is many turns.
fn set_alarm(mut timer: Pin<&mut Sleep>, at_ns: u64, context: &mut Context<'_>) {
    let wait = Duration::from_nanos(at_ns.saturating_sub(now_ns()));
    timer.as_mut().reset(TimeHandle::current().now_instant() + wait);
    if timer.poll(context).is_ready() {
        context.waker().wake_by_ref();
    }
}
