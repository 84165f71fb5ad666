//! Connections that other members open: this member checks their hello and passes their messages to the core.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use holdfast_api::proto::holdfast::peer_server;
use holdfast_api::proto::holdfast::{MembersRequest, MembersResponse, PeerFrame, Unreachable};
use holdfast_core::base::MemberId;
use holdfast_core::introduction::Introduction;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status, Streaming};

use super::dial::Frames;
use super::hello::{Hello, HelloError, introduction_in};
use super::receive::{LastReceived, MessageReceiver};
use super::sending_half::SendingHalf;
use super::{PeerEvent, PeerNote, Shared, members};

/// The error that a removed member receives, and with which its process then ends. The text is etcd's.
/// Source: etcd 3.7.4 server/etcdserver/api/rafthttp/util.go (errMemberRemoved).
pub const REMOVED: &str = "the member has been permanently removed from the cluster";

/// The reason in `PeerNote::Refused` for the connection of a removed member.
pub const SENDER_REMOVED: &str = "it was removed from the cluster";

/// Time limit for the hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// The service `holdfast.Peer` of `peer.proto`.
#[derive(Clone, Debug)]
pub struct PeerService {
    shared: Shared,
}

/// The frames that this member sends on a connection that another member opened.
pub type ResponseFrames = Pin<Box<dyn Stream<Item = Result<PeerFrame, Status>> + Send>>;

impl PeerService {
    pub fn new(shared: Shared) -> PeerService {
        PeerService { shared }
    }

    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Checks the first frame. Errors: the status that the other member receives.
    async fn check_hello(&self, first: PeerFrame) -> Result<(Hello, Introduction), Status> {
        let identity = &self.shared.identity;
        let refuse = |from: MemberId, error: HelloError| {
            let why = error.to_string();
            self.shared.report(PeerEvent::Note(PeerNote::Refused { from, why: why.clone() }));
            Status::failed_precondition(why)
        };
        let hello = Hello::decode(first.hello).map_err(|error| refuse(MemberId(0), error))?;
        let checked = hello.check(identity.cluster_id, identity.member_id, None);
        let introduction = introduction_in(&first.messages);
        let is_misdirected = |introduction: &&Introduction| match checked {
            Err(HelloError::Member { .. }) => true,
            Err(HelloError::Cluster { remote, .. }) => introduction.names_cluster(remote),
            _ => false,
        };
        if let Some(introduction) = introduction.as_ref().ok().filter(is_misdirected) {
            self.shared.introductions.report_misdirected(introduction.clone()).await;
        }

        let introduction = checked.and(introduction).map_err(|error| refuse(hello.from, error))?;
        Ok((hello, introduction))
    }

    /// Returns the first frame of this member. If it has `unreachable`, it is also the last one: the other member needs
    /// the introduction to find out which of the two is wrong.
    async fn greet(&self, hello: &Hello, introduction: Introduction) -> Result<PeerFrame, Status> {
        let from = hello.from;
        let report =
            |why: &str| self.shared.report(PeerEvent::Note(PeerNote::Refused { from, why: why.to_owned() }));
        let greeting = self.shared.introductions.meet(from, Some(introduction)).await?;

        if greeting.is_removed {
            report(SENDER_REMOVED);
            return Err(Status::failed_precondition(REMOVED));
        }

        let why = greeting.objection.map(|objection| objection.to_string()).inspect(|why| report(why));
        let unreachable = why.map(|why| Unreachable { url: String::new(), why });
        Ok(PeerFrame { unreachable, ..self.shared.hello(from, hello.kind, greeting.introduction) })
    }
}

#[tonic::async_trait]
impl peer_server::Peer for PeerService {
    type CarryStream = ResponseFrames;

    async fn carry(
        &self,
        request: Request<Streaming<PeerFrame>>,
    ) -> Result<Response<ResponseFrames>, Status> {
        let mut frames = request.into_inner();
        let first = timeout(HELLO_TIMEOUT, frames.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello"))??;
        let first = first.ok_or_else(|| Status::invalid_argument("no hello"))?;
        let (hello, introduction) = self.check_hello(first).await?;
        let greeting = self.greet(&hello, introduction).await?;
        let is_refused = greeting.unreachable.is_some();
        let Hello { from, kind, peer_urls, .. } = hello;

        let (responses, response_frames) = mpsc::channel(1);
        responses.try_send(Ok(greeting)).expect("the channel is new and has capacity for one frame");
        if is_refused {
            return Ok(Response::new(Box::pin(Frames(response_frames))));
        }

        let (outboxes_sender, outboxes) = oneshot::channel();
        self.shared.report(PeerEvent::Hello { from, peer_urls, outboxes: outboxes_sender });
        let (last_received, last_received_watch) = LastReceived::channel();
        let receiver = MessageReceiver::new(self.shared.clone(), from);
        let receiving = ReceivingHalf { shared: self.shared.clone(), from, frames, receiver, last_received };
        let sending = SendingHalf {
            shared: self.shared.clone(),
            to: from,
            kind,
            frames: responses.clone(),
            last_received: last_received_watch,
            sent_at: Instant::now(),
            outboxes,
        };
        let events = self.shared.events.clone();
        // Neither half waits for the other: a member that reads slowly can still send.
        tokio::spawn(async move {
            let ended = tokio::select! {
                biased;
                () = responses.closed() => Ok(()),
                received = receiving.receive() => received,
                sent = sending.send() => sent,
                () = events.closed() => Ok(()),
            };
            if let Err(status) = ended {
                // The other side may have closed the connection already.
                responses.send(Err(status)).await.ok();
            }
        });
        Ok(Response::new(Box::pin(Frames(response_frames))))
    }

    async fn members(&self, request: Request<MembersRequest>) -> Result<Response<MembersResponse>, Status> {
        let mut introduction = Bytes::new();
        if let Some(asker) = members::asker_of(&request) {
            let greeting = self.shared.introductions.meet(asker, None).await;
            introduction = greeting?.introduction;
        }

        let roster = self.shared.roster.borrow();
        let members = [members::encode(&roster.members), introduction].concat().into();
        let removed = roster.removed.iter().map(|id| id.0).collect();
        let cluster_id = self.shared.identity.cluster_id.0;
        Ok(Response::new(MembersResponse { cluster_id, members, removed }))
    }
}

/// The receiving half of a connection that another member opened.
struct ReceivingHalf {
    shared: Shared,
    from: MemberId,
    frames: Streaming<PeerFrame>,
    receiver: MessageReceiver,
    last_received: watch::Sender<LastReceived>,
}

impl ReceivingHalf {
    /// Receives until the other side ends the connection. Errors: why this member ends it.
    async fn receive(mut self) -> Result<(), Status> {
        while let Some(frame) = self.frames.message().await? {
            if self.shared.is_removed(self.from) {
                return Err(Status::failed_precondition(REMOVED));
            }
            self.receiver.check_introduction(frame.hello)?;
            self.receiver.receive(frame.messages).await?;
            LastReceived::update(&self.last_received, frame.probe);
        }
        Ok(())
    }
}
