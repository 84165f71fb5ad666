//! Draws lanes with time from left to right, in SVG. Incidents and simulated runs both use it.

use std::ops::Range;

use super::escape;
use crate::words::time;

/// The colours and fonts of the shapes.
pub const STYLE: &str = include_str!("lanes.css");

/// Chooses between the wide and the narrow lanes of a page.
pub const SCREEN_STYLE: &str = include_str!("screen.css");

pub const WIDTH: f64 = 920.0;
/// The width of the names.
pub const LEFT: f64 = 110.0;
/// The heights of the axis, of a bar, of a row of bars, and of the space after a lane.
const TOP: f64 = 46.0;
const BAR: f64 = 20.0;
const ROW: f64 = 23.0;
const GAP: f64 = 12.0;
/// The width of a bar without a duration.
const MARK: f64 = 5.0;
/// The width of an average character in a bar, and of the space before the first.
const CHARACTER: f64 = 6.6;
const PADDING: f64 = 7.0;
const NAME_CHARACTERS_MAX: usize = 40;
/// Half the width of a time on the axis.
const HALF_TICK: f64 = 36.0;
/// A label is left out if fewer of its characters fit.
const LABEL_CHARACTERS_MIN: usize = 12;

const WIDE: Layout =
    Layout { class: "wide", width: WIDTH, left: LEFT, characters_beside_max: 13, ticks_max: 8 };
/// For a phone.
const NARROW: Layout =
    Layout { class: "narrow", width: 360.0, left: 0.0, characters_beside_max: 0, ticks_max: 4 };

pub struct Picture {
    pub span_ms: Range<i64>,
    pub lanes: Vec<Lane>,
    /// Spans that concern all lanes.
    pub bands: Vec<Bar>,
    /// What the answer is about.
    pub moment: Option<(i64, String)>,
}

pub struct Lane {
    pub name: String,
    /// The bars of each row are ordered by time.
    pub rows: Vec<Vec<Bar>>,
}

#[derive(Clone)]
pub struct Bar {
    pub tone: Tone,
    pub span_ms: Range<i64>,
    pub label: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Good,
    Plain,
    Doubtful,
    Bad,
    Absent,
}

#[derive(Clone, Copy)]
struct Layout {
    class: &'static str,
    width: f64,
    /// Where the time begins.
    left: f64,
    /// A longer name stands above its lane.
    characters_beside_max: usize,
    ticks_max: i64,
}

/// A picture in one of its layouts.
struct Drawing<'a> {
    picture: &'a Picture,
    layout: Layout,
}

impl Bar {
    pub fn new(tone: Tone, span_ms: Range<i64>, label: impl Into<String>) -> Bar {
        Bar { tone, span_ms, label: label.into() }
    }
}

impl Tone {
    fn class(self) -> &'static str {
        match self {
            Tone::Good => "leads",
            Tone::Plain => "follows",
            Tone::Doubtful => "leaderless",
            Tone::Bad => "trouble",
            Tone::Absent => "unknown",
        }
    }
}

impl Picture {
    /// Two elements for a page that has `STYLE` and `SCREEN_STYLE`, which shows the one that fits the screen.
    pub fn element(&self) -> String {
        let element = |layout: Layout| {
            let Layout { class, left, .. } = layout;
            let (view, shapes) = Drawing { picture: self, layout }.draw();
            format!(
                "<svg class=\"{class}\" data-left=\"{left}\" viewBox=\"{view}\" role=\"img\" \
                 aria-label=\"The members over time\">\n{shapes}</svg>"
            )
        };
        element(WIDE) + &element(NARROW)
    }

    pub fn file(&self) -> String {
        let (view, shapes) = Drawing { picture: self, layout: WIDE }.draw();
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"{view}\" font-family=\"system-ui, sans-serif\">\
             <style>{STYLE}</style>\n{shapes}</svg>\n"
        )
    }

    /// Arranges bars in at most `rows_max` rows, so that they and their labels overlap as little as possible.
    pub fn stack(&self, mut bars: Vec<Bar>, rows_max: usize) -> Vec<Vec<Bar>> {
        let wide = Drawing { picture: self, layout: WIDE };
        let right_edge =
            |bar: &Bar| wide.x(bar.span_ms.end).max(wide.x(bar.span_ms.start) + width_of(&bar.label));
        let end_of = |row: &Vec<Bar>| row.last().map_or(0.0, right_edge);
        bars.sort_by_key(|bar| bar.span_ms.start);

        let mut rows: Vec<Vec<Bar>> = Vec::new();
        for bar in bars {
            let is_full = rows.len() == rows_max;
            let shortest = rows.iter_mut().min_by(|one, other| end_of(one).total_cmp(&end_of(other)));
            match shortest.filter(|row| is_full || end_of(row) <= wide.x(bar.span_ms.start)) {
                Some(row) => row.push(bar),
                None => rows.push(vec![bar]),
            }
        }
        rows
    }
}

impl Drawing<'_> {
    /// Returns the attribute `viewBox`, and the shapes.
    fn draw(&self) -> (String, String) {
        let mut lanes = String::new();
        let mut y = TOP;
        for Lane { name, rows } in &self.picture.lanes {
            lanes += &text("name", 4.0, y + 15.0, &shortened(name, NAME_CHARACTERS_MAX));
            if name.chars().count() > self.layout.characters_beside_max {
                y += BAR;
            }
            for row in rows {
                lanes += &self.row(row, y);
                y += ROW;
            }
            y += GAP;
        }

        let height = if self.picture.bands.is_empty() { y } else { y + BAR };
        let mut shapes = self.axis(y) + &self.band_shapes(height) + &lanes;
        if let Some((at_ms, label)) = &self.picture.moment {
            shapes += &line("moment", self.x(*at_ms), TOP - 8.0..y);
            shapes += &self.centred(self.x(*at_ms), TOP - 13.0, label);
        }
        (format!("0 0 {} {height}", self.layout.width), shapes)
    }

    fn x(&self, at_ms: i64) -> f64 {
        let Range { start, end } = self.picture.span_ms;
        let part = at_ms.saturating_sub(start) as f64 / (end - start).max(1) as f64;
        let Layout { width, left, .. } = self.layout;
        left + (width - left) * part.clamp(0.0, 1.0)
    }

    fn axis(&self, height: f64) -> String {
        let steps_ms = [200, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000, 300_000, 600_000, 3_600_000];
        let span_ms = self.picture.span_ms.end - self.picture.span_ms.start;
        let Layout { width, ticks_max, .. } = self.layout;
        let step_ms = steps_ms
            .into_iter()
            .find(|step_ms| span_ms / step_ms <= ticks_max)
            .unwrap_or(span_ms / ticks_max);

        let times_ms = (self.picture.span_ms.start / step_ms + 1..).map(|number| number * step_ms);
        let tick = |at_ms| {
            line("grid", self.x(at_ms), 18.0..height) + &text("tick", self.x(at_ms), 12.0, &time(at_ms))
        };
        let inside_ms = times_ms.skip_while(|at_ms| self.x(*at_ms) < HALF_TICK);
        inside_ms.take_while(|at_ms| self.x(*at_ms) < width - HALF_TICK).map(tick).collect()
    }

    /// A label may reach beyond its bar, up to the next one. It is also the tooltip.
    fn row(&self, bars: &[Bar], y: f64) -> String {
        let mut shapes = String::new();
        for (index, Bar { tone, span_ms, label }) in bars.iter().enumerate() {
            if span_ms.end < self.picture.span_ms.start || span_ms.start > self.picture.span_ms.end {
                continue;
            }
            let x = self.x(span_ms.start);
            shapes += &rectangle(tone.class(), x..self.x(span_ms.end), y..y + BAR, label);

            let room = bars.get(index + 1).map_or(self.layout.width, |next| self.x(next.span_ms.start))
                - x
                - PADDING;
            let fitting = (room / CHARACTER) as usize;
            if fitting >= label.chars().count().min(LABEL_CHARACTERS_MIN) {
                shapes += &text("label", x + PADDING, y + 14.0, &shortened(label, fitting));
            }
        }
        shapes
    }

    /// Only the first band shows its label.
    fn band_shapes(&self, height: f64) -> String {
        let mut shapes = String::new();
        for (index, Bar { span_ms, label, .. }) in self.picture.bands.iter().enumerate() {
            let across = self.x(span_ms.start)..self.x(span_ms.end);
            shapes += &rectangle("band", across.clone(), TOP - 6.0..height, label);
            if index == 0 {
                shapes += &self.centred(across.start.midpoint(across.end), height - 7.0, label);
            }
        }
        shapes
    }

    /// A bold text that stays within the picture.
    fn centred(&self, x: f64, y: f64, label: &str) -> String {
        let half = width_of(label) * 0.55;
        text("moment", x.min(self.layout.width - half).max(half), y, label)
    }
}

fn width_of(label: &str) -> f64 {
    label.chars().count() as f64 * CHARACTER + 2.0 * PADDING
}

fn shortened(text: &str, count_max: usize) -> String {
    if text.chars().count() <= count_max {
        return text.to_owned();
    }
    text.chars().take(count_max - 1).chain(['…']).collect()
}

fn text(class: &str, x: f64, y: f64, text: &str) -> String {
    format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>\n", escape(text))
}

fn line(class: &str, x: f64, down: Range<f64>) -> String {
    format!("<path class=\"{class}\" d=\"M{x:.1} {}V{}\"/>\n", down.start, down.end)
}

fn rectangle(class: &str, across: Range<f64>, down: Range<f64>, title: &str) -> String {
    format!(
        "<rect class=\"{class}\" x=\"{:.1}\" y=\"{}\" width=\"{:.1}\" height=\"{}\" rx=\"3\">\
         <title>{}</title></rect>\n",
        across.start,
        down.start,
        (across.end - across.start).max(MARK),
        down.end - down.start,
        escape(title)
    )
}
