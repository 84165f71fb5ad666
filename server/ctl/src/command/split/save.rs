//! Writes the last change of each key that the side that goes has changed.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use holdfast_api::go::system::error_text;
use holdfast_core::base::KeyValue;

use super::comparison::Difference;
use super::file::{ChangesHeader, ChangesWriter, SavedChange, SideMark, Text};
use super::log::SideChange;
use super::outcome::count;
use super::pair::Pair;
use super::source::TaskProgress;
use super::unread::UnreadEndpoint;
use crate::exit::{CommandResult, Exit};
use crate::output::{print, print_line};
use crate::screen::list_item;

pub async fn write(pair: &Pair, going: usize, unread: &[UnreadEndpoint], path: &Path) -> CommandResult {
    let failed = |error: io::Error| Exit::error(format!("write {}: {}", path.display(), error_text(&error)));
    let header = header(pair, going, unread).await;
    let mut writer = ChangesWriter::create(path, header.clone()).map_err(failed)?;

    // If a key that only the other side has is in doubt, this side may have deleted it.
    let comparison = &pair.comparison;
    let own_change = |it: &Difference| {
        let deletion = || SideChange { key: it.key().clone(), revision: 0, put: None };
        it.last[going].clone().or_else(|| it.is_doubtful.then(deletion))
    };
    let own: Vec<(SideChange, &Difference)> =
        comparison.differences.iter().filter_map(|it| Some((own_change(it)?, it))).collect();
    let puts = pair.logs[going].changes.iter().filter(|change| change.put.is_some());
    let leases: HashMap<&[u8], i64> = puts.map(|put| (&*put.key, put.lease())).collect();

    // Keys arrive in their order. The deletions between them are written on the way.
    let progress = TaskProgress::new("changes saved".to_owned());
    let mut rest = own.iter().peekable();
    let mut write_until = |kv: Option<&KeyValue>| -> io::Result<()> {
        while let Some((change, difference)) = rest.next_if(|(it, _)| kv.is_none_or(|kv| it.key <= kv.key)) {
            let value = kv.filter(|kv| kv.key == change.key).map(|kv| Text(kv.value.to_vec()));
            if value.is_some() != change.put.is_some() {
                return Err(io::Error::other("the keys of the side do not match its changes"));
            }
            let key = Text(change.key.to_vec());
            let lease = leases.get(&*change.key).copied().unwrap_or(0);
            let is_conflict = difference.is_conflict();
            let is_in_doubt = comparison.is_in_doubt(difference, going);
            writer.add(SavedChange { key, value, lease, is_conflict, is_in_doubt })?;
            progress.add(1);
        }
        Ok(())
    };

    let mut written = Ok(());
    if let (Some((first, _)), Some((last, _))) = (own.first(), own.last()) {
        let mut visit = |kv: &KeyValue| {
            if written.is_ok() {
                written = write_until(Some(kv));
            }
        };
        pair.sources[going].visit_keys(&first.key, &last.key, &mut visit).await?;
    }
    written.and_then(|()| write_until(None)).map_err(failed)?;
    writer.finish(path).map_err(failed)?;

    print_line(&format!("Saved the changes of {} to {}", count(own.len(), "key"), path.display()))?;
    print_line(&format!("The side that goes: {}", pair.sources[going].description))?;
    print_line(&format!("The side that stays: {}", header.description))?;
    header.notes.iter().try_for_each(|note| print(list_item(note).as_bytes()))
}

async fn header(pair: &Pair, going: usize, unread: &[UnreadEndpoint]) -> ChangesHeader {
    let mut names = ["the side that stays"; 2];
    names[going] = "the side that goes";
    let mut notes = pair.account_differences(names).await.unwrap_or_else(|doubt| vec![doubt.to_string()]);
    notes.extend(pair.doubts());
    notes.extend(unread.iter().map(|it| format!("The comparison could not read {}.", it.describe())));

    let staying = &pair.sources[1 - going];
    ChangesHeader {
        description: staying.description.clone(),
        cluster_id: staying.cluster_id,
        member_ids: staying.member_ids(),
        going_member_ids: pair.sources[going].member_ids(),
        revision: staying.revision,
        mark: pair.logs[1 - going].changes.last().map(mark),
        notes,
    }
}

pub fn mark(change: &SideChange) -> SideMark {
    SideMark {
        key: Text(change.key.to_vec()),
        revision: change.revision,
        digest: change.put.map(|put| put.digest),
    }
}
