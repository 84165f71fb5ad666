//! What the page can ask, and how failures are explained to its user.

use holdfast_core::status::Status as Refusal;
use serde::Deserialize;
use serde_json::{Value, json};

use super::past::Span;
use super::text::Name;
use super::{Answer, Console, cluster, edits, incidents, keys, lab, leases, past, users};
use crate::client::{CallError, LoginMethod};
use crate::exit::Exit;
use crate::survey::NO_TIMELINE;

/// In JSON, the name is the only field of an object: `{"key": {"key": "a", "revision": 0}}`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Question {
    Settings {},
    Cluster {},
    Counters {},
    Usage { prefix: Name },
    Folder { prefix: Name, start: Name },
    Key { key: Name, revision: i64 },
    History { key: Name, until: i64 },
    Revisions { prefix: Name, from: String, to: String },
    Difference { span: Span, wanted: usize },
    Leases { offset: usize },
    Lock { name: Name },
    Expiries {},
    WhyLease { id: String },
    WhyKey { key: Name },
    Incidents { since: String, before: Option<i64> },
    Users {},
    Rights { user: Name, key: Name },
    Lab {},
    Fault { words: String },
    Put { key: Name, value: String, mod_revision: i64 },
    Delete { key: Name, mod_revision: i64 },
    Restore { span: Span },
}

impl Question {
    pub async fn answer(self, console: &Console) -> Answer {
        let editor = || edits::Editor::new(console);
        match self {
            Question::Settings {} => Ok(settings(console)),
            Question::Cluster {} => cluster::state(console).await,
            Question::Counters {} => cluster::counters(console).await,
            Question::Usage { prefix } => cluster::usage(console, &prefix).await,
            Question::Folder { prefix, start } => keys::folder(console, &prefix, &start).await,
            Question::Key { key, revision } => keys::key(console, &key, revision).await,
            Question::History { key, until } => past::history(console, &key, until).await,
            Question::Revisions { prefix, from, to } => past::revisions(console, &prefix, &from, &to).await,
            Question::Difference { span, wanted } => past::difference(console, &span, wanted).await,
            Question::Leases { offset } => leases::page(console, offset).await,
            Question::Lock { name } => leases::lock(console, &name).await,
            Question::Expiries {} => incidents::expiries(console).await,
            Question::WhyLease { id } => incidents::why_lease(console, &id).await,
            Question::WhyKey { key } => incidents::why_key(console, &key).await,
            Question::Incidents { since, before } => incidents::timeline(console, &since, before).await,
            Question::Users {} => users::all(console).await,
            Question::Rights { user, key } => users::rights(console, &user, &key).await,
            Question::Lab {} => lab::state(console).await,
            Question::Fault { words } => lab::inject(console, words).await,
            Question::Put { key, value, mod_revision } => editor()?.put(&key, value, mod_revision).await,
            Question::Delete { key, mod_revision } => editor()?.delete(&key, mod_revision).await,
            Question::Restore { span } => editor()?.restore(&span).await,
        }
    }
}

fn settings(console: &Console) -> Value {
    let user = match &console.client.config().identity {
        LoginMethod::Password { user, .. } => Some(user),
        _ => None,
    };
    json!({ "may_write": console.may_write, "is_lab": console.lab.is_some(), "user": user })
}

/// An error in the words of the command line, with advice. `is_limit`: nothing is broken; the cluster cannot know this.
pub fn failure(exit: Exit) -> Value {
    let error = exit.text.unwrap_or_default();
    let is = |refusal: Refusal| error.contains(refusal.text());
    let is_limit = error.starts_with(NO_TIMELINE);
    let advice = match () {
        () if is_limit => "Only Holdfast keeps a timeline of elections, faults and expired leases.",
        () if is(Refusal::PermissionDenied) => "The user of this console lacks the right to do this.",
        () if is(Refusal::UserEmpty) => "The cluster requires a user. Start the console with --user.",
        () if is(Refusal::InvalidAuthToken) => {
            "The token is not valid any more. With --user, the console renews its token by itself."
        }
        () if is(Refusal::Compacted) => {
            "The cluster has discarded this part of its history. Choose a later moment."
        }
        () if is(Refusal::FutureRev) => "The cluster has not reached this revision yet.",
        () if error == CallError::TimedOut.to_string() => {
            "The cluster has not responded within --command-timeout."
        }
        () if error.contains("connection error") => "The cluster cannot be reached.",
        () => "",
    };
    json!({ "failure": { "error": error, "advice": advice, "is_limit": is_limit } })
}
