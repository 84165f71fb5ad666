//! Parses numbers and booleans like Go's `strconv`, with the same error texts.

use thiserror::Error;

use super::quote::quoted;

/// Why a text is no number, in the words of `strconv`.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("strconv.{function}: parsing {}: {fault}", quoted(.text.as_bytes()))]
pub struct NumberError {
    function: &'static str,
    text: String,
    pub fault: NumberFault,
}

/// What is wrong with a number. Source: Go strconv (ErrSyntax, ErrRange).
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum NumberFault {
    #[error("invalid syntax")]
    Syntax,
    #[error("value out of range")]
    Range,
}

impl NumberFault {
    fn of(self, function: &'static str, text: &str) -> NumberError {
        NumberError { function, text: text.to_owned(), fault: self }
    }
}

/// Like `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Result<bool, NumberError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(NumberFault::Syntax.of("ParseBool", text)),
    }
}

/// Like `strconv.ParseUint`, for the size of `T`. With base 0, the text is decimal or has the prefix `0x`, `0o`, `0b`
/// or `0`, and underscores are allowed between digits and after a prefix.
pub fn parse_uint<T: TryFrom<u64>>(text: &str, base: u32) -> Result<T, NumberError> {
    let number = magnitude(text, base).and_then(|number| T::try_from(number).map_err(|_| NumberFault::Range));
    number.map_err(|fault| fault.of("ParseUint", text))
}

/// Like `strconv.ParseInt` for 64 bits: an optional sign, and a number for `parse_uint`.
pub fn parse_int(text: &str, base: u32) -> Result<i64, NumberError> {
    let (sign, digits) = match text.as_bytes().first() {
        Some(b'-') => (-1, &text[1..]),
        Some(b'+') => (1, &text[1..]),
        _ => (1, text),
    };
    let signed = |number: u64| i64::try_from(sign * i128::from(number)).map_err(|_| NumberFault::Range);
    magnitude(digits, base).and_then(signed).map_err(|fault| fault.of("ParseInt", text))
}

fn magnitude(text: &str, base: u32) -> Result<u64, NumberFault> {
    let lower = text.to_ascii_lowercase();
    let (radix, digits) = match (base, lower.as_bytes()) {
        (0, [b'0', b'x', ..]) => (16, without_underscores(&lower[2..])?),
        (0, [b'0', b'o', ..]) => (8, without_underscores(&lower[2..])?),
        (0, [b'0', b'b', ..]) => (2, without_underscores(&lower[2..])?),
        (0, [b'0', _, ..]) => (8, without_underscores(&lower[1..])?),
        (0, [b'_', ..]) => return Err(NumberFault::Syntax),
        (0, _) => (10, without_underscores(&lower)?),
        _ => (base, lower),
    };
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)) {
        return Err(NumberFault::Syntax);
    }
    u64::from_str_radix(&digits, radix).map_err(|_| NumberFault::Range)
}

/// Removes underscores. Two in a row, or one at the end, are a syntax error.
fn without_underscores(digits: &str) -> Result<String, NumberFault> {
    if digits.ends_with('_') || digits.contains("__") {
        return Err(NumberFault::Syntax);
    }
    Ok(digits.replace('_', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault<T>(result: Result<T, NumberError>) -> Option<NumberFault> {
        result.err().map(|error| error.fault)
    }

    #[test]
    fn numbers_have_the_syntax_of_go() {
        for (text, number) in [
            ("0", 0),
            ("10", 10),
            ("0x1F", 31),
            ("0o17", 15),
            ("017", 15),
            ("0b101", 5),
            ("0x_ff_ff", 65535),
            ("1_000", 1000),
        ] {
            assert_eq!(parse_uint::<u64>(text, 0), Ok(number), "{text}");
        }
        for text in ["", "x", "-1", "+1", "_1", "1_", "08", "0x", "0x__1", "0x1_", " 1", "1.0"] {
            assert_eq!(fault(parse_uint::<u64>(text, 0)), Some(NumberFault::Syntax), "{text}");
        }
    }

    #[test]
    fn numbers_outside_of_the_range_are_refused() {
        assert_eq!(fault(parse_uint::<u32>("4294967296", 0)), Some(NumberFault::Range));
        assert_eq!(fault(parse_uint::<u64>("18446744073709551616", 0)), Some(NumberFault::Range));
        assert_eq!(parse_int("-9223372036854775808", 0), Ok(i64::MIN));
        assert_eq!(fault(parse_int("9223372036854775808", 0)), Some(NumberFault::Range));
    }

    #[test]
    fn given_base_allows_no_prefix_and_no_underscore() {
        assert_eq!(parse_int("32695410dcc0ca06", 16), Ok(0x3269_5410_dcc0_ca06));
        for text in ["0x10", "1_0", "--1", ""] {
            assert_eq!(fault(parse_int(text, 10)), Some(NumberFault::Syntax), "{text}");
        }
    }

    #[test]
    fn errors_have_the_texts_of_go() {
        let error = parse_int("99999999999999999999", 10).expect_err("it is too large");
        assert_eq!(
            error.to_string(),
            "strconv.ParseInt: parsing \"99999999999999999999\": value out of range"
        );
        let error = parse_uint::<u64>("-1", 16).expect_err("it is negative");
        assert_eq!(error.to_string(), "strconv.ParseUint: parsing \"-1\": invalid syntax");
        let error = parse_bool("yes").expect_err("Go does not know this word");
        assert_eq!(error.to_string(), "strconv.ParseBool: parsing \"yes\": invalid syntax");
    }
}
