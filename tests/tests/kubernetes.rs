//! The requests of the Kubernetes API server, sent with etcd's client for it, must get the same responses as from etcd.

use std::path::Path;
use std::process::Command;

use holdfast_report::or_skip;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::foreign::{WITHIN, build_go, run};
use holdfast_tests::process::Server;

/// The output of `tests/clients/kubernetes`.
const EXPECTED_OUTPUT: &str = "\
create a true 2
create b true 3
create c true 4
create d true 5
create e true 6
create a again false 1 2
update a true 7
delete b at another revision false 3
delete b true 8
get b true 8
listed /registry/pods/a 2 7
listed /registry/pods/c 1 4
page 2 of 4 at 8 counted 4
listed /registry/pods/d 1 5
listed /registry/pods/e 1 6
page 2 of 2 at 8 counted 4
streamed 4 of 4 at 9
event true false 1 10 before: nothing
event false true 2 11 before: 1
event false false  12 before: 2
progress 13
event x true 14
event y true 15
keys of the lease 2 3660
events left 0
compact key, first server true 17
compact key, second server false 1
page of a compacted revision true
watch of a compacted revision true true
";

#[test]
fn requests_of_an_api_server_get_the_responses_of_etcd() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let module = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/kubernetes");
    let Some(programs) = or_skip(build_go(&module, scratch.path())) else { return };
    for program in all_programs() {
        let directory = scratch.path().join(program.name());
        std::fs::create_dir(&directory).expect("scratch is writable");
        let server = Server::start(program, &directory, &[]);
        let mut command = Command::new(programs.join("kubernetes"));
        command.env("ETCDCTL_ENDPOINTS", server.endpoint());
        let (ended, output) = run(command, &directory.join("run"), WITHIN);
        assert!(ended.is_some_and(|status| status.success()), "it ended with {ended:?}:\n{output}");
        // Log lines of the client are mixed with the output.
        let output: String = output.split_inclusive('\n').filter(|line| !line.starts_with('{')).collect();
        assert_eq!(output, EXPECTED_OUTPUT, "{}", server.program().name());
    }
}
