//! The table of all flags of etcd 3.7.4.
//! Shape of a row: name, kind, default, status, then the key in the config file if it differs from the name (`at ""`:
//! the file has no such key), then the help text.

use super::table::FlagSupport::{Deprecated, NoEffect, OnlyDefault, Supported};
use super::table::FlagSyntax::{
    Bool, Bytes, Duration, Gates, Int, List, OneOf, Origins, Set, SomeOf, Text, Uint, Uint32, UnsignedBytes,
    Urls,
};
use super::table::{FlagGroup, ServerFlag};

macro_rules! file_key {
    ($name:literal) => {
        $name
    };
    ($name:literal, $key:literal) => {
        $key
    };
}

macro_rules! flags {
    ($($group:ident: {
        $($name:literal $kind:expr, $default:literal, $status:expr $(, at $key:literal)?; $help:literal)*
    })*) => {
        &[$($(ServerFlag {
            name: $name,
            kind: $kind,
            default: $default,
            group: FlagGroup::$group,
            status: $status,
            file_key: file_key!($name $(, $key)?),
            help: $help,
        },)*)*]
    };
}

const CHECKPOINTS_BY_BYTES: &str = "the length of the log in bytes determines when a checkpoint is written";
const NO_BBOLT: &str = "this server does not use bbolt";
const FULL_FIRST_TIMEOUT: &str =
    "a member always waits for a full election timeout, unless it is the only voter";
const GATEWAY_IN_PROCESS: &str = "the JSON gateway calls the gRPC services directly, without a connection";
const COMPACTION_STEPS: &str = "compaction runs in short steps between requests";

/// Settings that exist only in the config file. The rows have the same shape as those of `FLAGS`. No flag has one of
/// these names.
pub const FILE_ONLY: &[ServerFlag] = flags! {
    Security: {
        "client-cert-allowed-cn" List, "", Supported, at "client-transport-security/allowed-cn";
            "Common names (CN) that are allowed in client certificates. Empty allows all."
        "client-skip-client-san-verification" Bool, "false", Supported,
            at "client-transport-security/skip-client-san-verification";
            "On metrics ports, accept a client certificate that does not contain the client's address."
    }
    Clustering: {
        "discovery-max-request-bytes" Bytes, "0", Supported, at "discovery-config/client/max-request-bytes";
            "Maximum size of a request to the discovery service, in bytes. 0 means 2 MiB."
        "discovery-max-recv-bytes" Bytes, "0", Supported, at "discovery-config/client/max-recv-bytes";
            "Maximum size of a response from the discovery service, in bytes. 0 means no limit."
        "discovery-server-name" Text, "", Supported, at "discovery-config/client/secure/server-name";
            "Host name to verify in the certificate of the discovery service, instead of the endpoint's host."
        "discovery-auth-token" Text, "", Supported, at "discovery-config/client/auth/token";
            "Authentication token for the discovery service, used instead of a user name and password."
    }
};

pub const FLAGS: &[ServerFlag] = flags! {
    Member: {
        "name" Text, "default", Supported;
            "Name of this member, as it appears in --initial-cluster and in the member list."
        "data-dir" Text, "", Supported;
            "Directory in which this member stores its data."
        "wal-dir" Text, "", Supported;
            "Separate directory for the write-ahead log. If empty, the log is in the data directory."
        "snapshot-count" Uint, "10000", NoEffect(CHECKPOINTS_BY_BYTES);
            "Number of applied entries between two Raft snapshots of etcd."
        "snapshot-catchup-entries" Uint, "5000", NoEffect("the log for slow followers has a limit in bytes");
            "Number of entries that etcd keeps after a snapshot for followers that lag."
        "heartbeat-interval" Uint, "100", Supported;
            "Time between two heartbeats of the leader, in milliseconds."
        "election-timeout" Uint, "1000", Supported;
            "Minimum time that a follower waits for a heartbeat before it starts an election, in milliseconds. It \
             must be at least 5 heartbeat intervals, and at most 50000."
        "initial-election-tick-advance" Bool, "true", NoEffect(FULL_FIRST_TIMEOUT);
            "Shorten the first election timeout after a start."
        "listen-peer-urls" Urls, "http://localhost:2380", Supported;
            "URLs on which to accept connections from other members, separated by commas."
        "listen-client-urls" Urls, "http://localhost:2379", Supported;
            "URLs on which to accept connections from clients, separated by commas. They serve gRPC and, unless \
             --listen-client-http-urls is set, HTTP."
        "listen-client-http-urls" Urls, "", Supported;
            "URLs on which to serve HTTP requests of clients (JSON API, health, metrics). If set, \
             --listen-client-urls serves only gRPC."
        "max-snapshots" Uint, "5", Deprecated("--max-snapshots is deprecated in 3.6 and will be decommissioned in \
            3.8.");
            "Number of snapshot files that etcd keeps."
        "max-wals" Uint, "5", NoEffect("log segments are removed after a verified checkpoint");
            "Number of write-ahead log files that etcd keeps."
        "memory-mlock" Bool, "false", Supported;
            "Lock the server's memory into RAM, so that it is never swapped out. The start fails if the system does \
             not allow this."
        "quota-backend-bytes" Bytes, "0", Supported;
            "Storage quota in bytes, or with a unit such as 8GiB. When the database exceeds it, the member raises \
             the NOSPACE alarm and the cluster refuses puts. 0 means 2 GiB, and a negative value means no quota."
        "memory-limit-bytes" Bytes, "0", Supported;
            "Memory that the server may use, in bytes or with a unit. The quota is at most two thirds of it, and \
             clients share the rest. 0 means the limit of the control group or the memory of the machine, and a \
             negative value means no limit. etcd does not have this flag."
        "quotas-file" Text, "", Supported;
            "File with a prefix and its quota on each line, such as `/jobs/ 100MiB` or `/registry/*/ 25%`. It is read \
             again when it changes. etcd does not have this flag."
        "auto-free-space" Bool, "false", Supported;
            "Compact all history that is older than a minute when the data nears the quota or the memory limit, and \
             disarm NOSPACE when there is room again. etcd does not have this flag."
        "client-memory-bytes" UnsignedBytes, "0", Supported;
            "Memory for requests, responses and watch events, in bytes or with a unit. Beyond it, large ones wait. 0 \
             means 1 GiB. The memory limit may leave them less. etcd does not have this flag."
        "backend-bbolt-freelist-type" Text, "map", NoEffect(NO_BBOLT);
            "Type of the freelist in etcd's bbolt database: map or array."
        "backend-batch-interval" Duration, "0s", NoEffect(NO_BBOLT);
            "Maximum time between two commits of etcd's bbolt database."
        "backend-batch-limit" Int, "0", NoEffect(NO_BBOLT);
            "Maximum number of operations in one commit of etcd's bbolt database."
        "max-txn-ops" Uint, "128", Supported;
            "Maximum number of comparisons in a transaction, and of operations in each of its branches."
        "max-request-bytes" UnsignedBytes, "1572864", Supported;
            "Maximum size of a write request in bytes, or with a unit such as 10MiB."
        "max-concurrent-streams" Uint32, "4294967295", Supported;
            "Maximum number of concurrent gRPC calls and streams on one client connection. 0 means no limit."
        "grpc-keepalive-min-time" Duration, "5s", NoEffect("clients may ping as often as they want");
            "Minimum time that etcd allows between two keepalive pings of a client."
        "grpc-keepalive-interval" Duration, "2h", Supported;
            "Time without data from a client after which the server sends a keepalive ping, at least 1s. If this \
             flag or --grpc-keepalive-timeout is 0, both use their defaults."
        "grpc-keepalive-timeout" Duration, "20s", Supported;
            "Time to wait for the response to a keepalive ping before the client's connection is closed."
        "socket-reuse-port" Bool, "false", Supported, at "socket-options/reuse-port";
            "Set SO_REUSEPORT on listening sockets, so that several processes can listen on the same port."
        "socket-reuse-address" Bool, "false", NoEffect("listeners always set \
            SO_REUSEADDR"), at "socket-options/reuse-address";
            "Set SO_REUSEADDR on listening sockets."
        "enable-grpc-gateway" Bool, "true", Supported;
            "Serve the v3 API as JSON over HTTP, under /v3/."
        "raft-read-timeout" Duration, "5s", Supported, at "";
            "Time without data from another member after which the connection to it is closed. Values under 5s are \
             raised to 5s."
        "raft-write-timeout" Duration, "5s", Supported, at "";
            "Time that a write to another member may be blocked before the connection is closed. Values under 5s are \
             raised to 5s."
        "feature-gates" Gates, "", Supported;
            "Feature gates to turn on or off, as Name=true or Name=false, separated by commas."
    }
    Clustering: {
        "initial-advertise-peer-urls" Urls, "http://localhost:2380", Supported;
            "URLs at which other members reach this one. After the first start, change them with `holdfastctl member \
             update`."
        "initial-cluster" Text, "default=http://localhost:2380", Supported;
            "All members of the cluster, as name=peer-url, separated by commas. Used only at the first start."
        "initial-cluster-state" OneOf(&["new", "existing"]), "new", Supported;
            "Whether this member bootstraps a cluster (new) or joins one after `holdfastctl member add` (existing). \
             Used only at the first start."
        "initial-cluster-token" Text, "etcd-cluster", Supported;
            "Token from which the IDs of a new cluster and its members are derived. Give each cluster its own, so \
             that clusters with the same URLs cannot be mixed up."
        "advertise-client-urls" Urls, "http://localhost:2379", Supported;
            "URLs at which clients reach this member, as published in the member list. Required if \
             --listen-client-urls is set."
        "discovery-endpoints" Set, "", Supported, at "discovery-config/client/endpoints";
            "Endpoints of the discovery service, an etcd v3 cluster through which the members of a new cluster find \
             each other. Requires --discovery-token."
        "discovery-token" Text, "", Supported, at "discovery-config/token";
            "Token under which the members of the new cluster register with the discovery service."
        "discovery-dial-timeout" Duration, "2s", Supported, at "discovery-config/client/dial-timeout";
            "Timeout for the first connection to the discovery service, including the login."
        "discovery-request-timeout" Duration, "5s", Supported, at "discovery-config/client/request-timeout";
            "Timeout for each request to the discovery service. A request that times out is retried."
        "discovery-keepalive-time" Duration, "2s", Supported, at "discovery-config/client/keepalive-time";
            "Time without data from the discovery service after which a keepalive ping is sent. Values under 10s are \
             raised to 10s, and 0 disables pings."
        "discovery-keepalive-timeout" Duration, "6s", Supported, at "discovery-config/client/keepalive-timeout";
            "Time to wait for the response to a keepalive ping before the connection to the discovery service is \
             closed. 0 means 20s."
        "discovery-insecure-transport" Bool, "true", Supported, at "discovery-config/client/secure/insecure-transport";
            "Connect to the discovery service without TLS, unless its endpoint or another discovery flag requires \
             TLS."
        "discovery-insecure-skip-tls-verify" Bool, "false", Supported,
            at "discovery-config/client/secure/insecure-skip-tls-verify";
            "Accept any certificate from the discovery service. This is insecure, and meant for tests."
        "discovery-cert" Text, "", Supported, at "discovery-config/client/secure/cert";
            "TLS client certificate to present to the discovery service."
        "discovery-key" Text, "", Supported, at "discovery-config/client/secure/key";
            "Private key of --discovery-cert."
        "discovery-cacert" Text, "", Supported, at "discovery-config/client/secure/cacert";
            "CA certificates with which to verify the discovery service."
        "discovery-user" Text, "", Supported, at "discovery-config/client/auth/username";
            "User name for the discovery service, or name:password."
        "discovery-password" Text, "", Supported, at "discovery-config/client/auth/password";
            "Password of --discovery-user."
        "discovery-fallback" OneOf(&["exit", "proxy"]), "exit", OnlyDefault, at "";
            "What the member does if discovery fails."
        "discovery-srv" Text, "", Supported;
            "DNS domain whose SRV records list the members of a new cluster."
        "discovery-srv-name" Text, "", Supported;
            "Suffix of the service name in SRV queries, which separates several clusters in one domain."
        "strict-reconfig-check" Bool, "true", Supported;
            "Refuse to add or remove a member if the cluster could lose its quorum as a result."
        "pre-vote" Bool, "true", Supported;
            "Use Raft's pre-vote phase, so that a member that cannot win an election does not raise the term and \
             depose the leader."
        "auto-compaction-retention" Text, "0", Supported;
            "How much history automatic compaction keeps. In periodic mode, a duration such as 5m, or a number of \
             hours. In revision mode, a number of revisions. 0 disables automatic compaction."
        "auto-compaction-mode" Text, "periodic", Supported;
            "Whether automatic compaction keeps history by age (periodic) or by number of revisions (revision)."
        "v2-deprecation" SomeOf(&["write-only", "write-only-skip-check", "write-only-drop-data", "gone"]), "write-only",
            Deprecated("--v2-deprecation is deprecated and scheduled for removal in v3.8. \
                The default value is enforced, ignoring user input.");
            "Stage of the removal of etcd's v2 store."
    }
    Security: {
        "cert-file" Text, "", Supported, at "client-transport-security/cert-file";
            "TLS server certificate for client and metrics URLs."
        "key-file" Text, "", Supported, at "client-transport-security/key-file";
            "Private key of --cert-file."
        "client-cert-file" Text, "", NoEffect(GATEWAY_IN_PROCESS), at "client-transport-security/client-cert-file";
            "TLS client certificate with which etcd's JSON gateway connects to its own gRPC port."
        "client-key-file" Text, "", NoEffect(GATEWAY_IN_PROCESS), at "client-transport-security/client-key-file";
            "Private key of --client-cert-file."
        "client-cert-auth" Bool, "false", Supported, at "client-transport-security/client-cert-auth";
            "Require a valid TLS certificate from each client. If authentication is enabled, its common name (CN) is \
             the user of gRPC requests without a token."
        "client-crl-file" Text, "", Supported, at "";
            "Certificate revocation list (CRL) for client certificates."
        "client-cert-allowed-hostname" List, "", Supported, at "client-transport-security/allowed-hostname";
            "Host names or IP addresses, separated by commas. A client certificate must be valid for one of them. \
             Empty allows all."
        "trusted-ca-file" Text, "", Supported, at "client-transport-security/trusted-ca-file";
            "CA certificates with which to verify clients. If set, each client must present a certificate."
        "auto-tls" Bool, "false", Supported, at "client-transport-security/auto-tls";
            "Generate a self-signed certificate for client URLs, unless --cert-file is set."
        "peer-cert-file" Text, "", Supported, at "peer-transport-security/cert-file";
            "TLS certificate for connections between members."
        "peer-key-file" Text, "", Supported, at "peer-transport-security/key-file";
            "Private key of --peer-cert-file."
        "peer-client-cert-file" Text, "", Supported, at "peer-transport-security/client-cert-file";
            "TLS certificate for outgoing connections to other members. If empty, --peer-cert-file is used."
        "peer-client-key-file" Text, "", Supported, at "peer-transport-security/client-key-file";
            "Private key of --peer-client-cert-file."
        "peer-client-cert-auth" Bool, "false", Supported, at "peer-transport-security/client-cert-auth";
            "Require a valid TLS certificate from each member that connects."
        "peer-trusted-ca-file" Text, "", Supported, at "peer-transport-security/trusted-ca-file";
            "CA certificates with which to verify other members. If set, each member that connects must present a \
             certificate."
        "peer-cert-allowed-cn" List, "", Supported, at "peer-transport-security/allowed-cn";
            "Common names (CN) that are allowed in the certificates of other members, separated by commas. Empty \
             allows all."
        "peer-cert-allowed-hostname" List, "", Supported, at "peer-transport-security/allowed-hostname";
            "Host names or IP addresses, separated by commas. The certificate of another member must be valid for \
             one of them. Empty allows all."
        "peer-auto-tls" Bool, "false", Supported, at "peer-transport-security/auto-tls";
            "Generate a self-signed certificate for peer URLs, unless --peer-cert-file is set. Traffic is then \
             encrypted, but members are not authenticated."
        "peer-crl-file" Text, "", Supported, at "";
            "Certificate revocation list (CRL) for the certificates of other members."
        "peer-skip-client-san-verification" Bool, "false", Supported,
            at "peer-transport-security/skip-client-san-verification";
            "Accept a member whose certificate does not contain the address from which it connects."
        "self-signed-cert-validity" Uint, "1", Supported;
            "Validity of the certificates that --auto-tls and --peer-auto-tls generate, in years."
        "cipher-suites" List, "", Supported;
            "Cipher suites to allow for TLS 1.2, separated by commas. Empty allows all supported suites."
        "tls-min-version" Text, "TLS1.2", Supported;
            "Oldest TLS version to allow: TLS1.2 or TLS1.3."
        "tls-max-version" Text, "", Supported;
            "Newest TLS version to allow: TLS1.2 or TLS1.3. Empty means TLS1.3."
        "cors" Origins, "*", Supported;
            "Origins from which browsers may send cross-origin requests (CORS), separated by commas. * allows all."
        "host-whitelist" Set, "*", Supported;
            "Host names that are allowed in the Host header of HTTP requests without TLS, separated by commas. This \
             prevents DNS rebinding. * allows all."
    }
    Auth: {
        "auth-token" Text, "simple", Supported;
            "Type of authentication tokens: simple, or jwt with options, as in \
             jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m."
        "bcrypt-cost" Uint, "10", Supported;
            "Cost factor of bcrypt for new passwords, from 4 to 31. Each step doubles the time of a login."
        "auth-token-ttl" Uint, "300", Supported;
            "Time after its last use at which a simple token expires, in seconds."
    }
    Monitoring: {
        "enable-pprof" Bool, "false", NoEffect("it serves profiles of the Go runtime, which this server does not have");
            "Serve Go profiles at /debug/pprof."
        "metrics" Text, "basic", Supported;
            "Detail of the Prometheus metrics: basic, or extensive, which adds latency histograms of gRPC calls."
        "listen-metrics-urls" Urls, "", Supported;
            "Additional URLs on which to serve only metrics and health checks, separated by commas."
    }
    Logging: {
        "logger" Text, "zap", OnlyDefault;
            "Logging library of etcd, whose format the log follows."
        "log-outputs" Set, "default", Supported;
            "Where to write the log: stderr, stdout or paths of files, separated by commas; or systemd/journal \
             alone. default means stderr."
        "log-level" Text, "info", Supported;
            "Lowest severity to log: debug, info, warn, error, panic or fatal."
        "log-format" Text, "json", Supported;
            "Format of the log: json, or console for tab-separated text."
        "enable-log-rotation" Bool, "false", Supported;
            "Rotate the log file. --log-outputs must name exactly one file."
        "log-rotation-config-json" Text, "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \
            \"compress\": false}", Supported;
            "Settings of log rotation, as JSON: maxsize of a file in MiB, maxage of old files in days, maxbackups \
             (their number), localtime in their names, and compress with gzip. 0 for maxage or maxbackups means no \
             limit."
        "warning-unary-request-duration" Duration, "300ms", Supported;
            "Log a warning for each unary request that takes longer than this, and record it in the journal."
    }
    Tracing: {
        "enable-distributed-tracing" Bool, "false", Supported;
            "Export traces to an OpenTelemetry collector."
        "distributed-tracing-address" Text, "localhost:4317", Supported;
            "HOST:PORT of the OpenTelemetry collector, for OTLP over gRPC without TLS."
        "distributed-tracing-service-name" Text, "etcd", Supported;
            "Service name in exported traces."
        "distributed-tracing-instance-id" Text, "", Supported;
            "ID of this member in exported traces."
        "distributed-tracing-sampling-rate" Int, "0", Supported;
            "Number of calls to trace per million, among those whose client has no trace of its own."
    }
    Features: {
        "corrupt-check-time" Duration, "0s", Supported;
            "Time between two corruption checks, in which the leader compares hashes of all members' data. 0 \
             disables them."
        "compact-hash-check-time" Duration, "1m", Supported;
            "Time between two comparisons of the hashes that members compute during compaction. Requires the feature \
             gate CompactHashCheck."
        "compaction-batch-limit" Int, "0", NoEffect(COMPACTION_STEPS);
            "Maximum number of revisions that etcd deletes in one batch of a compaction."
        "compaction-sleep-interval" Duration, "0s", NoEffect(COMPACTION_STEPS);
            "Time that etcd waits between two batches of a compaction."
        "watch-progress-notify-interval" Duration, "0s", Supported;
            "Time between two progress notifications to an idle watcher that has requested them, at least 100ms. 0 \
             means 10m."
        "warning-apply-duration" Duration, "100ms", Supported;
            "Log a warning if the member takes longer than this to process one batch of requests and log entries."
        "bootstrap-defrag-threshold-megabytes" Uint, "0", NoEffect("a start loads the data without free space");
            "Free space in the database, in megabytes, above which etcd defragments it at a start."
        "max-learners" Int, "1", Supported;
            "Maximum number of learners (non-voting members) in the cluster."
        "downgrade-check-time" Duration, "5s", Supported;
            "Time between two checks whether a downgrade has finished. 0 disables them."
        "local-journal" Bool, "true", Supported;
            "Keep a journal of slow requests, administrative actions, elections and expired leases, which \
             `holdfastctl` can query. etcd does not have this flag."
        "record-client-addresses" Bool, "true", Supported;
            "Store the addresses of this member's clients with their changes, and in the journal. etcd does not have \
             this flag."
        "from-etcd" Bool, "false", Supported;
            "Work in a cluster of etcd 3.5 to 3.7: convert the data directory if it is one of etcd, and follow the \
             members \
             that still run etcd. etcd does not have this flag."
        "members-file" Text, "", Supported;
            "File with a line NAME=PEER_URL for each host. The cluster creates, adds, removes and replaces members \
             until \
             they match it. etcd does not have this flag."
        "recording-dir" Text, "", Supported;
            "Directory in which to record the member's data and all its inputs, including passwords, so that \
             holdfast-sim can repeat the run exactly. The last three runs are kept, and two that began a restart \
             loop. etcd does not have this flag."
        "recording-bytes" UnsignedBytes, "1073741824", Supported;
            "Size at which the recording of a run ends, in bytes or with a unit. etcd does not have this flag."
    }
    Unsafe: {
        "force-new-cluster" Bool, "false", Supported;
            "Remove all other members from the cluster at the start, and keep this member's data. Use it only if the \
             quorum is lost for good. Copy the data directory first, and stop the other members. The revision skips \
             all that they may have used. The flag acts once, and again only after a start without it."
        "keep-revisions" Bool, "false", Supported;
            "With --force-new-cluster, continue with the next revision. Use it only to move a stopped cluster whose \
             last write this member has. etcd does not have this flag."
        "unsafe-no-fsync" Bool, "false", Supported;
            "Never flush writes to the disk. A power loss or a crash of the operating system can then lose \
             acknowledged writes."
    }
    Program: {
        "config-file" Text, "", Supported, at "";
            "YAML or JSON file from which to read all settings. All other flags and ETCD_ variables are then \
             ignored."
        "version" Bool, "false", Supported, at "";
            "Print the version and exit."
    }
};
