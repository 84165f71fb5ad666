//! Prompts and progress bars.

use std::io::{self, BufRead, IsTerminal as _, Write as _};
use std::sync::{LazyLock, Mutex, PoisonError};

use holdfast_api::text_file::LineDecoder;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

/// Exit code after Ctrl-C at a prompt, as of etcdctl.
const INTERRUPTED: i32 = 255;

/// Prints `prompt` and reads a line, which a terminal does not show.
pub fn prompt_hidden(prompt: &str) -> io::Result<String> {
    let mut stdout = io::stdout();
    stdout.write_all(prompt.as_bytes())?;
    stdout.flush()?;
    let stdin = io::stdin();
    let line = if stdin.is_terminal() { read_hidden(&stdin)? } else { Typed::Line(read_answer()?) };
    stdout.write_all(b"\n")?;
    match line {
        Typed::Line(line) => Ok(line),
        Typed::Interrupt => std::process::exit(INTERRUPTED),
    }
}

/// Asks a question, and returns whether the answer is yes. Connections are served meanwhile.
pub(crate) async fn confirm(question: &str) -> io::Result<bool> {
    io::stderr().write_all(question.as_bytes())?;
    let answer = tokio::task::spawn_blocking(read_answer).await??;
    if !io::stdin().is_terminal() {
        io::stderr().write_all(b"\n")?;
    }
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Returns the next line of standard input with its line break, or an empty text at the end.
pub(crate) fn read_line() -> io::Result<String> {
    // All readers share it, since only the first line shows the encoding.
    static DECODER: LazyLock<Mutex<LineDecoder>> = LazyLock::new(Mutex::default);

    DECODER.lock().unwrap_or_else(PoisonError::into_inner).read_line(io::stdin().lock())
}

fn read_answer() -> io::Result<String> {
    Ok(read_line()?.trim_end_matches(['\n', '\r']).to_owned())
}

/// What was typed at a prompt.
#[derive(Debug, PartialEq, Eq)]
enum Typed {
    Line(String),
    Interrupt,
}

/// Reads a line without showing it. The terminal passes every key on, Ctrl-C too: a signal would end the program before
/// the terminal shows again what is typed.
fn read_hidden(stdin: &io::Stdin) -> io::Result<Typed> {
    let shown = tcgetattr(stdin)?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
    hidden.special_codes[SpecialCodeIndex::VMIN] = 1;
    hidden.special_codes[SpecialCodeIndex::VTIME] = 0;
    // Does not discard input that was typed before: scripts write both lines of a new password at once.
    tcsetattr(stdin, OptionalActions::Drain, &hidden)?;
    let typed = read_keys(stdin.lock());
    tcsetattr(stdin, OptionalActions::Drain, &shown)?;
    typed
}

/// Reads keys up to the end of a line, with the keys that a terminal handles otherwise.
fn read_keys(keys: impl BufRead) -> io::Result<Typed> {
    const INTERRUPT: u8 = 3;
    const END: u8 = 4;
    const BACKSPACE: u8 = 8;
    const CLEAR: u8 = 21;
    const QUIT: u8 = 28;
    const DELETE: u8 = 127;
    let mut line = Vec::new();
    for key in io::Read::bytes(keys) {
        match key? {
            b'\n' | b'\r' | END => break,
            INTERRUPT | QUIT => return Ok(Typed::Interrupt),
            CLEAR => line.clear(),
            BACKSPACE | DELETE => {
                // A character may have several bytes.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            byte => line.push(byte),
        }
    }
    String::from_utf8(line).map(Typed::Line).map_err(io::Error::other)
}

/// Progress is shown only on a terminal.
pub fn shows_progress() -> bool {
    io::stderr().is_terminal()
}

/// Draws a progress bar on one line of standard error. Ends the line when everything is done.
pub fn progress(done: u64, all: u64) {
    const WIDTH: u64 = 50;
    let filled = (done * WIDTH).checked_div(all).unwrap_or(WIDTH).min(WIDTH);
    let bar: String = (0..WIDTH).map(|at| if at < filled { '=' } else { ' ' }).collect();
    let percent = (done * 100).checked_div(all).unwrap_or(100).min(100);
    let end = if done >= all { "\n" } else { "" };
    // An error while drawing must not stop the command.
    write!(io::stderr(), "\r{done} / {all} [{bar}] {percent}%{end}").ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_a_hidden_line_are_edited_as_a_terminal_would() {
        let line = |keys: &str| read_keys(keys.as_bytes()).expect("it is text");
        assert_eq!(line("secret\nnext"), Typed::Line("secret".to_owned()));
        assert_eq!(line("wrong\u{15}a\u{e9}\u{7f}b\r"), Typed::Line("ab".to_owned()));
        assert_eq!(line("sec\u{3}"), Typed::Interrupt);
        assert_eq!(line(""), Typed::Line(String::new()));
    }
}
