//! Comparisons use only the right release of etcd.

use holdfast_report::or_skip;
use holdfast_tests::etcd::{VERSION, is_release, real_etcd};
use holdfast_tests::process::built;

#[test]
fn holdfast_and_other_versions_are_no_reference() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    for (ours, binary) in [("holdfast", "etcd"), ("holdfastctl", "etcdctl"), ("holdfastutl", "etcdutl")] {
        let link = scratch.path().join(binary);
        std::os::unix::fs::symlink(built(ours), &link).expect("scratch is writable");
        assert!(!is_release(&link, binary, VERSION), "{binary}");
    }
    let Some(etcd) = or_skip(real_etcd()) else { return };
    assert!(is_release(etcd.path(), "etcd", VERSION));
    assert!(!is_release(etcd.path(), "etcd", "v3.7.1"));
}
