//! One fault hits the leader, or the member through which a client renews its lease.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use holdfast_report::is_linux;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::links::{LinkState, Links};
use holdfast_tests::process::{Program, Schemes, built, ctl_command, send_signal};
use holdfast_tests::wait::until;
use rustix::process::Signal;
use serde_json::Value;

use super::{ctl, hold, path_in, simulate, wait_until_deleted};

/// The shortest fault. Members know the direction of a loss only after two of the election timeouts in `STEADY`.
const FAULT: Duration = Duration::from_secs(9);

/// A round trip then takes twice the election timeout in `HASTY`, but less than the timeout of a connection.
const DELAY: Duration = Duration::from_millis(1000);
const HASTY: &[&str] = &["--heartbeat-interval=100", "--election-timeout=1000"];

/// A library for the members. While the file `FLAG.disk` exists, their writes wait. While `FLAG.cpu` does, their core
/// loop computes.
const LIBRARY: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
static int exists(const char *kind) {
    char path[4096];
    snprintf(path, sizeof path, "%s.%s", getenv("FLAG"), kind);
    return access(path, F_OK) == 0;
}
ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
    while (exists("disk")) usleep(10000);
    return syscall(SYS_pwrite64, file, bytes, length, offset);
}
int clock_gettime(clockid_t which, struct timespec *time) {
    char name[16] = "";
    prctl(PR_GET_NAME, name);
    while (strcmp(name, "core") == 0 && exists("cpu")) {}
    return (int)syscall(SYS_clock_gettime, which, time);
}
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Partition,
    /// Nothing that the member sends arrives.
    OneWayLoss,
    StalledDisk,
    Pause,
    Kill,
    Overload,
    HolderEnds,
    HolderPause,
}

impl Fault {
    /// The causes that are right.
    fn causes(self) -> &'static [&'static str] {
        match self {
            Fault::Partition => &["partition"],
            // Without responses, the connections in the other direction fail too.
            Fault::OneWayLoss => &["one_way_loss", "partition"],
            Fault::StalledDisk => &["stalled_disk"],
            Fault::Pause => &["paused"],
            Fault::Kill => &["killed"],
            // On a busy machine, the process does not run for most of the time.
            Fault::Overload => &["overload", "paused"],
            Fault::HolderEnds | Fault::HolderPause => &["silent_holder"],
        }
    }
}

/// A cluster on which faults can be inflicted.
struct Site {
    cluster: ProcessCluster,
    links: Links,
    /// The client that renews a lease.
    holder: Option<Child>,
}

fn build_library(scratch: &Path) -> PathBuf {
    let source = scratch.join("faults.c");
    let library = scratch.join("faults.so");
    std::fs::write(&source, LIBRARY).expect("scratch is writable");
    let mut compiler = Command::new("cc");
    compiler.args(["-D_GNU_SOURCE", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source);
    assert!(compiler.status().expect("a C compiler is installed").success());
    library
}

impl Site {
    async fn start(flags: &[&str]) -> Site {
        let parent = std::env::temp_dir();
        let mut cluster = ProcessCluster::prepare(&parent, Program::holdfast(), Schemes::PLAIN, 3, flags);
        let library = build_library(cluster.scratch());
        let links = Links::between(&mut cluster.members).await;
        for member in &mut cluster.members {
            member.set_variable("LD_PRELOAD", &library.to_string_lossy());
            member.set_variable("FLAG", &member.directory().display().to_string());
        }
        cluster.start_all();
        Site { cluster, links, holder: None }
    }

    /// Begins or ends a fault of a member.
    fn set(&mut self, fault: Fault, m: usize, is_on: bool) {
        let member = &mut self.cluster.members[m];
        let state = |state| if is_on { state } else { LinkState::Open };
        let signal = if is_on { Signal::STOP } else { Signal::CONT };
        match fault {
            Fault::Partition => self.links.set_around(m, state(LinkState::Silent)),
            Fault::OneWayLoss => {
                for other in (0..3).filter(|other| *other != m) {
                    self.links.set(m, other, state(LinkState::Silent));
                    self.links.set(other, m, state(LinkState::HalfOpen));
                }
            }
            Fault::StalledDisk | Fault::Overload => {
                let flag =
                    member.directory().with_extension(if fault == Fault::Overload { "cpu" } else { "disk" });
                if is_on { std::fs::write(flag, "") } else { std::fs::remove_file(flag) }
                    .expect("scratch is writable");
            }
            Fault::Pause => member.signal(signal),
            Fault::Kill if is_on => member.kill(),
            Fault::Kill => member.spawn(),
            Fault::HolderEnds => self.end_holder(),
            Fault::HolderPause => send_signal(self.holder.as_ref().expect("it runs"), signal),
        }
    }

    fn end_holder(&mut self) {
        if let Some(mut holder) = self.holder.take() {
            holder.kill().and_then(|()| holder.wait()).expect("it is a child process");
        }
    }

    /// Ends the fault, and checks the answer to a question and the replay of the incident.
    fn check(mut self, fault: Fault, m: usize, question: &[&str]) {
        self.set(fault, m, false);
        self.cluster.members.iter_mut().for_each(|member| member.wait_ready());
        let member = &self.cluster.members[(m + 1) % 3];
        let text = ctl(member, &[&["why", "-w", "json"], question].concat());
        let answer: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        println!("{fault:?}, {}: {}", question[0], answer["causes"]);
        assert!(fault.causes().iter().any(|cause| answer["causes"][0] == *cause), "{answer:#}");

        let file = path_in(self.cluster.scratch(), "saved.incident");
        let scenario = path_in(self.cluster.scratch(), "saved.toml");
        ctl(member, &["incident", "save", &file]);
        ctl(member, &["incident", "scenario", &file]);
        let (code, text) = simulate(&["incident", &scenario, "--seeds", "20"]);
        let steps = std::fs::read_to_string(scenario).expect("it was written");
        assert!(code == Some(0) && text.contains("The same thing happens"), "{text}\n{steps}");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.end_holder();
    }
}

async fn lose_leader(fault: Fault) {
    if !is_linux() {
        return;
    }
    let mut site = Site::start(STEADY).await;
    let leader = site.cluster.leader().await;
    let other = site.cluster.members[(leader + 1) % 3].endpoint();
    let leader_id = status(&other).await.expect("it runs").leader;
    site.set(fault, leader, true);
    // A disk is noticed only when there is something to write. The result of this put does not matter.
    ctl_command(&built("holdfastctl"), &other)
        .args(["put", "k", "v", "--command-timeout=1s"])
        .output()
        .expect("it was built");
    tokio::time::sleep(FAULT).await;
    until("another member leads", async || {
        ![0, leader_id].contains(&status(&other).await.expect("it runs").leader)
    })
    .await;
    site.check(fault, leader, &["leader"]);
}

async fn lose_lease(fault: Fault) {
    if !is_linux() {
        return;
    }
    let mut site = Site::start(STEADY).await;
    let leader = site.cluster.leader().await;
    let m = (leader + 1) % 3;
    let member = &site.cluster.members[m];
    let lease = hold(member, "lock", "8");
    let mut holder = ctl_command(&built("holdfastctl"), &member.endpoint());
    holder.args(["lease", "keep-alive", &lease]).stdout(Stdio::piped()).stderr(Stdio::null());
    let holder = site.holder.insert(holder.spawn().expect("it was built"));
    let renewals = std::io::BufReader::new(holder.stdout.as_mut().expect("it is a pipe"));
    assert_eq!(std::io::BufRead::lines(renewals).take(2).count(), 2);
    site.set(fault, m, true);
    tokio::time::sleep(FAULT).await;
    wait_until_deleted(&site.cluster.members[leader], "lock");
    site.check(fault, m, &["lease", &lease]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn slow_links_are_measured_and_are_no_loss() {
    if !is_linux() {
        return;
    }
    let site = Site::start(HASTY).await;
    site.links.set_all(LinkState::Delayed(DELAY));
    let member = &site.cluster.members[0];
    until("the delay is recorded", async || {
        ctl(member, &["journal", "--timeline"]).contains("measures round trips of")
    })
    .await;
    let text = ctl(member, &["why", "leader", "-w", "json"]);
    assert!(!text.contains("one_way_loss"), "{text}");
}

macro_rules! cases {
    ($($name:ident: $run:ident($fault:ident),)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
        async fn $name() {
            $run(Fault::$fault).await;
        }
    )*};
}

cases! {
    leader_in_a_partition: lose_leader(Partition),
    leader_whose_messages_are_lost: lose_leader(OneWayLoss),
    leader_with_a_stalled_disk: lose_leader(StalledDisk),
    paused_leader: lose_leader(Pause),
    killed_leader: lose_leader(Kill),
    overloaded_leader: lose_leader(Overload),
    lease_through_a_member_in_a_partition: lose_lease(Partition),
    lease_through_a_paused_member: lose_lease(Pause),
    lease_through_a_killed_member: lose_lease(Kill),
    lease_of_a_holder_that_ends: lose_lease(HolderEnds),
    lease_of_a_paused_holder: lose_lease(HolderPause),
}
