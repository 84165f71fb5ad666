//! Text for a screen of 100 columns: tables without lines, and paragraphs.

use holdfast_api::go::quote::quoted;

pub const WIDTH: usize = 100;

/// Space between two columns.
const GAP: &str = "  ";

/// A table whose first column is shortened if the lines would not fit. Numbers are aligned to the right.
pub struct Columns {
    pub header: &'static [&'static str],
    pub rows: Vec<Vec<String>>,
    /// How many columns contain text, from the left.
    pub text_count: usize,
}

impl Columns {
    /// The lines of the table, each with a line end.
    pub fn lines(&self) -> String {
        let header: Vec<String> = self.header.iter().map(|name| (*name).to_owned()).collect();
        let rows: Vec<&Vec<String>> = std::iter::once(&header).chain(&self.rows).collect();
        let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
        let mut widths: Vec<usize> = (0..header.len()).map(width).collect();
        let others: usize = widths[1..].iter().map(|width| width + GAP.len()).sum();
        widths[0] = widths[0].min(WIDTH.saturating_sub(others)).max(header[0].chars().count());
        let cell = |(at, text): (usize, &String)| match at {
            0 => format!("{:width$}", shortened(text, widths[0]), width = widths[0]),
            _ if at < self.text_count => format!("{text:width$}", width = widths[at]),
            _ => format!("{text:>width$}", width = widths[at]),
        };
        let line = |row: &Vec<String>| row.iter().enumerate().map(cell).collect::<Vec<_>>().join(GAP);
        rows.into_iter().map(|row| format!("{}\n", line(row).trim_end())).collect()
    }
}

/// Replaces the middle of a text that is too long, since names and prefixes often differ only at their end.
fn shortened(text: &str, width: usize) -> String {
    let count = text.chars().count();
    if count <= width {
        return text.to_owned();
    }
    let end = width / 2;
    let start = width.saturating_sub(end + 1);
    let first = text.chars().take(start);
    let last = text.chars().skip(count - end);
    first.chain(['…']).chain(last).collect()
}

/// The text of a user on the screen. Control characters and invalid UTF-8 are escaped as in Go.
pub fn plain(bytes: &[u8]) -> String {
    let quoted = quoted(bytes);
    quoted[1..quoted.len() - 1].to_owned()
}

/// Breaks a paragraph of a list into lines.
pub fn list_item(text: &str) -> String {
    wrap(&format!("- {text}"), "  ") + "\n"
}

/// Breaks a paragraph into lines.
pub fn paragraph(text: &str) -> String {
    wrap(text, "")
}

/// Each line but the first begins with `indent`. A word that is longer than a line remains whole.
fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line == "-" || line.chars().count() + 1 + word.chars().count() <= WIDTH => {
                *line += &format!(" {word}")
            }
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_column_gives_way_to_the_others() {
        let row = |name: &str, count: &str| vec![name.to_owned(), "x".to_owned(), count.to_owned()];
        let name = "n".repeat(60) + &"m".repeat(60);
        let table = Columns {
            header: &["NAME", "KIND", "COUNT"],
            rows: vec![row("a", "12"), row(&name, "3")],
            text_count: 2,
        };
        let start = "n".repeat(43);
        let end = "m".repeat(43);
        let wide = format!("{:87}", "a");
        let head = format!("{:87}", "NAME");
        assert_eq!(
            table.lines(),
            format!("{head}  KIND  COUNT\n{wide}  x        12\n{start}…{end}  x         3\n")
        );
        assert!(table.lines().lines().all(|line| line.chars().count() <= WIDTH));
    }

    #[test]
    fn text_of_users_stays_on_its_line() {
        assert_eq!(plain(b"m\x1b[2J\n\xff \xc3\xa4"), "m\\x1b[2J\\n\\xff ä");
    }

    #[test]
    fn paragraphs_are_broken_between_words() {
        let text = format!("{} {} c", "a".repeat(60), "b".repeat(50));
        assert_eq!(list_item(&text), format!("- {}\n  {} c\n", "a".repeat(60), "b".repeat(50)));
        let word = "w".repeat(120);
        assert_eq!(list_item(&word), format!("- {word}\n"));
    }
}
