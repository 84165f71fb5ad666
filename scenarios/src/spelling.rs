//! Suggests the word that was meant.

/// `; did you mean ...?` with the known word that is most like `unknown`, or an empty text if none is similar.
pub fn did_you_mean<'a>(unknown: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(unknown, known).map_or(String::new(), |word| format!("; did you mean `{word}`?"))
}

pub fn nearest<'a>(unknown: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let slips_max = match unknown.len() {
        ..3 => return None,
        3..8 => 1,
        8.. => 2,
    };

    let candidates =
        known.into_iter().filter(|word| *word != unknown && word.len().abs_diff(unknown.len()) <= slips_max);
    let (slips, word) = candidates.map(|word| (strsim::osa_distance(unknown, word), word)).min()?;
    (slips <= slips_max).then_some(word)
}
