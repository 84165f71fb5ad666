//! The subcommands of `holdfast lab`.

use std::io;
use std::sync::Arc;

use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::command::console::WRITE;
use holdfast_ctl::console::Console;
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::{print, print_line};
use holdfast_ctl::signals::Signals;
use holdfast_member::host::huge_pages;
use holdfast_member::logs;
use holdfast_scenarios::{READY_SCENARIOS, ReadyScenario};
use tempfile::TempDir;

use super::cluster::Lab;
use super::settings::LabSettings;
use super::{NOTICE, control, control_client, test_run, words};

/// The environment variable with the URL of the control port.
pub const LAB_VARIABLE: &str = "HOLDFAST_LAB";

/// The subcommands that are not part of the server.
pub static ROOT: Spec =
    Spec::holder("holdfast", "A distributed key-value store that serves the etcd v3 API", &[&LAB]);

static LAB: Spec = Spec::holder(
    "lab <subcommand>",
    "Runs a local test cluster with fault injection and a controllable clock",
    &[&START, &NEW, &DO, &SAVE, &LOAD, &RUN, &SCENARIOS],
);

pub const MEMBERS: Flag<u64> = Flag::uint("members", "3", "number of members: 1, 3 or 5");

const DATA_DIR: Flag<String> =
    Flag::text("data-dir", "", "directory for the data, which is otherwise kept in memory");
const CLIENT_PORT: Flag<u64> =
    Flag::uint("client-port", "0", "first of the members' consecutive client ports; 0 selects free ports");
const CONSOLE: Flag<bool> =
    Flag::bool("console", "serve a page that shows the cluster and has buttons for its faults");
const UNTIL_EOF: Flag<bool> =
    Flag::bool("until-eof", "end when standard input is closed, so that the lab never outlives its parent");
pub const REPEAT: Flag<bool> =
    Flag::bool("repeat", "run the command again until the scenario ends or the command fails");
pub const SERVER_FLAGS: Flag<String> =
    Flag::text("server-flags", "", "flags for all members, separated by spaces");
pub const INCIDENT: Flag<String> =
    Flag::text("incident", "", "write a page to this file that explains the last election and expired lease");

static START: Spec = Spec::leaf(
    "start [flags] [-- SERVER FLAGS]",
    "Starts a cluster, prints its environment variables, and runs until Ctrl-C",
    |parsed| Box::pin(start(parsed)),
)
.flags(&[MEMBERS.spec, DATA_DIR.spec, CLIENT_PORT.spec, CONSOLE.spec, WRITE.spec, UNTIL_EOF.spec]);

static NEW: Spec = Spec::leaf(
    "new [flags]",
    "Starts another cluster in the process of a running lab; `lab do end` stops it",
    |parsed| Box::pin(start_another(parsed)),
)
.flags(&[MEMBERS.spec]);

static DO: Spec = Spec::leaf(
    "do [ACTION]",
    "Injects a fault or changes the clock; without an action, lists the actions",
    |parsed| Box::pin(act(parsed)),
);

static SAVE: Spec =
    Spec::leaf("save NAME", "Saves a copy of all keys, leases, users and roles in memory", |parsed| {
        Box::pin(request(format!("save {}", parsed.texts().join(" "))))
    });

static LOAD: Spec =
    Spec::leaf("load NAME", "Restores a saved copy; `load empty` deletes everything", |parsed| {
        Box::pin(request(format!("load {}", parsed.texts().join(" "))))
    });

static SCENARIOS: Spec =
    Spec::leaf("scenarios", "Lists the built-in scenarios of `lab run`, and what each of them tests", |_| {
        Box::pin(async { list_scenarios() })
    });

static RUN: Spec = Spec::leaf(
    "run [flags] [SCENARIO] -- COMMAND [ARGUMENTS]",
    "Starts a cluster, runs a command against it, and reports faults and requests",
    |parsed| Box::pin(test_run::run(parsed)),
)
.long(
    "Starts a cluster, runs a command against it, and reports faults and requests.

SCENARIO is a file that ends in .toml, or a name from `holdfast lab scenarios`. Its steps run while the command runs.

The exit code is that of the command. If the command succeeds, but a step of the scenario has failed or was not
reached, the exit code is 125.",
)
.flags(&[MEMBERS.spec, DATA_DIR.spec, CLIENT_PORT.spec, REPEAT.spec, SERVER_FLAGS.spec, INCIDENT.spec]);

/// Starts a lab with the flags of a command, and its control port. `flags`: those of the members.
pub async fn open(
    parsed: &ParsedArgs,
    member_count: usize,
    flags: Vec<String>,
    journals: Option<&TempDir>,
) -> Result<(Arc<Lab>, String), Exit> {
    let client_port = u16::try_from(parsed.get(CLIENT_PORT));
    let client_port = client_port.map_err(|_| Exit::error("--client-port: the highest port is 65535"))?;
    let data_dir = parsed.os_text(DATA_DIR);
    let data_dir = (!data_dir.is_empty()).then(|| data_dir.into());
    let journal_dir = journals.map(|directory| directory.path().to_owned());
    let settings = LabSettings { member_count, data_dir, journal_dir, client_port, flags };
    logs::init(&settings.configs().map_err(Exit::error)?.0[0].logs).map_err(Exit::error)?;
    tracing::warn!("{NOTICE}");
    control::start(settings).await.map_err(Exit::error)
}

pub fn journal_directory() -> Result<TempDir, Exit> {
    holdfast_api::private_file::temporary_directory("holdfast-lab-")
        .map_err(|error| Exit::error(format!("cannot create a temporary directory: {error}")))
}

pub fn member_count(parsed: &ParsedArgs) -> usize {
    usize::try_from(parsed.get(MEMBERS)).unwrap_or(usize::MAX)
}

/// Prints the variables of a cluster for the shell.
fn print_variables(endpoints: &str, control_url: &str) -> CommandResult {
    print_line(&format!("export ETCDCTL_ENDPOINTS={endpoints}\nexport {LAB_VARIABLE}={control_url}"))
}

fn list_scenarios() -> CommandResult {
    let line = |scenario: &ReadyScenario| format!("{:<20}{}\n", scenario.name, scenario.question());
    print(READY_SCENARIOS.iter().map(line).collect::<String>().as_bytes())
}

async fn start(parsed: &ParsedArgs) -> CommandResult {
    // `run` does not do this, because its command would inherit the setting.
    huge_pages::disable();
    let mut signals =
        Signals::new().map_err(|error| Exit::error(format!("cannot catch signals: {error}")))?;
    if parsed.get(WRITE) && !parsed.get(CONSOLE) {
        return Err(Exit::arguments("--write needs --console"));
    }
    let journals = parsed.get(CONSOLE).then(journal_directory).transpose()?;
    let (lab, control_url) = open(parsed, member_count(parsed), parsed.texts(), journals.as_ref()).await?;
    print_line(&format!("# {NOTICE}; Ctrl-C ends it"))?;
    print_variables(&lab.endpoints().join(","), &control_url)?;
    if parsed.get(CONSOLE) {
        let console = Console::of_lab(lab.endpoints().to_vec(), control_url, parsed.get(WRITE)).await?;
        print_line(&format!("# open the console in a browser: {}", console.serve(0).await?))?;
    }
    tokio::select! {
        biased;
        () = signals.recv() => {}
        () = lab.ended() => {}
        () = end_of_input(), if parsed.get(UNTIL_EOF) => {}
    }
    Ok(())
}

/// Waits until standard input is closed or fails. A read in a task of the runtime would delay the end of the process.
async fn end_of_input() {
    let (done, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(io::copy(&mut io::stdin(), &mut io::sink())));
    ended.await.ok();
}

async fn start_another(parsed: &ParsedArgs) -> CommandResult {
    let another = control_client::request_new(&control_url()?, member_count(parsed)).await;
    let (endpoints, control_url) = another.map_err(Exit::error)?;
    print_variables(&endpoints, &control_url)
}

async fn act(parsed: &ParsedArgs) -> CommandResult {
    let action = parsed.texts().join(" ");
    if action.trim().is_empty() {
        return print(format!("holdfast lab do ACTION, with one of these:\n{}\n", words::help()).as_bytes());
    }
    request(action).await
}

/// Sends an action to the lab.
async fn request(action: String) -> CommandResult {
    // The lab parses the action too. This reports a mistake even if no lab is running.
    words::parse(&action).map_err(Exit::error)?;
    print_line(&control_client::act(&control_url()?, &action).await.map_err(Exit::error)?)
}

fn control_url() -> Result<String, Exit> {
    std::env::var(LAB_VARIABLE).map_err(|_| {
        Exit::error(format!(
            "{LAB_VARIABLE} is not set; `holdfast lab start` starts a lab and prints the value"
        ))
    })
}
