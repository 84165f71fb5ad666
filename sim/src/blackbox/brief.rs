//! Texts of the conflicts that a search finds. Most are never read, and values in them may be large. So the search
//! formats texts only after its result is known, and only those at the point where it got furthest.

use std::fmt::{self, Write};

/// Longest text of a conflict.
const BYTES_MAX: usize = 2000;

/// Whether the text will be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Formatting {
    Full,
    Skip,
}

/// `format!` that stops after `BYTES_MAX` bytes, and returns an empty text if it will not be read.
macro_rules! brief {
    ($formatting:expr, $($arguments:tt)*) => {
        $crate::blackbox::brief::text($formatting, format_args!($($arguments)*))
    };
}
pub(super) use brief;

struct Brief(String);

impl Write for Brief {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        self.0.push_str(more);
        // An error stops the formatting.
        if self.0.len() > BYTES_MAX { Err(fmt::Error) } else { Ok(()) }
    }
}

pub(super) fn text(formatting: Formatting, arguments: fmt::Arguments<'_>) -> String {
    let mut brief = Brief(String::new());
    if formatting == Formatting::Skip {
        return brief.0;
    }
    if brief.write_fmt(arguments).is_err() {
        brief.0.push_str("...");
    }
    brief.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_cut_and_short_ones_are_complete() {
        assert_eq!(brief!(Formatting::Full, "{:?} at {}", "key", 7), "\"key\" at 7");
        assert_eq!(brief!(Formatting::Skip, "{:?} at {}", "key", 7), "");
        let cut = brief!(Formatting::Full, "{:?} at {}", vec![0u8; 1 << 20], 7);
        assert!(cut.ends_with("...") && cut.len() < BYTES_MAX + 10, "{}", cut.len());
    }
}
