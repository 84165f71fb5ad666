//! Repeats the activities of clients, and counts their results. After an error, a client changes to a random member.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use holdfast_bench::load::Measured;
use holdfast_net::peer::PeerTransport;
use holdfast_tests::client::Client;
use holdfast_tests::wait::until;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tonic::{Code, Status};

use crate::activities::{Compactions, Events, Lists, Locks, Updates, Watches};
use crate::registers::Registers;
use crate::site::{Site, USER};

const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(200);
const STEPS_PER_CONNECTION: u32 = 200;
const WRITERS: u32 = 10;

/// What one client does again and again.
pub trait Activity: Send + 'static {
    const NAME: &str;

    /// Errors: a call has failed. A wrong response is a panic.
    fn step(&mut self, client: &mut Client) -> impl Future<Output = Result<(), Status>> + Send;
}

pub struct Load {
    pub registers: Registers,
    endpoints: Vec<String>,
    results: Arc<Mutex<Results>>,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Results {
    /// The successful steps of each activity.
    steps: BTreeMap<&'static str, u64>,
    errors: BTreeMap<String, u64>,
    /// Of `Updates`.
    latencies: Vec<Duration>,
}

impl Load {
    pub fn start(site: &Site, nodes: u32) -> Load {
        let endpoints = site.cluster.endpoints();
        let mut load =
            Load { registers: Registers::new(), endpoints, results: Arc::default(), tasks: Vec::new() };
        let user = &site.transport(USER);
        let second = Duration::from_secs(1);
        let share = nodes / WRITERS;
        for writer in 0..WRITERS {
            // A kubelet renews its lease object every ten seconds. One of its five pods changes every twenty.
            load.repeat(user, 10 * second / share, Updates::new(&format!("leases/{writer}"), share, 500));
            load.repeat(user, 20 * second / share, Updates::new(&format!("pods/{writer}"), 5 * share, 2_500));
        }
        for _ in 0..3 {
            load.repeat(user, second / 10, load.registers.client());
            load.repeat(user, second, Locks);
            load.repeat(user, second, Watches::default());
        }
        load.repeat(user, second / 10, Events);
        load.repeat(user, 5 * second, Lists);
        load.repeat(&site.transport("root"), second, Compactions::default());
        load
    }

    fn repeat<A: Activity>(&mut self, transport: &PeerTransport, every: Duration, mut activity: A) {
        lock(&self.results).steps.entry(A::NAME).or_default();
        let (transport, endpoints, results) =
            (transport.clone(), self.endpoints.clone(), self.results.clone());
        self.tasks.push(tokio::spawn(async move {
            sleep(every.mul_f64(rand::random())).await;
            let mut ticks = interval(every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                let endpoint = &endpoints[rand::random::<u32>() as usize % endpoints.len()];
                let session = async {
                    let channel = in_time(transport.channel(endpoint)).await?;
                    let mut client = Client::over(channel.map_err(|_| Status::unavailable("no connection"))?);
                    for _ in 0..STEPS_PER_CONNECTION {
                        ticks.tick().await;
                        let began = Instant::now();
                        in_time(activity.step(&mut client)).await??;
                        lock(&results).add_step(A::NAME, began.elapsed());
                    }
                    Ok(())
                };
                if let Err(status) = session.await {
                    lock(&results).add_error(A::NAME, &status);
                    sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }));
    }

    /// Waits until each activity has succeeded again.
    pub async fn await_progress(&self) {
        let before = lock(&self.results).steps.clone();
        for (name, count) in before {
            until(&format!("{name} succeed"), async || {
                assert!(
                    !self.tasks.iter().any(JoinHandle::is_finished),
                    "a client has received a wrong response"
                );
                lock(&self.results).steps[name] > count
            })
            .await;
        }
    }

    /// The latencies of the updates since the last call.
    pub fn take_latencies(&self) -> Measured {
        Measured::new(crate::CALM, std::mem::take(&mut lock(&self.results).latencies))
    }

    /// Prints the counts, and returns the number of errors.
    pub fn report(&self) -> u64 {
        let results = lock(&self.results);
        println!("steps: {:?}\nerrors: {:#?}", results.steps, results.errors);
        results.errors.values().sum()
    }
}

impl Results {
    fn add_step(&mut self, name: &'static str, latency: Duration) {
        *self.steps.entry(name).or_default() += 1;
        if name == Updates::NAME {
            self.latencies.push(latency);
        }
    }

    fn add_error(&mut self, name: &str, status: &Status) {
        let has_no_cause =
            matches!(status.code(), Code::PermissionDenied | Code::InvalidArgument | Code::DataLoss);
        assert!(!has_no_cause, "no fault explains this error of the {name}: {status}");
        *self.errors.entry(format!("{:?}: {}", status.code(), status.message())).or_default() += 1;
    }
}

async fn in_time<T>(future: impl Future<Output = T>) -> Result<T, Status> {
    timeout(STEP_TIMEOUT, future).await.map_err(|_| Status::deadline_exceeded("the client gave up"))
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no client has panicked")
}
