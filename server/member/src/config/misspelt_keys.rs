//! Finds unknown keys in the config file. They may be misspelt, wrongly indented, or of another release.
//!
//! etcd ignores such keys, so users do not notice that a quota or a TLS setting is missing.

use super::flags::{FILE_ONLY, FLAGS};
use super::suggest::{self, did_you_mean, nearest};
use super::table::{FILE_ONLY_UNSUPPORTED, find as find_flag};
use super::yaml::{YamlEntry, YamlNode};

/// Prefix of top-level keys that are not reported. Docker Compose and others use them to define values for `<<`.
const EXTENSION: &str = "x-";
/// The search ends after so many findings, since each one is compared with all known keys.
const FOUND_MAX: usize = 100;
/// Only so much of a key is shown and compared. All known keys are shorter.
const KEY_BYTES_MAX: usize = 100;

/// Returns the unknown keys with their line numbers and suggestions, in the order of the file.
pub fn find(root: &YamlNode) -> Vec<(usize, String)> {
    let paths = FLAGS.iter().chain(FILE_ONLY).map(|flag| flag.file_key).chain(FILE_ONLY_UNSUPPORTED);
    let known: Vec<&'static str> = paths.filter(|path| !path.is_empty()).collect();
    let mut found = Vec::new();
    visit(root.entries(), "", &known, &mut found);
    found.sort();
    found.dedup();
    found
}

/// `section`: path of the section that contains these entries, with a `/` at its end; empty at the top level.
fn visit(entries: &[YamlEntry], section: &str, known: &[&'static str], found: &mut Vec<(usize, String)>) {
    // The previous entry, if it is a section without entries: the entries after it may be wrongly indented.
    let mut empty_section: Option<&YamlEntry> = None;
    for (at, entry) in entries.iter().enumerate() {
        if found.len() >= FOUND_MAX {
            return;
        }
        let shown = &entry.key[..entry.key.floor_char_boundary(KEY_BYTES_MAX)];
        let key = shown.to_lowercase();
        let path = format!("{section}{key}");
        let subsection = format!("{path}/");
        if known.contains(&path.as_str()) {
            let is_repeated = |later: &&YamlEntry| later.key.eq_ignore_ascii_case(&key) && !later.is_merged;
            if !entry.is_merged
                && let Some(later) = entries[at + 1..].iter().find(is_repeated)
            {
                let text = format!("{}: has no effect, because line {} repeats it", entry.key, later.line);
                found.push((entry.line, text));
            }
        } else if known.iter().any(|known| known.starts_with(&subsection)) {
            empty_section = Some(entry).filter(|entry| entry.value.is_null());
            visit(entry.value.entries(), &subsection, known, found);
        } else if !(section.is_empty() && key.starts_with(EXTENSION)) {
            let advice = advice(&key, section, empty_section, known);
            found.push((entry.line, format!("{shown}: unknown{advice}")));
        }
    }
}

fn advice(key: &str, section: &str, empty_section: Option<&YamlEntry>, known: &[&'static str]) -> String {
    if let Some(parent) = empty_section {
        let path = format!("{section}{}/{key}", parent.key.to_lowercase());
        if known.contains(&path.as_str()) {
            return format!("; indent it to put it into {} (line {})", parent.key, parent.line);
        }
    }
    let has_key = |path: &&&str| path.rsplit('/').next() == Some(key);
    let other_paths: Vec<&str> = known.iter().filter(has_key).copied().collect();
    if other_paths.contains(&key) {
        return "; it belongs at the top level, without indentation".to_owned();
    }
    if !other_paths.is_empty() {
        let sections = other_paths.iter().filter_map(|path| path.rsplit_once('/'));
        let sections: Vec<String> = sections.map(|(section, _)| section.replace('/', ".")).collect();
        return format!("; it belongs in {}", sections.join(" or "));
    }
    // Settings in a section have other names in the config file than on the command line.
    match find_flag(key).map(|flag| flag.file_key) {
        Some("") => {
            return format!(
                "; it can be set only by the flag --{key}, which cannot be combined with a config file"
            );
        }
        Some(path) => return format!("; the config file calls it {}", path.replace('/', ".")),
        None => {}
    }
    let keys_of_section = known.iter().filter_map(|path| path.strip_prefix(section)?.split('/').next());
    let suggestion = nearest(key, keys_of_section).map(str::to_owned);
    did_you_mean(suggestion.or_else(|| suggest::flag(key).map(|flag| in_file(&flag))))
}

/// A flag as it is written in the config file: `--feature-gates=X=true` -> `feature-gates: X=true`.
fn in_file(flag: &str) -> String {
    let name = flag.trim_start_matches('-');
    match name.split_once('=') {
        Some((name, value)) => format!("{name}: {value}"),
        None => find_flag(name).map_or(name, |flag| flag.file_key).replace('/', "."),
    }
}

#[cfg(test)]
mod tests {
    use super::super::yaml;
    use super::*;

    fn found(text: &str) -> Vec<String> {
        let root = yaml::parse(text).expect("the YAML is valid").expect("there is a document");
        find(&root).into_iter().map(|(line, text)| format!("{line}: {text}")).collect()
    }

    #[test]
    fn misspelt_keys_are_reported_with_a_suggestion() {
        let text = "name: a\nquota-backend-byte: 1\nData_Dir: d\nclient-transport-securty:\n  cert-file: c\n\
                    peer-transport-security:\n  cert-fil: c\nfoo: 1\n";
        assert_eq!(
            found(text),
            [
                "2: quota-backend-byte: unknown; did you mean quota-backend-bytes?",
                "3: Data_Dir: unknown; did you mean data-dir?",
                "4: client-transport-securty: unknown; did you mean client-transport-security?",
                "7: cert-fil: unknown; did you mean cert-file?",
                "8: foo: unknown",
            ]
        );
    }

    #[test]
    fn keys_in_the_wrong_section_are_reported_with_the_right_one() {
        let text = "client-transport-security:\ncert-file: c\npeer-transport-security:\n  client-cert-auth: true\n  \
                    data-dir: d\ntrusted-ca-file: ca\nreuse-port: true\n";
        assert_eq!(
            found(text),
            [
                "2: cert-file: unknown; indent it to put it into client-transport-security (line 1)",
                "5: data-dir: unknown; it belongs at the top level, without indentation",
                "6: trusted-ca-file: unknown; it belongs in client-transport-security or peer-transport-security",
                "7: reuse-port: unknown; it belongs in socket-options",
            ]
        );
    }

    #[test]
    fn names_of_flags_and_of_older_releases_are_reported_with_the_current_key() {
        let text = "peer-transport-security: {peer-client-cert-auth: true}\nraft-read-timeout: 5s\n\
                    experimental-initial-corrupt-check: true\nexperimental-corrupt-check-time: 1h\nenable-v2: true\n";
        assert_eq!(
            found(text),
            [
                "1: peer-client-cert-auth: unknown; the config file calls it peer-transport-security.client-cert-auth",
                "2: raft-read-timeout: unknown; it can be set only by the flag --raft-read-timeout, which cannot be \
                 combined with a config file",
                "3: experimental-initial-corrupt-check: unknown; did you mean feature-gates: InitialCorruptCheck=true?",
                "4: experimental-corrupt-check-time: unknown; did you mean corrupt-check-time?",
                "5: enable-v2: unknown",
            ]
        );
    }

    #[test]
    fn repeated_keys_are_reported_but_merged_ones_are_not() {
        assert_eq!(
            found("name: a\nmax-wals: 1\nName: b\n"),
            ["1: name: has no effect, because line 3 repeats it"]
        );
        let text = "x-tls: &tls {cert-file: c}\nclient-transport-security:\n  <<: *tls\n  cert-file: d\n";
        assert_eq!(found(text), Vec::<String>::new());
    }
}
