//! Feature gates: their names, stages and defaults.
//! Source: etcd v3.7.4 pkg/featuregate/feature_gate.go, server/features/etcd_features.go.

use holdfast_api::go::number::{NumberError, parse_bool};
use thiserror::Error;

use super::value::GivenFlags;

/// A feature gate.
#[derive(Debug)]
pub struct FeatureGate {
    pub name: &'static str,
    pub stage: &'static str,
    pub default: bool,
    /// What the gate does, or why it has no effect.
    pub help: &'static str,
}

const fn gate(name: &'static str, stage: &'static str, default: bool, help: &'static str) -> FeatureGate {
    FeatureGate { name, stage, default, help }
}

pub const GATES: [FeatureGate; 11] = [
    gate(ALL_ALPHA, "ALPHA", false, "Set all alpha gates that are not listed."),
    gate(
        ALL_BETA,
        "BETA",
        false,
        "Set all beta gates that are not listed. Has no effect: no beta gate has one.",
    ),
    gate(
        "CompactHashCheck",
        "ALPHA",
        false,
        "Compare the hashes that members compute during compaction, to detect corruption.",
    ),
    gate(
        "FastLeaseKeepAlive",
        "BETA",
        true,
        "Has no effect: the leader always confirms a lease renewal as it does a linearizable read.",
    ),
    gate(
        "InitialCorruptCheck",
        "ALPHA",
        false,
        "Compare this member's data with that of the others before serving clients.",
    ),
    gate(
        "LeaseCheckpoint",
        "ALPHA",
        false,
        "Record the remaining TTL of leases every 5 minutes, so that a new leader does not reset it.",
    ),
    gate(
        "LeaseCheckpointPersist",
        "ALPHA",
        false,
        "Requires LeaseCheckpoint. Has no effect: lease checkpoints are always stored on disk.",
    ),
    gate(
        "PriorityRequest",
        "ALPHA",
        false,
        "Accept lease revocations for longer than other writes when the member is overloaded.",
    ),
    gate(
        "SetMemberLocalAddr",
        "ALPHA",
        false,
        "Connect to other members from the first non-loopback IP address in --initial-advertise-peer-urls.",
    ),
    gate(
        "StopGRPCServiceOnDefrag",
        "ALPHA",
        false,
        "Has no effect: a member keeps serving clients while it defragments.",
    ),
    gate(
        "TxnModeWriteWithSharedBuffer",
        "BETA",
        true,
        "Has no effect: it concerns a buffer of etcd's backend that this server does not have.",
    ),
];

/// `AllAlpha` and `AllBeta` set all gates of their stage that are not listed themselves.
const ALL_ALPHA: &str = "AllAlpha";
const ALL_BETA: &str = "AllBeta";

/// Returns the name and stage of every gate, and whether it is enabled.
pub fn all(settings: &GivenFlags) -> Vec<(&'static str, &'static str, bool)> {
    GATES.iter().map(|gate| (gate.name, gate.stage, settings.is_gate_open(gate.name))).collect()
}

/// A mistake in `--feature-gates`, in the words of etcd.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum GateError {
    #[error("missing bool value for {0}")]
    NoValue(String),
    #[error("invalid value of {setting}, err: {error}")]
    InvalidValue { setting: String, error: NumberError },
    #[error("unrecognized feature gate: {0}")]
    Unknown(String),
}

/// Parses `--feature-gates`, and returns the gates that differ from their defaults. If a gate is listed twice, the last
/// value is used.
pub fn parse(text: &str) -> Result<Vec<(&'static str, bool)>, GateError> {
    let mut listed: Vec<(&'static FeatureGate, bool)> = Vec::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, value) = match part.split_once('=') {
            Some((name, value)) => (name.trim(), value.trim()),
            None => return Err(GateError::NoValue(part.trim().to_owned())),
        };
        let invalid = |error| GateError::InvalidValue { setting: format!("{name}={value}"), error };
        let enabled = parse_bool(value).map_err(invalid)?;
        let Some(gate) = GATES.iter().find(|gate| gate.name == name) else {
            return Err(GateError::Unknown(name.to_owned()));
        };
        listed.retain(|(other, _)| other.name != gate.name);
        listed.push((gate, enabled));
    }
    for (all, enabled) in listed.clone().iter().filter(|(gate, _)| [ALL_ALPHA, ALL_BETA].contains(&gate.name))
    {
        let is_listed = |gate: &FeatureGate| listed.iter().any(|(other, _)| other.name == gate.name);
        let others: Vec<_> =
            GATES.iter().filter(|gate| gate.stage == all.stage && !is_listed(gate)).collect();
        listed.extend(others.into_iter().map(|gate| (gate, *enabled)));
    }
    let changed = listed.into_iter().filter(|(gate, enabled)| *enabled != gate.default);
    Ok(changed.map(|(gate, enabled)| (gate.name, enabled)).collect())
}

#[cfg(test)]
mod tests {
    use super::super::value::{ParsedValue, SourceText, ValueSource};
    use super::*;

    #[test]
    fn default_values_are_omitted() {
        assert_eq!(parse(""), Ok(vec![]));
        assert_eq!(parse("AllAlpha=false, FastLeaseKeepAlive = true,"), Ok(vec![]));
        assert_eq!(parse("LeaseCheckpoint=true,LeaseCheckpoint=false"), Ok(vec![]));
        assert_eq!(parse("LeaseCheckpoint=true"), Ok(vec![("LeaseCheckpoint", true)]));
    }

    #[test]
    fn all_alpha_sets_only_gates_that_are_not_listed() {
        let open = |text| {
            let mut gates = parse(text).expect("the gates are valid");
            gates.sort_unstable();
            gates
        };
        assert_eq!(
            open("AllBeta=false"),
            [("FastLeaseKeepAlive", false), ("TxnModeWriteWithSharedBuffer", false)]
        );
        let alpha = open("LeaseCheckpoint=false,AllAlpha=true,PriorityRequest=false");
        let names = alpha.iter().map(|(name, enabled)| (*enabled, *name));
        let opened = [
            "AllAlpha",
            "CompactHashCheck",
            "InitialCorruptCheck",
            "LeaseCheckpointPersist",
            "SetMemberLocalAddr",
        ];
        assert!(names.eq(opened.into_iter().chain(["StopGRPCServiceOnDefrag"]).map(|name| (true, name))));
    }

    #[test]
    fn gate_has_its_default_unless_set() {
        let mut settings = GivenFlags::default();
        let are_open = |settings: &GivenFlags| {
            ["FastLeaseKeepAlive", "LeaseCheckpoint", "NoSuch"].map(|name| settings.is_gate_open(name))
        };
        assert_eq!(are_open(&settings), [true, false, false]);
        let flag = super::super::table::find("feature-gates").expect("the table has this flag");
        let listed = "FastLeaseKeepAlive=false,LeaseCheckpoint=true";
        let value = ParsedValue::parse(flag.kind, listed).expect("the gates are valid");
        settings.set(flag, value, SourceText::new(listed, ValueSource::Argument));
        assert_eq!(are_open(&settings), [false, true, false]);
    }

    #[test]
    fn invalid_gates_are_refused_with_the_texts_of_etcd() {
        let parse = |text| parse(text).map_err(|error| error.to_string());
        assert_eq!(parse("Foo=true"), Err("unrecognized feature gate: Foo".to_owned()));
        assert_eq!(parse("AllAlpha"), Err("missing bool value for AllAlpha".to_owned()));
        assert_eq!(
            parse("AllAlpha=maybe"),
            Err("invalid value of AllAlpha=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax"
                .to_owned())
        );
    }
}
