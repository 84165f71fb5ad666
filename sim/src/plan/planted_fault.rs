//! Planted faults of the simulator that no node can tolerate. They test that the checks detect them.

use holdfast_scenarios::named_enum;

use super::Profile;

named_enum! {
    /// A fault that the simulator plants.
    pub enum PlantedFault {
        /// Appends complete before their flush.
        PersistedTooEarly = "persisted-too-early",
        /// Flushes of files do nothing.
        FlushIsNoFlush = "flush-is-no-flush",
        /// Flushes of directories do nothing.
        NamesAreNotFlushed = "names-are-not-flushed",
        /// Clocks run twice as fast as the plan states.
        FastClock = "fast-clock",
        /// Every nth response on watch streams is lost.
        LostDelivery = "lost-delivery",
        /// Every nth response on watch streams is delivered twice.
        RepeatedDelivery = "repeated-delivery",
        /// Some requests are answered twice.
        RepeatedResponse = "repeated-response",
        /// Some ranges return an earlier response for the same range.
        StaleRange = "stale-range",
        /// Some appends after a restart are not written.
        ForgottenAppend = "forgotten-append",
        /// Appends that only change term or vote complete before their flush, so votes are sent too early.
        EarlyVote = "early-vote",
        /// Appends with entries complete before their flush, so entries are acknowledged too early.
        EarlyAck = "early-ack",
        /// A refused vote arrives as a granted one.
        GrantedVote = "granted-vote",
        /// One follower receives another entry than the leader has.
        DivergentEntry = "divergent-entry",
        /// The first read of a follower under a new leader gets a read index of the previous leader.
        StaleReadIndex = "stale-read-index",
        /// Members take turns although nothing is due.
        NeedlessTurns = "needless-turns",
        /// Credit that a watch client grants is not counted.
        IgnoredCredit = "ignored-credit",
        /// A frame reaches the disk without its last byte.
        GarbledAppend = "garbled-append",
        /// A message arrives without its last byte.
        GarbledMessage = "garbled-message",
        /// A member stops without a reason.
        HaltsWithoutReason = "halts-without-reason",
        /// A voter refuses a request as only learners do.
        LearnersRefusal = "learners-refusal",
        /// Forged messages are not counted as forged.
        UncountedForgery = "uncounted-forgery",
        /// A message has the id of another sender.
        WrongSender = "wrong-sender",
        /// A message is addressed to a member that never existed.
        WrongReceiver = "wrong-receiver",
        /// A member ignores the notice that its disk lost data, and continues.
        IgnoresDataLoss = "ignores-data-loss",
        /// The leader receives a notice that a member supports a state version which it does not support.
        FalseVersion = "false-version",
        /// The leader reports a later revision than the one at which it compacts automatically.
        EarlyCompaction = "early-compaction",
        /// One follower receives another value than the leader has. Only the members' own integrity checks can detect
        /// it.
        DivergentValue = "divergent-value",
    }
}

impl PlantedFault {
    /// Description of the fault, for use in a sentence.
    pub fn about(self) -> &'static str {
        match self {
            PlantedFault::PersistedTooEarly => "appends are reported as flushed before they are",
            PlantedFault::FlushIsNoFlush => "flushes of files do nothing",
            PlantedFault::NamesAreNotFlushed => "flushes of directories do nothing",
            PlantedFault::FastClock => "clocks run twice as fast as planned",
            PlantedFault::LostDelivery => "some watch events are lost",
            PlantedFault::RepeatedDelivery => "some watch events are delivered twice",
            PlantedFault::RepeatedResponse => "some requests get two responses",
            PlantedFault::StaleRange => "some range requests get an earlier response",
            PlantedFault::ForgottenAppend => "some appends are not written",
            PlantedFault::EarlyVote => "a vote is sent before it is on disk",
            PlantedFault::EarlyAck => "an entry is acknowledged before it is on disk",
            PlantedFault::GrantedVote => "a refused vote arrives as a granted one",
            PlantedFault::DivergentEntry => "one follower receives another entry than the leader has",
            PlantedFault::StaleReadIndex => {
                "after an election, the first read of a follower gets the read index of an earlier read"
            }
            PlantedFault::NeedlessTurns => "members take turns although nothing is due",
            PlantedFault::IgnoredCredit => "the credit that watch clients grant is not counted",
            PlantedFault::GarbledAppend => "a frame reaches the disk without its last byte",
            PlantedFault::GarbledMessage => "some messages arrive without their last byte",
            PlantedFault::HaltsWithoutReason => "a member stops without a reason",
            PlantedFault::LearnersRefusal => "a voter refuses some requests as only learners do",
            PlantedFault::UncountedForgery => "forged messages are not counted as forged",
            PlantedFault::WrongSender => "some messages contain the id of another sender",
            PlantedFault::WrongReceiver => "some messages are addressed to a member that never existed",
            PlantedFault::IgnoresDataLoss => "a member continues after a notice that its disk lost data",
            PlantedFault::FalseVersion => {
                "leaders receive notices that members support a state version which they do not support"
            }
            PlantedFault::EarlyCompaction => {
                "leaders automatically compact revisions that must still be kept"
            }
            PlantedFault::DivergentValue => {
                "one follower receives another value, which only the members' own checks can detect"
            }
        }
    }

    /// The profile whose runs detect it soonest.
    pub fn best_profile(self) -> Profile {
        match self {
            PlantedFault::FlushIsNoFlush
            | PlantedFault::NamesAreNotFlushed
            | PlantedFault::PersistedTooEarly
            | PlantedFault::ForgottenAppend => Profile::TargetedCrashes,
            PlantedFault::EarlyVote | PlantedFault::GrantedVote => Profile::Votes,
            PlantedFault::StaleReadIndex => Profile::LeaderIsolation,
            PlantedFault::IgnoresDataLoss => Profile::Wipes,
            _ => Profile::Standard,
        }
    }

    /// Whether it needs more than one member.
    pub fn needs_peers(self) -> bool {
        matches!(
            self,
            PlantedFault::EarlyVote
                | PlantedFault::EarlyAck
                | PlantedFault::GrantedVote
                | PlantedFault::DivergentEntry
                | PlantedFault::StaleReadIndex
                | PlantedFault::GarbledMessage
                | PlantedFault::UncountedForgery
                | PlantedFault::WrongSender
                | PlantedFault::WrongReceiver
                | PlantedFault::IgnoresDataLoss
                | PlantedFault::FalseVersion
                | PlantedFault::DivergentValue
        )
    }
}
