//! Splits Rust sources into tokens: just enough to find conditions in formatted code.

use std::ops::Range;

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Word,
    /// A number, a string or a character.
    Literal,
    Sign,
}

/// A token and its bytes in the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    pub span: Range<usize>,
}

/// Operators and punctuation of more than one character, the longer ones first.
const SIGNS: [&str; 21] = [
    "..=", "<<=", ">>=", "&&", "||", "==", "!=", "<=", ">=", "=>", "->", "::", "..", "+=", "-=", "*=", "/=",
    "%=", "^=", "&=", "|=",
];

/// All tokens except for comments.
pub fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        let rest = &text[at..];
        let (kind, length) = if next.is_whitespace() {
            (None, next.len_utf8())
        } else if rest.starts_with("//") {
            (None, rest.find('\n').unwrap_or(rest.len()))
        } else if let Some(length) = literal(rest) {
            (Some(Kind::Literal), length)
        } else if is_word(next) {
            let kind = if next.is_ascii_digit() { Kind::Literal } else { Kind::Word };
            (Some(kind), rest.find(|c| !is_word(c)).unwrap_or(rest.len()))
        } else {
            let sign = SIGNS.iter().find(|sign| rest.starts_with(**sign));
            (Some(Kind::Sign), sign.map_or(next.len_utf8(), |sign| sign.len()))
        };
        if let Some(kind) = kind {
            tokens.push(Token { kind, text: &rest[..length], span: at..at + length });
        }
        at += length;
    }
    tokens
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Length of the string or character literal at the beginning of a text.
fn literal(text: &str) -> Option<usize> {
    let text_after = |prefix: &str| text.strip_prefix(prefix).map(|rest| (prefix.len(), rest));
    if let Some((before, rest)) = text_after("r#\"") {
        return Some(before + rest.find("\"#")? + 2);
    }
    if let Some((before, rest)) = text_after("\"").or_else(|| text_after("b\"")) {
        return Some(before + end_of_quote(rest, '"')?);
    }
    let (before, rest) = text_after("'").or_else(|| text_after("b'"))?;
    // Unlike a character literal, a lifetime has no second quote after one character.
    let is_character = rest.starts_with('\\') || rest.chars().nth(1) == Some('\'');
    is_character.then(|| end_of_quote(rest, '\'')).flatten().map(|length| before + length)
}

fn end_of_quote(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    let end = text.char_indices().find(|(_, c)| {
        let is_end = *c == quote && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        is_end
    });
    end.map(|(at, _)| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_texts_and_comments_are_not_split() {
        let text = "a && \"b || \\\"c\" // d && e\n'x' 'a f::<'static>(b'\\'', r#\"g \"h\" \"#)";
        let found: Vec<&str> = tokens(text).into_iter().map(|token| token.text).collect();
        let expected = [
            "a",
            "&&",
            "\"b || \\\"c\"",
            "'x'",
            "'",
            "a",
            "f",
            "::",
            "<",
            "'",
            "static",
            ">",
            "(",
            "b'\\''",
            ",",
            "r#\"g \"h\" \"#",
            ")",
        ];
        assert_eq!(found, expected);
    }
}
