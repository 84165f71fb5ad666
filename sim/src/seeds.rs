//! The base from which tests derive their seeds.
//!
//! It is stored here, so that `cargo test` repeats its runs, and fails only for what a change has caused. `ci/search`
//! and `ci/release` draw new seeds.

use crate::rng::parse_seed;

const BASE: u64 = 0x686f_6c64_6661_7374;

/// The stored base, or the one in `HOLDFAST_SIM_BASE`.
pub fn base() -> u64 {
    let parse =
        |text: String| parse_seed(&text).unwrap_or_else(|error| panic!("HOLDFAST_SIM_BASE={text}: {error}"));
    std::env::var("HOLDFAST_SIM_BASE").map_or(BASE, parse)
}
