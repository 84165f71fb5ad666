//! The benchmarks, and the workloads that they share with the long run and the control plane.

#![cfg(not(madsim))]

pub mod api_server;
pub mod benches;
pub mod load;
pub mod uploader;
