//! Profiles: the kinds of faults that a group of runs concentrates on.

use holdfast_scenarios::named_enum;

use crate::rng::Rng;

named_enum! {
    /// A kind of run. Targeted faults find bugs that rare random ones miss.
    pub enum Profile {
        /// A few faults of every kind.
        Standard = "standard",
        /// Crashes while bytes are unsynced, and between two effects of one turn.
        TargetedCrashes = "targeted-crashes",
        /// Flushes that take up to seconds, and stalls.
        SlowDisk = "slow-disk",
        /// Full disks and quotas.
        FullDisk = "full-disk",
        /// Bits of stored files flip between two runs of a process, and bits of checkpoints while it runs.
        BitRot = "bit-rot",
        /// No faults. A failure here is a simple bug, or a bug in the oracle.
        NoFaults = "no-faults",
        /// Many elections: short timeouts, crashes just after a granted vote, quick restarts.
        Votes = "votes",
        /// Leaders that are cut off while their clocks run slowly, and late or repeated messages: looks for stale
        /// reads.
        StaleReads = "stale-reads",
        /// Leases with inaccurate clocks and changing leaders.
        LeaseClocks = "lease-clocks",
        /// Watches on members that are cut off and lag.
        WatchPartitions = "watch-partitions",
        /// All members lose power at once, repeatedly.
        PowerLoss = "power-loss",
        /// Leaders that are cut off.
        LeaderIsolation = "leader-isolation",
        /// Members that lag so far that they need a snapshot.
        LaggingMembers = "lagging-members",
        /// Users, roles and tokens that change while requests are in progress.
        Auth = "auth",
        /// Members are added, promoted and removed, and transfer leadership.
        Membership = "membership",
        /// Lost disks, and members that are replaced.
        Wipes = "wipes",
        /// No faults, but distant members, work that takes time, and clients that request far too much.
        Greedy = "greedy",
        /// Downgrades, backups and members that transfer leadership before they stop.
        Maintenance = "maintenance",
        /// One member stores another value than the others. The members' own integrity checks have to report it.
        Divergence = "divergence",
        /// The members begin with etcd, and change to Holdfast one by one, under the faults of another profile.
        FromEtcd = "from-etcd",
        /// Values up to the largest allowed size, and entries with thousands of keys.
        Large = "large",
    }
}

impl Profile {
    /// The profile of a seed if none is given.
    pub fn of_seed(seed: u64) -> Profile {
        Profile::ALL[Rng::named(seed, "profile").weighted(&Profile::ALL.map(Profile::weight))]
    }

    /// How often seeds draw this profile, in relation to the others.
    fn weight(self) -> u32 {
        match self {
            Profile::Standard => 70,
            Profile::TargetedCrashes => 44,
            Profile::Auth | Profile::Membership => 17,
            Profile::Divergence => 11,
            Profile::Votes | Profile::StaleReads | Profile::LeaderIsolation | Profile::FromEtcd => 13,
            Profile::Wipes => 11,
            Profile::SlowDisk | Profile::FullDisk | Profile::BitRot | Profile::PowerLoss => 10,
            Profile::LeaseClocks | Profile::WatchPartitions | Profile::LaggingMembers => 10,
            Profile::Greedy | Profile::Maintenance => 6,
            Profile::NoFaults => 5,
            Profile::Large => 4,
        }
    }

    /// The profile whose faults this one has.
    pub fn faults(self) -> Profile {
        match self {
            Profile::Greedy | Profile::Divergence => Profile::NoFaults,
            Profile::Maintenance => Profile::Standard,
            other => other,
        }
    }

    /// Whether the histories of its clients can be checked without the log: they are correct, and not too large.
    pub fn suits_blackbox(self) -> bool {
        !matches!(self, Profile::Large | Profile::Greedy | Profile::Divergence)
    }

    /// Whether the profile is about membership changes.
    pub fn changes_members(self) -> bool {
        matches!(self, Profile::Membership | Profile::Wipes)
    }

    /// Whether the profile makes no sense with a single member.
    pub fn needs_peers(self) -> bool {
        matches!(
            self,
            Profile::Votes
                | Profile::StaleReads
                | Profile::WatchPartitions
                | Profile::LeaderIsolation
                | Profile::LaggingMembers
                | Profile::Wipes
                | Profile::Divergence
                | Profile::FromEtcd
        )
    }
}
