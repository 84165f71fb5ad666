//! The timing of etcd's Go client, by which remedies and replays are judged.
//!
//! Source: etcd 3.7.4 client/v3/lease.go, and gRPC's doc/connection-backoff.md.

/// How often the client looks whether a renewal is due.
pub const RENEWAL_CHECK_MS: i64 = 500;

const BACKOFF_MS_MIN: i64 = 1000;
const BACKOFF_MS_MAX: i64 = 120_000;

/// The time between two renewals: a third of the TTL, until the next check.
pub fn renewal_interval_ms(ttl_s: i64) -> i64 {
    (ttl_s * 1000 / 3 / RENEWAL_CHECK_MS + 1) * RENEWAL_CHECK_MS
}

/// The longest time without a connection to a member that is down for `down_ms`. Each pause between two attempts is
/// 1.6 times the previous one, and up to a fifth longer at random.
pub fn reconnection_ms(down_ms: i64) -> i64 {
    let pause_ms = (BACKOFF_MS_MIN + down_ms * 6 / 10).min(BACKOFF_MS_MAX);
    down_ms + pause_ms * 12 / 10
}

/// The TTL with which a session survives a time without renewals, even if that begins just before one is due.
pub fn ttl_to_outlast_s(silence_ms: i64) -> i64 {
    let two_thirds_ms = silence_ms + 2 * RENEWAL_CHECK_MS;
    two_thirds_ms * 3 / 2 / 1000 + 1
}
