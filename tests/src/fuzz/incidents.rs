//! Fuzz targets for the files that people pass on after an incident: timelines and recordings.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use holdfast_core::base::{Instant, LeaseId, StreamId, WaiterId};
use holdfast_core::boundary::{Effect, Effects, Input, Limits, StreamOp};
use holdfast_core::request::{AuthRequest, Credentials, Request};
use holdfast_core::storage::recover::Listed;
use holdfast_core::{Config, Start};
use holdfast_incident::recording::{Opening, RecordedRun, Recorder};
use holdfast_incident::{Incident, Timeline, file, page, scenario, why};
use holdfast_net::convert;

use super::outline::{expand, part, plain};
use super::requests::bootstrap;
use super::{assert_printable, without_numbers};
use crate::transcript::{get, put, txn};

/// Reads the file of an incident, and writes everything that the tools make of it. The input is an outline whose parts
/// are numbers in binary, so that mutations create the limits of their types.
pub fn incident(input: &[u8]) -> String {
    let bytes = expand(input, &mut |_, contents| {
        let number = std::array::from_fn(|at| contents.get(at).copied().unwrap_or(0));
        i64::from_le_bytes(number).to_string().into_bytes()
    });
    let (mut incident, damage) = match file::read(&bytes) {
        Ok(read) => read,
        Err(why) => return without_numbers(why),
    };
    // Each of these takes as long as all the rest, so an input has at most one.
    match bytes.len() % 4 {
        0 => {
            let (again, damage) = file::read(file::write(&incident).as_bytes()).expect("it was just written");
            assert_eq!((again, damage.warnings()), (incident.clone(), Vec::new()));
        }
        1 => {
            // This is how `why` and `incident save` receive the timelines of members.
            for Timeline { member, clock_ahead_ms, entries, .. } in &mut incident.timelines {
                let lines: String = entries.iter().map(|entry| entry.to_line() + "\n").collect();
                *entries = Timeline::read(*member, &lines, *clock_ahead_ms).entries;
            }
            incident.cut(incident.since_ms, incident.until_ms);
            incident.redact();
        }
        _ => {}
    }
    let answers = why::all(&incident, None);
    for answer in &answers {
        let evidence = answer.evidence.iter().map(|(_, text)| text);
        let texts = answer.sentences.iter().chain(&answer.remedy).chain(&answer.gaps).chain(evidence);
        texts.for_each(|text| assert_printable(text));
    }
    if bytes.len() % 4 == 2 {
        let page = page::write(&incident, &answers, &damage.warnings());
        assert!(!page.contains("<script"), "the page contains markup from the file");
    }
    let scenario = scenario::write(&incident, &answers[0]);
    scenario.iter().flat_map(|text| text.lines()).for_each(assert_printable);
    let causes: Vec<_> = answers.iter().map(|answer| &answer.causes).collect();
    format!("{causes:?} {:?}", scenario.map(drop).map_err(without_numbers))
}

/// A text that must be escaped in a page, on a terminal and in a scenario, as JSON.
const MARKUP: &str = r#""<script>\u001b\n\"""#;

/// Shape of a line: the members that record an event, its time in milliseconds, its name, and its fields. `$` stands
/// for `MARKUP`, and `@` for the fields of a run.
const STORIES: [&str; 4] = [
    r#"1 9000 disconnected "member":2,"why":$
       23 9000 silent "member":1,"ms":1000
       1 9000 silent "member":2,"ms":1000
       1 9000 silent "member":3,"ms":1000
       2 9300 campaign "term":3,"reason":"timeout"
       3 9310 voted "term":3,"candidate":2
       2 9320 elected "term":3,"votes":[3]
       23 9330 leader "term":3,"leader":2
       1 9900 leader "term":2,"leader":null
       23 15000 heard "member":1,"ms":7000
       1 15000 reconnected "member":2"#,
    r#"1 3000 renewals "lease":7,"address":$,"user":$,"confirmed_ago_ms":0,"interval_ms":1000,"is_renewed":true
       2 9000 silent "member":3,"ms":1000
       1 12000 paused "ms":6000
       1 12100 lease_ended "lease":7,"ttl_s":5,"has_expired":true,"index":9,"keys":[$],"key_count":2,"forwarded":[2,50]
       2 12200 renewals "lease":7,"confirmed_ago_ms":6000,"tried_ago_ms":5000,"is_renewed":true
       3 13000 clock_stepped "ms":500
       3 14000 dropped "of_leases":true"#,
    r#"1 8000 disk_stalled "ms":3000
       1 8100 handed_over "term":2,"to":2,"reason":"stalled_disk"
       2 8110 campaign "term":3,"reason":"transfer"
       123 8200 leader "term":3,"leader":2
       1 9000 disk_recovered "ms":4000
       2 9000 slow_link "member":3,"ms":2000,"round_trip_ms":900
       2 11000 slow_link_ended "member":3,"ms":4000,"round_trip_ms":900
       3 11000 busy "ms":1500
       3 12000 snapshot_installed "index":9
       2 12000 alarm "member":1,"alarm":$,"is_raised":true"#,
    r#"1 8000 stopped "failure":$
       23 9000 silent "member":1,"ms":1000
       23 9300 leader "term":3,"leader":3
       1 12000 started @,"is_forced":true
       1 13000 leader "term":3,"leader":1
       2 14000 stopped "failure":null"#,
];

const BEGINNING: &str = r#"123 0 started @,"founds_cluster":true
    1 10 members "members":[{"id":1,"name":"","is_learner":false},{"id":2,"name":$,"is_learner":false},#3]
    123 1500 leader "term":2,"leader":1
"#;

pub fn incident_seeds() -> Vec<Vec<u8>> {
    const START_MS: i64 = 1_700_000_000_000;
    let timeline = |story: &str, member: u64| {
        let run = format!(
            r#""cluster":9,"member":{member},"name":"m{member}","version":$,"heartbeat_ms":100,"election_ms":1000,
               "settings":{{"pre-vote":"true"}}"#
        );
        let line = |text: &str| {
            let [members, at_ms, event, fields] = text.trim().splitn(4, ' ').collect::<Vec<_>>()[..] else {
                panic!("{text} has too few parts")
            };
            let at_ms = START_MS + at_ms.parse::<i64>().expect("a time");
            let fields = fields.replace("#3", r#"{"id":3,"name":"c","is_learner":false}"#);
            let fields = fields.replace('@', &run.replace('\n', "")).replace('$', MARKUP);
            members
                .contains(&member.to_string())
                .then(|| format!(r#"{{"at_ms":{at_ms},"event":"{event}",{fields}}}"#))
        };
        let lines: Vec<String> = BEGINNING.lines().chain(story.lines()).filter_map(line).collect();
        let timeline = Timeline::read(member, &lines.join("\n"), Some(0));
        assert_eq!(timeline.entries.len(), lines.len(), "a line is not valid: {lines:?}");
        timeline
    };
    let seed = |story| {
        let timelines = (1..=3).map(|member| timeline(story, member)).collect();
        with_binary_numbers(&file::write(&Incident::new(START_MS + 20_000, timelines, Vec::new())))
    };
    STORIES.map(seed).into()
}

/// The outline of JSON, with a part for each number that is a value.
fn with_binary_numbers(json: &str) -> Vec<u8> {
    let piece = |text: &str| {
        let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let number = digits.parse().map(|number: i64| part(0, &plain(&number.to_le_bytes())));
        [number.unwrap_or_default(), plain(rest.as_bytes())].concat()
    };
    json.split_inclusive([':', '[']).flat_map(piece).collect()
}

/// Replays a recording. The input is an outline whose parts are frames.
pub fn recording(input: &[u8]) -> String {
    let frames = expand(input, &mut |_, records| {
        [&(records.len() as u32).to_le_bytes(), &crc32c::crc32c(records).to_le_bytes(), records].concat()
    });
    let file = [&Recorder::new(&opening(), &[], 0).1[..], &frames].concat();
    let mut replay = match RecordedRun::open(&file[..]) {
        Ok(replay) => replay,
        Err(why) => return without_numbers(why).chars().take(45).collect(),
    };
    loop {
        let turns = replay.turns();
        match catch_unwind(AssertUnwindSafe(|| replay.step(Instant(u64::MAX)).expect("memory can be read"))) {
            Ok(Ok(_)) => assert_eq!(replay.turns(), turns + 1, "a step is one turn"),
            Ok(Err(ending)) => return format!("{} after {turns}", without_numbers(format!("{ending:?}"))),
            // A replay exists to repeat the failed assertion of a turn, and the node trusts its own program's inputs.
            Err(_) if replay.turns() > turns => return "an assertion of the node".to_owned(),
            Err(panic) => resume_unwind(panic),
        }
    }
}

fn opening() -> Opening {
    let config = Config::new(&bootstrap()).expect("the bootstrap contains this member");
    Opening::new(config, Limits::default(), Start::New(bootstrap()), false, 7)
}

pub fn recording_seeds() -> Vec<Vec<u8>> {
    const FRAME_HEADER_BYTES: usize = 8;
    let take = |recorder: &mut Recorder| part(0, &plain(&recorder.take()[FRAME_HEADER_BYTES..]));
    let nested = txn([], [txn([], [get("a").into()], []).into()], []);
    let requests = [
        Request::Put(convert::put_request(put("a", "1"))),
        Request::Txn(convert::txn_request(nested).expect("it is not too deep")),
        Request::LeaseKeepAlive { id: LeaseId(7) },
        Request::Auth(AuthRequest::RoleAdd { role: "r".to_owned() }),
    ];
    let mut node = opening().open(None).expect("it is a first start");
    let (mut recorder, _) = Recorder::new(&opening(), &[], u64::MAX);
    let mut turns = take(&mut recorder);
    let mut inputs = vec![Input::Stream { stream: StreamId(1), op: StreamOp::Close }, Input::Tick];
    let mut effects = Effects::default();
    for (request, turn) in requests.into_iter().zip(1..) {
        inputs.push(Input::client(WaiterId(turn), Credentials::None, request));
        recorder.inputs(Instant(turn), &inputs);
        node.step(Instant(turn), &mut inputs, &mut effects);
        recorder.effects(&effects.list);
        for effect in effects.list.drain(..) {
            if let Effect::Append { through, .. } = effect {
                inputs.push(Input::Persisted { through });
            }
        }
        turns.extend(take(&mut recorder));
    }
    // The targets `wal` and `checkpoint` have valid files. Here, only the way to their bytes matters.
    let paths = ["wal/0000000000000001.wal", "ckpt/0000000000000009.ckpt"];
    let (mut recorder, _) =
        Recorder::new(&opening(), &paths.map(|path| Listed { path: path.to_owned(), len: 8192 }), u64::MAX);
    for (path, offset) in paths.into_iter().flat_map(|path| [(path, 0), (path, 4090)]) {
        recorder.chunk(path, offset, b"some bytes");
    }
    recorder.inputs(Instant(1), &[]);
    vec![turns, take(&mut recorder)]
}
