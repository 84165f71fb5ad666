//! Figures of the three rings (docs/internals/testing.md) in one run of `cargo test`.

use std::collections::BTreeMap;

use crate::records;

/// What runs in a ring: the core in the simulator, whole servers in the simulator, or real processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ring {
    Core = 1,
    Shell = 2,
    Processes = 3,
}

impl Ring {
    const ALL: [Ring; 3] = [Ring::Core, Ring::Shell, Ring::Processes];

    fn file(self) -> String {
        format!("ring{}", self as u8)
    }
}

/// Adds figures to those of a ring, each as `name=value`. Whole numbers with the same name are added up.
pub fn record(ring: Ring, figures: &str) {
    records::append(&ring.file(), figures);
}

/// Counts an action in the tests of ring 3.
pub fn count(what: &str, how_many: usize) {
    record(Ring::Processes, &format!("{what}={how_many}"));
}

/// A line for each ring.
pub(crate) fn closing_lines() -> Vec<String> {
    let line = |ring: Ring| {
        let figures = records::read(&ring.file()).map_or("did not run".to_owned(), |figures| sum(&figures));
        format!("ring {}: {figures}", ring as u8)
    };
    Ring::ALL.map(line).to_vec()
}

/// Adds up the figures by name, in the order in which the names first occurred.
fn sum(figures: &str) -> String {
    let mut order = Vec::new();
    let mut values: BTreeMap<&str, String> = BTreeMap::new();
    for (name, value) in figures.split_whitespace().filter_map(|figure| figure.split_once('=')) {
        let before = values.get(name).map(|before| before.parse::<u64>());
        let value = match (before, value.parse::<u64>()) {
            (Some(Ok(before)), Ok(value)) => (before + value).to_string(),
            (None, _) => {
                order.push(name);
                value.to_owned()
            }
            _ => value.to_owned(),
        };
        values.insert(name, value);
    }
    order.iter().map(|name| format!("{name}={}", values[name])).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_one_name_are_added_and_texts_are_not() {
        let figures = "kills=1\nservers=3 kills=2\nmarks_missing=none wall_s=1.5\nservers=2\n";
        assert_eq!(sum(figures), "kills=3 servers=5 marks_missing=none wall_s=1.5");
    }
}
