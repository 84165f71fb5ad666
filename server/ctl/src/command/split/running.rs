//! Reads keys and changes from one running member, in pages. That needs no leader.

use std::cell::Cell;
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{Stamp, TimelineRequest};
use holdfast_client::keys::successor;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client};
use holdfast_core::base::KeyValue;
use holdfast_core::boundary::WatchEvent;
use tokio::time::{Instant, sleep};

use super::log::SideChange;
use super::source::{SideSource, SideStore, TaskProgress};
use super::unread::with_login_advice;
use crate::exit::Exit;
use crate::read::history::follow;
use crate::read::side::ConnectedSide;
use crate::read::stamps::{self, StampReader};
use crate::read::survey::timelines_of;
use crate::screen::plain;

/// A page begins small, since the size of the values is unknown, and doubles up to these limits.
const PAGE_KEYS_MIN: i64 = 16;
const PAGE_KEYS_MAX: i64 = 8192;
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The number of stamps between two reports of the progress.
const STAMPS_STEP: usize = 10_000;

pub struct Running {
    pub client: Client,
    /// The limit for each request.
    pub timeout: Duration,
}

/// The side as a source. `client` has the user's settings.
pub async fn source(side: &ConnectedSide, client: &Client, timeout: Duration) -> Result<SideSource, Exit> {
    let best = side.best(client);
    if !best.serves_keys() {
        return Err(Exit::error(format!(
            "cannot read {}: it serves no keys, because it has reached no majority since its start; stop it, keep its \
             data directory, and run this command with holdfastutl and that directory",
            plain(best.probe.endpoint.as_bytes())
        )));
    }

    let running = Running { client: side.connect(client).await.map_err(with_login_advice)?, timeout };
    let (timelines, _) = timelines_of(client, side, &TimelineRequest::default()).await?;

    let mut places = vec![best.probe.endpoint.clone()];
    places.extend(
        side.witnesses.iter().map(|it| it.probe.endpoint.clone()).filter(|it| *it != best.probe.endpoint),
    );
    let doubt = best.confirmed().is_none().then(|| {
        format!(
            "{} has reached no majority, so other members of its side may have later writes.",
            plain(best.probe.endpoint.as_bytes())
        )
    });
    Ok(SideSource {
        description: side.describe(),
        places,
        cluster_id: best.header.cluster_id,
        members: side.members().iter().map(|member| (member.id, member.name.clone())).collect(),
        revision: best.revision(),
        timelines,
        doubts: doubt.into_iter().collect(),
        store: SideStore::Running(running),
    })
}

fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() }
}

impl Running {
    /// A client for one request.
    pub fn client(&self) -> Client {
        self.client.clone().until(Instant::now() + self.timeout)
    }

    /// Visits the puts that a compaction has kept, and the later changes. Returns the compact revision.
    pub async fn visit_log(&self, until: i64, visit: &mut dyn FnMut(&KeyValue)) -> Result<i64, Exit> {
        // A watch does not tell a user that lacks a right why it is refused.
        let request = pb::RangeRequest { count_only: true, serializable: true, ..all_keys() };
        self.client().range(request).await.map_err(|error| self.failed(&error))?;

        let mut has_begun = false;
        let mut visit_first = |kv: &KeyValue| {
            has_begun = true;
            visit(kv);
        };
        let Some(compacted) = self.visit_changes(1, until, &mut visit_first).await? else { return Ok(0) };

        let is_whole = !has_begun
            && compacted <= until
            && self.visit_changes(compacted + 1, until, visit).await?.is_none();
        if !is_whole {
            return Err(self.failed(&"it was compacted meanwhile; run the command again"));
        }
        self.visit_keys(&[0], None, compacted, visit).await?;
        Ok(compacted)
    }

    /// Visits the changes of some revisions, oldest first. If it meets a compaction, it returns the revision of that.
    pub async fn visit_changes(
        &self,
        from: i64,
        until: i64,
        visit: &mut dyn FnMut(&KeyValue),
    ) -> Result<Option<i64>, Exit> {
        if from > until {
            return Ok(None);
        }
        let pb::RangeRequest { key, range_end, .. } = all_keys();
        let create = pb::WatchCreateRequest { key, range_end, start_revision: from, ..Default::default() };
        let mut watcher = Watcher::new(&self.client, create);

        // A watch would wait for ever for a member that has ended.
        let has_advanced = Cell::new(false);
        let stalled = async {
            sleep(self.timeout).await;
            while has_advanced.replace(false) {
                sleep(self.timeout).await;
            }
        };
        let visit_all = |events: Vec<WatchEvent>| {
            has_advanced.set(has_advanced.get() || !events.is_empty());
            events.iter().for_each(|event| visit(&event.kv));
            true
        };
        let followed = tokio::select! {
            biased;
            followed = follow(&mut watcher, until, visit_all) => followed,
            () = stalled => Err(CallError::TimedOut),
        };
        followed.map_err(|error| self.failed(&error))
    }

    /// Visits the keys from `first` to `last`, or to the end, as they were at a revision.
    pub async fn visit_keys(
        &self,
        first: &[u8],
        last: Option<&[u8]>,
        revision: i64,
        visit: &mut dyn FnMut(&KeyValue),
    ) -> Result<(), Exit> {
        let mut request = pb::RangeRequest {
            key: first.to_vec().into(),
            range_end: last.map_or(vec![0], successor).into(),
            revision,
            limit: PAGE_KEYS_MIN,
            serializable: true,
            ..Default::default()
        };
        loop {
            let page = self.client().range(request.clone()).await.map_err(|error| self.failed(&error))?;
            let mut bytes = 0;
            for kv in &page.kvs {
                bytes += kv.key.len() + kv.value.len();
                visit(kv);
            }

            let Some(end) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
            let limit = if bytes < PAGE_BYTES_MAX { request.limit * 2 } else { request.limit / 2 };
            request.limit = limit.clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
            request.key = successor(&end.key).into();
        }
    }

    pub async fn stamps(&self, changes: &[&SideChange]) -> Result<Vec<Stamp>, Exit> {
        let reader = StampReader { client: &self.client, range: &all_keys(), timeout: self.timeout };
        let progress = TaskProgress::new("authors read".to_owned());
        let mut all = Vec::new();
        for step in changes.chunks(STAMPS_STEP) {
            let wanted = step.iter().map(|change| stamps::change(&change.key, change.revision));
            all.extend(reader.read(wanted).await.map_err(stamps::explained)?.each);
            progress.add(step.len());
        }
        Ok(all)
    }

    fn failed(&self, why: &impl std::fmt::Display) -> Exit {
        Exit::error(format!("cannot read {}: {why}", plain(self.client.endpoints().join(", ").as_bytes())))
    }
}
