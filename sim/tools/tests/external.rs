//! Tests that need other programs: a browser, Go or git. Each runs only if its group is selected.

mod browser;
mod patches;
mod porcupine;
