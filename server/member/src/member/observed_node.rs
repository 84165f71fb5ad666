//! The node, with everything that records its turns.

use std::net::IpAddr;
use std::ops::Deref;

use holdfast_core::base::{Instant, WaiterId};
use holdfast_core::{Effects, Input, Node};
use holdfast_net::peer::Shared;

use super::recording::RecordingWriter;
use super::timeline::TimelineWriter;

/// A node that can be changed only through `step`, so that a recording misses nothing.
pub struct ObservedNode {
    node: Node,
    pub timeline: Option<TimelineWriter>,
    recording: Option<RecordingWriter>,
}

impl ObservedNode {
    /// `node` must not have taken a turn.
    pub fn new(
        node: Node,
        timeline: Option<TimelineWriter>,
        recording: Option<RecordingWriter>,
    ) -> ObservedNode {
        ObservedNode { node, timeline, recording }
    }

    /// Lets the timeline record when these connections to other members are slow.
    pub fn watch_links(&mut self, connections: &Shared) {
        if let Some(timeline) = &mut self.timeline {
            timeline.watch_links(connections.round_trips.clone());
        }
    }

    /// `address_of` returns the address of a client that waits.
    pub fn step(
        &mut self,
        now: Instant,
        inputs: &mut Vec<Input>,
        effects: &mut Effects,
        address_of: impl Fn(WaiterId) -> Option<IpAddr>,
    ) {
        if let Some(timeline) = &mut self.timeline {
            timeline.before_turn(&self.node, now, inputs, &address_of);
        }
        if let Some(recording) = &mut self.recording {
            recording.before_turn(now, inputs);
        }
        self.node.step(now, inputs, effects);
        if cfg!(madsim) {
            self.node.assert_invariants();
        }
        if let Some(recording) = &mut self.recording {
            recording.after_turn(&effects.list);
        }
        if let Some(timeline) = &mut self.timeline {
            timeline.after_turn(&self.node, &effects.list, &address_of);
        }
    }

    /// Records that the run ends without a failure.
    pub fn on_shutdown(&self) {
        self.recording.iter().for_each(RecordingWriter::on_shutdown);
    }
}

impl Deref for ObservedNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}
