//! The picture of an answer, in SVG: a lane for each member, with time from left to right.

use super::escape;
use crate::event::{Entry, Event, Id};
use crate::incident::{Incident, Names};
use crate::trouble::{self, Cause, Trouble};
use crate::why::{Subject, What};
use crate::words::{self, time};

const WIDTH: f64 = 920.0;
/// The width of the names, and the heights of the axis and of a lane.
const LEFT: f64 = 110.0;
const TOP: f64 = 46.0;
const LANE: f64 = 58.0;
const BAR: f64 = 20.0;
/// The width of an average character in a bar.
const CHARACTER: f64 = 6.6;
const NAME_CHARACTERS_MAX: usize = 13;

struct Picture<'a> {
    incident: &'a Incident,
    names: Names,
    from_ms: i64,
    until_ms: i64,
    shapes: Vec<String>,
}

/// Returns the attribute `viewBox` of the picture, and its shapes.
pub fn draw(incident: &Incident, subject: &Subject) -> (String, String) {
    // A trouble that lasts for hours must not squeeze the part that matters.
    let until_ms = subject.until_ms.min(subject.at_ms + 3 * (subject.at_ms - subject.from_ms).max(2000));
    let margin_ms = ((until_ms - subject.from_ms) / 8).max(500);
    let names = incident.names();
    let mut members: Vec<Id> = incident.members_at(subject.at_ms).iter().map(|peer| peer.id).collect();
    members.sort_by_key(|member| names.of(*member));
    let mut picture = Picture {
        incident,
        names,
        from_ms: subject.from_ms - margin_ms,
        until_ms: until_ms + margin_ms,
        shapes: Vec::new(),
    };
    let has_holder = matches!(subject.what, What::Lease { holder: Some(_), .. });
    let height = TOP + LANE * members.len() as f64 + if has_holder { LANE - BAR } else { 0.0 };
    picture.axis(height);
    let troubles = trouble::find(incident, picture.from_ms, picture.until_ms);
    for (member, lane) in members.iter().zip(0..) {
        picture.lane(*member, TOP + LANE * f64::from(lane), &troubles);
    }
    picture.subject(subject, TOP + LANE * members.len() as f64, height);
    (format!("0 0 {WIDTH} {height}"), picture.shapes.join("\n"))
}

impl Picture<'_> {
    fn x(&self, at_ms: i64) -> f64 {
        let part = (at_ms - self.from_ms) as f64 / (self.until_ms - self.from_ms).max(1) as f64;
        LEFT + (WIDTH - LEFT) * part.clamp(0.0, 1.0)
    }

    fn text(&mut self, class: &str, x: f64, y: f64, text: &str) {
        self.shapes
            .push(format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>", escape(text)));
    }

    fn line(&mut self, class: &str, x: f64, from_y: f64, until_y: f64) {
        self.shapes.push(format!("<path class=\"{class}\" d=\"M{x:.1} {from_y}V{until_y}\"/>"));
    }

    /// Draws a span with its label, if that fits. The label is also its tooltip.
    fn bar(&mut self, class: &str, y: f64, (from_ms, until_ms): (i64, i64), label: &str) {
        let x = self.x(from_ms);
        let width = self.x(until_ms) - x;
        if width <= 0.0 {
            return;
        }
        self.shapes.push(format!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{BAR}\" \
             rx=\"3\"><title>{}</title></rect>",
            escape(label)
        ));
        if label.chars().count() as f64 * CHARACTER + 10.0 < width {
            self.text("label", x + 6.0, y + 14.0, label);
        }
    }

    fn axis(&mut self, height: f64) {
        let steps_ms = [200, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000, 300_000, 600_000, 3_600_000];
        let span_ms = self.until_ms - self.from_ms;
        let step_ms = steps_ms.into_iter().find(|step_ms| span_ms / step_ms < 9).unwrap_or(span_ms / 8);
        let mut at_ms = (self.from_ms / step_ms + 1) * step_ms;
        while self.x(at_ms) < WIDTH - 36.0 {
            self.line("grid", self.x(at_ms), 18.0, height);
            self.text("tick", self.x(at_ms), 12.0, &time(at_ms));
            at_ms += step_ms;
        }
    }

    fn lane(&mut self, member: Id, y: f64, troubles: &[Trouble]) {
        let name = self.names.of(member);
        let is_long = name.chars().count() > NAME_CHARACTERS_MAX;
        let short: String = name.chars().take(NAME_CHARACTERS_MAX).chain(is_long.then_some('…')).collect();
        self.text("name", 0.0, y + 15.0, &short);
        let own: Vec<&Trouble> = troubles.iter().filter(|it| it.member == member).collect();
        self.roles(member, y, &own);
        let mut drawn_until_ms = i64::MIN;
        for trouble in &own {
            // The links of a member usually fail together.
            if trouble.peer.is_none() || trouble.from_ms > drawn_until_ms {
                let together = own.iter().filter(|it| it.overlaps(trouble.from_ms, trouble.until_ms));
                let label = label(trouble.cause, &self.names.list(together.filter_map(|it| it.peer)));
                self.bar("trouble", y + BAR + 3.0, (trouble.from_ms, trouble.until_ms), &label);
                drawn_until_ms = trouble.until_ms;
            }
        }
    }

    /// Draws which leader a member has followed, except while it was down.
    fn roles(&mut self, member: Id, y: f64, troubles: &[&Trouble]) {
        let Some(timeline) = self.incident.timeline(member) else {
            return self.bar("unknown", y, (self.from_ms, self.until_ms), "no timeline");
        };
        let changes = timeline.entries.iter().filter_map(|Entry { at_ms, event }| match event {
            Event::Leader { leader, .. } => Some((*at_ms, *leader)),
            Event::Started(_) => Some((*at_ms, None)),
            _ => None,
        });
        let changes: Vec<(i64, Option<Id>)> = changes.collect();
        for (index, (from_ms, leader)) in changes.iter().enumerate() {
            let next_ms = changes.get(index + 1).map_or(self.incident.until_ms, |(at_ms, _)| *at_ms);
            let downs = troubles.iter().filter(|it| it.cause.is_down() && it.from_ms >= *from_ms);
            let span = (*from_ms, downs.map(|it| it.from_ms).fold(next_ms, i64::min));
            match leader {
                Some(leader) if *leader == member => self.bar("leads", y, span, "leads"),
                Some(leader) => self.bar("follows", y, span, &format!("follows {}", self.names.of(*leader))),
                None => self.bar("leaderless", y, span, "knows no leader"),
            }
        }
    }

    /// Marks the moment that the answer is about, and draws the lane of a lease at `y`.
    fn subject(&mut self, subject: &Subject, y: f64, height: f64) {
        let label = match &subject.what {
            What::Leader { .. } => "leadership lost",
            What::Lease { holder: None, .. } => "lease ends",
            What::Lease { id, holder: Some(holder), .. } => {
                self.text("name", 0.0, y + 15.0, "lease");
                let renewed = format!("renewed through {}", self.names.of(holder.member));
                self.bar("leads", y, (self.from_ms, holder.renewed_ms), &renewed);
                let waiting = format!("{} is not renewed", words::lease(*id));
                self.bar("leaderless", y, (holder.renewed_ms, subject.at_ms), &waiting);
                "lease expires"
            }
        };
        self.line("moment", self.x(subject.at_ms), TOP - 8.0, height);
        self.text("moment", self.x(subject.at_ms), TOP - 13.0, label);
    }
}

/// `peers`: the members that its messages do not reach.
fn label(cause: Cause, peers: &str) -> String {
    match cause {
        Cause::StalledDisk => "disk stalls".to_owned(),
        Cause::Paused => "process does not run".to_owned(),
        Cause::Overload => "too busy".to_owned(),
        Cause::Killed => "down, without a shutdown".to_owned(),
        Cause::Failed => "down, after an error".to_owned(),
        Cause::Shutdown => "shut down".to_owned(),
        Cause::Unreachable => "silent".to_owned(),
        Cause::Forced => "a cluster of its own".to_owned(),
        Cause::SlowNetwork => format!("slow link to {peers}"),
        _ => format!("does not reach {peers}"),
    }
}
