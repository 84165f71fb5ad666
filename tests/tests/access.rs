//! Who may call what: every method, through every way into a member, from every kind of caller.
//!
//! `access/rights.txt` has the expected results. A real etcd confirms those of its own methods.

mod callers;
mod send;
mod site;
mod table;
mod ways;

use holdfast_report::{Group, skip};
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::process::Program;

use callers::{CALLERS, Tokens};
use send::Sender;
use site::Site;

/// A failure shows this many of the wrong results.
const SHOWN_MAX: usize = 60;

/// Sends each request of the table through each way, as each caller, and compares the results.
async fn check_rights(program: Program, tokens: Tokens) {
    let is_etcd = matches!(program, Program::Etcd(_));
    let mut site = Site::start(program, tokens).await;
    let rows = table::rows(&site.server.peer_url());
    let mut wrong = Vec::new();

    // The sample of the ways changes with the sources. CI always compares with etcd, so it never omits a right.
    let step = Group::Etcd.sample_or_full(4, 1);
    let first = holdfast_sim::seeds::base() as usize % step;
    for way in ways::all(&site).into_iter().skip(first).step_by(step) {
        for caller in CALLERS.iter().filter(|caller| tokens.concerns(caller)) {
            let mut sender = Sender::new(&way, caller, &site);
            for row in rows.iter().filter(|row| !is_etcd || way.is_comparable(row, caller)) {
                let Some(expected) = way.expected(row, caller) else { continue };
                let result = sender.send(row, &site).await;
                if !result.starts_with(expected) {
                    let call = format!(
                        "{} {} by {} through {}",
                        row.method.path, row.request, caller.name, way.name
                    );
                    wrong.push(format!("{call}: expected {expected:?}, got {result:?}"));
                }
                if result == table::OK {
                    site.undo(&row.method.path).await;
                }
            }
        }
    }
    let shown = wrong[..wrong.len().min(SHOWN_MAX)].join("\n");
    assert!(wrong.is_empty(), "{} results are wrong:\n{shown}", wrong.len());
}

#[test]
fn each_method_has_a_row() {
    let rows = table::rows("");
    let mut methods = holdfast_net::gateway::all_methods().into_iter().map(|method| method.path);
    let missing = methods.find(|path| rows.iter().all(|row| row.method.path != *path));
    assert_eq!(missing, None, "state in access/rights.txt who may call this method");
}

#[tokio::test]
async fn callers_have_only_their_rights() {
    check_rights(Program::holdfast(), Tokens::Simple).await;
}

#[tokio::test]
async fn callers_with_signed_tokens_have_only_their_rights() {
    check_rights(Program::holdfast(), Tokens::Signed).await;
}

#[tokio::test]
async fn etcd_grants_the_same_rights() {
    match real_etcd() {
        Ok(etcd) => {
            check_rights(etcd.clone(), Tokens::Simple).await;
            check_rights(etcd, Tokens::Signed).await;
        }
        Err(why) => skip(why),
    }
}
