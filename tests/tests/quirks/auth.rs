//! Users and permissions.

use holdfast_net::proto::authpb::UserAddOptions;
use holdfast_net::proto::authpb::permission::Type::{Read, Write};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::auth_script::{By, Call};
use holdfast_tests::transcript::{
    Transcript, allow, compare, compare_key, get, give, grant, login, put, put_leased, range, role, txn,
    user, watch,
};
use pb::compare::CompareResult::Equal;
use pb::compare::TargetUnion;

const ROOT: By = By::User("root");
const ANN: By = By::User("ann");

fn users() -> Transcript {
    let mut transcript = Transcript::default();
    transcript.about("Q62 while auth is disabled, tokens are ignored");
    transcript.request_by(By::Token("nonsense"), get("a"));
    transcript.about("Q67 while auth is disabled, root can be deleted");
    transcript.request(user("root", "pw"));
    transcript.request(pb::AuthUserDeleteRequest { name: "root".to_owned() });
    transcript.request(user("root", "pw"));
    transcript.request(user("ann", "pw"));
    transcript.request(role("reader"));
    for (right, key, end) in [(Read, "a", "b"), (Read, "b", "c"), (Write, "a", ""), (Read, "k", "")] {
        transcript.request(allow("reader", right, key, end));
    }
    transcript.request(give("root", "root"));
    transcript.request(give("ann", "reader"));
    transcript.request(grant(7, 600));
    transcript.request(put_leased("other", 7));
    transcript.request(Call::Enable);
    transcript.request(login("root", "pw"));
    transcript.request(login("ann", "pw"));
    transcript.request_by(ROOT, pb::AuthUserDeleteRequest { name: "root".to_owned() });
    transcript.about("Q61 without a token the user name is empty, and an invalid token is rejected");
    transcript.request(get("a"));
    transcript.request_by(By::Token("nonsense"), get("a"));
    rights(&mut transcript);
    transcript.about("Q69 a user without a password cannot log in with one");
    let options = Some(UserAddOptions { no_password: true });
    transcript.request_by(ROOT, pb::AuthUserAddRequest { options, ..user("bob", "") });
    transcript.request(login("bob", "x"));
    transcript
}

fn rights(transcript: &mut Transcript) {
    transcript.about("Q68 adjacent ranges of permissions count as one");
    transcript.request_by(ANN, range("a", "c"));
    transcript.request_by(ANN, range("a", "d"));
    transcript.about("Q63 a txn needs permission for both branches and for its comparisons");
    let unreadable_key = compare_key("z", Equal, TargetUnion::Version(0));
    transcript.request_by(ANN, txn([unreadable_key], [put("a", "").into()], []));
    transcript.request_by(ANN, txn([], [put("a", "").into()], []));
    transcript.about("Q64 a lease with a key that the user may not write cannot be used");
    transcript.request_by(ANN, put_leased("a", 7));
    transcript.about(
        "Q66 AuthStatus needs no login; MemberList needs one, but no permission; Q70 it has no revision",
    );
    transcript.request(Call::AuthStatus);
    transcript.request(Call::MemberList { linearizable: true });
    transcript.request_by(ANN, Call::MemberList { linearizable: true });
    transcript.request(Call::Status);
    transcript.request_by(ANN, Call::Status);
    transcript.request(Call::AlarmList);
    transcript.request_by(ANN, Call::AlarmList);
    transcript.about("Q44 permission for one key does not allow watching all keys from it on");
    transcript.request_by(ANN, watch("k", "", 1));
    transcript.request_by(ANN, watch("k", "\0", 1));
}

#[tokio::test]
async fn user_quirks_match_etcd() {
    compare("quirks_users", &[], users).await;
}
