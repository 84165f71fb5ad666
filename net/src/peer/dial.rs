//! The connections that this member opens to another one. After a failure, a connection is opened again, until the
//! other member is removed.

use std::collections::VecDeque;
use std::error::Error;
use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::{BoxFuture, join};
use holdfast_api::proto::holdfast::peer_client::PeerClient;
use holdfast_api::proto::holdfast::{PeerFrame, Unreachable};
use holdfast_core::base::MemberId;
use holdfast_core::peer::PeerMessage;
use prometheus::IntCounter;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Code, Status, Streaming};

use super::accept::REMOVED;
use super::error::ReceiveError;
use super::hello::{Hello, introduction_in};
use super::outbox::Outbox;
use super::receive::{LastReceived, MessageReceiver};
use super::transport::{ConnectError, Target};
use super::{
    ConnectionKind, DialFailure, FRAME_BYTES_MAX, PeerEvent, PeerNote, RECEIVE_BYTES_MAX, REPORT_AFTER,
    REPORT_EVERY, Shared,
};
#[cfg(not(madsim))]
use crate::from_etcd::{EtcdPeers, RequestError, is_etcd};

/// Time limit for opening a connection and exchanging hellos. Begins when the member's addresses are known.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause after a failed attempt, doubled up to a limit. A member that starts with wrong data must be reached while it
/// still waits for objections.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const PAUSE_CLOSED_MAX: Duration = Duration::from_millis(100);
/// Pause after the other member refused the hello, which only an operator can correct. It ends with that process.
const PAUSE_REFUSED: Duration = Duration::from_secs(5);

/// Interval between two probes.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// How long the other member may take to read the last messages before this one closes the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection for snapshots is closed after this time without one.
const SNAPSHOT_IDLE_MAX: Duration = Duration::from_secs(30);

/// A member to connect to.
pub struct Dial {
    pub shared: Shared,
    pub member: MemberId,
    /// The member's peer URLs. They may change at any time.
    pub urls: watch::Receiver<Vec<String>>,
    pub outbox: Arc<Outbox>,
    pub kind: ConnectionKind,
}

/// Why a connection ended.
enum Ended {
    /// The outbox was closed.
    Closed,
    /// The connection for snapshots was not used for `SNAPSHOT_IDLE_MAX`.
    Idle,
    /// One side refused the hello of the other.
    Refused(String),
    /// The connection could not be opened, or failed later.
    Broken(String),
    /// A host has answered that no process listens.
    PortClosed(String),
}

impl From<ConnectError> for Ended {
    fn from(error: ConnectError) -> Ended {
        if error.is_port_closed { Ended::PortClosed(error.why) } else { Ended::Broken(error.why) }
    }
}

/// Keeps one connection to a member open until its outbox is closed. The host name is looked up for every attempt.
/// Without the box, the future would be compiled in the server's crate, which is compiled last and takes longest.
pub fn dial(dial: Dial) -> BoxFuture<'static, ()> {
    if dial.kind == ConnectionKind::Snapshots {
        return Box::pin(keep_connected(dial));
    }

    let reports = report_silences(dial.shared.clone(), dial.member, Arc::clone(&dial.outbox));
    Box::pin(async {
        tokio::select! {
            biased;
            () = keep_connected(dial) => {}
            () = reports => {}
        }
    })
}

/// Runs beside the attempts to connect, since one of these can hang for seconds.
async fn report_silences(shared: Shared, member: MemberId, outbox: Arc<Outbox>) {
    loop {
        outbox.silence().await;
        shared.report(PeerEvent::Unreachable { member });
    }
}

async fn keep_connected(mut dial: Dial) {
    let mut failures: u32 = 0;
    let mut url_number = 0;
    let mut report_at = Instant::now();
    let mut next_pause = PAUSE_MIN;
    loop {
        if dial.kind == ConnectionKind::Snapshots {
            dial.outbox.needs_connection().await;
            dial.outbox.take_request();
        }
        if dial.outbox.is_closed() {
            return;
        }
        let url = dial.url(url_number);
        let mut is_connected = false;
        let began_at = Instant::now();
        let ended = match &url {
            Some(url) => dial.run_connection(url, &mut is_connected).await,
            None => Ended::Broken("it has no URL".to_owned()),
        };
        failures = if is_connected { 1 } else { failures + 1 };
        url_number += usize::from(!is_connected);
        let url = url.unwrap_or_default();
        if is_connected {
            // The next attempt shows whether the process has ended. It may close its port a moment later.
            next_pause = if began_at.elapsed() < PAUSE_MIN { PAUSE_MIN } else { Duration::ZERO };
        }
        let refused_at = matches!(ended, Ended::Refused(_)).then(|| url.clone());
        let is_port_closed = matches!(ended, Ended::PortClosed(_));
        dial.outbox.set_port_closed(is_port_closed);
        let (pause, why) = match ended {
            Ended::Closed => return,
            Ended::Idle => {
                failures = 0;
                continue;
            }
            Ended::Refused(why) => {
                dial.on_refused(url.clone(), why.clone());
                (PAUSE_REFUSED, why)
            }
            Ended::Broken(why) | Ended::PortClosed(why) => {
                // Not every failure is logged: the intervals grow.
                if failures.is_power_of_two() {
                    dial.on_lost(url.clone(), why.clone(), failures == 1, next_pause >= PAUSE_MIN).await;
                }
                (take_pause(&mut next_pause, is_port_closed), why)
            }
        };
        let failure = DialFailure { url, why };
        if failures == 1 {
            report_at = Instant::now() + REPORT_AFTER;
        } else if Instant::now() >= report_at {
            report_at = Instant::now() + REPORT_EVERY;
            dial.report_unreachable(&failure);
        }
        dial.fail(failure, is_connected);
        dial.pause(pause, refused_at).await;
        dial.outbox.begin_attempt();
    }
}

/// Returns the pause after a failed attempt, and doubles the next one. A closed port keeps the next one short too,
/// since the next failure may be a process that has started and ended again, and another may follow it at once.
fn take_pause(next_pause: &mut Duration, is_port_closed: bool) -> Duration {
    let pause_max = if is_port_closed { PAUSE_CLOSED_MAX } else { PAUSE_MAX };
    let pause = pause_max.min(*next_pause);
    *next_pause = (pause * 2).clamp(Duration::from_millis(1), pause_max);
    pause
}

impl Dial {
    /// Waits for this time, or for a reason to try earlier. `refused_at`: the URL at which the hello was refused.
    async fn pause(&mut self, pause: Duration, refused_at: Option<String>) {
        let process_ends = async {
            let Some(url) = refused_at else { return pending().await };
            join(self.shared.transport.hold_connection(&url), sleep(PAUSE_CLOSED_MAX)).await
        };
        tokio::select! {
            biased;
            () = self.outbox.woken() => {}
            // If the sender of the URLs is gone, the outbox is closed too.
            _ = self.urls.changed() => {}
            () = sleep(pause) => {}
            _ = process_ends => {}
        }
    }

    /// The URL for the next attempt. Failed attempts use the URLs in turn, and the one that worked last comes first.
    fn url(&mut self, number: usize) -> Option<String> {
        let urls = self.urls.borrow_and_update();
        urls.get(number % urls.len().max(1)).cloned()
    }

    /// Reports that the member has been unreachable for some time. Connections for snapshots are not reported: they are
    /// opened only when there is a snapshot to send, so failed attempts do not show how long the member is unreachable.
    fn report_unreachable(&self, failure: &DialFailure) {
        if self.kind == ConnectionKind::Messages {
            let note = PeerNote::Unreachable { member: self.member, failure: failure.clone() };
            self.shared.report(PeerEvent::Note(note));
        }
    }

    /// Records a failure. `is_lost`: messages in flight were lost with a connection.
    fn fail(&self, failure: DialFailure, is_lost: bool) {
        let is_cut_off = self.outbox.on_connect_failed(failure);
        if self.kind == ConnectionKind::Messages && (is_cut_off || is_lost) {
            self.shared.metrics.sent_failures.with_label_values(&[&hex(self.member)]).inc();
            self.shared.report(PeerEvent::Unreachable { member: self.member });
        }
    }

    fn on_refused(&self, url: String, why: String) {
        if why == REMOVED {
            return self.shared.report(PeerEvent::Removed);
        }
        let note = PeerNote::RefusedBy { member: self.member, url, why };
        self.shared.report(PeerEvent::Note(note));
    }

    /// Reports a lost connection or a failed attempt. `is_first`: the previous attempt did not fail.
    /// `may_probe`: there is time to find out whether an etcd listens there.
    #[cfg_attr(madsim, expect(unused_variables, reason = "the simulated network has no etcd"))]
    async fn on_lost(&self, url: String, why: String, is_first: bool, may_probe: bool) {
        let member = self.member;
        #[cfg(not(madsim))]
        if may_probe && self.shared.etcd.is_none() && is_etcd(&self.shared.transport, &url).await {
            return self.shared.report(PeerEvent::Note(PeerNote::RealEtcd { member, url }));
        }
        if is_first {
            let note = PeerNote::Lost { member, url, kind: self.kind, why };
            self.shared.report(PeerEvent::Note(note));
        }
    }

    /// Opens a connection to `url` and uses it until it ends. Sets `is_connected` when it is open.
    async fn run_connection(&self, url: &str, is_connected: &mut bool) -> Ended {
        #[cfg(not(madsim))]
        if let Some(ended) = self.receive_from_etcd(url, is_connected).await {
            return ended;
        }
        // The lookup is not part of the timeout: if the first name server is down, each lookup takes longer than that.
        let target = match self.shared.transport.look_up(url).await {
            Ok(target) => target,
            Err(why) => return Ended::Broken(why.to_string()),
        };
        // One frame can wait while another is sent. Later messages wait in the outbox.
        let (frames, outgoing) = mpsc::channel(1);
        let responses = match timeout(CONNECT_TIMEOUT, self.connect(&target, &frames, Frames(outgoing))).await
        {
            Ok(Ok(responses)) => responses,
            Ok(Err(ended)) => return ended,
            Err(_) => return Ended::Broken("no response in time".to_owned()),
        };
        *is_connected = true;
        let note = PeerNote::Connected { member: self.member, url: url.to_owned(), kind: self.kind };
        self.shared.report(PeerEvent::Note(note));
        if self.kind == ConnectionKind::Messages {
            self.shared.count_active(self.member, true);
        }
        self.outbox.on_connected();
        let ended = self.exchange_frames(frames, responses).await;
        self.outbox.on_disconnected();
        if self.kind == ConnectionKind::Messages {
            self.shared.count_active(self.member, false);
            self.shared.count_disconnected(self.member);
        }
        ended
    }

    /// Opens a connection, and returns when both sides have sent their hello.
    async fn connect(
        &self,
        target: &Target,
        frames: &mpsc::Sender<PeerFrame>,
        outgoing: Frames<PeerFrame>,
    ) -> Result<Streaming<PeerFrame>, Ended> {
        let channel = self.shared.transport.open(target).await?;
        let identity = &self.shared.identity;
        let introductions = &self.shared.introductions;
        let greeting = introductions.meet(self.member, None).await.map_err(broken_by)?;
        let hello = self.shared.hello(self.member, self.kind, greeting.introduction);
        frames.try_send(hello).expect("the channel is new and has capacity for one frame");
        let mut client = PeerClient::new(channel).max_decoding_message_size(RECEIVE_BYTES_MAX);
        let mut responses = client.carry(outgoing).await.map_err(ended_by)?.into_inner();
        let first = responses.message().await.map_err(ended_by)?;
        let first = first.ok_or_else(|| Ended::Broken("the connection ended".to_owned()))?;
        let checked = Hello::decode(first.hello)
            .and_then(|hello| hello.check(identity.cluster_id, identity.member_id, Some(self.member)));
        let introduction = checked
            .and(introduction_in(&first.messages))
            .map_err(|error| Ended::Refused(error.to_string()))?;

        let greeting = introductions.meet(self.member, Some(introduction)).await.map_err(broken_by)?;
        let objection = greeting.objection.map(|objection| objection.to_string());
        match objection.or(first.unreachable.map(|refusal| refusal.why)) {
            Some(why) => Err(Ended::Refused(why)),
            None => Ok(responses),
        }
    }

    /// Sends the messages of the outbox and receives those of the other member, until the connection ends.
    async fn exchange_frames(
        &self,
        frames: mpsc::Sender<PeerFrame>,
        responses: Streaming<PeerFrame>,
    ) -> Ended {
        let sent_bytes = self.shared.metrics.sent_bytes.with_label_values(&[&hex(self.member)]);
        let (last_received, last_received_watch) = LastReceived::channel();
        let mut receiving = pin!(self.receive(responses, last_received));
        let ended = tokio::select! {
            biased;
            ended = &mut receiving => return ended,
            ended = self.send(frames, last_received_watch, &sent_bytes) => ended,
        };
        if matches!(ended, Ended::Closed) {
            // The other member ends its half when it has received everything. If this one dropped the connection first,
            // a removed member could miss the commit of its removal.
            timeout(CLOSE_TIMEOUT, receiving).await.ok();
        }
        ended
    }

    async fn receive(
        &self,
        mut responses: Streaming<PeerFrame>,
        last_received: watch::Sender<LastReceived>,
    ) -> Ended {
        let mut receiver = MessageReceiver::new(self.shared.clone(), self.member);
        loop {
            let frame = match responses.message().await {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ended::Broken("the connection ended".to_owned()),
                Err(status) => return ended_by(status),
            };
            LastReceived::update(&last_received, frame.probe);
            if let Some(Unreachable { url, why }) = frame.unreachable {
                let failure = DialFailure { url, why };
                self.shared.report(PeerEvent::UnreachableFrom { from: self.member, failure });
            }
            if let Err(why) = receiver.check_introduction(frame.hello) {
                return broken_by(why);
            }
            if let Err(why) = receiver.receive(frame.messages).await {
                return broken_by(why);
            }
        }
    }

    async fn send(
        &self,
        frames: mpsc::Sender<PeerFrame>,
        mut last_received: watch::Receiver<LastReceived>,
        sent_bytes: &IntCounter,
    ) -> Ended {
        let mut probes = Probes::new();
        // When the connection was last used or requested.
        let mut used_at = Instant::now();
        // When the transport last accepted a frame.
        let mut accepted_at = used_at;
        loop {
            let ready = async {
                self.outbox.filled().await;
                frames.reserve().await
            };
            tokio::select! {
                biased;
                changed = last_received.changed() => match changed {
                    Ok(()) => self.on_probe_response(&mut probes, *last_received.borrow_and_update()),
                    // The receiving half has ended, and returns the reason.
                    Err(_) => return pending().await,
                },
                () = sleep_until(probes.next_at) => {
                    let now = Instant::now();
                    let received_at = last_received.borrow().at;
                    if now - received_at > self.shared.timeouts.read {
                        return Ended::Broken("the member has stopped sending".to_owned());
                    }
                    if self.outbox.take_request() {
                        used_at = now;
                    }
                    if self.kind == ConnectionKind::Snapshots && now - used_at > SNAPSHOT_IDLE_MAX {
                        return Ended::Idle;
                    }
                    let probe = probes.next(now);
                    let hello = self.shared.introductions.recent(self.member);
                    match frames.try_send(PeerFrame { probe, hello, ..PeerFrame::default() }) {
                        Ok(()) => accepted_at = now,
                        Err(_) if now - accepted_at > self.shared.timeouts.write => {
                            return Ended::Broken("the member has stopped receiving".to_owned());
                        }
                        // Another frame is still being sent. The write timeout ends the connection if that takes too
                        // long.
                        Err(_) => {}
                    }
                },
                permit = ready => {
                    let Ok(permit) = permit else {
                        // The other side has closed the connection. The receiving half waits for the status that
                        // contains the reason, and returns it.
                        sleep(PROBE_EVERY).await;
                        return Ended::Broken("the connection broke".to_owned());
                    };
                    let messages = self.outbox.take(FRAME_BYTES_MAX);
                    if messages.is_empty() && self.outbox.is_closed() {
                        return Ended::Closed;
                    }
                    used_at = Instant::now();
                    accepted_at = used_at;
                    let messages: Vec<Bytes> = messages.iter().map(PeerMessage::encode).collect();
                    sent_bytes.inc_by(messages.iter().map(|bytes| bytes.len() as u64).sum());
                    permit.send(PeerFrame { messages, ..PeerFrame::default() });
                }
            }
        }
    }

    /// Records the round-trip time of a probe.
    fn on_probe_response(&self, probes: &mut Probes, received: LastReceived) {
        if let Some(took) = probes.take(received.probe, received.at) {
            let round_trip = &self.shared.metrics.round_trip;
            round_trip.with_label_values(&[&hex(self.member)]).observe(took.as_secs_f64());
            if self.kind == ConnectionKind::Messages {
                self.shared.round_trips.record(self.member, took);
                self.outbox.set_round_trip(took);
            }
        }
    }
}

#[cfg(not(madsim))]
impl Dial {
    /// `None`: this connection cannot be one to etcd.
    fn etcd(&self) -> Option<&EtcdPeers> {
        self.shared
            .etcd
            .as_deref()
            .filter(|etcd| self.kind == ConnectionKind::Messages && !etcd.is_taken_over())
    }

    /// Like `run_connection`. `None`: the member does not run etcd.
    async fn receive_from_etcd(&self, url: &str, is_connected: &mut bool) -> Option<Ended> {
        let streams = match self.etcd()?.dial(self.member, url).await {
            Ok(streams) => streams,
            Err(RequestError::Holdfast) => return None,
            Err(RequestError::Refused { status: http::StatusCode::GONE, .. }) => {
                return Some(Ended::Refused(REMOVED.to_owned()));
            }
            Err(error @ RequestError::Version(_)) => return Some(Ended::Refused(error.to_string())),
            Err(RequestError::Io(error)) => return Some(ConnectError::of(&error).into()),
            Err(error) => return Some(Ended::Broken(reason(&error))),
        };
        *is_connected = true;
        self.outbox.rely_on_accepted();
        let note = PeerNote::Connected { member: self.member, url: url.to_owned(), kind: self.kind };
        self.shared.report(PeerEvent::Note(note));
        let Err(error) = streams.receive().await;
        Some(Ended::Broken(reason(&error)))
    }
}

/// Probes in flight.
struct Probes {
    /// The number of the last probe.
    number: u64,
    /// Number and time of each probe without a response, oldest first.
    sent: VecDeque<(u64, Instant)>,
    /// When to send the next probe.
    next_at: Instant,
}

impl Probes {
    fn new() -> Probes {
        let now = Instant::now();
        // The first probe is sent at once, so that the round-trip time is known early.
        Probes { number: 0, sent: VecDeque::new(), next_at: now }
    }

    fn next(&mut self, now: Instant) -> u64 {
        self.number += 1;
        self.next_at = now + PROBE_EVERY;
        self.sent.push_back((self.number, now));
        self.number
    }

    /// The round-trip time of a probe whose response has arrived. Earlier probes are treated as lost.
    fn take(&mut self, probe: u64, now: Instant) -> Option<Duration> {
        while let Some((number, sent)) = self.sent.pop_front_if(|(number, _)| *number <= probe) {
            if number == probe {
                return Some(now - sent);
            }
        }
        None
    }
}

/// The frames of a channel as a stream, from which the transport sends them.
pub(super) struct Frames<T>(pub mpsc::Receiver<T>);

impl<T> Stream for Frames<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(cx)
    }
}

/// The peer service refuses a connection with `FailedPrecondition`; every other status means that the connection is
/// broken.
fn ended_by(status: Status) -> Ended {
    match status.code() {
        Code::FailedPrecondition => Ended::Refused(status.message().to_owned()),
        _ => Ended::Broken(reason(&status)),
    }
}

fn broken_by(error: ReceiveError) -> Ended {
    Ended::Broken(error.to_string())
}

/// The text of the innermost cause, which is the most specific one.
pub fn reason(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

fn hex(member: MemberId) -> String {
    format!("{member:x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_stays_short_when_a_port_that_was_closed_breaks_a_connection() {
        let mut next_pause = PAUSE_MIN;
        let are_ports_closed = [true, true, true, true, true, false, false, false, false, true, false];
        let pauses_ms = are_ports_closed.map(|is_closed| take_pause(&mut next_pause, is_closed).as_millis());
        assert_eq!(pauses_ms, [50, 100, 100, 100, 100, 100, 200, 400, 500, 100, 100]);
    }
}
