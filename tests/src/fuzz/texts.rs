//! Fuzz targets for texts that people write: the settings of the server, and single values.

use holdfast_core::internal::url::Url;
use holdfast_ctl::client::endpoint::Endpoint;
use holdfast_member::config::{FlagContext, StartAction, parse};
use holdfast_net::go::{duration, number, quote};

use super::without_quotes;

/// Parses settings, and starts nothing. Shape: the lowest bit of the first byte selects a config file or a command
/// line, which has an argument on each line.
pub fn settings(input: &[u8]) -> String {
    let Some((source, text)) = input.split_first() else { return "nothing".to_owned() };
    let text = String::from_utf8_lossy(text);
    let arguments = if source % 2 == 0 { "--config-file=file" } else { &text };
    let arguments: Vec<String> = arguments.lines().map(str::to_owned).collect();
    match parse(&arguments, &FlagContext { read_file: &|_| Ok(text.to_string()), ..FlagContext::EMPTY }) {
        Ok(StartAction::Print(_)) => "a text".to_owned(),
        Ok(StartAction::Run(config)) => {
            assert!(!config.raft.heartbeat_interval.is_zero(), "the member would never wait");
            assert!(config.raft.election_timeout > config.raft.heartbeat_interval, "no leader would stay");
            format!("{} warnings", config.remarks.warnings.len().min(3))
        }
        Err(exit) => {
            assert_ne!(exit.code, 0, "a refusal looks like a success");
            let first = exit.problems.first().expect("a refusal has a reason");
            without_quotes(first).split_whitespace().take(2).collect()
        }
    }
}

pub fn settings_seeds() -> Vec<Vec<u8>> {
    let files = [
        "name: &n a\ndata-dir: *n\nheartbeat-interval: 0x64\nelection-timeout: 1_000\nquota-backend-bytes: 8GiB\n",
        "client-transport-security: {auto-tls: yes, allowed-cn: [a, 'b']}\nlog-outputs:\n- stderr\ncors: \"*\"\n",
        "<<: {auto-compaction-mode: periodic}\nauto-compaction-retention: !!str 1h\nmax-txn-ops: 1e3\n",
        concat!(
            r#"{"initial-cluster": "default=http://localhost:2380,b=http://[::1]:1", "#,
            r#""feature-gates": "InitialCorruptCheck=true"}"#
        ),
    ];
    let lines = [
        "--heartbeat-interval=100\n-election-timeout\n1000\n--pre-vote=false\n--max-request-bytes=1.5MiB",
        "--listen-client-urls=http://127.0.0.1:1,unix://a:1\n--advertise-client-urls=http://a:1\n\
         --tls-min-version=TLS1.3",
        "--auth-token=jwt,sign-method=HS256,priv-key=k,ttl=1m\n--auto-compaction-retention=5\n\
         --corrupt-check-time=1h1.5s",
    ];
    let with_source = |source: u8| move |text: &str| [&[source], text.as_bytes()].concat();
    files.map(with_source(0)).into_iter().chain(lines.map(with_source(1))).collect()
}

/// Parses a text as each kind of value. What is accepted must stay the same when it is written and parsed again.
pub fn values(input: &[u8]) -> String {
    assert_eq!(quote::unquote_prefix(&quote::quoted(input)), Some((input.to_vec(), "")));
    let text = &*String::from_utf8_lossy(input);
    let unquoted = quote::unquote_prefix(text).inspect(|(_, rest)| assert!(text.ends_with(rest)));
    let duration = duration::parse(text).ok();
    if let Some(duration) = duration {
        assert_eq!(duration::parse(&duration::format(duration)).ok(), Some(duration));
    }
    assert_eq!(number::parse_int(text, 10).ok(), text.parse().ok());
    let number = number::parse_int(text, 0).ok();
    let url = Url::parse(text).ok();
    if let Some(url) = &url {
        assert_eq!(Url::parse(url.as_str()).as_ref(), Ok(url));
    }
    let security = Endpoint::parse(text).security;
    let scheme = url.map(|url| url.scheme);
    format!("{} {} {} {scheme:?} {security:?}", unquoted.is_some(), duration.is_some(), number.is_some())
}

pub fn values_seeds() -> Vec<Vec<u8>> {
    let texts = [
        r#""a\n\x00\u00e9\U0001f600\101" rest"#,
        "2562047h47m16.854775807s",
        "1.5µs",
        "-9223372036854775808",
        "0x_7f",
        "https://[fe80::1%25lo]:2379",
        "HTTP://me@a.test:1",
        "unixs:///run/a:1",
    ];
    texts.map(|text| text.as_bytes().to_vec()).into()
}
