//! Tests that need other programs: a browser, Go or git. `cargo test` leaves them out, and `.ci/run` runs them with
//! `cargo test --workspace --test external`.

mod browser;
mod patches;
mod porcupine;
