//! `revert`: puts keys back as they were at an earlier moment. etcdctl has no such command, but any etcd supports it.

mod authors;
mod plan;

use std::collections::BTreeMap;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_archive::replay::Goal;
use holdfast_client::keys::prefix_range;
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;
use holdfast_core::base::{Key, KeyRange, KeyValue};
use tokio::time::Instant;

use self::plan::{Plan, counted, print_keys, read_pages};
use crate::archive::moment::{AT, Choice, GENERATION, REVISION};
use crate::archive::{Archive, ENCRYPTION_KEY_FILE, S3_INSTANCE_CREDENTIALS};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::go::json;
use crate::output::{print_error_line, print_line};
use crate::read::moment;
use crate::terminal;
use crate::undo::commit::{bytes_max, commit, is_too_large};
use crate::undo::{CHANGED, TOO_LARGE};

const DRY_RUN: Flag<bool> = Flag::bool("dry-run", "show the plan with all of its keys, and write nothing");
const FROM: Flag<String> =
    Flag::text("from", "", "read the earlier keys from this archive instead of the cluster");
const PREFIX: Flag<bool> = Flag::bool("prefix", "revert all keys that start with <key>");
const YES: Flag<bool> = Flag::bool("yes", "do not ask before writing").short('y');

/// How many keys of each kind are named without `--dry-run`.
const LISTED_MAX: usize = 20;

pub static SPEC: Spec = Spec::leaf("revert <key>", "Puts keys back as they were earlier", |parsed| {
    Box::pin(revert(parsed))
})
.extension()
.long(
    "Puts keys back as they were at an earlier time or revision.

The command shows its plan, and asks. It then creates the keys that were deleted, changes values back, and deletes
the keys that are newer. These are ordinary writes with new revisions, so watchers see them. With Holdfast, the
command also shows whose changes it undoes, on standard error. `--dry-run -w json` lists each of them.

Keys that have a lease, or had one, stay as they are. So does a key that changes after the plan was made; the exit
code is then 1. A plan that exceeds --max-request-bytes needs several transactions. If it is interrupted, run the
command again with the same revision.

With etcd, --at needs --from.",
)
.example(
    "  # Undo the last ten minutes of a prefix
  {program} revert --prefix /config/ --at -10m

  # Return to a moment that the cluster has compacted
  {program} revert --prefix /config/ --at 2026-12-24T18:00:00Z --from s3://backups/etcd",
)
.group(Group::KeyValue)
.flags(&[
    AT.spec, DRY_RUN.spec, ENCRYPTION_KEY_FILE.spec, FROM.spec, GENERATION.spec, PREFIX.spec, REVISION.spec,
    S3_INSTANCE_CREDENTIALS.spec, YES.spec,
]);

struct Revert<'a> {
    parsed: &'a ParsedArgs,
    client: Client,
    range: pb::RangeRequest,
}

/// The keys at the moment to which the user returns.
struct Earlier {
    cluster_id: u64,
    revision: i64,
    kvs: BTreeMap<Key, KeyValue>,
    /// The flags that select this moment again. A relative time would not.
    flags: String,
}

async fn revert(parsed: &ParsedArgs) -> CommandResult {
    let (key, range_end) = match &parsed.words()[..] {
        [prefix] if parsed.get(PREFIX) => prefix_range(prefix.clone()),
        [key] => (key.clone(), Vec::new()),
        _ => return Err(Exit::arguments("revert command needs one key or, with --prefix, one prefix")),
    };
    let choice = Choice::of(parsed)?;
    check_flags(parsed, choice.goal)?;
    let range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
    let revert = Revert { parsed, client: parsed.connect().await?.0, range };
    let earlier = if parsed.is_on_command_line(FROM) {
        revert.read_archive(choice).await?
    } else {
        revert.read_history(choice.goal).await?
    };
    let plan = Plan::make(&revert, earlier.kvs).await?;
    let is_same_cluster = plan.header.cluster_id == earlier.cluster_id;
    if !is_same_cluster {
        print_error_line(
            "Warning: the earlier keys are those of another cluster, or of this one before a restore.",
        );
    }

    // The revisions of another cluster mean nothing in this one.
    let after_revision = if is_same_cluster { earlier.revision } else { 0 };
    if prints_json(parsed) {
        let object = authors::add_json(plan.json(earlier.revision), &revert, &plan, after_revision).await?;
        return print_line(&json::printable(&object.to_string()));
    }

    plan.print(earlier.revision, if parsed.get(DRY_RUN) { usize::MAX } else { LISTED_MAX })?;
    if plan.writes.is_empty() {
        return print_line("There is nothing to write.");
    }

    authors::print(&revert, &plan, after_revision).await;
    revert.write(&plan, &earlier.flags).await
}

fn check_flags(parsed: &ParsedArgs, goal: Goal) -> CommandResult {
    if goal == Goal::Latest {
        return Err(Exit::arguments("revert command needs --at or --rev"));
    }
    let of_archives = [ENCRYPTION_KEY_FILE.spec, GENERATION.spec, S3_INSTANCE_CREDENTIALS.spec];
    if !parsed.is_on_command_line(FROM) {
        parsed.refuse_flags(&of_archives, "--from")?;
    }
    if parsed.get(globals::WRITE_OUT) != "simple" && !prints_json(parsed) {
        return Err(Exit::new(
            ExitKind::BadFeature,
            "revert has only the simple output format, and JSON with --dry-run",
        ));
    }
    Ok(())
}

fn prints_json(parsed: &ParsedArgs) -> bool {
    parsed.get(globals::WRITE_OUT) == "json" && parsed.get(DRY_RUN)
}

impl Revert<'_> {
    /// `--command-timeout` limits each request, since the user may take any time to answer.
    fn client(&self) -> Client {
        self.client.clone().until(Instant::now() + self.parsed.get(globals::COMMAND_TIMEOUT))
    }

    async fn read_history(&self, goal: Goal) -> Result<Earlier, Exit> {
        let advised =
            |why| Exit::error(format!("{why}; a continuous backup may have that moment (--from ARCHIVE)"));
        let revision = match goal {
            Goal::Revision(revision) => revision,
            _ => match self.client().revision_at(moment::revision_request(&self.parsed.get(AT))?).await {
                Ok(response) => response.revision,
                Err(error) => {
                    return Err(moment::explanation(&error).map(str::to_owned).map_or(error.into(), advised));
                }
            },
        };
        let mut kvs = BTreeMap::new();
        match read_pages(self, revision, |kv| drop(kvs.insert(kv.key.clone(), kv))).await {
            Err(error) if error.is(Refusal::Compacted) => Err(advised(error.to_string())),
            header => Ok(Earlier {
                cluster_id: header?.cluster_id,
                revision,
                kvs,
                flags: format!("--rev {revision}"),
            }),
        }
    }

    async fn read_archive(&self, choice: Choice) -> Result<Earlier, Exit> {
        let archive = Archive::open_for_reading(self.parsed, &self.parsed.os_text(FROM))?;
        let range = KeyRange::new(self.range.key.clone(), self.range.range_end.clone());
        let (generation, restored) = archive.run(move |archive| choice.read(archive, &range)).await?;
        let revision = restored.moment.revision;
        Ok(Earlier {
            cluster_id: generation.head.map_or(0, |head| head.summary.cluster_id),
            revision,
            kvs: restored
                .records
                .into_iter()
                .map(|record| (record.key.clone(), record.as_ref().to_kv()))
                .collect(),
            flags: format!("--generation {} --rev {revision}", generation.number),
        })
    }

    async fn write(&self, plan: &Plan, flags: &str) -> CommandResult {
        let mut batches = plan.batches(bytes_max(&self.client));
        self.confirm(plan, batches.len(), flags).await?;
        if self.parsed.get(DRY_RUN) {
            return Ok(());
        }
        let total = plan.writes.len();
        let mut done = 0;
        let mut kept = Vec::new();
        while let Some(batch) = batches.pop_front() {
            let keys = batch.iter().map(|write| write.key());
            match commit(&self.client(), batch.iter().map(|write| write.txn()).collect()).await {
                Ok((_, results)) => kept.extend(
                    keys.zip(results).filter(|(_, is_written)| !is_written).map(|(key, _)| (key, CHANGED)),
                ),
                Err(error) if !is_too_large(&error) => {
                    return Err(unfinished(&error, done - kept.len(), total, flags));
                }
                Err(_) if batch.len() == 1 => kept.extend(keys.map(|key| (key, TOO_LARGE))),
                Err(error) => {
                    if batch.len() == total {
                        print_line(&format!("The server refuses that transaction: {error}"))?;
                        self.confirm(plan, 2, flags).await?;
                    }
                    batch.rchunks(batch.len().div_ceil(2)).for_each(|half| batches.push_front(half));
                    continue;
                }
            }
            done += batch.len();
            if terminal::shows_progress() && batch.len() < total {
                terminal::progress(done as u64, total as u64);
            }
        }
        print_keys("kept", kept.iter().copied(), usize::MAX)?;
        print_line(&format!("Reverted {}.", counted(total - kept.len())))?;
        if kept.is_empty() {
            Ok(())
        } else {
            Err(Exit::error(format!("{} could not be reverted", counted(kept.len()))))
        }
    }

    async fn confirm(&self, plan: &Plan, txn_count: usize, flags: &str) -> CommandResult {
        if txn_count == 1 {
            print_line("This is one transaction.")?;
        } else {
            print_line(&format!(
                "This needs at least {txn_count} transactions, and clients can see the keys between them. If it is \
                 interrupted, run it again with {flags}."
            ))?;
        }
        if self.parsed.get(YES) || self.parsed.get(DRY_RUN) {
            return Ok(());
        }
        if !terminal::confirm("Continue? [y/N] ").await.map_err(Exit::error)? {
            return Err(Exit::error("nothing was written; answer y, or pass --yes"));
        }
        // The revisions that guard the writes mean nothing in another cluster.
        let request = pb::RangeRequest { count_only: true, ..self.range.clone() };
        let header = self.client().range(request).await?.header.unwrap_or_default();
        if header.cluster_id != plan.header.cluster_id || header.revision < plan.header.revision {
            return Err(Exit::error(
                "nothing was written, because the cluster was replaced or restored meanwhile",
            ));
        }
        Ok(())
    }
}

fn unfinished(error: &CallError, done: usize, total: usize, flags: &str) -> Exit {
    Exit::error(format!(
        "{error}; {done} of {total} keys are known to be reverted; to finish, run the command with {flags}"
    ))
}
