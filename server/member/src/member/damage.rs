//! Decides whether a member whose directory is refused may be replaced without an operator.
//!
//! Only a fault of one disk qualifies. What a bad release or a wrong setting causes would recur on the next host, and
//! empty one member after another.

use holdfast_api::file_owner::{FileOwner, HEAD_LEN};
use holdfast_core::BootError;
use holdfast_core::boundary::Limits;
use holdfast_core::internal::Remains;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::storage::checkpoint::Fault;
use holdfast_core::storage::recover::{Listed, Loss, ReadWith, RecoverError, Recovered, is_own_file};
use holdfast_core::storage::wal::{HeaderError, Identity, Why, watermark};

use super::boot::StartError;
use crate::disk::Disk;
use crate::disk::ledger_writer::read_ledger;
pub use crate::peers::members_file::damaged::{ForeignData, wait_for_removal};

/// Whether a start was refused for a wrong checksum, a missing or shortened file, or a log that ends too early.
pub fn is_damage(error: &StartError, disk: &impl Disk, limits: &Limits) -> bool {
    match error {
        StartError::Recover(RecoverError::Log(damage)) => matches!(
            damage.why,
            Why::Header(HeaderError::Foreign | HeaderError::Damaged)
                | Why::Sequence { .. }
                | Why::Shortened { .. }
                | Why::Lost { .. }
                | Why::Chain { .. }
        ),
        StartError::Recover(RecoverError::Checkpoint { fault, .. }) => is_damaged_checkpoint(*fault),
        StartError::Recover(RecoverError::NoLog { .. })
        | StartError::Loss(Loss::NoLog | Loss::OlderLog { .. }) => true,
        StartError::Boot(BootError::LogStartsTooLate { .. } | BootError::CommittedLost { .. }) => {
            skipped_checkpoints(disk, limits)
                .is_some_and(|all| all.iter().all(|(_, fault)| is_damaged_checkpoint(*fault)))
        }
        _ => false,
    }
}

fn is_damaged_checkpoint(fault: Fault) -> bool {
    !matches!(fault, Fault::NewerVersion { .. } | Fault::UnknownFeatures { .. } | Fault::Content { .. })
}

/// The checkpoints that a start cannot use, with the reasons. An error about missing entries does not contain them.
fn skipped_checkpoints(disk: &impl Disk, limits: &Limits) -> Option<Vec<(String, Fault)>> {
    let mut source = ReadWith(|path: &str, offset, len| disk.read(path, offset, len));
    let recovered = Recovered::read_and_apply(&disk.list().ok()?, STATE_VERSION, limits, &mut source).ok()?;
    Some(recovered.found?.skipped)
}

/// The member that all intact headers name. `None`: there are none, they differ, or one is of a newer release.
pub fn proven_owner(disk: &impl Disk) -> Option<Identity> {
    let mut files = disk.list().ok()?;
    files.retain(|file| is_own_file(&file.path));
    files.push(Listed { path: watermark::FILE.to_owned(), len: watermark::LEN });

    let heads = files.iter().filter_map(|file| disk.read(&file.path, 0, file.len.min(HEAD_LEN)).ok());
    let mut owners = heads.filter_map(|head| FileOwner::of(&head));
    let FileOwner::Member(first) = owners.next()? else { return None };
    owners.all(|owner| owner == FileOwner::Member(first)).then_some(first)
}

/// What the files of the member `owner` still show of its history.
pub fn remains(owner: Identity, disk: &impl Disk) -> Remains {
    Remains::new(owner.member_id, read_ledger(disk))
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::{fs, io};

    use holdfast_core::base::{ClusterId, Lsn, MemberId};
    use holdfast_core::storage::wal::segment::segment_file;
    use holdfast_core::storage::wal::{Damage, SegmentHeader};

    use super::*;
    use crate::disk::RealDisk;
    use crate::disk::durable::FlushMethod;

    #[test]
    fn faults_of_a_release_or_a_setting_are_no_damage() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let disk = RealDisk::new(scratch.path(), FlushMethod::Never);
        let log = |why| RecoverError::Log(Damage { file: String::new(), offset: 0, why });
        let checkpoint = |fault| RecoverError::Checkpoint { path: String::new(), fault };

        for (error, expected) in [
            (log(Why::Lost { lsn: Lsn(1) }), true),
            (checkpoint(Fault::Shortened { offset: 0 }), true),
            (log(Why::Header(HeaderError::NewerFormat { format: 99 })), false),
            (log(Why::Content { what: "kind" }), false),
            (checkpoint(Fault::Content { what: "kind", offset: 0 }), false),
            (RecoverError::NewerState { path: String::new() }, false),
            (
                RecoverError::Read { path: String::new(), error: io::ErrorKind::PermissionDenied.into() },
                false,
            ),
        ] {
            let error = StartError::Recover(error);
            assert_eq!(is_damage(&error, &disk, &Limits::default()), expected, "{error}");
        }
    }

    #[test]
    fn owner_is_proven_only_if_all_intact_headers_agree() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        fs::create_dir(scratch.path().join("wal")).expect("scratch is writable");
        let disk = RealDisk::new(scratch.path(), FlushMethod::Never);
        let member = |id| Identity { cluster_id: ClusterId(7), member_id: MemberId(id) };

        for (seq, is_intact, expected) in [(1, false, None), (2, true, Some(member(2))), (3, true, None)] {
            let header =
                SegmentHeader { identity: member(seq), seq, first_lsn: Lsn(1), len: HEAD_LEN, chain: 0 };
            let mut bytes = header.encode().to_vec();
            bytes[32] ^= u8::from(!is_intact);
            fs::write(scratch.path().join(segment_file(seq)), bytes).expect("scratch is writable");
            assert_eq!(proven_owner(&disk), expected, "{seq}");
        }
    }
}
