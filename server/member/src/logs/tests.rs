//! Compares log lines with expected texts.

use std::sync::Mutex;

use chrono::{DateTime, FixedOffset};

use super::format::EtcdFormat;
use super::*;
use crate::config::LogFormat;

fn at(text: &str) -> DateTime<FixedOffset> {
    DateTime::parse_from_rfc3339(text).expect("the test uses valid times")
}

fn utc() -> DateTime<FixedOffset> {
    at("2026-07-23T10:00:00.123456789Z")
}

fn berlin() -> DateTime<FixedOffset> {
    at("2026-07-23T12:00:00.5+02:00")
}

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Vec<u8>>>);

impl Write for Memory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no test panics while it writes").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the lines that are written for `events`.
fn logged(
    level: LogLevel,
    format: LogFormat,
    now: fn() -> DateTime<FixedOffset>,
    events: impl FnOnce(),
) -> Vec<String> {
    let memory = Memory::default();
    let settings = LogSettings { level, format, outputs: Vec::new(), rotation: None };
    let writer = memory.clone();
    let subscriber = subscriber(&settings, move || writer.clone(), EtcdFormat::with_clock(format, now));
    tracing::subscriber::with_default(subscriber, events);
    let bytes = memory.0.lock().expect("no test panics while it writes").clone();
    String::from_utf8(bytes).expect("lines are UTF-8").lines().map(str::to_owned).collect()
}

#[test]
fn json_line_has_the_format_of_etcd() {
    let line = line!() + 2;
    let lines = logged(LogLevel::Info, LogFormat::Json, utc, || {
        tracing::info!(
            "local-member-id" = %"8e9e05c52164694d",
            revision = 7_u64,
            took_ns = -1_i64,
            ok = true,
            share = 0.5,
            odd = f64::NAN,
            urls = ?List(&["http://a:1", "b\"c"]),
            dir = ?"x\ty",
            key = "line\nbreak \u{1} \"quoted\" \u{fc}",
            "ready to serve {}",
            "clients"
        );
    });
    assert_eq!(
        lines,
        [format!(
            "{{\"level\":\"info\",\"ts\":\"2026-07-23T10:00:00.123456Z\",\
             \"caller\":\"logs/tests.rs:{line}\",\"msg\":\"ready to serve clients\",\
             \"local-member-id\":\"8e9e05c52164694d\",\"revision\":7,\"took_ns\":-1,\"ok\":true,\
             \"share\":0.5,\"odd\":\"NaN\",\"urls\":[\"http://a:1\",\"b\\\"c\"],\
             \"dir\":\"\\\"x\\\\ty\\\"\",\"key\":\"line\\nbreak \\u0001 \\\"quoted\\\" ü\"}}"
        )]
    );
    let parsed: serde_json::Value = serde_json::from_str(&lines[0]).expect("a line is JSON");
    assert_eq!(parsed["key"], "line\nbreak \u{1} \"quoted\" \u{fc}");
}

#[test]
fn console_line_is_tab_separated() {
    let line = line!() + 2;
    let lines = logged(LogLevel::Info, LogFormat::Console, berlin, || {
        tracing::warn!(name = "a b", count = 2, "apply request took too long");
        tracing::info!("plain");
    });
    assert_eq!(
        lines,
        [
            format!(
                "2026-07-23T12:00:00.500000+0200\twarn\tlogs/tests.rs:{line}\tapply request took too long\t\
                 {{\"name\": \"a b\", \"count\": 2}}"
            ),
            format!("2026-07-23T12:00:00.500000+0200\tinfo\tlogs/tests.rs:{}\tplain", line + 1),
        ]
    );
}

#[test]
fn events_under_the_level_are_not_logged() {
    let levels = |level| {
        let lines = logged(level, LogFormat::Json, utc, || {
            tracing::debug!("x");
            tracing::info!("x");
            tracing::warn!("x");
            tracing::error!("x");
            tracing::error!(target: FATAL, "x");
            tracing::info!(target: "h2::codec", "x");
            tracing::warn!(target: "h2::codec", "x");
        });
        let parse = |line: &String| serde_json::from_str::<serde_json::Value>(line).expect("a line is JSON");
        lines
            .iter()
            .map(|line| parse(line)["level"].as_str().unwrap_or("?").to_owned())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(levels(LogLevel::Debug), "debug info warn error fatal warn");
    assert_eq!(levels(LogLevel::Info), "info warn error fatal warn");
    assert_eq!(levels(LogLevel::Warn), "warn error fatal warn");
    assert_eq!(levels(LogLevel::Error), "error fatal");
    assert_eq!(levels(LogLevel::Panic), "fatal");
    assert_eq!(levels(LogLevel::Fatal), "fatal");
}

#[test]
fn long_texts_are_shortened_except_in_a_fatal_error() {
    let long = "x".repeat(100_000);
    let lines = logged(LogLevel::Info, LogFormat::Json, utc, || {
        tracing::warn!(host = long, "{long}");
        tracing::error!(target: FATAL, error = long, "x");
    });
    assert_eq!(lines[0].matches(&format!("\"{}...\"", &long[..2048])).count(), 2, "{}", lines[0]);
    assert!(lines[1].contains(&long));
}

#[test]
fn lines_are_appended_to_a_file() {
    let path = std::env::temp_dir().join(format!("holdfast-logs-{}.log", std::process::id()));
    let to = |path| LogSettings { outputs: vec![LogOutput::File(path)], ..LogSettings::default() };
    let outputs = Outputs::open(&to(path.clone())).expect("the temporary folder is writable");
    for text in ["one\n", "two\n"] {
        outputs.make_writer().write_all(text.as_bytes()).expect("the file is open");
    }
    let text = std::fs::read_to_string(&path).expect("the file was created");
    std::fs::remove_file(&path).expect("the file can be removed");
    assert_eq!(text, "one\ntwo\n");
    assert_eq!(
        Outputs::open(&to("/no/such/folder/x.log".into())).err().map(|error| error.to_string()),
        Some(
            "open sink \"/no/such/folder/x.log\": open /no/such/folder/x.log: no such file or directory"
                .to_owned()
        )
    );
}
