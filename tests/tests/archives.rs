//! Continuous backups, restores to a moment, and `revert`, with real processes.

mod golden;
mod revert;
mod s3;
mod site;
mod strict_bucket;

use std::fs;

use holdfast_report::or_skip;
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::etcd::{EARLIER_VERSIONS, VERSION, release, server_of};
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::block_until;

use self::site::Site;

#[test]
fn earlier_time_is_restored_with_its_leases_and_users() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let uploader = site.upload("--every=1h archive");
    let lease = site.put_with_lease("lock");
    for line in ["put k first", "user add root:secret", "role add r", "role grant-permission r read a b"] {
        site.ctl(line);
    }
    let before = site.keys();
    let time = site.wait_saved("archive");
    for line in ["del --prefix k", &format!("lease revoke {lease}"), "role delete r", "auth enable"] {
        site.ctl(line);
    }
    uploader.wait_for("user name is empty");
    let mut uploader = site.upload("--every=1h archive --user=root:secret");
    site.ctl("--user=root:secret put last write");
    assert!(uploader.stop(), "{}", uploader.log());

    site.restore(&format!("archive --at={time}"));
    assert_eq!(site.keys(), before);
    assert!(site.ctl(&format!("lease timetolive {lease}")).contains("granted with TTL(1000s)"));
    assert!(site.ctl("role get r").contains("[a, b)"));
    let used = site.revision();
    assert!(used > 1_000_000_000);
    site.restore("archive");
    site.ctl("--user=root:secret auth disable");
    assert_eq!(site.ctl("get --from-key a"), "last\nwrite\n");
    assert_eq!(site.ctl("lease list"), "found 0 leases\n");
    assert!(site.revision() > used);
}

#[test]
fn every_etcd_is_saved_and_etcd_restores_the_result() {
    let Some((etcd, etcdutl)) = or_skip(release(VERSION)) else { return };
    for program in
        EARLIER_VERSIONS.into_iter().filter_map(|version| or_skip(server_of(version))).chain([etcd.clone()])
    {
        let is_latest = program.path() == etcd.path();
        let mut site = Site::new(program, &[]);
        site.ctl("user add ann:secret");
        let mut uploader = site.upload("--every=1s --keep=100 archive");
        let lease = site.put_with_lease("lock");
        site.put_many("k", 5, 10);
        site.ctl("del k3");
        let checks = uploader.count("passed its check");
        block_until("a later base is checked", || uploader.count("passed its check") > checks + 2);
        site.ctl("put k1 changed");
        assert!(uploader.stop(), "{}", uploader.log());
        let before = site.keys();

        site.utl("snapshot restore archive --output=moment.db").expect("the archive is intact");
        assert!(
            site.utl("snapshot restore archive --output=moment.db")
                .expect_err("kept")
                .contains("file exists")
        );
        if is_latest {
            site.restore_with(&etcdutl, etcd.clone(), "moment.db")
        } else {
            site.restore("moment.db")
        }
        assert_eq!(site.keys(), before);
        assert!(site.revision() > 1_000_000_000);
        assert!(site.ctl(&format!("lease timetolive {lease}")).contains("granted with TTL(1000s)"));
        assert_eq!(site.ctl("user list"), "ann\n");
    }
}

#[test]
fn compaction_leaves_a_gap_and_an_empty_cluster_begins_a_generation() {
    let mut site = Site::new(Program::holdfast(), &[]);
    site.ctl("put precious 1");
    assert!(site.upload("--every=1h archive").stop());
    site.put_many("k", 3, 1);
    site.ctl("compact 5");
    let mut uploader = site.upload("--every=1h archive");
    uploader.wait_for("the archive has a gap");
    assert!(uploader.stop());
    let before = site.keys();
    assert!(site.utl("snapshot status archive").expect("a gap is no damage").contains("  gap "));
    let refused = site.utl("snapshot restore archive --rev=3").expect_err("it is in the gap");
    assert!(refused.contains("(revision 2) and") && refused.contains("(revision 5)"), "{refused}");

    site.start_empty();
    site.put_many("other", 9, 1);
    let kept = site.files("archive/generations/1");
    let uploader = site.upload("--every=1s --keep=1 archive");
    block_until("a base is removed", || !site.path("archive/generations/2/0000000001").exists());
    assert_eq!(uploader.count("do not continue the previous generation"), 1, "{}", uploader.log());
    assert_eq!(site.files("archive/generations/1"), kept);
    assert!(
        site.utl("snapshot restore archive").expect_err("there are two").contains("--generation 2: from")
    );
    site.restore("archive --generation=1");
    assert_eq!(site.keys(), before);
}

#[test]
fn same_revisions_with_other_values_begin_a_generation() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let mut uploader = site.upload("--every=1h archive");
    // With so many revisions, the next uploader compares their checksums first, and not a snapshot.
    site.put_many("k", 40, 1);
    site.wait_saved("archive");
    assert!(uploader.stop());
    site.start_empty();
    site.put_many("k", 41, 2);
    assert_eq!(site.upload("--every=1h archive").count("do not continue the previous generation"), 1);
}

#[test]
fn damaged_object_is_named_and_ends_its_generation() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let mut uploader = site.upload("--every=1h archive");
    site.ctl("put k first");
    site.wait_saved("archive");
    let intact_count = site.files("archive/generations/1").len() - 1;
    site.put_many("later", 40, 1);
    site.wait_saved("archive");
    site.wait_saved("archive");
    assert!(uploader.stop());
    let files = site.files("archive/generations/1");
    let link = &files[intact_count];
    for file in [&files[files.len() - 1], link] {
        let name = file.strip_prefix(site.path("archive")).expect("it is inside").display().to_string();
        let bytes = fs::read(file).expect("it exists");
        let mut altered = bytes.clone();
        altered[bytes.len() / 2] ^= 0xff;
        let other = fs::read(&files[0]).expect("it exists");
        for contents in [Some(&altered[..]), Some(&bytes[..bytes.len() - 9]), Some(&[]), Some(&other), None] {
            contents
                .map_or_else(|| fs::remove_file(file), |bytes| fs::write(file, bytes))
                .expect("it is ours");
            let expected =
                format!("{name} is {}", if contents.is_some() { "cut or altered" } else { "missing" });
            assert!(site.utl("snapshot status archive").expect_err("damaged").contains(&expected));
            let refused = site.utl("snapshot restore archive").expect_err("damaged");
            assert!(refused.contains(&expected), "{refused}");
            assert_eq!(refused.contains("(revision 2)"), file == link, "{refused}");
        }
        fs::write(file, if file == link { altered } else { bytes }).expect("it is ours");
    }

    let uploader = site.upload("--every=1s --keep=1 --metrics-file=backup.prom archive");
    uploader.wait_for("a new generation has begun");
    let metrics = fs::read_to_string(site.path("backup.prom")).expect("it was written");
    assert!(
        metrics
            .lines()
            .any(|line| line.starts_with("holdfast_backup_failed_generations") && line.ends_with(" 1"))
    );
    assert!(files.iter().all(|file| file.exists()));
    site.restore("archive --generation=1 --rev=2");
    assert_eq!(site.ctl("get --from-key a"), "k\nfirst\n");
}

#[test]
fn members_that_are_restored_one_by_one_form_a_cluster() {
    let site = Site::new(Program::holdfast(), &[]);
    let mut uploader = site.upload("--every=1h archive");
    site.ctl("put k v");
    assert!(uploader.stop());
    let mut cluster = ProcessCluster::prepare(&site.path(""), Program::holdfast(), Schemes::PLAIN, 3, STEADY);
    let restore = |member: &Server, flags: &str| {
        let line = format!(
            "snapshot restore archive --name={} --initial-cluster={} --initial-advertise-peer-urls={} {flags}",
            member.name(),
            cluster.initial_cluster(),
            member.peer_url()
        );
        let output = site.utl(&line).expect("the archive is intact");
        output
            .split("\"cluster-id\":")
            .nth(1)
            .and_then(|rest| rest.split('"').nth(1))
            .expect("it is logged")
            .to_owned()
    };
    let at =
        |n: usize, revision| restore(&cluster.members[n], &format!("--bump-revision=0 --rev={revision}"));
    assert_ne!(at(0, 1), at(1, 2), "members with different data would form a cluster");
    let of_trial = restore(&cluster.members[1], "--data-dir=trial");
    for member in &cluster.members {
        assert_eq!(restore(member, &format!("--data-dir={}", member.directory().display())), of_trial);
    }
    cluster.start_all();
    assert_eq!(cluster.ctl_text(&["get", "k", "--print-value-only"]).trim(), "v");
}

#[test]
fn flags_of_archives_are_never_ignored() {
    let mut site = Site::new(Program::holdfast(), &[]);
    site.ctl("snapshot save plain.db");
    fs::write(site.path("short.key"), "password\n").expect("scratch is writable");
    for (refused, text) in [
        (site.utl("snapshot restore plain.db --at=-1m"), "--at can only be used with an archive"),
        (site.try_ctl("snapshot save --encryption-key-file=short.key a.db"), "can only be used with --every"),
        (
            site.try_ctl("snapshot save --every=1h --encryption-key-file=short.key archive"),
            "32 to 4096 random bytes",
        ),
        (site.try_ctl("snapshot save --every=1h --changes-every=0 archive"), "at least 100ms"),
        (
            site.try_ctl("snapshot save --every=1h --changes-every=1s absent"),
            "absent: no such file or directory",
        ),
        (site.try_ctl("revert k"), "needs --at or --rev"),
        (site.try_ctl("revert k --rev=0"), "--rev must be at least 1"),
        (site.try_ctl("revert k --rev=1 --from=archive"), "contains no continuous backup"),
    ] {
        assert!(refused.as_ref().is_err_and(|error| error.contains(text)), "{text}: {refused:?}");
    }

    site.variables.push(("ETCDCTL_ENCRYPTION_KEY_FILE", "short.key".to_owned()));
    assert!(site.try_ctl("snapshot save b.db").expect_err("it would be plain").contains("has no effect"));
}
