//! Hashes and checks passwords outside of the core loop, because bcrypt takes tens of milliseconds by design.
//!
//! A few worker threads do this work, so that a put does not wait for a login. If requests arrive faster than they can
//! be processed, the newest is processed first. Clients that have waited for long have probably timed out, and if their
//! requests were processed first, later ones would time out too. Requests that check the same password against the same
//! hash share one computation, for instance when a thousand clients reconnect at the same time.
//!
//! The member that receives a request hashes the password, so that no password is written to the log.
//! Source: etcd 3.7.4 `server/etcdserver/v3_server.go` (UserAdd), `server/auth/store.go` (CheckPassword).

use std::time::Duration;

use holdfast_core::Input;
use holdfast_core::request::Secret;
use tokio::sync::mpsc;

use crate::event::WorkerEvent;
use crate::host::worker;

/// The cost that is used if `--bcrypt-cost` is not valid for bcrypt.
const COST_DEFAULT: u32 = 10;

/// The costs that are valid for bcrypt.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// Limit of the number of workers. On small machines there is one worker for two processors, so that other threads
/// find a free one.
const WORKERS_MAX: usize = 4;

/// How much the nice value of the workers is raised. When all processors are busy, a login then takes three times as
/// long. With the value for other background work it could take ten times as long, which is too much for a waiting
/// client.
#[cfg(not(madsim))]
const NICE_STEPS: i32 = 5;

/// After this many results there is a pause. Each login writes a token to the log. Without pauses, a put would have to
/// wait for the tokens of a thousand logins.
const RESULTS_BETWEEN_PAUSES: usize = 64;
const PAUSE: Duration = Duration::from_millis(1);

/// A job for a worker.
#[derive(Debug)]
enum Job {
    Hash { job: u64, password: Secret },
    Check { job: u64, password: Secret, hash: Secret },
}

/// The queues of the workers.
#[derive(Debug)]
pub struct Passwords {
    workers: Vec<mpsc::UnboundedSender<Job>>,
    next: usize,
}

impl Passwords {
    /// Starts the workers, which send their results to `events`. `cost`: each increment doubles the work. Values that
    /// are invalid for bcrypt are replaced with 10, as in etcd.
    /// Errors: the system cannot start a thread.
    pub fn start(cost: u32, events: &mpsc::UnboundedSender<WorkerEvent>) -> std::io::Result<Passwords> {
        let cost = if COSTS.contains(&cost) { cost } else { COST_DEFAULT };
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let mut workers = Vec::new();
        for _ in 0..(processors / 2).clamp(1, WORKERS_MAX) {
            let (sender, jobs) = mpsc::unbounded_channel();
            let events = events.clone();
            worker::start("passwords", move || async move {
                #[cfg(not(madsim))]
                holdfast_net::background::lower_priority(NICE_STEPS);
                run_jobs(jobs, cost, &events).await;
            })?;
            workers.push(sender);
        }
        Ok(Passwords { workers, next: 0 })
    }

    pub fn hash(&mut self, job: u64, password: Secret) {
        self.next += 1;
        self.send(self.next, Job::Hash { job, password });
    }

    /// Checks a password. The worker is derived from the hash, so that equal requests are in the same queue and share a
    /// computation.
    pub fn check(&mut self, job: u64, password: Secret, hash: Secret) {
        let worker = hash.0.iter().copied().map(usize::from).sum();
        self.send(worker, Job::Check { job, password, hash });
    }

    fn send(&self, worker: usize, job: Job) {
        // A worker ends only after the core loop has ended.
        self.workers[worker % self.workers.len()].send(job).ok();
    }
}

async fn run_jobs(
    mut jobs: mpsc::UnboundedReceiver<Job>,
    cost: u32,
    events: &mpsc::UnboundedSender<WorkerEvent>,
) {
    while let Some(first) = jobs.recv().await {
        let mut waiting = vec![first];
        loop {
            waiting.extend(std::iter::from_fn(|| jobs.try_recv().ok()));
            let Some(next) = waiting.pop() else { break };
            for (index, event) in run_job(next, &mut waiting, cost).into_iter().enumerate() {
                if index > 0 && index % RESULTS_BETWEEN_PAUSES == 0 {
                    tokio::time::sleep(PAUSE).await;
                }
                if events.send(event).is_err() {
                    // The core loop has ended, and nothing waits for the results.
                    return;
                }
            }
        }
    }
}

/// Computes the result of a job. Waiting jobs that check the same password against the same hash are completed with it.
fn run_job(next: Job, waiting: &mut Vec<Job>, cost: u32) -> Vec<WorkerEvent> {
    match next {
        Job::Hash { job, password } => {
            let hash = bcrypt::hash_with_salt(&password.0, cost, rand::random())
                .expect("the cost is valid, and the core refuses passwords that are too long for bcrypt");
            vec![WorkerEvent::Input(Input::PasswordHashed { job, hash: Secret::new(hash.to_string()) })]
        }
        Job::Check { job, password, hash } => {
            // An invalid hash, or an empty one, matches no password.
            let text = std::str::from_utf8(&hash.0).unwrap_or_default();
            let fits = bcrypt::verify(&password.0, text).unwrap_or(false);
            let mut jobs = vec![job];
            waiting.retain(|other| match other {
                Job::Check { job, password: other_password, hash: other_hash }
                    if *other_password == password && *other_hash == hash =>
                {
                    jobs.push(*job);
                    false
                }
                _ => true,
            });
            let result =
                |job| WorkerEvent::Input(Input::PasswordChecked { job, fits, entropy: rand::random() });
            jobs.into_iter().map(result).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn hash_of(password: &'static str) -> Secret {
        let request = Job::Hash { job: 1, password: Secret::new(password) };
        match run_job(request, &mut Vec::new(), 4).pop() {
            Some(WorkerEvent::Input(Input::PasswordHashed { job: 1, hash })) => hash,
            other => panic!("{other:?}"),
        }
    }

    fn fits(password: &'static str, hash: Secret) -> bool {
        match run_job(check(2, password, &hash), &mut Vec::new(), 4).pop() {
            Some(WorkerEvent::Input(Input::PasswordChecked { job: 2, fits, .. })) => fits,
            other => panic!("{other:?}"),
        }
    }

    fn check(job: u64, password: &'static str, hash: &Secret) -> Job {
        Job::Check { job, password: Secret::new(password), hash: hash.clone() }
    }

    #[test]
    fn password_matches_only_its_own_hash() {
        let hash = hash_of("word");
        assert_ne!(hash, hash_of("word"), "salts differ");
        assert!(fits("word", hash.clone()));
        assert!(!fits("other", hash));
        assert!(fits("", hash_of("")));
        assert!(!fits("", Secret::default()), "a missing hash matches no password, not even an empty one");
    }

    #[test]
    fn equal_passwords_are_checked_once() {
        let hash = hash_of("word");
        let other_hash = hash_of("word");
        let mut waiting = vec![
            check(2, "other", &hash),
            check(3, "word", &hash),
            check(4, "word", &other_hash),
            Job::Hash { job: 5, password: Secret::new("word") },
            check(6, "word", &hash),
        ];
        let results = run_job(check(1, "word", &hash), &mut waiting, 4);
        let mut jobs = Vec::new();
        let mut tokens = BTreeSet::new();
        for event in results {
            let WorkerEvent::Input(Input::PasswordChecked { job, fits: true, entropy }) = event else {
                panic!("{event:?}")
            };
            jobs.push(job);
            tokens.insert(entropy);
        }
        assert_eq!((jobs, tokens.len()), (vec![1, 3, 6], 3), "each login has its own token");
        assert_eq!(
            waiting.len(),
            3,
            "other passwords, other hashes and hash jobs have their own computations"
        );
    }

    #[tokio::test]
    async fn newest_job_is_run_first() {
        let (sender, jobs) = mpsc::unbounded_channel();
        let (events, mut results) = mpsc::unbounded_channel();
        for job in 1..=3 {
            sender.send(Job::Hash { job, password: Secret::new("word") }).expect("the receiver exists");
        }
        drop(sender);
        run_jobs(jobs, 4, &events).await;
        for expected in [3, 2, 1] {
            let Ok(WorkerEvent::Input(Input::PasswordHashed { job, .. })) = results.try_recv() else {
                panic!("the result of job {expected} is missing")
            };
            assert_eq!(job, expected);
        }
    }

    #[tokio::test]
    async fn results_are_sent_with_pauses_between_them() {
        let hash = hash_of("word");
        let (sender, jobs) = mpsc::unbounded_channel();
        let (events, mut results) = mpsc::unbounded_channel();
        let callers = 3 * RESULTS_BETWEEN_PAUSES;
        for job in 0..callers {
            sender.send(check(job as u64, "word", &hash)).expect("the receiver exists");
        }
        drop(sender);
        let receive_groups = async {
            let mut groups = Vec::new();
            while groups.iter().sum::<usize>() < callers {
                let first = results.recv().await;
                assert!(first.is_some());
                groups.push(1 + std::iter::from_fn(|| results.try_recv().ok()).count());
            }
            groups
        };
        let ((), groups) = tokio::join!(run_jobs(jobs, 4, &events), receive_groups);
        assert_eq!(groups, [RESULTS_BETWEEN_PAUSES; 3]);
    }

    /// Snapshots of etcd contain hashes of golang.org/x/crypto/bcrypt.
    #[test]
    fn hash_of_the_go_library_is_supported() {
        let go_hash = Secret::new("$2a$04$Ch4W2zBRd6kLOxuQ7NTzyuWMMV/dtDwo9oJKAh4Lap6PAMlKnHgNq");
        assert!(fits("word", go_hash.clone()));
        assert!(!fits("not the word", go_hash));
    }
}
