//! Files that are not snapshots are named as what they look like.

use std::io::Cursor;

use holdfast_net::bolt::BoltWriter;

use super::*;

#[test]
fn each_command_describes_a_file_that_is_not_a_snapshot() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.run_holdfastctl(&server, "snapshot save s.db");
    server.kill();
    assert_eq!(bench.utl("snapshot restore s.db --data-dir=new").code, Some(0));
    let checkpoint = files(&bench.path().join("new/member/ckpt")).remove(0);
    let whole = fs::read(bench.path().join("s.db")).expect("saved above");
    // After two headers, the snapshot begins at an offset where bbolt looks for a meta.
    let tar = [&[0; 257][..], b"ustar", &[0; 1024 - 262], &whole].concat();
    let mut foreign = BoltWriter::new(Cursor::new(Vec::new())).expect("writing to memory cannot fail");
    foreign.bucket(b"images").expect("writing to memory cannot fail");
    let foreign = foreign.finish().expect("writing to memory cannot fail").0.into_inner();
    let contents: [(&str, &[u8], &str); 13] = [
        ("gzip", b"\x1f\x8b\x08\0", "decompress it with gunzip"),
        ("zstd", b"\x28\xb5\x2f\xfd\0", "decompress it with unzstd"),
        ("zip", b"PK\x03\x04\0", "extract it with unzip"),
        ("tar", &tar, "it is a tar archive"),
        ("empty", b"", "the file is empty"),
        ("zeros", &[0; 8192], "it begins with zeros"),
        ("text", b"Error: context deadline exceeded\n", "it contains text"),
        ("random", &[1; 4096 + 32], "damaged, encrypted or of an unknown format"),
        ("etcd.wal", &[1; 4096], "the database of etcd is the file member/snap/db"),
        ("cut", &whole[..10_000], "it is truncated, with 10000 of at least"),
        ("cut-at-page", &whole[..8192], "it is truncated"),
        ("cut-like-a-hash", &whole[..8192 + 32], "it is truncated"),
        ("foreign", &foreign, "the bbolt database of another program"),
    ];
    let mut paths = vec![
        ("data/member/wal/0000000000000001.wal", "it is a segment of a member's log"),
        (checkpoint.to_str().expect("the path is UTF-8"), "it is a checkpoint of a member"),
        ("etcd", "it is a data directory of etcd"),
        ("etcd/member", "it is a member directory of etcd"),
        ("v2", "v2 store"),
        (".", "it is a directory without the files of a member"),
        ("pipe", "it is a pipe or a device"),
    ];
    for directory in ["etcd/member/snap", "v2/member/snap"] {
        fs::create_dir_all(bench.path().join(directory)).expect("scratch is writable");
    }
    bench.write("etcd/member/snap/db", &whole);
    run_ok(Path::new("mkfifo"), bench.path(), &["pipe"]);
    for (name, bytes, text) in contents {
        bench.write(name, bytes);
        paths.push((name, text));
    }
    for (path, text) in paths {
        for command in ["snapshot restore --skip-hash-check", "snapshot status", "hashkv"] {
            let result = bench.utl(&format!("{command} {path}"));
            let last = result.err.lines().last().unwrap_or_default();
            assert_eq!(result.code, Some(1), "{command} {path}: {last}");
            assert!(last.contains("is not a snapshot") && last.contains(text), "{command} {path}: {last}");
        }
    }
    assert!(!bench.path().join("default.etcd").exists());
}
