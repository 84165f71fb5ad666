//! Alarms and the quota.

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::transcript::{Transcript, compact, compare, compare_key, delete, get, put, txn};
use holdfast_tests::wait::until;
use pb::alarm_request::AlarmAction;
use pb::compare::CompareResult::Equal;
use pb::compare::TargetUnion;

fn alarm(action: AlarmAction, alarm: pb::AlarmType) -> pb::AlarmRequest {
    pb::AlarmRequest { action: action as i32, member_id: 7, alarm: alarm as i32 }
}

fn alarms() -> Transcript {
    use AlarmAction::{Activate, Deactivate};
    use pb::AlarmType::{Corrupt, Nospace};
    let mut transcript = Transcript::default();
    transcript.request(put("a", "1"));
    transcript.about("Q60 disarming an alarm that is not raised succeeds");
    transcript.request(alarm(Deactivate, Nospace));
    transcript.request(alarm(Activate, Nospace));
    transcript.about("Q56 without space, deletes are accepted, and txns that cannot put");
    transcript.request(delete("a", ""));
    transcript.request(txn([], [delete("a", "").into()], []));
    let always = compare_key("a", Equal, TargetUnion::Version(0));
    transcript.request(txn([always], [delete("a", "").into()], [put("a", "").into()]));
    transcript.request(compact(2));
    transcript.about("Q57 the alarm remains until it is disarmed, even if there is space again");
    transcript.request(holdfast_tests::auth_script::Call::Defragment);
    transcript.request(put("a", ""));
    transcript.request(alarm(Deactivate, Nospace));
    transcript.request(put("a", ""));
    transcript.about("Q59 a corrupt cluster serves reads and refuses writes");
    transcript.request(alarm(Activate, Corrupt));
    transcript.request(put("a", ""));
    transcript.request(get("a"));
    transcript
}

#[tokio::test]
async fn alarm_quirks_match_etcd() {
    compare("quirks_alarms", &[], alarms).await;
}

/// Q58: the write that exceeds the quota is applied. etcd reports an error for it nevertheless, Holdfast reports
/// success.
async fn exceed_quota(program: Program) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &["--quota-backend-bytes=4000000"]);
    let mut client = Client::new(&server.endpoint());
    let mut last = 0;
    until("the quota is exceeded", async || {
        last += 1;
        client.put(format!("k{last:03}"), vec![b'x'; 400_000]).await.is_err()
    })
    .await;
    let refused = client.put("small", "").await.expect_err("there is no space");
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
    // Q55: the lack of space is reported before an error in the request.
    let refused = client.put("", vec![b'x'; 400_000]).await.expect_err("neither space nor a key");
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded", "Q55");
    let before = client.get(format!("k{:03}", last - 1), 0).await.expect("reads still succeed");
    assert!(before.is_some(), "an acknowledged write is lost");
}

#[tokio::test]
async fn q58_write_that_exceeds_the_quota_takes_effect() {
    for program in all_programs() {
        exceed_quota(program).await;
    }
}
