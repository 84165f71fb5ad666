//! The links and paths in all Markdown files of the repository lead to files and headings that exist. So do
//! the references to the manual in all other files.

use std::path::{Path, PathBuf};

/// The folders at the root of the repository.
const FOLDERS: [&str; 13] = [
    ".cargo",
    ".ci",
    ".github",
    "chart",
    "ci",
    "core",
    "docs",
    "lab",
    "net",
    "scenarios",
    "server",
    "sim",
    "tests",
];

/// A name with one of these endings is a file of the repository, even if the page omits its folders.
const SOURCE_ENDINGS: [&str; 4] = [".md", ".patch", ".proto", ".rs"];

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the repository")
}

/// The paths of all files from the root, without those that builds and tools have created.
pub fn files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let is_root = folder.as_os_str().is_empty();
        for entry in std::fs::read_dir(root().join(&folder)).expect("a folder of the repository") {
            let name = entry.expect("the folder is readable").file_name().to_string_lossy().into_owned();
            let is_created =
                name.starts_with('.') || ["__pycache__", "node_modules", "target"].contains(&name.as_str());
            let is_tracked = if is_root { FOLDERS.contains(&name.as_str()) } else { !is_created };
            let path = folder.join(name);
            if root().join(&path).is_file() {
                files.push(path);
            } else if is_tracked {
                folders.push(path);
            }
        }
    }
    files.sort();
    files
}

fn pages() -> Vec<PathBuf> {
    let mut pages = files();
    pages.retain(|path| path.extension().is_some_and(|kind| kind == "md"));
    assert!(pages.contains(&PathBuf::from("docs/recipes/README.md")), "folders are searched");
    pages
}

/// The text of a page without its blocks of code.
fn prose(page: &Path) -> String {
    let text = std::fs::read_to_string(root().join(page)).expect("the page is readable");
    let mut is_code = false;
    let mut prose = String::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            prose.push_str(line);
            prose.push('\n');
        }
    }
    prose
}

/// Targets of the links in a text, without those to the web.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

/// The fragments under which the headings of a page can be linked, as GitHub makes them.
fn fragments(text: &str) -> Vec<String> {
    let headings =
        text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let slug = |heading: &str| {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    headings.map(slug).collect()
}

/// Whether a file exists, and has the heading of `fragment` unless that is empty.
fn exists(target: &Path, fragment: &str) -> bool {
    let has_heading = || fragments(&prose(target)).iter().any(|heading| heading == fragment);
    root().join(target).exists() && (fragment.is_empty() || has_heading())
}

/// The pages of the manual that a text names by their path from the root, each with its fragment or an empty one.
fn pages_named_in(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices("docs/").filter_map(|(at, _)| {
        let word = text[at..].split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c)).next()?;
        let word = word.trim_end_matches('.');
        let (page, fragment) = word.split_once('#').unwrap_or((word, ""));
        Path::new(page).extension().is_some_and(|kind| kind == "md").then_some((page, fragment))
    })
}

/// The words in backticks that name a file or folder of the repository, without a function or line after the name.
/// Patterns such as `sim/mutants/*.patch` and `scenarios/NAME.toml` are left out.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split('`').skip(1).step_by(2).flat_map(str::split_whitespace);
    let words = words.map(|word| word.split_once(':').map_or(word, |(path, _)| path));
    words.filter(|word| {
        let is_in_folder = word.split_once('/').is_some_and(|(folder, _)| FOLDERS.contains(&folder));
        let is_source = SOURCE_ENDINGS.iter().any(|ending| word.ends_with(ending));
        let is_pattern = word.contains(['*', '<', '{', '$']) || word.contains("...") || word.contains("NAME");
        let is_ending = word.starts_with(['.', '_']) && !word.contains('/');
        (is_in_folder || is_source) && !is_pattern && !is_ending
    })
}

#[test]
fn links_lead_to_files_and_headings_that_exist() {
    let mut broken = Vec::new();
    for page in pages() {
        for link in links(&prose(&page)) {
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !exists(&target, fragment) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links lead to no file or heading:\n{}", broken.join("\n"));
}

#[test]
fn pages_that_sources_alerts_and_packages_name_exist() {
    let mut broken = Vec::new();
    for file in files() {
        let bytes = std::fs::read(root().join(&file)).expect("the file is readable");
        let Ok(text) = String::from_utf8(bytes) else { continue };
        for (page, fragment) in pages_named_in(&text) {
            if !exists(Path::new(page), fragment) {
                broken.push(format!("{}: {page}#{fragment}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "the manual does not have these pages or headings:\n{}", broken.join("\n"));
}

#[test]
fn pages_are_recognized_in_any_text() {
    let text = "runbook: docs/README.md#use\n(see ../docs/README.md.) docs/openapi.json, docs/*.md";
    assert_eq!(pages_named_in(text).collect::<Vec<_>>(), [("docs/README.md", "use"), ("docs/README.md", "")]);
    assert!(!exists(Path::new("docs/README.md"), "no-such-heading"));
}

#[test]
fn index_links_to_every_page_of_the_manual() {
    let index = Path::new("docs/README.md");
    let text = prose(index);
    let mut missing = pages();
    missing.retain(|page| page.starts_with("docs") && page != index);
    missing.retain(|page| !links(&text).any(|link| index.with_file_name(link) == *page));
    assert!(missing.is_empty(), "the index has no link to {missing:?}");
}

#[test]
fn paths_in_backticks_exist() {
    let files = files();
    let mut stale = Vec::new();
    for page in pages() {
        for path in paths(&prose(&page)) {
            let is_there = root().join(path).exists() || files.iter().any(|file| file.ends_with(path));
            if !is_there {
                stale.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(stale.is_empty(), "the repository does not have these paths:\n{}", stale.join("\n"));
}

#[test]
fn only_paths_of_the_repository_are_checked() {
    let text =
        "`sh ci/package`, sim/a, `node.rs::step`, `member/wal`, `sim/*.patch`, `_tests.rs`, `net/src/`";
    assert_eq!(paths(text).collect::<Vec<_>>(), ["ci/package", "node.rs", "net/src/"]);
}
