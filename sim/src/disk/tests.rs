use holdfast_scenarios::Damage;

use super::*;

fn disk(loss: [u32; 5]) -> SimDisk {
    SimDisk::new(1, DiskFaults { loss, torn: 0.0, ..DiskFaults::default() })
}

const KEEP_NOTHING: [u32; 5] = [1, 0, 0, 0, 0];
const KEEP_ALL: [u32; 5] = [0, 1, 0, 0, 0];

fn named_and_synced(disk: &mut SimDisk) {
    disk.create("d/f", 0).expect("there is room");
    disk.sync_dir("d");
    disk.write("d/f", 0, b"synced").expect("there is room");
    disk.sync("d/f").expect("no faults");
}

#[test]
fn power_loss_keeps_what_was_synced_and_nothing_else() {
    let mut disk = disk(KEEP_NOTHING);
    named_and_synced(&mut disk);
    disk.write("d/f", 5000, b"unsynced").expect("there is room");
    assert!(disk.is_dirty());
    disk.lose_power();
    let bytes = disk.read("d/f").expect("its name was synced");
    assert_eq!(&bytes[..6], b"synced");
    assert!(bytes[6..].iter().all(|byte| *byte == 0));
    assert!(!disk.is_dirty());
}

#[test]
fn lucky_power_loss_keeps_all() {
    let mut disk = disk(KEEP_ALL);
    disk.create("d/f", 0).expect("there is room");
    disk.write("d/f", 5000, b"unsynced").expect("there is room");
    disk.lose_power();
    let bytes = disk.read("d/f");
    assert!(bytes.is_some_and(|bytes| bytes.is_empty() || bytes.ends_with(b"unsynced")));
}

#[test]
fn write_after_a_flush_began_is_not_covered_by_it() {
    let mut disk = disk(KEEP_NOTHING);
    named_and_synced(&mut disk);
    disk.write("d/f", 0, b"first.").expect("there is room");
    let sync = disk.begin_sync("d/f").expect("there");
    disk.write("d/f", 0, b"second").expect("there is room");
    disk.end_sync(sync).expect("no faults");
    disk.lose_power();
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"first."[..]));
}

#[test]
fn name_is_lost_before_its_directory_is_flushed() {
    let mut disk = disk(KEEP_NOTHING);
    named_and_synced(&mut disk);
    disk.rename("d/f", "d/g").expect("there");
    assert_eq!(disk.list("d"), ["d/g"]);
    let mut lost = disk.clone();
    lost.lose_power();
    assert_eq!(lost.list("d"), ["d/f"]);
    disk.sync_dir("d");
    disk.lose_power();
    assert_eq!(disk.list("d"), ["d/g"]);
}

#[test]
fn removed_file_comes_back_until_the_directory_is_flushed() {
    let mut disk = disk(KEEP_NOTHING);
    named_and_synced(&mut disk);
    disk.remove("d/f").expect("there");
    assert_eq!(disk.read("d/f"), None);
    disk.lose_power();
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"synced"[..]));
}

#[test]
fn full_disk_refuses_and_has_changed_nothing() {
    let mut disk = SimDisk::new(1, DiskFaults { capacity_bytes: 10_000, ..DiskFaults::default() });
    disk.create("a", 8000).expect("there is room");
    assert_eq!(disk.create("b", 8000), Err(DiskError::NoSpace));
    disk.write("a", 0, &[1; 8000]).expect("its room was taken at creation");
    assert_eq!(disk.write("a", 8000, &[1; 4000]), Err(DiskError::NoSpace));
    assert_eq!(disk.length("a"), Some(8000));
    disk.remove("a").expect("there");
    disk.sync_dir("");
    disk.create("b", 8000).expect("the room is free again");
}

#[test]
fn failed_flush_is_reported_and_keeps_only_whole_or_torn_sectors_of_it() {
    let mut disk = disk(KEEP_NOTHING);
    named_and_synced(&mut disk);
    disk.faults.sync_fails = 1.0;
    disk.write("d/f", 0, b"second").expect("there is room");
    assert_eq!(disk.sync("d/f"), Err(DiskError::Io));
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"synced"[..]));
}

#[test]
fn torn_sector_is_new_up_to_a_byte_and_old_after_it() {
    let mut disk = SimDisk::new(3, DiskFaults { loss: KEEP_NOTHING, torn: 1.0, ..DiskFaults::default() });
    disk.create("f", 512).expect("there is room");
    disk.sync_dir("");
    disk.write("f", 0, &[1; 512]).expect("there is room");
    disk.sync("f").expect("no faults");
    disk.write("f", 0, &[2; 512]).expect("there is room");
    disk.lose_power();
    let bytes = disk.read("f").expect("there");
    let tear = bytes.iter().take_while(|byte| **byte == 2).count();
    assert!(bytes[tear..].iter().all(|byte| *byte == 1));
    assert!(tear < 512);
}

#[test]
fn flipped_bit_is_seen_before_and_after_a_power_loss() {
    let mut disk = disk(KEEP_NOTHING);
    named_and_synced(&mut disk);
    assert!(disk.damage("d/f", 1, Damage::Bit(0)));
    assert!(!disk.damage("d/f", 100, Damage::Bit(0)));
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"sxnced"[..]));
    disk.lose_power();
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"sxnced"[..]));
}

#[test]
fn same_seed_loses_the_same() {
    let run = || {
        let mut disk =
            SimDisk::new(9, DiskFaults { loss: [0, 0, 1, 1, 1], torn: 0.3, ..DiskFaults::default() });
        disk.create("f", 65536).expect("there is room");
        disk.sync_dir("");
        disk.write("f", 0, &[7; 65536]).expect("there is room");
        disk.lose_power();
        disk.read("f")
    };
    assert_eq!(run(), run());
}

#[test]
fn power_loss_keeps_directory_changes_in_order_unless_configured() {
    let only_later_change_survives = |reorders_names| {
        (0..100).any(|seed| {
            let loss = [0, 0, 1, 1, 1];
            let mut disk = SimDisk::new(seed, DiskFaults { loss, reorders_names, ..DiskFaults::default() });
            disk.create("a", 1).expect("there is room");
            disk.create("b", 1).expect("there is room");
            disk.lose_power();
            disk.list("") == ["b"]
        })
    };
    assert!(only_later_change_survives(true));
    assert!(!only_later_change_survives(false));
}

#[test]
fn last_set_byte_is_found_below_a_length() {
    let mut disk = disk(KEEP_NOTHING);
    disk.create("f", 20_000).expect("there is room");
    assert_eq!(disk.last_set_byte("f", 20_000), 0);
    disk.write("f", 5_000, &[1, 0]).expect("there is room");
    disk.write("f", 9_000, &[1]).expect("there is room");
    assert_eq!(disk.last_set_byte("f", 20_000), 9_000);
    assert_eq!(disk.last_set_byte("f", 9_000), 5_000);
}

#[test]
fn a_page_whose_flush_failed_is_lost_unless_it_is_written_again() {
    let faults =
        DiskFaults { loss: KEEP_NOTHING, torn: 0.0, keeps_failed_pages: true, ..DiskFaults::default() };
    let mut disk = SimDisk::new(1, faults);
    named_and_synced(&mut disk);
    disk.write("d/f", 0, b"failed").expect("there is room");
    disk.faults.sync_fails = 1.0;
    assert_eq!(disk.sync("d/f"), Err(DiskError::Io));
    disk.faults.sync_fails = 0.0;
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"failed"[..]), "the cache keeps it");
    let mut unwritten = disk.clone();
    unwritten.sync("d/f").expect("no faults");
    unwritten.lose_power();
    assert_eq!(unwritten.read("d/f").as_deref(), Some(&b"synced"[..]), "a flush alone does not write it");
    disk.write("d/f", 0, b"failed").expect("there is room");
    disk.sync("d/f").expect("no faults");
    disk.lose_power();
    assert_eq!(disk.read("d/f").as_deref(), Some(&b"failed"[..]));
}

#[test]
fn a_write_is_lost_or_misplaced_after_it_was_reported_as_done() {
    let mut disk = disk(KEEP_ALL);
    disk.create("d/f", 3 * PAGE as u64).expect("there is room");
    let write = |disk: &mut SimDisk, page: u64, byte: u8| {
        disk.write("d/f", page * PAGE as u64, &[byte; PAGE]).expect("there is room");
        assert!(!disk.damage("d/f", page * PAGE as u64, Damage::LostWrite), "it is in the cache alone");
        disk.sync("d/f").expect("no faults");
    };
    write(&mut disk, 0, 1);
    write(&mut disk, 0, 2);
    write(&mut disk, 1, 3);
    let first_bytes = |disk: &SimDisk| {
        let bytes = disk.read("d/f").expect("there");
        [bytes[0], bytes[PAGE], bytes[2 * PAGE]]
    };
    let mut misplaced = disk.clone();
    assert!(disk.damage("d/f", 100, Damage::LostWrite));
    assert_eq!(first_bytes(&disk), [1, 3, 0], "the block has what was there before");
    assert!(misplaced.damage("d/f", PAGE as u64, Damage::MisplacedWrite { to: 2 * PAGE as u64 }));
    assert_eq!(first_bytes(&misplaced), [2, 0, 3]);
}

/// The simulated members keep their ledger and their watermark beside the disk, so no run tries these operations.
#[test]
fn power_loss_leaves_the_old_or_the_new_ledger() {
    use holdfast_core::storage::ledger;

    let [old, new] = [&b"old"[..], b"the new one"];
    let steps = ledger::plan(Bytes::from_static(new));
    for seed in 0..50 {
        let mut disk = SimDisk::new(seed, DiskFaults { loss: [1; 5], torn: 0.5, ..DiskFaults::default() });
        for op in ledger::plan(Bytes::from_static(old)) {
            crate::crash_states::perform(&mut disk, op).expect("no faults");
        }

        for (done_count, op) in (1..).zip(steps.clone()) {
            crate::crash_states::perform(&mut disk, op).expect("no faults");
            let mut lost = disk.clone();
            lost.lose_power();

            let found = lost.read(ledger::FILE).expect("one of them is there");
            assert!(found == new || (found == old && done_count < steps.len()), "seed {seed}: {found:?}");
        }
    }
}
