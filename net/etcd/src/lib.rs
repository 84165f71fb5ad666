//! The files of etcd: its database (`bolt`), its snapshots (`backup`), and the data directory of a member
//! (`directory`). Nothing here uses the network.

pub mod backup;
pub mod bolt;
pub mod directory;

/// Whether a number can be an index or a term of Raft. No cluster reaches the higher ones, and calculations with them
/// could overflow.
fn is_position(number: &u64) -> bool {
    i64::try_from(*number).is_ok()
}
