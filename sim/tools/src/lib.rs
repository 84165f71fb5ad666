//! The tools of ring 1, which `cargo sim` runs: they explain and shrink failed runs, plant bugs in the product, and test the
//! checks of the simulator with wrong histories.

pub mod demo;
pub mod every_effect;
pub mod examples;
pub mod explain;
pub mod incident;
pub mod mutants;
pub mod shrink;
pub mod story;
