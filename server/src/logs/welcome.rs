//! Tells a person who has started a member in a terminal how to make the first request.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use crate::config::Url;

/// The URL that clients connect to if they are given none.
const DEFAULT_URL: &str = "http://localhost:2379";

/// Writes the note to standard error if that is a terminal. Programs that collect the log never receive it.
pub fn show(client_urls: &[Url], data_dir: &Path) {
    if let Some(url) = client_urls.first().filter(|_| io::stderr().is_terminal()) {
        let text = text(&url.to_string(), &data_dir.display().to_string(), &client());
        // A terminal that was closed must not stop the member.
        io::stderr().write_all(text.as_bytes()).ok();
    }
}

/// The command that starts the client. After `cargo run`, the client has not been built or installed.
fn client() -> String {
    if !std::env::var("CARGO_PKG_NAME").is_ok_and(|name| name == env!("CARGO_PKG_NAME")) {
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
