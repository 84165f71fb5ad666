//! The model of a cluster, and what needs attention in it.
//!
//! Nothing here does I/O or reads a clock: `read` supplies the responses, and `output` prints the results.

pub mod etcd_move;
pub mod findings;
pub mod hashes;
pub mod overview;
pub mod past;
pub mod probe;
pub mod problem;
pub mod settings;
pub mod split;
#[cfg(test)]
mod tests;
pub mod witness;
