//! Mutants as listed by cargo-mutants, and a sample of them that stays the same while the sources change.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::super::MutationError;
use holdfast_sim::rng::mix;

/// Areas of the sources, each with an equal share of the sample: name, and prefixes of the paths of its files.
pub const AREAS: [(&str, &[&str]); 4] = [
    (
        "raft glue",
        &[
            "core/src/raft/",
            "core/src/node/commit.rs",
            "core/src/node/incoming.rs",
            "core/src/node/lead.rs",
            "core/src/node/peers.rs",
            "core/src/node/proposals.rs",
            "core/src/node/requests/",
            "core/src/node/transfer.rs",
        ],
    ),
    ("log and checkpoints", &["core/src/wal/", "core/src/checkpoint/", "core/src/recover.rs"]),
    ("mvcc", &["core/src/mvcc/"]),
    ("lease", &["core/src/lease"]),
];

/// One mutant: a part of a function that is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// File, change and function. If several mutants have the same name, the later ones get a number.
    pub name: String,
    pub file: String,
    pub line: usize,
    /// Index into `AREAS`.
    pub area: usize,
    /// Bytes of the file that are replaced.
    pub span: Range<usize>,
    pub replacement: String,
    /// The function and the change to it. While this text stays the same, so does the mutant.
    pub change: String,
    /// Bytes of the function's body, including the braces.
    pub body: Range<usize>,
}

/// All mutants of the areas. `sources` receives the files that have any.
pub fn list(workspace: &Path, sources: &mut BTreeMap<String, String>) -> Result<Vec<Point>, MutationError> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command
        .args(["mutants", "--list", "--json", "--no-config", "-p", "holdfast-core"])
        .current_dir(workspace);
    let output = command.output().map_err(|error| MutationError::io(Path::new("cargo"), error))?;
    if !output.status.success() {
        let output_text = String::from_utf8_lossy(&output.stderr);
        let output_text =
            format!("{output_text}`cargo install cargo-mutants --locked` installs the missing tool");
        return Err(MutationError::Build { output: output_text });
    }
    let listed: Vec<Value> =
        serde_json::from_slice(&output.stdout).map_err(|error| unexpected_output(&error.to_string()))?;
    let mut points = Vec::new();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for mutant in &listed {
        let file = mutant["file"].as_str().ok_or_else(|| unexpected_output("a mutant without a file"))?;
        let Some(area) = area_of(file) else { continue };
        if !sources.contains_key(file) {
            let path = workspace.join(file);
            let text = std::fs::read_to_string(&path).map_err(|error| MutationError::io(&path, error))?;
            sources.insert(file.to_owned(), text);
        }
        // Code outside of functions is constant, so it cannot be switched at run time.
        if mutant["function"].is_null() {
            continue;
        }
        let mut point =
            read(mutant, file, area, &sources[file]).ok_or_else(|| unexpected_output(&mutant.to_string()))?;
        let count = counts.entry(point.name.clone()).or_default();
        *count += 1;
        if *count > 1 {
            point.name += &format!(" ({count})");
        }
        points.push(point);
    }
    let bodies: Vec<(String, Range<usize>)> =
        points.iter().map(|point| (point.file.clone(), point.body.clone())).collect();
    // A function inside of another one would be copied twice.
    points.retain(|point| {
        !bodies.iter().any(|(file, body)| *file == point.file && is_inside(&point.body, body))
    });
    Ok(points)
}

fn unexpected_output(what: &str) -> MutationError {
    MutationError::File {
        path: "cargo mutants --list --json".into(),
        what: format!("not as expected: {what}"),
    }
}

fn area_of(file: &str) -> Option<usize> {
    AREAS.iter().position(|(_, paths)| paths.iter().any(|path| file.starts_with(path)))
}

fn is_inside(body: &Range<usize>, other: &Range<usize>) -> bool {
    other.start < body.start && body.end < other.end
}

fn read(mutant: &Value, file: &str, area: usize, text: &str) -> Option<Point> {
    let (span, function) = (range(&mutant["span"], text)?, range(&mutant["function"]["span"], text)?);
    // `FILE:LINE:COLUMN: CHANGE`
    let (_, change) = mutant["name"].as_str()?.strip_prefix(file)?.split_once(": ")?;
    let body = function.start + body_start(&text[function.clone()])?..function.end;
    let replacement = mutant["replacement"].as_str()?;
    Some(Point {
        name: format!("{file}: {change}"),
        file: file.to_owned(),
        line: mutant["span"]["start"]["line"].as_u64()? as usize,
        area,
        change: format!("{} {replacement} {}", span.start.checked_sub(body.start)?, &text[body.clone()]),
        span,
        replacement: replacement.to_owned(),
        body,
    })
}

/// The bytes of a text between two positions. Lines and columns are counted from 1, columns in characters.
fn range(span: &Value, text: &str) -> Option<Range<usize>> {
    let position = |end: &str| {
        let (line, column) = (span[end]["line"].as_u64()? as usize, span[end]["column"].as_u64()? as usize);
        let start: usize = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
        let before = text[start..].char_indices().nth(column - 1).map_or(text.len() - start, |(at, _)| at);
        Some(start + before)
    };
    Some(position("start")?..position("end")?)
}

/// Where the body of a function begins: at the first brace outside of comments, attributes and parentheses.
fn body_start(function: &str) -> Option<usize> {
    let (mut depth, mut is_comment) = (0, false);
    for (at, character) in function.char_indices() {
        match character {
            '\n' => is_comment = false,
            _ if is_comment => {}
            '/' if function[at..].starts_with("//") => is_comment = true,
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            '{' if depth == 0 => return Some(at),
            _ => {}
        }
    }
    None
}

/// A random order, each prefix of which is a fair sample: areas take turns, and the seed determines the order within an
/// area. The relative order of two mutants stays the same when sources change.
pub fn shuffle(mut points: Vec<Point>, seed: u64) -> Vec<Point> {
    points.sort_by_cached_key(|point| mix(seed, point.name.as_bytes()));
    let mut counts = [0; AREAS.len()];
    let mut turns: Vec<(usize, Point)> = Vec::new();
    for point in points {
        turns.push((counts[point.area], point.clone()));
        counts[point.area] += 1;
    }
    turns.sort_by_key(|(turn, point)| (*turn, point.area));
    turns.into_iter().map(|(_, point)| point).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEXT: &str = "/// Ünlike {a}.\n#[must_use]\nfn f(x: [u8; 2]) -> bool {\n    x[0] < x[1]\n}\n";

    #[test]
    fn mutant_is_read_with_its_function() {
        let position = |line: u64, column: u64| json!({ "line": line, "column": column });
        let mutant = json!({
            "name": "core/src/wal/x.rs:4:10: replace < with > in f", "replacement": ">",
            "span": { "start": position(4, 10), "end": position(4, 11) },
            "function": { "span": { "start": position(1, 1), "end": position(5, 2) } },
        });
        let point = read(&mutant, "core/src/wal/x.rs", 1, TEXT).expect("the entry is complete");
        assert_eq!((point.name.as_str(), point.line), ("core/src/wal/x.rs: replace < with > in f", 4));
        assert_eq!((&TEXT[point.span], &TEXT[point.body]), ("<", "{\n    x[0] < x[1]\n}"));
    }

    #[test]
    fn sample_alternates_areas_and_is_stable_when_a_mutant_is_added() {
        let point = |n: usize| Point {
            name: format!("{n}"),
            file: String::new(),
            line: 1,
            area: n % 2,
            span: 0..0,
            replacement: String::new(),
            change: String::new(),
            body: 0..0,
        };
        let shuffled = shuffle((0..40).map(point).collect(), 7);
        assert!(shuffled.iter().enumerate().all(|(at, point)| point.area == at % 2), "{shuffled:?}");
        let mut more = shuffle((0..42).map(point).collect(), 7);
        more.retain(|point| point.name != "40" && point.name != "41");
        let of_area = |points: &[Point]| points.iter().filter(|p| p.area == 0).cloned().collect::<Vec<_>>();
        assert_eq!(of_area(&more), of_area(&shuffled));
    }
}
