//! The calls that differ between operating systems.
//!
//! `linux` and `portable` have the same items. The second serves all other Unix systems, and is compiled for macOS by
//! `ci/macos`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;
