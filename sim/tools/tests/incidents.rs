//! The simulator knows which fault it has injected, so it can grade the answers of `why`, and the scenarios that are
//! written from the timelines. The shares in a sample vary more, so it has lower thresholds than the full run.

mod kinds;
mod missing_evidence;
mod random_seeds;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use holdfast_core::Request;
use holdfast_incident::go_client::renewal_interval_ms;
use holdfast_incident::scenario::{self, IncidentKind};
use holdfast_incident::why::WhyAnswer;
use holdfast_incident::{Event, Incident, TroubleCause, file, why};
use holdfast_report::Group::Ring1;
use holdfast_scenarios::Action;
use holdfast_sim::plan::{Plan, SECOND};
use holdfast_sim::rng::Rng;
use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::{LEASE, Variation};
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim::world::World;
use holdfast_sim_tools::incident::replay;
use holdfast_sim_tools::story::describe_run;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Partition,
    LostSends,
    LostReceipts,
    Pause,
    Kill,
    Overload,
    StalledDisk,
    HolderStops,
    HolderCutOff,
    /// The links of one member, or all links, delay messages in both directions.
    SlowMember,
    SlowCluster,
    /// The process is killed again and again, often before another member has heard it.
    RestartLoop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Question {
    Leader,
    Lease,
}

use Fault::*;

const OF_MEMBERS: [Fault; 6] = [Partition, LostSends, LostReceipts, Pause, Kill, Overload];

/// A stalled disk ends no lease, since renewals write nothing.
fn cases() -> Vec<(Question, Fault)> {
    let of_leader = OF_MEMBERS.into_iter().chain([StalledDisk]).map(|fault| (Question::Leader, fault));
    let of_lease =
        OF_MEMBERS.into_iter().chain([HolderStops, HolderCutOff]).map(|fault| (Question::Lease, fault));
    of_leader.chain(of_lease).collect()
}

/// Faults that are easily mistaken for others.
const LOOKALIKES: [(Question, Fault); 5] = [
    (Question::Leader, SlowMember),
    (Question::Leader, SlowCluster),
    (Question::Leader, RestartLoop),
    (Question::Lease, SlowMember),
    (Question::Lease, RestartLoop),
];

impl Fault {
    fn cause(self) -> TroubleCause {
        match self {
            Partition => TroubleCause::Partition,
            LostSends | LostReceipts => TroubleCause::OneWayLoss,
            Pause => TroubleCause::Paused,
            Kill | RestartLoop => TroubleCause::Killed,
            SlowMember | SlowCluster => TroubleCause::SlowNetwork,
            Overload => TroubleCause::Overload,
            StalledDisk => TroubleCause::StalledDisk,
            HolderStops | HolderCutOff => TroubleCause::SilentHolder,
        }
    }

    fn is_of_network(self) -> bool {
        matches!(self, Partition | LostSends | LostReceipts | SlowMember | SlowCluster)
    }

    fn steps(self, rng: &mut Rng, m: u64, at_ms: u64, lasts_ms: u64) -> String {
        let step = |action: String| format!("{{ at = \"{at_ms}ms\", {action} }},\n");
        let cut = |sides: String| {
            step(format!("cut = {{ {sides} }}, as = \"c{at_ms}\""))
                + &format!("{{ at = \"{}ms\", heal = \"c{at_ms}\" }},\n", at_ms + lasts_ms)
        };
        match self {
            Partition => cut(format!("between = {m}, and = \"rest\"")),
            LostSends => cut(format!("from = {m}, to = \"rest\"")),
            LostReceipts => cut(format!("from = \"rest\", to = {m}")),
            HolderCutOff => cut(format!("clients_of = {m}")),
            Pause => step(format!("pause = {{ member = {m}, lasts = \"{lasts_ms}ms\" }}")),
            Kill => step(format!("crash = {{ member = {m}, down = \"{lasts_ms}ms\", power = false }}")),
            StalledDisk => {
                step(format!("stall_sync = {{ member = {m}, lasts = \"{lasts_ms}ms\" }}"))
                    + &step("put = { to = 0, key = \"k\", value = \"v\" }".to_owned())
            }
            Overload => {
                let puts = step(format!("put = {{ to = {m}, key = \"{LARGE}\" }}"))
                    .repeat(lasts_ms.div_ceil(LARGE_MS) as usize);
                puts + &format!("{{ at = \"{}ms\" }},\n", at_ms + lasts_ms + LARGE_MS)
            }
            RestartLoop => {
                let mut steps = String::new();
                let mut kill_ms = at_ms;
                while kill_ms < at_ms + lasts_ms {
                    let down_ms = rng.between(300, 3000);
                    steps += &Kill.steps(rng, m, kill_ms, down_ms);
                    kill_ms += down_ms + rng.log_between(1, 300);
                }
                steps
            }
            HolderStops | SlowMember | SlowCluster => String::new(),
        }
    }

    /// The pairs of members whose links it slows down.
    fn slow_links(self, m: u64, nodes: u64) -> impl Iterator<Item = (u64, u64)> {
        let pairs = (0..nodes).flat_map(|one| (0..one).map(move |other| (one, other)));
        pairs.filter(move |(one, other)| {
            self == SlowCluster || self == SlowMember && [*one, *other].contains(&m)
        })
    }
}

/// Whether it is true to name a cause, though perhaps not exact.
fn is_true(faults: &[Fault], cause: TroubleCause) -> bool {
    let of_network = faults.iter().filter(|fault| fault.is_of_network()).count();
    faults.iter().any(|fault| fault.cause() == cause)
        || match cause {
            TroubleCause::Unreachable => true,
            TroubleCause::Network => of_network > 0,
            // Two losses in one direction each can cut a link in both.
            TroubleCause::Partition => of_network > 1,
            _ => false,
        }
}

/// A real connection does not survive a longer delay.
const DELAY_MS_MAX: u64 = 4500;

/// The key of puts of 2 MiB, which a member refuses after it has read them for this long.
const LARGE: &str = "large";
const LARGE_MS: u64 = 2048;

/// A cluster with random timing, wrong clocks and some load, in which faults hit the leader or the member of a holder.
fn plan(seed: u64, question: Question, faults: &[Fault]) -> Plan {
    let rng = &mut Rng::named(seed, "incident");
    let nodes = if rng.chance(0.3) { 5 } else { 3 };
    let heartbeat_ms = rng.between(50, 250);
    let election_ticks = rng.between(8, 20);
    let election_ms = heartbeat_ms * election_ticks;
    let ttl_s = (2 * election_ms).div_ceil(1000) + rng.between(1, 6);
    let every_ms = ttl_s * 1000 / rng.between(2, 4);
    let member = if question == Question::Lease { rng.below(nodes) } else { 0 };
    let mut text = format!(
        "about = \"x\"\nnodes = {nodes}\nnetwork = {{ base = [\"100us\", \"10ms\"], tail = 0.5 }}\n\
         timing = {{ heartbeat = \"{heartbeat_ms}ms\", election_ticks = {election_ticks}, \
         sync = [\"200us\", \"20ms\"], work_unit = \"{}\" }}\nstep = [\n",
        if faults.contains(&Overload) { "1ms" } else { "1us" }
    );
    for m in (0..nodes).filter(|_| rng.chance(0.3)).collect::<Vec<_>>() {
        let way = if rng.chance(0.5) { "ahead" } else { "behind" };
        let error_s = rng.between(1, 7200);
        let at_ms = rng.between(0, 20_000);
        writeln!(text, "{{ at = \"{at_ms}ms\", wall_clock = {{ member = {m}, {way} = \"{error_s}s\" }} }},")
            .expect("it is a string");
    }
    if question == Question::Lease {
        text += &holder_steps(member, ttl_s, 2 * every_ms, faults.contains(&HolderStops));
    }
    let first_ms = 2 * every_ms + rng.between(1, every_ms);
    for (fault, number) in faults.iter().zip(0..) {
        let ttl_ms = if question == Question::Lease { ttl_s * 1000 } else { 0 };
        let lasts_ms = ttl_ms + rng.between(3 * election_ms + 1000, 7 * election_ms + 1000);
        let m = if number == 0 { member } else { rng.below(nodes) };
        let at_ms = first_ms + number * rng.between(1, 2 * election_ms);
        text += &fault.steps(rng, m, at_ms, lasts_ms);
        let delay_ms =
            Rng::named(seed, "delay").between(election_ms / 2, (4 * election_ms).min(DELAY_MS_MAX));
        for (one, other) in fault.slow_links(m, nodes) {
            text += &slow_link_steps(one, other, at_ms, lasts_ms, delay_ms);
        }
    }
    text += "]\n[[workload]]\nkind = \"register\"\nclients = 2\nrate = \"2/s\"\nvalue_bytes = 8\n\
             [incident]\ncause = \"network\"\n";
    if question == Question::Lease {
        text += "event = \"lost_lock\"\n";
    }
    let mut plan = parse(text).plan(seed);
    for step in &mut plan.script {
        if let Action::Call { call, .. } = &mut step.action
            && let Request::Put(put) = &mut call.request
            && put.key == LARGE
        {
            put.value = vec![0; 2 << 20].into();
        }
    }
    plan
}

/// Starts a holder so that it renews its lease at `renews_ms`. `stops`: it is killed when it has the response.
fn holder_steps(member: u64, ttl_s: u64, renews_ms: u64, stops: bool) -> String {
    const LOCKING_MS: u64 = 20;
    const RESPONSE_MS: u64 = 100;
    let interval_ms = renewal_interval_ms(ttl_s.cast_signed()).unsigned_abs();
    let start_ms = (renews_ms % interval_ms).saturating_sub(LOCKING_MS);

    let mut steps =
        format!("{{ at = '{start_ms}ms', holder = {{ name = 'holder', to = {member}, ttl = {ttl_s} }} }},\n");
    if stops {
        let kill = "crash = { member = 'holder', power = false, down = 'until_started' }";
        steps += &format!("{{ at = '{}ms', {kill} }},\n", renews_ms + RESPONSE_MS);
    }
    steps
}

fn slow_link_steps(one: u64, other: u64, at_ms: u64, lasts_ms: u64, delay_ms: u64) -> String {
    let name = format!("slow-{one}-{other}-{at_ms}");
    format!(
        "{{ at = '{at_ms}ms', delay = {{ between = {one}, and = {other}, adds = '{delay_ms}ms' }}, as = '{name}' }},\n\
         {{ at = '{}ms', heal = '{name}' }},\n",
        at_ms + lasts_ms
    )
}

fn parse(text: String) -> Scenario {
    Scenario::parse(Path::new("incident.toml"), text.clone())
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// The timelines of a run, and the answer to the question. `None`: the faults have had no such effect.
fn run(seed: u64, question: Question, faults: &[Fault]) -> Option<(Incident, WhyAnswer)> {
    let (result, output) = run_world(World::new(plan(seed, question, faults), false).with_timelines());
    result.unwrap_or_else(|failure| panic!("{question:?} {faults:?}: {failure}"));
    let incident = output.incident.expect("the faults have ended");
    let answer = scenario::outcome(incident.clone(), (question == Question::Lease).then_some(LEASE.0))?;
    Some((incident, answer))
}

#[derive(Clone, Copy, Debug, Default)]
struct Grades {
    right: u64,
    unknown: u64,
    wrong: u64,
}

impl Grades {
    fn add(&mut self, seed: u64, faults: &[Fault], answer: &WhyAnswer) {
        let text = || format!("seed {seed}, {faults:?}: {}", answer.sentences.join(" "));
        if answer.causes.iter().any(|cause| !is_true(faults, *cause)) {
            println!("wrong: {}", text());
            self.wrong += 1;
        } else if faults.iter().any(|fault| answer.causes.contains(&fault.cause())) {
            self.right += 1;
        } else {
            println!("unknown: {}", text());
            self.unknown += 1;
        }
    }
}

/// Grades runs, in which `faults_of` returns the faults for a seed and its case.
fn grade(
    cases: &[(Question, Fault)],
    runs: u64,
    faults_of: impl Fn(u64, Fault) -> Vec<Fault> + Sync,
) -> Grades {
    let results = map(processor_count(), 0..runs, |seed| {
        let (question, fault) = cases[seed as usize % cases.len()];
        let faults = faults_of(seed, fault);
        let (incident, answer) = run(seed, question, &faults)?;
        let from_less = (faults.len() == 1)
            .then(|| missing_evidence::wrong_answers(seed, question, fault, &incident, &answer));
        Some((seed, question, faults, answer, from_less.unwrap_or_default()))
    });
    let mut all = Grades::default();
    let mut counts: BTreeMap<(Question, Fault), u64> = BTreeMap::new();
    for (seed, question, faults, answer, wrong_from_less) in results.iter().flatten() {
        wrong_from_less.iter().for_each(|text| println!("wrong: {text}"));
        all.wrong += wrong_from_less.len() as u64;
        all.add(*seed, faults, answer);
        *counts.entry((*question, faults[0])).or_default() += 1;
    }
    println!("{all:?} in {runs} runs; those with an incident: {counts:?}");
    let cases_min = Ring1.sample_or_full(cases.len() / 2, cases.len());
    assert!(counts.len() >= cases_min, "too few kinds of faults have had their effect");
    all
}

#[test]
fn one_hidden_fault_is_named_and_no_other() {
    let Grades { right, unknown, wrong } =
        grade(&cases(), Ring1.sample_or_full(45, 2100), |_, fault| vec![fault]);
    assert_eq!(wrong, 0);
    assert!(right + unknown >= Ring1.sample_or_full(38, 2000), "most faults have their effect");
    assert!(
        100 * right >= Ring1.sample_or_full(85, 95) * (right + unknown),
        "{right} right, {unknown} unknown"
    );
}

/// A link is known to be slow only if two of its probes return, so some answers name only the network.
#[test]
fn slow_links_and_restart_loops_are_not_mistaken_for_losses() {
    let Grades { right, unknown, wrong } =
        grade(&LOOKALIKES, Ring1.sample_or_full(15, 400), |_, fault| vec![fault]);
    assert_eq!(wrong, 0);
    assert!(
        100 * right >= Ring1.sample_or_full(50, 70) * (right + unknown),
        "{right} right, {unknown} unknown"
    );
}

#[test]
fn one_of_two_hidden_faults_is_usually_named() {
    let second = |seed| OF_MEMBERS[Rng::named(seed, "second").below(OF_MEMBERS.len() as u64) as usize];
    let Grades { right, unknown, wrong } =
        grade(&cases(), Ring1.sample_or_full(15, 450), |seed, fault| vec![fault, second(seed)]);
    assert!(
        100 * right >= Ring1.sample_or_full(70, 85) * (right + unknown + wrong),
        "{right} right, {unknown} unknown, {wrong} wrong"
    );
}

#[test]
fn scenario_of_an_incident_repeats_its_outcome() {
    let cases = cases();
    let results = map(processor_count(), 0..Ring1.sample_or_full(15, 150), |seed| {
        let (question, fault) = cases[seed as usize % cases.len()];
        let (incident, answer) = run(seed, question, &[fault])?;
        let text = scenario::write(&incident, &answer).ok()?;
        assert!(text.lines().count() <= 35, "{text}");
        let scenario = parse(text);
        let table = scenario.incident.as_ref().expect("the file has the table");
        let outcome = replay(scenario.plan(1), table).unwrap_or_else(|failure| panic!("{failure}"));
        let is_same = outcome.as_ref().is_some_and(|outcome| outcome.is_same);
        if !is_same {
            println!("seed {seed}, {fault:?}: {outcome:?}\n{}", scenario.text());
        }
        Some(is_same)
    });
    let repeated = results.iter().flatten().filter(|is_same| **is_same).count();
    assert!(repeated >= Ring1.sample_or_full(11, 135), "{repeated} of {}", results.len());
}

/// Checks the cause that `why` names after a scenario, and that the scenario of this incident repeats it.
fn assert_named_and_repeated(text: &str) {
    let original = parse(text.to_owned());
    let table = original.incident.as_ref().expect("it has the table");
    for seed in 1..=10 {
        let (_, output) = run_world(World::new(original.plan(seed), false).with_timelines());
        let incident = output.incident.expect("the faults have ended");
        let lease = (table.kind == IncidentKind::LostLock).then_some(LEASE.0);
        let answer = scenario::outcome(incident.clone(), lease).expect("the fault has its effect");
        assert_eq!(answer.causes, [table.cause], "seed {seed}: {answer:?}");
        let written = parse(scenario::write(&incident, &answer).expect("there is a fault"));
        let outcome = replay(written.plan(seed), table).expect("all checks pass");
        assert_eq!(
            outcome.map(|it| it.answer.causes),
            Some(answer.causes),
            "seed {seed}: {}",
            written.text()
        );
    }
}

/// Without the acknowledgements of TCP, the connections in the other direction time out too.
#[test]
fn loss_in_one_direction_stays_the_cause_when_the_other_fails_later() {
    let holder = holder_steps(1, 10, 1000, false);
    for (member, holder, event) in [(0, "", "leader"), (1, &holder, "lost_lock")] {
        assert_named_and_repeated(&format!(
            r#"about = "x"
            step = [
              {holder}
              {{ at = "2s", cut = {{ from = {member}, to = "rest" }} }},
              {{ at = "7s", cut = {{ from = "rest", to = {member} }} }},
              {{ at = "20s", heal = "all" }},
            ]
            [incident]
            cause = "one_way_loss"
            event = "{event}""#
        ));
    }
}

#[test]
fn slow_links_are_replayed_as_slow_links() {
    let steps = [1, 2].map(|other| slow_link_steps(0, other, 2000, 8000, 1500)).concat();
    assert_named_and_repeated(&format!("about = 'x'\nstep = [{steps}]\n[incident]\ncause = 'slow_network'"));
}

/// The member of a holder is killed every four seconds, until long after the lease has expired.
#[test]
fn restart_loop_is_reported_and_replayed_to_its_end() {
    let kills: String = (0..10)
        .map(|number| Kill.steps(&mut Rng::named(0, "unused"), 1, 2000 + 4000 * number, 3990))
        .collect();
    let holder = holder_steps(1, 5, 1000, false);
    let original = parse(format!(
        "about = 'x'\nstep = [{holder}{kills}]\n[incident]\nevent = 'lost_lock'\ncause = 'killed'"
    ));
    let (_, output) = run_world(World::new(original.plan(1), false).with_timelines());
    let incident = output.incident.expect("the faults have ended");
    let answer = why::lease(&incident, LEASE.0);
    assert_eq!(answer.causes, [TroubleCause::Killed]);
    assert!(answer.sentences.iter().any(|it| it.starts_with("m1 has restarted 10 times")), "{answer:?}");
    let written = parse(scenario::write(&incident, &answer).expect("there is a fault"));
    let longer = written.with(Variation { ttl_s: Some(30), ..Variation::default() }).expect("the TTL fits");
    let outcome = replay(longer.plan(1), longer.incident.as_ref().expect("it has the table"));
    assert!(outcome.expect("all checks pass").is_some(), "{}", longer.text());
}

#[test]
fn scenario_names_what_the_timelines_do_not_show() {
    let premises = |fault, is_read: bool| {
        let (mut incident, _) = run(1, Question::Lease, &[fault]).expect("the lease expires");
        if !is_read {
            incident.timelines.retain(|timeline| {
                timeline.entries.iter().all(|it| !matches!(it.event, Event::Paused { .. }))
            });
        }
        let written =
            parse(scenario::write(&incident, &why::lease(&incident, LEASE.0)).expect("there is a fault"));
        let table = written.incident.as_ref().expect("it has the table");
        [table.guesses.join(" "), table.endless_faults(&written.plan(1)).join(" ")].concat()
    };
    assert_eq!(premises(Pause, true), "");
    assert!(premises(Pause, false).contains("It may have been paused or cut off."));
    assert!(premises(HolderStops, true).starts_with("The holder never returns."));
}

/// The links of the replay are slower than these.
#[test]
fn renewal_just_before_a_crash_also_succeeds_in_the_replay() {
    assert_named_and_repeated(
        r#"about = "x"
        network = { base = ["50us", "100us"] }
        step = [
          { at = "530ms", holder = { name = "holder", to = 1, ttl = 9 } },
          { at = "4060ms", crash = { member = 1, down = "12s", power = false } },
        ]
        [incident]
        event = "lost_lock"
        cause = "killed""#,
    );
}

/// The member of a holder is cut off for nine seconds.
const CUT_OFF: &str = r#"
about = "x"
names = ["a", "b", "c"]
step = [
  { at = "980ms", holder = { name = "holder", to = 1, ttl = 5 } },
  { at = "2s", cut = { between = 1, and = "rest" } },
  { at = "11s", heal = "all" },
]
[incident]
event = "lost_lock"
cause = "partition"
"#;

#[test]
fn other_settings_change_the_outcome() {
    let outcome = |variation| {
        let scenario = parse(CUT_OFF.to_owned()).with(variation).expect("the settings fit");
        replay(scenario.plan(1), scenario.incident.as_ref().expect("it has the table"))
            .expect("all checks pass")
    };
    let answer = outcome(Variation::default()).expect("the lease expires").answer.sentences.join(" ");
    assert!(
        answer.contains("last renewed it at 1.0 s, through b") && answer.contains("cut b off from a and c"),
        "{answer}"
    );
    assert!(outcome(Variation { members: Some(5), ..Variation::default() }).is_some());
    assert!(outcome(Variation { ttl_s: Some(30), ..Variation::default() }).is_none());
    // A TTL is at least one and a half election timeouts.
    assert!(outcome(Variation { election_ns: Some(10 * SECOND), ..Variation::default() }).is_none());
}

#[test]
fn settings_that_do_not_fit_are_refused() {
    let refusal =
        |variation| parse(CUT_OFF.to_owned()).with(variation).expect_err("it is refused").to_string();
    assert!(refusal(Variation { members: Some(1), ..Variation::default() }).starts_with("incident.toml:5: "));
    assert_eq!(
        refusal(Variation { election_ns: Some(1), ..Variation::default() }),
        "incident.toml:9: an election timeout must be 5 to 1000 heartbeats of 100 ms"
    );
    assert_eq!(
        refusal(Variation { ttl_s: Some(0), ..Variation::default() }),
        "incident.toml:9: a TTL must be from 1 to 86400 seconds"
    );
}

#[test]
fn story_of_an_incident_has_the_times_of_its_steps() {
    let (_, output) = run_world(World::new(parse(CUT_OFF.to_owned()).plan(1), false).with_record());
    let story = describe_run(&output).join("\n");
    for part in
        ["    2.000 s  network partition", " s  lease a001 expires", "   11.000 s  the partition ends"]
    {
        assert!(story.contains(part), "{part} is missing in\n{story}");
    }
}

#[test]
fn file_that_is_cut_anywhere_is_read_without_a_wrong_cause() {
    let (incident, _) = run(1, Question::Lease, &[Pause]).expect("the lease expires");
    let text = file::write(&incident);
    assert_eq!(file::read(text.as_bytes()), Ok((incident, file::IncidentDamage::default())));
    let header_bytes = text.find('\n').expect("the file has lines");
    for length in (header_bytes..text.len() - 1).step_by(7) {
        let (part, damage) = file::read(&text.as_bytes()[..length]).expect("the header is whole");
        assert!(damage.is_cut);
        for answer in why::all(&part, None) {
            let is_true = |cause: &TroubleCause| {
                [TroubleCause::Paused, TroubleCause::Unreachable, TroubleCause::Transfer].contains(cause)
            };
            assert!(answer.causes.iter().all(is_true), "{length} bytes: {answer:?}");
        }
    }
}
