//! The tool that runs seeds with a mutant.
//!
//! A build takes longer than the seeds of most mutants. So those that change only the bodies of the core's functions
//! share one build, in which a switch selects the body. Each other mutant is built alone.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_sim::rng::mix;
use syn::visit::Visit;

use super::switches::{ROOT_OF_CORE, Rewritten, Switch, VARIABLE, at_fault, with_switches};
use super::{MutationError, Patch, Tree};

/// A built tool.
#[derive(Clone, Debug)]
pub struct Tool {
    path: PathBuf,
    /// The switch that turns its mutant on.
    switch: Option<usize>,
}

impl Tool {
    /// A tool without switches.
    pub fn at(path: &Path) -> Tool {
        Tool { path: path.to_owned(), switch: None }
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.envs(self.switch.map(|number| (VARIABLE, number.to_string())));
        command
    }
}

/// Builds the tools of all mutants of a ring, when they are needed.
pub struct Tools<'a> {
    tree: &'a Tree,
    /// The number of a mutant's switch is its index.
    patches: Vec<Patch>,
    shared_tool: PathBuf,
    /// Shape: the digest of the sources and mutants of `shared_tool`, and the numbers of its switches.
    shared_list: PathBuf,
}

/// The switches of one mutant, each with its file.
type Switches<'a> = Vec<(&'a str, Switch)>;

impl<'a> Tools<'a> {
    /// The shared build is kept in `folder`, until the sources or the mutants change.
    pub fn new(tree: &'a Tree, folder: &Path, patches: Vec<Patch>) -> Tools<'a> {
        Tools { tree, patches, shared_tool: folder.join("shared"), shared_list: folder.join("shared.txt") }
    }

    /// The tool is valid until the next call. Errors: the mutant does not apply or build.
    pub fn with(&self, patch: &Patch) -> Result<Tool, MutationError> {
        let number = self.patches.iter().position(|known| known == patch).expect("it is of this ring");

        if changes_only_the_core(patch) && self.shared_switches()?.contains(&number) {
            Ok(Tool { path: self.shared_tool.clone(), switch: Some(number) })
        } else {
            Ok(Tool::at(&self.tree.build_with_patch(patch)?))
        }
    }

    /// Builds the shared tool unless it is current, and returns the numbers of its switches.
    fn shared_switches(&self) -> Result<Vec<usize>, MutationError> {
        let digest = self.patches.iter().fold(self.tree.digest, |sum, patch| mix(sum, patch.diff.as_bytes()));
        let digest = format!("{digest:016x}");

        let stored = fs::read_to_string(&self.shared_list).unwrap_or_default();
        if let Some(numbers) = stored.strip_prefix(&digest) {
            return Ok(numbers.split_whitespace().filter_map(|number| number.parse().ok()).collect());
        }

        // If this process ends during the build, the list must not describe the earlier tool.
        let write_list = |text: String| {
            fs::write(&self.shared_list, text).map_err(|error| MutationError::io(&self.shared_list, error))
        };
        write_list(String::new())?;
        let numbers = self.build_shared()?;
        write_list(numbers.iter().fold(digest, |text, number| format!("{text} {number}")))?;
        Ok(numbers)
    }

    fn build_shared(&self) -> Result<Vec<usize>, MutationError> {
        let mut sources = BTreeMap::from([(ROOT_OF_CORE, self.tree.read(ROOT_OF_CORE)?)]);
        let mut mutants = BTreeMap::new();
        for (number, patch) in self.patches.iter().enumerate().filter(|(_, it)| changes_only_the_core(it)) {
            for file in &patch.files {
                sources.insert(file, self.tree.read(file)?);
            }
            if let Some(switches) = self.switches_of(number, patch, &sources)? {
                mutants.insert(number, switches);
            }
        }

        let tool = loop {
            let files = self.write_switches(&sources, &mutants)?;
            match self.tree.build_with_diagnostics()? {
                Ok(tool) => break tool,
                // For example, two bodies return closures, whose types differ.
                Err(diagnostics) => {
                    let refused = at_fault(&diagnostics, &files)?;
                    mutants.retain(|number, _| !refused.contains(number));
                }
            }
        };
        fs::copy(tool, &self.shared_tool).map_err(|error| MutationError::io(&self.shared_tool, error))?;

        for (file, source) in &sources {
            self.tree.write(file, source)?;
        }
        Ok(mutants.into_keys().collect())
    }

    /// `None`: the mutant changes more than the bodies of functions.
    fn switches_of<'p>(
        &self,
        number: usize,
        patch: &'p Patch,
        sources: &BTreeMap<&str, String>,
    ) -> Result<Option<Switches<'p>>, MutationError> {
        let mut switches = Vec::new();
        for (file, changed) in patch.files.iter().zip(self.tree.read_with(patch)?) {
            let Some(of_file) = switch_bodies(number, &sources[file.as_str()], &changed) else {
                return Ok(None);
            };
            switches.extend(of_file.into_iter().map(|switch| (file.as_str(), switch)));
        }
        Ok(Some(switches))
    }

    fn write_switches<'p>(
        &self,
        sources: &BTreeMap<&'p str, String>,
        mutants: &BTreeMap<usize, Switches<'_>>,
    ) -> Result<BTreeMap<&'p str, Rewritten>, MutationError> {
        let mut files = BTreeMap::new();
        for (&file, source) in sources {
            let switches = mutants.values().flatten().filter(|(name, _)| *name == file);
            let rewritten = Rewritten::new(source, switches.map(|(_, switch)| switch).collect());

            match file {
                ROOT_OF_CORE => self.tree.write(file, &with_switches(&rewritten.text))?,
                _ => self.tree.write(file, &rewritten.text)?,
            }
            files.insert(file, rewritten);
        }
        Ok(files)
    }
}

fn changes_only_the_core(patch: &Patch) -> bool {
    patch.files.iter().all(|file| file.starts_with("core/src/"))
}

/// A switch for each function whose body differs. `None`: something else differs too.
fn switch_bodies(number: usize, source: &str, changed: &str) -> Option<Vec<Switch>> {
    let old_bodies = Bodies::of(source)?;
    let new_bodies = Bodies::of(changed)?;
    if old_bodies.text_between(source) != new_bodies.text_between(changed) {
        return None;
    }

    let pairs = old_bodies.0.into_iter().zip(new_bodies.0);
    let different = pairs.filter(|(old, new)| source[old.clone()] != changed[new.clone()]);
    Some(
        different
            .map(|(old, new)| Switch::returning(number, old.start, &format!("{{{}}}", &changed[new])))
            .collect(),
    )
}

/// The bytes between the braces of each function in a file. Constant functions cannot ask for a switch.
#[derive(Default)]
struct Bodies(Vec<Range<usize>>);

impl Bodies {
    fn of(source: &str) -> Option<Bodies> {
        let mut bodies = Bodies::default();
        bodies.visit_file(&syn::parse_file(source).ok()?);
        Some(bodies)
    }

    fn add(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let braces = body.brace_token.span;
        if signature.constness.is_none() {
            self.0.push(braces.open().byte_range().end..braces.close().byte_range().start);
        }
    }

    fn text_between<'t>(&self, source: &'t str) -> Vec<&'t str> {
        let starts = std::iter::once(0).chain(self.0.iter().map(|body| body.end));
        let ends = self.0.iter().map(|body| body.start).chain([source.len()]);
        starts.zip(ends).map(|(start, end)| &source[start..end]).collect()
    }
}

impl Visit<'_> for Bodies {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.add(&function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        self.add(&function.sig, &function.block);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str =
        "const A: u8 = 1; const fn c() { 2 } fn f() { 3 } impl S { fn g() { 4 } fn h() { 5 } }";

    fn rewrite(changed: &str) -> Option<String> {
        let switches = switch_bodies(7, SOURCE, changed)?;
        Some(Rewritten::new(SOURCE, switches.iter().collect()).text.replace("crate::switches::", ""))
    }

    #[test]
    fn each_changed_body_is_behind_the_switch() {
        let expected = SOURCE
            .replace("{ 3 }", "{if on(7) { return { 30 }; }  3 }")
            .replace("{ 5 }", "{if on(7) { return { 50 }; }  5 }");

        assert_eq!(rewrite(&SOURCE.replace('3', "30").replace('5', "50")), Some(expected));
    }

    #[test]
    fn other_changes_need_their_own_build() {
        for (old, new) in [("1", "10"), ("2", "20"), ("g()", "g(a: u8)"), ("fn h", "fn i() {} fn h")] {
            assert_eq!(rewrite(&SOURCE.replace(old, new)), None, "{new}");
        }
    }
}
