//! The Markdown pages: the pages and files that they name exist, and their commands print what they show.

mod commands;
mod example;
mod plans;
mod references;

use std::collections::BTreeSet;
use std::path::Path;

/// The text of a page, by its path from `docs`.
fn text_of(page: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The words of a source file in upper case, without its comments. An underscore separates words.
fn words_of_code(source: &str) -> impl Iterator<Item = String> {
    let code = source.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    code.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric())).map(str::to_uppercase)
}

/// A test cites a quirk in the name of a function, the title of a transcript or the message of an assertion.
#[test]
fn every_quirk_is_cited_by_a_test() {
    let page = text_of("reference/quirks.md");
    let numbers = page.lines().filter_map(|line| Some(line.strip_prefix("- ")?.split_once(": ")?.0));
    let mut numbers: Vec<&str> = numbers.collect();
    assert_eq!(numbers, (1..=86).map(|number| format!("Q{number:02}")).collect::<Vec<_>>());
    let mut words = BTreeSet::new();
    for path in references::files() {
        let is_test =
            path.starts_with("tests") || (path.starts_with("net") && path.iter().any(|part| part == "tests"));
        if is_test && path.extension().is_some_and(|kind| kind == "rs") {
            let source = std::fs::read_to_string(references::root().join(path)).expect("a source file");
            words.extend(words_of_code(&source));
        }
    }
    numbers.retain(|number| !words.contains(*number));
    assert!(numbers.is_empty(), "no test cites {numbers:?} outside of a comment");
}

#[test]
fn comment_cites_no_quirk() {
    let words = words_of_code("/// Q97\nfn q98_holds() {} // Q99");
    assert_eq!(words.filter(|word| word.starts_with('Q')).collect::<Vec<_>>(), ["Q98"]);
}
