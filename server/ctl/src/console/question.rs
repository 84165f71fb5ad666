//! What the page can ask.

use holdfast_client::LoginMethod;
use serde::Deserialize;
use serde_json::{Value, json};

use super::edits::{Delete, Editor, KeyEdit};
use super::past::PrefixChanges;
use super::restore::{PrefixRestore, plan};
use super::text::EscapedName;
use super::{Answer, Console, cluster, incidents, keys, lab, leases, past, users};

/// In JSON, the name is the only field of an object: `{"key": {"key": "a", "revision": 0}}`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum PageQuestion {
    Settings {},
    Cluster {},
    Counters {},
    Usage { prefix: EscapedName },
    Folder { prefix: EscapedName, start: EscapedName },
    Key { key: EscapedName, revision: i64 },
    History { key: EscapedName, until: i64 },
    Revisions { prefix: EscapedName, from: String, to: String },
    Difference { span: PrefixChanges, wanted: usize },
    Leases { offset: usize },
    Locks { after: String },
    Lock { name: EscapedName },
    Expiries {},
    WhyLease { id: String },
    WhyKey { key: EscapedName },
    Incidents { since: String, before: Option<i64> },
    Users {},
    Rights { user: EscapedName, key: EscapedName },
    Lab {},
    Fault { words: String },
    Put(KeyEdit),
    Delete(Delete),
    RestorePreview { span: PrefixChanges },
    Restore(PrefixRestore),
}

impl PageQuestion {
    pub async fn answer(self, console: &Console) -> Answer {
        let editor = || Editor::new(console);
        match self {
            PageQuestion::Settings {} => Ok(settings(console)),
            PageQuestion::Cluster {} => cluster::state(console).await,
            PageQuestion::Counters {} => cluster::counters(console).await,
            PageQuestion::Usage { prefix } => cluster::usage(console, &prefix).await,
            PageQuestion::Folder { prefix, start } => keys::folder(console, &prefix, &start).await,
            PageQuestion::Key { key, revision } => keys::key(console, &key, revision).await,
            PageQuestion::History { key, until } => past::history(console, &key, until).await,
            PageQuestion::Revisions { prefix, from, to } => {
                past::revisions(console, &prefix, &from, &to).await
            }
            PageQuestion::Difference { span, wanted } => past::difference(console, &span, wanted).await,
            PageQuestion::Leases { offset } => leases::page(console, offset).await,
            PageQuestion::Locks { after } => leases::locks(console, &after).await,
            PageQuestion::Lock { name } => leases::lock(console, &name).await,
            PageQuestion::Expiries {} => incidents::expiries(console).await,
            PageQuestion::WhyLease { id } => incidents::why_lease(console, &id).await,
            PageQuestion::WhyKey { key } => incidents::why_key(console, &key).await,
            PageQuestion::Incidents { since, before } => incidents::timeline(console, &since, before).await,
            PageQuestion::Users {} => users::all(console).await,
            PageQuestion::Rights { user, key } => users::rights(console, &user, &key).await,
            PageQuestion::Lab {} => lab::state(console).await,
            PageQuestion::Fault { words } => lab::inject(console, words).await,
            PageQuestion::Put(put) => editor()?.put(put).await,
            PageQuestion::Delete(delete) => editor()?.delete(delete).await,
            PageQuestion::RestorePreview { span } => plan::preview(console, &span).await,
            PageQuestion::Restore(restore) => restore.run(&editor()?).await,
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
