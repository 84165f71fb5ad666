//! The pages under docs/: tests and pages that a page names exist, and the commands of the operating pages print what
//! they show.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use holdfast_tests::etcd::real_etcd;
use holdfast_tests::foreign::{WITHIN, run};
use holdfast_tests::process::{built, free_port};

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

#[test]
fn links_lead_to_pages_and_headings_that_exist() {
    let readme = text_of("../README.md");
    let mut pages =
        vec!["../README.md".to_owned(), "../ARCHITECTURE.md".to_owned(), "recipes/README.md".to_owned()];
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")).expect("the pages")
    {
        let name = entry.expect("readable").file_name().to_string_lossy().into_owned();
        if name.ends_with(".md") {
            assert!(readme.contains(&format!("(docs/{name})")), "README.md does not list {name}");
            pages.push(name);
        }
    }
    for page in pages {
        let text = text_of(&page);
        let folder = Path::new(&page).parent().expect("a file has a folder").to_path_buf();
        for link in links(&text) {
            let (target, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if target.is_empty() { page.clone() } else { folder.join(target).display().to_string() };
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(&target);
            assert!(path.exists(), "{page} links to {link}, which does not exist");
            let is_there = fragment.is_empty() || fragments(&text_of(&target)).contains(&fragment.to_owned());
            assert!(is_there, "{page} links to {link}, which has no such heading");
        }
    }
}

/// A `sh` block of a page, and the `text` blocks that follow it.
struct Example {
    script: String,
    output: Vec<String>,
}

fn examples(page: &str) -> Vec<Example> {
    let text = text_of(page);
    let mut examples: Vec<Example> = Vec::new();
    let mut block = None;
    for line in text.lines() {
        match (line.strip_prefix("```"), block) {
            (Some(language), None) => {
                block = Some(language);
                if language == "sh" {
                    examples.push(Example { script: String::new(), output: Vec::new() });
                }
            }
            (Some(_), Some(_)) => block = None,
            (None, Some("sh")) => {
                let script = &mut examples.last_mut().expect("added at its first line").script;
                script.push_str(line);
                script.push('\n');
            }
            (None, Some("text")) => {
                examples.last_mut().expect("output follows a script").output.push(line.to_owned());
            }
            _ => {}
        }
    }
    examples
}

/// A line with masked numbers, ids and times, and without the padding of table columns, since these differ between
/// runs.
fn masked(line: &str) -> String {
    let (mut masked, mut word) = (String::new(), String::new());
    for character in line.chars().chain([' ']) {
        if character.is_alphanumeric() || character == '.' {
            word.push(character);
            continue;
        }
        // Leading zeros are not printed.
        let is_id = word.chars().all(|c| c.is_ascii_hexdigit())
            && (word.len() >= 8 || word.contains(|c: char| c.is_ascii_digit()));
        let is_number = word.starts_with(|c: char| c.is_ascii_digit());
        masked.push_str(if is_id || is_number { "0" } else { &word });
        word.clear();
        if character != '─' {
            masked.push(character);
        }
    }
    masked.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Whether a line of a page describes this line of output. `...` in the page stands for any text.
fn describes(expected: &str, line: &str) -> bool {
    let parts: Vec<String> = expected.split("...").map(masked).collect();
    let [first, .., last] = parts.as_slice() else { return line == parts[0] };
    let mut rest = line;
    for part in &parts {
        let Some(at) = rest.find(part.as_str()) else { return false };
        rest = &rest[at + part.len()..];
    }
    line.starts_with(first.as_str()) && line.ends_with(last.as_str())
}

/// Runs the examples of a page in one shell, on free ports. Each line of output that the page shows must
/// appear, in any order, and a script without such lines must succeed.
fn run_page(page: &str, setup: Vec<Example>) {
    let examples: Vec<Example> = setup.into_iter().chain(examples(page)).collect();
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let tools = scratch.path().join("bin");
    std::fs::create_dir(&tools).expect("the directory is new");
    let etcd = real_etcd().map_or_else(|_| built("holdfast"), |etcd| etcd.path().to_owned());
    let programs = [
        ("holdfast", built("holdfast")),
        ("holdfastctl", built("holdfastctl")),
        ("etcdctl", built("holdfastctl")),
        ("holdfastutl", built("holdfastutl")),
        ("etcd", etcd),
    ];
    for (name, program) in programs {
        symlink(program, tools.join(name)).expect("the directory is new");
    }
    let (client, peer) = (free_port(), free_port());
    let mut script = String::new();
    for example in &examples {
        script.push_str("printf '\\n@@\\n'\n");
        script.push_str(&example.script);
        script.push_str("printf '\\n@=%s\\n' $?\n");
    }
    let script = script.replace(":2379", &format!(":{client}")).replace(":2380", &format!(":{peer}"));
    let mut command = Command::new("bash");
    command.arg("-c").arg(&script);
    command.env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH").expect("there is a path")));
    command.env("ETCDCTL_ENDPOINTS", format!("127.0.0.1:{client}"));
    // A busy machine starts three members in more than the five seconds that a client waits.
    command.env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    // A server that is started without addresses takes them from here. With flags, variables would conflict.
    if !script.contains("--listen-client-urls") {
        let (client, peer) = (format!("http://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
        command.envs([("ETCD_LISTEN_CLIENT_URLS", &client), ("ETCD_ADVERTISE_CLIENT_URLS", &client)]);
        command.envs([("ETCD_LISTEN_PEER_URLS", &peer), ("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer)]);
        command.env("ETCD_INITIAL_CLUSTER", format!("default={peer}"));
    }
    let (ended, output) = run(command, &scratch.path().join("page"), WITHIN);
    assert!(ended.is_some(), "{page} does not end:\n{output}");
    for (example, output) in examples.iter().zip(output.split("\n@@\n").skip(1)) {
        let lines: Vec<String> = output.lines().map(masked).collect();
        for expected in &example.output {
            let is_there = lines.iter().any(|line| describes(expected, line));
            assert!(is_there, "{page}: {}prints no line like\n{expected}\nbut\n{output}", example.script);
        }
        let has_succeeded = !example.output.is_empty() || output.contains("\n@=0\n");
        assert!(has_succeeded, "{page}: {}fails with\n{output}", example.script);
    }
}

/// The three members that several pages use: the first example of clustering.md.
fn three_members() -> Vec<Example> {
    examples("clustering.md").into_iter().take(1).collect()
}

#[test]
fn commands_of_the_readme_print_what_it_shows() {
    run_page("../README.md", Vec::new());
}

#[test]
fn commands_of_getting_started_print_what_it_shows() {
    run_page("getting-started.md", Vec::new());
}

#[test]
fn commands_of_the_lab_print_what_it_shows() {
    run_page("lab.md", Vec::new());
}

#[test]
fn commands_of_clustering_print_what_it_shows() {
    run_page("clustering.md", Vec::new());
}

#[test]
fn commands_of_backup_print_what_it_shows() {
    run_page("backup.md", three_members());
}

#[test]
fn commands_of_migration_print_what_it_shows() {
    run_page("migration.md", Vec::new());
}

#[test]
fn commands_of_monitoring_print_what_it_shows() {
    run_page("monitoring.md", three_members());
}

#[test]
fn commands_of_troubleshooting_print_what_it_shows() {
    run_page("troubleshooting.md", Vec::new());
}

#[test]
fn commands_of_tuning_print_what_it_shows() {
    run_page("tuning.md", Vec::new());
}
