//! Splits the value of a list flag as pflag does: as one record of CSV.
//!
//! Source: pflag 1.0.10 string_slice.go (readAsCSV), Go 1.26 encoding/csv/reader.go (readRecord).

const BARE_QUOTE: &str = "bare \" in non-quoted-field";
const MISPLACED_QUOTE: &str = "extraneous or missing \" in quoted-field";

/// A misplaced quote. The text is that of Go.
#[derive(Debug, thiserror::Error)]
#[error("parse error on line {line}, column {column}: {fault}")]
pub(crate) struct QuoteError {
    line: usize,
    column: usize,
    fault: &'static str,
}

/// Returns the fields of the first line that is not empty. A field may be in double quotes, in which two quotes stand
/// for one. Unlike in Go, a line that ends with a comma continues on the next one, so that no value is lost.
pub(crate) fn fields(text: &str) -> Result<Vec<String>, QuoteError> {
    let text = text.replace("\r\n", "\n");
    let text = text.strip_suffix('\r').unwrap_or(&text);
    let error = |rest: &str, fault| {
        let before = &text[..text.len() - rest.len()];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = before.matches('\n').count() + 1;
        QuoteError { line, column: before.len() - line_start + 1, fault }
    };
    let mut fields = Vec::new();
    let mut rest = text.trim_start_matches('\n');
    if rest.is_empty() {
        return Ok(fields);
    }
    loop {
        if let Some(quoted) = rest.strip_prefix('"') {
            let end = closing_quote(quoted).ok_or_else(|| error("", MISPLACED_QUOTE))?;
            rest = &quoted[end + 1..];
            if !rest.is_empty() && !rest.starts_with([',', '\n']) {
                return Err(error(&quoted[end..], MISPLACED_QUOTE));
            }
            fields.push(quoted[..end].replace("\"\"", "\""));
        } else {
            let (field, after) = rest.split_at(rest.find([',', '\n', '"']).unwrap_or(rest.len()));
            if after.starts_with('"') {
                return Err(error(after, BARE_QUOTE));
            }
            fields.push(field.to_owned());
            rest = after;
        }
        let Some(next) = rest.strip_prefix(',') else { return Ok(fields) };
        rest = next.trim_start_matches('\n');
    }
}

/// The offset of the first quote that is not one of a pair.
fn closing_quote(text: &str) -> Option<usize> {
    let mut offset = 0;
    loop {
        offset += text[offset..].find('"')?;
        if !text[offset + 1..].starts_with('"') {
            return Some(offset);
        }
        offset += 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_line_ends_are_no_part_of_a_field() {
        for (text, expected) in [
            ("", &[][..]),
            ("a, b,", &["a", " b", ""]),
            (r#""a","b""#, &["a", "b"]),
            (r#""a,b",c"#, &["a,b", "c"]),
            (r#""a""b","""#, &["a\"b", ""]),
            ("'a'", &["'a'"]),
            ("\"a\"\r", &["a"]),
            ("\na,b\r\nc", &["a", "b"]),
            ("a,\nb\n", &["a", "b"]),
        ] {
            assert_eq!(fields(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn misplaced_quotes_are_refused_at_their_column() {
        for (text, column, fault) in
            [("a,b\"", 4, BARE_QUOTE), ("\"a\"b", 3, MISPLACED_QUOTE), ("\"ab", 4, MISPLACED_QUOTE)]
        {
            assert_eq!(
                fields(text).map_err(|error| error.to_string()),
                Err(format!("parse error on line 1, column {column}: {fault}")),
                "{text}"
            );
        }
    }
}
