//! The flags of a member that shares its process with a program.

use super::Error;
use crate::config::{self, LogSettings, ReadContext, ServerConfig, StartAction, Url, text_file};
use crate::http::ports::Port;

/// Errors: those of the `holdfast` program, and each flag that would affect the whole process.
pub fn parse(flags: &[String]) -> Result<ServerConfig, Error> {
    let read_file = |path: &str| text_file::read(path.as_ref());
    let context =
        ReadContext { environment: &[], read_file: &read_file, default_host: &config::default_host };
    let config = match config::parse(flags, &context) {
        Ok(StartAction::Run(config)) => *config,
        Ok(StartAction::Print(_)) => return Err(refuse("--help and --version start no member")),
        Err(exit) => return Err(Error::Flags(exit.problems)),
    };

    if config.machine.is_memory_locked {
        return Err(refuse(
            "an embedded member refuses --memory-mlock, which would affect the whole process",
        ));
    }
    if config.logs != LogSettings::default() {
        return Err(refuse(
            "an embedded member refuses the flags for its log, such as --log-level; install a subscriber of the \
             crate `tracing` instead",
        ));
    }
    Ok(config)
}

fn refuse(problem: &str) -> Error {
    Error::Flags(vec![problem.to_owned()])
}

/// The URLs under which clients reach these ports.
pub fn bound_urls(ports: &[Port]) -> Vec<String> {
    let mut urls = Vec::new();
    for port in ports {
        let (plain, secure) = if tcp_port(port).is_some() { ("http", "https") } else { ("unix", "unixs") };
        if port.is_plain {
            urls.push(format!("{plain}://{}", port.address));
        }
        if port.is_secure {
            urls.push(format!("{secure}://{}", port.address));
        }
    }
    urls
}

/// Replaces the port 0 in advertised client URLs, so that clients can use the list of members.
pub fn advertise_chosen_ports(config: &mut ServerConfig, ports: &[Port]) {
    for url in &mut config.cluster.advertise_client_urls {
        let text = url.to_string();
        let Some(without_port) = text.strip_suffix(":0").filter(|_| !url.scheme.is_socket_file()) else {
            continue;
        };

        let is_secure = text.starts_with("https:");
        let fitting = ports.iter().filter(|port| if is_secure { port.is_secure } else { port.is_plain });
        if let Some(number) = fitting.filter_map(tcp_port).next() {
            *url = Url::parse(&format!("{without_port}:{number}")).expect("only the port has changed");
        }
    }
}

/// `None`: it is a socket file.
fn tcp_port(port: &Port) -> Option<u16> {
    port.address.parse::<std::net::SocketAddr>().ok().map(|address| address.port())
}
