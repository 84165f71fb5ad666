//! Tests that need other programs: a browser, Go or git. Only the full run has them.

mod browser;
mod patches;
mod porcupine;
