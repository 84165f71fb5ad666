//! `holdfastutl to-etcd`, with real releases of etcd.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use holdfast_core::base::LogIndex;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::internal::to_etcd::Conversion;
use holdfast_core::storage::ledger::Ledger;
use holdfast_core::storage::recover::Recovered;
use holdfast_member::disk::durable::FlushMethod;
use holdfast_member::disk::{Disk as _, RealDisk};
use holdfast_net::from_etcd::{DATABASE, write};
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::process::{Program, Server, built, free_port, run, run_ctl};

use super::{assert_equal_hashes, become_holdfast, contents, refusal, releases, start};

/// Standard output and standard error, as an error if the command has failed.
pub fn to_etcd(directory: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(built("holdfastutl"));
    command.args(["to-etcd", "--data-dir"]).arg(directory).args(arguments.split(' '));

    let output = command.output().expect("it is built");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn try_ctl(server: &Server, line: &str) -> (bool, String) {
    run_ctl(&built("holdfastctl"), server, &Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn ctl(server: &Server, line: &str) -> String {
    let (has_succeeded, output) = try_ctl(server, line);
    assert!(has_succeeded, "{line}: {output}\n{}", server.log_tail());
    output
}

/// Gives a member entries of all kinds, and ends with authentication enabled.
fn fill(server: &Server) {
    let second_word =
        |line: &str| ctl(server, line).split_whitespace().nth(1).expect("it has an id").to_owned();
    let url = || format!("--peer-urls=http://127.0.0.1:{}", free_port());
    let [kept, revoked] = [(); 2].map(|()| second_word("lease grant 1000"));

    let removed = second_word(&format!("member add a --learner {}", url()));
    ctl(server, &format!("member remove {removed}"));
    let learner = second_word(&format!("member add b --learner {}", url()));
    ctl(server, &format!("member update {learner} {}", url()));

    let lines = format!(
        "put k 1;put k 2;put gone 1;del --prefix g;compact 4;put l 1 --lease={kept};put m 1 --lease={revoked};\
         lock /lock true;user add root:secret;user add ann:secret;role add r;role grant-permission r readwrite k n;\
         user grant-role ann r;auth enable;--user=ann:secret put k 3;--user=ann:secret lease revoke {revoked}"
    );
    lines.split(';').for_each(|line| drop(ctl(server, line)));
    assert!(!try_ctl(server, "--user=ann:secret put forbidden 1").0);
}

fn describe(server: &Server) -> Vec<String> {
    let lines =
        ["get --from-key a", "member list", "lease list", "role get r", "auth status", "endpoint hashkv"];
    let mut outputs = lines.map(|line| ctl(server, &format!("--user=root:secret {line}")));

    // etcd 3.5 does not report the revision of a hash.
    let [.., hash] = &mut outputs;
    *hash = hash.split(", ").nth(1).expect("it follows the endpoint").to_owned();
    outputs.into()
}

/// Converts a member as if it knew only its first entry to be committed, so that etcd has to apply all others.
fn convert_with_whole_log(member: &Path, version: ClusterVersion) {
    let disk = RealDisk::new(member, FlushMethod::Never);
    let listing = disk.list().expect("it exists");
    let recovered =
        Recovered::read(&listing, STATE_VERSION, |path, offset, len| disk.read(path, offset, len));
    let mut found = recovered.expect("it is intact").found.expect("it has run");
    assert!(found.checkpoint.is_none());
    found.log.hard.commit = LogIndex(1);
    let mut conversion = Conversion::begin(found, &Ledger::default()).expect("it is a member");

    let mut replace = || {
        fs::remove_dir_all(member)?;
        ["snap", "wal"].iter().try_for_each(|name| fs::create_dir_all(member.join(name)))?;
        write::database(&conversion, version, File::create(member.join(DATABASE))?)?;
        let (path, snapshot) = write::snapshot(&conversion.database(), version);
        fs::write(member.join(path), snapshot)?;
        fs::write(
            member.join("wal").join(write::FIRST_SEGMENT),
            write::log(&mut conversion).expect("it is valid"),
        )
    };
    replace().expect("scratch is writable");
}

#[test]
fn etcd_gets_the_same_state_from_the_database_and_from_the_log() {
    for (minor, etcd) in releases() {
        for is_in_log in [false, true] {
            let scratch = tempfile::tempdir().expect("a scratch directory");
            let flags = ["--bcrypt-cost=4", "--strict-reconfig-check=false"];
            let mut server = Server::start(Program::holdfast(), scratch.path(), &flags);
            fill(&server);
            let expected = describe(&server);
            server.kill();

            if is_in_log {
                convert_with_whole_log(
                    &server.directory().join("member"),
                    ClusterVersion { major: 3, minor },
                );
            } else {
                to_etcd(server.directory(), &format!("--version=3.{minor}")).expect("it is stopped");
            }

            for (program, flags) in [(&etcd, &[][..]), (&Program::holdfast(), &["--from-etcd"])] {
                start(&mut server, program, flags);
                assert_eq!(
                    describe(&server),
                    expected,
                    "3.{minor}, {}, in the log: {is_in_log}",
                    program.name()
                );
                server.terminate();
            }
        }
    }
}

#[tokio::test]
async fn member_returns_to_its_running_cluster_before_the_takeover() {
    for (minor, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd.clone(), 3, &[]);
        let follower = (cluster.leader().await + 1) % 3;
        let member = &mut cluster.members[follower];
        member.terminate();
        become_holdfast(member);
        start(member, &Program::holdfast(), STEADY);
        ctl(member, "put k 1");
        member.kill();

        to_etcd(member.directory(), &format!("--version=3.{minor}")).expect("it is stopped");
        start(member, &etcd, STEADY);
        ctl(member, "put k 2");
        assert_equal_hashes(&cluster, None).await;
    }
}

fn convert_and_spawn(member: &mut Server, (minor, etcd): &(u32, Program)) {
    to_etcd(member.directory(), &format!("--version=3.{minor}")).expect("it is stopped");
    member.set_program(etcd.clone());
    member.spawn();
}

/// A cluster that has gone back to etcd and taken a write, while its first member still runs Holdfast.
fn cluster_with_forgotten_member(release: &(u32, Program)) -> ProcessCluster {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    cluster.members.iter().for_each(|member| drop(ctl(member, "put k 1")));
    cluster.members.iter_mut().for_each(Server::kill);

    let (forgotten, majority) = cluster.members.split_first_mut().expect("there are three");
    become_holdfast(forgotten);
    forgotten.spawn();
    majority.iter_mut().for_each(|member| convert_and_spawn(member, release));
    majority.iter_mut().for_each(Server::wait_ready);

    assert!(!try_ctl(forgotten, "--dial-timeout=3s --command-timeout=3s get k").0);
    majority.iter().for_each(|member| drop(ctl(member, "put k 2")));
    cluster
}

#[tokio::test]
async fn forgotten_member_does_not_stop_etcd_and_is_converted_later() {
    let Some(release) = releases().pop() else { return };
    let mut cluster = cluster_with_forgotten_member(&release);

    let (_, screen) = try_ctl(&cluster.members[1], "cluster -w json --dial-timeout=60s");
    assert!(screen.contains("m1 runs Holdfast and knows no leader, while etcd leads"), "{screen}");

    let forgotten = &mut cluster.members[0];
    forgotten.kill();
    convert_and_spawn(forgotten, &release);
    forgotten.wait_ready();
    assert_equal_hashes(&cluster, None).await;
}

#[test]
fn forgotten_member_gives_way_when_the_majority_moves_again() {
    let Some(release) = releases().pop() else { return };
    let mut cluster = cluster_with_forgotten_member(&release);

    let (forgotten, majority) = cluster.members.split_first_mut().expect("there are three");
    majority.iter_mut().for_each(Server::kill);
    majority.iter_mut().for_each(become_holdfast);
    majority.iter_mut().for_each(Server::spawn);
    majority.iter_mut().for_each(Server::wait_ready);

    forgotten.wait_end();
    assert!(forgotten.log().contains("work without this member"), "{}", forgotten.log_tail());
    assert_eq!(ctl(&majority[0], "get k"), "k\n2\n");
}

/// Turns a finished conversion back by this many steps.
fn take_back(dir: &Path, wal_dir: &Path, step_count: usize) {
    let rename = |from: &Path, to: &Path| fs::rename(from, to).expect("it exists");
    let staging = dir.join("to-etcd.tmp");

    for step in 0..step_count {
        match step {
            0 => rename(&dir.join("before-etcd"), &staging),
            1 => {
                for file in fs::read_dir(wal_dir.join("before-etcd")).expect("it exists").flatten() {
                    rename(&file.path(), &wal_dir.join(file.file_name()));
                }
            }
            _ => rename(&wal_dir.join(write::FIRST_SEGMENT), &wal_dir.join("to-etcd.segment")),
        }
    }
}

#[test]
fn interrupted_conversion_is_completed_or_undone() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let wal_dir = scratch.path().join("log");
    let wal_flag = format!("--wal-dir={}", wal_dir.display());
    let flags = [&wal_flag, "--from-etcd"];
    let mut server = Server::start(Program::holdfast(), scratch.path(), &flags);
    let dir = server.directory().to_owned();
    ctl(&server, "put k v");
    assert!(to_etcd(&dir, "--version=3.7").expect_err("it runs").contains("in use"));
    server.kill();

    let before = contents(&dir);
    to_etcd(&dir, "--version=3.7 --dry-run").expect("it is stopped");
    for step_count in 0..=3 {
        for _attempt in 0..2 {
            to_etcd(&dir, "--version=3.7").expect("any step can be continued");
            take_back(&dir, &wal_dir, step_count);
        }
        assert!(refusal(&mut server, &flags).contains("holdfastutl to-etcd"));
        assert!(to_etcd(&dir, "--version=3.6").expect_err("it is for 3.7").contains("--undo"));

        let copy = scratch.path().join(format!("copy-{step_count}"));
        run(Command::new("cp").arg("-a").args([&dir, &copy]));
        let log = contents(&wal_dir);
        assert!(to_etcd(&copy, "--undo").expect_err("the log is not its own").contains("is a copy"));
        assert_eq!(contents(&wal_dir), log);

        to_etcd(&dir, "--undo").expect("etcd has not run");
        assert_eq!(contents(&dir), before, "{step_count} steps");
    }

    let Some((minor, etcd)) = releases().pop() else { return };
    to_etcd(&dir, &format!("--version=3.{minor}")).expect("it is stopped");
    start(&mut server, &etcd, &[]);
    ctl(&server, "put l w");
    server.kill();

    assert!(to_etcd(&dir, "--undo").expect_err("a write would be lost").contains("etcd has run"));
    start(&mut server, &Program::holdfast(), &flags);
    assert_eq!(ctl(&server, "get --from-key k"), "k\nv\nl\nw\n");
}

#[test]
fn flags_that_etcd_lacks_are_listed() {
    let help = Command::new(Program::holdfast().path()).arg("--help").output().expect("it is built");
    let help = String::from_utf8_lossy(&help.stdout);
    let names = help.lines().filter_map(|line| line.strip_prefix("  --")?.split(' ').next());
    let flags = Vec::from_iter(names.filter(|name| *name != "help").map(|name| format!("--{name}=1")));
    assert!(flags.contains(&"--data-dir=1".to_owned()), "{help}");

    for (minor, etcd) in releases() {
        let arguments = format!("--version=3.{minor} -- {}", flags.join(" "));
        let warnings = to_etcd(Path::new("/nonexistent"), &arguments).expect_err("there is no member");

        for flag in &flags {
            let output = Command::new(etcd.path()).args(["--version", flag]).output().expect("it is built");
            let is_unknown = String::from_utf8_lossy(&output.stderr).contains("not defined");
            assert_eq!(
                warnings.contains(&flag.replace("--", "no flag --").replace("=1", ".")),
                is_unknown,
                "3.{minor}: {flag}"
            );
        }
    }
}

#[test]
fn restore_in_place_ignores_the_files_that_were_set_aside() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let dir = server.directory().to_owned();
    ctl(&server, "put k v");
    server.kill();
    to_etcd(&dir, "--version=3.7").expect("it is stopped");
    fs::rename(dir.join("member"), dir.join("before-holdfast")).expect("it exists");

    let mut restore = Command::new(built("holdfastutl"));
    restore.args(["snapshot", "restore"]).arg(dir.join("before-etcd")).arg("--data-dir").arg(&dir);
    run(&mut restore);

    // k0s looks for this file.
    fs::create_dir(dir.join("member/snap"))
        .and_then(|()| fs::write(dir.join("member/snap/db"), ""))
        .expect("it is ours");
    start(&mut server, &Program::holdfast(), &["--from-etcd"]);
    assert_eq!(ctl(&server, "get k"), "k\nv\n");
}
