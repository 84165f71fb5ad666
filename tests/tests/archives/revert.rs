//! `revert`.

use std::io::Write as _;

use holdfast_tests::etcd::all_programs;
use holdfast_tests::process::Program;

use super::site::Site;

#[test]
fn revert_asks_and_keeps_leases_and_later_writes() {
    for program in all_programs() {
        let site = Site::new(program, &[]);
        site.put_many("k", 4, 1);
        site.put_with_lease("k-gone");
        for line in ["del k-gone", "del k0", "put k1 wrong", "put k2 wrong", "put k9 new", "put other new"] {
            site.ctl(line);
        }
        site.put_with_lease("k-held");
        let before = site.keys();
        let plan = "Plan to return from revision 13 to revision 6:
  create  k0
  change  k1
  change  k2
  delete  k9
  keep    k-held  It has a lease.
  keep    k-gone  It had a lease.
Keys: 1 to create, 2 to change, 1 to delete, 2 to keep because of a lease.
This is one transaction.
";
        let printed = site.ctl("revert --prefix k --rev=6 --dry-run --yes");
        // Only Holdfast adds the authors.
        let is_of_authors = |line: &&str| line.contains("this undoes") || line.contains("by a client");
        assert_eq!(
            printed.split_inclusive('\n').filter(|line| !is_of_authors(line)).collect::<String>(),
            plan
        );
        assert!(
            site.try_ctl("revert --prefix k --rev=6").expect_err("no answer").contains("nothing was written")
        );
        assert_eq!(site.keys(), before);

        let mut revert = site.spawn("revert --prefix k --rev=6");
        revert.wait_for("Continue?");
        site.ctl("put k2 meanwhile");
        revert.process.stdin.take().expect("it is a pipe").write_all(b"y\n").expect("the command reads");
        assert_eq!(revert.process.wait().expect("it ends").code(), Some(1));
        assert_eq!(revert.count("k2  It has changed in the meantime.\nReverted 3 keys."), 1);
        let keys = site.ctl("get --from-key a").replace('\n', " ");
        assert_eq!(keys, "k-held leased k0 v k1 v k2 meanwhile k3 v other new ");
        assert_eq!(site.revision(), 15);
    }
}

#[test]
fn revert_reads_an_archive_and_fits_its_transactions_to_the_server() {
    let site = Site::new(Program::holdfast(), &["--max-request-bytes=8000"]);
    let _uploader = site.upload("--every=1h archive");
    site.put_many("k", 50, 1000);
    let before = site.ctl("get --prefix k");
    let time = site.wait_saved("archive");
    site.ctl("del --prefix k");
    site.ctl("compact 52");
    assert!(site.try_ctl("revert --prefix k --rev=51 -y").expect_err("compacted").contains("--from ARCHIVE"));

    // This leaves what an interrupted run would.
    let flags = format!("--from=archive --at={time} -y");
    let output = site.ctl(&format!("revert --prefix k1 {flags} --max-request-bytes=5000"));
    assert!(
        output.contains("at least 3 transactions") && output.contains("--generation 1 --rev 51"),
        "{output}"
    );
    let output = site.ctl(&format!("revert --prefix k {flags}"));
    assert!(
        output.contains("The server refuses that transaction") && output.contains("Reverted 39 keys"),
        "{output}"
    );
    assert_eq!(site.ctl("get --prefix k"), before);
    assert!(site.ctl(&format!("revert --prefix k {flags}")).contains("nothing to write"));
}
