use std::path::Path;

use holdfast_core::base::MemberId;
use holdfast_core::internal::members::derive_added_member_id;
use holdfast_core::request::{Credentials, Request, RequestOp};
use holdfast_scenarios::{Action, MemberGroup, MemberRef, StepUser, When};

use super::*;
use crate::plan::{SECOND, Shape};

fn parse(text: &str) -> Result<Scenario, String> {
    Scenario::parse(Path::new("scenario.toml"), text.to_owned()).map_err(|error| error.to_string())
}

fn parse_error(text: &str) -> String {
    parse(text).expect_err("the file is invalid")
}

const FILE: &str = r#"
about  = "A deposed leader must not answer reads or lose acknowledged writes"
nodes  = { voters = 3 }
until  = { virtual = "60s", then_recover = "20s" }
limits = { log_tail_bytes_max = [64, 65536], checkpoint_log_bytes_min = [10, 500] }

[[workload]]
kind = "register"
clients = 5
keys = 3
rate = "200/s"
[[workload]]
kind = "watch"
streams = 20
credit = ["1ms", "3s"]
[[fault]]
kind = "partition"
shape = "isolate_leader"
every = ["1s", "5s"]
heal = ["200ms", "4s"]
[[fault]]
kind = "crash"
every = ["2s", "9s"]
disk = { lose_unsynced = 1.0, torn_tail = 0.2 }
[check]
all = true
hits = ["leader_cut_off", "TailOverwritten"]
"#;

#[test]
fn file_is_read_as_a_plan() {
    let scenario = parse(FILE).expect("the file is valid");
    let plan = scenario.plan(7);
    assert_eq!(
        (plan.members.len(), plan.clients.count, plan.clients.keys, plan.streams.count),
        (3, 5, 3, 20)
    );
    assert_eq!((plan.duration.fault_phase_ns, plan.duration.recovery_ns_min), (60 * SECOND, 20 * SECOND));
    assert!((64..=65536).contains(&plan.members[1].limits.log_tail_bytes_max));
    assert_eq!(plan.partitions.shapes, [Shape::IsolateLeader]);
    assert_eq!(plan.members[2].disk.torn, 0.2);
    assert_eq!(scenario.hits, [Mark::LeaderCutOff, Mark::TailOverwritten]);
}

#[test]
fn value_of_a_range_depends_only_on_seed_and_key() {
    let scenario = parse(FILE).expect("the file is valid");
    let tail = |plan: &Plan| plan.members[0].limits.log_tail_bytes_max;
    let drawn: Vec<u64> = (0..20).map(|seed| tail(&scenario.plan(seed))).collect();
    assert!(drawn.iter().any(|value| *value != drawn[0]));
    assert_eq!(drawn[3], tail(&scenario.plan(3)));
    let other = parse(&FILE.replace("checkpoint_log_bytes_min = [10, 500]", "work_max = [1, 5]"));
    assert_eq!(drawn[3], tail(&other.expect("the file is valid").plan(3)));
}

/// Invalid files, and how their errors begin.
const INVALID: &[(&str, &str)] = &[
    ("about = \"x\"\nnods = 3\n", "scenario.toml:2: unknown key `nods` in a scenario"),
    ("nodes = 3\n", "scenario.toml:1: a scenario: `about` is missing"),
    ("about = \"x\"\nprofile = \"wild\"\n", "scenario.toml:2: `profile` must be one of standard"),
    (
        "about = \"x\"\n\nuntil = { virtual = [\"5s\", \"1s\"] }\n",
        "scenario.toml:3: `virtual`: the first value of the range [\"5s\", \"1s\"] exceeds the second",
    ),
    ("about = \"x\"\n[[fault]]\nkind = \"earthquake\"\n", "scenario.toml:3: `kind` must be one of partition"),
    (
        "about = \"x\"\n[[fault]]\nkind = \"pause\"\nevery = \"1s\"\nlasts = 3\n",
        "scenario.toml:5: `lasts` must be a time",
    ),
    (
        "about = \"x\"\n[[fault]]\nkind = \"loss\"\nrate = 1.5\n",
        "scenario.toml:4: `rate` must be from 0 to 1",
    ),
    ("about = \"x\"\n[check]\nhits = [\"first_contact\"]\n", "scenario.toml:3: unknown mark `first_contact`"),
    (
        "about = \"x\"\n[check]\nfailed_check = \"luck\"\n",
        "scenario.toml:3: `failed_check` must be one of append",
    ),
    ("about = \"x\"\nnodes = 3\n[[step]]\nstart = 3\n", "scenario.toml:4: there is no member 3"),
    ("about = \"x\"\nnodes = [3, 5]\n[[step]]\nstart = 4\n", "scenario.toml:4: there is no member 4"),
    ("about = \"x\"\n[[step]]\nheal = \"a\"\n", "scenario.toml:3: no earlier step has the name `a`"),
    (
        "about = \"x\"\n[[step]]\nat = \"1s\"\nafter = \"1s\"\n",
        "scenario.toml:4: `after` cannot be combined with `at`",
    ),
    ("about = \"x\"\n[[step]]\nput = { to = 0, key = 'a\\q' }\n", "scenario.toml:3: a backslash"),
    (
        "about = \"x\"\n[[step]]\nget = { to = 0, key = 'a', serialisable = true }\n",
        "scenario.toml:3: unknown key `serialisable` in step 1.get",
    ),
    (
        "about = \"x\"\n[[step]]\nget = { to = 0, key = 'a' }\nexpect = \"luck\"\n",
        "scenario.toml:4: unknown result `luck`",
    ),
    (
        "about = \"x\"\nstep = [\n  { start = 0 },\n  { flip = { member = 0, part = \"tail\" } },\n]\n",
        "scenario.toml:4: `part` must be one of log, log_end, last_append, checkpoint",
    ),
    (
        "about = \"x\"\ndisk = { loses = [\"tail\", \"all\"] }\n",
        "scenario.toml:2: `loses 2` must be one of everything, nothing, tail",
    ),
    (
        "about = \"x\"\n[[step]]\nfill = { to = 0, keys = 0 }\n",
        "scenario.toml:3: `keys` must be from 1 to 10000",
    ),
    (
        "about = \"x\"\n[[step]]\ndrop = { from = \"rest\", to = \"rest\" }\n",
        "scenario.toml:3: `rest` means all members that are not on the other side",
    ),
    ("about = \"x\"\n[[step]]\nwhen = { leads = 3 }\n", "scenario.toml:3: there is no member 3"),
    ("about = \"x\"\n[check]\ndetects = [4]\n", "scenario.toml:3: `detects 1` must be a string, not 4"),
    (
        "about = \"x\"\nnodes = [3, 5]\n[[step]]\nmember_add = { to = 0 }\n",
        "scenario.toml:3: a step can add a member only if `nodes` is a single number",
    ),
    (
        "about = \"x\"\n[[step]]\nput = { to = 0, member = 1, key = 'a' }\n",
        "scenario.toml:3: unknown key `member` in step 1.put",
    ),
    ("about = \"x\"\n[[step]]\nmove_leader = { to = 0 }\n", "scenario.toml:3: step 1.move_leader: `id` is"),
    ("about = \"x\n", "scenario.toml:1: "),
];

#[test]
fn errors_name_file_and_line() {
    for (text, expected) in INVALID {
        let error = parse_error(text);
        assert!(error.starts_with(expected), "{text}\n  error     {error}\n  expected  {expected}");
    }
}

#[test]
fn step_names_the_user_of_its_request() {
    let text = r#"
about = "x"
auth = { share = 0.25 }
[[step]]
auth = { to = 0, call = "authenticate", name = "ann", password = "p" }
by = "anonymous"
as = "login"
[[step]]
get = { to = 0, key = "k" }
by = { token_of = "login" }
[[step]]
watch = { to = 0, key = "k", by = { user = "ann", auth_revision = 3 } }
[[step]]
leases = { to = 0 }
"#;
    let plan = parse(text).expect("the file is valid").plan(1);
    assert_eq!(plan.auth.map(|auth| auth.share), Some(0.25));
    let by: Vec<&StepUser> = plan
        .script
        .iter()
        .map(|step| match &step.action {
            Action::Call { call, .. } => &call.by,
            Action::Open { by, .. } => by,
            other => panic!("{other:?}"),
        })
        .collect();
    let signed = Credentials::Signed { user: "ann".into(), auth_revision: 3 };
    let expected = [
        StepUser::Is(Credentials::None),
        StepUser::TokenOf("login".into()),
        StepUser::Is(signed),
        StepUser::Root,
    ];
    assert_eq!(by, expected.each_ref());
    let with_unknown_name = text.replace("token_of = \"login\"", "token_of = \"logout\"");
    assert_eq!(parse_error(&with_unknown_name), "scenario.toml:10: no earlier step has the name `logout`");
    let without_user = text.replace("by = \"anonymous\"", "by = { auth_revision = 3 }");
    assert_eq!(parse_error(&without_user), "scenario.toml:6: `by` needs `user`, `token` or `token_of`");
}

#[test]
fn value_bytes_limits_values_for_every_seed() {
    let text = "about = \"x\"\n[[workload]]\nkind = \"register\"\nvalue_bytes = 300\n";
    let scenario = parse(text).expect("the file is valid");
    for seed in 0..50 {
        let plan = scenario.plan(seed);
        assert_eq!((plan.clients.value_bytes_min.max(plan.clients.value_bytes_max), seed), (300, seed));
    }
}

#[test]
fn steps_are_read_in_order() {
    let text = r#"
about = "x"
[[step]]
when = "leader"
as = "a"
[[step]]
cut = { between = "a", and = "rest" }
[[step]]
after = "1.5s"
put = { to = "a", key = 'k\x00', value = "v", value_bytes = 3 }
expect = "unknown"
[[step]]
repeat = { steps = 2, times = 3 }
"#;
    let plan = parse(text).expect("the file is valid").plan(1);
    assert_eq!(plan.script.len(), 9);
    assert_eq!((plan.clients.ops_max, plan.streams.count), (0, 0));
    assert_eq!(plan.script[2].when, When::After(1_500_000_000));
    let Action::Call { call, .. } = &plan.script[2].action else { panic!("a request") };
    let expected = "Put(PutRequest { key: b\"k\\0\", value: b\"v..\",";
    assert!(format!("{:?}", call.request).starts_with(expected), "{:?}", call.request);
    assert!(!call.waits);
}

#[test]
fn error_in_a_recorded_plan_names_its_commit() {
    let text = "about = \"x\"\ncommit = \"abc clean\"\nseed = 1\nfuture = 3\n";
    let error = Scenario::parse(Path::new("plan.toml"), text.to_owned()).expect_err("the key is unknown");
    assert_eq!(error.line, 4);
    assert!(error.what.ends_with("(a plan recorded at abc clean)"), "{error}");
}

#[test]
fn steps_in_a_list_have_their_own_lines_and_random_values() {
    let text = r#"
about = "x"
step = [
  { crash = { member = 0, after_event = "effect", skip = [0, 1000] } },
  { crash = { member = 0, after_event = "effect", skip = [0, 1000] } },
  { drop = { kind = "vote", from = [0, 1], to = 2 }, as = "votes" },
  { release = { messages = "votes", count = 2 } },
  { when = { caught_up = [0, 1] } },
]

[check]
detects = ["B18-x"]
"#;
    let scenario = parse(text).expect("the file is valid");
    let steps = scenario.plan(1).script;
    assert_eq!(steps.iter().map(|step| step.line).collect::<Vec<_>>(), [4, 5, 6, 7, 8]);
    let skip = |index: usize| match steps[index].action {
        Action::CrashAfter { skip, .. } => skip,
        _ => panic!("a crash"),
    };
    assert_ne!(skip(0), skip(1));
    let Action::Filter { filter, .. } = &steps[2].action else { panic!("a message filter") };
    assert_eq!(filter.from, Some(MemberGroup::Of(vec![MemberRef::Number(0), MemberRef::Number(1)])));
    assert_eq!(steps[3].action, Action::Release { name: "votes".to_owned(), count: 2, times: 1 });
    assert_eq!(scenario.detects, [DetectedFault { mutant: "B18-x".to_owned(), line: 12 }]);
}

#[test]
fn fill_is_read_as_transactions_of_puts() {
    let text =
        "about = \"x\"\n[[step]]\nafter = \"1s\"\nfill = { to = 0, keys = 250, prefix = \"k\", lease = 7 }\n";
    let steps = parse(text).expect("the file is valid").plan(1).script;
    assert_eq!(
        steps.iter().map(|step| step.when.clone()).collect::<Vec<_>>(),
        [When::After(SECOND), When::After(0), When::After(0)]
    );
    let Action::Call { call, .. } = &steps[2].action else { panic!("a request") };
    let Request::Txn(txn) = &call.request else { panic!("a transaction") };
    let RequestOp::Put(last) = &txn.success[49] else { panic!("a put") };
    assert_eq!((txn.success.len(), &last.key[..], last.lease.0), (50, &b"k0249"[..], 7));
}

#[test]
fn members_that_steps_add_get_machines_and_numbers() {
    let text = r#"
about = "x"
nodes = 2
[[step]]
member_add = { to = "leader", learner = true }
[[step]]
member_add = { to = 0, peer_urls = ["http://m9:2380"], unix = 5 }
expect = "ok"
[[step]]
start = [2, 3]
[[step]]
wipe = { member = 1, returns = "2s" }
[[step]]
suspend = { member = 1, lasts = "9s" }
[[step]]
member_promote = { to = 0, member = 2 }
[[step]]
member_remove = { to = 0, id = 0xffff_ffff_ffff_ffff }
"#;
    let plan = parse(text).expect("the file is valid").plan(1);
    let Action::Call { call, .. } = &plan.script[0].action else { panic!("a request") };
    let Request::MemberAdd { peer_urls, is_learner: true, unix_s } = &call.request else {
        panic!("{call:?}")
    };
    let ids = [
        derive_added_member_id(peer_urls, *unix_s),
        derive_added_member_id(&["http://m9:2380".to_owned()], 5),
    ];
    assert_eq!(peer_urls, &["http://m2:2380"]);
    assert_eq!(plan.membership.known_members.iter().map(|machine| machine.id).collect::<Vec<_>>(), ids);
    assert_eq!((plan.membership.joining.len(), plan.members_max()), (2, 4));
    assert_eq!(
        plan.script[3].action,
        Action::Wipe { member: MemberRef::Number(1), returns_ns: Some(2 * SECOND) }
    );
    assert_eq!(plan.clocks.suspend_ns.1, 9 * SECOND);
    let Action::Call { call, .. } = &plan.script[5].action else { panic!("a request") };
    assert_eq!(call.subject, Some(MemberRef::Number(2)));
    let Action::Call { call, .. } = &plan.script[6].action else { panic!("a request") };
    assert_eq!(call.request, Request::MemberRemove { id: MemberId(u64::MAX) });
}

#[test]
fn short_file_cannot_generate_any_number_of_steps_or_bytes() {
    let error_of = |steps: &str| parse_error(&format!("about = 'x'\nstep = [{steps}]"));
    let doubled = "{ after = '1s' },".to_owned() + &"{ repeat = { steps = 1, times = 90000 } },".repeat(3);
    assert!(error_of(&doubled).contains("more than 200000 steps"), "{}", error_of(&doubled));
    let filled = "{ fill = { to = 0, keys = 10000, value_bytes = 1000000 } }";
    assert!(error_of(filled).contains("more than 1024 MiB"), "{}", error_of(filled));
}

#[test]
fn endless_file_is_refused() {
    let error = Scenario::read(Path::new("/dev/zero")).expect_err("it has no end");
    assert!(error.to_string().contains("the file is longer than 64 MiB"), "{error}");
}

#[test]
fn random_faults_disturb_a_run_unless_they_only_change_clocks() {
    for (kind, is_undisturbed) in [("loss", false), ("failed_sync", false), ("drift", true)] {
        let text = format!("about = 'Faults'\n[[fault]]\nkind = '{kind}'\nrate = 0.1");
        let plan = parse(&text).expect("the file is valid").plan(1);
        assert_eq!(plan.properties().is_undisturbed, is_undisturbed, "{kind}");
    }
}
