//! `holdfast lab run`: runs a command with a cluster and a scenario, and determines the exit code.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};

use holdfast_api::go::system::error_text;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_member::config::suggest::{did_you_mean, nearest};
use holdfast_scenarios::READY_SCENARIOS;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::oneshot;

use super::cluster::Lab;
use super::command::{
    INCIDENT, LAB_VARIABLE, MEMBERS, REPEAT, SERVER_FLAGS, journal_directory, member_count, open,
};
use super::journal::incident_page;
use super::scenario_file::Scenario;
use super::scenario_run::StepError;

/// The exit code if the command has succeeded, but the scenario has not passed. `timeout` and `env` use it for their
/// own failures too, so few commands return it.
const SCENARIO_FAILED: u8 = 125;

/// The exit code if the command cannot be started, as in a shell.
const CANNOT_RUN: u8 = 127;

pub async fn run(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    let members = parsed.is_set(MEMBERS).then(|| member_count(parsed));
    let scenario =
        words.first().map_or(Ok(None), |word| Scenario::find(word, members)).map_err(Exit::error)?;
    let Some((program, arguments)) = words[usize::from(scenario.is_some())..].split_first() else {
        return Err(Exit::error("no command; write for instance `holdfast lab run -- npm test`"));
    };
    let repeats = parsed.get(REPEAT);
    if repeats && scenario.is_none() {
        return Err(Exit::error(
            "--repeat needs a scenario; `holdfast lab scenarios` lists the built-in ones",
        ));
    }
    let mut signals =
        Signals::new().map_err(|error| Exit::error(format!("cannot catch signals: {error}")))?;
    // Only the output of the command and errors matter here.
    let mut flags = vec!["--log-level=error".to_owned()];
    flags.extend(scenario.iter().flat_map(|scenario| scenario.flags.clone()));
    flags.extend(parsed.get(SERVER_FLAGS).split_whitespace().map(str::to_owned));
    let page = Some(parsed.os_text(INCIDENT)).filter(|path| !path.is_empty());
    // A wrong path is refused before the tests run.
    page.as_ref().map_or(Ok(()), |path| write(path, ""))?;
    let journals = page.is_some().then(journal_directory).transpose()?;
    let count = scenario.as_ref().map_or_else(|| member_count(parsed), |scenario| scenario.member_count);
    let (lab, control_url) = tokio::select! {
        biased;
        signal = signals.next() => return Err(Exit::silent(signal_code(signal.as_raw()))),
        opened = open(parsed, count, flags, journals.as_ref()) => opened?,
    };
    let mut name = String::new();
    if let Some(scenario) = scenario {
        scenario.notes.iter().for_each(|note| lab.history.record(note));
        lab.start_steps(scenario.steps, scenario.required_count);
        name = scenario.name;
        // Steps that take no time precede the command.
        tokio::task::yield_now().await;
    }
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("ETCDCTL_ENDPOINTS", lab.endpoints().join(","))
        .env(LAB_VARIABLE, control_url);
    let code = loop {
        let code = run_once(&mut command, &mut signals).await?;
        if code != 0 || !repeats || signals.has_received || !lab.scenario.is_running() {
            break code;
        }
    };
    let passed = stop_scenario(&lab, &name, &mut signals).await;
    print_error_line(&format!("\nWhat has happened in the lab:\n{}", lab.history.report().trim_end()));
    if let Some(path) = page {
        write(&path, &incident_page(&lab.members.lock().await).await)?;
    }
    // If the command has failed, the history shows how far the scenario has come.
    if code == 0 { passed } else { Err(Exit::silent(code)) }
}

fn write(path: &OsStr, text: &str) -> CommandResult {
    holdfast_api::private_file::write(path.as_ref(), text)
        .map_err(|error| Exit::error(format!("write {}: {}", path.display(), error_text(&error))))
}

/// Runs the command, and returns its exit code.
async fn run_once(command: &mut Command, signals: &mut Signals) -> Result<u8, Exit> {
    let child = command.spawn();
    let mut child = child
        .map_err(|error| Exit { code: CANNOT_RUN, text: Some(cannot_run(command.get_program(), &error)) })?;
    let pid = Pid::from_child(&child);
    let (end, mut ended) = oneshot::channel();
    std::thread::spawn(move || end.send(child.wait()));
    let status = loop {
        tokio::select! {
            biased;
            signal = signals.next() => forward(signal, pid),
            status = &mut ended => break status.expect("the thread sends a result"),
        }
    };
    status.map(exit_code).map_err(|error| Exit::error(format!("cannot wait for the command: {error}")))
}

/// Passes a signal on to the command. A terminal sends Ctrl-C to the command itself, and many test runners skip their
/// cleanup after a second one.
fn forward(signal: Signal, command: Pid) {
    if signal != Signal::INT || File::open("/dev/tty").is_err() {
        // An error means that the command has just ended.
        kill_process(command, signal).ok();
    }
}

/// Waits for the result of the scenario `name`, after the command has ended.
/// Errors: the step that has failed or was not reached, and what to change.
async fn stop_scenario(lab: &Lab, name: &str, signals: &mut Signals) -> CommandResult {
    if lab.scenario.is_running() {
        lab.history.record("the command has ended before the scenario");
    }
    let failed = |text| Exit { code: SCENARIO_FAILED, text: Some(text) };
    let result = tokio::select! {
        biased;
        result = lab.scenario.stop() => result,
        _ = signals.next() => return Err(failed(format!("{name}: a signal has interrupted the scenario"))),
    };
    result.map_err(|StepError { line, why }| failed(match why {
        Some(why) => format!("{name}:{line}: this step has failed: {why}"),
        None if signals.has_received => format!("{name}:{line}: a signal ended the command before this step"),
        None => format!(
            "{name}:{line}: the command ended before this step, so the scenario has not tested it; let the command \
             run longer, or add --repeat to run it again until the scenario ends"
        ),
    }))
}

/// Catches SIGINT and SIGTERM, so that the lab outlives its command and prints its report.
struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    has_received: bool,
}

impl Signals {
    fn new() -> io::Result<Signals> {
        let interrupt = unix::signal(SignalKind::interrupt())?;
        let terminate = unix::signal(SignalKind::terminate())?;
        Ok(Signals { interrupt, terminate, has_received: false })
    }

    async fn next(&mut self) -> Signal {
        let signal = tokio::select! {
            biased;
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        };
        self.has_received = true;
        signal
    }
}

fn cannot_run(program: &OsStr, error: &io::Error) -> String {
    let names = READY_SCENARIOS.iter().map(|scenario| scenario.name);
    let meant = did_you_mean(nearest(&program.to_string_lossy(), names));
    format!("cannot run {program:?}: {}{meant}", error_text(error))
}

/// The exit code of a command, as a shell returns it.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.or_else(|| status.signal().map(signal_code)).unwrap_or(u8::MAX)
}

fn signal_code(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}
