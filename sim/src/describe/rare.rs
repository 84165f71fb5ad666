//! Words for values that are too rare to have a sentence of their own.

use std::fmt::Debug;

/// Names the kind and the fields of a value: `MoveLeader { target: 7 }` becomes `move leader (target 7)`.
pub fn in_words(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    let mut words = String::new();
    let mut is_quoted = false;
    let mut previous = ' ';

    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => words.extend(['\\'].into_iter().chain(characters.next())),
            '"' => {
                // That is the mark of bytes.
                if !is_quoted && previous == 'b' {
                    words.pop();
                }
                is_quoted = !is_quoted;
                words.push('"');
            }
            _ if is_quoted => words.push(character),
            ':' => {}
            ' ' if previous == '{' => {}
            '_' => words.push(' '),
            '{' => words.push('('),
            '}' => words.replace_range(words.trim_end().len().., ")"),
            '(' | 'A'..='Z' if previous.is_ascii_lowercase() => {
                words.extend([' ', character.to_ascii_lowercase()])
            }
            _ => words.push(character.to_ascii_lowercase()),
        }
        previous = character;
    }
    words
}

#[cfg(test)]
mod tests {
    use holdfast_core::request::{DowngradeAction, Request};

    use super::*;

    #[test]
    fn names_become_words_and_texts_stay() {
        let request = Request::Downgrade { action: DowngradeAction::Enable, version: "A_\"{B".to_owned() };
        assert_eq!(in_words(&request), r#"downgrade (action enable, version "A_\"{B")"#);
        assert_eq!(in_words(&Request::MemberList { linearizable: true }), "member list (linearizable true)");
    }
}
