//! Errors of the operating system in Go's words.

use std::ffi::OsStr;
use std::io;

use super::quote::quoted;

/// The text of a system error, without the number that Rust adds and with a small first letter.
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().expect("a split has a first part");
    let mut chars = text.chars();
    chars.next().map_or(String::new(), |first| first.to_lowercase().chain(chars).collect())
}

/// Why a program could not be started. A name without a slash is searched in PATH.
pub fn start_error(program: &OsStr, error: &io::Error) -> String {
    let bytes = program.as_encoded_bytes();
    if bytes.contains(&b'/') {
        return format!("fork/exec {}: {}", program.to_string_lossy(), error_text(error));
    }
    let why = match error.kind() {
        io::ErrorKind::NotFound => "executable file not found in $PATH".to_owned(),
        _ => error_text(error),
    };
    format!("exec: {}: {why}", quoted(bytes))
}

/// Describes the end of a program that was killed by a signal. Source: Go's os.ProcessState and syscall.Signal.
pub fn signal_text(signal: i32, core_dumped: bool) -> String {
    let name = match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        6 => "aborted",
        9 => "killed",
        11 => "segmentation fault",
        13 => "broken pipe",
        14 => "alarm clock",
        15 => "terminated",
        other => &format!("signal {other}"),
    };
    format!("signal: {name}{}", if core_dumped { " (core dumped)" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_texts_of_go() {
        let error = io::Error::from_raw_os_error(2);
        assert_eq!(error_text(&error), "no such file or directory");
        let text = "fork/exec /x/y: no such file or directory";
        assert_eq!(start_error(OsStr::new("/x/y"), &error), text);
        let text = "exec: \"y\": executable file not found in $PATH";
        assert_eq!(start_error(OsStr::new("y"), &error), text);
    }
}
