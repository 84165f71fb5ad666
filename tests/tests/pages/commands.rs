//! The commands of the pages print what the pages show. The examples of a page run in one shell, on free ports.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_report::{on_path, or_skip};
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::foreign::run;
use holdfast_tests::process::{built, built_simulator, clear_settings, free_port};

use super::example::{Example, Numbers, examples};
use super::text_of;

/// It only ends a page that would otherwise hang. Beside the other tests, a page gets a fraction of a processor.
const PAGE_WITHIN: Duration = Duration::from_secs(1200);

/// The programs that a page may use besides ours; both Linux and macOS have them. A page's `PATH` has only those that
/// it names, so a program that is not listed here fails on every machine, and not only on those that lack it.
const PROGRAMS: [&str; 27] = [
    "awk", "bash", "cat", "chmod", "cp", "curl", "cut", "date", "env", "false", "grep", "gzip", "head", "ls",
    "mkdir", "mv", "openssl", "rm", "sed", "seq", "sh", "sleep", "sort", "tail", "tr", "true", "wc",
];

/// The flags whose defaults contain etcd's ports, with these defaults.
const ADDRESS_FLAGS: [(&str, &str); 5] = [
    ("listen-client-urls", "http://127.0.0.1:2379"),
    ("advertise-client-urls", "http://127.0.0.1:2379"),
    ("listen-peer-urls", "http://127.0.0.1:2380"),
    ("initial-advertise-peer-urls", "http://127.0.0.1:2380"),
    ("initial-cluster", "default=http://127.0.0.1:2380"),
];

// Headings of sections whose examples need a cluster of their own.
pub(super) const STANDBY: &str = "A standby in another region";
pub(super) const WITH_A_BACKUP: &str = "With a backup";
const WHY_LEADER: &str = "Why did we lose the leader?";
const WHY_LEASE: &str = "Why did this lease expire?";

/// A page with what its examples need.
pub(super) struct Page {
    name: &'static str,
    pub examples: Vec<Example>,
    numbers: Numbers,
    /// The reference etcd, if the page starts one.
    pub etcd: Option<PathBuf>,
}

impl Page {
    /// `name`: the path from `docs`.
    pub fn new(name: &'static str) -> Page {
        Page::sections(name, |_| true)
    }

    /// The sections of a page whose headings are selected, for a page with examples that do not build on each other.
    pub fn sections(name: &'static str, is_selected: impl Fn(&str) -> bool) -> Page {
        let text = text_of(name);
        let sections = text.split("\n## ").filter(|section| section.lines().next().is_some_and(&is_selected));
        let examples: Vec<Example> = sections.flat_map(examples).collect();
        assert!(!examples.is_empty(), "{name} has no examples");
        Page { name, examples, numbers: Numbers::Masked, etcd: None }
    }

    /// Runs the first `count` examples of another page before those of this one.
    pub fn after(mut self, other: &'static str, count: usize) -> Page {
        self.examples.splice(..0, Page::new(other).examples.into_iter().take(count));
        self
    }

    pub fn check(&self) {
        let Some(programs) = self.programs() else { return };
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let bin = scratch.path().join("bin");
        std::fs::create_dir(&bin).expect("the directory is new");
        for (name, program) in programs {
            symlink(program, bin.join(name)).expect("the directory is new");
        }
        let mut command = Command::new(bin.join("bash"));
        command.arg("-c").arg(with_free_ports(&self.script()));
        clear_settings(&mut command);
        command.env("PATH", &bin).env("LC_ALL", "C").env("no_proxy", "*");
        // On a busy machine, the start of three members or a login may take longer than a client waits by default.
        command.env("ETCDCTL_COMMAND_TIMEOUT", "60s").env("ETCDCTL_DIAL_TIMEOUT", "60s");
        let directory = scratch.path().join("page");
        let (_, output) = run(command, &directory, PAGE_WITHIN);
        let mut outputs = output.split("\n@@\n").skip(1);
        for example in &self.examples {
            let output = outputs.next().unwrap_or_default();
            let checked = match output.split_once("\n@=") {
                Some((printed, status)) => example.check(printed, status.starts_with("0\n"), self.numbers),
                None => Err("does not end".to_owned()),
            };
            if let Err(why) = checked {
                panic!(
                    "{}:\n{}{why}. Output:\n{output}\n{}",
                    self.name,
                    example.script,
                    log_tails(&directory)
                );
            }
        }
    }

    /// The names and paths of the programs that the examples use. `None`: one is missing, and the test is skipped.
    fn programs(&self) -> Option<Vec<(&'static str, PathBuf)>> {
        let is_separator = |c: char| c.is_whitespace() || "|&;()'\"".contains(c);
        let words = self.examples.iter().flat_map(|example| example.script.split(is_separator));
        let words: BTreeSet<&str> = words.chain(["bash"]).collect();
        let used = PROGRAMS.into_iter().filter(|name| words.contains(name));
        // All are looked up before the first one is missed, so that one run reports all that are missing.
        let found: Vec<_> = used.map(|name| Some((name, or_skip(on_path(name))?))).collect();
        let mut programs = found.into_iter().collect::<Option<Vec<_>>>()?;
        programs.extend(["holdfast", "holdfastctl", "holdfastutl"].map(|name| (name, built(name))));
        programs.push(("holdfast-sim", built_simulator()));
        programs.push(("etcdctl", built("holdfastctl")));
        programs.extend(self.etcd.clone().map(|path| ("etcd", path)));
        Some(programs)
    }

    /// All examples, with a mark before each one and its exit status after it. Servers take their addresses from
    /// variables until an example has the flag, which would conflict with the variable.
    fn script(&self) -> String {
        let variable = |flag: &str| format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
        let mut lines = vec!["export ETCDCTL_ENDPOINTS=127.0.0.1:2379".to_owned()];
        lines.extend(ADDRESS_FLAGS.map(|(flag, value)| format!("export {}={value}", variable(flag))));
        for example in &self.examples {
            for (flag, _) in ADDRESS_FLAGS {
                if example.script.split([' ', '=']).any(|word| word.strip_prefix("--") == Some(flag)) {
                    lines.push(format!("unset {}", variable(flag)));
                }
            }
            lines.push(format!("printf '\\n@@\\n'\n{}printf '\\n@=%s\\n' $?", example.script));
        }
        lines.join("\n")
    }
}

/// Replaces the ports of the pages: 2379 and 2380 for one server, and those followed by the number of a member, such
/// as `23791` and `2380$n`.
fn with_free_ports(script: &str) -> String {
    let mut script = script.to_owned();
    for port in [":2379", ":2380"] {
        let first_digits = free_port_block();
        let mut parts = script.split(port);
        let mut replaced = parts.next().unwrap_or_default().to_owned();
        for rest in parts {
            let has_member = rest.starts_with(|c: char| c == '$' || c.is_ascii_digit());
            let last_digit = if has_member { "" } else { "0" };
            replaced += &format!(":{first_digits}{last_digit}{rest}");
        }
        script = replaced;
    }
    script
}

/// A number that gives a free port when one of the digits 0 to 5 is appended.
fn free_port_block() -> u16 {
    let mut reserved = BTreeSet::new();
    loop {
        let port = free_port();
        reserved.insert(port);
        let first_digits = port / 10;
        if (0..=5).all(|digit| reserved.contains(&(first_digits * 10 + digit))) {
            return first_digits;
        }
    }
}

/// The last lines of each log that a page has written, for the message of a failure.
fn log_tails(directory: &Path) -> String {
    let mut tails = Vec::new();
    for entry in std::fs::read_dir(directory).expect("the page has run there") {
        let path = entry.expect("the directory is readable").path();
        if path.extension().is_some_and(|kind| kind == "log") {
            let log = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            tails.push(format!(
                "{}:\n{}",
                path.display(),
                lines[lines.len().saturating_sub(10)..].join("\n")
            ));
        }
    }
    tails.join("\n")
}

#[test]
fn readme_prints_what_it_shows() {
    Page::new("../README.md").check();
}

#[test]
fn getting_started_prints_what_it_shows() {
    Page::new("start/getting-started.md").check();
}

#[test]
fn guarantees_prints_what_it_shows() {
    Page::new("use/guarantees.md").check();
}

#[test]
fn lab_prints_what_it_shows() {
    Page::new("use/lab.md").check();
}

#[test]
fn replay_prints_what_it_shows() {
    Page::new("use/replay.md").check();
}

#[test]
fn standby_prints_what_it_shows() {
    Page::sections("operate/clustering.md", |heading| heading == STANDBY)
        .after("operate/clustering.md", 1)
        .check();
}

#[test]
fn clustering_prints_what_it_shows() {
    Page::sections("operate/clustering.md", |heading| heading != STANDBY).check();
}

#[test]
fn tls_prints_what_it_shows() {
    Page::new("operate/tls.md").check();
}

#[test]
fn security_prints_what_it_shows() {
    Page::new("operate/security.md").after("operate/tls.md", 2).check();
}

#[test]
fn continuous_backup_prints_what_it_shows() {
    Page::new("operate/continuous-backup.md").after("operate/clustering.md", 1).check();
}

#[test]
fn backup_prints_what_it_shows() {
    Page::new("operate/backup.md").after("operate/clustering.md", 1).check();
}

#[test]
fn migration_prints_what_it_shows() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    Page { etcd: Some(etcd.path().to_owned()), ..Page::new("operate/migration.md") }.check();
}

#[test]
fn back_to_etcd_prints_what_it_shows() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let page = Page::sections("operate/back-to-etcd.md", |heading| heading != WITH_A_BACKUP);
    Page { etcd: Some(etcd.path().to_owned()), ..page.after("operate/clustering.md", 1) }.check();
}

#[test]
fn backup_for_an_earlier_etcd_prints_what_it_shows() {
    Page::sections("operate/back-to-etcd.md", |heading| heading == WITH_A_BACKUP)
        .after("operate/clustering.md", 1)
        .check();
}

#[test]
fn upgrade_prints_what_it_shows() {
    Page::new("operate/upgrade.md").after("operate/clustering.md", 1).check();
}

#[test]
fn memory_and_quotas_print_what_they_show() {
    Page::new("operate/memory.md").after("operate/clustering.md", 1).check();
    Page::new("operate/quotas.md").check();
}

#[test]
fn monitoring_prints_what_it_shows() {
    Page::new("operate/monitoring.md").after("operate/clustering.md", 1).check();
}

#[test]
fn troubleshooting_prints_what_it_shows() {
    Page::new("operate/troubleshooting.md").check();
}

#[test]
fn why_leader_prints_what_it_shows() {
    Page::sections("operate/incidents.md", |heading| heading == WHY_LEADER)
        .after("operate/clustering.md", 1)
        .check();
}

#[test]
fn why_lease_prints_what_it_shows() {
    Page::sections("operate/incidents.md", |heading| heading == WHY_LEASE)
        .after("operate/clustering.md", 1)
        .check();
}

#[test]
fn incidents_prints_what_it_shows() {
    Page::sections("operate/incidents.md", |heading| heading != WHY_LEADER && heading != WHY_LEASE).check();
}

#[test]
fn split_brain_prints_what_it_shows() {
    Page::new("operate/split-brain.md").after("operate/clustering.md", 1).check();
}

#[test]
fn tuning_prints_what_it_shows() {
    Page::new("operate/tuning.md").check();
}

#[test]
fn past_prints_what_it_shows() {
    Page { numbers: Numbers::Exact, ..Page::new("use/past.md") }.check();
}

#[test]
fn authors_prints_what_it_shows() {
    Page::new("use/authors.md").check();
}

#[test]
fn quirks_prints_what_it_shows() {
    Page { numbers: Numbers::Exact, ..Page::new("reference/quirks.md") }.check();
}
