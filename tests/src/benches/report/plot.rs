//! A plot of a section: for each row how many times better or worse than etcd, on a logarithmic scale.

use std::fmt::Write;

use super::rows::{Row, Section};
use super::{Ratio, Results};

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

pub fn plot(results: &Results, section: &Section) -> String {
    let rows: Vec<(Row, Ratio)> = section.rows().filter_map(|row| Some((row, results.cost(row)?))).collect();
    let bottom = TOP + ROW_HEIGHT * rows.len() as f64;
    let mut svg = String::new();
    let mut put = |element: std::fmt::Arguments<'_>| writeln!(svg, "{element}").expect("a string");
    put(format_args!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {:.0}\" \
         font-family=\"sans-serif\" font-size=\"12\">",
        bottom + 8.0
    ));
    put(format_args!(r#"<rect width="100%" height="100%" fill="white"/>"#));
    put(format_args!(r#"<text x="{LEFT}" y="14" fill="{BETTER}">← Holdfast is better</text>"#));
    let end = WIDTH - RIGHT;
    put(format_args!(r#"<text x="{end}" y="14" fill="{WORSE}" text-anchor="end">etcd is better →</text>"#));
    for (tick, name) in TICKS {
        let (x, colour) = (x(tick), if tick == 1.0 { AXIS } else { GRID });
        put(format_args!(r#"<path d="M{x:.1} {TOP}V{bottom}" stroke="{colour}"/>"#));
        put(format_args!(r#"<text x="{x:.1}" y="32" fill="{AXIS}" text-anchor="middle">{name}</text>"#));
    }
    for (at, &(row, Ratio { median, span: (low, high) })) in rows.iter().enumerate() {
        let y = TOP + ROW_HEIGHT * (at as f64 + 0.5);
        let colour = if median <= 1.0 { BETTER } else { WORSE };
        let (label, text_y) = (row.label.replace('&', "&amp;").replace('<', "&lt;"), y + 4.0);
        put(format_args!(r#"<text x="{}" y="{text_y}" text-anchor="end">{label}</text>"#, LEFT - 10.0));
        let [from, to] = [low, high].map(x);
        put(format_args!(r#"<path d="M{from:.1} {y}H{to:.1}" stroke="{colour}" stroke-width="3"/>"#));
        put(format_args!(r#"<circle cx="{:.1}" cy="{y}" r="4.5" fill="{colour}"/>"#, x(median)));
    }
    svg.push_str("</svg>\n");
    svg
}
