//! Finds the conditions in the sources of the checks that can be forced to true or false.
//!
//! Such a condition is called a clause. It is an operand of `&&` or `||`, the whole condition of an `if` or a guard
//! without such operators, or the result of a closure for a method that takes a predicate. The source does not show
//! which of the two values makes a check weaker. Valid and corrupted histories do.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::tokens::{Kind, Token, tokens};

/// Methods whose closures return a condition.
const PREDICATES: [&str; 12] = [
    "all",
    "any",
    "filter",
    "find",
    "is_err_and",
    "is_none_or",
    "is_ok_and",
    "is_some_and",
    "position",
    "rposition",
    "skip_while",
    "take_while",
];
/// Keywords after which an operator has no left operand.
const BEFORE_OPERAND: [&str; 9] = ["return", "if", "while", "match", "in", "else", "let", "break", "move"];

/// Comments that leave out the conditions of the next function or statement, because without them the check would still
/// refuse the same histories: with another message, or later.
const MARKERS: [&str; 2] = ["Text only:", "Shortcut:"];

/// A condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clause {
    pub file: String,
    pub line: usize,
    /// The function that contains it.
    pub function: String,
    pub text: String,
    pub span: Range<usize>,
    /// Whether a comment leaves it out.
    pub is_left_out: bool,
}

/// All conditions of a file, except for those in its tests. `is_check` decides by the body of a function whether it
/// belongs to a check.
pub fn find(file: &str, text: &str, is_check: impl Fn(&str) -> bool) -> Vec<Clause> {
    let end = text.find("#[cfg(test)]\nmod ").unwrap_or(text.len());
    let tokens = tokens(&text[..end]);
    let left_out = left_out(&text[..end], &tokens);
    let mut clauses = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        let Some((name, body)) = function(&tokens, at) else {
            at += 1;
            continue;
        };
        if is_check(&text[tokens[body.start].span.start..tokens[body.end - 1].span.end]) {
            let mut spans = BTreeSet::new();
            for index in body.clone() {
                spans.extend(
                    operands(&tokens, index).into_iter().flatten().map(|range| (range.start, range.end)),
                );
                spans.extend(condition(&tokens, index).map(|range| (range.start, range.end)));
            }
            clauses.extend(spans.into_iter().map(|(from, to)| {
                let span = tokens[from].span.start..tokens[to - 1].span.end;
                let line = text[..span.start].matches('\n').count() + 1;
                let parts: Vec<&str> = text[span.clone()].split_whitespace().collect();
                let (file, function, text) = (file.to_owned(), name.to_owned(), parts.join(" "));
                let is_left_out = left_out.iter().any(|left_out| left_out.contains(&span.start));
                Clause { file, line, function, text, span, is_left_out }
            }));
        }
        at = body.end;
    }
    clauses
}

/// The functions and statements that follow a marker, and the conditions of marks, which count what runs have seen.
fn left_out(text: &str, tokens: &[Token<'_>]) -> Vec<Range<usize>> {
    let markers = MARKERS.iter().flat_map(|marker| text.match_indices(marker));
    let item = |(at, _): (usize, &str)| {
        let from = tokens.partition_point(|token| token.span.start < at);
        let end = end_of_item(tokens, from);
        (from < end).then(|| tokens[from].span.start..tokens[end - 1].span.end)
    };
    let calls = (1..tokens.len()).filter(|at| tokens[at - 1].text == "hit_if" && tokens[*at].text == "(");
    let arguments = calls.map(|at| tokens[at].span.start..tokens[close_of(tokens, at)].span.end);
    markers.filter_map(item).chain(arguments).collect()
}

/// Where the function, statement or match arm that begins at index `from` ends.
fn end_of_item(tokens: &[Token<'_>], from: usize) -> usize {
    let visibility = tokens[from..].iter().take_while(|token| token.text != "fn" && token.text != "{");
    if let Some((_, body)) = function(tokens, from + visibility.count()) {
        return body.end;
    }
    let mut depth = 0;
    for at in from..tokens.len() {
        depth += depth_of(&tokens[at]);
        let continues = tokens.get(at + 1).is_some_and(|next| ["else", ".", "?"].contains(&next.text));
        let is_end = [";", ","].contains(&tokens[at].text) || tokens[at].text == "}" && !continues;
        if depth < 0 {
            return at;
        } else if depth == 0 && is_end {
            return at + 1;
        }
    }
    tokens.len()
}

/// The text of a file in which each condition can be forced, and the positions of the conditions in it: first byte, end
/// and number. `clauses` contains all conditions of this file with their numbers.
pub fn plant(text: &str, clauses: &[(usize, &Clause)]) -> (String, Vec<(usize, usize, usize)>) {
    // Position, whether the condition begins there, order at one position, and number.
    let mut inserts: Vec<(usize, bool, usize, usize)> = Vec::new();
    for (number, clause) in clauses {
        // If two conditions begin or end at one position, the longer one contains the other.
        let length = clause.span.end - clause.span.start;
        inserts.push((clause.span.start, true, usize::MAX - length, *number));
        inserts.push((clause.span.end, false, length, *number));
    }
    inserts.sort_unstable();
    let (mut planted, mut done) = (String::new(), 0);
    let (mut begins_at, mut positions) = (BTreeMap::new(), Vec::new());
    for (at, begins, _, number) in inserts {
        planted += &text[done..at];
        done = at;
        if begins {
            begins_at.insert(number, planted.len());
            planted += &format!("crate::clause::value({number}, ");
        } else {
            planted += ")";
            positions.push((begins_at[&number], planted.len(), number));
        }
    }
    (planted + &text[done..], positions)
}

/// The function whose `fn` is at this index: its name, and the tokens of its body, including the braces.
fn function<'a>(tokens: &[Token<'a>], at: usize) -> Option<(&'a str, Range<usize>)> {
    let [keyword, name] = tokens.get(at..at + 2)? else { return None };
    if keyword.text != "fn" || name.kind != Kind::Word {
        return None;
    }
    let open = (at..tokens.len()).find(|index| ["{", ";"].contains(&tokens[*index].text))?;
    (tokens[open].text == "{").then(|| (name.text, open..close_of(tokens, open) + 1))
}

/// The index of the bracket that closes the one at index `open`.
fn close_of(tokens: &[Token<'_>], open: usize) -> usize {
    let mut depth = 0_i32;
    for (at, token) in tokens.iter().enumerate().skip(open) {
        depth += depth_of(token);
        if depth == 0 {
            return at;
        }
    }
    tokens.len() - 1
}

/// 1 for an opening bracket, -1 for a closing one.
fn depth_of(token: &Token<'_>) -> i32 {
    match token.text {
        "(" | "[" | "{" => 1,
        ")" | "]" | "}" => -1,
        _ => 0,
    }
}

fn is_binary(tokens: &[Token<'_>], at: usize) -> bool {
    let is_operator = ["&&", "||"].contains(&tokens[at].text);
    let Some(before) = at.checked_sub(1).map(|before| &tokens[before]) else { return false };
    is_operator
        && match before.kind {
            Kind::Literal => true,
            Kind::Word => !BEFORE_OPERAND.contains(&before.text),
            Kind::Sign => [")", "]", "}", "?"].contains(&before.text),
        }
}

/// Both operands of the operator at this index, if there is one.
fn operands(tokens: &[Token<'_>], at: usize) -> [Option<Range<usize>>; 2] {
    if !is_binary(tokens, at) {
        return [None, None];
    }
    let from = start_of(tokens, at);
    let left = from.filter(|from| *from < at).map(|from| from..at);
    let is_pattern = tokens[at + 1].text == "let";
    let right = (!is_pattern).then(|| at + 1..end_of(tokens, at + 1));
    [left, right]
}

/// Where the operand before an operator begins. `None`: it is the expression of a `let` in a chain of conditions.
fn start_of(tokens: &[Token<'_>], end: usize) -> Option<usize> {
    let (mut at, mut depth) = (end, 0);
    while at > 0 {
        let token = &tokens[at - 1];
        // A block before the operand is a statement.
        if depth == 0 && token.text == "}" {
            break;
        }
        depth -= depth_of(token);
        let is_boundary = depth < 0
            || depth == 0
                && (is_end(token)
                    || token.text == ":"
                    || is_binary(tokens, at - 1)
                    || BEFORE_OPERAND.contains(&token.text));
        if is_boundary {
            break;
        }
        at -= 1;
    }
    let is_of_let = tokens[at - 1].text == "=" && is_in_chain(tokens, at - 1);
    (!is_of_let).then_some(at)
}

/// Whether the `=` at this index belongs to a `let` in a condition.
fn is_in_chain(tokens: &[Token<'_>], equals: usize) -> bool {
    let Some(pattern) = (0..equals).rev().find(|at| ["let", ";"].contains(&tokens[*at].text)) else {
        return false;
    };
    pattern > 0 && ["if", "while", "&&"].contains(&tokens[pattern - 1].text)
}

/// Tokens that end an operand on either side.
fn is_end(token: &Token<'_>) -> bool {
    let is_assignment =
        token.text.len() > 1 && token.text.ends_with('=') && !["==", "!=", "<=", ">="].contains(&token.text);
    token.kind == Kind::Sign && (is_assignment || [",", ";", "=>", "=", "|"].contains(&token.text))
}

/// Where the operand that begins at index `from` ends.
fn end_of(tokens: &[Token<'_>], from: usize) -> usize {
    let has_block = ["match", "if", "{", "unsafe"].contains(&tokens[from].text);
    let mut depth = 0;
    for at in from..tokens.len() {
        let token = &tokens[at];
        let opens_block = token.text == "{" && !has_block;
        let is_boundary =
            is_end(token) || is_binary(tokens, at) || opens_block || token.text == "else" && !has_block;
        if depth == 0 && (is_boundary || depth_of(token) < 0) {
            return at;
        }
        depth += depth_of(token);
    }
    tokens.len()
}

/// The condition without operators that begins after the token at this index: of an `if`, a guard, or a closure.
fn condition(tokens: &[Token<'_>], at: usize) -> Option<Range<usize>> {
    let from = match tokens[at].text {
        "if" => at + 1,
        "(" if PREDICATES.contains(&tokens[at.checked_sub(1)?].text) => {
            let bar = at + 1 + usize::from(tokens[at + 1].text == "move");
            let close =
                (tokens[bar].text == "|").then(|| (bar + 1..tokens.len()).find(|at| tokens[*at].text == "|"));
            close.flatten()? + 1
        }
        _ => return None,
    };
    let end = end_of(tokens, from);
    let is_simple = tokens[from].text != "let" && tokens[from].text != "{" && !is_binary(tokens, end);
    is_simple.then_some(from..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(body: &str) -> Vec<String> {
        let text = format!("fn f() {{ {body} }}");
        find("x.rs", &text, |_| true).into_iter().map(|clause| clause.text).collect()
    }

    #[test]
    fn operands_and_simple_conditions_are_clauses() {
        assert_eq!(
            texts("if a == b && !(c || d.e(f, g)) { h }"),
            ["a == b", "!(c || d.e(f, g))", "c", "d.e(f, g)"]
        );
        assert_eq!(texts("let x = a.b && c; if x { y }"), ["a.b", "c", "x"]);
        assert_eq!(texts("match a { Some(b) if b > 1 => c, _ => d }"), ["b > 1"]);
        assert_eq!(texts("a.iter().any(|b| b.c == 1)"), ["b.c == 1"]);
        assert_eq!(texts("a.iter().any(|b| b.c && d)"), ["b.c", "d"]);
        assert_eq!(texts("matches!(a, Some(b) if b.c) || e"), ["matches!(a, Some(b) if b.c)", "b.c", "e"]);
    }

    #[test]
    fn patterns_references_and_closures_are_not_clauses() {
        assert_eq!(texts("if let Some(a) = b && c { d }"), ["c"]);
        assert_eq!(texts("if a && let Some(b) = c { d }"), ["a"]);
        assert_eq!(texts("a(&&b, || c)"), Vec::<String>::new());
        assert_eq!(texts("for a in b { c }"), Vec::<String>::new());
        assert_eq!(texts("if a { return b; } c && d"), ["a", "c", "d"]);
    }

    #[test]
    fn marked_functions_and_statements_are_left_out() {
        let text = "fn f() { if a { b } // Shortcut: c\n if d { e } else { f(g && h) } i && j }
            /// Text only: k\n pub(super) fn l() -> R<(), E> { m && n }\n fn o() { p && q }";
        let clauses = find("x.rs", text, |_| true);
        let of = |is_left_out: bool| {
            let clauses = clauses.iter().filter(move |clause| clause.is_left_out == is_left_out);
            clauses.map(|clause| clause.text.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(of(false), ["a", "i", "j", "p", "q"]);
        assert_eq!(of(true), ["d", "g", "h", "m", "n"]);
    }

    #[test]
    fn nested_clauses_are_planted() {
        let text = "fn f() { (a || b) && c }";
        let clauses = find("x.rs", text, |_| true);
        let numbered: Vec<(usize, &Clause)> = clauses.iter().enumerate().collect();
        let (planted, positions) = plant(text, &numbered);
        assert_eq!(&planted[positions[0].0..positions[0].1], "crate::clause::value(1, a)");
        let planted = planted.replace("crate::clause::value", "v");
        assert_eq!(planted, "fn f() { v(0, (v(1, a) || v(2, b))) && v(3, c) }");
    }
}
