//! The plots of the report.

use std::fmt::Write;

use super::rows::{Row, Section};
use super::verdict::Ranking;
use super::{ETCD, OURS, Ratio, Results};
use crate::benches::outage::{COURSE, COURSE_KILL_STEP, COURSE_STEP_MS, COURSE_STEPS};

const WIDTH: f64 = 900.0;
const LEFT: f64 = 330.0;
const RIGHT: f64 = 60.0;
const TOP: f64 = 40.0;
const ROW_HEIGHT: f64 = 22.0;
/// The scale ends at this factor in both directions. Values beyond it are drawn at the edge.
const FACTOR_MAX: f64 = 30.0;
const TICKS: [(f64, &str); 7] =
    [(0.05, "20x"), (0.1, "10x"), (0.33, "3x"), (1.0, "etcd"), (3.0, "3x"), (10.0, "10x"), (20.0, "20x")];

const BETTER: &str = "#17936a";
const WORSE: &str = "#d0103a";
const AXIS: &str = "#7a8490";
const GRID: &str = "#e2e6ea";

/// Position of a cost relative to etcd's. Lower costs are on the left.
fn x(cost: f64) -> f64 {
    let share = (cost.ln() / FACTOR_MAX.ln()).clamp(-1.0, 1.0);
    LEFT + (share + 1.0) / 2.0 * (WIDTH - LEFT - RIGHT)
}

/// For each row of a section, how many times better or worse than etcd it is, on a logarithmic scale.
pub fn plot(results: &Results, section: &Section) -> String {
    let rows: Vec<(Row, Ratio)> = section.rows().filter_map(|row| Some((row, results.cost(row)?))).collect();
    let bottom = TOP + ROW_HEIGHT * rows.len() as f64;
    let mut svg = String::new();
    let mut put = |element: std::fmt::Arguments<'_>| writeln!(svg, "{element}").expect("a string");
    put(format_args!(r#"<text x="{LEFT}" y="14" fill="{BETTER}">← Holdfast is better</text>"#));
    let end = WIDTH - RIGHT;
    put(format_args!(r#"<text x="{end}" y="14" fill="{WORSE}" text-anchor="end">etcd is better →</text>"#));
    let middle = x(1.0);
    put(format_args!(r#"<text x="{middle}" y="14" fill="{AXIS}" text-anchor="middle">grey: level</text>"#));
    for (tick, name) in TICKS {
        let (x, colour) = (x(tick), if tick == 1.0 { AXIS } else { GRID });
        put(format_args!(r#"<path d="M{x:.1} {TOP}V{bottom}" stroke="{colour}"/>"#));
        put(format_args!(r#"<text x="{x:.1}" y="32" fill="{AXIS}" text-anchor="middle">{name}</text>"#));
    }
    for (at, &(row, Ratio { median, span: (low, high) })) in rows.iter().enumerate() {
        let y = TOP + ROW_HEIGHT * (at as f64 + 0.5);
        let colour = match results.verdict(row) {
            Some(Ranking::Holdfast) => BETTER,
            Some(Ranking::Etcd) => WORSE,
            Some(Ranking::Level) | None => AXIS,
        };
        let (label, text_y) = (row.label.replace('&', "&amp;").replace('<', "&lt;"), y + 4.0);
        put(format_args!(r#"<text x="{}" y="{text_y}" text-anchor="end">{label}</text>"#, LEFT - 10.0));
        let [from, to] = [low, high].map(x);
        put(format_args!(r#"<path d="M{from:.1} {y}H{to:.1}" stroke="{colour}" stroke-width="3"/>"#));
        put(format_args!(r#"<circle cx="{:.1}" cy="{y}" r="4.5" fill="{colour}"/>"#, x(median)));
    }
    image(bottom + 8.0, &svg)
}

/// The puts of both servers over time, while their leader is killed.
pub fn failover(results: &Results) -> String {
    const STEP_WIDTH: f64 = 5.8;
    const BAR_HEIGHT_MAX: f64 = 60.0;
    let x = |step: usize| 76.0 + STEP_WIDTH * step as f64;
    let counts = |program| results.values("killed", COURSE, program).iter().copied().take(COURSE_STEPS);
    let most = counts(OURS).chain(counts(ETCD)).fold(1.0, f64::max);
    let mut svg = String::new();
    let mut put = |element: std::fmt::Arguments<'_>| writeln!(svg, "{element}").expect("a string");
    for step in (COURSE_KILL_STEP..COURSE_STEPS).step_by(COURSE_KILL_STEP) {
        let (label, colour) = match (step - COURSE_KILL_STEP) * COURSE_STEP_MS {
            0 => ("the leader is killed".to_owned(), WORSE),
            ms => (format!("{ms} ms"), AXIS),
        };
        let x = x(step);
        put(format_args!(r#"<path d="M{x:.1} 24V170" stroke="{colour}" stroke-width="0.5"/>"#));
        put(format_args!(r#"<text x="{x:.1}" y="184" fill="{colour}" text-anchor="middle">{label}</text>"#));
    }
    for (program, name, colour, y) in [(OURS, "Holdfast", BETTER, 90), (ETCD, ETCD, AXIS, 164)] {
        let bar = |(step, count): (usize, f64)| {
            format!("M{:.1} {y}v-{:.1}", x(step) + STEP_WIDTH / 2.0, BAR_HEIGHT_MAX * count / most)
        };
        let bars: String = counts(program).enumerate().map(bar).collect();
        put(format_args!(r#"<path d="{bars}" stroke="{colour}" stroke-width="5"/>"#));
        put(format_args!(r#"<text x="66" y="{y}" text-anchor="end">{name}</text>"#));
    }
    put(format_args!(r#"<text x="76" y="14">Acknowledged {COURSE}; the highest bar is {most}</text>"#));
    image(192.0, &svg)
}

fn image(height: f64, elements: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height:.0}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{elements}</svg>\n"
    )
}
