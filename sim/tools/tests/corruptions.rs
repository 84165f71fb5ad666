//! Changes every field of every response, and the order of all events, in recorded runs. The checks must refuse the
//! results, except for those that happen to be valid: another value may have been correct at another moment of a call. So
//! a check must refuse at least half of the cases of each row.

use std::collections::BTreeMap;
use std::io::Write;

use holdfast_sim_tools::corrupt::{Checker, Corpus, legal_reason};

/// Largest number of corrupted histories in each row.
const CASES_MAX: usize = 6;

#[test]
fn corruptions_are_refused() {
    let corpus = Corpus::record(CASES_MAX);
    for (n, recorded) in corpus.recorded.iter().enumerate() {
        for checker in corpus.checkers(n) {
            let is_refused = checker.refuses(&recorded.history);
            assert_ne!(
                is_refused,
                Some(true),
                "{} {n}: {checker:?} refuses a correct history",
                recorded.name
            );
        }
    }
    // Number of cases with a result, and of those that were refused, by check and row.
    let mut table: BTreeMap<(Checker, &str), (usize, usize)> = BTreeMap::new();
    for case in &corpus.cases {
        let history = corpus.corrupted(case);
        for checker in corpus.checkers(case.history) {
            let Some(is_refused) = checker.refuses(&history) else { continue };
            let (cases, refused) = table.entry((checker, case.row.as_str())).or_default();
            *cases += 1;
            *refused += usize::from(is_refused);
        }
    }
    let (mut text, mut missed) = ("corruptions that not every check refuses\n".to_owned(), Vec::new());
    for ((checker, row), (cases, refused)) in table.iter().filter(|(_, (cases, refused))| refused < cases) {
        let why =
            legal_reason(*checker, row).or((2 * refused >= *cases).then_some("some are valid by chance"));
        let line =
            format!("  {:8} {row:60} {refused} of {cases}  {}\n", checker.name(), why.unwrap_or("MISSED"));
        text += &line;
        missed.extend(why.is_none().then_some(line));
    }
    let (cases, refused) = table.values().fold((0, 0), |sum, row| (sum.0 + row.0, sum.1 + row.1));
    text += &format!("rows={} cases={cases} refused={refused}\n", table.len());
    std::io::stdout().write_all(text.as_bytes()).expect("standard output is open");
    assert!(missed.is_empty(), "{} rows are missed:\n{}", missed.len(), missed.concat());
}
