//! The account of a member's memory, and how a limit is divided.
//!
//! There are three rules. The data has its quota. A reserve keeps the way out open. Clients share all the rest, and
//! when that is used up, the one that holds most is refused.

use serde::{Deserialize, Serialize};

/// A client that holds no more than this is not refused for the memory of others.
pub const MODEST_BYTES: u64 = 64 << 10;

/// Of the limit, like the next ones: for the data. What is left lets a full member serve its clients.
const DATA: Fraction = Fraction(2, 3);
/// Given to nobody in advance. Half of it is two overdrafts, and the other half is `UNPLANNED`.
const RESERVE: Fraction = Fraction(1, 8);
/// What modest clients may take from the reserve before the largest one is disconnected, and again until it is gone.
const OVERDRAFT: Fraction = Fraction(1, 32);
/// Of the overdraft, for small writes. The rest is for the calls and responses of modest clients.
const WRITE_OVERDRAFT: Fraction = Fraction(1, 2);
/// For the growth of one turn, and for freed memory that the process has not returned yet.
const UNPLANNED: Fraction = Fraction(1, 16);
/// Clients have this much even if the data was written under a higher limit, so that they can delete it.
const CLIENTS_MIN: Fraction = Fraction(1, 16);
/// For each part that no alarm stops: users with their roles, the writes in flight, and the log for a follower.
const BACKLOG: Fraction = Fraction(1, 16);
/// For each part that drops or delays what does not fit: tokens, the end of the log, and the queues between members.
const QUEUE: Fraction = Fraction(1, 32);

/// Of the data's room, for the writes in flight. The other members promise the same room.
const WRITES: Fraction = Fraction(1, 2);
/// Of the data's share. Leases are limited from here on, so that a client that leaks them causes no alarm.
const NEARLY_FULL: Fraction = Fraction(90, 100);
/// Of the data's room, for the leases of one client. The rest is for the keys and leases of the others.
const LEASES: Fraction = Fraction(1, 4);
/// Of the room for responses and events. Each kind keeps this much beside the other, so that small ones always fit.
const KEPT_FOR_SMALL: Fraction = Fraction(1, 16);

/// For the kernel's tables, and for what threads allocate until a closed connection has freed its memory.
const PROCESS_MARGIN_BYTES: u64 = 8 << 20;

/// From this use of a share on, operators are warned.
const SHORT_PERCENT: u64 = 80;

/// A memory limit, divided by what a member holds at the moment. Units: bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    /// The whole.
    pub limit_bytes: u64,

    /// The data at which the member raises NOSPACE. Clients do not lower it, but much unexplained memory does.
    pub data_bytes: u64,
    /// The part of that which is free.
    pub data_room_bytes: u64,
    /// The writes in flight.
    pub write_bytes: u64,
    /// What small writes may take beyond that, so that modest clients get past a flood.
    pub write_overdraft_bytes: u64,
    /// New tombstones. This is less than their reserve only if the data was written under a higher limit.
    pub tombstone_bytes: u64,
    /// The leases of one client. `None`: they are not limited.
    pub lease_bytes: Option<u64>,

    /// For each part that no alarm stops.
    pub backlog_bytes: u64,
    /// For each part that drops or delays what does not fit.
    pub queue_bytes: u64,
    /// Simple tokens.
    pub token_bytes: u64,

    /// What clients share: all that the data, the reserve and the member itself leave.
    pub client_bytes: u64,
    /// What they may have of that at this moment.
    pub clients: ClientShare,
    /// All watchers.
    pub watcher_bytes: u64,
    /// What those of smaller clients may take beyond that.
    pub watcher_overdraft_bytes: u64,
    /// Large responses and watch events.
    pub response_bytes: u64,

    /// Beyond this, the process draws on the reserve.
    pub unreserved_bytes: u64,
    /// The most that the member plans to use.
    pub peak_bytes: u64,
    /// The resident memory at which clients are disconnected, whatever the account says.
    pub process_bytes: u64,

    /// The use of `data_bytes`.
    pub data_percent: u64,
    /// The use of `client_bytes`.
    pub client_percent: u64,
    /// Whether one of the two is nearly used up.
    pub is_short: bool,
}

impl Shares {
    /// Divides a limit. `floor_bytes`: the least of each share without which a tiny limit would make a member useless.
    // Each write asks for a few shares, and should not pay for the others.
    #[inline(always)]
    pub fn of(limit_bytes: u64, floor_bytes: u64, account: &MemoryAccount) -> Shares {
        let ProgramMemory { connection_bytes, buffer_bytes, other_bytes, surge_bytes, .. } = account.program;
        let [reserve_bytes, overdraft_bytes, backlog_bytes, queue_bytes] =
            [RESERVE, OVERDRAFT, BACKLOG, QUEUE].map(|fraction| fraction.of(limit_bytes));
        let unreserved_bytes = limit_bytes - reserve_bytes;
        let peak_bytes = limit_bytes - UNPLANNED.of(limit_bytes);

        // Under a small limit, the last defence begins as soon as the overdraft is used up.
        let margin_bytes = PROCESS_MARGIN_BYTES.min(reserve_bytes - overdraft_bytes);

        let data_bytes = unreserved_bytes.saturating_sub(queue_bytes + other_bytes).min(DATA.of(limit_bytes));
        let data_room_bytes = data_bytes.saturating_sub(account.data_bytes());
        let limits_leases = (NEARLY_FULL.of(data_bytes)..data_bytes).contains(&account.data_bytes());

        let own_bytes = account.used_bytes() - account.client_bytes();
        let spare_bytes = unreserved_bytes.saturating_sub(own_bytes + account.reserve_bytes);
        let client_bytes = spare_bytes.max(CLIENTS_MIN.of(limit_bytes));
        let clients = ClientShare {
            bytes_max: spare_bytes.saturating_sub(surge_bytes).max(CLIENTS_MIN.of(limit_bytes)),
            overdraft_bytes: overdraft_bytes.max(floor_bytes),
            node_bytes: account.watcher_bytes + account.response_bytes,
        };

        // Buffers come and go, so they take room only from the watchers of the largest client.
        let left_bytes = client_bytes.saturating_sub(connection_bytes);
        let passing_bytes = left_bytes.min(buffer_bytes + surge_bytes);
        let watcher_bytes = left_bytes - passing_bytes;

        let data_percent = 100 * account.data_bytes() / data_bytes.max(1);
        let client_percent = 100 * account.client_bytes() / client_bytes.max(1);

        Shares {
            limit_bytes,
            data_bytes,
            data_room_bytes,
            write_bytes: (WRITES.of(data_room_bytes) + queue_bytes).min(backlog_bytes),
            write_overdraft_bytes: WRITE_OVERDRAFT.of(overdraft_bytes),
            tombstone_bytes: peak_bytes.saturating_sub(own_bytes).max(floor_bytes),
            lease_bytes: limits_leases.then_some(LEASES.of(data_room_bytes)),
            backlog_bytes,
            queue_bytes,
            token_bytes: queue_bytes.max(floor_bytes),
            client_bytes,
            clients,
            watcher_bytes,
            watcher_overdraft_bytes: passing_bytes + 2 * overdraft_bytes,
            response_bytes: (watcher_bytes.saturating_sub(account.watcher_bytes) + overdraft_bytes)
                .max(floor_bytes),
            unreserved_bytes,
            peak_bytes,
            process_bytes: peak_bytes.min(limit_bytes - margin_bytes),
            data_percent,
            client_percent,
            is_short: data_percent.max(client_percent) >= SHORT_PERCENT,
        }
    }

    /// The shares of a member that holds nothing, from which its settings follow.
    pub fn at_start(limit_bytes: u64) -> Shares {
        Shares::of(limit_bytes, 0, &MemoryAccount::default())
    }
}

/// A numerator and a denominator.
#[derive(Clone, Copy)]
pub(crate) struct Fraction(pub u64, pub u64);

impl Fraction {
    pub fn of(self, bytes: u64) -> u64 {
        bytes / self.1 * self.0
    }
}

/// What clients may have, for the account in `clients`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientShare {
    /// For all of them together.
    pub bytes_max: u64,
    /// What modest clients may take beyond that.
    pub overdraft_bytes: u64,
    /// What clients hold in the node: watchers, large responses and events.
    pub node_bytes: u64,
}

impl ClientShare {
    /// Of a member without a memory limit.
    pub const UNLIMITED: ClientShare = ClientShare { bytes_max: u64::MAX, overdraft_bytes: 0, node_bytes: 0 };
}

/// What the responses or the events of clients may have in a turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    pub bytes: u64,
    pub largest_client_bytes: u64,
}

impl Room {
    pub const UNLIMITED: Room = Room { bytes: u64::MAX, largest_client_bytes: 0 };

    /// What is left for responses if events have taken so much, or the reverse.
    pub fn left_by(&self, taken_bytes: u64) -> u64 {
        self.bytes.saturating_sub(taken_bytes).max(KEPT_FOR_SMALL.of(self.bytes))
    }

    /// The memory to ask of the largest client, for something that has reached this size and does not fit. `None`: no
    /// client is clearly larger.
    pub fn claim(&self, reached_bytes: u64) -> Option<u64> {
        Some(2 * reached_bytes).filter(|bytes| *bytes < self.largest_client_bytes)
    }
}

/// The memory of a member by its use, in bytes, as the allocator counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryAccount {
    /// The existing keys with their newest values.
    pub key_bytes: u64,
    /// Older values and tombstones, which a compaction frees.
    pub history_bytes: u64,
    /// Leases, their lists of keys, and a leader's deadlines.
    pub lease_bytes: u64,
    /// Users, roles, alarms, and the ids of applied proposals.
    pub metadata_bytes: u64,
    /// Kept for tombstones, the deadlines and holders of leases, and the copies of leases and metadata in snapshots.
    pub reserve_bytes: u64,
    /// Simple tokens.
    pub token_bytes: u64,
    /// Watchers.
    pub watcher_bytes: u64,
    /// The entries of the log that are in memory.
    pub log_bytes: u64,
    /// The state that is being decoded from a snapshot.
    pub snapshot_bytes: u64,
    /// The chunks of snapshots that are being sent or received.
    pub transfer_bytes: u64,
    /// Large responses, and watch events that clients have not read.
    pub response_bytes: u64,
    /// What the program has reported last.
    pub program: ProgramMemory,
}

/// The memory outside of the node, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramMemory {
    /// The connections of clients, and their open calls and streams.
    pub connection_bytes: u64,
    /// Large requests, and responses that are encoded but not sent.
    pub buffer_bytes: u64,
    /// What the process has had for some seconds beyond all other parts of the account.
    pub other_bytes: u64,
    /// What it has beyond that too, while it draws on the reserve. This may soon be gone, so only clients pay for it.
    pub surge_bytes: u64,
    /// The most that the program would free by disconnecting one client, or 0 if it cannot disconnect clients.
    pub largest_client_bytes: u64,
}

impl MemoryAccount {
    /// Each part with its name in metrics.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let parts = [
            ("keys", self.key_bytes),
            ("history", self.history_bytes),
            ("leases", self.lease_bytes),
            ("metadata", self.metadata_bytes),
            ("reserve", self.reserve_bytes),
            ("tokens", self.token_bytes),
            ("watchers", self.watcher_bytes),
            ("log", self.log_bytes),
            ("snapshot", self.snapshot_bytes),
            ("transfers", self.transfer_bytes),
            ("responses", self.response_bytes),
            ("connections", self.program.connection_bytes),
            ("buffers", self.program.buffer_bytes),
            ("other", self.program.other_bytes),
        ];
        parts.into_iter()
    }

    /// All parts except for the reserve.
    pub fn used_bytes(&self) -> u64 {
        self.parts().map(|(_, bytes)| bytes).sum::<u64>() - self.reserve_bytes
    }

    /// The replicated state with its reserve.
    pub fn data_bytes(&self) -> u64 {
        self.key_bytes + self.history_bytes + self.lease_bytes + self.metadata_bytes + self.reserve_bytes
    }

    /// What clients hold: connections, streams, watchers, requests and responses.
    pub fn client_bytes(&self) -> u64 {
        self.program.connection_bytes + self.program.buffer_bytes + self.watcher_bytes + self.response_bytes
    }
}
