//! Adds events to the record of a run. Without a record these functions do nothing.

use holdfast_core::boundary;
use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::MemberNames;

use super::Environment;
use crate::describe;
use crate::history::Moment;
use crate::record;
use crate::record::{Class, DeliveryResult, MessageKind, MessageRecord, Span, SpanKind, What};
use crate::world::machines::Machines;

impl Environment {
    /// The current moment, without a sequence number of its own. So a record does not change the run.
    pub fn current_moment(&self) -> Moment {
        Moment { seq: self.clock.seq, at_ns: self.clock.now_ns, turn: self.counts.turns }
    }

    pub fn record(&mut self, what: impl FnOnce() -> What) {
        let at = self.current_moment();
        if let Some(record) = &mut self.record {
            record.push(at, what());
        }
    }

    /// Adds a line to the trace, and to the record if there is one.
    pub fn log(&mut self, member: Option<usize>, class: Class, text: impl FnOnce(&MemberNames) -> String) {
        let at = self.current_moment();
        match &mut self.record {
            None => self.trace.line(self.clock.now_ns, || text(&self.plan.names)),
            Some(record) => {
                let text = text(&self.plan.names);
                record.push(at, What::Note(record::Note { member, class, text: text.clone() }));
                self.trace.line(self.clock.now_ns, || text);
            }
        }
    }

    /// Records that a copy of a message is sent. Returns its number in the record.
    pub fn record_sent(
        &mut self,
        (from, to): (usize, usize),
        message: &PeerMessage,
        is_late: bool,
    ) -> Option<usize> {
        self.record_packet((from, to), is_late, || {
            (MessageKind::of(message), describe::peer_message(message))
        })
    }

    /// Like `record_sent`, for all that a connection carries.
    pub fn record_packet(
        &mut self,
        (from, to): (usize, usize),
        is_late: bool,
        describe: impl FnOnce() -> (MessageKind, String),
    ) -> Option<usize> {
        let at = self.current_moment();
        let record = self.record.as_mut()?;
        let (kind, text) = describe();
        Some(record.send(
            at,
            MessageRecord {
                from,
                to,
                kind,
                text,
                sent_ns: at.at_ns,
                ended_ns: None,
                result: DeliveryResult::InFlight,
                is_copy: is_late,
                is_late,
            },
        ))
    }

    /// Records a message that is not delivered and ends when it is sent.
    pub fn record_unsent(&mut self, link: (usize, usize), message: &PeerMessage, result: DeliveryResult) {
        let number = self.record_sent(link, message, false);
        if let (Some(record), Some(number)) = (&mut self.record, number) {
            // It gets only one frame, since it ends when it is sent.
            record.sent_messages[number].ended_ns = Some(self.clock.now_ns);
            record.sent_messages[number].result = result;
        }
    }

    /// Marks the last sent message as a copy.
    pub fn record_copy(&mut self) {
        if let Some(message) = self.record.as_mut().and_then(|record| record.sent_messages.last_mut()) {
            message.is_copy = true;
        }
    }

    pub fn record_end(&mut self, message: Option<usize>, result: DeliveryResult) {
        let at = self.current_moment();
        if let (Some(record), Some(message)) = (&mut self.record, message) {
            record.end_message(at, message, result);
        }
    }

    /// Records that a partition is switched on or off.
    pub fn record_cut(
        &mut self,
        size: usize,
        number: u32,
        on: bool,
        (links, clients): (&[(usize, usize)], &[usize]),
    ) {
        let at = self.current_moment();
        let Some(record) = &mut self.record else { return };
        let text = format!("cut {number}: {}", describe::cut(&self.plan.names, size, links, clients));
        if !on {
            return record.end_span(at, SpanKind::Cut, &text);
        }
        let members = clients.to_vec();
        let links = links.to_vec();
        let span = Span { kind: SpanKind::Cut, members, links, text, from_ns: at.at_ns, until_ns: None };
        record.begin(at, span);
    }

    /// Records that a member is paused, or a link clogged, until `until_ns`.
    pub fn record_stop(&mut self, kind: SpanKind, m: usize, to: Option<usize>, until_ns: u64) {
        let at = self.current_moment();
        let Some(record) = &mut self.record else { return };
        let seconds = (until_ns - at.at_ns) as f64 / 1e9;
        let (text, members, links) = match to {
            Some(to) => (
                format!(
                    "{m} => {to} clogs for {seconds:.3} s",
                    m = self.plan.names.of(m),
                    to = self.plan.names.of(to)
                ),
                Vec::new(),
                vec![(m, to)],
            ),
            None => {
                (format!("{m} pauses for {seconds:.3} s", m = self.plan.names.of(m)), vec![m], Vec::new())
            }
        };
        record.begin(at, Span { kind, members, links, text, from_ns: at.at_ns, until_ns: Some(until_ns) });
    }

    /// Records an event that a node reports, unless the recorded state of the member shows it.
    pub fn record_note(&mut self, machines: &Machines, m: usize, note: &boundary::Note) {
        if self.record.is_none() {
            return;
        }
        let name = |id| machines.number_of(id).map_or(format!("{id:x}"), |m| self.plan.names.of(m));
        let own_name = self.plan.names.of(m);
        let is_told = self.is_attended() && is_subject_of_small_world(note);

        let text = match note {
            boundary::Note::Doubting(why) if is_told => Some(format!("{own_name} is in doubt: {why}")),
            boundary::Note::DoubtEnded { .. } if is_told => Some(format!("{own_name} is no longer in doubt")),
            boundary::Note::LogRepaired if is_told => Some(format!("{own_name} has repaired its log")),
            _ => describe::note(&own_name, note, name),
        };
        if let Some(text) = text {
            let class = if is_told { Class::Script } else { Class::Node };
            self.record(|| What::Note(record::Note { member: Some(m), class, text }));
        }
    }
}

fn is_subject_of_small_world(note: &boundary::Note) -> bool {
    use boundary::Note::{Alarm, AutoCompaction, DataDiffers, DoubtEnded, Doubting, LogRepaired, Removed};
    matches!(
        note,
        Alarm { .. }
            | AutoCompaction { .. }
            | DataDiffers { .. }
            | Doubting(_)
            | DoubtEnded { .. }
            | LogRepaired
            | Removed
    )
}
