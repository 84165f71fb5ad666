//! Messages and pages that advise to stop, remove or replace something. Followed literally, also twice or while a
//! member is down, no such advice may destroy the last copy of data or take away a majority. `remedies.txt` lists them
//! all.

use std::path::{Path, PathBuf};

/// Advice is recognized by one of these words at the start of a clause.
const VERBS: [&str; 11] = [
    "stop",
    "remove",
    "delete",
    "empty the",
    "empty both",
    "wipe",
    "replace",
    "restart",
    "restore",
    "move",
    "put back",
];
const CLAUSE_STARTS: [&str; 8] = ["; ", ": ", ". ", ", ", ", or ", ", and ", "then ", ", but "];
const PASSIVES: [&str; 5] =
    ["can be deleted", "can be removed", "must be deleted", "must be removed", "must be replaced"];

const SOURCES: [&str; 3] = ["core/src", "net", "server"];
/// The pages to which messages and alerts refer.
const PAGES: [&str; 3] =
    ["docs/operate/troubleshooting.md", "docs/operate/clustering.md", "docs/monitoring/rules.yml"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn with_single_spaces(text: &str) -> String {
    text.replace("\\\n", " ").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The string literals of a source file, without those of its tests.
fn literals(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join("\n");
    let code = code.replace("\\\\", "").replace("\\\"", "").replace("'\"'", "");
    code.split('"').skip(1).step_by(2).map(with_single_spaces).collect()
}

/// The paragraphs and the items of lists.
fn paragraphs(page: &str) -> Vec<String> {
    page.split("\n\n").flat_map(|part| part.split("\n- ")).map(with_single_spaces).collect()
}

/// Adds the texts of all source files in a folder. The lab controls only members of its own.
fn add_sources(folder: &Path, texts: &mut Vec<(PathBuf, String)>) {
    for entry in std::fs::read_dir(folder).expect("a folder of the repository") {
        let path = entry.expect("readable").path();
        let stem = path.file_stem().expect("it has a name").to_string_lossy();
        if stem.ends_with("tests") || stem == "lab" {
            continue;
        }
        if path.is_dir() {
            add_sources(&path, texts);
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            texts.extend(literals(&read(&path)).into_iter().map(|text| (path.clone(), text)));
        }
    }
}

fn is_advice(text: &str) -> bool {
    let text = text.to_lowercase().replace('[', "");
    let has_clause =
        |verb: &&str| CLAUSE_STARTS.iter().any(|start| text.contains(&format!("{start}{verb} ")));
    VERBS.iter().any(has_clause) || PASSIVES.iter().any(|passive| text.contains(passive))
}

#[test]
fn each_remedy_is_listed_with_its_safeguard() {
    let mut texts = Vec::new();
    SOURCES.iter().for_each(|folder| add_sources(&root().join(folder), &mut texts));
    for page in PAGES.map(|page| root().join(page)) {
        texts.extend(paragraphs(&read(&page)).into_iter().map(|text| (page.clone(), text)));
    }
    let list = include_str!("remedies.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let listed: Vec<&str> = list.collect();
    let is_listed = |text: &str| listed.iter().any(|remedy| text.contains(remedy));
    let unlisted = texts.iter().filter(|(_, text)| is_advice(text) && !is_listed(text));
    let unlisted = unlisted.map(|(path, text)| format!("not in remedies.txt: {}: {text}", path.display()));
    let gone = listed.iter().filter(|remedy| !texts.iter().any(|(_, text)| text.contains(**remedy)));
    let faults: Vec<String> =
        unlisted.chain(gone.map(|remedy| format!("in no message or page: {remedy}"))).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn advice_is_recognized_in_the_literals_of_a_source() {
    let source =
        "// lost; delete it\nf('\"', \"cannot delete a key\", \"it is \\\"old\\\"; \\\n    delete it\");";
    let advice: Vec<String> = literals(source).into_iter().filter(|text| is_advice(text)).collect();
    assert_eq!(advice, ["it is old; delete it"]);
}
