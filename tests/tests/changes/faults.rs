//! Two users and a lease change keys while the leader is killed and a follower is paused. All members then give the
//! same true answers, and the audit trail has each change once.

use std::ops::RangeInclusive;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chrono::Utc;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Signal};
use holdfast_tests::wait::block_until;
use serde_json::Value;

use super::{CHEAP_HASHES, Ctl, entries_in, time_ms, wait_for_revision, wait_for_stamps};

/// The key that has the lease.
const LEASED: &str = "k-leased";

/// A change as its client has seen it.
struct Change {
    key: String,
    /// `None`: a deletion.
    value: Option<String>,
    user: &'static str,
    cause: &'static str,
    /// From before the request until after its response.
    span_ms: RangeInclusive<i64>,
}

/// Shape: the change at index 0 has the revision 2, and each later one has the next revision.
#[derive(Default)]
struct Changes(Vec<Change>);

impl Changes {
    fn revision(&self) -> i64 {
        self.0.len() as i64 + 1
    }

    fn write(&mut self, ctl: &Ctl, key: &str, flags: Option<&str>) {
        let value = flags.map(|_| format!("v{}", self.revision() + 1));
        let line = match (&value, flags) {
            (Some(value), Some(flags)) => format!("put {key} {value}{flags}"),
            _ => format!("del {key}"),
        };

        let before_ms = now_ms();
        assert_eq!(ctl.write(&line), self.revision() + 1);
        self.add(key, value, (ctl.user.expect("the client has a user"), "request"), before_ms);
    }

    fn add(
        &mut self,
        key: &str,
        value: Option<String>,
        author: (&'static str, &'static str),
        before_ms: i64,
    ) {
        let (user, cause) = author;
        self.0.push(Change { key: key.to_owned(), value, user, cause, span_ms: before_ms..=now_ms() });
        // The next change has a later time than the end of this span.
        std::thread::sleep(Duration::from_millis(2));
    }

    /// Both users change some keys, one of which no later round touches.
    fn round(&mut self, ctl: &Ctl) {
        let [ann, bob] = ["ann", "bob"].map(|user| ctl.of(user));
        self.write(&ann, &format!("k{}", self.revision()), Some(""));
        self.write(&bob, "k-shared", Some(""));
        self.write(&ann, "k-brief", Some(""));
        self.write(&bob, "k-brief", None);
    }

    /// Asserts that a change in JSON has the true time and author of its revision.
    fn check(&self, revision: &Value, found: &Value) -> &Change {
        let change = &self.0[revision.as_u64().expect("a revision is a number") as usize - 2];
        assert_eq!(
            [&found["author"]["user"], &found["author"]["cause"]],
            [change.user, change.cause],
            "{found}"
        );
        assert!(change.span_ms.contains(&time_ms(found)), "{found} is not in {:?}", change.span_ms);
        change
    }

    /// Asserts that the answers of a member are true, and returns them.
    fn check_member(&self, root: &Ctl, compact_revision: i64) -> [Value; 2] {
        let blamed = root.json("blame k --prefix")["keys"].take();
        for key in blamed.as_array().expect("the keys are a list") {
            assert_eq!(key["key"], BASE64_STANDARD.encode(&self.check(&key["mod_revision"], key).key));
        }

        let history = root.json("history k --prefix --who")["events"].take();
        let events = history.as_array().expect("the events are a list");
        for event in events {
            self.check(&event["kv"]["mod_revision"], event);
        }
        assert!(compact_revision > 0 || events.len() == self.0.len());

        for (change, _) in self.0.iter().zip(2..).filter(|(_, revision)| *revision >= compact_revision) {
            let end = chrono::DateTime::from_timestamp_millis(*change.span_ms.end()).expect("it is a time");
            let value = root.run(&format!("get {} --print-value-only --at={}", change.key, end.to_rfc3339()));
            assert_eq!(
                value.trim_end(),
                change.value.as_deref().unwrap_or_default(),
                "{} at {end}",
                change.key
            );
        }
        [blamed, history]
    }

    /// Asserts that all members give the same true answers. Returns that of `blame`.
    fn check_members(&self, cluster: &ProcessCluster, compact_revision: i64) -> Value {
        let check = |index| self.check_member(&through(cluster, index).of("root"), compact_revision);
        let [first, others @ ..] = [0, 1, 2].map(check);
        assert!(others.iter().all(|other| *other == first), "{first:?} differs from {others:?}");
        first[0].clone()
    }
}

fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}

fn through(cluster: &ProcessCluster, index: usize) -> Ctl {
    Ctl::at(&[cluster.members[index].endpoint()])
}

/// The index of the leader, when all running members agree on it. With authentication, a status needs a user.
fn find_leader(cluster: &ProcessCluster) -> usize {
    let mut leader = None;
    block_until("the members agree on a leader", || {
        let running = (0..3).filter(|index| cluster.members[*index].is_running());
        let status = |index| through(cluster, index).of("root").json("endpoint status")[0]["Status"].take();
        let statuses: Vec<(usize, Value)> = running.map(|index| (index, status(index))).collect();

        let is_followed = |id: &Value| statuses.iter().all(|(_, status)| status["leader"] == *id);
        leader =
            statuses.iter().find(|(_, status)| is_followed(&status["header"]["member_id"])).map(|it| it.0);
        leader.is_some()
    });
    leader.expect("it was waited for")
}

#[tokio::test]
async fn all_members_and_the_trail_agree_after_faults() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[CHEAP_HASHES]);
    let first_leader = cluster.leader().await;
    wait_for_stamps(&cluster.members[first_leader]);
    through(&cluster, first_leader).enable_auth(&["ann", "bob"]);

    // The audit begins at the member that is killed.
    let mut endpoints = cluster.endpoints();
    endpoints.swap(0, first_leader);
    let root = Ctl::at(&endpoints).of("root");
    let path = cluster.scratch().join("trail");
    let spawn_audit = || root.spawn_audit(&path, &["--dial-timeout=2s", "--command-timeout=2s"]);
    let mut auditor = spawn_audit();
    let mut changes = Changes::default();
    changes.round(&through(&cluster, (first_leader + 1) % 3));
    wait_for_revision(&path, changes.revision());

    cluster.members[first_leader].kill();
    let leader = find_leader(&cluster);
    changes.round(&through(&cluster, 3 - leader - first_leader));
    wait_for_revision(&path, changes.revision());
    cluster.members[first_leader].spawn();
    cluster.members[first_leader].wait_ready();

    let leader = find_leader(&cluster);
    let paused = &cluster.members[(leader + 1) % 3];
    let ctl = through(&cluster, (leader + 2) % 3);
    paused.signal(Signal::STOP);
    for _ in 0..2 {
        changes.round(&ctl);
        drop(auditor);
        auditor = spawn_audit();
    }

    let lease = ctl.of("ann").grant(8);
    changes.write(&ctl.of("bob"), LEASED, Some(&format!(" --lease={lease}")));
    let before_ms = now_ms();
    ctl.of("root").wait_until_deleted(LEASED);
    changes.add(LEASED, None, ("ann", "expiry"), before_ms);
    paused.signal(Signal::CONT);

    let compact_revision = changes.revision() + 1;
    changes.round(&ctl);
    let blamed = changes.check_members(&cluster, 0);
    wait_for_revision(&path, changes.revision());

    ctl.of("root").run(&format!("compact {compact_revision}"));
    cluster.members.iter_mut().for_each(|member| member.kill());
    cluster.members.iter_mut().for_each(|member| member.spawn());
    cluster.members.iter_mut().for_each(|member| member.wait_ready());
    assert_eq!(changes.check_members(&cluster, compact_revision), blamed);

    changes.round(&ctl);
    wait_for_revision(&path, changes.revision());
    assert_eq!(auditor.terminate().code(), Some(0));
    check_trail(&entries_in(&path), &changes);
}

fn check_trail(trail: &[Value], changes: &Changes) {
    let count = |operation: &str| trail.iter().filter(|entry| entry["operation"] == operation).count();
    assert_eq!(["gap", "user add", "auth enable"].map(count), [0, 3, 1]);

    let of_keys = trail.iter().filter(|entry| entry["operation"] == "put" || entry["operation"] == "delete");
    assert!(of_keys.clone().map(|entry| entry["revision"].as_i64()).eq((2..=changes.revision()).map(Some)));
    for entry in of_keys {
        let change = changes.check(&entry["revision"], entry);
        assert_eq!(entry["key"], change.key);
        assert_eq!(entry["operation"] == "put", change.value.is_some());
    }
}
