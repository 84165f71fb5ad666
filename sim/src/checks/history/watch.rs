//! Compares watches with the events of the log: ordered, unique, without gaps, whole revisions, and correct progress
//! notifications. A member that has no work left has delivered all events to the streams that are read.

mod watcher;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::{KeyRange, WatchId};
use holdfast_core::boundary::{StreamOp, WatchCreate, WatchResponse};
use holdfast_core::internal::watch::WATCHER_WITHOUT_MEMORY;
use holdfast_core::request::{Credentials, RangeRequest, Request};

use super::progress::RunProgress;
use super::tokens::{Refusal, check_refusal, has_lost_patience};
use super::{AppliedLog, Checked, auth};
use crate::checks::{Broken, Violation, broken};
use crate::history::{History, Lull, Moment, Stream, StreamMessage};
use crate::oracle::model::View;
use crate::oracle::store::Change;
use watcher::{Watcher, may_be_missing};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
/// Refusals for missing permission, with their text on a watch stream.
const PERMISSION_REFUSALS: [(Status, &str); 4] = [
    (Status::UserEmpty, "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"),
    (
        Status::AuthOldRevision,
        "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old",
    ),
    (Status::InvalidAuthToken, "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"),
    (Status::PermissionDenied, "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
];

/// A request on a stream to which the member must respond, in this order.
enum Control {
    Create(WatchCreate, Moment),
    Cancel(WatchId),
}

/// The state of a stream while its messages are checked in order.
struct StreamChecker<'a> {
    history: &'a History,
    applied_log: &'a AppliedLog,
    credentials: Credentials,
    watchers: BTreeMap<i64, Watcher>,
    controls: VecDeque<Control>,
    next_auto_id: i64,
    /// Progress requests without a response so far. They need not get one.
    progress_requested: u64,
    /// Whether a watch may have waited in vain for the entry of its token. Later operations may still wait for it.
    has_missed_entry: bool,
    checked: &'a mut Checked,
}

pub fn check(history: &History, applied_log: &AppliedLog, checked: &mut Checked) -> Result<(), Violation> {
    let progress = RunProgress::of(history);
    for (number, stream) in history.streams.iter().enumerate() {
        let mut lulls = history.lulls.get(&number).into_iter().flatten().peekable();
        let mut checker = StreamChecker {
            history,
            has_missed_entry: false,
            applied_log,
            credentials: Credentials::None,
            watchers: BTreeMap::new(),
            controls: VecDeque::new(),
            next_auto_id: 0,
            progress_requested: 0,
            checked,
        };
        for (at, message) in &stream.messages {
            while let Some(lull) = lulls.next_if(|lull| lull.at < *at) {
                checker.on_lull(lull)?;
            }
            let step = match message {
                StreamMessage::Op(op) => {
                    checker.on_op(op, *at);
                    Ok(())
                }
                StreamMessage::Delivered(response, applied) => {
                    let position = (*applied as usize).min(applied_log.model.position());
                    let view = applied_log.model.at(position);
                    let run = stream.run;
                    let context = DeliveryContext { view, at: *at, run, progress: &progress };
                    checker.on_delivery(response, &context)
                }
            };
            step.map_err(|broken| broken.into_violation("watch", *at))?;
        }
        lulls.try_for_each(|lull| checker.on_lull(lull))?;
        // A member that was removed, but has not learned of it, cannot send news.
        let end = applied_log.model.at(applied_log.model.position());
        if history.ids.get(stream.member).is_none_or(|id| end.member_table().get(*id).is_some()) {
            let period = UndisturbedPeriod::of(history, stream);
            checker.check_progress(&period).map_err(|broken| broken.into_violation("watch", history.end))?;
        }
        checker.finish(stream).map_err(|broken| broken.into_violation("watch", history.end))?;
    }
    Ok(())
}

/// The time without faults for a stream, in which notifications must be on time.
struct UndisturbedPeriod {
    from_ns: u64,
    until_ns: u64,
    /// Longest time that an idle watch may be without a message.
    silence_ns: u64,
    /// Entries committed when faults stopped.
    committed: usize,
}

impl UndisturbedPeriod {
    fn of(history: &History, stream: &Stream) -> UndisturbedPeriod {
        let closed =
            stream.messages.iter().find(|(_, message)| matches!(message, StreamMessage::Op(StreamOp::Close)));
        let until = closed.map_or(history.end, |(at, _)| *at);
        let until = until.min(history.runs[stream.run].until.unwrap_or(history.end));
        UndisturbedPeriod {
            from_ns: history.recovery_since.at_ns + history.bounds.progress_slack_ns,
            until_ns: until.at_ns,
            silence_ns: history.bounds.progress_ns,
            committed: history.log.iter().take_while(|entry| entry.seen < history.recovery_since).count(),
        }
    }
}

/// The context of a delivery.
struct DeliveryContext<'a> {
    /// The latest state that the member can have had.
    view: View<'a>,
    at: Moment,
    run: usize,
    progress: &'a RunProgress,
}

impl DeliveryContext<'_> {
    /// Lower bound of what the member had applied at a moment.
    fn applied_before(&self, moment: Moment) -> usize {
        self.progress.applied_before(self.run, moment).min(self.view.position)
    }
}

impl StreamChecker<'_> {
    fn on_op(&mut self, op: &StreamOp, at: Moment) {
        match op {
            StreamOp::Create(create) => self.controls.push_back(Control::Create(create.clone(), at)),
            StreamOp::Cancel { watch_id } => self.controls.push_back(Control::Cancel(*watch_id)),
            StreamOp::Progress => self.progress_requested += 1,
            StreamOp::Open { credentials } => self.credentials = credentials.clone(),
            StreamOp::Credit { .. } | StreamOp::Close => {}
        }
    }

    /// Checks that each watcher has all events that its idle member has applied.
    fn on_lull(&mut self, lull: &Lull) -> Result<(), Violation> {
        // The credit of the client may wait behind a request whose token is not known yet.
        if self.has_missed_entry || self.controls.iter().any(|control| matches!(control, Control::Create(..)))
        {
            return Ok(());
        }
        let model = &self.applied_log.model;
        let view = model.at(model.position().min(lull.applied as usize));
        for (id, watcher) in self.watchers.iter_mut().filter(|(_, watcher)| !watcher.is_compacted) {
            let mut changes =
                model.store.changes_within(watcher.next.max(watcher.complete_before), view.revision());
            let is_due =
                |change: &&Change| watcher.covers(change) && !may_be_missing(&model.store, change, &view);
            if let Some(change) = changes.find(is_due) {
                let what = format!("watch {id} is read and its member is idle, but it lacks {change:?}");
                return Err(Violation {
                    check: "watch",
                    rule: "idle-member-has-delivered",
                    what,
                    at: lull.at,
                });
            }
            watcher.complete_before = view.revision() + 1;
        }
        Ok(())
    }

    fn on_delivery(&mut self, response: &WatchResponse, context: &DeliveryContext<'_>) -> Result<(), Broken> {
        if response.revision > context.view.revision() {
            return Err(broken!(
                "revision-is-applied",
                "{response:?} is ahead of revision {}",
                context.view.revision()
            ));
        }
        if !response.canceled && (response.compact_revision != 0 || !response.cancel_reason.is_empty()) {
            return Err(broken!(
                "reason-only-with-cancel",
                "{response:?} has a cancel reason, but does not cancel the watch"
            ));
        }
        self.check_term(response, context)?;
        if response.created {
            self.on_created(response, context)
        } else if response.compact_revision != 0 {
            self.on_compacted(response, context)
        } else if response.canceled {
            self.on_canceled(response)
        } else if response.events.is_empty() {
            self.on_progress(response, context)
        } else {
            self.on_events(response, context)
        }
    }

    /// The term in a header exists, and is not before the term of the entry that made the revision in the header.
    fn check_term(&self, response: &WatchResponse, context: &DeliveryContext<'_>) -> Result<(), Broken> {
        let model = &self.applied_log.model;
        let first = model.positions_of(response.revision).map_or(0, |(first, _)| first);
        let term = |position: usize| model.at(position.min(context.view.position)).header().raft_term;
        if (term(first)..=term(context.view.position)).contains(&response.raft_term) {
            Ok(())
        } else {
            Err(broken!(
                "term-of-response",
                "{response:?} must have a term from {} to {}",
                term(first),
                term(context.view.position)
            ))
        }
    }

    fn on_created(&mut self, response: &WatchResponse, context: &DeliveryContext<'_>) -> Result<(), Broken> {
        self.skip_unanswered_cancels()?;
        let Some(Control::Create(create, at)) = self.controls.pop_front() else {
            return Err(broken!("created-on-request", "{response:?} responds to no create request"));
        };
        if !response.events.is_empty() {
            return Err(broken!("created-without-events", "{response:?} must not contain events"));
        }
        self.has_missed_entry |= matches!(self.credentials, Credentials::Token(_))
            && has_lost_patience(self.history, at, context.at);
        let range = range_of(&create);
        let is_refused =
            create.start_revision >= 0 && self.check_permission(&create, at, response, context)?;
        if is_refused {
            let is_complete = response.watch_id == WatchId(-1) && response.compact_revision == 0;
            return if is_complete {
                Ok(())
            } else {
                Err(broken!("form-of-denial", "{response:?} is a malformed refusal"))
            };
        }
        if let Some(reason) = self.refusal(&create, response) {
            // `on_delivery` has checked that only a canceled watch has a reason.
            let is_right = response.watch_id == WatchId(-1)
                && response.cancel_reason == reason
                && response.compact_revision == 0;
            return if is_right {
                Ok(())
            } else {
                Err(broken!("refusal-of-watch", "{response:?} must be a refusal: {reason}"))
            };
        }
        let id = response.watch_id.0;
        let allowed = self.allowed_ids(&create);
        if response.canceled || !allowed.contains(&id) {
            return Err(broken!(
                "watch-id",
                "{response:?} must create one of watches {allowed:?} for {create:?}"
            ));
        }
        if create.watch_id.0 == 0 {
            self.next_auto_id = id + 1;
        }
        let known = self.applied_log.model.at(context.applied_before(at)).revision();
        if response.revision < known {
            return Err(broken!(
                "created-at-applied-revision",
                "{response:?} is older than revision {known}, which the member had already applied"
            ));
        }
        let next = if create.start_revision > 0 { create.start_revision } else { response.revision + 1 };
        self.watchers.insert(
            id,
            Watcher {
                range,
                create,
                next,
                complete_before: next,
                is_compacted: false,
                received_ns: context.at.at_ns,
            },
        );
        Ok(())
    }

    /// The reason with which a permitted watch must be refused, if there is one.
    fn refusal(&self, create: &WatchCreate, response: &WatchResponse) -> Option<&'static str> {
        if create.start_revision < 0 {
            Some(COMPACTED)
        } else if range_of(create).is_empty() {
            Some(EMPTY_RANGE)
        } else if response.cancel_reason == WATCHER_WITHOUT_MEMORY {
            // `process::streams` checks the reason.
            Some(WATCHER_WITHOUT_MEMORY)
        } else if create.watch_id.0 != 0 && self.watchers.contains_key(&create.watch_id.0) {
            // The id of a watch that only a compaction cancelled may count as in use or not.
            let is_compacted = self.watchers[&create.watch_id.0].is_compacted;
            (!is_compacted || response.canceled).then_some(DUPLICATE_ID)
        } else {
            None
        }
    }

    /// A watch needs permission to read its whole range, at some position between what the member had applied when the
    /// request arrived and what it had applied at its response. True: the watch was refused, and correctly.
    fn check_permission(
        &mut self,
        create: &WatchCreate,
        at: Moment,
        response: &WatchResponse,
        context: &DeliveryContext<'_>,
    ) -> Result<bool, Broken> {
        let model = &self.applied_log.model;
        let known = context.applied_before(at);
        let mut span = known..=context.view.position;
        let KeyRange { start: key, .. } = range_of(create);
        let range = RangeRequest { key, range_end: create.range_end.clone(), ..RangeRequest::default() };
        let request = Request::Range(range);
        let refusal = |position: usize| auth::refusal_at(model, position, &self.credentials, &request);
        self.checked.authorizations += 1;
        let reason = PERMISSION_REFUSALS.iter().find(|(_, reason)| *reason == response.cancel_reason);
        let is_right = match reason {
            Some((Status::InvalidAuthToken, _)) => {
                let is_token = matches!(self.credentials, Credentials::Token(_));
                if let Credentials::Token(token) = &self.credentials {
                    let applied = context.view.position as u64;
                    let refusal = Refusal { run: context.run, arrived: at, at: context.at, applied };
                    check_refusal(self.history, self.applied_log, token, refusal)
                        .map_err(|wrong| Broken { rule: wrong.rule, what: wrong.what })?;
                }
                is_token && span.any(|position| model.accounts_at(position).is_enabled)
            }
            Some((status, _)) => span.any(|position| refusal(position) == Some(*status)),
            None => {
                let is_known = auth::may_be_known(model, &self.credentials, known);
                span.any(|position| {
                    refusal(position).is_none() && (is_known || !model.accounts_at(position).is_enabled)
                })
            }
        };
        if is_right {
            Ok(reason.is_some())
        } else {
            Err(broken!(
                "permission-of-watch",
                "{response:?} is wrong for {create:?} with the permissions of {:?}",
                self.credentials
            ))
        }
    }

    /// The ids that a new watch may get: the requested one, or the next one not in use. The id of a watch that a
    /// compaction ended, and that its client did not cancel, may count as in use or not.
    fn allowed_ids(&self, create: &WatchCreate) -> [i64; 2] {
        if create.watch_id.0 != 0 {
            return [create.watch_id.0; 2];
        }
        let next = |is_free: &dyn Fn(Option<&Watcher>) -> bool| {
            (self.next_auto_id..)
                .find(|id| is_free(self.watchers.get(id)))
                .expect("there are always free ids")
        };
        [next(&|watcher| watcher.is_none()), next(&|watcher| watcher.is_none_or(|w| w.is_compacted))]
    }

    /// Skips cancel requests without a response: for an unknown id there is none, and for a watch that a compaction
    /// ended it is optional.
    fn skip_unanswered_cancels(&mut self) -> Result<(), Broken> {
        while let Some(Control::Cancel(id)) = self.controls.front() {
            match self.watchers.get(&id.0) {
                Some(watcher) if !watcher.is_compacted => {
                    return Err(broken!(
                        "cancel-is-answered",
                        "the cancel request for watch {id} got no response"
                    ));
                }
                _ => {
                    self.watchers.remove(&id.0);
                    self.controls.pop_front();
                }
            }
        }
        Ok(())
    }

    fn on_canceled(&mut self, response: &WatchResponse) -> Result<(), Broken> {
        while let Some(Control::Cancel(id)) = self.controls.front() {
            let is_this_watch = *id == response.watch_id;
            let watcher = self.watchers.remove(&id.0);
            self.controls.pop_front();
            match watcher {
                Some(_) if is_this_watch && response.cancel_reason.is_empty() => return Ok(()),
                Some(watcher) if !watcher.is_compacted => break,
                _ => {}
            }
        }
        Err(broken!("canceled-on-request", "{response:?} responds to no cancel request"))
    }

    fn on_compacted(
        &mut self,
        response: &WatchResponse,
        context: &DeliveryContext<'_>,
    ) -> Result<(), Broken> {
        let watcher = self.watchers.get_mut(&response.watch_id.0).filter(|watcher| !watcher.is_compacted);
        let Some(watcher) = watcher else {
            return Err(broken!("compacted-watch-exists", "{response:?} is for an unknown watch"));
        };
        let compact = response.compact_revision;
        // The member may have been at the end of one skip when it responded, and have made another one since.
        let was_skipped = context.view.end_of_skip(compact - 1).is_some();
        if (compact > context.view.compact_revision() && !was_skipped) || watcher.next >= compact {
            return Err(broken!(
                "canceled-only-if-compacted",
                "{response:?}: compacted at {}, the watch is at {}",
                context.view.compact_revision(),
                watcher.next
            ));
        }
        if response.revision != 0 || !response.cancel_reason.is_empty() {
            return Err(broken!("form-of-compaction", "{response:?} has a revision or a reason"));
        }
        watcher.is_compacted = true;
        Ok(())
    }

    /// A watch with `progress_notify` that has received everything is notified at every interval. Only the silence
    /// before the end of the stream needs checking: a lost timer never fires again.
    fn check_progress(&mut self, period: &UndisturbedPeriod) -> Result<(), Broken> {
        let reached = self.applied_log.model.at(period.committed).revision();
        let end = self.applied_log.model.at(self.applied_log.model.position()).revision();
        for (id, watcher) in &self.watchers {
            let is_notified = watcher.create.progress_notify && !watcher.is_compacted;
            let must_be_notified = is_notified && watcher.create.start_revision <= reached + 1;
            if !must_be_notified || period.until_ns < period.from_ns + period.silence_ns {
                continue;
            }
            self.checked.silences += 1;
            let silent_ns = period.until_ns - watcher.received_ns.max(period.from_ns).min(period.until_ns);
            let has_all = || watcher.expected(&self.applied_log.model.store, end).next().is_none();
            if silent_ns > period.silence_ns && has_all() {
                let seconds = silent_ns as f64 / 1e9;
                return Err(broken!(
                    "progress-at-interval",
                    "watch {id} with progress_notify received nothing for {seconds:.1} s; its interval allows {:.1} s",
                    period.silence_ns as f64 / 1e9
                ));
            }
        }
        Ok(())
    }

    fn on_progress(&mut self, response: &WatchResponse, context: &DeliveryContext<'_>) -> Result<(), Broken> {
        self.checked.progress += 1;
        if response.watch_id == WatchId(-1) {
            if self.progress_requested == 0 || self.watchers.is_empty() {
                return Err(broken!("progress-on-request", "{response:?} was not requested"));
            }
            self.progress_requested -= 1;
            let store = &self.applied_log.model.store;
            return self.watchers.values_mut().try_for_each(|w| w.on_progress(store, response, context));
        }
        match self.watchers.get_mut(&response.watch_id.0) {
            Some(watcher) if watcher.create.progress_notify && !watcher.is_compacted => {
                watcher.received_ns = context.at.at_ns;
                watcher.on_progress(&self.applied_log.model.store, response, context)
            }
            _ => Err(broken!(
                "progress-only-if-notified",
                "{response:?} is for a watch without progress_notify"
            )),
        }
    }

    fn on_events(&mut self, response: &WatchResponse, context: &DeliveryContext<'_>) -> Result<(), Broken> {
        let watcher = self.watchers.get_mut(&response.watch_id.0).filter(|watcher| !watcher.is_compacted);
        let Some(watcher) = watcher else {
            return Err(broken!("events-for-known-watch", "{response:?} is for an unknown watch"));
        };
        let last = response.events.iter().map(|event| event.kv.mod_revision).max().unwrap_or(0);
        if last > response.revision || response.fragment != watcher.create.fragment {
            return Err(broken!("header-of-events", "{response:?} has a wrong revision or fragment flag"));
        }
        let start = watcher.create.start_revision;
        if start >= context.view.compact_revision() && context.view.end_of_skip(start).is_some() {
            return Err(broken!(
                "watch-from-lost-time",
                "{response:?} continues a watch from revision {start}"
            ));
        }
        let store = &self.applied_log.model.store;
        watcher.received_ns = context.at.at_ns;
        watcher.take(store, &response.events, last, context)?;
        self.checked.events += response.events.len() as u64;
        Ok(())
    }

    /// If the run ended without faults for long enough, everything due on the stream must have arrived.
    fn finish(mut self, stream: &Stream) -> Result<(), Broken> {
        if !stream.stays_open {
            return Ok(());
        }
        self.skip_unanswered_cancels()?;
        if !self.controls.is_empty() {
            return Err(broken!(
                "requests-are-answered",
                "{} requests on the stream got no response",
                self.controls.len()
            ));
        }
        let end = self.applied_log.model.at(self.applied_log.model.position());
        for (id, watcher) in &self.watchers {
            let missing = watcher.expected(&self.applied_log.model.store, end.revision()).next();
            if let Some(change) = missing.filter(|_| !watcher.is_compacted) {
                return Err(broken!(
                    "events-after-faults",
                    "watch {id} never received {change:?}, it is at {}",
                    watcher.next
                ));
            }
        }
        Ok(())
    }
}

/// The range of a new watch. An empty key means the key that is one zero byte.
fn range_of(create: &WatchCreate) -> KeyRange {
    let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key.clone() };
    KeyRange::new(key, create.range_end.clone())
}
