//! Backups: saved during writes, inspected and restored, with Holdfast's tools and etcd's.

mod bbolt;
mod damage;
mod last_copy;
mod other_files;
mod random_member;
mod rescue;
mod returning_clients;
mod rights;
mod way_back;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::or_skip;
use holdfast_tests::client::Client;
use holdfast_tests::etcd::{VERSION, release};
use holdfast_tests::foreign::in_terminal;
use holdfast_tests::process::{Program, Server, Signal, built, ctl_command, http_get, send_signal};
use holdfast_tests::wait::{CTL_TIMEOUTS, block_until};
use tempfile::TempDir;

/// With this flag, a restored member responds like the one that was saved.
const KEEP: &[&str] = &["--keep-revisions"];

/// Result of a command: standard output, standard error and exit code.
#[derive(Debug, PartialEq, Eq)]
struct CommandOutput {
    out: String,
    err: String,
    code: Option<i32>,
}

fn run(program: &Path, directory: &Path, args: &[&str]) -> CommandOutput {
    let mut command = Command::new(program);
    command.args(args).current_dir(directory).stdin(Stdio::null());
    let Output { status, stdout, stderr } = command.output().expect("the tool was built");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    CommandOutput { out: text(stdout), err: text(stderr), code: status.code() }
}

/// Runs a command that must succeed; returns its output.
fn run_ok(program: &Path, directory: &Path, args: &[&str]) -> String {
    let result = run(program, directory, args);
    assert_eq!(
        result.code,
        Some(0),
        "{} {}: {}{}",
        program.display(),
        args.join(" "),
        result.out,
        result.err
    );
    result.out
}

/// The paths in a directory, sorted.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the directory exists");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("the directory is readable").path()).collect();
    paths.sort();
    paths
}

/// A scratch directory, and the tools under test.
struct Bench {
    scratch: TempDir,
    ctl: PathBuf,
    utl: PathBuf,
}

impl Bench {
    fn new() -> Bench {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        Bench { scratch, ctl: built("holdfastctl"), utl: built("holdfastutl") }
    }

    fn path(&self) -> &Path {
        self.scratch.path()
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path().join(name), bytes).expect("scratch is writable");
    }

    /// Runs `holdfastctl` with this command line on a server.
    fn try_holdfastctl(&self, server: &Server, line: &str) -> CommandOutput {
        let endpoint = format!("--endpoints={}", server.endpoint());
        let args: Vec<&str> =
            [endpoint.as_str()].into_iter().chain(CTL_TIMEOUTS).chain(line.split(' ')).collect();
        run(&self.ctl, self.path(), &args)
    }

    /// The output of such a command, which must succeed.
    fn run_holdfastctl(&self, server: &Server, line: &str) -> String {
        let result = self.try_holdfastctl(server, line);
        assert_eq!(result.code, Some(0), "{line}: {}{}", result.out, result.err);
        result.out
    }

    fn utl(&self, line: &str) -> CommandOutput {
        run(&self.utl, self.path(), &line.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>())
    }

    /// Restores `file` with `tool`, for a member that is not started.
    fn restore(&self, tool: &Path, file: &str, program: Program, more: &[&str]) -> Server {
        let number = fs::read_dir(self.path()).expect("ours").count();
        let name = format!("restored{number}");
        let mut server = Server::new(program, &self.path().join(&name), "default");
        let (cluster, peer) = (format!("--initial-cluster=default={}", server.peer_url()), server.peer_url());
        let peers = format!("--initial-advertise-peer-urls={peer}");
        let data_dir = format!("--data-dir={name}");
        let args = ["snapshot", "restore", file, &data_dir, &cluster, &peers];
        run_ok(tool, self.path(), &[&args, more].concat());
        server.bootstrap(&["--initial-cluster", &format!("default={peer}")]);
        server
    }

    /// The part of a server's data that does not depend on the member.
    fn view(&self, server: &Server) -> Vec<String> {
        let commands =
            ["get --prefix k -w fields", "get --prefix k --rev=8", "lease list", "user list", "role get r"];
        let responses = commands.map(|command| self.run_holdfastctl(server, command));
        let is_of_member = |line: &&str| {
            !["\"ClusterID\"", "\"MemberID\"", "\"RaftTerm\""].iter().any(|name| line.starts_with(name))
        };
        responses
            .iter()
            .map(|response| response.lines().filter(is_of_member).collect::<Vec<_>>().join("\n"))
            .collect()
    }

    /// Writes keys, some of them deleted and some large, a lease with a key, users, and a compaction.
    fn fill(&self, server: &Server) {
        for n in 1..8 {
            self.run_holdfastctl(server, &format!("put k{n} {}", "v".repeat(n * 1_000)));
        }
        self.run_holdfastctl(server, "put k1 second");
        self.run_holdfastctl(server, "del k3");
        let lease = self.run_holdfastctl(server, "lease grant 1000");
        let lease = lease.split(' ').nth(1).expect("`lease ID granted`");
        self.run_holdfastctl(server, &format!("put k9 leased --lease={lease}"));
        self.run_holdfastctl(server, "compact 7");
        self.run_holdfastctl(server, "role add r");
        self.run_holdfastctl(server, "role grant-permission r readwrite a b");
        self.run_holdfastctl(server, "user add ann:secret");
        self.run_holdfastctl(server, "user grant-role ann r");
    }
}

#[test]
fn snapshot_has_all_acknowledged_writes_and_only_whole_txns() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    for n in 0..20 {
        bench.run_holdfastctl(&server, &format!("put filler{n} {}", "f".repeat(50_000)));
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut written = 0;
            while !is_over.load(Ordering::Relaxed) {
                written += 1;
                let both = format!("\nput a {written}\nput b {written}\n\n\n");
                let mut txn = ctl_command(&bench.ctl, &server.endpoint());
                txn.arg("txn").stdin(Stdio::piped());
                let mut txn = txn.stdout(Stdio::null()).spawn().expect("the tool was built");
                std::io::Write::write_all(&mut txn.stdin.take().expect("piped"), both.as_bytes())
                    .expect("it reads");
                assert!(txn.wait().expect("it ends").success());
            }
        });
        let mut before = String::new();
        for n in 0..5 {
            block_until("there is a new write", || {
                let value = bench.run_holdfastctl(&server, "get a --print-value-only");
                std::mem::replace(&mut before, value) != before
            });
            bench.run_holdfastctl(&server, &format!("snapshot save s{n}.db"));
            fs::write(bench.path().join(format!("before{n}")), &before).expect("scratch is writable");
        }
        is_over.store(true, Ordering::Relaxed);
    });
    for n in 0..5 {
        let mut restored = bench.restore(&bench.utl, &format!("s{n}.db"), Program::holdfast(), &[]);
        restored.spawn();
        restored.wait_ready();
        let [a, b] =
            ["a", "b"].map(|key| bench.run_holdfastctl(&restored, &format!("get {key} --print-value-only")));
        assert_eq!(a, b, "half of a txn");
        let number = |text: &str| text.trim().parse::<u64>().unwrap_or(0);
        let before = fs::read_to_string(bench.path().join(format!("before{n}"))).expect("written above");
        assert!(number(&a) >= number(&before), "{a} is older than {before}, which was acknowledged");
        assert_eq!(
            bench.run_holdfastctl(&restored, "get --prefix filler --count-only -w fields").lines().last(),
            Some("\"Count\" : 20")
        );
    }
}

#[test]
fn restored_data_equals_the_saved_and_survives_sigkill() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "snapshot save s.db");
    let mut restored = bench.restore(&bench.utl, "s.db", Program::holdfast(), KEEP);
    restored.spawn();
    restored.wait_ready();
    assert_eq!(bench.view(&restored), bench.view(&server));
    bench.run_holdfastctl(&restored, "put k1 third");
    restored.kill();
    restored.spawn();
    restored.wait_ready();
    assert_eq!(bench.run_holdfastctl(&restored, "get k1 --print-value-only"), "third\n");
    // The revision continues where it was, or at the requested one.
    let mut bumped =
        bench.restore(&bench.utl, "s.db", Program::holdfast(), &["--bump-revision=1000", "--mark-compacted"]);
    bumped.spawn();
    bumped.wait_ready();
    let revision = |server: &Server| {
        let fields = bench.run_holdfastctl(server, "put new x -w fields");
        let line = fields.lines().find(|line| line.starts_with("\"Revision\"")).expect("a header");
        line.rsplit(' ').next().expect("a number").parse::<i64>().expect("a number")
    };
    assert_eq!(revision(&bumped), revision(&server) + 1000);
    let old = bench.try_holdfastctl(&bumped, "get k2 --rev=100");
    assert!(old.err.contains("required revision has been compacted"), "{}", old.err);
}

/// A restored member has a single checkpoint and no log before it, so without the scrub it could not start again.
#[test]
fn running_member_replaces_its_only_checkpoint_when_a_bit_flips() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "snapshot save s.db");
    let mut restored = bench.restore(&bench.utl, "s.db", Program::holdfast(), KEEP);
    let mut files = fs::read_dir(restored.directory().join("member/ckpt")).expect("it was restored");
    let file = files.next().expect("there is a checkpoint").expect("the directory is readable");
    let mut bytes = fs::read(file.path()).expect("the checkpoint is readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    restored.spawn();
    restored.wait_ready();
    fs::write(file.path(), bytes).expect("the checkpoint is writable");

    block_until("the checkpoint is replaced", || restored.log().contains("saved snapshot"));
    let log = restored.log();
    let line = log.lines().find(|line| line.contains("a snapshot is damaged")).expect("the damage is logged");
    assert!(line.contains(&format!("ckpt/{}: ", file.file_name().display())), "{line}");
    let metrics = http_get(restored.client_port, "/metrics").expect("the member serves");
    assert!(metrics.contains("\nholdfast_disk_damaged_checkpoints_total 1\n"), "{metrics}");
    restored.kill();
    restored.spawn();
    restored.wait_ready();
    assert_eq!(bench.view(&restored), bench.view(&server));
}

#[test]
fn three_members_restored_from_one_snapshot_form_a_cluster() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "snapshot save s.db");
    let mut members: Vec<Server> = (1..4)
        .map(|n| Server::new(Program::holdfast(), &bench.path().join(format!("m{n}")), &format!("m{n}")))
        .collect();
    let urls = members.iter().map(|member| format!("{}={}", member.name(), member.peer_url()));
    let cluster = urls.collect::<Vec<_>>().join(",");
    for member in &mut members {
        let line = format!(
            "snapshot restore s.db --name={name} --data-dir={name} --initial-cluster={cluster} \
             --initial-cluster-token=new --initial-advertise-peer-urls={}",
            member.peer_url(),
            name = member.name(),
        );
        let result = bench.utl(&line);
        assert_eq!(result.code, Some(0), "{}", result.err);
        member.bootstrap(&["--initial-cluster", &cluster, "--initial-cluster-token", "new"]);
        member.spawn();
    }
    members.iter_mut().for_each(Server::wait_ready);
    assert_eq!(bench.run_holdfastctl(&members[0], "member list").lines().count(), 3);
    bench.run_holdfastctl(&members[0], "put k1 of-three");
    members[0].kill();
    for member in &members[1..] {
        assert_eq!(bench.run_holdfastctl(member, "get k1 --print-value-only"), "of-three\n");
        assert_eq!(bench.run_holdfastctl(member, "get k9 --print-value-only"), "leased\n");
    }
}

#[test]
fn snapshot_needs_root() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "user add root:pw");
    bench.run_holdfastctl(&server, "user grant-role root root");
    bench.run_holdfastctl(&server, "auth enable");
    for (user, text) in [("", "user name is empty"), (" --user=ann:secret", "permission denied")] {
        let result = bench.try_holdfastctl(&server, &format!("snapshot save denied.db{user}"));
        // etcdctl exits as if it was interrupted.
        assert_eq!(result.code, Some(5));
        assert!(result.err.contains(text), "{}", result.err);
        assert!(!bench.path().join("denied.db").exists());
    }
    bench.run_holdfastctl(&server, "--user=root:pw --dial-timeout=1m snapshot save s.db");
    assert!(bench.utl("snapshot status s.db").out.ends_with(", 3.7.0\n"));
}

#[test]
fn failed_restore_reports_its_reason_and_leaves_no_files() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "snapshot save s.db");
    let whole = fs::read(bench.path().join("s.db")).expect("saved above");
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    bench.write("flipped.db", &flipped);
    bench.write("cut.db", &whole[..whole.len() - 100]);
    bench.write("cut-hash.db", &whole[..whole.len() - 10]);
    bench.write("garbage.db", &[b'x'; 5_000]);
    bench.write("copy.db", &whole[..whole.len() - 32]);
    fs::create_dir_all(bench.path().join("full/x")).expect("scratch is writable");
    let lines: [(&str, i32, &str); 19] = [
        ("status", 128, "snapshot status requires exactly one argument"),
        ("status none.db", 1, "stat none.db: no such file or directory"),
        ("status garbage.db", 1, "invalid database"),
        ("status flipped.db", 1, "expected sha256 ["),
        ("status s.db -w none", 4, "unsupported output format"),
        ("status s.db -w protobuf", 4, "protobuf not supported as output format"),
        ("restore", 128, "snapshot restore requires exactly one argument"),
        ("restore none.db", 1, "open none.db: no such file or directory"),
        ("restore flipped.db", 1, "expected sha256 ["),
        ("restore copy.db", 1, "snapshot missing hash but --skip-hash-check=false"),
        ("restore cut-hash.db", 1, "it may be truncated"),
        ("restore cut.db", 1, "cut.db is not a snapshot: it is truncated"),
        ("restore s.db --source-wal-dir=log", 1, "s.db is not the data directory of a member"),
        ("restore garbage.db --skip-hash-check", 1, "invalid database"),
        ("restore s.db --wal-dir=full", 1, "wal-dir \"full\" exists"),
        ("restore s.db --data-dir=full", 1, "data-dir \"full\" not empty or could not be read"),
        (
            "restore s.db --name=foo",
            1,
            "couldn't find local name \"foo\" in the initial cluster configuration",
        ),
        (
            "restore s.db --initial-advertise-peer-urls=bogus",
            1,
            "URL scheme must be http, https, unix, or unixs: bogus",
        ),
        ("restore s.db --bump-revision=5", 128, "--mark-compacted required if --revision-bump > 0"),
    ];
    for (line, code, text) in lines {
        let result = bench.utl(&format!("snapshot {line}"));
        assert_eq!(result.code, Some(code), "{line}: {}", result.err);
        let last = result.err.lines().last().expect("the last line is the error");
        assert!(last.starts_with("Error: ") && last.contains(text), "{line}: {last}");
        assert!(!bench.path().join("default.etcd").exists(), "{line}");
        assert!(!bench.path().join("foo.etcd").exists(), "{line}");
    }
    // Both files describe the same data, but the second has no hash to verify it with.
    let [checked, copied] = ["s.db", "copy.db"].map(|file| bench.utl(&format!("snapshot status {file}")));
    assert_eq!((checked.code, checked.err.as_str()), (Some(0), ""));
    assert_eq!((copied.code, copied.out), (Some(0), checked.out));
    assert!(copied.err.starts_with("copy.db contains no SHA-256"), "{}", copied.err);
}

/// Holdfast and etcd each read and restore what the other one saved.
#[test]
fn snapshots_are_interchangeable_with_etcd() {
    let Some((etcd, theirs)) = or_skip(release(VERSION)) else { return };
    let bench = Bench::new();
    for (saved_by, restored_by) in [(Program::holdfast(), etcd.clone()), (etcd, Program::holdfast())] {
        let scratch = bench.path().join(saved_by.name());
        fs::create_dir(&scratch).expect("scratch is writable");
        let server = Server::start(saved_by.clone(), &scratch, &[]);
        bench.fill(&server);
        let file = format!("{}.db", saved_by.name());
        bench.run_holdfastctl(&server, &format!("snapshot save {file}"));
        for format in ["simple", "json", "fields", "table"] {
            let args = ["snapshot", "status", &file, "-w", format];
            assert_eq!(
                run_ok(&bench.utl, bench.path(), &args),
                run_ok(&theirs, bench.path(), &args),
                "{format}"
            );
        }
        // etcdutl modifies the file that it hashes.
        fs::copy(bench.path().join(&file), bench.path().join("copy.db")).expect("scratch is writable");
        for more in [
            &["-w", "json"][..],
            &["-w", "fields"],
            &["-w", "table"],
            &["--rev=8"],
            &["--rev=1"],
            &["--rev=9999"],
        ] {
            let args = [&["hashkv", "copy.db"], more].concat();
            assert_eq!(run(&bench.utl, bench.path(), &args), run(&theirs, bench.path(), &args), "{args:?}");
        }
        let (tool, flags) =
            if restored_by.name() == "etcd" { (&theirs, &[][..]) } else { (&bench.utl, KEEP) };
        let mut restored = bench.restore(tool, &file, restored_by, flags);
        restored.spawn();
        restored.wait_ready();
        assert_eq!(bench.view(&restored), bench.view(&server), "{file}");
    }
}

#[test]
fn offline_defragment_and_migrate_succeed_with_a_warning() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.run_holdfastctl(&server, "put k v");
    let in_use = bench.utl("defrag --data-dir data");
    assert_eq!(in_use.code, Some(1), "{in_use:?}");
    assert!(in_use.err.starts_with("Error: Failed to defragment etcd data[data] ("), "{in_use:?}");
    server.kill();
    fs::create_dir_all(bench.path().join("etcd/member/snap")).expect("scratch is writable");
    fs::write(bench.path().join("etcd/member/snap/db"), "").expect("scratch is writable");
    for (line, code, expected) in [
        ("defrag --data-dir data", 0, "finished defragmenting directory data"),
        ("defrag", 1, "Error: required flag(s) \"data-dir\" not set"),
        ("defrag --data-dir none", 1, "stat none/member: no such file or directory"),
        ("defrag --data-dir etcd", 1, "etcd is a data directory of etcd; use etcdutl"),
        ("migrate --data-dir data --target-version 3.7", 0, "storage version up-to-date: 3.7"),
        ("migrate --data-dir data --target-version 3.6", 1, "data has storage version 3.7"),
        ("migrate --data-dir data", 1, "Error: required flag(s) \"target-version\" not set"),
        ("migrate --data-dir data --target-version 3", 128, "wrong target version format, expected \"X.Y\""),
        ("migrate --data-dir data --target-version 3.x", 128, "failed to parse target version: \"3.x\""),
        ("migrate --data-dir data --target-version 3.4", 128, "target version \"3.4\" not supported"),
        ("migrate --data-dir none --target-version 3.7", 1, "stat none/member: no such file or directory"),
    ] {
        let result = bench.utl(line);
        assert_eq!(result.code, Some(code), "{line}: {result:?}");
        assert!(result.err.contains(expected), "{line}: {result:?}");
    }
    server.spawn();
    server.wait_ready();
    assert_eq!(bench.run_holdfastctl(&server, "get k"), "k\nv\n");
}

#[test]
fn a_snapshot_can_be_written_to_standard_output() {
    let bench = Bench::new();
    let server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    bench.run_holdfastctl(&server, "snapshot save s.db");
    let save = |stdout: Stdio| {
        let mut command = ctl_command(&bench.ctl, &server.endpoint());
        command.args(["snapshot", "save", "-"]);
        let Output { status, stderr, .. } = command.stdout(stdout).output().expect("the tool was built");
        (status.code(), String::from_utf8_lossy(&stderr).into_owned())
    };
    let (code, messages) =
        save(fs::File::create(bench.path().join("out.db")).expect("scratch is ours").into());
    assert_eq!(code, Some(0), "{messages}");
    assert!(messages.ends_with("Snapshot written to standard output\nServer version 3.7.0\n"), "{messages}");
    let [saved, piped] = ["s.db", "out.db"].map(|file| bench.utl(&format!("snapshot status {file}")));
    assert_eq!((piped.code, piped.out), (Some(0), saved.out));

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let (code, messages) = save(writer.into());
    assert_eq!(code, Some(5));
    assert!(messages.ends_with("Error: could not write snapshot: broken pipe\n"), "{messages}");

    let line = format!("{} snapshot save -", bench.ctl.display());
    let Some(mut terminal) = in_terminal(&line) else { return };
    let output = terminal.stdin(Stdio::null()).output().expect("it is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.starts_with("Error: standard output is a terminal; redirect"), "{text}");
}

#[test]
fn flags_of_scheduled_backups_are_checked() {
    let bench = Bench::new();
    fs::write(bench.path().join("file"), "").expect("scratch is ours");
    for (line, code, text) in [
        ("--keep 3 s.db", 128, "--keep can only be used with --every"),
        ("--metrics-file m.prom s.db", 128, "--metrics-file can only be used with --every"),
        ("--every 1h -", 128, "--every needs a directory and cannot be used with - (standard output)"),
        ("--every 10ms .", 128, "--every must be at least 1s"),
        (
            "--every 1h --metrics-file m.txt .",
            128,
            "--metrics-file=m.txt: node_exporter only reads files named *.prom",
        ),
        ("--every 1h --metrics-file none/m.prom .", 1, "write none/m.prom: no such file or directory"),
        ("--every 1h none", 1, "open none: no such file or directory"),
        ("--every 1h file", 1, "file is not a directory, as --every needs it"),
    ] {
        let words = ["snapshot", "save"].into_iter().chain(line.split(' ')).collect::<Vec<_>>();
        let ran = run(&bench.ctl, bench.path(), &words);
        assert_eq!((ran.code, ran.err), (Some(code), format!("Error: {text}\n")), "{line}");
    }
}

/// `holdfastctl snapshot save --every`, which is killed when this is dropped.
struct Saving(Child);

impl Drop for Saving {
    fn drop(&mut self) {
        // Fails if the process has ended.
        self.0.kill().ok();
        self.0.wait().expect("the process is ours");
    }
}

/// The value of a metric in a file; 0 if there is none.
fn value(file: &Path, metric: &str) -> u64 {
    let text = fs::read_to_string(file).unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with(metric)).and_then(|line| line.rsplit(' ').next());
    line.map_or(0, |value| value.parse().expect("a whole number"))
}

#[test]
fn scheduled_backups_replace_old_ones_and_remain_when_the_server_is_gone() {
    let bench = Bench::new();
    let mut server = Server::start(Program::holdfast(), bench.path(), &[]);
    bench.fill(&server);
    let (directory, metrics) = (bench.path().join("backups"), bench.path().join("backup.prom"));
    fs::create_dir(&directory).expect("scratch is ours");
    fs::write(directory.join("notes.db"), "not a backup").expect("scratch is ours");
    let line = "snapshot save --every 1s --keep 2 --metrics-file backup.prom backups";
    let mut command = Command::new(&bench.ctl);
    command.arg(format!("--endpoints={}", server.endpoint())).args(line.split(' ')).current_dir(bench.path());
    let log = fs::File::create(bench.path().join("log")).expect("scratch is ours");
    let mut saving = Saving(command.stdout(Stdio::null()).stderr(log).spawn().expect("the tool was built"));
    let failures = || value(&metrics, "holdfast_backup_failures_total");
    let attempts = || value(&metrics, "holdfast_backup_attempts_total");
    block_until("four backups are saved", || attempts().saturating_sub(failures()) >= 4);
    let failures_before = failures();
    server.kill();
    block_until("a backup fails", || failures() > failures_before);

    send_signal(&saving.0, Signal::TERM);
    assert_eq!(saving.0.wait().expect("the process is ours").code(), Some(0));
    let names = fs::read_dir(&directory).expect("readable").map(|entry| entry.expect("readable").file_name());
    let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort();
    assert_eq!(names.len(), 3, "{names:?}");
    assert_eq!(names[0], "notes.db");
    for name in &names[1..] {
        let status = bench.utl(&format!("snapshot status backups/{name}"));
        assert_eq!((status.code, status.err.as_str()), (Some(0), ""), "{name}");
        let revision = status.out.split(", ").nth(1).expect("the second column");
        assert!(name.ends_with(&format!("Z-{revision}.db")), "{name}: {revision}");
    }
    let log = fs::read_to_string(bench.path().join("log")).expect("written above");
    let count = |text| log.lines().filter(|line| line.contains(text)).count();
    assert_eq!(count("backup failed"), count("\"warn\""), "each failure has one line: {log}");
}
