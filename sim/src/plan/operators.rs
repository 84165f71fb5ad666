//! What operators do to a whole cluster.

/// The actions of operators that are drawn at random, besides changes of members and releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperatorPlan {
    /// Whether they request downgrades, read backups, and let leaders hand over.
    pub maintains: bool,
    /// Mean time between two restores of all members from a backup; 0: none.
    pub restore_every_ns: u64,
    /// Mean time between two forced starts; 0: none.
    pub force_every_ns: u64,
    /// Whether these two get `--keep-revisions`.
    pub keeps_revisions: bool,
}
