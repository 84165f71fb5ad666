//! Keeps `effects.txt` true: each setting that `--help` presents as effective has a test that shows its effect.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_member::config::help::help;

/// Phrases with which a help text states that a setting changes nothing, in lower case.
const WITHOUT_EFFECT: [&str; 3] = ["has no effect", "not supported", "the only valid value"];

/// A row of `effects.txt`.
struct Row {
    setting: &'static str,
    path: &'static str,
    test: &'static str,
    /// The text by which the test refers to the setting.
    mention: &'static str,
}

fn rows() -> Vec<Row> {
    let lines = include_str!("effects.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let row = |line: &'static str| {
        let mut columns = line.split_whitespace();
        let setting = columns.next()?;
        let (path, test) = columns.next()?.split_once("::")?;
        let mention = columns.next().or(setting.rsplit([':', '.']).next())?;
        Some(Row { setting, path, test, mention })
    };
    lines.map(|line| row(line).unwrap_or_else(|| panic!("effects.txt: invalid row: {line}"))).collect()
}

/// The flags, feature gates and keys of the config file in the server's help, with their descriptions.
fn server_settings() -> Vec<(String, String)> {
    let help = help();
    let (_usage, flags) = help.split_once("\nMember:\n").expect("the first group follows the usage");
    let mut settings: Vec<(String, String)> = Vec::new();
    for line in flags.lines().filter(|line| line.starts_with("  ")) {
        let first_word = line.split_whitespace().next().expect("no line is blank");
        if let Some(gate) = first_word.strip_suffix("=true|false") {
            settings.push((gate.to_owned(), String::new()));
        } else if line.starts_with("   ") {
            settings.last_mut().expect("a description follows its flag").1 += &format!(" {}", line.trim());
        } else {
            settings.push((first_word.to_owned(), String::new()));
        }
    }
    settings
}

/// The flags of `gateway start` and `grpc-proxy start`, with their descriptions.
fn proxy_settings() -> Vec<(String, String)> {
    let mut settings = Vec::new();
    for proxy in holdfast_proxy::ROOT.commands {
        for flag in proxy.commands.iter().flat_map(|command| command.flags) {
            settings.push((format!("{}:--{}", proxy.name(), flag.name), flag.about.to_owned()));
        }
    }
    settings
}

fn has_effect(help: &str) -> bool {
    !WITHOUT_EFFECT.iter().any(|phrase| help.to_lowercase().contains(phrase))
}

/// The source of a test function in a formatted file; `None` if there is no such test.
pub fn test_source<'a>(file: &'a str, test: &str) -> Option<&'a str> {
    let (before, rest) = file.split_once(&format!("fn {test}("))?;
    let attribute = before.rsplit('\n').nth(1)?;
    let code = attribute.trim_start();
    let indent = &attribute[..attribute.len() - code.len()];
    let (body, _) = rest.split_once(&format!("\n{indent}}}\n"))?;
    (code == "#[test]" || code.starts_with("#[tokio::test")).then_some(body)
}

/// Whether the source contains `name`, and not only as a part of a longer name.
pub fn mentions(source: &str, name: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    let mut found = source.match_indices(name);
    found.any(|(at, _)| {
        !source[..at].ends_with(is_in_name) && !source[at + name.len()..].starts_with(is_in_name)
    })
}

#[test]
fn table_of_effects_has_exactly_the_supported_settings() {
    let settings = [server_settings(), proxy_settings()].concat();
    let supported: BTreeSet<&str> =
        settings.iter().filter(|(_, help)| has_effect(help)).map(|(name, _)| name.as_str()).collect();
    let listed: BTreeSet<&str> = rows().iter().map(|row| row.setting).collect();
    let untested: Vec<_> = supported.difference(&listed).collect();
    assert!(
        untested.is_empty(),
        "test these and add rows to effects.txt, or mark them NoEffect: {untested:?}"
    );
    let unknown: Vec<_> = listed.difference(&supported).collect();
    assert!(unknown.is_empty(), "effects.txt has rows for settings that are not supported: {unknown:?}");
}

#[test]
fn each_row_of_the_table_of_effects_names_a_test_that_uses_its_setting() {
    let mut problems = Vec::new();
    for Row { setting, path, test, mention } in rows() {
        let full_path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(path);
        let file = std::fs::read_to_string(full_path).unwrap_or_default();
        match test_source(&file, test) {
            None => problems.push(format!("{setting}: {path} has no test {test}")),
            Some(source) if mentions(source, mention) => {}
            Some(_) => problems.push(format!("{setting}: {path}::{test} does not mention {mention}")),
        }
    }
    assert!(problems.is_empty(), "effects.txt is out of date:\n{}", problems.join("\n"));
}

#[test]
fn manual_lists_all_settings_without_effect() {
    let page = include_str!("../../../docs/reference/configuration.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Flags without effect"));
    let section = section.expect("the page has this heading");
    for (setting, help) in [server_settings(), proxy_settings()].concat() {
        let name = setting.rsplit(':').next().expect("a split has a last part");
        assert!(has_effect(&help) || mentions(section, name), "configuration.md does not list {setting}");
    }
}

#[test]
fn only_tests_and_whole_names_count_as_evidence() {
    let file = "\nfn helper() {\n}\n\n#[test]\nfn one() {\n    run(\"--key-file=k\");\n}\n\n#[test]\nfn two() {\n}\n";
    assert_eq!((test_source(file, "helper"), test_source(file, "three")), (None, None));
    let [one, two] = ["one", "two"].map(|test| test_source(file, test).expect("it is a test"));
    assert!(mentions(one, "--key-file"));
    assert!(!mentions(one, "--key") && !mentions(one, "file") && !mentions(two, "--key-file"));
}
