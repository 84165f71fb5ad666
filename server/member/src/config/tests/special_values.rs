//! What 0, a negative value and an empty list mean in each setting, on the command line, in a variable and in the file.
//!
//! Source: the code of etcd 3.7.4 that uses each setting, and a running etcd.

use super::*;
use crate::config::flags::FILE_ONLY;

#[derive(Clone, Copy, Debug)]
enum Meaning {
    /// The same as this other value.
    Like(&'static str),
    /// The value reaches the part that uses it, where it has this meaning.
    Own(#[expect(dead_code, reason = "it is the row's documentation")] &'static str),
    Refused,
    /// The value is refused as a flag, and means the default in the file.
    OnlyInFile,
}

use Meaning::{Like, OnlyInFile, Own, Refused};

/// The meanings of the values that `special_values` returns, in that order.
const MEANINGS: &[(&str, &[Meaning])] = &[
    ("heartbeat-interval", &[Refused]),
    ("election-timeout", &[Refused]),
    ("quota-backend-bytes", &[Like("2GiB"), Own("no quota")]),
    ("memory-limit-bytes", &[Own("the limit of the control group"), Own("no limit")]),
    ("client-memory-bytes", &[Own("a share of the memory limit")]),
    ("recording-bytes", &[Own("a recording ends at once")]),
    ("max-txn-ops", &[Own("only empty transactions")]),
    ("max-request-bytes", &[Refused]),
    ("max-concurrent-streams", &[Own("no limit")]),
    ("max-learners", &[Own("no learners"), Refused]),
    ("grpc-keepalive-interval", &[Own("the default, also for the timeout"), Like("0")]),
    ("grpc-keepalive-timeout", &[Own("the default, also for the interval"), Like("0")]),
    ("raft-read-timeout", &[Like("5s"), Like("5s")]),
    ("raft-write-timeout", &[Like("5s"), Like("5s")]),
    ("discovery-dial-timeout", &[Own("no limit"), Like("0")]),
    ("discovery-request-timeout", &[Own("each request times out"), Like("0")]),
    ("discovery-keepalive-time", &[Own("no pings"), Like("0")]),
    ("discovery-keepalive-timeout", &[Own("20s"), Like("0")]),
    ("discovery-max-request-bytes", &[Own("2 MiB"), Like("0")]),
    ("discovery-max-recv-bytes", &[Own("no limit"), Like("0")]),
    ("self-signed-cert-validity", &[Own("refused with --auto-tls; in the file, 1")]),
    ("bcrypt-cost", &[Own("10, like every cost outside of the range")]),
    ("auth-token-ttl", &[Like("300")]),
    ("warning-unary-request-duration", &[Like("300ms"), Own("a warning for each request")]),
    ("warning-apply-duration", &[Own("a warning for each batch"), Like("0")]),
    (
        "distributed-tracing-sampling-rate",
        &[Own("only callers ask for traces"), Own("refused if tracing is on")],
    ),
    ("corrupt-check-time", &[Own("no checks"), Refused]),
    ("compact-hash-check-time", &[Refused, Refused]),
    ("downgrade-check-time", &[Own("no checks"), Like("100ms")]),
    ("watch-progress-notify-interval", &[Like("10m"), Like("10m")]),
    ("listen-peer-urls", &[Like("http://localhost:2380")]),
    // As a flag, it is the default too, but requires --advertise-client-urls.
    ("listen-client-urls", &[OnlyInFile]),
    ("listen-client-http-urls", &[Own("no such ports")]),
    ("listen-metrics-urls", &[Own("no such ports")]),
    ("initial-advertise-peer-urls", &[Like("http://localhost:2380")]),
    ("advertise-client-urls", &[Like("http://localhost:2379")]),
    ("discovery-endpoints", &[Refused]),
    ("feature-gates", &[Like("AllAlpha=false")]),
    ("client-cert-allowed-cn", &[Own("all are allowed")]),
    ("client-cert-allowed-hostname", &[Own("all are allowed")]),
    ("peer-cert-allowed-cn", &[Own("all are allowed")]),
    ("peer-cert-allowed-hostname", &[Own("all are allowed")]),
    ("cipher-suites", &[Own("all are allowed")]),
    ("host-whitelist", &[Own("all are allowed")]),
    ("cors", &[OnlyInFile]),
    ("log-outputs", &[Like("default")]),
];

fn special_values(kind: FlagSyntax) -> &'static [&'static str] {
    match kind {
        FlagSyntax::Int | FlagSyntax::Bytes => &["0", "-1"],
        FlagSyntax::Uint | FlagSyntax::Uint32 | FlagSyntax::UnsignedBytes => &["0"],
        FlagSyntax::Duration => &["0", "-1s"],
        FlagSyntax::Urls | FlagSyntax::Origins | FlagSyntax::Set | FlagSyntax::List | FlagSyntax::Gates => {
            &[""]
        }
        FlagSyntax::Bool | FlagSyntax::Text | FlagSyntax::OneOf(_) | FlagSyntax::SomeOf(_) => &[],
    }
}

/// The configuration with this value in each place that can have it; `None` where it is refused.
fn configs(flag: &ServerFlag, value: &str) -> Vec<Option<ServerConfig>> {
    // The settings of a discovery service count only if there is one.
    let service = [("discovery-token", "t"), ("discovery-endpoints", "127.0.0.1:1")];
    let needs_service = flag.name.starts_with("discovery-");
    let others = service.into_iter().filter(|(name, _)| needs_service && *name != flag.name);
    let settings: Vec<(&str, &str)> = others.chain([(flag.name, value)]).collect();
    let mut results = Vec::new();
    if table::find(flag.name).is_some() {
        let arguments: Vec<String> =
            settings.iter().map(|(name, value)| format!("--{name}={value}")).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        results.push(run_with(&arguments, &[], None));
        if !value.is_empty() {
            results.push(run_with(&arguments[..arguments.len() - 1], &[(&flag.variable(), value)], None));
        }
    }
    if !flag.file_key.is_empty() {
        let mut file = serde_json::json!({});
        for (name, value) in settings {
            let path = table::find_any(name).expect("the table has this setting").file_key;
            *path.split('/').fold(&mut file, |map, key| &mut map[key]) = value.into();
        }
        results.push(from_file(&file.to_string()));
    }
    let comparable = |action| ServerConfig { remarks: Default::default(), ..config_of(Ok(action)) };
    results.into_iter().map(|result| result.ok().map(comparable)).collect()
}

#[test]
fn each_number_duration_and_list_has_the_listed_meanings() {
    let mut wrong = Vec::new();
    for flag in FLAGS.iter().chain(FILE_ONLY) {
        let values = special_values(flag.kind);
        let meanings = match MEANINGS.iter().find(|(name, _)| *name == flag.name) {
            Some((_, meanings)) => meanings.to_vec(),
            None if flag.status == FlagSupport::Supported => Vec::new(),
            None => vec![Own("no effect"); values.len()],
        };
        assert_eq!(meanings.len(), values.len(), "state in MEANINGS what {values:?} mean in --{}", flag.name);
        for (value, meaning) in values.iter().zip(meanings) {
            let found = configs(flag, value);
            let is_accepted = found.iter().all(Option::is_some);
            let is_right = match meaning {
                Like(other) => is_accepted && found.iter().all(|one| configs(flag, other).contains(one)),
                Own(_) => is_accepted,
                OnlyInFile => matches!(found[..], [None, Some(_)]),
                Refused => found.iter().all(Option::is_none),
            };
            if !is_right {
                wrong.push(format!("--{}={value} is not {meaning:?}", flag.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn short_intervals_are_raised_to_the_minimum_of_etcd() {
    let clients = config(&["--grpc-keepalive-interval=1ms", "--watch-progress-notify-interval=1ms"]).clients;
    assert_eq!(clients.grpc_keepalive_interval, Duration::from_secs(1));
    assert_eq!(clients.watch_progress_notify_interval, Duration::from_millis(100));
}

#[test]
fn duration_in_the_file_may_have_an_exponent() {
    let clients = config_of(from_file("watch-progress-notify-interval: 5e+09")).clients;
    assert_eq!(clients.watch_progress_notify_interval, Duration::from_secs(5));
}
