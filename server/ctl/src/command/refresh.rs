//! `--watch`: shows a report again and again.

use std::io::IsTerminal as _;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::cli::parsed_args::ParsedArgs;
use crate::diagnosis;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, Printable, Printer, print, print_error_line};

/// Moves the cursor of a terminal to the first line, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// On a terminal, each screen replaces the one before.
pub(super) async fn show_repeatedly<T: Printable>(
    parsed: &ParsedArgs,
    printer: Printer,
    interval: Duration,
    mut read: impl AsyncFnMut() -> Result<T, Exit>,
) -> CommandResult {
    let (mut before, after) = match printer.format {
        Format::Simple if std::io::stdout().is_terminal() => (CLEAR, CLEAR),
        Format::Simple => ("", "\n"),
        _ => ("", ""),
    };
    loop {
        let next = Instant::now() + interval;
        let report = match read().await {
            Err(error) => Err(diagnosis::explained(parsed, error).await),
            report => report,
        };

        print(std::mem::replace(&mut before, after).as_bytes())?;
        match report {
            Ok(report) => printer.print(&report)?,
            Err(exit) => print_error_line(&format!("Error: {}", exit.text.unwrap_or_default())),
        }
        sleep_until(next).await;
    }
}
