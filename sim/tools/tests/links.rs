//! The names of members, faults of single links, and restarts of holders.

use std::path::Path;

use holdfast_sim::plan::{Plan, SECOND};
use holdfast_sim::run::run_plan;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::write::{Origin, write_plan};
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim_tools::inspect::Inspection;

use crate::answers::{answer, assert_has, run, steps, story};

fn parse(text: &str) -> Result<Plan, String> {
    let scenario = Scenario::parse(Path::new("test.toml"), text.to_owned());
    scenario.map(|scenario| scenario.plan(1)).map_err(|error| error.to_string())
}

#[test]
fn given_names_win_and_are_shown_everywhere() {
    let plan = parse(
        "names = ['m1', 'm2', 'm3']
        step = ['move leader m1', 'put m3 m0 v', 'at 4s isolate m1', 'at 7s kill m2 down=1s', 'at 9s heal']",
    );
    let plan = plan.expect("it is valid");
    let (output, _) = run(plan.clone());
    let moment = Inspection::new(&output, 5 * SECOND).expect("the run lasts longer");
    assert_eq!(moment.json()["members"][0]["cannot_reach"], serde_json::json!(["m2", "m3"]));

    let text = format!("{}\n{}\n{moment}", answer(plan.clone()), story(plan));
    assert_has(&text, &["the leader m1 is cut off", "m1 | m2 m3", "m2 is killed", "m3 answers put m0 = v"]);
    assert!(!text.replace("m0 = ", "").contains("m0"), "only the key is called m0:\n{text}");
}

#[test]
fn wrong_names_and_links_are_refused() {
    let cases = [
        ("names = ['a', 'a']\nversion = 2", "test.toml:1: two members have the name `a`"),
        ("names = ['']\nversion = 2", "must have 1 to 255 bytes"),
        (
            "names = ['m1', 'm2']\nstep = ['kill m3']",
            "test.toml:2: there is no member m3; the members are m1 to m2",
        ),
        ("names = ['ann']\nstep = ['holder ann']", "a holder needs a name of its own"),
        ("names = ['a', 'b']\nstep = ['isolate a as=b']", "`b` is the name of a member"),
        ("step = ['holder a', 'holder b', 'cut a b']", "`b` is a holder"),
        ("step = ['holder a', 'delay a,m0 m1 1s']", "`a` is a holder"),
        ("step = ['loss m0 m1 30']", "`share` must be from 0 to 1"),
        ("step = ['delay m0 m1 1h']", "at most 600 s"),
        ("step = ['clock m0 11']", "`rate` must be from 0.01 to 10"),
    ];
    for (text, error) in cases {
        assert_has(&parse(text).expect_err("it is invalid"), &[error]);
    }
}

#[test]
fn renewals_stay_at_a_silent_member_and_leave_a_dead_one() {
    let loses = |options: &str, fault: &str| {
        let plan = steps(&format!("move leader m2; holder ann {options}; after 1s {fault}; after 45s"));
        answer(plan).contains("ann loses `lock`")
    };

    for silence in ["pause m0 44s", "cut ann m0", "cut from=m0 to=ann"] {
        assert!(loses("ttl=30", silence), "{silence}");
        assert!(!loses("ttl=30 pings=true", silence), "{silence}");
    }
    assert!(!loses("ttl=3", "kill m0"));
    assert!(!loses("ttl=3", "cut ann m1"));

    // After 20 s, the client's next attempt to connect is several seconds away.
    assert!(loses("ttl=23 to=m0", "kill m0 down=20s"));
    assert!(!loses("ttl=35 to=m0", "kill m0 down=20s"));

    assert!(!loses("ttl=5", "delay ann m0 500ms"));
    assert!(loses("ttl=5", "delay ann m0 3s"));
    assert!(!loses("ttl=10", "loss ann m0 0.05"));
    assert!(loses("ttl=3", "loss ann m0 0.9"));
}

#[test]
fn restarted_holder_waits_for_its_earlier_lease() {
    for restart in ["restart ann", "kill ann down=1s", "kill ann; after 1s start ann"] {
        let plan = || steps(&format!("holder ann ttl=4; after 1s {restart}; after 8s"));
        assert_has(&answer(plan()), &["the earlier lease of ann expires", "to the end, ann holds `lock`"]);
        assert!(!story(plan()).contains("without the lock"), "{}", story(plan()));
    }
}

#[test]
fn holder_with_a_very_fast_clock_gives_up_early() {
    let text =
        answer(steps("holder ann ttl=10; after 1s clock ann 8; isolate ann; after 3s heal ann; after 1s"));
    assert_has(&text, &["ann gives up", "8 times the true speed", "cuts ann off"]);
}

#[test]
fn recorded_plan_repeats_the_faults_of_links() {
    let plan = parse(
        "names = ['a', 'b', 'c']
        step = [
          'holder ann ttl=3', 'loss a b 0.3 as=x', 'delay from=c to=rest 50ms', 'loss ann a 0.2', 'clock c 4',
          'after 1s cut ann a as=y', 'after 1s heal y', 'restart ann', 'after 1s heal x', 'heal ann', 'after 3s',
        ]",
    );
    let (output, failure) = run(plan.expect("it is valid"));
    assert!(failure.is_none(), "{failure:?}");

    let origin = Origin { about: String::new(), commit: String::new(), failed_check: "expect" };
    let text = write_plan(&recorded_plan(&output), &origin).expect("files can contain all its steps");
    let report =
        run_plan(parse(&text).expect("it is valid"), false).0.unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(report.trace_hash, output.trace.hash());
}
