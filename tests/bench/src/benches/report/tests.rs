use std::path::Path;

use super::page::in_docs;
use super::rows::{Row, SECTIONS, Section};
use super::verdict::Ranking;
use super::*;

fn results(values: &[(&str, f64)]) -> Results {
    let mut results = Results::default();
    values.iter().for_each(|&(program, value)| results.add("put", "p50 ms", program, value));
    results
}

#[test]
fn ratio_is_that_of_the_medians_and_has_the_span_of_the_pairs() {
    let values = [(OURS, 1.0), (ETCD, 4.0), (OURS, 2.0), (ETCD, 2.0), (OURS, 3.0), (ETCD, 10.0)];
    let ratio = results(&values).ratio("put", "p50 ms", ETCD).expect("both were measured");
    assert_eq!(ratio, Ratio { median: 0.5, span: (0.25, 1.0) });
    assert_eq!(results(&values[..4]).median("put", "p50 ms", ETCD), Some(3.0));
    assert_eq!(results(&values[..1]).ratio("put", "p50 ms", ETCD), None);
}

/// The column `better` for these runs of Holdfast and etcd.
fn better(figure: &'static str, ours: &[f64], etcd: &[f64]) -> String {
    let mut results = Results::default();
    ours.iter().for_each(|value| results.add("put", figure, OURS, *value));
    etcd.iter().for_each(|value| results.add("put", figure, ETCD, *value));
    results.better(Row { bench: "put", figure, label: "" })
}

#[test]
fn server_that_wins_all_pairs_is_named_with_its_factor() {
    assert_eq!(better("ms", &[1.0], &[500.0]), "Holdfast, 500x");
    assert_eq!(better("ms", &[4.8, 5.0, 6.0], &[4.0; 3]), "etcd, 1.25x (1.20–1.50)");
    assert_eq!(better("calls/s", &[4.8, 5.0, 6.0], &[4.0; 3]), "Holdfast, 1.25x (1.20–1.50)");
    assert_eq!(better("ms", &[1.0], &[]), "");
}

#[test]
fn difference_within_the_noise_is_level() {
    assert_eq!(better("ms", &[1.0, 2.0, 5.0], &[4.0; 3]), "level (0.80–4.00)");
    assert_eq!(better("ms", &[4.0, 5.0, 8.0], &[4.0; 3]), "level (0.50–1.00)");
    assert_eq!(better("ms", &[1.001], &[1.0]), "level");
}

#[test]
fn figure_of_zero_has_a_verdict_without_a_factor() {
    assert_eq!(better("lists served", &[200.0; 3], &[0.0; 3]), "Holdfast");
    assert_eq!(better("lists served", &[200.0, 200.0, 0.0], &[0.0, 0.0, 9.0]), "level");
    assert_eq!(better("ms", &[1.0], &[0.0]), "etcd");
    assert_eq!(better("ms", &[0.0], &[0.0]), "level");
}

#[test]
fn page_names_the_usual_runs_once_and_the_others_at_their_benchmark() {
    let page = |results: &Results| results.files().pop().expect("the page is the last file").1;
    let mut stored = Results::stored();
    stored.commits.values_mut().for_each(|commit| "decade".clone_into(commit));
    stored.values.values_mut().for_each(|values| values.truncate(1));
    assert!(page(&stored).contains("\nThe tables show 1 run at commit `decade`.\n"));

    stored.commits.insert("get".to_owned(), "c0ffee".to_owned());
    let page = page(&stored);
    assert_eq!(page.matches("`decade`").count(), 1);
    assert!(page.contains("`decade`, unless the list after a table has others.\n"));
    assert!(page.contains("\n- `get` (1 run at commit `c0ffee`): "));
    assert!(page.contains("\n- `put`: "));
}

#[test]
fn results_can_be_stored_and_replaced() {
    let mut stored = Results::parse(&results(&[(OURS, 1.234567), (ETCD, 2e9)]).to_text()).expect("valid");
    assert_eq!(stored.median("put", "p50 ms", OURS), Some(1.2346));
    stored.add("get", "p50 ms", OURS, 7.0);
    stored.update(results(&[(OURS, 5.0)]), Some("c0ffee"));
    let text = "get\tp50 ms\tholdfast\t7\nput\tp50 ms\tholdfast\t5\nput\tcommit\tc0ffee\n";
    assert_eq!(stored.to_text(), text);
    assert!(stored.has("put", "c0ffee") && !stored.has("put", "decade") && !stored.has("get", "c0ffee"));
    assert_eq!(Results::parse(text).expect("valid").to_text(), text);
    stored.update(results(&[(OURS, 6.0)]), None);
    assert!(stored.commits.is_empty(), "a commit does not outlast its results");
    assert!(Results::parse("put\tp50 ms\n").is_err() && Results::parse("put\ta\tetcd\tx\n").is_err());
}

#[test]
fn numbers_have_three_digits() {
    let numbers = [0.0, 0.456, 12.34, 123.4, 1234.5, 1_234_567.0].map(number);
    assert_eq!(numbers, ["0", "0.46", "12.3", "123", "1,234", "1,234,567"]);
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(in_docs(path)).expect("a file of the repository")
}

fn all_rows() -> impl Iterator<Item = Row> {
    SECTIONS.iter().flat_map(Section::rows)
}

#[test]
fn page_and_plots_show_the_stored_results() {
    let results = Results::stored();
    for row in all_rows() {
        assert!(results.median(row.bench, row.figure, OURS).is_some(), "{} was not measured", row.label);
    }
    for (path, expected) in results.files() {
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(in_docs(&path), expected).expect("docs/ is writable");
        } else {
            assert!(read(&path) == expected, "{} is not up to date: run with UPDATE=1", path.display());
        }
    }
}

/// The README quotes a figure by its label, followed by the values of Holdfast and etcd.
#[test]
fn quoted_figures_are_current_and_include_all_in_which_etcd_is_better() {
    let results = Results::stored();
    let comparison = read("start/comparison.md");
    let readme = read("../README.md");
    for row in all_rows() {
        let start = format!("| {} |", row.label);
        let expected = format!("{start} {} | {} |", results.cell(row, OURS), results.cell(row, ETCD));
        for line in readme.lines().filter(|line| line.starts_with(&start)) {
            assert!(line.starts_with(&expected), "{line} should be {expected}");
        }

        let verdict = results.verdict(row);
        let is_etcd_better = verdict == Some(Ranking::Etcd);
        if readme.contains(&start) {
            assert_ne!(
                verdict,
                Some(Ranking::Level),
                "the README shows noise as a difference: {}",
                row.label
            );
        } else {
            assert!(!is_etcd_better, "the README lacks a row that etcd wins: {}", row.label);
        }

        let is_listed = comparison.contains(&format!("\n- {}\n", row.label));
        assert_eq!(is_listed, is_etcd_better, "the list in comparison.md: {}", row.label);
    }
}
