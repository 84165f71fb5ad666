//! Tests of `parse`: notations, precedence, error texts and exit codes.

mod bootstrap;
mod mistakes;
mod security;
mod special_values;

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::AutoCompaction;

use super::flags::FLAGS;
use super::table::{FlagSupport, FlagSyntax, IGNORED, ServerFlag};
use super::value::ParsedValue;
use super::*;

/// The result of `parse` for these arguments, variables and config file, on a machine with the address 10.0.0.7.
pub(super) fn run_with(
    arguments: &[&str],
    variables: &[(&str, &str)],
    file: Option<&str>,
) -> Result<StartAction, StartRefusal> {
    let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
    let environment: Vec<(String, String)> =
        variables.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    let read_file = |path: &str| match file {
        Some(text) if path == "/etc/holdfast.yml" => Ok(text.to_owned()),
        _ => Err(TextFileError::Open { path: path.to_owned(), error: std::io::Error::other("no such file") }),
    };
    let default_host = || Some("10.0.0.7".to_owned());
    parse(
        &arguments,
        &FlagContext { environment: &environment, read_file: &read_file, default_host: &default_host },
    )
}

pub(super) fn config_of(result: Result<StartAction, StartRefusal>) -> ServerConfig {
    match result.expect("the settings are valid") {
        StartAction::Run(config) => *config,
        StartAction::Print(text) => panic!("printed {text}"),
    }
}

pub(super) fn config(arguments: &[&str]) -> ServerConfig {
    config_of(run_with(arguments, &[], None))
}

pub(super) fn from_file(text: &str) -> Result<StartAction, StartRefusal> {
    run_with(&["--config-file=/etc/holdfast.yml"], &[], Some(text))
}

pub(super) fn exit(arguments: &[&str]) -> StartRefusal {
    run_with(arguments, &[], None).expect_err("the settings are invalid")
}

/// The exit code and the first problem.
pub(super) fn exit_line(arguments: &[&str]) -> (u8, String) {
    let exit = exit(arguments);
    (exit.code, exit.problems[0].clone())
}

/// A valid value that is not the flag's default.
fn other_value(flag: &ServerFlag) -> &'static str {
    match flag.kind {
        FlagSyntax::Bool => {
            if flag.default == "true" {
                "false"
            } else {
                "true"
            }
        }
        FlagSyntax::Int
        | FlagSyntax::Uint
        | FlagSyntax::Uint32
        | FlagSyntax::Bytes
        | FlagSyntax::UnsignedBytes => "0x7b",
        FlagSyntax::Duration => "1h1m1.5s",
        FlagSyntax::Text | FlagSyntax::Set | FlagSyntax::List => "-other,value",
        FlagSyntax::Urls | FlagSyntax::Origins => "http://b:2,http://a:1",
        FlagSyntax::OneOf(words) | FlagSyntax::SomeOf(words) => words[1],
        FlagSyntax::Gates => "AllAlpha=true",
    }
}

#[test]
fn table_of_flags_is_complete_and_consistent() {
    let names: BTreeSet<&str> = FLAGS.iter().map(|flag| flag.name).chain(IGNORED).collect();
    assert_eq!(names.len(), FLAGS.len() + IGNORED.len());
    let keys: Vec<&str> = FLAGS.iter().map(|flag| flag.file_key).filter(|key| !key.is_empty()).collect();
    assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
    for flag in FLAGS {
        assert!(flag.means_default(&flag.default_value()), "{}", flag.name);
        assert!(flag.help.ends_with('.'), "{}", flag.name);
        assert_eq!(table::find(flag.name).map(|found| found.name), Some(flag.name));
    }
}

#[test]
fn every_flag_is_parsed_in_all_notations() {
    for flag in FLAGS {
        let value = other_value(flag);
        let expected = ParsedValue::parse(flag.kind, value).expect("the value is valid");
        assert!(!flag.means_default(&expected), "{}", flag.name);
        for dashes in ["-", "--"] {
            let name = format!("{dashes}{}", flag.name);
            let mut notations = vec![vec![format!("{name}={value}")]];
            // A boolean flag takes no separate value. Its other notation is `--flag` without a value.
            match (flag.kind, value) {
                (FlagSyntax::Bool, "true") => notations.push(vec![name]),
                (FlagSyntax::Bool, _) => notations.push(vec![name.clone(), format!("{name}=F")]),
                _ => notations.push(vec![name, value.to_owned()]),
            }
            for arguments in notations {
                let mut report = ConfigReport::default();
                let line = command_line::parse(&arguments, &mut report);
                assert_eq!(line.settings.get(flag.name), Some(&expected), "{arguments:?}");
                assert_eq!(report.problems, [], "{arguments:?}");
            }
        }
    }
}

#[test]
fn every_variable_sets_its_flag() {
    for flag in FLAGS.iter().filter(|flag| flag.name != "version") {
        let mut settings = GivenFlags::default();
        let variables = [(flag.variable(), other_value(flag).to_owned())];
        let mut report = ConfigReport::default();
        environment::read(&variables, &mut settings, &mut report);
        assert_eq!(
            settings.get(flag.name),
            Some(&ParsedValue::parse(flag.kind, other_value(flag)).expect("the value is valid"))
        );
        assert_eq!((report.notes.len(), report.warnings.len()), (1, 0), "{}", flag.name);
        assert_eq!((report.problems.len(), report.misspelt.len()), (0, 0), "{}", flag.name);
    }
}

#[test]
fn every_key_of_the_file_sets_its_flag() {
    for flag in FLAGS.iter().filter(|flag| !flag.file_key.is_empty()) {
        let value = other_value(flag);
        let keys: Vec<&str> = flag.file_key.split('/').collect();
        let text = format!("{{{}: '{value}'{}", keys.join(": {"), "}".repeat(keys.len()));
        let mut report = ConfigReport::default();
        let settings = file::read("f.yml", &text, &mut report);
        assert_eq!((report.problems.len(), report.misspelt.len()), (0, 0), "{text}");
        assert_eq!(
            settings.get(flag.name),
            Some(&ParsedValue::parse(flag.kind, value).expect("the value is valid")),
            "{text}"
        );
    }
}

#[test]
fn status_decides_what_another_value_does() {
    for flag in FLAGS.iter().filter(|flag| flag.status != FlagSupport::Supported) {
        let text = if flag.name.starts_with("tls-") { "TLS1.3" } else { other_value(flag) };
        let result = run_with(&[&format!("--{}={text}", flag.name)], &[], None);
        let default = format!("--{}={}", flag.name, flag.default);
        match flag.status {
            FlagSupport::Unsupported => {
                let refused = result.expect_err("the value would be ignored");
                let problems = vec![format!("--{} is not supported yet", flag.name)];
                assert_eq!(refused, StartRefusal { code: 1, problems });
                let plain = config(&[]).remarks.warnings;
                assert_eq!(config(&[&default]).remarks.warnings, plain, "{}", flag.name);
            }
            FlagSupport::NoEffect(reason) => {
                let warning = format!("--{} has no effect: {reason}", flag.name);
                assert_eq!(
                    config_of(result).remarks.warnings.iter().filter(|text| **text == warning).count(),
                    1
                );
                assert!(!config(&[&default]).remarks.warnings.contains(&warning), "{}", flag.name);
            }
            FlagSupport::Deprecated(warning) => {
                assert!(config_of(result).remarks.warnings.iter().any(|text| text == warning))
            }
            FlagSupport::OnlyDefault => assert_eq!(result.expect_err("the value is invalid").code, 1),
            FlagSupport::Supported => {}
        }
    }
}

#[test]
fn defaults_are_etcd_s() {
    let config = config(&[]);
    let second = Duration::from_secs(1);
    assert_eq!(
        (config.cluster.name.as_str(), config.storage.data_dir.to_str()),
        ("default", Some("default.etcd"))
    );
    assert_eq!(config.cluster.initial_cluster, "default=http://localhost:2380");
    assert_eq!(config.cluster.initial_cluster_token, "etcd-cluster");
    assert_eq!((config.raft.heartbeat_interval, config.raft.election_timeout), (second / 10, second));
    assert_eq!(config.raft.election_ticks(), 10);
    assert_eq!(url::join(&config.listen.client_urls), "http://localhost:2379");
    assert_eq!(url::join(&config.listen.peer_urls), "http://localhost:2380");
    assert_eq!(config.listen.metrics_urls, []);
    assert_eq!(config.memory.quota_backend_bytes, Some(2 << 30));
    assert_eq!((config.clients.max_txn_ops, config.clients.max_request_bytes), (128, 1_572_864));
    assert_eq!(config.clients.max_concurrent_streams, u32::MAX);
    assert_eq!(config.clients.grpc_keepalive_interval, 7200 * second);
    assert_eq!(config.clients.watch_progress_notify_interval, 600 * second);
    assert_eq!(config.monitoring.warning_unary_request_duration, second * 3 / 10);
    assert!(
        config.raft.pre_vote
            && config.cluster.strict_reconfig_check
            && config.unused.initial_election_tick_advance
    );
    assert!(!config.storage.unsafe_no_fsync);
    assert_eq!(config.logs, LogSettings::default());
    assert_eq!(config.cluster.check_bootstrap().err(), None);
    assert_eq!(config.remarks.warnings.len(), 2, "{:?}", config.remarks.warnings);
}

#[test]
fn refusals_exit_with_1() {
    for (arguments, text) in [
        (vec!["--config-file=/none"], "open /none: no such file"),
        (
            vec!["--feature-gates=LeaseCheckpointPersist=true"],
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        ),
    ] {
        assert_eq!(exit_line(&arguments), (1, text.to_owned()), "{arguments:?}");
    }
}

#[test]
fn leases_are_checkpointed_if_the_flag_is_set() {
    assert_eq!(config(&[]).store.lease_checkpoint_interval, None);
    let both = config(&["--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true"]);
    assert_eq!(both.store.lease_checkpoint_interval, Some(Duration::from_secs(300)));
    let one = config(&["--feature-gates=LeaseCheckpoint=true"]);
    assert_eq!(one.store.lease_checkpoint_interval, both.store.lease_checkpoint_interval);
    assert_eq!(one.remarks.warnings.len(), both.remarks.warnings.len() + 1);
    let warning = "Detected that checkpointing is enabled without persistence. Consider enabling feature gate \
                   LeaseCheckpointPersist";
    assert!(one.remarks.warnings.iter().any(|text| text == warning), "{:?}", one.remarks.warnings);
}

#[test]
fn invalid_settings_exit_with_1() {
    for (arguments, text) in [
        (vec!["--logger=capnslog"], "--logger=capnslog is removed in v3.5"),
        (vec!["--logger=x"], "unknown logger option \"x\""),
        (vec!["--log-outputs=default,stdout"], "multi logoutput for \"default\" is not supported yet"),
        (
            vec!["--listen-peer-urls=http://a.example:1"],
            "expected IP in URL for binding (http://a.example:1)",
        ),
        (vec!["--listen-client-urls=http://:2379"], "expected IP in URL for binding (http://:2379)"),
        (
            vec!["--listen-client-urls=http://127.0.0.1:2379"],
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (
            vec!["--listen-peer-urls=https://127.0.0.1:1"],
            "cannot listen on TLS for 127.0.0.1:1: KeyFile and CertFile are not presented",
        ),
        (
            vec!["--listen-client-http-urls=http://localhost:2379"],
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url http://localhost:2379",
        ),
        (
            vec!["--initial-advertise-peer-urls=http://:1"],
            "--initial-advertise-peer-urls \"http://:1\" must be \"host:port\" (unexpected empty host (http://:1))",
        ),
        (vec!["--heartbeat-interval=0"], "--heartbeat-interval must be >0 (set to 0ms)"),
        (vec!["--election-timeout=0"], "--election-timeout must be >0 (set to 0ms)"),
        (
            vec!["--election-timeout=499"],
            "--election-timeout[499ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (
            vec!["--election-timeout=50001"],
            "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
        ),
        (vec!["--auto-compaction-mode="], "undefined auto-compaction-mode"),
        (vec!["--auto-compaction-mode=x"], "unknown auto-compaction-mode \"x\""),
        (
            vec!["--tls-max-version=TLS1.1"],
            "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
        ),
        (
            vec!["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            vec!["--tls-min-version=TLS1.3", "--cipher-suites=X"],
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        (
            vec!["--discovery-fallback=proxy"],
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"",
        ),
        (vec!["--corrupt-check-time=-1s"], "--corrupt-check-time must not be negative (set to -1s)"),
    ] {
        assert_eq!(exit_line(&arguments), (1, text.to_owned()), "{arguments:?}");
    }
}

#[test]
fn help_and_version_print() {
    for notation in ["-h", "--h", "-help", "--help"] {
        let Ok(StartAction::Print(text)) = run_with(&["--name=x", notation, "--no-such"], &[], None) else {
            panic!("{notation} prints");
        };
        for flag in FLAGS {
            assert!(text.contains(&format!("\n  --{} '", flag.name)), "{}", flag.name);
        }
        assert!(text.contains("\nMember:\n") && text.contains("\nUnsafe:\n"));
        assert!(text.contains("\n    FastLeaseKeepAlive=true|false (BETA - default=true)\n"));
    }
    let Ok(StartAction::Print(text)) = run_with(&["--version"], &[], None) else {
        panic!("--version prints")
    };
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines, ["etcd Version: 3.7.4", concat!("Holdfast Version: ", env!("CARGO_PKG_VERSION"))]);
    assert_eq!(config(&["--version=false"]).cluster.name, "default");
}

#[test]
fn last_value_of_a_repeated_flag_applies() {
    assert_eq!(config(&["--name=a", "-name", "b"]).cluster.name, "b");
    assert_eq!(config(&["--cert-file=x", "--cert-file="]).cluster.name, "default");
}

#[test]
fn names_of_old_flags_are_ignored() {
    let config = config(&["--snapshot=5", "-vv", "--name=a"]);
    assert_eq!(config.cluster.name, "a");
    assert!(
        config
            .remarks
            .warnings
            .iter()
            .any(|text| text.ends_with("--snapshot is no longer supported and is ignored"))
    );
}

#[test]
fn variables_set_flags_that_are_not_on_the_command_line() {
    let variables = [
        ("ETCD_NAME", "env"),
        ("ETCD_MAX_TXN_OPS", "5"),
        ("ETCD_DATA_DIR", ""),
        ("PATH", "/bin"),
        ("ETCD_ROOT_PASSWORD", "secret"),
        ("ETCD_DISCOVERY_PASSWORD", "secret"),
    ];
    let config = config_of(run_with(&["--max-request-bytes=7"], &variables, None));
    assert_eq!(
        (config.cluster.name.as_str(), config.clients.max_txn_ops, config.clients.max_request_bytes),
        ("env", 5, 7)
    );
    assert_eq!(config.storage.data_dir.to_str(), Some("env.etcd"));
    assert!(
        config.remarks.notes.contains(&"recognized and used environment variable: ETCD_NAME=env".to_owned())
    );
    assert!(
        config.remarks.warnings.contains(&"unrecognized environment variable: ETCD_ROOT_PASSWORD".to_owned())
    );
    assert!(!config.remarks.notes.iter().chain(&config.remarks.warnings).any(|text| text.contains("secret")));
    let config = config_of(run_with(&[], &[("ETCD_VERSION", "3"), ("ETCD_SNAPSHOT", "x")], None));
    assert!(
        config
            .remarks
            .warnings
            .contains(&"cannot set special environment variable: ETCD_VERSION=3".to_owned())
    );
    assert!(!config.remarks.warnings.iter().any(|text| text.contains("SNAPSHOT")));
    let variables = [("ETCD_FOO", "x"), ("ETCD_QUOTA_BACKEND_BYTE", "5")];
    let all = "unrecognized environment variable: ETCD_FOO, ETCD_QUOTA_BACKEND_BYTE (did you mean \
               ETCD_QUOTA_BACKEND_BYTES?)";
    assert!(config_of(run_with(&[], &variables, None)).remarks.warnings.contains(&all.to_owned()));
}

#[test]
fn flag_that_is_also_set_by_a_variable_is_refused() {
    for text in ["a", "b", ""] {
        let exit = run_with(&["--name=a"], &[("ETCD_NAME", text)], None)
            .expect_err("the flag and the variable conflict");
        assert_eq!(exit.code, 1);
        assert_eq!(
            exit.problems[0],
            "conflicting environment variable is shadowed by corresponding command-line flag \
             (either unset environment variable or disable flag)): ETCD_NAME"
        );
    }
    let exit = run_with(&[], &[("ETCD_MAX_TXN_OPS", "x")], None).expect_err("the value is not a number");
    let problem = "invalid value \"x\" for ETCD_MAX_TXN_OPS: parse error; write a whole number, 0 or more";
    assert_eq!(exit, StartRefusal { code: 1, problems: vec![problem.to_owned()] });
}

#[test]
fn config_file_replaces_flags_and_variables() {
    let flags = ["--name=flag", "--config-file", "/etc/holdfast.yml", "--cert-file=x"];
    let variables = [("ETCD_NAME", "env"), ("ETCD_MAX_TXN_OPS", "5"), ("ETCD_FOO", "x")];
    let config = config_of(run_with(&flags, &variables, Some("max-request-bytes: 7\n")));
    assert_eq!(
        (config.cluster.name.as_str(), config.clients.max_txn_ops, config.clients.max_request_bytes),
        ("default", 128, 7)
    );
    assert!(config.remarks.notes[0].ends_with("will be ignored if provided: /etc/holdfast.yml"));
    let ignored = "ignored, as all settings come from the config file: --cert-file, --name, ETCD_NAME, \
        ETCD_MAX_TXN_OPS";
    assert!(config.remarks.warnings.contains(&ignored.to_owned()), "{:?}", config.remarks.warnings);
    let by_variable = [("ETCD_CONFIG_FILE", "/etc/holdfast.yml"), ("ETCD_NAME", "env")];
    assert_eq!(config_of(run_with(&[], &by_variable, Some("name: 007\n"))).cluster.name, "007");
    // A flag that cannot be parsed ends the program before the file is read.
    let flags = ["--config-file=/etc/holdfast.yml", "--no-such"];
    assert_eq!(run_with(&flags, &[], Some("")).expect_err("the flag is unknown").code, 2);
}

#[test]
fn complete_config_file_is_read() {
    let config = config_of(from_file(
        "# a member
name: infra0
data-dir: /var/lib/etcd
snapshot-count: 10000
heartbeat-interval: 200
election-timeout: 2000
listen-client-urls: http://127.0.0.1:2379,http://10.0.0.1:2379
initial-advertise-peer-urls: http://10.0.0.1:2380
initial-cluster:
initial-cluster-state: ''
strict-reconfig-check: no
watch-progress-notify-interval: 5000000000
grpc-keepalive-min-time: 10s
auto-compaction-retention: \"0\"
client-transport-security:
  cert-file:
  client-cert-auth: false
peer-transport-security: {}
socket-options: {reuse-address: true}
log-outputs: [stderr, stdout]
log-level: debug
proxy: 'off'
unknown: {a: [b]}
",
    ));
    assert_eq!(
        (config.cluster.name.as_str(), config.storage.data_dir.to_str()),
        ("infra0", Some("/var/lib/etcd"))
    );
    assert_eq!((config.raft.heartbeat_interval.as_millis(), config.raft.election_ticks()), (200, 10));
    assert_eq!(url::join(&config.listen.client_urls), "http://10.0.0.1:2379,http://127.0.0.1:2379");
    assert_eq!(url::join(&config.cluster.advertise_client_urls), "http://localhost:2379");
    assert_eq!(config.cluster.initial_cluster, "infra0=http://10.0.0.1:2380");
    assert_eq!(config.cluster.initial_cluster_state, ClusterState::New);
    assert!(!config.cluster.strict_reconfig_check);
    assert_eq!(config.clients.watch_progress_notify_interval, Duration::from_secs(5));
    assert_eq!(config.logs.outputs.len(), 2);
    assert_eq!(
        config.remarks.warnings,
        [
            "/etc/holdfast.yml:22: proxy: unknown",
            "/etc/holdfast.yml:23: unknown: unknown",
            "--grpc-keepalive-min-time has no effect: clients may ping as often as they want",
            "--socket-reuse-address has no effect: listeners always set SO_REUSEADDR",
        ]
    );
    assert_eq!(config.cluster.check_bootstrap().err(), None);
    let json = "{\"name\": \"j\", \"pre-vote\": false, \"log-outputs\": [\"stdout\"]}";
    let config = config_of(from_file(json));
    assert_eq!((config.cluster.name.as_str(), config.raft.pre_vote), ("j", false));
}

#[test]
fn whole_number_in_the_file_may_have_an_exponent() {
    let quota =
        |text| config_of(from_file(&format!("quota-backend-bytes: {text}"))).memory.quota_backend_bytes;
    assert_eq!(quota("8.589934592e+09"), Some(8 << 30));
    assert_eq!(quota("1000.0"), Some(1000));
    assert!(from_file("quota-backend-bytes: 1.5").is_err());
    assert!(from_file("max-txn-ops: -1e2").is_err());
}

#[test]
fn invalid_config_file_exits_with_1() {
    for (text, reason) in [
        ("name: [a]", "/etc/holdfast.yml:1: name: a list is not expected here"),
        (
            "\nmax-txn-ops: x",
            "/etc/holdfast.yml:2: max-txn-ops: invalid value \"x\": parse error; write a whole number, 0 or more",
        ),
        ("pre-vote: 2", "/etc/holdfast.yml:1: pre-vote: invalid value \"2\": expected true or false"),
        (
            "initial-cluster-state: old",
            "/etc/holdfast.yml:1: unexpected clusterState \"old\"; write one of new, existing",
        ),
        ("- a", "/etc/holdfast.yml: the config file is not a map"),
        ("peer-transport-security: x", "/etc/holdfast.yml:1: invalid peer-transport-security"),
        (
            "{listen-client-urls: 'https://127.0.0.1:1', client-transport-security: {trusted-ca-file: /ca}}",
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:1 with HTTPS \
             scheme",
        ),
        (
            "peer-transport-security: {cert-file: c, key-file: k, allowed-cn: [a], allowed-hostname: [b]}",
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], hostnames=[\"b\"])",
        ),
        (
            "feature-gates: Foo=true",
            "/etc/holdfast.yml:1: feature-gates: invalid value \"Foo=true\": unrecognized feature gate: Foo; write \
             Name=true or Name=false, separated by commas",
        ),
        (
            "election-timeout: 499",
            "--election-timeout[499ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
    ] {
        let exit = from_file(text).expect_err("the file is invalid");
        assert_eq!((exit.code, exit.problems[0].as_str()), (1, reason));
    }
    let exit = from_file("name: 'x").expect_err("a quote is not closed");
    assert!(exit.code == 1 && exit.problems[0].starts_with("/etc/holdfast.yml: yaml: "), "{exit:?}");
    assert_eq!(
        from_file("max-txn-ops: x\nlogger: y\nname: [a]")
            .expect_err("there are three mistakes")
            .problems
            .len(),
        3
    );
    // A config file may set other listen URLs than the advertised ones, as in etcd.
    assert!(from_file("listen-client-urls: http://127.0.0.1:1").is_ok());
    assert!(from_file("").is_ok());
}

#[test]
fn numbers_at_their_limits_are_accepted_or_refused() {
    assert_eq!(config(&["--quota-backend-bytes=-1"]).memory.quota_backend_bytes, None);
    assert_eq!(config(&["--quota-backend-bytes=5"]).memory.quota_backend_bytes, Some(5));
    assert_eq!(config(&["--quota-backend-bytes=8GiB"]).memory.quota_backend_bytes, Some(8 << 30));
    assert_eq!(config(&["--max-request-bytes=2MB"]).clients.max_request_bytes, 2_000_000);
    assert_eq!(exit_line(&["--max-request-bytes=0"]).1, "--max-request-bytes must be >0 (set to 0)");
    assert_eq!(config(&["--max-learners=9223372036854775807"]).cluster.max_learners, u32::MAX);
    assert_eq!(exit_line(&["--max-learners=-1"]).1, "--max-learners must not be negative (set to -1)");
    let large =
        config(&["--quota-backend-bytes=8589934593", "--max-request-bytes=10485761"]).remarks.warnings;
    assert!(large.iter().any(|text| text.starts_with("quota exceeds the maximum value")));
    assert!(large.iter().any(|text| text.starts_with("exceeded recommended request limit")));
    assert_eq!(
        config(&["--warning-unary-request-duration=0"]).monitoring.warning_unary_request_duration.as_millis(),
        300
    );
    assert_eq!(config(&["--election-timeout=50000", "--heartbeat-interval=10000"]).raft.election_ticks(), 5);
    assert_eq!(url::join(&config(&["--listen-peer-urls="]).listen.peer_urls), "http://localhost:2380");
}

#[test]
fn empty_value_means_the_default() {
    let empty = config(&["--log-outputs=", "--auth-token=", "--cipher-suites="]);
    assert_eq!((empty.logs, empty.auth.jwt), (config(&[]).logs, None));
}

#[test]
fn retention_is_read_as_by_etcd() {
    for off in ["", "0", "0h", "0m0s"] {
        assert_eq!(
            config(&[&format!("--auto-compaction-retention={off}")]).store.auto_compaction,
            None,
            "{off}"
        );
    }
    let compaction = |mode: &str, retention: &str| {
        let flags =
            [format!("--auto-compaction-mode={mode}"), format!("--auto-compaction-retention={retention}")];
        config(&flags.each_ref().map(String::as_str)).store.auto_compaction
    };
    let periodic = |seconds: u64| Some(AutoCompaction::Periodic { retention_ns: seconds * 1_000_000_000 });
    assert_eq!(compaction("periodic", "2"), periodic(7_200), "hours");
    assert_eq!(compaction("periodic", "5m"), periodic(300));
    let revision = AutoCompaction::Revision { retention: 1_000, every_ns: 300_000_000_000 };
    assert_eq!(compaction("revision", "1000"), Some(revision));
    for invalid in ["1y", "-1h", "-5", "9999999999999"] {
        let exit =
            run_with(&[&format!("--auto-compaction-retention={invalid}")], &[], None).expect_err(invalid);
        let text = format!("error parsing CompactionRetention: time: invalid duration {invalid:?}");
        assert_eq!(exit, StartRefusal { code: 1, problems: vec![text] });
    }
}
