//! The tools of ring 1, which `cargo sim` runs: they explain and shrink failed runs, and plant bugs in the product.

pub mod answer;
pub mod demo;
pub mod every_effect;
pub mod experiment;
pub mod explain;
mod facts;
mod faults;
pub mod findings;
pub mod guide;
pub mod incident;
pub mod inspect;
pub mod mutants;
pub mod narrator;
pub mod remedy;
pub mod shrink;
pub mod story;
