//! Runs recorded command lines, and compares their output and exit status with the record.
//!
//! Shape of a file: `# ` comments, then for each command
//! ```text
//! $ [until 2] watch foo --rev 2      options in brackets, words separated by spaces, '' quotes
//! < a line of standard input
//! | a line of standard output        `|\ ` if the line break is missing; output that is not text is escaped
//! ! a line of standard error
//! exit 0
//! ```
//! Options: `until N` kills the command after N lines of output. `shape` keeps only the shape of the output, for
//! numbers that change with each run. `sorted` sorts the parts between commas, quotes, brackets and line ends, if their
//! order depends on ids. `env NAME=VALUE` sets a variable.
//!
//! These parts of the output are replaced by names or left out: the server's port, ids of new leases and members,
//! durations, log lines, messages of stty about a pipe, and the help after a usage error. `{lease1}` and `{member1}`
//! can be used in commands.

use crate::process::clear_settings;
use crate::wait::{CTL_TIMEOUTS, WITHIN};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A command in a file.
#[derive(Debug, Default)]
struct CliCommand {
    /// The command line as written, with its options.
    line: String,
    input: Vec<String>,
    /// The expected output and exit status, as written.
    expected: Vec<String>,
}

/// The program, and the server to which it connects.
pub struct CliRunner {
    pub program: PathBuf,
    /// The port of the server.
    pub port: u16,
    /// The directory that replaces `{tmp}`.
    pub scratch: PathBuf,
}

/// Values of this run that are replaced by names.
struct Names {
    port: String,
    scratch: String,
    /// Name, hexadecimal and decimal form of each id, in order of appearance.
    ids: Vec<(String, String, String)>,
}

/// Runs the commands of a file, and returns the file with their actual output.
///
/// Panics if a command cannot be started.
pub fn run(runner: &CliRunner, text: &str) -> String {
    let (head, commands) = parse(text);
    let mut names = Names {
        port: runner.port.to_string(),
        scratch: runner.scratch.to_string_lossy().into_owned(),
        ids: Vec::new(),
    };
    let mut out = head;
    for recorded in commands {
        out.push_str(&format!("$ {}\n", recorded.line));
        for line in &recorded.input {
            out.push_str(format!("< {line}").trim_end());
            out.push('\n');
        }
        out.push_str(&run_one(runner, &recorded, &mut names));
    }
    out
}

/// The first difference between two versions of a file, with its command.
pub fn difference(expected: &str, found: &str) -> Option<String> {
    let ((_, expected), (_, found)) = (parse(expected), parse(found));
    let pairs = expected.iter().zip(&found).find(|(a, b)| !is_same(&a.expected, &b.expected));
    pairs.map(|(expected, found)| {
        let (was, is) = (expected.expected.join("\n"), found.expected.join("\n"));
        format!("$ {}\nexpected:\n{was}\nfound:\n{is}\n", expected.line)
    })
}

/// Whether two results are the same. Lines of standard error may be longer than etcdctl's, with a cause or advice at
/// the end.
fn is_same(expected: &[String], found: &[String]) -> bool {
    let is_same = |(expected, found): (&String, &String)| match found.strip_prefix(expected.as_str()) {
        Some("") => true,
        Some(rest) => expected.starts_with('!') && (rest.starts_with(": ") || rest.starts_with("; ")),
        None => false,
    };
    expected.len() == found.len() && expected.iter().zip(found).all(is_same)
}

fn parse(text: &str) -> (String, Vec<CliCommand>) {
    let (mut head, mut commands) = (String::new(), Vec::<CliCommand>::new());
    for line in text.lines() {
        match (line.strip_prefix("$ "), commands.last_mut()) {
            (Some(line), _) => commands.push(CliCommand { line: line.to_owned(), ..CliCommand::default() }),
            (None, None) => head.push_str(&format!("{line}\n")),
            (None, Some(recorded)) => match line.strip_prefix('<') {
                Some(input) => recorded.input.push(input.strip_prefix(' ').unwrap_or(input).to_owned()),
                None => recorded.expected.push(line.to_owned()),
            },
        }
    }
    (head, commands)
}

/// The options before a command.
#[derive(Default)]
struct Options {
    until: Option<usize>,
    shape: bool,
    sorted: bool,
    environment: Vec<(String, String)>,
}

fn options(line: &str) -> (Options, &str) {
    let (mut options, mut rest) = (Options::default(), line);
    while let Some((option, after)) = rest.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
        match option.split_once(' ') {
            Some(("until", count)) => options.until = Some(count.parse().expect("a count")),
            Some(("env", pair)) => {
                let (name, value) = pair.split_once('=').expect("NAME=VALUE");
                options.environment.push((name.to_owned(), value.to_owned()));
            }
            None if option == "shape" => options.shape = true,
            None if option == "sorted" => options.sorted = true,
            _ => panic!("no such option: {option}"),
        }
        rest = after;
    }
    (options, rest)
}

/// Splits a line into words at spaces. Text in '' is one word.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split_once('\'').expect("a closing quote"),
            None => rest.split_at(rest.find(' ').unwrap_or(rest.len())),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    words
}

fn run_one(runner: &CliRunner, recorded: &CliCommand, names: &mut Names) -> String {
    let (options, line) = options(&recorded.line);
    let mut line = line.replace("{tmp}", &names.scratch);
    for (name, hex, _) in &names.ids {
        line = line.replace(&format!("{{{name}}}"), hex);
    }
    let mut command = Command::new(&runner.program);
    clear_settings(&mut command);
    if !line.contains("--endpoints") {
        command.args(["--endpoints", &format!("127.0.0.1:{}", runner.port)]);
    }
    if !line.contains("--dial-timeout")
        && !line.contains("--command-timeout")
        && options.environment.is_empty()
    {
        command.args(CTL_TIMEOUTS);
    }
    command.args(words(&line)).envs(options.environment.iter().cloned());
    command.current_dir(&runner.scratch);
    let input: String = recorded.input.iter().map(|line| format!("{line}\n")).collect();
    let (exit, stdout, stderr) = execute(command, &input, options.until);
    names.collect_ids(&String::from_utf8_lossy(&stdout));
    let mut out = String::new();
    let stdout = names.mask(&stdout);
    let stdout = if options.shape { shape(&stdout) } else { stdout };
    let stdout = if options.sorted { sorted(&stdout) } else { stdout };
    push_lines(&mut out, '|', &stdout);
    let stderr = names.mask(&stderr);
    push_lines(&mut out, '!', &without_noise(&stderr));
    out.push_str(&format!("exit {exit}\n"));
    out
}

/// Removes log lines, messages of stty, and help.
fn without_noise(stderr: &str) -> String {
    let (mut out, mut in_help) = (String::new(), false);
    for line in stderr.split_inclusive('\n') {
        in_help = (in_help || line == "Usage:\n") && !line.starts_with("Error:");
        if !in_help && !line.starts_with("{\"level\"") && !line.starts_with("stty:") {
            out.push_str(line);
        }
    }
    out
}

fn push_lines(out: &mut String, mark: char, text: &str) {
    for line in text.split_inclusive('\n') {
        match line.strip_suffix('\n') {
            Some("") => out.push_str(&format!("{mark}\n")),
            Some(line) => out.push_str(&format!("{mark} {line}\n")),
            None => out.push_str(&format!("{mark}\\ {line}\n")),
        }
    }
}

/// Runs a command, and returns its exit status, standard output and standard error.
fn execute(mut command: Command, input: &str, until: Option<usize>) -> (String, Vec<u8>, Vec<u8>) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    let mut stdin = child.stdin.take().expect("piped");
    // A command with invalid flags does not read its input.
    stdin.write_all(input.as_bytes()).ok();
    // The input of a command that will be killed is kept open.
    let stdin = until.map(|_| stdin);
    let (stdout, stderr) = (gather(child.stdout.take()), gather(child.stderr.take()));
    let (mut out, started) = (Vec::new(), Instant::now());
    let has_enough_lines =
        |out: &[u8]| until.is_some_and(|count| out.iter().filter(|byte| **byte == b'\n').count() >= count);
    let (mut killed, mut timed_out) = (false, false);
    loop {
        match stdout.recv_timeout(Duration::from_millis(100)) {
            Ok(chunk) => out.extend(chunk),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => break,
        }
        timed_out |= !killed && started.elapsed() > WITHIN;
        if !killed && (timed_out || has_enough_lines(&out)) {
            killed = true;
            child.kill().expect("it is a child process");
        }
    }
    drop(stdin);
    let status = child.wait().expect("it is a child process");
    let exit = match status.code() {
        _ if timed_out => "none: killed after the timeout".to_owned(),
        Some(code) => code.to_string(),
        None => "killed".to_owned(),
    };
    (exit, out, stderr.iter().flatten().collect())
}

/// Reads everything on a separate thread.
fn gather(source: Option<impl Read + Send + 'static>) -> mpsc::Receiver<Vec<u8>> {
    let mut source = source.expect("piped");
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut chunk = [0; 4096];
        while let Ok(count @ 1..) = source.read(&mut chunk) {
            if sender.send(chunk[..count].to_vec()).is_err() {
                return;
            }
        }
    });
    receiver
}

impl Names {
    /// Finds the ids of granted leases and added members in the output.
    fn collect_ids(&mut self, stdout: &str) {
        let between = |from: &str, to: &str| Some(stdout.split_once(from)?.1.split_once(to)?.0.to_owned());
        let hex = |text: String| i64::from_str_radix(&text, 16).ok();
        let decimal = |text: String| text.parse::<i64>().ok();
        let lease = between("lease ", " granted")
            .and_then(hex)
            .or(between("\"ID\":", ",\"TTL\"").and_then(decimal))
            .or(between("\"ID\" : ", "\n\"TTL\"").and_then(decimal));
        if let Some(id) = lease {
            self.name("lease", format!("{id:016x}"), id.to_string());
        }
        let member = between("Member ", " added").and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
        if let Some(id) = member {
            self.name("member", format!("{id:x}"), id.to_string());
        }
    }

    fn name(&mut self, kind: &str, hex: String, decimal: String) {
        if self.ids.iter().all(|(_, known, _)| *known != hex) {
            let count = self.ids.iter().filter(|(name, _, _)| name.starts_with(kind)).count();
            self.ids.push((format!("{kind}{}", count + 1), hex, decimal));
        }
    }

    /// The output as text, with the values of this run replaced by names.
    fn mask(&self, bytes: &[u8]) -> String {
        let is_text = |text: &&str| !text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\t'));
        let mut text = match std::str::from_utf8(bytes).ok().filter(is_text) {
            Some(text) => text.to_owned(),
            None => bytes.escape_ascii().to_string(),
        };
        for (name, hex, decimal) in &self.ids {
            // Some messages pad ids to sixteen characters, and one in sixteen ids is shorter.
            text = text.replace(&format!("{hex:>16}"), &format!("{{{name}}}"));
            text = text.replace(hex, &format!("{{{name}}}"));
            text = replace_number(&text, decimal, &format!("{{{name} in decimal}}"));
        }
        // Includes the host, because the port's digits may occur in ids.
        for host in ["127.0.0.1", "0.0.0.0", "localhost"] {
            text = text.replace(&format!("{host}:{}", self.port), &format!("{host}:{{port}}"));
        }
        text = text.replace(&self.scratch, "{tmp}");
        for (from, to) in [("took = ", "\n"), ("took ", "\n"), ("\"took\":\"", "\""), ("\"Took\" : ", "\n")] {
            text = replace_between(&text, from, to, "{time}");
        }
        // A lease of 1000 s loses a few seconds between two commands on a busy machine.
        mask_sessions(&replace_between(&text, "remaining(99", "s)", "{digit}"))
    }
}

/// Replaces a number with `name`, except where its digits are part of a longer one.
fn replace_number(text: &str, number: &str, name: &str) -> String {
    let parts = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    parts.map(String::from_utf8_lossy).map(|part| if part == number { name.into() } else { part }).collect()
}

/// Replaces the text between `from` and `to` with `name`.
fn replace_between(text: &str, from: &str, to: &str, name: &str) -> String {
    let mut parts = text.split(from);
    let mut out = parts.next().expect("a split has a first part").to_owned();
    for part in parts {
        let end = part.find(to).unwrap_or(part.len());
        out.push_str(&format!("{from}{name}{}", &part[end..]));
    }
    out
}

/// Replaces the lease ids at the end of lock and election keys.
fn mask_sessions(text: &str) -> String {
    let mut parts = text.split('/');
    let mut out = parts.next().expect("a split has a first part").to_owned();
    for part in parts {
        let digits = part.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(part.len());
        let is_lease = (13..=16).contains(&digits);
        out.push('/');
        out.push_str(if is_lease { "{session}" } else { &part[..digits] });
        out.push_str(&part[digits..]);
    }
    out
}

/// Reduces sequences of digits, spaces or lines to one character, and changes microseconds to milliseconds.
fn shape(text: &str) -> String {
    let text = text.replace("µs", "ms");
    let mut out = String::new();
    for c in text.chars() {
        let c = if c.is_ascii_digit() { '0' } else { c };
        let repeats = matches!(c, '0' | ' ' | '─') && out.ends_with(c);
        if !repeats {
            out.push(c);
        }
    }
    out
}

/// Sorts the parts between commas, quotes, brackets and line ends, each on its own line.
fn sorted(text: &str) -> String {
    let mut parts: Vec<&str> = text.split(|c| ",\"\n{}[]".contains(c)).map(str::trim).collect();
    parts.retain(|part| !part.is_empty() && *part != ":");
    parts.sort_unstable();
    parts.iter().map(|part| format!("{part}\n")).collect()
}

/// The files with recorded commands in a directory, sorted by name.
pub fn files(directory: &Path) -> Vec<(String, PathBuf)> {
    let entries = std::fs::read_dir(directory).unwrap_or_else(|e| panic!("{}: {e}", directory.display()));
    let paths = entries.map(|entry| entry.expect("a readable directory").path());
    let mut files: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .map(|path| (path.file_stem().expect("a name").to_string_lossy().into_owned(), path))
        .collect();
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::{Names, difference};

    #[test]
    fn only_errors_may_contain_additional_text() {
        let ran = |out: &str, error: &str| format!("$ get k\n| {out}\n! {error}\nexit 1\n");
        let expected = ran("k", "Error: EOF");
        assert_eq!(difference(&expected, &ran("k", "Error: EOF: no request")), None);
        assert_eq!(difference(&expected, &ran("k", "Error: EOF; write one")), None);
        for other in [ran("k: v", "Error: EOF"), ran("k", "Error: EOFs"), ran("k", "Error")] {
            assert!(difference(&expected, &other).is_some(), "{other}");
        }
    }

    #[test]
    fn short_id_is_not_masked_inside_a_longer_one() {
        let mut names = Names { port: "37476".to_owned(), scratch: "/tmp/s".to_owned(), ids: Vec::new() };
        names.collect_ids("lease 0000000000001234 granted");
        assert_eq!(names.mask(b"4660, 8646601"), "{lease1 in decimal}, 8646601");
    }

    #[test]
    fn ids_with_leading_zeros_are_masked() {
        let mut names = Names { port: "37476".to_owned(), scratch: "/tmp/s".to_owned(), ids: Vec::new() };
        names.collect_ids("Member    f00df00df00df added to cluster a2624dd56e655037\n");
        let mask = |text: &str| names.mask(text.as_bytes());
        assert_eq!(mask("Member    f00df00df00df removed"), "Member {member1} removed");
        assert_eq!(mask("f00df00df00df, started"), "{member1}, started");
        assert_eq!(
            mask("11701000360937476151 at 127.0.0.1:37476"),
            "11701000360937476151 at 127.0.0.1:{port}"
        );
    }
}
