//! The flags of a member that shares its process with a program.

use std::path::{Path, PathBuf};

use holdfast_api::text_file;

use super::Error;
use crate::config::{self, Discovery, FlagContext, LogSettings, ServerConfig, StartAction, Url};
use crate::http::ports::Port;

/// Errors: those of the `holdfast` program, and each flag that would affect the whole process.
pub fn parse(flags: &[String]) -> Result<ServerConfig, Error> {
    let read_file = |path: &str| text_file::read(path.as_ref());
    let context =
        FlagContext { environment: &[], read_file: &read_file, default_host: &config::default_host };
    let mut config = match config::parse(flags, &context) {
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
            "an embedded member writes no log, so --log-level, --log-format, --log-outputs and the rotation must \
             keep their defaults; install a subscriber of the crate `tracing` instead",
        ));
    }

    resolve_paths(&mut config)?;
    Ok(config)
}

/// Makes each path absolute that the member uses after `start`. Otherwise it would write a part of its log elsewhere
/// when the program changes its working directory.
fn resolve_paths(config: &mut ServerConfig) -> Result<(), Error> {
    let ServerConfig { storage, cluster, quotas, security, .. } = config;

    let paths = [
        Some(&mut storage.data_dir),
        storage.wal_dir.as_mut(),
        storage.recording.as_mut().map(|recording| &mut recording.directory),
        cluster.members_file.as_mut(),
        quotas.as_mut().map(|file| &mut file.path),
    ];
    for path in paths.into_iter().flatten() {
        *path = resolve(path)?;
    }

    let mut files = Vec::new();
    for tls in [&mut security.client, &mut security.peer] {
        files.extend([
            &mut tls.cert_file,
            &mut tls.key_file,
            &mut tls.client_cert_file,
            &mut tls.client_key_file,
        ]);
        files.extend([&mut tls.trusted_ca_file, &mut tls.crl_file]);
    }
    if let Discovery::Service(service) = &mut cluster.discovery {
        files.extend([&mut service.cert, &mut service.key, &mut service.cacert]);
    }
    for file in files.into_iter().filter(|file| !file.is_empty()) {
        *file = resolve(file.as_ref())?.to_string_lossy().into_owned();
    }
    Ok(())
}

fn resolve(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|error| {
        refuse(&format!("cannot resolve {} in the working directory: {error}", path.display()))
    })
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
