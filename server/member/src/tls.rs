//! Certificates of the ports, and keys that sign tokens.

pub mod jwt;
pub mod ports;
pub mod self_signed;
