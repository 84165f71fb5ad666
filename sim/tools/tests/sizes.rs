//! A bug that needs more than one batch is found only if seeds lower the size of that batch. So each size in the core
//! is a field of `Sizes` or `Limits`, or is listed here with the reason why it is a constant.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_core::internal::sizes::Sizes;
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::small::scaled_sizes;
use holdfast_sim::workspace::workspace;

/// The constants of the core that limit something, by reason.
const CONSTANTS: [(&str, &[&str]); 18] = [
    ("Seeds have clusters on both sides of it.", &["SMALL_CLUSTER_VOTERS_MAX"]),
    (
        "It decides whether a disk is slow.",
        &["DELAY_NS_MIN", "LOSING_NS_MIN", "SCORE_MIN", "SLOWER_TIMES_MIN"],
    ),
    (
        "It bounds the quotas for prefixes.",
        &["GROUPS_MAX", "NAME_BYTES_MAX", "PREFIX_BYTES_MAX", "RULES_MAX"],
    ),
    (
        "It bounds what members tell and keep of each other.",
        &["EARLIER_RUNS_MAX", "LEADERSHIPS_MAX", "PROCESSES_MAX", "RUNS_MAX", "UNKNOWN_MEMBERS_MAX"],
    ),
    (
        "All members must agree on it, since it decides which stamps they keep. Their own tests exceed it.",
        &["ERAS_MAX", "KEPT_BYTES_MAX", "MS_MAX", "STEP_MS_MAX"],
    ),
    (
        "It bounds a page of the trail, which the auditor of the seeds leaves anywhere.",
        &["PAGE_BYTES_MAX", "PAGE_ENTRIES_MAX"],
    ),
    ("It bounds a question about stamps. The server refuses a larger one.", &["ASKED_MAX"]),
    ("It is a fraction of the memory limit, which seeds vary.", &["CLIENTS_MIN"]),
    ("It bounds the blocks that an operator sets.", &["BLOCKS_MAX", "BLOCK_S_MAX", "USER_BYTES_MAX"]),
    ("It is the size of a block of stamps. Most seeds fill several.", &["ROWS_MAX"]),
    ("It describes how memory is allocated.", &["BATCH_BYTES", "STEP_BYTES_MAX", "STEP_BYTES_MIN"]),
    (
        "All members must agree on it, since it decides which requests, entries and files are valid.",
        &[
            "BODY_LEN_MAX",
            "CONTEXT_LEN_MAX",
            "NUMBER_MAX",
            "PASSWORD_BYTES_MAX",
            "RECORD_LEN_MAX",
            "TXN_DEPTH_MAX",
            "WINDOW_MAX",
        ],
    ),
    ("It is the length of a format.", &["FIXED_FIELDS_BYTES_MAX", "HEAD_LEN_MAX", "SPAN_MAX", "SUB_MAX"]),
    (
        "It is a time.",
        &[
            "CLOCK_DIFFERENCE_MS_MAX",
            "PERIOD_NS_MAX",
            "REMOVAL_NOTICE_ELECTIONS_MAX",
            "REQUEST_TICKS_MIN",
            "RESEND_TICKS_MAX",
            "RESEND_TICKS_MIN",
            "SKIP_MS_MAX",
            "STAGGER_NS_MIN",
            "TTL_MAX_S",
        ],
    ),
    (
        "A limit that seeds vary lowers it: `work_max`, `transfer_chunks_max`, or the budget of memory.",
        &["BATCH_KEYS_MAX", "DELETE_BATCH_KEYS", "SMALL_BYTES_MAX", "WAITING_MAX"],
    ),
    ("It is the lower bound of a size that seeds vary.", &["COLLECTED_EVENTS_MIN"]),
    ("The server applies it, not the node.", &["STREAM_RENEWALS_MAX"]),
    (
        "It is the layout of the store. Seeds with many keys or large values exceed it, and so do the \
         store's own tests.",
        &[
            "HEIGHT_MAX",
            "JOIN_DISTANCE_MAX",
            "NODE_JOIN_MAX",
            "NODE_MAX",
            "NODE_MIN",
            "PACKED_VALUE_MAX",
            "REMOVED_BYTES_MIN",
            "REMOVED_RECORDS_MIN",
            "SLOTS_GROWTH_MIN",
        ],
    ),
];

/// Collects the constants whose names say that they limit something.
fn limits_in(dir: &Path, names: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(dir).expect("the sources are here") {
        let path = entry.expect("the sources are here").path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().contains("test")) {
            continue;
        }
        if path.is_dir() {
            limits_in(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source is text");
            let lines = text.lines().filter(|line| line.starts_with("const ") || line.starts_with("pub"));
            let constants = lines.filter_map(|line| Some(line.split_once("const ")?.1.split_once(':')?.0));
            let is_limit = |name: &&str| name.split('_').any(|word| ["MAX", "MIN", "BATCH"].contains(&word));
            names.extend(constants.filter(is_limit).map(str::to_owned));
        }
    }
}

#[test]
fn every_constant_limit_of_the_core_has_a_reason() {
    let mut found = BTreeSet::new();
    limits_in(&workspace().join("core/src"), &mut found);
    let listed = CONSTANTS.iter().flat_map(|(_, names)| names.iter().map(|name| (*name).to_owned()));
    assert_eq!(found, listed.collect(), "a new size belongs in core/src/sizes.rs");
}

#[test]
fn seeds_lower_every_size() {
    let mut unchanged: BTreeSet<&str> = Sizes::default().each_mut().map(|(name, _)| name).collect();
    for seed in 0..500 {
        let mut sizes = Plan::draw_sized(seed, Profile::of_seed(seed), 3).members[0].sizes;
        let mut defaults = Sizes::default();
        for ((name, size), (_, default)) in sizes.each_mut().zip(defaults.each_mut()) {
            if size < default {
                unchanged.remove(name);
            }
        }
    }

    let mut scaled = scaled_sizes();
    for ((name, size), (_, default)) in scaled.each_mut().zip(Sizes::default().each_mut()) {
        if size < default {
            unchanged.remove(name);
        }
    }
    assert_eq!(unchanged, BTreeSet::new());
}
