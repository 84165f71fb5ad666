//! The page of `explain` loads nothing and matches the run.

use holdfast_sim::plan::{MS, Plan, PlantedFault, Profile};
use holdfast_sim::run::{Failure, Job, arguments, run_plan, run_world};
use holdfast_sim::small::SmallWorld;
use holdfast_sim::world::{RunOutput, World};
use holdfast_sim_tools::explain::{Page, Subject, Window};
use holdfast_sim_tools::story;
use serde_json::Value;

/// A plan whose planted fault is detected after some partitions and elections.
fn broken_plan() -> Plan {
    let mut plan = Plan::draw_sized(1, Profile::LeaderIsolation, 3);
    // Partitions begin before the fault is detected.
    plan.partitions.every_ns = 100 * MS;
    plan.planted = Some(PlantedFault::EarlyAck);
    plan
}

fn recorded(plan: Plan) -> (Option<Failure>, RunOutput) {
    let (result, output) = run_world(World::new(plan, false).with_record());
    (result.err(), output)
}

fn page(plan: Plan) -> (Option<Failure>, Page) {
    let about = arguments(&plan);
    let (failure, output) = recorded(plan);
    let replay = format!("cargo sim replay {about}");
    let subject = Subject { about, failure: failure.as_ref(), output: &output, replay };
    let page = subject.page(Window::default()).expect("the run was recorded, and something happened");
    (failure, page)
}

/// The run that a page contains.
fn run_of(html: &str) -> Value {
    let (_, from) =
        html.split_once("<script type=\"application/json\" id=\"run\">").expect("the run's element");
    let (json, _) = from.split_once("</script>").expect("its end");
    serde_json::from_str(json).expect("the run is JSON")
}

fn rows<'a>(run: &'a Value, table: &str) -> &'a Vec<Value> {
    run[table].as_array().unwrap_or_else(|| panic!("a table of {table}"))
}

#[test]
fn recording_does_not_change_the_run() {
    for (seed, profile) in
        [(1, Profile::Standard), (2, Profile::TargetedCrashes), (3, Profile::LaggingMembers)]
    {
        let (plain, _) = run_plan(Plan::draw(seed, profile), false);
        let (failure, output) = recorded(Plan::draw(seed, profile));
        assert!(failure.is_none());
        assert_eq!(plain.expect("all checks pass").trace_hash, output.trace.hash(), "seed {seed}");
        let record = output.record.expect("the run was recorded");
        assert_eq!(
            record.sent_messages.len() as u64,
            output.counts.messages + output.counts.messages_repeated
        );
        assert!(record.frames.is_sorted_by_key(|frame| (frame.at.at_ns, frame.at.seq)));
    }
}

#[test]
fn each_small_world_has_a_story_and_a_page_of_the_same_run() {
    for world in SmallWorld::ALL {
        let job = Job::Small(world, 1);
        let (result, output) = job.run_recorded();
        let hashes = [result, job.run()].map(|result| result.expect("all checks pass").trace_hash);
        assert_eq!(hashes[0], hashes[1], "{world:?}");

        let story = story::describe_run(&output);
        assert!(story.iter().any(|line| line.contains(" leads in term ")), "{world:?}: {story:#?}");
        assert!(story.iter().all(|line| line.len() < 1000), "{world:?}: {story:#?}");

        let subject =
            Subject { about: job.arguments(), failure: None, output: &output, replay: String::new() };
        let page = subject.page(Window::default()).expect("the run was recorded");
        assert!(!rows(&run_of(&page.html), "notes").is_empty(), "{world:?}");
    }
}

#[test]
fn story_of_a_small_world_tells_the_faults_of_its_script() {
    let story_of = |world, seed| story::describe_run(&Job::Small(world, seed).run_recorded().1).join("\n");

    assert!(story_of(SmallWorld::Forks, 2).contains("gets an older copy of its directory"));
    assert!(story_of(SmallWorld::Quotas, 1).contains("the alarm NOSPACE"));
    for seed in 0..10 {
        let story = story_of(SmallWorld::Outages, seed);
        assert!(
            story.matches("the network: ").count() >= story.matches("the network heals").count(),
            "{story}"
        );
    }
}

#[test]
fn page_loads_nothing_else() {
    let (_, Page { html, .. }) = page(broken_plan());
    // URLs of members appear in requests of clients.
    let html = html.replace("http://m", "");
    for reference in ["http://", "https://", "src=", "href=", "url(", "@import", "fetch(", "import("] {
        assert!(!html.contains(reference), "{reference}");
    }
    assert!(!html.contains("{{"), "every placeholder is replaced");
    for element in ["html", "head", "body", "header", "main", "aside", "pre", "table", "style"] {
        let (begins, ends) = (format!("<{element}"), format!("</{element}>"));
        let is_open = |rest: &str| rest.starts_with(['>', ' ']);
        let opened =
            html.match_indices(&begins).filter(|(at, _)| is_open(&html[at + begins.len()..])).count();
        assert_eq!(opened, 1, "<{element}>");
        assert_eq!(html.matches(&ends).count(), 1, "</{element}>");
    }
    assert!(html.trim_end().ends_with("</html>"));
}

#[test]
fn page_contains_the_failure_and_every_member() {
    let (failure, Page { html, events, of, .. }) = page(broken_plan());
    let failure = failure.expect("the planted fault is found");
    let run = run_of(&html);
    assert_eq!(events, of, "the page has all events of a short run");
    assert_eq!(rows(&run, "events").len(), 2 * events);
    assert!(rows(&run, "members").len() >= 3, "a run may add members");
    assert_eq!(run["failure"]["text"], failure.to_string());
    assert_eq!(run["failure"]["turn"], failure.violation.at.turn);
    let named: Vec<bool> = (0..3).map(|m| failure.violation.what.contains(&format!("m{m} "))).collect();
    let members: Vec<u64> =
        rows(&run["failure"], "members").iter().map(|m| m.as_u64().expect("a number")).collect();
    assert_eq!((0..3).map(|m| members.contains(&m)).collect::<Vec<_>>(), named);
    for member in 0..3 {
        let has = |table: &str, column: usize| rows(&run, table).iter().any(|row| row[column] == member);
        assert!(has("memberStates", 2), "states of m{member}");
        assert!(has("messages", 0), "messages from m{member}");
        assert!(has("processRuns", 0), "process runs of m{member}");
    }
    let is_failure = |event: &[Value]| event[0] == 13;
    assert_eq!(rows(&run, "events").chunks(2).filter(|event| is_failure(event)).count(), 1);
    for table in ["ops", "watchMessages", "committed", "spans", "notes"] {
        assert!(!rows(&run, table).is_empty(), "{table}");
    }
}

#[test]
fn run_without_failure_has_a_page() {
    let (failure, Page { html, events, of, .. }) = page(Plan::draw_sized(5, Profile::NoFaults, 1));
    assert!(failure.is_none());
    assert!(events > 1000, "{events} of {of}");
    assert!(run_of(&html)["failure"].is_null());
    assert!(html.contains("all checks passed"));
    assert!(
        html.contains("m0 leads in term 2") && html.contains("requests during the faults have succeeded")
    );
    assert!(html.len() < 4 << 20, "{} bytes", html.len());
}
