//! Small histories for the checks. Each is correct, or has one error that a check must refuse.
//!
//! Recorded runs rarely contain what some conditions of the checks are for. Here the model of a cluster
//! plays exactly that.

mod calm;
mod client_watches;
mod clients;
mod cluster;
mod leases;
mod lists;
mod members;
mod reads;
mod requests;
mod tokens;
mod users;
mod watch_ends;
mod watches;
mod writes;

use cluster::ModelCluster;
use holdfast_sim::blackbox::history::ClientHistory;
use holdfast_sim::blackbox::{self, Judgement};
use holdfast_sim::checks;
use holdfast_sim::history::History;

/// A client of `cluster` sends a request, and receives the correct response with a change of these fields.
macro_rules! changed {
    ($cluster:ident, $request:expr, $fields:pat => $change:expr) => {
        $cluster.changed($request, |response| {
            if let $fields = response {
                $change;
            }
        })
    };
}
use changed;

/// A set of checks that a history is passed to.
#[derive(Clone, Copy, Debug)]
pub enum Checker {
    /// The checks that follow the committed log (`check`).
    Log,
    /// The check of what clients saw (`blackbox`).
    Clients,
}

/// A history, and what the checks must say about it.
#[derive(Clone, Debug)]
pub struct Example {
    pub name: &'static str,
    pub checker: Checker,
    pub history: History,
    /// The check that must refuse it. `None`: the history is correct.
    pub refused_by: Option<&'static str>,
}

/// An example before it is played.
struct Steps {
    refused_by: Option<&'static str>,
    /// For histories that are also examples for the black-box checker: the check that must refuse them there, if any.
    refused_by_clients: Option<Option<&'static str>>,
    name: &'static str,
    play: fn(&mut ModelCluster),
}

impl Steps {
    /// The history is also an example for the black-box checker, and must be refused there by this check, if any.
    fn for_clients(self, refused_by: Option<&'static str>) -> Steps {
        Steps { refused_by_clients: Some(refused_by), ..self }
    }
}

/// A correct history.
fn valid(name: &'static str, play: fn(&mut ModelCluster)) -> Steps {
    Steps { refused_by: None, refused_by_clients: None, name, play }
}

/// A history that a check must refuse.
fn refused(check: &'static str, name: &'static str, play: fn(&mut ModelCluster)) -> Steps {
    Steps { refused_by: Some(check), refused_by_clients: None, name, play }
}

/// Plays groups of examples, each in a cluster of its own.
fn play(
    checker: Checker,
    cluster: fn() -> ModelCluster,
    groups: impl IntoIterator<Item = Vec<Steps>>,
) -> Vec<Example> {
    let examples = |Steps { refused_by, refused_by_clients, name, play }| {
        let mut cluster = cluster();
        play(&mut cluster);
        let history = cluster.finish();
        let for_clients = refused_by_clients.map(|refused_by| Example {
            name,
            checker: Checker::Clients,
            history: history.clone(),
            refused_by,
        });
        std::iter::once(Example { name, checker, history, refused_by }).chain(for_clients)
    };
    groups.into_iter().flatten().flat_map(examples).collect()
}

impl Example {
    /// Returns all examples.
    pub fn all() -> Vec<Example> {
        let groups = [
            writes::examples(),
            reads::examples(),
            lists::examples(),
            leases::examples(),
            calm::examples(),
            users::examples(),
            tokens::examples(),
            members::examples(),
            watches::examples(),
            watch_ends::examples(),
            clients::examples(),
            client_watches::examples(),
        ];
        groups.concat()
    }

    /// The check that refuses the history, and its message. A panic counts as a check, too.
    pub fn violation(&self) -> Option<(&'static str, String)> {
        let run_check = || match self.checker {
            Checker::Log => {
                checks::history::check(&self.history).err().map(|violation| (violation.check, violation.what))
            }
            Checker::Clients => match blackbox::check(&ClientHistory::from(&self.history)) {
                Judgement::Ok => None,
                Judgement::Violation(conflict) => Some((conflict.check, conflict.what)),
                Judgement::Undecided { why } => Some(("undecided", why)),
            },
        };
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run_check));
        result.unwrap_or_else(|panic| Some(("panic", holdfast_sim::threads::panic_message(&*panic))))
    }
}

#[test]
fn every_example_gets_the_right_verdict() {
    let wrong: Vec<String> = Example::all()
        .iter()
        .filter_map(|example| {
            let Example { name, checker, refused_by, .. } = example;
            let violation = example.violation();
            let is_right = violation.as_ref().map(|(check, _)| *check) == *refused_by;
            (!is_right).then(|| format!("{checker:?}: {name}: {violation:?}, not {refused_by:?}\n"))
        })
        .collect();
    assert!(wrong.is_empty(), "{} examples get a wrong verdict:\n{}", wrong.len(), wrong.concat());
}
