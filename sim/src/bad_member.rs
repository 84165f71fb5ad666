//! Whatever happens to the disks of a minority, the cluster loses nothing: real nodes on simulated disks go through the
//! table in docs/use/guarantees.md.
//!
//! These worlds have several histories and two processes with one id, which the checks of the other seeds cannot
//! follow. So they judge only what clients and operators see.

mod clients;
mod machine;
mod mishap;
mod operator;
mod story;
mod world;

pub use mishap::Mishap;
pub use story::run;
