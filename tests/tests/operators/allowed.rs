//! The differences from etcd that `docs/reference/metrics.md` lists.

use crate::metrics::listed;

/// Texts in which `*` stands for any characters.
pub struct Patterns(Vec<String>);

pub struct Allowed {
    /// The lines that are ignored in etcd's log and in Holdfast's, by their message, caller or detail.
    pub lines: [Patterns; 2],
    /// The samples that are ignored, by their name with or without labels.
    pub samples: Patterns,
}

impl Allowed {
    pub fn read() -> Allowed {
        let under =
            |headings: &[&str]| Patterns(headings.iter().flat_map(|heading| listed(heading)).collect());
        let timing = "## Lines that depend on timing";
        Allowed {
            lines: [
                under(&["## Lines that only etcd writes", timing]),
                under(&["## Lines that only Holdfast writes", timing]),
            ],
            samples: under(&[
                "## Metrics that count differently",
                "## Metrics that etcd does not have",
                "## Metrics that only etcd has",
                "## Metrics that stay at 0",
            ]),
        }
    }
}

impl Patterns {
    pub fn contain(&self, text: &str) -> bool {
        self.0.iter().any(|pattern| matches(pattern, text))
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(start) else { return false };
    rest.is_empty() || text.char_indices().any(|(at, _)| matches(rest, &text[at..]))
}
