//! Marks: events that must happen now and then, as otherwise a set of seeds proves little.
//!
//! Each mark is counted in every run, and the counts of all seeds are added. If a count stays at zero in thousands of
//! seeds, then a fault, a workload or the core does not reach the situation that it should.

macro_rules! marks {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// An event that must happen in some runs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mark { $($(#[$doc])* $name,)* }

        impl Mark {
            pub const ALL: &'static [Mark] = &[$(Mark::$name,)*];

            pub fn name(self) -> &'static str {
                match self { $(Mark::$name => stringify!($name),)* }
            }

            /// The mark with this name. Upper and lower case are equivalent.
            pub fn by_name(name: &str) -> Option<Mark> {
                Mark::ALL.iter().copied().find(|mark| mark.name().eq_ignore_ascii_case(name))
            }
        }
    };
}

marks! {
    /// The leader changed while a client waited for the response to a write.
    LeaderChangeUnderWrite,
    /// Two members considered themselves leader at the same time.
    TwoLeaders,
    /// Two members requested votes in the same term.
    SplitVote,
    /// Uncommitted entries of a follower were overwritten by a later leader.
    TailOverwritten,
    /// A torn write at the end of the log was dropped during recovery.
    TornTailDropped,
    /// A member installed a snapshot from another one.
    SnapshotInstalled,
    /// A member installed a snapshot while watch streams were open on it.
    SnapshotUnderWatches,
    /// A member sent a second snapshot to the same member.
    SnapshotRepeated,
    /// A lease expired on another leader than the one that granted it.
    LeaseExpiredOnSecondLeader,
    /// A leader compacted automatically.
    AutoCompacted,
    /// A leader compacted automatically, by the age of revisions from before its process started.
    CompactedAfterRestart,
    /// The wall clock of a member was hours wrong in one run of its process.
    WallClockWrong,
    /// A member reported the revision at an earlier time correctly, in a run with wrong wall clocks.
    PastRevisionReported,
    /// Forwarded commands were lost in transit.
    ForwardLost,
    /// A member crashed right after it granted a vote.
    CrashAfterVote,
    /// A member crashed with a received state on disk to which its log did not refer yet.
    CrashAfterReceived,
    /// The leader crashed.
    LeaderCrashed,
    /// The leader was paused.
    LeaderPaused,
    /// The leader was cut off from some or all other members.
    LeaderCutOff,
    /// All members lost power at once.
    Blackout,
    /// No majority of the members was running.
    QuorumDown,
    /// A late copy of a message arrived.
    LateMessage,
    /// A message arrived after its receiver had restarted.
    MessageToNextRun,
    /// A message arrived after its sender had restarted.
    MessageOfEarlierRun,
    /// A message overtook an earlier one on the same link.
    MessageOvertaken,
    /// A read arrived at a member that considered itself leader while another one led in a later term.
    ReadAtDeposedLeader,
    /// A member that does not lead responded to a lease keep-alive.
    KeepAliveThroughFollower,
    /// A lease keep-alive arrived at a member that considered itself leader while another one led in a later term.
    KeepAliveAtDeposedLeader,
    /// A member that does not lead responded to a write.
    WriteThroughFollower,
    /// A restarted member loaded a checkpoint that it had written before.
    CheckpointRestored,
    /// A running member found a damaged checkpoint, and later kept only intact ones.
    DamagedCheckpointReplaced,
    /// A running member found damage in its log, and replaced that by a checkpoint.
    DamagedLogRepaired,
    /// A member doubted the end of its log until the others had shown what it lacked.
    DoubtResolved,
    /// A restarted member applied entries while it read its log.
    AppliedDuringRecovery,
    /// A client changed to another member.
    ClientMoved,
    /// A watch was resumed on another member.
    WatchMoved,
    /// A member refused to start because of damage on its disk.
    DamageRefused,
    /// A write of the log waited for space on a full disk.
    LogWaitedForSpace,
    /// A process ended because its disk failed.
    StoppedByDiskError,
    /// One member was out of space while another was not.
    NoSpaceOnOne,
    /// A member refused an invalid message.
    InvalidMessageRefused,
    /// An entry was refused because users or roles had changed after it was proposed.
    AuthRevisionOld,
    /// Users changed during a login, so the member checked the password again.
    LoginRetried,
    /// A login succeeded.
    LoginDone,
    /// A login was refused because of its name or password.
    LoginRefused,
    /// A token was refused.
    TokenRefused,
    /// A put was denied for missing permission.
    PutDenied,
    /// A delete was denied for missing permission.
    DeleteDenied,
    /// A transaction was denied for missing permission.
    TxnDenied,
    /// A range request was denied for missing permission.
    RangeDenied,
    /// A lease request was denied for missing permission.
    LeaseDenied,
    /// An administrative request was denied for missing permission.
    AdminDenied,
    /// A watch was denied for missing permission.
    WatchDenied,
    /// A member installed a snapshot while auth was on.
    SnapshotUnderAuth,
    /// A lease expired while auth was on.
    LeaseExpiredUnderAuth,
    /// A voter was added.
    VoterAdded,
    /// A learner was added.
    LearnerAdded,
    /// A member was removed.
    MemberRemoved,
    /// A learner was promoted to voter.
    LearnerPromoted,
    /// The membership changed during a partition.
    MembersChangedWhileCut,
    /// A learner was promoted during a partition.
    LearnerPromotedWhileCut,
    /// A leader applied its own removal.
    LeaderRemovedItself,
    /// A removed member was started again, and stopped.
    RemovedMemberRefused,
    /// A message from a removed member arrived.
    MessageOfRemovedMember,
    /// A message for a removed member arrived at another member that has its address.
    MessageForFormerMember,
    /// A new member started from a snapshot.
    JoinedBySnapshot,
    /// A member was started before the entry that adds it was committed.
    JoinedBeforeAdded,
    /// Leadership was transferred on request.
    LeadershipTransferred,
    /// A requested transfer of leadership timed out.
    LeadershipTransferTimedOut,
    /// A promotion was refused because the learner lagged behind.
    LearnerNotReady,
    /// A membership change was refused because too few members had been started.
    ChangeNeedsStarted,
    /// A membership change was refused because too few members were reachable.
    ChangeNeedsHealthy,
    /// A learner refused a request that learners do not serve.
    LearnerRefuses,
    /// A member lost its disk.
    DiskLost,
    /// The leader lost its disk.
    DiskOfLeaderLost,
    /// A member that had lost its disk stopped when another one showed that it had run before.
    WipedMemberRefused,
    /// A member that had lost its disk was removed.
    WipedMemberRemoved,
    /// All members were restored from a backup.
    Restored,
    /// A member started with `--force-new-cluster`.
    ClusterForced,
    /// A learner started with `--force-new-cluster`.
    LearnerForced,
    /// A member raised the NOSPACE alarm.
    QuotaReached,
    /// The state version was raised in a cluster in which some members had started with the previous release.
    StateVersionRaised,
    /// A member converted a log of etcd with entries that it did not know to be committed.
    UncommittedEntriesConverted,
    /// Holdfast took over a cluster in which a member still ran etcd.
    TakeoverBesideEtcd,
    /// etcd logged a login while a member ran Holdfast.
    LoginBesideEtcd,
    /// A member was told that it differs from etcd.
    DiffersFromEtcd,
    /// A member converted a database of etcd with enabled authentication, and with leases.
    UsersAndLeasesConverted,
    /// A member was downgraded to the previous release, and continued.
    MemberDowngraded,
    /// A member with the previous release stopped at an entry that only later releases support.
    EarlierReleaseRefused,
    /// The leader's machine was suspended, together with its clock.
    LeaderSuspended,
    /// A read waited for the memory of its response.
    ReadWaitedForMemory,
    /// A watcher waited for the memory of a large revision.
    WatcherWaitedForMemory,
    /// A stream was closed, because it was not read while others waited.
    UnreadStreamClosed,
    /// A member dropped its data, and read a snapshot from its file.
    SnapshotReadFromFile,
    /// A follower gave up its leader because of evidence.
    LeaderEnded,
    /// A leader began a transfer because its disk was much slower than the others.
    SlowDiskHandedOver,
    /// A healed majority served its clients, while the other members stayed cut off.
    MajorityServed,
    /// A process was paused or ended between two slices of a job.
    StrikeBetweenSlices,
    /// A member had evidence that the leader had ended, which still led.
    FalseEvidence,
    /// An operator deleted leaked keys during NOSPACE.
    LeakDeleted,
    /// A member refused a write for the quota of its prefix.
    PrefixFull,
    /// A member compacted because it was nearly full.
    SpaceFreed,
    /// A member installed a snapshot while it had partly applied an entry, was reading, or was compacting.
    SnapshotDuringApply,
    SnapshotDuringRead,
    SnapshotDuringCompaction,
    /// A client read the second or a later chunk of a backup's history.
    BackupContinued,
    /// The leader found that all members run the release to which the cluster was downgraded.
    DowngradeCompleted,
    /// The cluster version was raised again after a downgrade.
    ClusterVersionRaised,
    /// An alarm named the member whose data differs.
    DivergenceReported,
    /// A member whose data differs stopped at its start.
    DivergentMemberStopped,
    /// One entry deleted a thousand keys.
    ManyKeysInOneEntry,
    /// A request without a response took effect.
    UnansweredApplied,
    /// A request without a response had no effect.
    UnansweredLost,
}

/// How often each event happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marks {
    hits: Vec<u64>,
}

impl Default for Marks {
    fn default() -> Marks {
        Marks { hits: vec![0; Mark::ALL.len()] }
    }
}

impl Marks {
    pub fn hit(&mut self, mark: Mark) {
        self.hits[mark as usize] += 1;
    }

    pub fn hit_if(&mut self, mark: Mark, happened: bool) {
        if happened {
            self.hit(mark);
        }
    }

    pub fn of(&self, mark: Mark) -> u64 {
        self.hits[mark as usize]
    }

    pub fn add(&mut self, other: &Marks) {
        for (hits, more) in self.hits.iter_mut().zip(&other.hits) {
            *hits += more;
        }
    }

    /// Counts one more run for each event that has happened in `run`.
    pub fn count_run(&mut self, run: &Marks) {
        for (runs, hits) in self.hits.iter_mut().zip(&run.hits) {
            *runs += u64::from(*hits > 0);
        }
    }

    /// Events that never happened.
    pub fn missing(&self) -> impl Iterator<Item = Mark> + '_ {
        Mark::ALL.iter().copied().filter(|mark| self.of(*mark) == 0)
    }

    /// Every mark with its count, in one line.
    pub fn table(&self) -> String {
        let counts = Mark::ALL.iter().map(|mark| format!("{}={}", mark.name(), self.of(*mark)));
        counts.collect::<Vec<_>>().join(" ")
    }
}
