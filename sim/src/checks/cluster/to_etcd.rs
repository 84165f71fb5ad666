//! Whatever a crash has left on a disk, `to-etcd` gives etcd the same votes, positions and data.
//!
//! The translated log is applied by etcd's rules, beside the original. Tests with real processes run etcd itself.

use bytes::Bytes;
use holdfast_core::base::{LogIndex, Term};
use holdfast_core::internal::backup::{Backup, Restore};
use holdfast_core::internal::command::CommandHeader;
use holdfast_core::internal::conf::ConfCommand;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::internal::to_etcd::{self, Conversion, ConversionError, Outcome, TranslatedEntry};
use holdfast_core::storage::ledger::Ledger;
use holdfast_core::storage::recover::Found;
use holdfast_core::storage::wal::{Entry, EntryKind};

use crate::checks::{Broken, broken};
use crate::disk::SimDisk;
use crate::rng::Rng;
use crate::world::boot::recover_disk;
use crate::world::disasters::with_history;
use crate::world::environment::Environment;

/// The share of the starts before which the disk is converted.
const CHECKED_SHARE: f64 = 0.05;

/// How far the recorded commit index is made to lag at most. Real lags are too short to contain rare commands.
const LAG_ENTRIES_MAX: u64 = 200;

pub fn check_conversion(env: &mut Environment, m: usize, disk: &SimDisk) {
    let Some(mut rng) = env.draw_irregularity(m, b"to etcd", CHECKED_SHARE) else { return };
    let Some(found) = recover_disk(disk, STATE_VERSION).ok().and_then(|recovered| recovered.found) else {
        return;
    };

    if let Err(Broken { rule, what }) = convert(found, &mut rng) {
        env.fail(
            "recovery",
            rule,
            format!("{m} is converted for etcd, and {what}", m = env.plan.names.of(m)),
        );
    }
}

fn convert(mut found: Found, rng: &mut Rng) -> Result<(), Broken> {
    let hard = found.log.hard;
    let last = found.log.entries.last().map_or((Term(0), LogIndex(0)), |entry| (entry.term, entry.index));
    let is_of_earlier_term = |(state, ..): &(State, _, _)| {
        found.log.entries.iter().any(|entry| entry.index == state.applied && entry.term != state.applied_term)
    };
    let is_log_replaced =
        found.checkpoint.as_ref().is_some_and(is_of_earlier_term) || last.1 < found.checkpoint_index();

    found.log.hard.commit.0 -= rng.between(0, hard.commit.0.min(LAG_ENTRIES_MAX));
    let Ok(mut conversion) = Conversion::begin(found, &Ledger::default()) else { return Ok(()) };
    if conversion.hard.term <= hard.term
        && (conversion.hard.term, conversion.hard.vote) != (hard.term, hard.vote)
    {
        return Err(broken!("conversion-keeps-vote", "has {:?} instead of {hard:?}", conversion.hard));
    }

    let database = Restore::from_etcd(conversion.database(), conversion.state().versions.cluster);
    let mut etcd = with_history(database.expect("the state is valid"), conversion.state()).finish();
    loop {
        let translated = match conversion.next_entry() {
            Ok(Some(translated)) => translated,
            Ok(None) => break,
            // Source: docs/operate/back-to-etcd.md.
            Err(ConversionError::NotServed) => return Ok(()),
            Err(error) => return Err(broken!("entry-is-translated", "{error}")),
        };
        let revision = etcd.kv.revision();
        to_etcd::apply(&mut etcd, entry_of_etcd(translated))
            .map_err(|error| broken!("translated-entry-applies", "{error}"))?;

        if visible(&etcd, revision) != visible(conversion.state(), revision) {
            return Err(broken!("conversion-keeps-data", "has other data after entry {}", etcd.applied));
        }
    }

    if !is_log_replaced && (etcd.applied_term, etcd.applied) < last {
        return Err(broken!("conversion-keeps-entries", "has {} of its {} entries", etcd.applied, last.1));
    }
    Ok(())
}

fn entry_of_etcd(TranslatedEntry { index, term, outcome }: TranslatedEntry) -> Entry {
    let (kind, data) = match outcome {
        Outcome::Empty | Outcome::NoEffect => (EntryKind::Normal, Bytes::new()),
        Outcome::Command(command) => (EntryKind::Normal, command.encode_from_etcd()),
        Outcome::Members(change) => {
            (EntryKind::Conf, ConfCommand { header: CommandHeader::default(), change }.encode())
        }
    };
    Entry { index, term, kind, data }
}

/// The members, leases, users and alarms of a state, and its changes of keys after `revision`.
fn visible(state: &State, revision: i64) -> (Backup, Vec<Record>) {
    let mut backup = Backup::of(state);
    for lease in &mut backup.leases {
        lease.remaining_s = 0;
        lease.granted = LogIndex(0);
    }

    (backup, state.kv.history(revision + 1, 0).map(|record| record.to_record()).collect())
}
