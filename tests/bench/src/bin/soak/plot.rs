//! Draws each measure over time, in two columns of one SVG picture.

use crate::growth::Series;

/// The size of a panel, and that of the area of its line.
const PANEL: (usize, usize) = (420, 130);
const WIDTH: f64 = 350.0;
const HEIGHT: f64 = 80.0;

pub fn draw(minutes: &[f64], series: &[Series]) -> String {
    let width = 2 * PANEL.0;
    let height = series.len().div_ceil(2) * PANEL.1;
    let panels: String =
        series.iter().enumerate().map(|(index, series)| panel(index, minutes, series)).collect();
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' \
         font-size='12'>\n<rect width='100%' height='100%' fill='white'/>\n{panels}</svg>\n"
    )
}

fn panel(index: usize, minutes: &[f64], Series { name, values, .. }: &Series) -> String {
    let left = index % 2 * PANEL.0 + 50;
    let top = index / 2 * PANEL.1 + 28;
    let end = minutes.iter().copied().fold(1.0, f64::max);
    let highest = values.iter().copied().fold(1.0, f64::max).ceil();
    let point = |(minute, value): (&f64, &f64)| {
        format!("{:.1},{:.1} ", minute / end * WIDTH, (1.0 - value / highest) * HEIGHT)
    };
    let points: String = minutes.iter().zip(values).map(point).collect();
    format!(
        "<g transform='translate({left} {top})'><text y='-10' font-weight='bold'>{name}</text>\
         <g text-anchor='end' fill='#555'><text x='-5' y='5'>{highest}</text><text x='-5' y='{HEIGHT}'>0</text>\
         <text x='{WIDTH}' y='{HEIGHT}' dy='14'>{end:.0} min</text></g>\
         <g fill='none'><path d='M0 0V{HEIGHT}H{WIDTH}' stroke='#999'/>\
         <polyline points='{points}' stroke='#1f6fb2'/></g></g>\n"
    )
}
