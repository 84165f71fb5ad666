//! The Markdown pages: the tests, pages and files that they name exist, and their commands print what they show.

mod commands;
mod example;
mod references;

use std::path::Path;

/// The text of a page, by its path from `docs`.
fn text_of(page: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Checks that a file exists, and for `path::function` that the file has this function.
fn check_test(name: &str) {
    let (path, function) = name.split_once("::").map_or((name, None), |(path, test)| (path, Some(test)));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
    let has = |function| text.contains(&format!("fn {function}("));
    assert!(function.is_none_or(has), "{name} does not exist");
}

#[test]
fn every_feature_of_the_checklist_names_tests_that_exist() {
    let text = text_of("../tests/checklist.md");
    let features: Vec<&str> = text.split("\n- ").skip(1).collect();
    assert!(!features.is_empty(), "the page has a list");
    for feature in features {
        let tests = feature.lines().filter_map(|line| line.strip_prefix("  - "));
        let tests: Vec<&str> = tests.map(|test| test.trim_matches('`')).collect();
        assert!(!tests.is_empty(), "no test shows: {feature}");
        tests.into_iter().for_each(check_test);
    }
}

/// Adds the text of all source files in a folder.
fn read_tests(folder: &Path, text: &mut String) {
    for entry in std::fs::read_dir(folder).expect("a folder of the repository") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            read_tests(&path, text);
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            *text += &std::fs::read_to_string(&path).expect("a source file");
        }
    }
}

#[test]
fn every_quirk_is_cited_by_a_test() {
    let page = text_of("quirks.md");
    let numbers = page.lines().filter_map(|line| Some(line.strip_prefix("- ")?.split_once(": ")?.0));
    let numbers: Vec<&str> = numbers.collect();
    assert_eq!(numbers, (1..=86).map(|number| format!("Q{number:02}")).collect::<Vec<_>>());
    let mut tests = String::new();
    for folder in ["tests/tests", "net/tests"] {
        read_tests(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder), &mut tests);
    }
    for number in numbers {
        let is_cited = tests.contains(number) || tests.contains(&number.to_lowercase());
        assert!(is_cited, "no test cites {number}");
    }
}
