//! Tells a person who has started a member in a terminal how to make the first request, and if the build is slow.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use crate::config::{self, Url};

/// The URL that clients connect to if they are given none.
const DEFAULT_URL: &str = "http://localhost:2379";

const IS_OPTIMISED: bool = !matches!(env!("HOLDFAST_OPT_LEVEL").as_bytes(), b"0");

const NOT_OPTIMISED: &str =
    "This build is not optimised, so it is slow. For real use, run `cargo run --release`.";

/// Writes the note to standard error if that is a terminal, and the start is plain. Programs that collect the log never
/// receive it, and learn of a slow build from a line of the log.
pub fn show(client_urls: &[Url], data_dir: &Path) {
    let is_plain =
        config::with_process_context(|arguments, context| is_plain(&arguments, context.environment));

    if let Some(url) = client_urls.first().filter(|_| is_plain && io::stderr().is_terminal()) {
        let mut text = text(&url.to_string(), &data_dir.display().to_string(), &client());
        if !IS_OPTIMISED {
            text += &format!("{NOT_OPTIMISED}\n\n");
        }
        // A terminal that was closed must not stop the member.
        io::stderr().write_all(text.as_bytes()).ok();
    } else if !IS_OPTIMISED {
        tracing::info!("{NOT_OPTIMISED}");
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
    client_beside(&std::env::current_exe().unwrap_or_default())
}

/// The command that builds and runs the client with the profile of a server, so that it uses the same libraries.
fn client_beside(server: &Path) -> String {
    let folder = server.parent().and_then(Path::file_name).and_then(|name| name.to_str());
    let profile = match folder {
        None | Some("debug") => String::new(),
        Some("release") => " --release".to_owned(),
        Some(name) => format!(" --profile {name}"),
    };
    format!("cargo run -q{profile} --bin holdfastctl --")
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
    fn client_is_built_with_the_profile_of_the_server() {
        for (server, command) in [
            ("target/debug/holdfast", "cargo run -q --bin holdfastctl --"),
            ("target/release/holdfast", "cargo run -q --release --bin holdfastctl --"),
            ("target/try/holdfast", "cargo run -q --profile try --bin holdfastctl --"),
        ] {
            assert_eq!(client_beside(Path::new(server)), command);
        }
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
