//! `why key` for a lock by its name, and for a key that has come back or whose history is compacted; and the replay
//! of a holder that has not come back.

use holdfast_tests::process::{Program, Server};

use super::{ctl, hold, path_in, simulate, wait_until_deleted};

/// Joins the queue of a lock as its clients do. Returns the lease and the key.
fn join(server: &Server, name: &str, ttl: &str) -> (String, String) {
    let granted = ctl(server, &["lease", "grant", ttl]);
    let lease = granted.split(' ').nth(1).expect("the id follows `lease`").to_owned();
    let key = format!("{name}/{}", lease.trim_start_matches('0'));
    ctl(server, &["put", &key, "v", "--lease", &lease]);
    (lease, key)
}

fn assert_answer(server: &Server, key: &str, parts: &[&str]) {
    let text = ctl(server, &["why", "key", key]);
    parts.iter().for_each(|part| assert!(text.contains(part), "`{part}` is missing in: {text}"));
}

fn compact(server: &Server) {
    let put: serde_json::Value =
        serde_json::from_str(&ctl(server, &["put", "k", "v", "-w", "json"])).expect("it is JSON");
    ctl(server, &["compact", &put["header"]["revision"].to_string()]);
}

#[test]
fn lock_is_known_by_its_name_and_key_by_its_last_deletion() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let (lost, first) = join(&server, "job", "5");
    let (_, second) = join(&server, "job", "600");
    let expired = hold(&server, "service", "5");
    let (_, waiter) = join(&server, "job", "5");
    join(&server, "job", "600");
    ctl(&server, &["put", "users/1a", "no lock"]);
    for key in [&first, "service", &waiter] {
        wait_until_deleted(&server, key);
    }
    ctl(&server, &["put", "service", "again"]);
    for command in
        [&["put", "plain", "1"][..], &["del", "plain"], &["put", "plain", "2"], &["put", "plain", "3"]]
    {
        ctl(&server, command);
    }

    let holds = format!("The client with the key \"{second}\" holds it now, and 1 other waits.");
    let loss = format!("Lease {lost}, with a TTL of 5 s, expired");
    assert_answer(&server, "job", &[&holds, &format!("\"{first}\" held it until"), &loss]);
    assert_answer(&server, "users", &["has never existed"]);
    let expiry = format!("Lease {expired}, with a TTL of 5 s, expired");
    assert_answer(&server, "service", &["exists", "created again", &expiry]);
    assert_answer(&server, "plain", &["exists", "created again", "A client has requested that"]);
    ctl(&server, &["put", "job", "a key of the same name"]);
    assert_answer(&server, "job", &["exists", "`why key \"job/\"` explains it"]);
    assert_answer(&server, "job/", &[&holds, &loss]);

    compact(&server);
    assert_answer(&server, "job/", &[&holds, "held it or waited for it", "expired"]);
    assert_answer(&server, "service", &["exists", "is compacted", &expiry]);
    assert_answer(&server, "plain", &["exists", "Whether it was deleted before is unknown"]);
    assert_answer(&server, "users", &["It is unknown whether"]);
}

#[test]
fn replay_does_not_state_its_guess_as_a_result() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let scenario = path_in(scratch.path(), "a.toml");
    let replay = |fault: &str| {
        let steps = format!("step = ['at 980ms holder holder ttl=4', 'at 1100ms {fault}']");
        let text = format!("nodes = 1\n{steps}\n[incident]\nevent = 'lost_lock'\ncause = 'silent_holder'");
        std::fs::write(&scenario, text).expect("scratch is writable");
        simulate(&["incident", &scenario, "--ttl", "60", "--seeds", "2"]).1
    };
    let text = replay("kill holder");
    assert!(text.contains("the outcome is unknown") && text.contains("The holder never returns."), "{text}");
    let text = replay("pause holder 5900ms");
    assert!(
        text.contains("With a TTL of 60 s, the lease expires in 0 of 2 seeds. The replay assumes:"),
        "{text}"
    );
}
