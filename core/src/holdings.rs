//! What a node holds for its clients and for unfinished work. When both have ended, it must hold nothing.
//!
//! Each part destructures itself when it adds its holdings, so a new field does not compile until it is listed, or
//! marked as one that may stay.

/// The names and sizes of the budgets, queues, exemptions and tables that are in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings(pub Vec<(&'static str, u64)>);

impl Holdings {
    pub(crate) fn add(&mut self, name: &'static str, size: u64) {
        if size > 0 {
            self.0.push((name, size));
        }
    }

    pub(crate) fn count(&mut self, name: &'static str, count: usize) {
        self.add(name, count as u64);
    }

    pub(crate) fn flag(&mut self, name: &'static str, is_held: bool) {
        self.add(name, is_held.into());
    }
}
