//! Tables with box-drawing lines. Headers are centred and in upper case, cells are aligned to the right.
//!
//! Source: the output of etcdctl 3.7.4 (tablewriter 1.1).

use std::fmt;

use holdfast_api::go::quote;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub header: &'static [&'static str],
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// The rows without lines and header, for the simple format.
    pub fn comma_lines(&self) -> String {
        self.rows.iter().map(|row| format!("{}\n", row.join(", "))).collect()
    }

    /// Escapes the characters of all cells that are not printable.
    #[must_use]
    pub fn printable(mut self) -> Table {
        self.rows.iter_mut().flatten().for_each(|cell| *cell = quote::printable(cell.as_bytes()));
        self
    }

    fn header_cells(&self) -> Vec<String> {
        self.header.iter().map(|name| name.to_uppercase().replace('_', " ")).collect()
    }
}

fn width(text: &str) -> usize {
    text.chars().count()
}

fn rule(widths: &[usize], left: char, middle: char, right: char) -> String {
    let cells: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
    format!("{left}{}{right}\n", cells.join(&middle.to_string()))
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = self.header_cells();
        let column = |at: usize| self.rows.iter().map(move |row| width(&row[at])).max().unwrap_or(0);
        let widths: Vec<usize> =
            header.iter().enumerate().map(|(at, name)| width(name).max(column(at))).collect();
        let cells = |row: &[String], align: fn(&str, usize) -> String| {
            let cells: Vec<String> =
                row.iter().zip(&widths).map(|(cell, width)| align(cell, *width)).collect();
            format!("│ {} │\n", cells.join(" │ "))
        };
        f.write_str(&rule(&widths, '┌', '┬', '┐'))?;
        f.write_str(&cells(&header, |text, width| format!("{text:^width$}")))?;
        f.write_str(&rule(&widths, '├', '┼', '┤'))?;
        for row in &self.rows {
            f.write_str(&cells(row, |text, width| format!("{text:>width$}")))?;
        }
        f.write_str(&rule(&widths, '└', '┴', '┘'))
    }
}
