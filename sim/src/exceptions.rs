//! The cases in which a check forgives a timeout, a refusal or a lack of progress, or in which a fault is held back.
//!
//! A run counts how often each was the only excuse. One that is never needed can go, and one that is needed often may
//! hide a fault of the product.

macro_rules! exceptions {
    ($($variant:ident = $name:literal, $reason:literal, $guarantee:expr;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Exception { $(#[doc = $reason] $variant,)* }

        impl Exception {
            pub const ALL: &'static [Exception] = &[$(Exception::$variant,)*];

            pub fn name(self) -> &'static str {
                match self { $(Exception::$variant => $name,)* }
            }

            pub fn reason(self) -> &'static str {
                match self { $(Exception::$variant => $reason,)* }
            }

            /// The words of `docs/use/guarantees.md` that allow it. `None`: it is wider than any guarantee.
            pub fn guarantee(self) -> Option<&'static str> {
                match self { $(Exception::$variant => $guarantee,)* }
            }
        }
    };
}

exceptions! {
    NoLeader = "no-leader",
        "A request times out at a member that has lately had no leader, or another one.",
        Some("Without a quorum, writes and linearizable reads fail or time out until it is back.");
    SlowQuorum = "slow-quorum",
        "A request times out while its member, the leader, or one of every quorum is slow.",
        Some("No latency is guaranteed.");
    DelayedMessages = "delayed-messages",
        "A request times out while messages are held back.",
        Some("That costs only availability.");
    LostQuestions = "lost-questions",
        "A read or a renewal times out while messages are lost again and again.",
        Some("That costs only availability.");
    LostCopies = "lost-copies",
        "A write times out while forwarded proposals are lost again and again.",
        Some("That costs only availability.");
    DroppedProposal = "dropped-proposal",
        "A request times out while the leader hands over, or has no room for entries.",
        Some("No latency is guaranteed.");
    LateRevocation = "late-revocation",
        "A renewal times out while the revocation of its lease waits.",
        Some("A lease can expire late");
    MoveFromEtcd = "move-from-etcd",
        "A request times out while etcd may lead, since nothing is repeated then.",
        Some("During a move from etcd, it does not.");
    RemovedMember = "removed-member",
        "A request times out at a member that has been removed.",
        Some("Without a quorum, writes and linearizable reads fail or time out until it is back.");
    FailedTransfer = "failed-transfer",
        "A transfer of leadership times out.",
        None;
    ForwardedPromotion = "forwarded-promotion",
        "A forwarded promotion of a learner is lost, or gets the error of a busy leader.",
        None;
    SkippedBySnapshot = "skipped-by-snapshot",
        "A write gets a timeout in the turn that installs a snapshot.",
        Some("if a snapshot has skipped the write");
    ResponseAfterSnapshot = "response-after-snapshot",
        "A write gets an early timeout, since a snapshot has replaced the keys that it was listing.",
        Some("has removed the history that its response lists");
    UnsafeChange = "unsafe-change",
        "A forwarded change of members gets a timeout instead of being repeated.",
        Some("if a lost change of members is no longer safe to repeat");
    UnappliedEntries = "unapplied-entries",
        "A request is refused while too many entries wait to be applied.",
        Some("A write gets `too many requests` while earlier ones fill");
    UncommittedBytes = "uncommitted-bytes",
        "A leader refuses a write while its unapplied entries may fill their limit.",
        Some("A write gets `too many requests` while earlier ones fill");
    PromisedMemory = "promised-memory",
        "A write is refused while the other writes of its member may fill their memory.",
        Some("A write gets `too many requests` while earlier ones fill");
    LeaderOutOfReach = "leader-out-of-reach",
        "A member of the healed majority is not served, since it is cut off from the leader.",
        Some("A member that is cut off only from the leader");
    WaitingMember = "waiting-member",
        "The healed majority need not make progress, since one of its members waits.",
        Some("It recovers by itself when it has reached all other voters.");
    EarlierVoters = "earlier-voters",
        "The healed majority has not heard of a change, and is no quorum of the earlier voters.",
        None;
    LeaseAfterWait = "lease-after-wait",
        "Leases begin again when a member stops waiting in a cluster without a leader.",
        Some("No lease expires while the cluster has no leader.");
    VoterGone = "voter-gone",
        "A damaged member that waits for a lost voter is switched off after the faults.",
        Some("If one is gone for good, an operator");
    DisksOfMajority = "disks-of-majority",
        "No disk is lost, since a quorum needs each one.",
        Some("The disks of a majority keep what they have flushed.");
    UnnoticedEmptyDisk = "unnoticed-empty-disk",
        "An empty member is stopped before it helps one that has not seen it with more.",
        Some("B is empty or an older copy, and C has not seen it with more.");
    VanishedAppend = "vanished-append",
        "A member is kept down if its last append has vanished, and another voter lacks it.",
        None;
    LeavingLeader = "leaving-leader",
        "A removed leader is not crashed while it tells the others of its removal.",
        None;
}

/// How often each exception was the only excuse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Excuses([u64; Exception::ALL.len()]);

impl Excuses {
    pub fn count(&mut self, exception: Exception) {
        self.0[exception as usize] += 1;
    }

    /// Returns `applies`, and counts the exception if it does.
    pub fn accept(&mut self, exception: Exception, applies: bool) -> bool {
        self.accept_any(&[(exception, applies)])
    }

    /// Whether one of these exceptions applies.
    pub fn accept_any(&mut self, candidates: &[(Exception, bool)]) -> bool {
        let mut applying = candidates.iter().filter(|(_, applies)| *applies);
        let Some((first, _)) = applying.next() else { return false };

        if applying.next().is_none() {
            self.count(*first);
        }
        true
    }

    pub fn of(&self, exception: Exception) -> u64 {
        self.0[exception as usize]
    }

    pub fn add(&mut self, other: &Excuses) {
        self.0.iter_mut().zip(other.0).for_each(|(count, more)| *count += more);
    }
}

#[cfg(test)]
mod tests {
    use super::Exception::{NoLeader, SlowQuorum};
    use super::*;

    #[test]
    fn quoted_guarantees_are_in_the_manual() {
        let manual =
            std::fs::read_to_string("../docs/use/guarantees.md").expect("tests run in their package");
        let manual = manual.split_whitespace().collect::<Vec<_>>().join(" ");

        for words in Exception::ALL.iter().filter_map(|exception| exception.guarantee()) {
            assert!(manual.contains(words), "{words}");
        }
    }

    #[test]
    fn only_a_sole_excuse_is_counted() {
        let mut excuses = Excuses::default();

        assert!(!excuses.accept_any(&[(NoLeader, false), (SlowQuorum, false)]));
        assert!(excuses.accept_any(&[(NoLeader, true), (SlowQuorum, true)]));
        assert!(excuses.accept_any(&[(NoLeader, false), (SlowQuorum, true)]));
        assert_eq!([excuses.of(NoLeader), excuses.of(SlowQuorum)], [0, 1]);
    }
}
