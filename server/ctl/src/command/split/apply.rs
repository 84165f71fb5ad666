//! `split apply`: writes the changes in a file to the side that stays.
//!
//! The command keeps no state. The history of the cluster shows what an earlier run has applied, and each write
//! compares its key. So the command may be interrupted and repeated while clients write. A key for which a compaction
//! has removed that evidence is never written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base::KeyValue;
use holdfast_incident::words::printable;

use super::file::{self, ChangesHeader, SavedChange};
use super::log::SideChange;
use super::outcome::{ApplyOutcome, Fate, LeftOutReason};
use super::running::Running;
use super::save::mark;
use super::source::TaskProgress;
use super::unread;
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, print_error_line};
use crate::undo::commit::{bytes_max, commit, is_too_large};
use crate::undo::{lock_name, swap};

/// Limits how long a transaction delays the requests of clients.
const BATCH_KEYS_MAX: usize = 1024;
/// What the transactions add to a value and to the two copies of its key, at most.
const FRAMING_BYTES: usize = 64;

const DRY_RUN: Flag<bool> = Flag::bool("dry-run", "list what would be done, and change nothing");
const OVERWRITE: Flag<bool> = Flag::bool("overwrite", "in a conflict, let the change in the file win");

pub static SPEC: Spec =
    Spec::leaf("apply <filename>", "Writes the changes in a file of `split save` to the side that stays", |parsed| {
        Box::pin(apply(parsed))
    })
    .long(
        "Writes the changes in a file of `split save` to the side that stays.

Locks, elections and keys with a lease are never written, and keys in conflict only with --overwrite.
Nor is a key written if a compaction hides whether its change was applied before.
Each key that is left out is listed. Users and roles are not changed. The command may be interrupted and repeated.",
    )
    .flags(&[DRY_RUN.spec, OVERWRITE.spec]);

/// What the cluster has of a key in the file.
#[derive(Clone, Copy, Default)]
struct Current {
    /// 0: the key does not exist.
    mod_revision: i64,
    lease: i64,
    has_saved_value: bool,
    /// Since the file was saved, the key has had any change, and the one in the file.
    has_changed: bool,
    was_applied: bool,
}

/// The revision at which this run has created a key, by the index of its change.
type Created = BTreeMap<usize, i64>;

/// The side that stays, at a revision.
struct Target {
    running: Running,
    revision: i64,
}

async fn apply(parsed: &ParsedArgs) -> CommandResult {
    let [path] = parsed.os_arguments()[..] else {
        return Err(Exit::arguments("split apply command needs 1 argument"));
    };
    let path = Path::new(path);
    let (header, changes) =
        file::read(path).map_err(|why| Exit::error(format!("{}: {why}", path.display())))?;
    let is_dry_run = parsed.get(DRY_RUN);
    let outcome = |fates| ApplyOutcome { changes: &changes, fates, notes: &header.notes, is_dry_run };

    // A format that is not supported must be refused before the first write.
    let printer = parsed.printer()?;
    if !matches!(printer.format, Format::Simple | Format::Json) {
        return printer.print(&outcome(Vec::new()));
    }

    let target = Target::find(parsed, &header).await?;
    let (currents, is_history_whole) = target.read(&header, &changes).await?;
    let overwrites = parsed.get(OVERWRITE);
    let fate_of = |(change, current)| match fate(change, current, header.revision, is_history_whole) {
        Fate::LeftOut(LeftOutReason::Conflict | LeftOutReason::Changed) if overwrites => Fate::Overwritten,
        fate => fate,
    };
    let mut fates: Vec<Fate> = changes.iter().zip(&currents).map(fate_of).collect();

    if !is_dry_run {
        let created = target.write(&changes, &currents, &mut fates).await?;
        target.undo_revivals(&changes, &created, &mut fates).await?;
    }
    printer.print(&outcome(fates))
}

/// `is_history_whole`: no compaction has removed changes since the file was saved, at `saved_revision`.
fn fate(change: &SavedChange, current: &Current, saved_revision: i64, is_history_whole: bool) -> Fate {
    let is_missing = current.mod_revision == 0;
    let is_equal = if change.value.is_some() { current.has_saved_value } else { is_missing };
    let is_untouched = !is_missing && current.mod_revision <= saved_revision;
    let leases = [change.lease, current.lease];

    if change.value.is_none() && is_missing {
        Fate::Present
    } else if leases.iter().any(|lease| lock_name(&change.key.0, *lease).is_some()) {
        Fate::LeftOut(LeftOutReason::Lock)
    } else if leases != [0, 0] {
        Fate::LeftOut(LeftOutReason::Lease)
    } else if is_equal || current.was_applied {
        Fate::Present
    } else if change.is_in_doubt {
        Fate::LeftOut(LeftOutReason::InDoubt)
    } else if !is_history_whole && !is_untouched {
        // An earlier run may have applied the change, and a client may have replaced it.
        Fate::LeftOut(LeftOutReason::Compacted)
    } else if change.is_conflict {
        Fate::LeftOut(LeftOutReason::Conflict)
    } else if current.has_changed || current.mod_revision > saved_revision {
        Fate::LeftOut(LeftOutReason::Changed)
    } else {
        Fate::Applied
    }
}

fn index_of(changes: &[SavedChange], kv: &KeyValue) -> Option<usize> {
    changes.binary_search_by(|change| change.key.0[..].cmp(&kv.key)).ok()
}

fn wrong_cluster(header: &ChangesHeader, why: &str) -> Exit {
    Exit::error(format!("the file is for {}, but this cluster {why}", printable(&header.description)))
}

impl Target {
    /// Errors: the endpoints are not those of the side that stays, or it has no leader.
    async fn find(parsed: &ParsedArgs, header: &ChangesHeader) -> Result<Target, Exit> {
        let (client, _) = parsed.connect().await?;
        let timeouts = globals::timeouts(parsed);
        let (mut sides, unread) = unread::histories(&client, timeouts).await?;
        // The checks below identify the side that stays without these endpoints.
        unread.iter().for_each(|it| print_error_line(&format!("Warning: cannot read {}", it.describe())));

        sides.retain(|side| side.is_given());
        let [side] = &sides[..] else {
            return Err(Exit::arguments(format!(
                "the endpoints belong to {} histories; name only those of the side that stays: {}",
                sides.len(),
                printable(&header.description)
            )));
        };

        let running = Running { client: side.connect(&client).await?, timeout: timeouts.call };
        let request = pb::RangeRequest { key: vec![0].into(), count_only: true, ..Default::default() };
        let now = running.client().range(request).await?.header.unwrap_or_default();
        let member_ids: Vec<u64> = side.members().iter().map(|member| member.id).collect();

        if now.cluster_id != header.cluster_id {
            return Err(wrong_cluster(header, &format!("has the ID {:x}", now.cluster_id)));
        }
        if member_ids == header.going_member_ids && member_ids != header.member_ids {
            return Err(wrong_cluster(header, "has the members of the side that goes"));
        }
        if now.revision < header.revision {
            return Err(wrong_cluster(header, &format!("is only at revision {}", now.revision)));
        }
        Ok(Target { running, revision: now.revision })
    }

    /// What the cluster has of each key, and whether it has all changes since the file was saved.
    /// Errors: it has another history than the side that stays.
    async fn read(
        &self,
        header: &ChangesHeader,
        changes: &[SavedChange],
    ) -> Result<(Vec<Current>, bool), Exit> {
        self.check_mark(header).await?;
        let mut currents = vec![Current::default(); changes.len()];
        let is_saved = |index: usize, kv: &KeyValue| {
            let value = (kv.create_revision != 0).then_some(&kv.value[..]);
            value == changes[index].value.as_ref().map(|value| &value.0[..])
        };

        let mut visit_change = |kv: &KeyValue| {
            let Some(index) = index_of(changes, kv) else { return };
            currents[index].has_changed = true;
            currents[index].was_applied |= is_saved(index, kv);
        };
        let is_history_whole =
            self.visit_changes(header.revision + 1, self.revision, &mut visit_change).await?;

        let mut visit_key = |kv: &KeyValue| {
            let Some(index) = index_of(changes, kv) else { return };
            let current = &mut currents[index];
            current.mod_revision = kv.mod_revision;
            current.lease = kv.lease.0;
            current.has_saved_value = is_saved(index, kv);
        };
        if let (Some(first), Some(last)) = (changes.first(), changes.last()) {
            self.running.visit_keys(&first.key.0, Some(&last.key.0), self.revision, &mut visit_key).await?;
        }
        Ok((currents, is_history_whole))
    }

    /// Checks that the cluster has the last change of the side that stays, as far as a compaction lets that be seen.
    async fn check_mark(&self, header: &ChangesHeader) -> CommandResult {
        let Some(expected) = &header.mark else { return Ok(()) };
        let mut is_found = false;
        let mut visit = |kv: &KeyValue| is_found |= mark(&SideChange::of(kv)) == *expected;
        let compacted = self.running.visit_changes(expected.revision, expected.revision, &mut visit).await?;

        // The key keeps the change until it gets a later one.
        let mut is_older = false;
        if compacted.is_some() {
            let mut visit = |kv: &KeyValue| {
                is_older = kv.mod_revision <= expected.revision && mark(&SideChange::of(kv)) != *expected;
            };
            self.running
                .visit_keys(&expected.key.0, Some(&expected.key.0), self.revision, &mut visit)
                .await?;
        }
        if is_older || compacted.is_none() && !is_found {
            return Err(wrong_cluster(
                header,
                &format!("has another change at revision {}", expected.revision),
            ));
        }
        Ok(())
    }

    /// Deletes the keys again that a client has put and deleted between `read` and `write`. No comparison of a
    /// transaction can tell such a key from one that has never existed.
    async fn undo_revivals(
        &self,
        changes: &[SavedChange],
        created: &Created,
        fates: &mut [Fate],
    ) -> CommandResult {
        let Some(&last_revision) = created.values().max() else { return Ok(()) };
        let mut revived = BTreeSet::new();
        let mut visit = |kv: &KeyValue| {
            let is_before_creation =
                |index: &usize| created.get(index).is_some_and(|it| kv.mod_revision < *it);
            revived.extend(index_of(changes, kv).filter(is_before_creation));
        };
        self.visit_changes(self.revision + 1, last_revision, &mut visit).await?;

        for index in revived {
            let deletion = swap(&changes[index].key.0, created[&index], None);
            commit(&self.running.client(), vec![deletion]).await?;
            fates[index] = Fate::LeftOut(LeftOutReason::Changed);
        }
        Ok(())
    }

    /// Visits the changes of some revisions. Returns false if a compaction has removed any of them.
    async fn visit_changes(
        &self,
        first: i64,
        last: i64,
        visit: &mut dyn FnMut(&KeyValue),
    ) -> Result<bool, Exit> {
        let mut from = first;
        while let Some(compacted) = self.running.visit_changes(from, last, visit).await? {
            from = compacted.max(from + 1);
        }
        Ok(from == first)
    }

    /// Writes the changes that are to be applied, and corrects the fates of those that fail.
    async fn write(
        &self,
        changes: &[SavedChange],
        currents: &[Current],
        fates: &mut [Fate],
    ) -> Result<Created, Exit> {
        let is_due = |index: &usize| matches!(fates[*index], Fate::Applied | Fate::Overwritten);
        let due: Vec<usize> = (0..changes.len()).filter(is_due).collect();
        let txn = |index: &usize| {
            let SavedChange { key, value, .. } = &changes[*index];
            let put =
                value.as_ref().map(|it| pb::PutRequest { value: it.0.clone().into(), ..Default::default() });
            swap(&key.0, currents[*index].mod_revision, put)
        };

        let progress = TaskProgress::new("changes applied".to_owned());
        let mut created = Created::new();
        let mut keys_max = BATCH_KEYS_MAX;
        let mut rest = &due[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |index: &&usize| {
                let SavedChange { key, value, .. } = &changes[**index];
                bytes += 2 * key.0.len() + value.as_ref().map_or(0, |it| it.0.len()) + FRAMING_BYTES;
                bytes <= bytes_max(&self.running.client)
            };
            let (batch, later) = rest.split_at(rest.iter().take(keys_max).take_while(fits).count().max(1));

            match commit(&self.running.client(), batch.iter().map(txn).collect()).await {
                Ok((revision, successes)) => {
                    for (&index, has_succeeded) in batch.iter().zip(successes) {
                        if !has_succeeded {
                            fates[index] = Fate::LeftOut(LeftOutReason::Changed);
                        } else if currents[index].mod_revision == 0 {
                            created.insert(index, revision);
                        }
                    }
                    keys_max = BATCH_KEYS_MAX.min(keys_max * 2);
                }
                Err(error) if is_too_large(&error) && batch.len() > 1 => {
                    keys_max = batch.len() / 2;
                    continue;
                }
                Err(error) if is_too_large(&error) => {
                    fates[batch[0]] = Fate::LeftOut(LeftOutReason::TooLarge)
                }
                Err(error) => {
                    return Err(Exit::error(format!(
                        "{error}; {} of {} changes may not be applied yet, so run the command again",
                        rest.len(),
                        due.len()
                    )));
                }
            }
            progress.add(batch.len());
            rest = later;
        }
        Ok(created)
    }
}
