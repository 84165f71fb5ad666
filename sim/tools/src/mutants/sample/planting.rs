//! Builds the simulator with all changes of a sample. A change that does not compile is replaced by the next one drawn.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::change::Change;
use super::progress::Tally;
use crate::mutants::switches::{ROOT_OF_CORE, Rewritten, Switch, at_fault, with_switches};
use crate::mutants::{MutationError, Tree};

/// A file of the core without changes.
struct Source {
    text: String,
    syntax: syn::File,
}

/// The changes that are in the copy of the workspace. A change's number is its place among the drawn ones.
struct Planting<'a> {
    tree: &'a Tree,
    drawn: &'a [Change],
    sources: BTreeMap<&'a str, Source>,
    switches: BTreeMap<usize, Switch>,
    /// The number of changes that were tried.
    tried: usize,
}

/// Builds the tool, and returns its path and the first `count` changes that compile.
pub fn build(
    tree: &Tree,
    drawn: &[Change],
    count: usize,
    print: &mut dyn FnMut(&str),
) -> Result<(PathBuf, Vec<Tally>), MutationError> {
    let mut planting =
        Planting { tree, drawn, sources: BTreeMap::new(), switches: BTreeMap::new(), tried: 0 };
    planting.read(ROOT_OF_CORE)?;
    let tool = loop {
        if planting.switches.len() < count {
            // About a tenth of the changes do not compile. With spare ones, fewer builds are needed.
            planting.fill(count * 5 / 4 + 5)?;
        }
        print(&format!("building with {} changes", planting.switches.len()));
        let files = planting.write()?;
        let diagnostics = match tree.build_with_diagnostics()? {
            Ok(tool) => break tool,
            Err(diagnostics) => diagnostics,
        };
        for number in at_fault(&diagnostics, &files)? {
            planting.switches.remove(&number);
        }
    };
    let tally = |&number: &usize| {
        let change = &drawn[number];
        let line = change.changed_line(&planting.sources[change.file.as_str()].text);
        Tally { switch: number, name: change.name.clone(), line, ..Tally::default() }
    };
    let tallies: Vec<Tally> = planting.switches.keys().take(count).map(tally).collect();
    let skipped = tallies.last().map_or(0, |last| last.switch + 1 - tallies.len());
    print(&format!(
        "{} of {} changes were drawn, and {skipped} more that do not compile or are part of a constant",
        tallies.len(),
        drawn.len()
    ));
    Ok((tool, tallies))
}

impl<'a> Planting<'a> {
    fn read(&mut self, file: &'a str) -> Result<&Source, MutationError> {
        if !self.sources.contains_key(file) {
            let text = self.tree.read(file)?;
            let syntax = syn::parse_file(&text)
                .map_err(|error| MutationError::File { path: file.into(), what: error.to_string() })?;
            self.sources.insert(file, Source { text, syntax });
        }
        Ok(&self.sources[file])
    }

    /// Adds the next changes until there are `count`.
    fn fill(&mut self, count: usize) -> Result<(), MutationError> {
        while let Some(change) = self.drawn.get(self.tried).filter(|_| self.switches.len() < count) {
            let number = self.tried;
            self.tried += 1;
            let Source { text, syntax } = self.read(&change.file)?;
            let Some(switch) = Switch::of_change(number, change, text, syntax) else { continue };
            if !self.switches_in(&change.file).iter().any(|other| other.conflicts_with(&switch)) {
                self.switches.insert(number, switch);
            }
        }
        Ok(())
    }

    fn switches_in(&self, file: &str) -> Vec<&Switch> {
        let switches = self.switches.iter().filter(|(number, _)| self.drawn[**number].file == file);
        switches.map(|(_, switch)| switch).collect()
    }

    /// Writes the files with their switches into the copy.
    fn write(&self) -> Result<BTreeMap<&'a str, Rewritten>, MutationError> {
        let mut files = BTreeMap::new();
        for (&file, source) in &self.sources {
            let rewritten = Rewritten::new(&source.text, self.switches_in(file));
            match file {
                ROOT_OF_CORE => self.tree.write(file, &with_switches(&rewritten.text, self.tried))?,
                _ => self.tree.write(file, &rewritten.text)?,
            }
            files.insert(file, rewritten);
        }
        Ok(files)
    }
}
