//! Many mutants in one build: each function contains its mutated bodies next to the original one, and an environment
//! variable selects the one that runs.

use std::collections::BTreeMap;
use std::ops::Range;

use super::points::Point;

/// Environment variable with the number of the active mutant. 0 or unset: none.
pub const VARIABLE: &str = "HOLDFAST_MUTANT";

const SELECTOR_FILE: &str = "core/src/lib.rs";

/// Source of the function with which the core reads the number of the active mutant.
fn selector_source() -> String {
    format!(
        "\n/// Number of the active mutant in this process.\n#[inline]\npub fn active_mutant() -> usize {{\n    \
         static NUMBER: std::sync::LazyLock<usize> = std::sync::LazyLock::new(|| {{\n        \
         std::env::var(\"{VARIABLE}\").map_or(0, |text| text.parse().expect(\"a number\"))\n    }});\n    \
         *NUMBER\n}}\n"
    )
}

/// Sources that contain mutants.
pub struct Schemata {
    /// The modified files.
    pub texts: BTreeMap<String, String>,
    bodies: Vec<Body>,
}

/// Lines of a modified file, from 1, and the numbers of the mutants that they belong to.
struct Body {
    file: String,
    lines: Range<usize>,
    numbers: Vec<usize>,
}

impl Schemata {
    /// Creates the modified sources. The mutant at index n gets the number n + 1. `lib` is the root module of the core.
    pub fn new(sources: &BTreeMap<String, String>, lib: &str, points: &[Point]) -> Schemata {
        let mut files: BTreeMap<&str, BTreeMap<usize, Vec<usize>>> = BTreeMap::new();
        for (index, point) in points.iter().enumerate() {
            files.entry(&point.file).or_default().entry(point.body.start).or_default().push(index);
        }
        let mut schemata = Schemata { texts: BTreeMap::new(), bodies: Vec::new() };
        for (file, functions) in files {
            let (source, mut text, mut copied_to) = (&sources[file], String::new(), 0);
            for (start, mutants) in functions {
                text += &source[copied_to..start];
                copied_to = schemata.add_function(file, source, &mut text, points, &mutants);
            }
            text += &source[copied_to..];
            schemata.texts.insert(file.to_owned(), text);
        }
        schemata.texts.insert(SELECTOR_FILE.to_owned(), format!("{lib}{}", selector_source()));
        schemata
    }

    /// Writes all bodies of one function. Returns where the original body ends in the source.
    fn add_function(
        &mut self,
        file: &str,
        source: &str,
        text: &mut String,
        points: &[Point],
        mutants: &[usize],
    ) -> usize {
        let line = |text: &str| text.matches('\n').count() + 1;
        let numbers: Vec<usize> = mutants.iter().map(|index| index + 1).collect();
        let body = points[mutants[0]].body.clone();
        let first_line = line(text);
        *text += "{ match crate::active_mutant() {\n";
        for (index, number) in mutants.iter().zip(&numbers) {
            let Point { span, replacement, .. } = &points[*index];
            let from = line(text);
            let (before, after) = (&source[body.start..span.start], &source[span.end..body.end]);
            *text += &format!("{number} => {before} {replacement} {after}\n");
            self.bodies.push(Body { file: file.to_owned(), lines: from..line(text), numbers: vec![*number] });
        }
        *text += &format!("_ => {}\n}} }}", &source[body.clone()]);
        // This comes after the bodies of single mutants: an error elsewhere in the function may come from any of them.
        self.bodies.push(Body { file: file.to_owned(), lines: first_line..line(text) + 1, numbers });
        body.end
    }

    /// The mutants that may have caused a compiler error at this line.
    pub fn mutants_at(&self, file: &str, line: usize) -> &[usize] {
        let body = self.bodies.iter().find(|body| body.file == file && body.lines.contains(&line));
        body.map_or(&[], |body| &body.numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mutant_has_its_own_body() {
        let source = "fn f(x: u8) -> bool {\n    x < 1\n}\nfn g() {}\n";
        let point = |replacement: &str| Point {
            name: String::new(),
            file: "core/src/x.rs".to_owned(),
            line: 2,
            area: 0,
            span: 28..29,
            replacement: replacement.to_owned(),
            change: String::new(),
            body: 20..33,
        };
        let sources = BTreeMap::from([("core/src/x.rs".to_owned(), source.to_owned())]);
        let schemata = Schemata::new(&sources, "", &[point(">"), point("==")]);
        assert_eq!(
            schemata.texts["core/src/x.rs"],
            "fn f(x: u8) -> bool { match crate::active_mutant() {\n\
             1 => {\n    x  >  1\n}\n2 => {\n    x  ==  1\n}\n_ => {\n    x < 1\n}\n} }\nfn g() {}\n"
        );
        let found = |line| schemata.mutants_at("core/src/x.rs", line);
        assert_eq!((found(3), found(6), found(9)), (&[1][..], &[2][..], &[1, 2][..]));
        assert_eq!(found(12), &[] as &[usize]);
    }
}
