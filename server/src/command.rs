//! Chooses what the `holdfast` program does: it runs a member, unless its first argument names another command.

pub(crate) mod check_config;
pub mod table;

use std::process::ExitCode;

use holdfast_ctl::output::{print, print_error_line};
use holdfast_member::config::{self, LogSettings, StartAction, StartRefusal, help};
use holdfast_member::host::{huge_pages, memory, open_files};
use holdfast_member::{logs, serve};

/// Runs the program with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    open_files::raise_limit();
    match std::env::args_os().nth(1).unwrap_or_default().to_str() {
        Some("gateway" | "grpc-proxy") => holdfast_ctl::main(&holdfast_proxy::ROOT),
        Some("lab") => holdfast_ctl::main(&holdfast_lab_server::ROOT),
        Some("check-config") => check_config::main(),
        Some("completion") => holdfast_ctl::main(table::root()),
        _ => run_member(),
    }
}

fn run_member() -> ExitCode {
    match config::parse_process() {
        Ok(StartAction::Print(text)) => holdfast_ctl::end(print(text.as_bytes())),
        Ok(StartAction::Run(config)) => {
            huge_pages::disable();
            memory::start_releasing();
            serve::run(*config)
        }
        Err(exit) => refuse(exit),
    }
}

/// Reports why the settings are refused.
fn refuse(StartRefusal { code, problems }: StartRefusal) -> ExitCode {
    if code == 2 {
        print_error_line(&format!("{}\n{}", problems.join("\n"), help::usage().trim_end()));
    } else {
        // This cannot fail, because the default output is standard error.
        logs::init(&LogSettings::default()).ok();
        for problem in problems {
            tracing::warn!(error = problem, "failed to verify flags");
        }
    }
    ExitCode::from(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The member does not depend on the client, so it has a list of its own.
    #[test]
    fn server_recognizes_each_command_of_the_client() {
        let commands = holdfast_ctl::command::table::ROOT.commands.iter();
        assert_eq!(commands.map(|command| command.name()).collect::<Vec<_>>(), config::CLIENT_COMMANDS);
    }
}
