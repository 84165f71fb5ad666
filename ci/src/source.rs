//! Parses as much of Rust as is needed to separate code from comments, strings and tests.

/// Replaces comments, strings and characters with spaces. Line breaks stay, so that offsets and line numbers do not
/// change.
/// Shape: as many characters as `text`.
pub fn code(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let mut out = String::with_capacity(text.len());
    let mut at = 0;
    while at < chars.len() {
        let end = skip(&chars, at);
        if end == at {
            out.push(chars[at]);
            at += 1;
        } else {
            out.extend(chars[at..end].iter().map(|c| if *c == '\n' { '\n' } else { ' ' }));
            at = end;
        }
    }
    out
}

/// The end of the comment, string or character that begins at `at`; `at` if there is none.
fn skip(chars: &[char], at: usize) -> usize {
    let next = chars.get(at + 1).copied();
    let after_word = at > 0 && is_word(chars[at - 1]);
    match chars[at] {
        '/' if next == Some('/') => find(chars, at, |rest| rest[0] == '\n'),
        '/' if next == Some('*') => skip_block(chars, at),
        '"' => skip_string(chars, at + 1),
        'r' | 'b' | 'c' if !after_word => match raw_quote(chars, at) {
            Some((quote, hashes)) => {
                let is_end = |rest: &[char]| {
                    rest[0] == '"' && rest.len() > hashes && rest[1..=hashes].iter().all(|c| *c == '#')
                };
                (find(chars, quote + 1, is_end) + 1 + hashes).min(chars.len())
            }
            None => at,
        },
        '\'' if next == Some('\\') => (find(chars, at + 3, |rest| rest[0] == '\'') + 1).min(chars.len()),
        '\'' if chars.get(at + 2) == Some(&'\'') => at + 3,
        _ => at,
    }
}

/// The first position from `from` on for which `is_there` is true, or else the end.
fn find(chars: &[char], from: usize, is_there: impl Fn(&[char]) -> bool) -> usize {
    (from..chars.len()).find(|at| is_there(&chars[*at..])).unwrap_or(chars.len())
}

fn skip_block(chars: &[char], start: usize) -> usize {
    let (mut at, mut depth) = (start, 0);
    while at + 1 < chars.len() {
        match (chars[at], chars[at + 1]) {
            ('/', '*') => depth += 1,
            ('*', '/') => depth -= 1,
            _ => {
                at += 1;
                continue;
            }
        }
        at += 2;
        if depth == 0 {
            return at;
        }
    }
    chars.len()
}

fn skip_string(chars: &[char], start: usize) -> usize {
    let mut at = start;
    while at < chars.len() {
        match chars[at] {
            '\\' => at += 2,
            '"' => return at + 1,
            _ => at += 1,
        }
    }
    chars.len()
}

/// The position of the opening quote of a raw string whose prefix begins at `at`, and its number of hashes.
fn raw_quote(chars: &[char], at: usize) -> Option<(usize, usize)> {
    let r = if chars[at] == 'r' { at } else { at + 1 };
    if chars.get(r) != Some(&'r') {
        return None;
    }
    let quote = find(chars, r + 1, |rest| rest[0] != '#');
    (chars.get(quote) == Some(&'"')).then_some((quote, quote - r - 1))
}

pub fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Like `code`, but also removes everything under `#[cfg(test)]`, except for its line breaks.
pub fn code_without_tests(text: &str) -> String {
    let mut code = code(text);
    while let Some(start) = code.find("#[cfg(test)]").or_else(|| code.find("#[cfg(all(test,")) {
        let item = item(&code[start..]);
        let line_breaks: String = item.matches('\n').collect();
        code.replace_range(start..start + item.len(), &line_breaks);
    }
    code
}

/// The item at the start of `code`, up to the end of its body or its semicolon.
fn item(code: &str) -> &str {
    let mut depth = 0;
    let end = code.find(|c| {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
        depth <= 0 && matches!(c, ';' | '}')
    });
    end.map_or(code, |end| &code[..=end])
}

/// Each occurrence of one of `words` as a whole word, with its offset.
pub fn words<'a>(code: &'a str, words: &'a [&str]) -> impl Iterator<Item = (usize, &'a str)> {
    let found = words.iter().flat_map(|word| code.match_indices(word));
    found
        .filter(|(at, word)| !code[..*at].ends_with(is_word) && !code[at + word.len()..].starts_with(is_word))
}

/// The names that follow `root` in paths, each with the offset of that root.
pub fn names_after<'a>(code: &'a str, root: &'a str) -> impl Iterator<Item = (usize, &'a str)> {
    code.match_indices(root)
        .flat_map(|(at, root)| first_names(&code[at + root.len()..]).into_iter().map(move |name| (at, name)))
}

/// The first name of the path at the start of `code`, or of each path in its braces.
fn first_names(code: &str) -> Vec<&str> {
    let mut starts = Vec::new();
    let mut depth = 0;
    for (at, c) in code.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ if depth == 0 => starts.push(at),
            _ => {}
        }
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(c, '{' | ',') {
            starts.push(at + 1);
        }
    }
    starts.into_iter().filter_map(|at| code[at..].trim_start().split(|c| !is_word(c)).next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_strings_are_not_code() {
        let text =
            "a // b\n/* c /* d */ e */ f \"g\\\" h\" i r#\"j\" k\"# l b\"m\" 'n' '\\'' 'o: &'o str br\"p\" q";
        assert_eq!(code(text).split_whitespace().collect::<Vec<_>>().join(" "), "a f i l b 'o: &'o str q");
        assert_eq!(code(text).chars().count(), text.chars().count());
        assert_eq!(code("for_r\"x\" y").trim(), "for_r    y");
        assert_eq!(code("\"open\n").len(), 6);
    }

    #[test]
    fn tests_are_not_code_either() {
        let text = "use a;\n#[cfg(test)]\n#[path = \"x\"]\nmod tests {\n fn b() { [1] }\n}\nfn c() {}\n#[cfg(test)]\n\
            mod d;\ne";
        let words = code_without_tests(text);
        assert_eq!(words.split_whitespace().collect::<Vec<_>>().join(" "), "use a; fn c() {} e");
    }
}
