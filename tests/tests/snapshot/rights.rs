//! After a restore, each stored form of a user or permission allows exactly what it allows in etcd.

use std::collections::VecDeque;
use std::io::Cursor;

use holdfast_core::base::{LogIndex, Term};
use holdfast_core::internal::apply::Applier;
use holdfast_core::internal::auth::{Auth, AuthBackup, UserBackup};
use holdfast_core::internal::command::{Action, Command as LogCommand, CommandHeader, RequestId};
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::request::{Permission, PermissionKind, PutRequest};
use holdfast_core::storage::wal::{Entry, EntryKind};
use holdfast_net::bolt::BoltWriter;
use holdfast_net::proto::authpb;
use holdfast_report::skip;
use holdfast_tests::etcd::{VERSION, release};
use prost::Message;

use super::*;

/// The bcrypt hash of `pw`.
const HASH: &str = "$2b$04$JIPZPyPcNAJoRQRP9u2DzOuAABs6LJZPiAErDSI9IZR8iOthFfwEO";
const READ: i32 = 0;
const READ_WRITE: i32 = 2;

/// A permission: its type, key and end.
type Grant = (i32, &'static str, &'static str);

/// The name of a user and of its role, the permissions of that role, and the result of `rights_of`.
const GRANTS: [(&str, &[Grant], &str); 11] = [
    ("all", &[(READ_WRITE, "\0", "\0")], "get put delete txn range all"),
    ("empty-range", &[(READ_WRITE, "c", "c")], ""),
    ("inverted", &[(READ_WRITE, "d", "b"), (READ_WRITE, "c", "a")], ""),
    ("no-key", &[(READ_WRITE, "", "")], ""),
    ("no-key-and-more", &[(READ_WRITE, "", "\0"), (READ, "c", "")], "get"),
    ("no-key-to-end", &[(READ_WRITE, "", "\0")], ""),
    ("no-key-to-z", &[(READ_WRITE, "", "z")], ""),
    ("open-end", &[(READ, "b", "\0")], "get range"),
    ("touching", &[(READ, "a", "c"), (READ, "c", ""), (READ, "c\0", "e")], "get range"),
    ("unknown-type", &[(3, "a", "z"), (-1, "a", "z")], ""),
    ("unsorted", &[(1, "x", "z"), (1, "a", "d")], "put delete txn"),
];

/// A user: the name, the roles, the hash, `no_password`, and the result of `rights_of`.
type StoredUser = (&'static str, &'static [&'static str], &'static str, Option<bool>, &'static str);

const USERS: [StoredUser; 6] = [
    ("missing-role", &["gone"], HASH, None, ""),
    ("no-hash", &["all"], "", Some(false), "no login"),
    ("no-password", &["all"], HASH, Some(true), "no login"),
    ("plain-password", &["all"], "pw", None, "no login"),
    ("root", &["root"], HASH, None, "get put delete txn range all users"),
    ("unsorted-roles", &["z", "root"], HASH, None, ""),
];

fn user(name: &str, roles: &[&str], hash: &'static str, no_password: Option<bool>) -> (String, Vec<u8>) {
    let user = authpb::User {
        name: name.to_owned().into(),
        password: hash.into(),
        roles: roles.iter().map(|role| (*role).to_owned()).collect(),
        options: no_password.map(|no_password| authpb::UserAddOptions { no_password }),
    };
    (name.to_owned(), user.encode_to_vec())
}

fn role(name: &str, grants: &[Grant]) -> (String, Vec<u8>) {
    let permission = |(perm_type, key, end): &Grant| authpb::Permission {
        perm_type: *perm_type,
        key: (*key).into(),
        range_end: (*end).into(),
    };
    let role = authpb::Role {
        name: name.to_owned().into(),
        key_permission: grants.iter().map(permission).collect(),
    };
    (name.to_owned(), role.encode_to_vec())
}

/// A database without keys, and without an auth revision.
fn database(is_enabled: bool, roles: Vec<(String, Vec<u8>)>, users: Vec<(String, Vec<u8>)>) -> Vec<u8> {
    let auth = vec![("authEnabled".to_owned(), vec![u8::from(is_enabled)])];
    let buckets = [("auth", auth), ("authRoles", roles), ("authUsers", users)];
    let empty = ["cluster", "key", "members", "members_removed", "meta"].map(|name| (name, Vec::new()));
    let mut writer = BoltWriter::new(Cursor::new(Vec::new())).expect("writing to memory cannot fail");
    for (name, mut pairs) in buckets.into_iter().chain(empty) {
        writer.bucket(name.as_bytes()).expect("writing to memory cannot fail");
        pairs.sort();
        for (key, value) in pairs {
            writer.put(key.as_bytes(), &value).expect("writing to memory cannot fail");
        }
    }
    writer.finish().expect("writing to memory cannot fail").0.into_inner()
}

/// The requests that a user may send.
async fn rights_of(server: &Server, name: &str) -> String {
    let mut client = Client::new(&server.endpoint());
    let login = pb::AuthenticateRequest { name: name.to_owned(), password: "pw".into() };
    let Ok(login) = client.auth.authenticate(login).await else { return "no login".to_owned() };
    client.token = Some(login.into_inner().token);
    let (mut kv, mut auth) = (client.kv.clone(), client.auth.clone());
    let range = |key: &'static str, end: &'static str| {
        client.request(pb::RangeRequest { key: key.into(), range_end: end.into(), ..Default::default() })
    };
    let put = pb::PutRequest { key: "c".into(), ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "c".into(), ..Default::default() };
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put.clone())) }];
    let results = [
        ("get", kv.range(range("c", "")).await.err()),
        ("put", kv.put(client.request(put)).await.err()),
        ("delete", kv.delete_range(client.request(delete)).await.err()),
        ("txn", kv.txn(client.request(pb::TxnRequest { success, ..Default::default() })).await.err()),
        ("range", kv.range(range("b", "e")).await.err()),
        ("all", kv.range(range("\0", "\0")).await.err()),
        ("users", auth.user_list(client.request(pb::AuthUserListRequest {})).await.err()),
    ];
    for error in results.iter().filter_map(|(_, error)| error.as_ref()) {
        assert_eq!(error.code(), tonic::Code::PermissionDenied, "{name}: {error}");
    }
    results.iter().filter(|(_, error)| error.is_none()).map(|(what, _)| *what).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn stored_users_and_permissions_allow_what_they_allow_in_etcd() {
    let bench = Bench::new();
    let roles = GRANTS.map(|(name, grants, _)| role(name, grants)).to_vec();
    let mut users = GRANTS.map(|(name, ..)| user(name, &[name], HASH, None)).to_vec();
    users.extend(USERS.map(|(name, roles, hash, no_password, _)| user(name, roles, hash, no_password)));
    bench.write("old.db", &database(true, roles, users));
    let mut restores = vec![((Program::holdfast(), bench.utl.clone()), "old.db")];
    match release(VERSION) {
        Ok(etcd) => restores.extend([(etcd.clone(), "old.db"), (etcd, "holdfast.db")]),
        Err(why) => skip(why),
    }
    for ((program, tool), file) in restores {
        let name = program.name();
        let mut server = bench.restore(&tool, file, program, &["--skip-hash-check"]);
        server.spawn();
        server.wait_ready();
        let expected = GRANTS.map(|(user, _, rights)| (user, rights));
        for (user, rights) in expected.into_iter().chain(USERS.map(|(user, .., rights)| (user, rights))) {
            assert_eq!(rights_of(&server, user).await, rights, "{user} in {name} from {file}");
        }
        bench.run_holdfastctl(&server, &format!("--user=root:pw snapshot save {name}.db"));
    }
}

#[test]
fn users_and_the_order_of_permissions_survive_without_an_auth_revision() {
    let bench = Bench::new();
    let roles = vec![role("r", &[(READ_WRITE, "a", "z"), (READ, "a", "b")])];
    bench.write("old.db", &database(false, roles, vec![user("ann", &["r"], HASH, None)]));
    let mut server = bench.restore(&bench.utl, "old.db", Program::holdfast(), &["--skip-hash-check"]);
    server.spawn();
    server.wait_ready();
    assert_eq!(bench.run_holdfastctl(&server, "user list"), "ann\n");
    // A grant replaces only the first permission with its key.
    bench.run_holdfastctl(&server, "role grant-permission r read a z");
    assert!(bench.run_holdfastctl(&server, "role get r").ends_with("KV Write:\n"));
}

#[test]
fn record_cannot_replace_a_user_or_role_of_another_name() {
    let bench = Bench::new();
    let renamed = |(_, record)| vec![("z".to_owned(), record)];
    bench.write("user.db", &database(true, Vec::new(), renamed(user("ann", &["root"], HASH, None))));
    bench.write("role.db", &database(true, renamed(role("r", &[(READ, "a", "z")])), Vec::new()));
    for file in ["user.db", "role.db"] {
        let refused = bench.utl(&format!("snapshot restore {file} --skip-hash-check"));
        assert!(refused.err.ends_with("key b\"z\": etcd does not write such a record\n"), "{refused:?}");
    }
}

/// Earlier releases accepted this write. It was acknowledged, so a replay of their log must not drop it.
#[test]
fn logged_write_with_a_permission_without_a_key_keeps_its_result() {
    let permission = Permission { kind: PermissionKind::Write, key: "".into(), range_end: "m".into() };
    let ann = UserBackup { name: "ann".into(), roles: ["r".to_owned()].into(), ..UserBackup::default() };
    let roles = vec![("r".to_owned(), vec![permission])];
    let auth = Auth::restore(AuthBackup { is_enabled: true, revision: 5, users: vec![ann], roles });
    let (mut state, mut applier) = (State { auth, ..State::new() }, Applier::new(STATE_VERSION));
    for (index, key, is_written) in [(1, "a", true), (2, "x", false)] {
        let id = RequestId { counter: index, ..RequestId::default() };
        let header = CommandHeader { id, user: "ann".into(), auth_revision: 5 };
        let action = Action::Put(PutRequest { key: key.into(), ..PutRequest::default() });
        let data = LogCommand { header, action }.encode();
        let entry = Entry { index: LogIndex(index), term: Term(1), kind: EntryKind::Normal, data };
        let applied = applier.step(&mut state, &mut VecDeque::from([entry.into()]), &mut 1_000);
        assert!(matches!(applied, Ok(Some(_))), "{applied:?}");
        assert_eq!(state.kv.get(key.as_bytes(), state.kv.revision()).is_some(), is_written, "{key}");
    }
}
