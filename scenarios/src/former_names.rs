//! Former names in scenario files. Files that contain them remain valid; error messages and recorded plans use the
//! current names.
//!
//! Marks and planted faults have their former names in the simulator.

/// Keys, each as its current and its former name.
pub const KEYS: [(&str, &str); 18] = [
    ("detects", "kills"),
    ("failed_check", "broke"),
    ("then_recover", "then_calm"),
    ("messages", "mail"),
    ("after_event", "behind"),
    ("timeout", "patience"),
    ("transfer_leadership", "hand_over"),
    ("client_delay", "way"),
    ("auto_compaction_retention", "keep_history"),
    ("auto_compaction_revisions", "keep_revisions"),
    ("auto_compaction_interval", "keep_every"),
    ("corrupt_check_time", "compare"),
    ("compact_hash_check_time", "compare_compactions"),
    ("initial_corrupt_check", "compare_first"),
    ("joining_member", "newcomer"),
    ("takes_address_of", "heir_of"),
    ("late_chunks", "late_pieces"),
    ("needless_turns", "wakes"),
];

/// Values, each as its current and its former name.
pub const VALUES: [(&str, &str); 9] = [
    ("anonymous", "nobody"),
    ("snapshot_chunk", "piece"),
    ("snapshot_ack", "piece_ack"),
    ("version", "knows"),
    ("request", "ask"),
    ("response", "answer"),
    ("no-faults", "calm"),
    ("lagging-members", "laggards"),
    ("targeted-crashes", "aimed-crashes"),
];

/// The former name of a key, if it has one.
pub fn key(current: &str) -> Option<&'static str> {
    KEYS.iter().find(|(name, _)| *name == current).map(|(_, former)| *former)
}

/// Whether `text` is the former name of the value `current`.
pub fn is_value(text: &str, current: &str) -> bool {
    VALUES.contains(&(current, text))
}
