//! The cases in which a check forgives a timeout, a refusal or a lack of progress, or in which a fault is held back.
//!
//! A run counts how often each was the only excuse. One that is never needed can go, and one that is needed often may
//! hide a fault of the product.

macro_rules! exceptions {
    ($($variant:ident = $name:literal, $reason:literal, $guarantee:literal;)*) => {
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

            /// The words of `docs/use/guarantees.md` that allow it.
            pub fn guarantee(self) -> &'static str {
                match self { $(Exception::$variant => $guarantee,)* }
            }
        }
    };
}

exceptions! {
    SkippedBySnapshot = "skipped-by-snapshot",
        "A write gets an early timeout, since its member has installed a snapshot.",
        "if a snapshot has skipped the write, or has removed the history that its response lists";
    UnsafeChange = "unsafe-change",
        "A change of members gets an early timeout instead of being repeated.",
        "if a lost change of members is no longer safe to repeat";
    LateRevocation = "late-revocation",
        "Without a fault, a renewal times out while a slow leader has not revoked its lease yet.",
        "A lease can expire late";
    LeaderOutOfReach = "leader-out-of-reach",
        "A member of the healed majority is not served, since it is cut off from the leader.",
        "A member that is cut off only from the leader";
    WaitingMember = "waiting-member",
        "The healed majority need not make progress, since one of its members waits.",
        "It recovers by itself when it has reached all other voters.";
    EarlierVoters = "earlier-voters",
        "The healed majority does not know of a change, and is no quorum of the earlier voters.",
        "Without a quorum, writes and linearizable reads fail or time out until it is back.";
    LeaseAfterWait = "lease-after-wait",
        "Leases begin again when a member stops waiting in a cluster without a leader.",
        "No lease expires while the cluster has no leader.";
    VoterGone = "voter-gone",
        "A damaged member that waits for a lost voter is switched off after the faults.",
        "If one is gone for good, an operator";
    DisksOfMajority = "disks-of-majority",
        "No disk is lost, since a quorum needs each one.",
        "The disks of a majority keep what they have flushed.";
    UnnoticedEmptyDisk = "unnoticed-empty-disk",
        "An empty member is stopped before it helps one that has not seen it with more.",
        "B is empty or an older copy, and C has not seen it with more.";
    VanishedAppend = "vanished-append",
        "A member is kept down if its last append has vanished, and another voter lacks it.",
        "The last write of B has vanished";
    NoLeader = "no-leader",
        "In ring 2, a write may be lost during a single fault if an election is slow.",
        "Without a quorum, writes and linearizable reads fail or time out until it is back.";
    BlockedConnections = "blocked-connections",
        "In ring 2, a failover is not timed while a firewall blocks connections.",
        "That costs only availability.";
    LateJoin = "late-join",
        "In ring 2, a joining member gives up if faults hide the others for its whole timeout.",
        "That costs only availability.";
    RemovalNotice = "removal-notice",
        "In ring 2, a removed member still runs when the clients have left.",
        "A removed member that may have led";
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

    /// The exceptions that were needed, as in `no-leader:3,late-join:1`.
    pub fn describe(&self) -> String {
        let needed = Exception::ALL.iter().filter(|exception| self.of(**exception) > 0);
        let counts: Vec<String> = needed.map(|it| format!("{}:{}", it.name(), self.of(*it))).collect();

        if counts.is_empty() { "none".to_owned() } else { counts.join(",") }
    }

    pub fn add(&mut self, other: &Excuses) {
        self.0.iter_mut().zip(other.0).for_each(|(count, more)| *count += more);
    }
}

#[cfg(test)]
mod tests {
    use super::Exception::{LateJoin, NoLeader};
    use super::*;

    #[test]
    fn quoted_guarantees_are_in_the_manual() {
        let manual = include_str!("../../docs/use/guarantees.md");
        let manual = manual.split_whitespace().collect::<Vec<_>>().join(" ");

        for words in Exception::ALL.iter().map(|exception| exception.guarantee()) {
            assert!(manual.contains(words), "{words}");
        }
    }

    #[test]
    fn only_a_sole_excuse_is_counted() {
        let mut excuses = Excuses::default();

        assert!(!excuses.accept_any(&[(NoLeader, false), (LateJoin, false)]));
        assert!(excuses.accept_any(&[(NoLeader, true), (LateJoin, true)]));
        assert!(excuses.accept_any(&[(NoLeader, false), (LateJoin, true)]));
        assert_eq!([excuses.of(NoLeader), excuses.of(LateJoin)], [0, 1]);
        assert_eq!(excuses.describe(), "late-join:1");
    }
}
