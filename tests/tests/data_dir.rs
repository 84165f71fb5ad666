//! The files of a member as operators handle them: unmounted, removed, copied, moved, and mixed with other files. The
//! member starts with its data, or refuses with a remedy and changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_report::{is_installed, is_linux};
use holdfast_tests::process::{Program, Server, built, run_ctl};
use holdfast_tests::wait::block_until;
use tempfile::TempDir;

/// Removes the files that earlier releases do not write.
const AS_EARLIER_RELEASE: &str = "rm -f data/member/watermark data/member/location";

/// A directory with data directories and logs, in which shell commands run.
struct Machine(TempDir);

impl Machine {
    fn new() -> Machine {
        Machine(tempfile::tempdir().expect("a scratch directory"))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_string_lossy().into_owned()
    }

    fn sh(&self, command: &str) -> String {
        let output = Command::new("/bin/sh").args(["-ec", command]).current_dir(self.0.path()).output();
        let output = output.expect("there is a shell");
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// A member that is not running. Recording its system calls makes its segments and checkpoints small.
    fn member(&self, dir: &str, wal_dir: Option<&str>) -> Server {
        let mut server = Server::new(Program::holdfast(), self.path(dir).as_ref(), "m");
        server.bootstrap(&["--initial-cluster", &format!("m={}", server.peer_url())]);
        server.bootstrap(&["--heartbeat-interval=10", "--election-timeout=100"]);
        server.set_variable("HOLDFAST_DISK_TAPE", "/dev/null");
        self.set_wal_dir(&mut server, wal_dir);
        server
    }

    fn set_wal_dir(&self, server: &mut Server, wal_dir: Option<&str>) {
        let flag = wal_dir.map(|name| format!("--wal-dir={}", self.path(name)));
        server.set_flags(flag.as_deref().as_slice());
    }

    /// The paths of everything in a directory, with the deepest ones first.
    fn walk(&self, dir: &str) -> Vec<PathBuf> {
        let mut paths = vec![self.0.path().join(dir)];
        let mut next = 0;
        while let Some(path) = paths.get(next) {
            // A directory without permissions cannot be listed.
            let entries = fs::read_dir(path).ok().filter(|_| !path.is_symlink());
            paths.extend(entries.into_iter().flatten().map(|entry| entry.expect("it is listed").path()));
            next += 1;
        }
        paths.into_iter().skip(1).rev().collect()
    }

    /// The checksums of the files in a directory, except for the output of the servers.
    fn contents(&self, dir: &str) -> BTreeMap<PathBuf, u32> {
        let files = self.walk(dir).into_iter().filter(|path| path.is_file() && !is_output(path));
        files.map(|path| (path.clone(), crc32c::crc32c(&fs::read(path).expect("it is readable")))).collect()
    }

    /// The times of the last change of all files, links and directories, except for the output of the servers.
    fn times(&self) -> BTreeMap<PathBuf, (i64, i64)> {
        let time = |status: fs::Metadata| (status.ctime(), status.ctime_nsec());
        let paths = self.walk(".").into_iter().filter(|path| !is_output(path));
        paths.map(|path| (path.clone(), time(path.symlink_metadata().expect("it exists")))).collect()
    }

    /// Checks that the member does not start, that its last line contains these texts, and that nothing has changed.
    #[track_caller]
    fn assert_refused(&self, server: &mut Server, texts: &[&str]) {
        let before = (self.contents("."), self.times());
        server.spawn();
        assert_eq!(server.wait_end().code(), Some(1), "{}", server.log_tail());
        let log = server.log();
        let line = log.lines().last().expect("the server has logged");
        texts.iter().for_each(|text| assert!(line.contains(text), "{text}: {line}"));
        assert_eq!((self.contents("."), self.times()), before, "{line}");
    }
}

fn is_output(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

fn ctl(server: &Server, args: &[&str]) -> String {
    let (is_done, text) = run_ctl(&built("holdfastctl"), server, args);
    assert!(is_done, "{args:?}: {text}");
    text
}

fn start(server: &mut Server) {
    server.spawn();
    server.wait_ready();
}

/// Runs the member, and puts the value after `filler_count` other puts, of which each fills a segment.
fn run(server: &mut Server, filler_count: usize, value: &str) {
    start(server);
    for _ in 0..filler_count {
        ctl(server, &["put", "filler", &"x".repeat(60_000)]);
    }
    ctl(server, &["put", "k", value]);
    server.terminate();
}

/// Runs the member, and returns its value.
fn value(server: &mut Server) -> String {
    start(server);
    let value = ctl(server, &["get", "k", "--print-value-only"]);
    server.terminate();
    value.trim_end().to_owned()
}

#[test]
fn member_without_one_of_its_disks_is_refused_until_it_is_back() {
    let machine = Machine::new();
    let mut server = machine.member("data", Some("disk/wal"));
    start(&mut server);
    ctl(&server, &["put", "k", "1"]);
    server.kill();
    machine.sh("mv disk unmounted; mkdir disk");
    for wal_dir in [None, Some("other"), Some("disk/wal")] {
        machine.set_wal_dir(&mut server, wal_dir);
        machine.assert_refused(&mut server, &["the log of this member is missing", "mount the disk"]);
    }
    machine.sh("rmdir disk; mv unmounted disk; mv data unmounted");
    machine.assert_refused(&mut server, &["the data directory of this member is missing", "mount its disk"]);
    machine.sh("mv unmounted data");
    machine.set_wal_dir(&mut server, Some("other"));
    machine.assert_refused(&mut server, &["the log of this member is in", "disk/wal"]);
    machine.set_wal_dir(&mut server, None);
    assert_eq!(value(&mut server), "1");

    machine.set_wal_dir(&mut server, Some("disk/wal"));
    machine.sh("rm -r data; mkdir -p data/member/ckpt");
    assert_eq!(value(&mut server), "1", "the log is complete");
    machine.sh("rm -r data disk/wal/*");
    assert_eq!(value(&mut server), "", "the member was wiped");
}

#[test]
fn incomplete_or_replaced_log_is_refused() {
    if !is_installed(&["truncate"]) {
        return;
    }
    let machine = Machine::new();
    let mut server = machine.member("data", None);
    run(&mut server, 3, "earlier cluster");
    machine.sh("mv data earlier");
    run(&mut machine.member("other", None), 0, "other member");
    run(&mut server, 0, "1");
    machine.sh("cp -r data older");
    run(&mut server, 2, "2");
    machine.sh("cp -r data whole");
    let newest = "$(ls data/member/wal/*.wal | tail -n 1)";
    let replace = |from: &str| format!("rm data/member/wal/*; cp {from}/member/wal/* data/member/wal");
    for (accident, text) in [
        ("rm -r data/member/wal".to_owned(), "the log of this member is missing"),
        (format!("{AS_EARLIER_RELEASE} data/member/wal/*"), "db-size shows that the member has run"),
        (format!("rm {newest}"), "the end of the log is missing"),
        (format!("truncate -s 4096 {newest}"), "the file has 4096 bytes"),
        (
            format!("{AS_EARLIER_RELEASE}; mv {newest} data/member/wal/saved"),
            "wal/saved seems to be a renamed",
        ),
        ("rm data/member/wal/*2.wal".to_owned(), "instead of segment 2"),
        ("rm data/member/wal/*1.wal".to_owned(), "entry 1 is needed"),
        (replace("other"), "the log belongs to member"),
        (replace("earlier"), "keep what is left, and see docs/operate/troubleshooting.md"),
        (format!("{AS_EARLIER_RELEASE}; {}", replace("earlier")), "an earlier cluster with the same ids"),
        (format!("{AS_EARLIER_RELEASE}; {}", replace("older")), "the log is an older copy"),
        (replace("older"), "see docs/operate/troubleshooting.md#the-log-is-not-the-right-one"),
    ] {
        machine.sh(&format!("rm -r data; cp -r whole data; {accident}"));
        machine.assert_refused(&mut server, &[text]);
    }
    machine.sh("rm data/member/watermark data/member/db-size");
    assert_eq!(value(&mut server), "1");
}

#[test]
fn first_start_that_has_failed_can_be_repeated() {
    let machine = Machine::new();
    let mut server = machine.member("data", None);
    server.set_flags(&[&format!("--wal-dir={}", machine.path("first")), "--name=unknown"]);
    server.spawn();
    assert_eq!(server.wait_end().code(), Some(1));
    machine.sh("test -L data/member/wal");
    machine.set_wal_dir(&mut server, Some("second"));
    assert_eq!(value(&mut server), "");
}

#[test]
fn restored_member_needs_its_checkpoint_and_its_log() {
    let machine = Machine::new();
    let mut source = machine.member("source", None);
    start(&mut source);
    ctl(&source, &["put", "k", "1"]);
    ctl(&source, &["snapshot", "save", &machine.path("backup.db")]);
    source.terminate();
    let utl = built("holdfastutl");
    machine.sh(&format!(
        "mkdir -p data/lost+found; {} snapshot restore backup.db --data-dir data",
        utl.display()
    ));
    let mut server = machine.member("data", None);
    for (part, text) in [("ckpt", "member/ckpt is missing"), ("wal", "the log of this member is missing")] {
        machine.sh(&format!("mv data/member/{part} aside"));
        machine.assert_refused(&mut server, &[text]);
        machine.sh(&format!("mv aside data/member/{part}"));
    }
    assert_eq!(value(&mut server), "1");
}

#[test]
fn copy_never_writes_to_the_original_and_starts_with_its_own_log() {
    if !(is_linux() && is_installed(&["tar"])) {
        return;
    }
    for preparation in ["true", AS_EARLIER_RELEASE] {
        let machine = Machine::new();
        let mut original = machine.member("data", Some("wal"));
        run(&mut original, 0, "original");
        machine.sh(preparation);
        machine.sh("cp -r data r; cp -a data a; cp -rL data l; mkdir t; tar -cC data . | tar -xC t");
        for name in ["r", "a", "l", "t"] {
            machine.sh(&format!("cp -r wal {name}-wal"));
        }
        machine.set_wal_dir(&mut original, None);
        run(&mut original, 0, "continued");
        for name in ["r", "a", "t"] {
            for wal_dir in [None, Some("wal")] {
                machine
                    .assert_refused(&mut machine.member(name, wal_dir), &["is a copy of", "set --wal-dir"]);
            }
        }
        for name in ["r", "l"] {
            let mut copy = machine.member(name, Some(&format!("{name}-wal")));
            assert_eq!(value(&mut copy), "original");
            machine.set_wal_dir(&mut copy, None);
            run(&mut copy, 0, "copy");
        }
        machine.sh("mv data renamed");
        machine.assert_refused(&mut machine.member("a", None), &["is a copy of", "renamed"]);
        assert_eq!(value(&mut machine.member("renamed", None)), "continued");
    }
}

#[test]
fn copy_with_linked_files_never_writes_to_the_original() {
    if !is_linux() {
        return;
    }
    let machine = Machine::new();
    let mut original = machine.member("data", None);
    run(&mut original, 1, "original");
    let contents = || machine.contents("data");
    let before = contents();
    machine.sh("cp -rl data hard; cp -rs \"$PWD/data\" symbolic");
    for name in ["hard", "symbolic"] {
        let mut copy = machine.member(name, None);
        assert_eq!(value(&mut copy), "original");
        run(&mut copy, 12, "copy");
        assert_eq!(contents(), before, "{name}");
    }
    assert_eq!(value(&mut original), "original");
}

#[test]
fn directory_and_log_can_move_to_other_disks() {
    let machine = Machine::new();
    run(&mut machine.member("data", Some("wal")), 0, "1");
    machine.sh("cp -a data moved; mkdir elsewhere; mv data elsewhere; cp -a wal stale");
    machine.assert_refused(&mut machine.member("moved", None), &["was copied or moved", "start once with"]);
    run(&mut machine.member("moved", Some("wal")), 0, "2");
    assert_eq!(value(&mut machine.member("moved", None)), "2");
    machine.assert_refused(&mut machine.member("moved", Some("stale")), &["the two differ"]);
    machine.sh("cp -a wal new");
    assert_eq!(value(&mut machine.member("moved", Some("new"))), "2");
    machine.sh(&format!("cp -a moved data; rm -r moved; {AS_EARLIER_RELEASE}"));
    machine.assert_refused(&mut machine.member("data", None), &["was copied or moved", "start once with"]);
    assert_eq!(value(&mut machine.member("data", Some("new"))), "2");
}

#[test]
fn earlier_copy_that_is_copied_back_starts_or_names_the_remedy() {
    let machine = Machine::new();
    let mut server = machine.member("data", None);
    start(&mut server);
    ctl(&server, &["put", "k", "1"]);
    // `cp` fails if a file is renamed while it runs.
    block_until("the size is written", || Path::new(&machine.path("data/member/db-size")).exists());
    machine.sh("cp -r data backup");
    ctl(&server, &["put", "k", "2"]);
    server.terminate();
    machine.sh("cp -r backup/. data");
    assert_eq!(value(&mut server), "1");
    run(&mut server, 2, "3");
    machine.sh("cp -r backup/. data");
    machine.assert_refused(
        &mut server,
        &["put them back", "keep what is left, and see docs/operate/troubleshooting.md"],
    );
    machine.sh("rm -r data; cp -r backup data");
    assert_eq!(value(&mut server), "1");
}

#[test]
fn stray_files_get_one_warning_and_stay() {
    if !is_linux() {
        return;
    }
    let machine = Machine::new();
    let add_strays = |dir: &str| {
        machine.sh(&format!(
            "mkdir -p {dir}; cd {dir}; mkdir -m 0 lost+found; ln -s nowhere dangling; mkfifo pipe
             for name in notes.tmp x.wal.bak \"$(printf '\\377')\"; do echo text > \"$name\"; done"
        ))
    };
    for dir in ["data", "data/member", "data/member/ckpt", "data/member/wal", "disk"] {
        add_strays(dir);
    }
    let mut server = machine.member("data", None);
    run(&mut server, 0, "1");
    let log = server.log();
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains("lost+found")).collect();
    assert!(matches!(warnings[..], [line] if line.contains("\"count\":24")), "{warnings:?}");
    machine.sh("mv data/member/wal/*.wal disk; cp disk/*1.wal disk/0000000000000001.wal.bak");
    machine.set_wal_dir(&mut server, Some("disk"));
    assert_eq!(value(&mut server), "1");
    for dir in ["data/member/ckpt", "data/member/wal.replaced-1", "disk"] {
        assert!(fs::exists(machine.path(&format!("{dir}/notes.tmp"))).expect("scratch is readable"), "{dir}");
    }
    // Only root could remove the scratch directory with these.
    for path in machine.walk(".").iter().filter(|path| path.ends_with("lost+found")) {
        fs::remove_dir(path).expect("it is empty");
    }
}
