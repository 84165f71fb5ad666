//! The files of etcd: its database (`bolt`), its snapshots (`backup`), and the data directory of a member
//! (`directory`). Nothing here uses the network.

pub mod backup;
pub mod bolt;
pub mod directory;
