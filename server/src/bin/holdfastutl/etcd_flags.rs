//! Finds the flags of a member that etcd would refuse. A test compares the lists with each release.

use holdfast_api::go::number;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_net::from_etcd::EARLIEST;

const ONLY_IN_HOLDFAST: &str = "auto-free-space client-memory-bytes from-etcd keep-revisions local-journal \
    members-file memory-limit-bytes quotas-file record-client-addresses recording-bytes recording-dir";

const SINCE_3_6: &str = "bootstrap-defrag-threshold-megabytes compact-hash-check-time compaction-batch-limit \
    compaction-sleep-interval corrupt-check-time discovery-cacert discovery-cert discovery-dial-timeout \
    discovery-endpoints discovery-insecure-skip-tls-verify discovery-insecure-transport discovery-keepalive-time \
    discovery-keepalive-timeout discovery-key discovery-password discovery-request-timeout discovery-token \
    discovery-user distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
    distributed-tracing-service-name downgrade-check-time enable-distributed-tracing feature-gates log-format \
    max-learners memory-mlock peer-skip-client-san-verification snapshot-catchup-entries warning-apply-duration \
    warning-unary-request-duration watch-progress-notify-interval";

const QUOTA: &str = "quota-backend-bytes";
const QUOTA_VARIABLE: &str = "ETCD_QUOTA_BACKEND_BYTES";
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

pub struct MemberFlags(Vec<MemberFlag>);

struct MemberFlag {
    name: String,
    value: String,
}

impl MemberFlags {
    pub fn parse(words: &[String]) -> MemberFlags {
        let flag = |(at, word): (usize, &String)| {
            let text = word.strip_prefix('-')?.trim_start_matches('-');
            let next = words.get(at + 1).map_or("", String::as_str);
            let (name, value) = text.split_once('=').unwrap_or((text, next));
            Some(MemberFlag { name: name.to_owned(), value: value.to_owned() })
        };
        MemberFlags(words.iter().enumerate().filter_map(flag).collect())
    }

    pub fn problems(&self, version: ClusterVersion) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |flag| flag.problem(version))
    }

    /// `None`: the quota is turned off.
    pub fn quota_bytes(&self) -> Option<u64> {
        let flag = self.0.iter().rfind(|flag| flag.name == QUOTA);
        let value = flag.map(|flag| flag.value.clone()).or_else(|| std::env::var(QUOTA_VARIABLE).ok());

        match value.and_then(|value| number::parse_int(&value, 0).ok()) {
            None | Some(0) => Some(DEFAULT_QUOTA_BYTES),
            Some(bytes) => u64::try_from(bytes).ok(),
        }
    }
}

impl MemberFlag {
    fn problem(&self, version: ClusterVersion) -> Option<String> {
        let MemberFlag { name, value } = self;
        let is_in = |names: &str| names.split(' ').any(|listed| listed == name);
        let was_removed = name.starts_with("experimental-") && version == ClusterVersion::OURS;

        if is_in(ONLY_IN_HOLDFAST) || (version == EARLIEST && is_in(SINCE_3_6)) || was_removed {
            Some(format!("etcd {version} has no flag --{name}"))
        } else if name.ends_with("-bytes") && number::parse_int(value, 0).is_err() {
            Some(format!("etcd needs --{name} as a number without a unit"))
        } else if name == "config-file" {
            Some(format!(
                "{value} is not checked; etcd ignores unknown settings there, and refuses sizes with a unit"
            ))
        } else {
            None
        }
    }
}
