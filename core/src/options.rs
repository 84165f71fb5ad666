//! The optional parts of a node, which a program chooses when it opens one.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::boundary::PastSize;
use crate::encoded;
use crate::ledger::Ledger;
use crate::quotas::QuotaRules;
use crate::sizes::Sizes;

/// What a node does beyond [`Config`](crate::Config), for [`Node::open_with`](crate::Node::open_with).
///
/// The default is what the server uses. Most of these parts need something from the program, which their fields
/// describe. A program that wants none of these duties begins with [`Options::minimal`] instead.
///
/// ```
/// use holdfast_core::Options;
///
/// let options = Options { memory_limit_bytes: Some(1 << 30), ..Options::default() };
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The memory that the process may have. The node refuses the writes, watchers and responses that would not fit,
    /// see [`memory`](crate::memory). Default: no limit, since only the program can find it out.
    pub memory_limit_bytes: Option<u64>,

    /// The memory for large responses. Requests wait for it, and are refused if their queue does not move for as long
    /// as a request may take. Default: 512 MiB.
    ///
    /// The program completes each [`Reply`](crate::Effect::Reply) that `is_held`.
    pub response_budget_bytes: Option<u64>,

    /// The memory for the watch events whose [credit](crate::boundary::StreamOp::Credit) has not been returned. When
    /// half of it is used, a stream receives the next events only after it has returned all credit. A revision with
    /// many events waits until it fits, or until no other one exceeds the budget. Default: 256 MiB.
    pub event_budget_bytes: Option<u64>,

    /// When the data nears the quota or the memory limit, the node compacts the history that is older than this. It
    /// disarms its NOSPACE alarm when it has room again. Default: it does neither.
    pub free_space_retention_ns: Option<u64>,

    /// The first [`quotas`](crate::quotas) for prefixes. Default: none.
    #[serde(with = "encoded")]
    pub prefix_quotas: Option<Arc<QuotaRules>>,

    /// The node does not hold two states when it receives a snapshot, but reads it back from its file. Default: true.
    ///
    /// The program performs [`ReadCheckpoint`](crate::Effect::ReadCheckpoint).
    pub reads_checkpoints: bool,

    /// The size of the database that [`Node::gauges`](crate::Node::gauges) had at the end of the previous run. It is
    /// ignored if there was another run in between, because that one may have defragmented. Without it, the size is
    /// that of the existing data.
    pub past_size: Option<PastSize>,

    /// Voters replace a lost leader in a fixed order, instead of waiting for random timeouts. This needs pre-votes.
    /// Default: true.
    ///
    /// The program calls `step` at [`Effects::wake_at`](crate::Effects::wake_at), which may be in the future.
    pub orders_elections: bool,

    /// For ordered elections: the longest round trip to another member, or 0 if none is known.
    /// [`Input::RoundTrip`](crate::Input::RoundTrip) changes it later.
    pub round_trip_ns: u64,

    /// The node checks whether a member has forgotten anything, instead of trusting all disks. Default: true.
    ///
    /// The program performs [`StoreLedger`](crate::Effect::StoreLedger), passes that file as `ledger` at the
    /// next start, and exchanges [`introduction`](crate::introduction)s on each connection to another member.
    pub keeps_ledger: bool,

    /// With `keeps_ledger`: the contents of the [`ledger`](crate::ledger), if that file exists.
    #[serde(with = "encoded")]
    pub ledger: Option<Bytes>,

    /// With `keeps_ledger`: the [`Doubt`](crate::ledger::Doubt) that an operator has given up before this start.
    pub accepted_loss: Option<u64>,

    /// With `keeps_ledger`: the time within which running members connect to one that has started. If its data has no
    /// other voter, the member waits this long before it leads. It is rounded up to whole ticks. Default: a second.
    pub objection_wait_ns: u64,

    /// With `keeps_ledger`: the members compare their keys in the background, and one that differs from a majority
    /// stops. The periodic [`IntegrityChecks`](crate::IntegrityChecks) of etcd take its place if they are set.
    /// Default: true.
    pub compares_data: bool,

    /// With `keeps_ledger`: the settings have `--force-new-cluster`, also if there is no data to force.
    pub has_force_flag: bool,

    /// A forced start continues with the next revision, instead of skipping those that the others may have used.
    pub keeps_revisions: bool,

    /// The node returns [`LeaseEnded`](crate::boundary::Note::LeaseEnded). Default: true.
    pub reports_ended_leases: bool,

    /// The node returns [`EntryApplied`](crate::boundary::Note::EntryApplied). Default: true.
    pub reports_applied_entries: bool,

    #[doc(hidden)]
    #[serde(skip)]
    pub testing: TestOptions,
}

/// The options that only tests and the simulator change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TestOptions {
    /// The sizes of batches, and the floors of budgets. None may be 0.
    pub sizes: Sizes,
    /// The node waits at its start only if it has evidence of a loss.
    pub omits_cautious_start: bool,
    /// The node logs its commands as an etcd would.
    pub imitates_etcd: bool,
    /// The node keeps the proposals of its last turn for `Node::new_proposals`.
    pub records_proposals: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            response_budget_bytes: Some(512 << 20),
            event_budget_bytes: Some(256 << 20),
            reads_checkpoints: true,
            orders_elections: true,
            keeps_ledger: true,
            objection_wait_ns: 1_000_000_000,
            compares_data: true,
            reports_ended_leases: true,
            reports_applied_entries: true,
            ..Options::minimal()
        }
    }
}

impl Options {
    /// Whether [`Boot::ForceNewCluster`](crate::Boot::ForceNewCluster) has no effect, because the last run has had the
    /// flag too. One that stays in the settings would otherwise drop the members that have joined since.
    pub fn ignores_force(&self) -> bool {
        let ledger = self.ledger.clone().and_then(|contents| Ledger::decode(contents).ok());
        ledger.is_some_and(|ledger| ledger.has_force_flag)
    }

    /// Turns every part off.
    pub fn minimal() -> Options {
        Options {
            memory_limit_bytes: None,
            response_budget_bytes: None,
            event_budget_bytes: None,
            free_space_retention_ns: None,
            prefix_quotas: None,
            reads_checkpoints: false,
            past_size: None,
            orders_elections: false,
            round_trip_ns: 0,
            keeps_ledger: false,
            ledger: None,
            accepted_loss: None,
            objection_wait_ns: 0,
            compares_data: false,
            has_force_flag: false,
            keeps_revisions: false,
            reports_ended_leases: false,
            reports_applied_entries: false,
            testing: TestOptions::default(),
        }
    }
}
