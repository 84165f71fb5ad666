//! Tells a person who has started a member in a terminal how to make the first request.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use crate::config::{self, Url};

/// The URL that clients connect to if they are given none.
const DEFAULT_URL: &str = "http://localhost:2379";

/// Writes the note to standard error if that is a terminal, and the start is plain. Programs that collect the log never
/// receive it.
pub fn show(client_urls: &[Url], data_dir: &Path) {
    let is_plain =
        config::with_process_context(|arguments, context| is_plain(&arguments, context.environment));
    if let Some(url) = client_urls.first().filter(|_| is_plain && io::stderr().is_terminal()) {
        let text = text(&url.to_string(), &data_dir.display().to_string(), &client());
        // A terminal that was closed must not stop the member.
        io::stderr().write_all(text.as_bytes()).ok();
    }
}

/// Whether a start has no settings for the log, no config file, and neither a token nor a state for its cluster. With
/// such settings, a program has probably started the member, and may parse each line even on a terminal.
fn is_plain(arguments: &[String], environment: &[(String, String)]) -> bool {
    let flags = arguments.iter().filter_map(|argument| argument.strip_prefix('-'));
    let flags = flags.map(|flag| flag.trim_start_matches('-').replace('-', "_").to_uppercase());
    let variables = environment.iter().filter(|(_, value)| !value.is_empty());
    let variables = variables.filter_map(|(name, _)| Some(name.strip_prefix("ETCD_")?.to_owned()));
    let prefixes = ["LOG", "CONFIG_FILE", "INITIAL_CLUSTER_"];
    !flags.chain(variables).any(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
}

/// The command that starts the client. After `cargo run`, the client has not been built or installed.
fn client() -> String {
    if !std::env::var("CARGO_PKG_NAME").is_ok_and(|name| name == "holdfast") {
        return "holdfastctl".to_owned();
    }
    let is_release = std::env::current_exe().is_ok_and(|path| path.ends_with("release/holdfast"));
    format!("cargo run -q{} --bin holdfastctl --", if is_release { " --release" } else { "" })
}

fn text(url: &str, data_dir: &str, client: &str) -> String {
    let mut command = client.to_owned();
    if url != DEFAULT_URL {
        command += &format!(" --endpoints='{url}'");
    }
    if url.starts_with("https:") || url.starts_with("unixs:") {
        command += " --cacert=CA_FILE";
    }
    format!(
        "\nHoldfast is ready at {url}, with its data in {data_dir}. Ctrl-C stops it.\n\
         To store a key and read it, run these commands in another terminal:\n\n    \
         {command} put greeting hello\n    \
         {command} get greeting\n\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_with_settings_of_a_deployment_is_not_plain() {
        let with_flag = |flag: &str| is_plain(&[flag.to_owned()], &[]);
        let with_variable = |name: &str| is_plain(&[], &[(name.to_owned(), "x".to_owned())]);
        assert!(
            is_plain(&[], &[]) && with_flag("--data-dir=log") && with_flag("log") && with_variable("LOGNAME")
        );
        for flag in
            ["--log-level=debug", "-log-format", "--initial-cluster-token=new", "--config-file=etcd.yml"]
        {
            assert!(!with_flag(flag), "{flag}");
        }
        assert!(!with_variable("ETCD_LOG_OUTPUTS"));
    }

    #[test]
    fn commands_have_only_the_flags_that_the_url_needs() {
        for (url, command) in [
            (DEFAULT_URL, "holdfastctl"),
            ("http://[::1]:7", "holdfastctl --endpoints='http://[::1]:7'"),
            ("https://a:7", "holdfastctl --endpoints='https://a:7' --cacert=CA_FILE"),
        ] {
            let text = text(url, "default.etcd", "holdfastctl");
            assert!(text.contains(&format!("\n    {command} put greeting hello\n")), "{text}");
        }
    }
}
