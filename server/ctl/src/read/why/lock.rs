//! Explains a lock or an election by its name. Each client has a key `NAME/LEASE`, and the oldest key is the holder's.

use std::collections::BTreeMap;

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use holdfast_client::keys::prefix_range;
use holdfast_core::boundary::EventKind;
use holdfast_incident::Incident;
use holdfast_incident::event::lock_suffix;
use holdfast_incident::why::{self, WhyAnswer};

use super::key::{Deletion, Inquiry};

/// Limit for the changes and for the keys that are read. A member accepts a request for so many leases.
const CHANGES_MAX: usize = 1000;

/// Limit for the latest expiries among which that of a holder is looked for.
const EXPIRIES_MAX: usize = 20;

/// What the history has about the clients of a lock.
pub struct Lock {
    /// Its name with a slash at the end.
    pub prefix: Vec<u8>,
    /// The keys of its clients, oldest first. `None`: they could not be read.
    queue: Option<Vec<Vec<u8>>>,
    /// The latest deletions of such keys, oldest first.
    deletions: Vec<Deletion>,
}

impl Lock {
    /// A name that is no lock has no clients.
    pub async fn read(inquiry: &Inquiry<'_>) -> Lock {
        let prefix = [inquiry.key.strip_suffix(b"/").unwrap_or(inquiry.key), b"/"].concat();
        let mut lock = Lock { prefix, queue: None, deletions: Vec::new() };
        lock.queue = lock.queue_at(inquiry, 0).await;
        let history = inquiry.changes(lock.range(), CHANGES_MAX).await;
        let mut leases = BTreeMap::new();
        for change in history.map(|history| history.events).unwrap_or_default() {
            let key = change.kv.key.to_vec();
            if change.kind == EventKind::Put {
                leases.insert(key, change.kv.lease.0);
            } else if let Some(lease) = leases.remove(&key).filter(|lease| lock.is_client(&key, *lease)) {
                lock.deletions.push(Deletion { key, revision: change.kv.mod_revision, lease: Some(lease) });
            }
        }
        lock
    }

    fn range(&self) -> pb::RangeRequest {
        let (key, range_end) = prefix_range(self.prefix.clone());
        pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..pb::RangeRequest::default() }
    }

    /// Whether a key is that of a client. The name of the lock may itself end with a slash.
    fn is_client(&self, key: &[u8], lease: i64) -> bool {
        let name = key.strip_suffix(lock_suffix(lease).as_bytes()).filter(|_| lease != 0);
        name.is_some_and(|name| name == self.prefix || Some(name) == self.prefix.strip_suffix(b"/"))
    }

    /// The keys of the clients at a revision, or now (0). `None`: that revision is compacted, or the request has
    /// failed.
    async fn queue_at(&self, inquiry: &Inquiry<'_>, revision: i64) -> Option<Vec<Vec<u8>>> {
        let request = pb::RangeRequest {
            revision,
            limit: CHANGES_MAX as i64,
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Ascend.into(),
            serializable: true,
            keys_only: true,
            ..self.range()
        };
        let kvs = inquiry.client().range(request).await.ok()?.kvs;
        Some(kvs.iter().filter(|kv| self.is_client(&kv.key, kv.lease.0)).map(|kv| kv.key.to_vec()).collect())
    }

    pub fn has_clients(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| !queue.is_empty()) || !self.deletions.is_empty()
    }

    /// The leases of the clients whose keys were deleted.
    pub fn leases(&self) -> impl Iterator<Item = i64> {
        self.deletions.iter().filter_map(|deletion| deletion.lease)
    }

    /// Says who holds the lock, and why it was last lost. `None`: nothing shows that the name is that of a lock.
    pub async fn explain(&self, inquiry: &Inquiry<'_>, incident: &Incident) -> Option<WhyAnswer> {
        // The timelines still have the ends of leases whose keys are compacted.
        let mut deletions = self.deletions.clone();
        let mut expired_at = Vec::new();
        for end in why::ended_leases(incident) {
            let key = end.keys.iter().find(|key| self.is_client(key.as_bytes(), end.lease));
            deletions.extend(key.map(|key| Deletion {
                key: key.clone().into(),
                revision: end.revision,
                lease: Some(end.lease),
            }));
            expired_at.extend(end.has_expired.then_some(end.revision));
        }
        if deletions.is_empty() && !self.has_clients() {
            return None;
        }
        deletions.sort_by_key(|deletion| deletion.revision);
        let mut sentences =
            vec![format!("{} is the name of a lock or an election. {}", quoted(inquiry.key), self.state())];
        let Some(latest) = deletions.last() else {
            sentences.push("Its latest history has no client that has lost or released it.".to_owned());
            return Some(WhyAnswer::plain(sentences.join(" ")));
        };
        let mut subject = latest;
        for expiry in deletions.iter().rev().filter(|it| expired_at.contains(&it.revision)).take(EXPIRIES_MAX)
        {
            if self.was_holder(inquiry, expiry).await != Some(false) {
                subject = expiry;
                break;
            }
        }
        if subject.revision < latest.revision {
            let key = quoted(&latest.key);
            let revision = latest.revision;
            sentences.push(format!(
                "The last client left it at revision {revision}; `why key {key}` explains that."
            ));
        }
        let key = quoted(&subject.key);
        sentences.push(match self.was_holder(inquiry, subject).await {
            Some(true) => {
                format!("The client with the key {key} held it until revision {}.", subject.revision)
            }
            Some(false) => format!("The client with the key {key} only waited for it."),
            None => format!("It is unknown whether the client with the key {key} held it or waited for it."),
        });
        let mut answer = inquiry.explain_deletion(incident, subject).await;
        answer.sentences.splice(..0, sentences);
        Some(answer)
    }

    fn state(&self) -> String {
        let Some(queue) = &self.queue else { return "Its clients could not be read.".to_owned() };
        let Some(holder) = queue.first() else { return "No client holds it now.".to_owned() };
        let waiters = match queue.len() - 1 {
            0 => "no other waits".to_owned(),
            1 => "1 other waits".to_owned(),
            count if queue.len() == CHANGES_MAX => format!("at least {count} others wait"),
            count => format!("{count} others wait"),
        };
        format!("The client with the key {} holds it now, and {waiters}.", quoted(holder))
    }

    /// Whether a key was the oldest one when it was deleted. `None`: the history does not show that.
    async fn was_holder(&self, inquiry: &Inquiry<'_>, deletion: &Deletion) -> Option<bool> {
        Some(*self.queue_at(inquiry, deletion.revision - 1).await?.first()? == deletion.key)
    }
}
