//! Undoes the changes of a prefix between two revisions, in one transaction unless the user accepts several.

pub mod plan;

use bytes::Bytes;
use futures_util::stream::TryStreamExt as _;
use holdfast_core::Status as Refusal;
use serde::Deserialize;
use serde_json::json;

use self::plan::KeyList;
use super::edits::Editor;
use super::failure::ConsoleFailure;
use super::past::{self, PrefixChanges};
use super::text::escaped;
use super::{Answer, Console, REQUESTS_AT_ONCE};
use crate::read::diff;
use crate::undo::commit::{bytes_max, commit, is_too_large};
use crate::undo::{CHANGED, LEASE_ENDED, Step, TOO_LARGE, Write};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrefixRestore {
    span: PrefixChanges,
    /// The `past::digest` of each page that the user has seen, from the start of the span on.
    digests: Option<Vec<String>>,
    /// Keys with a live lease are written too.
    #[serde(default)]
    with_leases: bool,
    /// Only the first page is restored, with a request for each key.
    #[serde(default)]
    in_parts: bool,
}

impl PrefixRestore {
    pub async fn run(self, editor: &Editor<'_>) -> Answer {
        self.span.check_fixed()?;
        if self.in_parts { self.first_page(editor.console()).await } else { self.all(editor.console()).await }
    }

    /// Errors: the limit of `too_large`, before anything is written.
    async fn all(mut self, console: &Console) -> Answer {
        let mut kept = KeyList::default();
        let mut keys = Vec::new();
        let mut txns = Vec::new();
        let mut bytes = 0;
        for index in 0.. {
            let page = self.seen_page(console, index).await?;
            let mut steps = plan::steps(console, &page, self.span.from);
            while let Some((key, step)) = steps.try_next().await? {
                match self.permitted(step) {
                    Ok(write) => {
                        bytes += write.bytes();
                        keys.push(key.clone());
                        txns.push(write.txn());
                    }
                    Err(why) => kept.add(key, why),
                }
                if bytes > bytes_max(&console.client) {
                    return Err(too_large(format!("it has more than {} bytes", bytes_max(&console.client))));
                }
            }
            let Some(next) = &page.next else { break };
            self.span.advance(next);
        }
        let failed = |error| {
            if is_too_large(&error) { too_large(error.to_string()) } else { ConsoleFailure::of_write(error) }
        };
        let (revision, results) = if txns.is_empty() {
            (0, Vec::new())
        } else {
            commit(&console.client(), txns).await.map_err(failed)?
        };
        let mut restored = 0;
        for (key, has_succeeded) in keys.iter().zip(results) {
            if has_succeeded { restored += 1 } else { kept.add(key, CHANGED) }
        }
        Ok(outcome(restored, &kept, (restored > 0).then_some(revision), None))
    }

    async fn first_page(&self, console: &Console) -> Answer {
        let page = self.seen_page(console, 0).await?;
        let writes = plan::steps(console, &page, self.span.from).map_err(ConsoleFailure::from).map_ok(
            |(key, step)| async move {
                let why = match self.permitted(step) {
                    Ok(write) => write_alone(console, write).await?,
                    Err(why) => Some(why),
                };
                Ok((key, why))
            },
        );
        let mut writes = writes.try_buffered(REQUESTS_AT_ONCE);
        let mut kept = KeyList::default();
        while let Some((key, why)) = writes.try_next().await? {
            if let Some(why) = why {
                kept.add(key, why);
            }
        }
        Ok(outcome(page.keys.len() - kept.count, &kept, None, page.next.as_ref()))
    }

    /// The page at the start of the span. Errors: the same revisions showed the user other changes.
    async fn seen_page(&self, console: &Console, index: usize) -> Result<diff::Page, ConsoleFailure> {
        let page = self.span.first_page(console).await?;
        if self.digests.as_ref().is_some_and(|seen| seen.get(index) != Some(&past::digest(&page))) {
            return Err(ConsoleFailure::new(
                "The cluster has another history than in the comparison. It may have been replaced or restored.",
            ));
        }
        Ok(page)
    }

    /// Errors: why the key stays as it is.
    fn permitted(&self, step: Step) -> Result<Write, &'static str> {
        match step {
            Step::Keep(why) => Err(why),
            Step::Write(Write { lease_use: Some(lease_use), .. }) if !self.with_leases => {
                Err(lease_use.reason())
            }
            Step::Write(write) => Ok(write),
        }
    }
}

fn outcome(
    restored: usize,
    kept: &KeyList,
    revision: Option<i64>,
    next: Option<&Bytes>,
) -> serde_json::Value {
    json!({
        "restored": restored,
        "kept": kept.listed,
        "kept_count": kept.count,
        "revision": revision,
        "next": next.map(|next| escaped(next)),
    })
}

/// Returns why the key stays as it is, if it does.
async fn write_alone(console: &Console, write: Write) -> Result<Option<&'static str>, ConsoleFailure> {
    match console.client().txn(write.txn()).await {
        Ok(response) => Ok((!response.succeeded).then_some(CHANGED)),
        Err(error) if error.is(Refusal::LeaseNotFound) => Ok(Some(LEASE_ENDED)),
        Err(error) if is_too_large(&error) => Ok(Some(TOO_LARGE)),
        Err(error) => Err(ConsoleFailure::of_write(error)),
    }
}

fn too_large(error: String) -> ConsoleFailure {
    ConsoleFailure::limit(error, "This restore is too large for one transaction. Nothing was written.")
}
