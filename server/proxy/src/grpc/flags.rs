//! The flags of `holdfast grpc-proxy start`.
//!
//! Source: etcd 3.7.4 server/etcdmain/grpc_proxy.go.

use std::time::Duration;

use holdfast_ctl::cli::spec::{Flag, FlagSpec};

pub const ADVERTISE_CLIENT_URL: Flag<String> = Flag::text(
    "advertise-client-url",
    "127.0.0.1:23790",
    "address at which clients reach this proxy, for member lists and /proxy/health",
);
pub const AUTO_TLS: Flag<bool> =
    Flag::bool("auto-tls", "serve TLS with a generated self-signed certificate, unless --cert-file is set");
pub const CACERT: Flag<String> = Flag::text("cacert", "", "CA certificates with which to verify the cluster");
pub const CERT: Flag<String> =
    Flag::text("cert", "", "TLS client certificate to present to the cluster; its common name must be empty");
pub const CERT_FILE: Flag<String> =
    Flag::text("cert-file", "", "TLS server certificate to present to clients");
pub const CLIENT_CRL_FILE: Flag<String> =
    Flag::text("client-crl-file", "", "certificate revocation list (CRL) for client certificates");
pub const DATA_DIR: Flag<String> =
    Flag::text("data-dir", "default.proxy", "directory in which --auto-tls stores its certificate");
pub const DEBUG: Flag<bool> = Flag::bool("debug", "log at debug level");
pub const DIAL_KEEPALIVE_TIME: Flag<Duration> = Flag::duration(
    "dial-keepalive-time",
    "0s",
    "time without data from the cluster before a ping; at least 10s (0 disables pings)",
);
pub const DIAL_KEEPALIVE_TIMEOUT: Flag<Duration> = Flag::duration(
    "dial-keepalive-timeout",
    "20s",
    "time to wait for the cluster's response to a ping before disconnecting (0 means 20s)",
);
pub const DISCOVERY_SRV: Flag<String> = Flag::text(
    "discovery-srv",
    "",
    "DNS domain whose SRV records list the endpoints; preferred to --endpoints",
);
pub const DISCOVERY_SRV_NAME: Flag<String> =
    Flag::text("discovery-srv-name", "", "suffix of the service name in SRV queries");
pub const ENABLE_PPROF: Flag<bool> =
    Flag::bool("enable-pprof", "has no effect: it serves Go profiles, and this proxy is not written in Go");
pub const ENDPOINTS: Flag<Vec<String>> =
    Flag::texts("endpoints", "127.0.0.1:2379", "client endpoints of the cluster, separated by commas");
pub const ENDPOINTS_AUTO_SYNC_INTERVAL: Flag<Duration> = Flag::duration(
    "endpoints-auto-sync-interval",
    "0s",
    "time between updates of the endpoints from the member list (0 disables them)",
);
pub const EXPERIMENTAL_ENABLE_GRPC_LOGGING: Flag<bool> =
    Flag::bool("experimental-enable-grpc-logging", "log each unary call, with its keys and sizes");
pub const EXPERIMENTAL_LEASING_PREFIX: Flag<String> = Flag::text(
    "experimental-leasing-prefix",
    "",
    "cache linearizable reads, and store the ownership of cached keys under this prefix",
);
pub const EXPERIMENTAL_SERIALIZABLE_ORDERING: Flag<bool> = Flag::bool(
    "experimental-serializable-ordering",
    "never let a serializable read return an older revision than an earlier one",
);
pub const GRPC_KEEPALIVE_INTERVAL: Flag<Duration> = Flag::duration(
    "grpc-keepalive-interval",
    "2h0m0s",
    "time without data from a client before a ping; at least 1s (0 means 2h)",
);
pub const GRPC_KEEPALIVE_MIN_TIME: Flag<Duration> =
    Flag::duration("grpc-keepalive-min-time", "5s", "has no effect: clients may ping as often as they want");
pub const GRPC_KEEPALIVE_TIMEOUT: Flag<Duration> = Flag::duration(
    "grpc-keepalive-timeout",
    "20s",
    "time to wait for a client's response to a ping (0 means 20s)",
);
pub const INSECURE_DISCOVERY: Flag<bool> =
    Flag::bool("insecure-discovery", "also use SRV records of endpoints without TLS");
pub const INSECURE_SKIP_TLS_VERIFY: Flag<bool> = Flag::bool(
    "insecure-skip-tls-verify",
    "accept any certificate from the cluster; insecure, and meant for tests",
);
pub const KEY: Flag<String> = Flag::text("key", "", "private key of --cert");
pub const KEY_FILE: Flag<String> = Flag::text("key-file", "", "private key of --cert-file");
pub const LISTEN_ADDR: Flag<String> =
    Flag::text("listen-addr", "127.0.0.1:23790", "host:port on which to accept clients");
pub const LISTEN_CIPHER_SUITES: Flag<Vec<String>> = Flag::texts(
    "listen-cipher-suites",
    "",
    "TLS 1.2 cipher suites to allow for clients (empty allows all supported suites)",
);
pub const MAX_CONCURRENT_STREAMS: Flag<u64> = Flag::uint(
    "max-concurrent-streams",
    "4294967295",
    "maximum number of concurrent calls on one client connection",
);
pub const MAX_RECV_BYTES: Flag<i64> =
    Flag::int("max-recv-bytes", "2147483647", "maximum size of a response from the cluster, in bytes");
pub const MAX_SEND_BYTES: Flag<i64> =
    Flag::int("max-send-bytes", "1572864", "maximum size of a request to the cluster, in bytes");
pub const METRICS_ADDR: Flag<String> =
    Flag::text("metrics-addr", "", "additional URL on which to serve only metrics and health checks");
pub const NAMESPACE: Flag<String> = Flag::text(
    "namespace",
    "",
    "prefix that the proxy adds to the keys of requests and removes from responses",
);
pub const PERMIT_WITHOUT_STREAM: Flag<bool> = Flag::bool(
    "permit-without-stream",
    "has no effect: the cluster is pinged only while a call is in progress",
);
pub const RESOLVER_PREFIX: Flag<String> = Flag::text(
    "resolver-prefix",
    "",
    "key prefix under which proxies register; member lists then contain the proxies",
);
pub const RESOLVER_TTL: Flag<i64> =
    Flag::int("resolver-ttl", "0", "TTL of this proxy's registration under --resolver-prefix, in seconds");
pub const SELF_SIGNED_CERT_VALIDITY: Flag<u64> = Flag::uint(
    "self-signed-cert-validity",
    "1",
    "validity of the certificate that --auto-tls generates, in years",
);
pub const TLS_MAX_VERSION: Flag<String> = Flag::text(
    "tls-max-version",
    "",
    "newest TLS version to allow for clients: TLS1.2 or TLS1.3 (empty means TLS1.3)",
);
pub const TLS_MIN_VERSION: Flag<String> =
    Flag::text("tls-min-version", "TLS1.2", "oldest TLS version to allow for clients: TLS1.2 or TLS1.3");
pub const TRUSTED_CA_FILE: Flag<String> = Flag::text(
    "trusted-ca-file",
    "",
    "CA certificates with which to verify clients; each must then present a certificate",
);

pub static FLAGS: &[FlagSpec] = &[
    ADVERTISE_CLIENT_URL.spec,
    AUTO_TLS.spec,
    CACERT.spec,
    CERT.spec,
    CERT_FILE.spec,
    CLIENT_CRL_FILE.spec,
    DATA_DIR.spec,
    DEBUG.spec,
    DIAL_KEEPALIVE_TIME.spec,
    DIAL_KEEPALIVE_TIMEOUT.spec,
    DISCOVERY_SRV.spec,
    DISCOVERY_SRV_NAME.spec,
    ENABLE_PPROF.spec,
    ENDPOINTS.spec,
    ENDPOINTS_AUTO_SYNC_INTERVAL.spec,
    EXPERIMENTAL_ENABLE_GRPC_LOGGING.spec,
    EXPERIMENTAL_LEASING_PREFIX.spec,
    EXPERIMENTAL_SERIALIZABLE_ORDERING.spec,
    GRPC_KEEPALIVE_INTERVAL.spec,
    GRPC_KEEPALIVE_MIN_TIME.spec,
    GRPC_KEEPALIVE_TIMEOUT.spec,
    INSECURE_DISCOVERY.spec,
    INSECURE_SKIP_TLS_VERIFY.spec,
    KEY.spec,
    KEY_FILE.spec,
    LISTEN_ADDR.spec,
    LISTEN_CIPHER_SUITES.spec,
    MAX_CONCURRENT_STREAMS.spec,
    MAX_RECV_BYTES.spec,
    MAX_SEND_BYTES.spec,
    METRICS_ADDR.spec,
    NAMESPACE.spec,
    PERMIT_WITHOUT_STREAM.spec,
    RESOLVER_PREFIX.spec,
    RESOLVER_TTL.spec,
    SELF_SIGNED_CERT_VALIDITY.spec,
    TLS_MAX_VERSION.spec,
    TLS_MIN_VERSION.spec,
    TRUSTED_CA_FILE.spec,
];
