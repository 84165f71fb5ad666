//! Suggests a known name for an unknown one.

use super::flags::FLAGS;
use super::gates::GATES;

/// Prefix of experimental flags in etcd 3.5 and older.
const EXPERIMENTAL: &str = "experimental-";

/// Normalizes a name: `Data_Dir` -> `data-dir`.
fn normalize(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

/// The name that differs from `unknown` in the fewest letters; `None` if it differs in too many.
pub fn nearest_spelling<'a>(unknown: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let unknown = normalize(unknown);
    let len = unknown.chars().count();
    let letters_max = (1 + len / 6).min(3);
    // A comparison takes the product of both lengths.
    let names = names.filter(|name| name.chars().count().abs_diff(len) <= letters_max);
    let distances = names.map(|name| (strsim::osa_distance(&unknown, &normalize(name)), name));
    distances
        .filter(|(letters, _)| *letters <= letters_max)
        .min_by_key(|(letters, _)| *letters)
        .map(|(_, name)| name)
}

/// The name with the most similar spelling, or else the shortest name that contains `unknown`, such as `heartbeat` or
/// `ca-file`.
pub fn nearest<'a>(unknown: &str, names: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    nearest_spelling(unknown, names.clone()).or_else(|| {
        let unknown = normalize(unknown);
        let containing = names.filter(|name| unknown.len() >= 4 && normalize(name).contains(&unknown));
        containing.min_by_key(|name| name.len())
    })
}

/// Returns the flag, with its dashes, that the user probably meant.
pub fn flag(name: &str) -> Option<String> {
    let name = normalize(name);
    let without_prefix = name.strip_prefix(EXPERIMENTAL);
    if let Some(gate) = without_prefix.and_then(gate) {
        return Some(format!("--feature-gates={gate}=true"));
    }
    let names = FLAGS.iter().map(|flag| flag.name);
    nearest(without_prefix.unwrap_or(&name), names).map(|name| format!("--{name}"))
}

/// Returns the feature gate that replaced an experimental flag, such as `LeaseCheckpoint` for
/// `enable-lease-checkpoint`.
fn gate(without_prefix: &str) -> Option<&'static str> {
    let feature = without_prefix.trim_start_matches("enable-").trim_end_matches("-enabled").replace('-', "");
    GATES.iter().map(|gate| gate.name).find(|gate| gate.to_lowercase() == feature)
}

/// Returns `; did you mean NAME?`, or an empty text.
pub fn did_you_mean(suggestion: Option<impl std::fmt::Display>) -> String {
    suggestion.map_or(String::new(), |suggestion| format!("; did you mean {suggestion}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_flags_have_a_suggestion() {
        for (unknown, suggestion) in [
            ("quota-backend-byte", "--quota-backend-bytes"),
            ("data_dir", "--data-dir"),
            ("DataDir", "--data-dir"),
            ("intial-cluster", "--initial-cluster"),
            ("advertised-client-urls", "--advertise-client-urls"),
            ("heartbeat", "--heartbeat-interval"),
            ("nmae", "--name"),
            ("experimental-corrupt-check-time", "--corrupt-check-time"),
            ("experimental-initial-corrupt-check", "--feature-gates=InitialCorruptCheck=true"),
            ("experimental-enable-lease-checkpoint", "--feature-gates=LeaseCheckpoint=true"),
            ("experimental-compact-hash-check-enabled", "--feature-gates=CompactHashCheck=true"),
            ("experimental-stop-grpc-service-on-defrag", "--feature-gates=StopGRPCServiceOnDefrag=true"),
        ] {
            assert_eq!(flag(unknown).as_deref(), Some(suggestion), "{unknown}");
        }
        for unknown in ["proxy-mode", "x", "enable-v2", "foo"] {
            assert_eq!(flag(unknown), None, "{unknown}");
        }
    }

    /// Kubernetes sets these variables for a service named etcd, so they must not be treated as misspelt flags.
    #[test]
    fn variables_of_other_programs_have_no_suggestion() {
        for variable in ["port", "service-host", "service-port", "port-2379-tcp-addr", "root-password"] {
            assert_eq!(nearest_spelling(variable, FLAGS.iter().map(|flag| flag.name)), None, "{variable}");
        }
    }
}
