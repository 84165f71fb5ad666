//! Feeds, and the watchers that are attached to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Coalescer, FeedEffect, FeedId, Stream, StreamId, Topic, Watcher};

/// A watcher: its stream, and its id in the stream.
pub type WatcherKey = (StreamId, i64);

#[derive(Debug)]
/// A watch of the cluster, and the watchers that receive its events.
pub struct Feed {
    topic: Arc<Topic>,
    /// The first revision whose events the feed has not delivered yet.
    /// Invariant: the `next` of its watchers is not lower.
    next: i64,
    /// Whether the feed has caught up with the cluster at least once. Live feeds deliver events at about the same time.
    is_live: bool,
    watchers: BTreeSet<WatcherKey>,
}

impl Feed {
    /// Records that all events before `next` were delivered, and returns the feed's watchers.
    pub fn advance(&mut self, next: i64, has_caught_up: bool) -> Vec<WatcherKey> {
        self.next = self.next.max(next);
        self.is_live |= has_caught_up;
        self.watchers.iter().copied().collect()
    }
}

impl Coalescer {
    /// Returns the best feed for a watcher that has received everything before `next`, and the feed's position. Feeds
    /// that are still catching up are not used, because they would delay the watcher.
    pub(super) fn best_feed(&self, topic: &Topic, next: i64) -> Option<(FeedId, i64)> {
        let feeds = self.topics.get(topic)?.iter().map(|id| (*id, &self.feeds[id]));
        let is_usable = |feed: &Feed| feed.next == next || (feed.is_live && feed.next < next);
        feeds
            .filter(|(_, feed)| is_usable(feed))
            .map(|(id, feed)| (id, feed.next))
            .max_by_key(|(_, next)| *next)
    }

    /// Attaches a watcher to the best feed. If there is none, a new feed is opened.
    pub(super) fn attach(&mut self, key: WatcherKey, effects: &mut Vec<FeedEffect>) {
        let Watcher { topic, next, .. } = self.watcher(key);
        let topic = Arc::clone(topic);
        let next = *next;
        let feed = match self.best_feed(&topic, next) {
            Some((feed, _)) => feed,
            None => self.open_feed(topic, next, effects),
        };
        self.join(key, feed);
    }

    fn open_feed(&mut self, topic: Arc<Topic>, next: i64, effects: &mut Vec<FeedEffect>) -> FeedId {
        self.feeds_created += 1;
        let id = self.feeds_created;
        // A feed never begins after the next revision, because other watchers could not use it for the events before
        // that.
        let start_revision = next.min(self.latest.revision + 1);
        let is_live = start_revision > self.latest.revision;
        let feed =
            Feed { topic: Arc::clone(&topic), next: start_revision, is_live, watchers: BTreeSet::new() };
        self.feeds.insert(id, feed);
        self.topics.entry(Arc::clone(&topic)).or_default().insert(id);
        effects.push(FeedEffect::Open { feed: id, topic, start_revision });
        id
    }

    fn join(&mut self, key: WatcherKey, id: FeedId) {
        let next = self.watcher(key).next;
        let feed = self.feed(id);
        assert!(
            feed.next <= next,
            "a watcher at revision {next} would miss the events before revision {} of its feed",
            feed.next
        );
        let is_shared = !feed.watchers.is_empty();
        assert!(feed.watchers.insert(key), "the watcher is not attached yet");
        self.counts.watchers_shared += i64::from(is_shared);
        self.watcher(key).feed = Some(id);
    }

    /// Detaches a watcher from its feed, and closes the feed if it was the last one.
    pub(super) fn detach(&mut self, key: WatcherKey, effects: &mut Vec<FeedEffect>) {
        let Some(id) = self.watcher(key).feed else { return };
        if self.feed(id).watchers.len() == 1 {
            self.end_feed(id, effects);
            return;
        }
        assert!(self.feed(id).watchers.remove(&key), "the feed contains its watcher");
        self.counts.watchers_shared -= 1;
        self.watcher(key).feed = None;
    }

    /// Closes a feed, and returns its watchers.
    pub(super) fn end_feed(&mut self, id: FeedId, effects: &mut Vec<FeedEffect>) -> BTreeSet<WatcherKey> {
        effects.push(FeedEffect::Close(id));
        let feed = self.feeds.remove(&id).expect("the feed exists");
        self.counts.watchers_shared -= feed.watchers.len().saturating_sub(1) as i64;
        let siblings = self.topics.get_mut(&feed.topic).expect("the topic of an open feed exists");
        siblings.remove(&id);
        if siblings.is_empty() {
            self.topics.remove(&feed.topic);
        }
        for key in &feed.watchers {
            self.watcher(*key).feed = None;
        }
        feed.watchers
    }

    /// Moves the watchers of a feed to another live feed that is not further ahead, so that they miss no event.
    pub(super) fn merge(&mut self, id: FeedId, effects: &mut Vec<FeedEffect>) {
        // The feed is gone if all of its clients were slow.
        let Some(feed) = self.feeds.get(&id) else { return };
        let is_usable = |other: &&FeedId| {
            let Feed { next, is_live, .. } = self.feeds[*other];
            **other != id && is_live && next <= feed.next
        };
        let Some(other) = self.topics[&feed.topic].iter().find(is_usable).copied() else { return };
        for key in self.end_feed(id, effects) {
            self.join(key, other);
        }
        if !self.progress_requests.is_empty() {
            effects.push(FeedEffect::RequestProgress(other));
        }
    }

    /// Removes a watcher. Returns false if it does not exist.
    pub(super) fn remove(&mut self, key: WatcherKey, effects: &mut Vec<FeedEffect>) -> bool {
        let has_watcher = |stream: &Stream| stream.watchers.contains_key(&key.1);
        if !self.streams.get(&key.0).is_some_and(has_watcher) {
            return false;
        }
        self.detach(key, effects);
        self.streams.get_mut(&key.0).expect("the stream was just found").watchers.remove(&key.1);
        true
    }

    pub(super) fn feed(&mut self, id: FeedId) -> &mut Feed {
        self.feeds.get_mut(&id).expect("the feed exists")
    }

    pub(super) fn watcher(&mut self, (stream, id): WatcherKey) -> &mut Watcher {
        let stream = self.streams.get_mut(&stream).expect("a stream is removed after its watchers");
        stream.watchers.get_mut(&id).expect("a watcher is detached before it is removed")
    }
}
