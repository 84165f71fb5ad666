//! Searches sorted items whose positions can be estimated. Most searches look at two or three items.

/// Returns the number of items for which `is_before` is true. They precede all others. `guess`: the estimate, from
/// which the search moves away in doubled steps.
pub(super) fn position(guess: usize, len: usize, is_before: impl Fn(usize) -> bool) -> usize {
    // The result is at least `low` and at most `high`, after the loops.
    let (mut low, mut high) = (guess.min(len), guess.min(len));
    let mut step = 1;
    while low > 0 && !is_before(low - 1) {
        high = low - 1;
        low = high.saturating_sub(step);
        step *= 2;
    }
    while high < len && is_before(high) {
        low = high + 1;
        high = (low + step).min(len);
        step *= 2;
    }
    while low < high {
        let middle = (low + high) / 2;
        if is_before(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// Estimates the position of a number among `len` evenly distributed ones. `offset`: its distance from the first one;
/// `span`: that of the last one.
pub(super) fn guess(offset: u64, span: u64, len: usize) -> usize {
    // 32 bits are precise enough, and their product with the length fits in 64.
    let excess = (u64::BITS - span.leading_zeros()).saturating_sub(32);
    let offset = offset >> excess;
    let span = (span >> excess).max(1);
    (offset * len as u64 / span) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guess_leads_to_the_position() {
        for len in 0..40 {
            for expected in 0..=len {
                for guess in 0..50 {
                    assert_eq!(position(guess, len, |at| at < expected), expected);
                }
            }
        }
    }

    #[test]
    fn guesses_of_even_distributions_are_exact() {
        for shift in [0, 20, 40, 53] {
            let guesses = (0..=10).map(|n| guess(n << shift, 1000 << shift, 1000));
            assert!(guesses.eq(0..=10), "{shift}");
        }
        assert_eq!((guess(0, 0, 9), guess(u64::MAX, u64::MAX, 9)), (0, 9));
    }

    #[test]
    fn good_guess_needs_few_steps() {
        for (expected, guess) in [(500, 500), (500, 501), (500, 499), (0, 0), (1000, 1000)] {
            let steps = std::cell::Cell::new(0);
            let is_before = |at| {
                steps.set(steps.get() + 1);
                at < expected
            };
            assert_eq!(position(guess, 1000, is_before), expected);
            assert!(steps.get() <= 4, "{} steps from {guess} to {expected}", steps.get());
        }
    }
}
