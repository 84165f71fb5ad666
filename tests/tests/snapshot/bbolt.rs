//! The real bbolt checks files of many shapes, deletes from them and compacts them.

use std::io::BufWriter;

use holdfast_net::bolt::BoltWriter;
use holdfast_report::or_skip;
use holdfast_tests::foreign::{self, WITHIN, build_go};

use super::*;

/// The shapes of the files: the number of pairs, and the lengths of their keys and values.
fn shapes() -> Vec<(u64, usize, usize)> {
    // With etcd's keys of 17 bytes, a branch holds 123 children. A value of 3,000 bytes needs a leaf of its own.
    let mut shapes: Vec<_> = (120..=127).chain(243..=249).map(|count| (count, 17, 3_000)).collect();
    // Long keys make branches of four, two or one child full, and so trees of up to six levels.
    for key_bytes in [1_000, 2_000, 5_000] {
        shapes.extend((0..=34).chain(63..=66).map(|count| (count, key_bytes, 2_000)));
    }
    // One pair, or two, end just before and after the end of a page.
    for pair_bytes in [4096 - 16, (4096 - 16) / 2, 2 * 4096 - 16] {
        shapes.extend((pair_bytes - 1..=pair_bytes + 1).map(|bytes| (5, 17, bytes - 16 - 17)));
    }
    // Pairs without a value fill 123 leaves, and begin the next one.
    shapes.extend([123 * 123, 123 * 123 + 1].map(|count| (count, 17, 0)));
    shapes
}

fn write(path: &Path, (count, key_bytes, value_bytes): (u64, usize, usize)) -> std::io::Result<()> {
    let mut writer = BoltWriter::new(BufWriter::new(fs::File::create(path)?))?;
    writer.bucket(b"empty")?;
    writer.bucket(b"key")?;
    for number in 0..count {
        let mut key = number.to_be_bytes().to_vec();
        key.resize(key_bytes, b'k');
        writer.put(&key, &vec![number as u8; value_bytes])?;
    }
    writer.finish().map(drop)
}

#[test]
fn bbolt_checks_deletes_and_compacts_files_of_all_shapes() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let Some(programs) =
        or_skip(build_go(&Path::new(env!("CARGO_MANIFEST_DIR")).join("bbolt"), scratch.path()))
    else {
        return;
    };
    let mut command = Command::new(programs.join("bbolt"));
    let mut expected = String::new();
    for shape @ (count, key_bytes, value_bytes) in shapes() {
        let name = format!("{count}-{key_bytes}-{value_bytes}.db");
        write(&scratch.path().join(&name), shape).expect("scratch is writable");
        expected += &format!("{name}: {count}\n");
        command.arg(name);
    }
    command.current_dir(scratch.path());
    let (ended, output) = foreign::run(command, &scratch.path().join("run"), WITHIN);
    assert!(ended.is_some_and(|status| status.success()), "it ended with {ended:?}:\n{output}");
    assert_eq!(output, expected);
}
