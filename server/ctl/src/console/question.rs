//! What the page can ask.

use holdfast_client::LoginMethod;
use serde::Deserialize;
use serde_json::{Value, json};

use super::edits::{Delete, Editor, Put};
use super::past::Span;
use super::restore::{Restore, plan};
use super::text::Name;
use super::{Answer, Console, cluster, incidents, keys, lab, leases, past, users};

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
    Locks { after: String },
    Lock { name: Name },
    Expiries {},
    WhyLease { id: String },
    WhyKey { key: Name },
    Incidents { since: String, before: Option<i64> },
    Users {},
    Rights { user: Name, key: Name },
    Lab {},
    Fault { words: String },
    Put(Put),
    Delete(Delete),
    RestorePreview { span: Span },
    Restore(Restore),
}

impl Question {
    pub async fn answer(self, console: &Console) -> Answer {
        let editor = || Editor::new(console);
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
            Question::Locks { after } => leases::locks(console, &after).await,
            Question::Lock { name } => leases::lock(console, &name).await,
            Question::Expiries {} => incidents::expiries(console).await,
            Question::WhyLease { id } => incidents::why_lease(console, &id).await,
            Question::WhyKey { key } => incidents::why_key(console, &key).await,
            Question::Incidents { since, before } => incidents::timeline(console, &since, before).await,
            Question::Users {} => users::all(console).await,
            Question::Rights { user, key } => users::rights(console, &user, &key).await,
            Question::Lab {} => lab::state(console).await,
            Question::Fault { words } => lab::inject(console, words).await,
            Question::Put(put) => editor()?.put(put).await,
            Question::Delete(delete) => editor()?.delete(delete).await,
            Question::RestorePreview { span } => plan::preview(console, &span).await,
            Question::Restore(restore) => restore.run(&editor()?).await,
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
