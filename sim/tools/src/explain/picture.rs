//! A part of a run as a small SVG for documents: one row for each member, with time from left to right.
//!
//! Heartbeats, queries and appends without entries are left out, so that votes and replication are visible.

use std::fmt::Write;

use holdfast_sim::history::Op;
use holdfast_sim::record::{DeliveryResult, MessageKind, MessageRecord, Record, SpanKind, What};
use holdfast_sim::world::RunOutput;
use raft::StateRole;

const WIDTH: f64 = 900.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 34.0;
const ROW_HEIGHT: f64 = 44.0;
/// Colours of terms, readable on white and on black.
const TERMS: [&str; 6] = ["#3d7dd8", "#d07a00", "#17936a", "#a855c8", "#0b98ab", "#d0527a"];
const VOTE: &str = "#8a2fb0";
const APPEND: &str = "#0062b1";
const FAILURE: &str = "#d0103a";
const SUCCESS: &str = "#0b8a4a";
const AXIS_COLOUR: &str = "#7a8490";

/// Draws a recorded run between two moments of virtual time.
pub fn picture(output: &RunOutput, from_ns: u64, to_ns: u64) -> String {
    let Some(record) = &output.record else { return String::new() };
    let members = record.members.len();
    let mut picture =
        Picture { from_ns, to_ns, bottom: TOP + ROW_HEIGHT * members as f64, svg: String::new() };
    picture.frame(members);
    picture.cuts(record);
    for m in 0..members {
        picture.member_row(record, m);
    }
    for message in &record.sent_messages {
        picture.message(message);
    }
    let ops = output.history.ops.iter().filter(|op| (from_ns..to_ns).contains(&op.call.at_ns));
    for op in ops {
        picture.op(op);
    }
    picture.svg.push_str("</svg>\n");
    picture.svg
}

struct Picture {
    from_ns: u64,
    to_ns: u64,
    bottom: f64,
    svg: String,
}

impl Picture {
    fn x(&self, at_ns: u64) -> f64 {
        let at_ns = at_ns.clamp(self.from_ns, self.to_ns);
        let fraction = (at_ns - self.from_ns) as f64 / (self.to_ns - self.from_ns).max(1) as f64;
        LEFT + fraction * (WIDTH - LEFT - RIGHT)
    }

    fn y(m: usize) -> f64 {
        TOP + ROW_HEIGHT * (m as f64 + 0.5)
    }

    fn overlaps(&self, from_ns: u64, until_ns: u64) -> bool {
        from_ns < self.to_ns && until_ns > self.from_ns
    }

    fn put(&mut self, element: std::fmt::Arguments<'_>) {
        writeln!(self.svg, "{element}").expect("writing to a string cannot fail");
    }

    fn text(&mut self, x: f64, y: f64, colour: &str, text: &str) {
        self.put(format_args!(r#"<text x="{x:.0}" y="{y:.0}" fill="{colour}">{text}</text>"#));
    }

    fn line(&mut self, (x0, y0): (f64, f64), (x1, y1): (f64, f64), style: &str) {
        self.put(format_args!(r#"<path d="M{x0:.1} {y0:.1}L{x1:.1} {y1:.1}" {style}/>"#));
    }

    fn frame(&mut self, members: usize) {
        let height = self.bottom + 24.0;
        let font = r#"font-family="monospace" font-size="12""#;
        self.put(format_args!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH:.0} {height:.0}" {font}>"#
        ));
        self.put(format_args!(r#"<rect width="{WIDTH:.0}" height="{height:.0}" fill="white"/>"#));
        let seconds = self.from_ns.div_ceil(1_000_000_000)..=self.to_ns / 1_000_000_000;
        for second in seconds {
            let x = self.x(second * 1_000_000_000);
            let (top, bottom) = (TOP - 6.0, self.bottom);
            self.line((x, top), (x, bottom), r##"stroke="#e2e6ea""##);
            self.text(x - 6.0, bottom + 16.0, AXIS_COLOUR, &format!("{second} s"));
        }
        for m in 0..members {
            self.text(12.0, Picture::y(m) + 4.0, "black", &format!("m{m}"));
        }
    }

    fn cuts(&mut self, record: &Record) {
        for span in record.spans.iter().filter(|span| span.kind == SpanKind::Cut) {
            let until_ns = span.until_ns.unwrap_or(self.to_ns);
            if !self.overlaps(span.from_ns, until_ns) {
                continue;
            }
            let (x0, x1) = (self.x(span.from_ns), self.x(until_ns));
            let top = TOP - 22.0;
            let height = self.bottom - TOP + 22.0;
            let width = x1 - x0;
            let style = format!(r#"fill="{FAILURE}" opacity="0.08""#);
            self.put(format_args!(
                r#"<rect x="{x0:.1}" y="{top:.0}" width="{width:.1}" height="{height:.0}" {style}/>"#
            ));
            self.text(x0 + 6.0, TOP - 8.0, FAILURE, &span.text);
        }
    }

    /// Draws the row of a member: its role as line width, its term as colour.
    fn member_row(&mut self, record: &Record, m: usize) {
        let states = record.frames.iter().filter_map(|frame| match &frame.what {
            What::MemberState(state) if state.member == m => Some((frame.at.at_ns, state.role, state.term)),
            _ => None,
        });
        let mut periods: Vec<(u64, StateRole, u64)> = Vec::new();
        for (at_ns, role, term) in states {
            if periods.last().is_none_or(|(_, known, at)| (*known, *at) != (role, term)) {
                periods.push((at_ns, role, term));
            }
        }
        for (index, (at_ns, role, term)) in periods.iter().enumerate() {
            let until_ns = periods.get(index + 1).map_or(self.to_ns, |next| next.0);
            if !self.overlaps(*at_ns, until_ns) {
                continue;
            }
            let width = match role {
                StateRole::Leader => 12,
                StateRole::Candidate | StateRole::PreCandidate => 6,
                StateRole::Follower => 3,
            };
            let x0 = self.x(*at_ns);
            let x1 = self.x(until_ns);
            let y = Picture::y(m);
            let colour = TERMS[*term as usize % TERMS.len()];
            self.line((x0, y), (x1, y), &format!(r#"stroke="{colour}" stroke-width="{width}""#));
            if *role == StateRole::Leader {
                self.text(x0 + 2.0, y - 10.0, "black", &format!("leader, term {term}"));
            }
        }
    }

    fn message(&mut self, message: &MessageRecord) {
        let has_entries = !message.text.contains("entries 0") && message.text.contains("MsgAppend ");
        let colour = match message.kind {
            MessageKind::Vote => VOTE,
            MessageKind::Append if has_entries => APPEND,
            _ => return,
        };
        if message.sent_ns >= self.to_ns || message.sent_ns < self.from_ns {
            return;
        }
        let (y0, y1) = (Picture::y(message.from), Picture::y(message.to));
        let start = (self.x(message.sent_ns), y0);
        let style = format!(r#"stroke="{colour}" stroke-width="1" opacity="0.8""#);
        match (message.result, message.ended_ns) {
            (DeliveryResult::Arrived, Some(ended_ns)) => self.line(start, (self.x(ended_ns), y1), &style),
            _ => {
                let (x, y) = (start.0, y0 + (y1 - y0).signum() * 12.0);
                self.line(start, (x, y), &style);
                let cross = format!(r#"stroke="{FAILURE}" stroke-width="1.5""#);
                self.line((x - 3.0, y - 3.0), (x + 3.0, y + 3.0), &cross);
                self.line((x - 3.0, y + 3.0), (x + 3.0, y - 3.0), &cross);
            }
        }
    }

    /// Draws a request when it was sent: filled if it succeeded, a ring if it was refused or its result is unknown.
    fn op(&mut self, op: &Op) {
        let (x, y) = (self.x(op.call.at_ns), Picture::y(op.member));
        let has_succeeded = op.response.as_ref().is_some_and(|response| response.result.is_ok());
        let fill = if has_succeeded { SUCCESS } else { "white" };
        self.put(format_args!(
            r#"<circle cx="{x:.1}" cy="{y:.1}" r="5" fill="{fill}" stroke="{SUCCESS}" stroke-width="2"/>"#
        ));
    }
}
