//! Keeps the process within its memory limit, together with the node: reports what the node cannot count, and passes
//! its decisions on to the ports.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use holdfast_core::base::Instant;
use holdfast_core::boundary::{FurtherInput, FurtherOutput};
use holdfast_core::checkpoint::files::checkpoint_file;
use holdfast_core::memory::{MemoryAccount, peak_bytes_max};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::go::humanize;
use holdfast_net::readers::Holder;
use tracing::{info, warn};

use super::observed_node::ObservedNode;
use crate::config::MemorySettings;
use crate::disk::Disk;
use crate::host::resident;
use crate::metrics::Metrics;

/// The history that `--auto-free-space` keeps.
const RETENTION_NS: u64 = 60_000_000_000;
/// The time between two updates of the account.
const INTERVAL_NS: u64 = 50_000_000;
/// The node learns of smaller changes only when they add up, so that a recording is not full of them.
const STEP_BYTES: u64 = 256 << 10;
/// Memory that nothing explains counts once it has lasted so long. Freed memory is returned within this time.
const LASTING_NS: u64 = 3_000_000_000;
/// From this use of a share on, memory is short.
const SHORT_PERCENT: u64 = 80;

type ReadFile = Box<dyn Fn(&str, u64, u64) -> io::Result<Bytes> + Send>;

/// The core loop's part in the account of memory.
pub(super) struct MemoryKeeper {
    settings: MemorySettings,
    core_handle: CoreHandle,
    metrics: Metrics,
    read_file: ReadFile,
    /// When the next update is due.
    due: Instant,
    /// The resident memory beyond the account at recent updates, oldest first.
    excesses: VecDeque<(Instant, u64)>,
    is_short: bool,
}

impl MemoryKeeper {
    /// Passes the limits to a node that has not taken a turn, and to its ports.
    pub fn new(
        settings: MemorySettings,
        node: &mut ObservedNode,
        core_handle: &CoreHandle,
        metrics: &Metrics,
        disk: impl Disk,
    ) -> MemoryKeeper {
        node.pass(FurtherInput::ResponseBudget(settings.response_bytes()));
        node.pass(FurtherInput::EventBudget(settings.event_bytes()));
        node.pass(FurtherInput::ReadsCheckpoints);
        if let Some(limit_bytes) = settings.limit_bytes() {
            node.pass(FurtherInput::MemoryLimit(limit_bytes));
            if limit_bytes >= resident::LIMIT_BYTES_MIN {
                core_handle.connection_memory().limit_process(peak_bytes_max(limit_bytes), resident::exceeds);
            }
        }
        if settings.frees_space {
            node.pass(FurtherInput::FreeSpace { retention_ns: RETENTION_NS });
        }
        core_handle.request_memory().limit(settings.request_bytes());
        MemoryKeeper {
            settings,
            core_handle: core_handle.clone(),
            metrics: metrics.clone(),
            read_file: Box::new(move |path, offset, len| disk.read(path, offset, len)),
            due: Instant(0),
            excesses: VecDeque::new(),
            is_short: false,
        }
    }

    /// Acts on the outputs of a turn, and updates the account if that is due.
    pub fn after_turn(&mut self, now: Instant, node: &mut ObservedNode) {
        let mut read = None;
        for output in node.outputs() {
            match *output {
                // This blocks the loop, but the file has just been written, and nothing is served without it.
                FurtherOutput::ReadCheckpoint { index, offset, len } => {
                    read = Some((self.read_file)(&checkpoint_file(index), offset, len));
                }
                FurtherOutput::FreeingSpace { revision, freed_bytes, .. } => info!(
                    revision = revision.0,
                    "freed-bytes" = freed_bytes,
                    "compacting, because the store is nearly full (--auto-free-space)"
                ),
                FurtherOutput::UnreadResponse(waiter) => self.end_if_unread(Holder::Response(waiter)),
                FurtherOutput::UnreadStream(stream) => self.end_if_unread(Holder::Stream(stream)),
                _ => {}
            }
        }
        if let Some(result) = read {
            node.pass(FurtherInput::CheckpointRead(result.map_err(|error| error.to_string())));
        }
        if now >= self.due {
            self.due = now.plus_ns(INTERVAL_NS);
            self.update(now, node);
        }
    }

    fn end_if_unread(&self, holder: Holder) {
        self.on_ended(self.core_handle.readers().end_if_unread(holder).into());
    }

    fn on_ended(&self, count: u64) {
        if count > 0 {
            self.metrics.memory.unread_ended.inc_by(count);
            warn!(
                count,
                "ended streams or connections whose clients do not read, because others need their memory"
            );
        }
    }

    fn update(&mut self, now: Instant, node: &mut ObservedNode) {
        let connections = self.core_handle.connection_memory().clone();
        let mut account = node.memory();
        let known = std::mem::take(&mut account.program);
        account.program.connection_bytes = connections.connection_bytes();
        account.program.buffer_bytes =
            connections.buffer_bytes() + self.core_handle.request_memory().held_bytes();
        account.program.other_bytes = self.lasting_excess_bytes(now, account.used_bytes());
        self.metrics.memory.set_account(&account, self.settings.limit_bytes());

        let Some(limit_bytes) = self.settings.limit_bytes() else { return };
        let program = account.program;
        let changed_bytes = program.connection_bytes.abs_diff(known.connection_bytes)
            + program.buffer_bytes.abs_diff(known.buffer_bytes)
            + program.other_bytes.abs_diff(known.other_bytes);
        if changed_bytes >= STEP_BYTES {
            node.pass(FurtherInput::ProgramMemory(program));
        }
        connections.limit(account.connection_bytes_max(limit_bytes), self.settings.buffer_bytes());
        self.on_ended(connections.close_unread());

        let shortage = shortage(&account, limit_bytes);
        if let Some(detail) = shortage.as_ref().filter(|_| !self.is_short) {
            warn!(detail, "memory is short");
        }
        self.is_short = shortage.is_some();
        self.core_handle.set_memory_shortage(shortage);
    }

    /// The least that the process has had beyond the account in the last seconds.
    fn lasting_excess_bytes(&mut self, now: Instant, counted_bytes: u64) -> u64 {
        let is_compared = self.settings.limit_bytes().is_none_or(|bytes| bytes >= resident::LIMIT_BYTES_MIN);
        let Some(resident_bytes) = resident::bytes().filter(|_| is_compared) else { return 0 };
        // What the start has freed has not lasted yet.
        let excess_bytes =
            if self.excesses.is_empty() { 0 } else { resident_bytes.saturating_sub(counted_bytes) };
        self.excesses.push_back((now, excess_bytes));
        while self.excesses.get(1).is_some_and(|(at, _)| now.since_ns(*at) >= LASTING_NS) {
            self.excesses.pop_front();
        }
        self.excesses.iter().map(|(_, bytes)| *bytes).min().unwrap_or(0)
    }
}

/// Which share of the limit is nearly used, and the parts with at least 1 % of the limit. `None`: no share is.
fn shortage(account: &MemoryAccount, limit_bytes: u64) -> Option<String> {
    let percent = |bytes: u64, bytes_max: u64| 100 * bytes / bytes_max.max(1);
    let of_data = percent(account.data_bytes(), account.data_bytes_max(limit_bytes));
    let of_clients = percent(
        account.watcher_bytes + account.program.connection_bytes,
        account.watcher_bytes + account.connection_bytes_max(limit_bytes),
    );
    let (percent, share) = (of_data, "data").max((of_clients, "connections and watchers"));
    if percent < SHORT_PERCENT {
        return None;
    }
    let mut parts: Vec<_> = account.parts().filter(|(_, bytes)| *bytes >= limit_bytes / 100).collect();
    parts.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let parts: Vec<_> =
        parts.iter().map(|(name, bytes)| format!("{name} {}", humanize::bytes(*bytes))).collect();
    Some(format!(
        "{percent} % of its memory for {share} (limit {}: {})",
        humanize::bytes(limit_bytes),
        parts.join(", ")
    ))
}
