//! The global flags, which may also be set in the environment, and the client that they configure.
//!
//! Source: etcd 3.7.4 etcdctl/ctlv3/command/global.go, pkg/flags/flag.go.

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::{Config, LoginMethod, discovery, tls};

use super::find;
use super::parsed_args::ParsedArgs;
use super::spec::{Flag, FlagSpec};
use crate::exit::{Exit, ExitKind};
use crate::read::Timeouts;
use crate::{log, terminal};

pub const AUTH_JWT_TOKEN: Flag<String> =
    Flag::text("auth-jwt-token", "", "JWT to authenticate with; --user and --password are then ignored");
pub const CACERT: Flag<String> =
    Flag::text("cacert", "", "CA file for verifying server certificates (default: the system's CAs)");
pub const CERT: Flag<String> = Flag::text("cert", "", "TLS client certificate file");
pub const COMMAND_TIMEOUT: Flag<Duration> =
    Flag::duration("command-timeout", "5s", "timeout of short commands such as get and put");
pub const DEBUG: Flag<bool> = Flag::bool("debug", "print the values of the global flags to standard error");
pub const DIAL_TIMEOUT: Flag<Duration> = Flag::duration(
    "dial-timeout",
    "2s",
    "timeout for logging in, and delay of the warning about unreachable endpoints (0: none)",
);
pub const DISCOVERY_SRV: Flag<String> =
    Flag::text("discovery-srv", "", "domain whose DNS SRV records list the endpoints").short('d');
pub const DISCOVERY_SRV_NAME: Flag<String> =
    Flag::text("discovery-srv-name", "", "suffix of the service name in the SRV query");
pub const ENDPOINTS: Flag<Vec<String>> =
    Flag::texts("endpoints", "127.0.0.1:2379", "client addresses of the members, separated by commas");
pub const HEX: Flag<bool> = Flag::bool("hex", "print keys and values in hexadecimal");
pub const INSECURE_DISCOVERY: Flag<bool> =
    Flag::bool_on("insecure-discovery", "accept endpoints without TLS from SRV records");
pub const INSECURE_SKIP_TLS_VERIFY: Flag<bool> =
    Flag::bool("insecure-skip-tls-verify", "use TLS without verifying server certificates (unsafe)");
pub const INSECURE_TRANSPORT: Flag<bool> =
    Flag::bool_on("insecure-transport", "connect without TLS unless an endpoint or a TLS flag requires it");
pub const KEEPALIVE_TIME: Flag<Duration> = Flag::duration(
    "keepalive-time",
    "2s",
    "interval of keepalive pings; raised to 10s if shorter (0: no pings)",
);
pub const KEEPALIVE_TIMEOUT: Flag<Duration> = Flag::duration(
    "keepalive-timeout",
    "6s",
    "time to wait for the response to a ping before disconnecting (0: 20s)",
);
pub const KEY: Flag<String> = Flag::text("key", "", "private key file of the client certificate");
pub const MAX_RECV_BYTES: Flag<i64> =
    Flag::int("max-recv-bytes", "0", "maximum size of a response in bytes (0: no limit)");
pub const MAX_REQUEST_BYTES: Flag<i64> =
    Flag::int("max-request-bytes", "0", "maximum size of a request in bytes (0: 2 MiB)");
pub const PASSWORD: Flag<String> =
    Flag::text("password", "", "password of --user, whose whole value is then the user name");
pub const USER: Flag<String> =
    Flag::text("user", "", "user to log in as, name[:password]; prompts for a missing password");
pub const WRITE_OUT: Flag<String> =
    Flag::text("write-out", "simple", "output format: fields, json, protobuf, simple or table")
        .short('w')
        .values(&["fields", "json", "protobuf", "simple", "table"]);

/// Ordered as `--debug` lists them.
pub const FLAGS: &[FlagSpec] = &[
    AUTH_JWT_TOKEN.spec,
    CACERT.spec,
    CERT.spec,
    COMMAND_TIMEOUT.spec,
    DEBUG.spec,
    DIAL_TIMEOUT.spec,
    DISCOVERY_SRV.spec,
    DISCOVERY_SRV_NAME.spec,
    ENDPOINTS.spec,
    HEX.spec,
    INSECURE_DISCOVERY.spec,
    INSECURE_SKIP_TLS_VERIFY.spec,
    INSECURE_TRANSPORT.spec,
    KEEPALIVE_TIME.spec,
    KEEPALIVE_TIMEOUT.spec,
    KEY.spec,
    MAX_RECV_BYTES.spec,
    MAX_REQUEST_BYTES.spec,
    PASSWORD.spec,
    USER.spec,
    WRITE_OUT.spec,
];

/// Prefix of the environment variables of etcdctl's flags.
pub const PREFIX: &str = "ETCDCTL_";

/// The environment variable of a flag: `ETCDCTL_DIAL_TIMEOUT` for the prefix `ETCDCTL_` and the flag `dial-timeout`.
pub fn variable(prefix: &str, name: &str) -> String {
    format!("{prefix}{}", name.to_uppercase().replace('-', "_"))
}

pub(crate) fn timeouts(parsed: &ParsedArgs) -> Timeouts {
    let call = parsed.get(COMMAND_TIMEOUT);
    let dial = Some(parsed.get(DIAL_TIMEOUT)).filter(|dial| !dial.is_zero()).unwrap_or(call);
    Timeouts { dial, call }
}

/// Reads all global flags. Since only the first error is reported, the checks have etcdctl's order.
///
/// Errors: a flag is also set in the environment; a file cannot be read; there are no SRV records.
pub async fn config(parsed: &ParsedArgs) -> Result<Config, Exit> {
    check_environment(parsed)?;
    if parsed.get(DEBUG) {
        print_flags(parsed);
    }
    tls_flags(parsed)?;
    let identity = identity(parsed)?;
    parsed.printer()?;
    let (endpoints, domain) = endpoints(parsed).await?;
    let tls = tls(parsed, &domain)?;
    if endpoints.is_empty() {
        return Err(Exit::new(ExitKind::BadConnection, "etcdclient: no available endpoints"));
    }
    let bytes = |flag: Flag<i64>| usize::try_from(parsed.get(flag)).unwrap_or(0);
    let dial_timeout = parsed.get(DIAL_TIMEOUT);
    // etcdctl has no timeout for some commands. Without this one, they would wait forever for a server that is not
    // available, which only a dial timeout of 0 asks for.
    let connect_timeout = match dial_timeout {
        Duration::ZERO => Duration::ZERO,
        _ => dial_timeout.max(parsed.get(COMMAND_TIMEOUT)),
    };
    Ok(Config {
        endpoints,
        dial_timeout,
        connect_timeout,
        keepalive_time: parsed.get(KEEPALIVE_TIME),
        keepalive_timeout: parsed.get(KEEPALIVE_TIMEOUT),
        send_bytes_max: bytes(MAX_REQUEST_BYTES),
        receive_bytes_max: bytes(MAX_RECV_BYTES),
        tls,
        identity,
    })
}

/// Refuses a flag that is also set in the environment. Unknown variables are listed in one warning, without their
/// values, which may be passwords.
fn check_environment(parsed: &ParsedArgs) -> Result<(), Exit> {
    if parsed.path.root().variables.is_none() {
        return Ok(());
    }

    let is_watch = parsed.path.specs.get(1).is_some_and(|spec| spec.name() == "watch");
    let mut names: Vec<String> =
        std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned()).collect();
    names.sort();
    let mut unknown = Vec::new();
    for name in names.iter().filter(|name| name.starts_with(PREFIX)) {
        let flag = FLAGS.iter().find(|flag| variable(PREFIX, flag.name) == *name);
        let value = std::env::var(name).unwrap_or_default();
        match flag {
            Some(flag) if parsed.is_on_command_line(*flag) => {
                let text = "conflicting environment variable is shadowed by corresponding command-line flag \
                            (either unset environment variable or disable flag))";
                log::fatal(text, &[("environment-variable", name)]);
                return Err(Exit::silent(1));
            }
            Some(_) if !value.is_empty() => {}
            _ if is_watch && matches!(name.as_str(), "ETCDCTL_WATCH_KEY" | "ETCDCTL_WATCH_RANGE_END") => {}
            // Needed by etcdctl 3.3 and older.
            _ if name == "ETCDCTL_API" => {}
            // An empty variable counts as not set.
            Some(_) => {}
            None => unknown.push(match find::nearest_flag(&parsed.path, &name[PREFIX.len()..]) {
                Some(meant) => format!("{name} (did you mean {}?)", variable(PREFIX, meant)),
                None => name.clone(),
            }),
        }
    }
    if !unknown.is_empty() {
        log::warn("unrecognized environment variable", &[("environment-variable", &unknown.join(", "))]);
    }
    Ok(())
}

fn print_flags(parsed: &ParsedArgs) {
    for flag in FLAGS {
        let mut value = parsed.formatted(flag);
        // Users paste this output into reports.
        let is_secret = [PASSWORD.spec.name, AUTH_JWT_TOKEN.spec.name].contains(&flag.name);
        if is_secret && !value.is_empty() {
            value = "***".to_owned();
        } else if let Some((user, _)) = value.split_once(':').filter(|_| flag.name == USER.spec.name) {
            value = format!("{user}:***");
        }
        crate::output::print_error_line(&format!("{}={value}", variable(PREFIX, flag.name)));
    }
}

/// Reads the certificates and keys. `domain`: the name that the servers' certificates must contain, if it is not their
/// address.
pub fn tls(parsed: &ParsedArgs, domain: &str) -> Result<Option<Arc<tls::ClientTls>>, Exit> {
    let flags = tls::Flags { server_name: domain.to_owned(), ..tls_flags(parsed)? };
    Ok(tls::ClientTls::new(&flags).map_err(Exit::arguments)?.map(Arc::new))
}

fn tls_flags(parsed: &ParsedArgs) -> Result<tls::Flags, Exit> {
    let file = |flag: Flag<String>| {
        let value = parsed.get(flag);
        if value.is_empty() && parsed.is_on_command_line(flag) {
            return Err(Exit::arguments(format!("empty string is passed to --{} option", flag.spec.name)));
        }
        Ok(value)
    };
    Ok(tls::Flags {
        cert: file(CERT)?,
        key: file(KEY)?,
        cacert: file(CACERT)?,
        server_name: String::new(),
        insecure_transport: parsed.get(INSECURE_TRANSPORT),
        insecure_skip_verify: parsed.get(INSECURE_SKIP_TLS_VERIFY),
    })
}

fn identity(parsed: &ParsedArgs) -> Result<LoginMethod, Exit> {
    let token = parsed.get(AUTH_JWT_TOKEN);
    if !token.is_empty() {
        return Ok(LoginMethod::Token(token));
    }
    named(parsed.get(USER), parsed.get(PASSWORD), "Password: ")
}

/// The credentials of a user. The password is given by its flag or as a part of `user`; otherwise the user is prompted
/// for it.
pub fn named(user: String, password: String, prompt: &str) -> Result<LoginMethod, Exit> {
    if user.is_empty() {
        return Ok(LoginMethod::Anonymous);
    }
    if !password.is_empty() {
        return Ok(LoginMethod::Password { user, password });
    }
    Ok(match user.split_once(':') {
        Some((user, password)) => {
            LoginMethod::Password { user: user.to_owned(), password: password.to_owned() }
        }
        None => {
            LoginMethod::Password { user, password: terminal::prompt_hidden(prompt).map_err(Exit::error)? }
        }
    })
}

/// The endpoints, and the domain that their certificates must contain, if they come from SRV records.
async fn endpoints(parsed: &ParsedArgs) -> Result<(Vec<String>, String), Exit> {
    let domain = parsed.get(DISCOVERY_SRV);
    let listed = || parsed.get(ENDPOINTS).iter().map(|endpoint| endpoint.trim().to_owned()).collect();
    if domain.is_empty() {
        return Ok((listed(), String::new()));
    }
    let found = discovery::endpoints(&domain, &parsed.get(DISCOVERY_SRV_NAME)).await.map_err(Exit::error)?;
    if parsed.get(INSECURE_DISCOVERY) {
        return Ok((if found.is_empty() { listed() } else { found }, String::new()));
    }
    let mut secure = Vec::new();
    for endpoint in found {
        if endpoint.starts_with("http://") {
            crate::output::print_error_line(&format!("ignoring discovered insecure endpoint {endpoint:?}"));
        } else {
            secure.push(endpoint);
        }
    }
    Ok((if secure.is_empty() { listed() } else { secure }, domain))
}
