//! Finds the member with the newest data.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use holdfast_client::{Client, Config};
use holdfast_etcd_files::backup::Snapshot;

use crate::cluster::probe::Probe;
use crate::cluster::split::Side;
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::print_error_line;
use crate::read::Timeouts;
use crate::read::observer::ClusterReader;

/// Prints what each endpoint has, and returns the best one. `path`: the file that its snapshot will replace.
///
/// Errors: none responds, they have different histories, or the file has newer data.
pub async fn find(config: &Config, within: Duration, path: &Path) -> Result<String, Exit> {
    let client = Client::connect(config.clone()).await.map_err(bad_connection)?;
    let timeouts = Timeouts { dial: within, call: within };
    let (histories, probes) = ClusterReader::new(client, timeouts).given_histories().await;

    let mut found = Vec::new();
    for Probe { endpoint, status, software, .. } in probes {
        match status.map(|status| (status.raft_applied_index, status.header.unwrap_or_default())) {
            Err(why) => {
                print_error_line(&format!("{endpoint} does not respond, and may have newer data: {why}"))
            }
            Ok((index, _)) if software.is_starting() => print_error_line(&format!(
                "{endpoint} has applied entry {index}, but sends no snapshot, because it has started without a \
                 majority; `holdfastutl snapshot restore` can read its data directory"
            )),
            Ok((index, header)) => {
                print_error_line(&format!(
                    "{endpoint} has applied entry {index}, at revision {}",
                    header.revision
                ));
                found.push((index, header.revision, endpoint));
            }
        }
    }

    check_one_history(&histories)?;
    let (revision, endpoint) = choose(&found)?;
    check_not_newer(path, revision)?;
    Ok(endpoint.to_owned())
}

/// The numbers of entries of two histories do not show which has the right data.
fn check_one_history(histories: &[Side]) -> CommandResult {
    if histories.len() <= 1 {
        return Ok(());
    }
    let each: Vec<String> = histories.iter().map(Side::describe).collect();
    Err(Exit::error(format!(
        "split brain: the endpoints belong to {} different histories: {}; name the endpoints of one at a time, and \
         save each into a file of its own; `holdfastctl why split` compares them",
        histories.len(),
        each.join("; ")
    )))
}

/// `found`: the applied index, the revision and the endpoint of each response. Returns the last two of the best one.
fn choose(found: &[(u64, i64, String)]) -> Result<(i64, &str), Exit> {
    let (_, revision, endpoint) = found.iter().max().ok_or_else(|| Exit::error("no endpoint responds"))?;
    // A cluster that has started empty at the same addresses has the ids of the old one. If neither has a majority,
    // they look like one history.
    match found.iter().find(|(_, other, _)| other > revision) {
        Some((_, _, other)) => Err(Exit::error(format!(
            "{endpoint} has applied more entries than {other}, but has an earlier revision, so they may have different \
             histories; save each into a file of its own"
        ))),
        None => Ok((*revision, endpoint)),
    }
}

/// The member from which an earlier call has saved may have failed since.
fn check_not_newer(path: &Path, revision: i64) -> CommandResult {
    let file = Some(path).filter(|path| path.is_file()).and_then(|path| File::open(path).ok());
    match file.and_then(|file| Snapshot::read(&file).ok().map(|snapshot| snapshot.backup().revision)) {
        Some(saved) if saved > revision => Err(Exit::error(format!(
            "{} has revision {saved}, which is later than that of the endpoints; choose another name",
            path.display()
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_log_with_an_earlier_revision_is_not_chosen() {
        let found = |index, revision| [(9, 5, "a".to_owned()), (index, revision, "b".to_owned())];
        assert_eq!(choose(&found(8, 4)).ok(), Some((5, "a")));
        assert_eq!(choose(&found(10, 5)).ok(), Some((5, "b")));
        let refused = choose(&found(20, 1)).expect_err("b has lost writes").text.expect("a text");
        assert!(refused.starts_with("b has applied more entries than a"), "{refused}");
    }
}
