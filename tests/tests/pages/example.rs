//! The examples of a page, and the comparison of what they show with what they print.

/// A `sh` block of a page, and the `text` blocks that follow it. A block that is marked `sh untested` is no example.
#[derive(Clone)]
pub struct Example {
    pub script: String,
    shown: Vec<String>,
}

/// How the numbers in the output of a page are compared.
#[derive(Clone, Copy)]
pub enum Numbers {
    /// Numbers, ids and times differ between runs.
    Masked,
    Exact,
}

/// The examples in the text of a page.
pub fn examples(text: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let mut block = None;
    let mut is_tested = true;
    for line in text.lines() {
        match (line.strip_prefix("```"), block) {
            (Some(language), None) => {
                block = Some(language);
                if language == "sh" {
                    examples.push(Example { script: String::new(), shown: Vec::new() });
                    is_tested = true;
                } else if language == "sh untested" {
                    is_tested = false;
                }
            }
            (Some(_), Some(_)) => block = None,
            (None, Some("sh")) => {
                let script = &mut examples.last_mut().expect("added at its first line").script;
                script.push_str(line);
                script.push('\n');
            }
            (None, Some("text")) if is_tested && !["", "..."].contains(&line) => {
                examples.last_mut().expect("output follows a script").shown.push(line.to_owned());
            }
            _ => {}
        }
    }
    examples
}

impl Example {
    /// The same commands, which may print anything and fail.
    pub fn unchecked(&self) -> Example {
        Example { script: format!("{{\n{}}} >> unchecked.log 2>&1; true\n", self.script), shown: Vec::new() }
    }

    /// Checks that each line that the page shows has its own line in `output`, in any order, and that the page shows
    /// every error. If the page shows nothing, the script must have succeeded.
    pub fn check(&self, output: &str, has_succeeded: bool, numbers: Numbers) -> Result<(), String> {
        let mut lines: Vec<String> = output.lines().map(|line| numbers.comparable(line)).collect();
        for shown in &self.shown {
            let parts: Vec<String> = shown.split("...").map(|part| numbers.comparable(part)).collect();
            let at = lines.iter().position(|line| consists_of(line, &parts));
            lines.remove(at.ok_or_else(|| format!("prints no line like `{shown}`"))?);
        }
        if lines.iter().any(|line| line.starts_with("Error:") || line.ends_with("command not found")) {
            return Err("prints an error that the page does not show".to_owned());
        }
        if self.shown.is_empty() && !has_succeeded {
            return Err("fails".to_owned());
        }
        Ok(())
    }
}

impl Numbers {
    /// A line without what may differ between runs, such as the padding of table columns.
    fn comparable(self, line: &str) -> String {
        let line = match self {
            Numbers::Masked => masked(line),
            Numbers::Exact => line.to_owned(),
        };
        line.replace('─', "").split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

/// A line with 0 for each number, id and time.
fn masked(line: &str) -> String {
    let mut masked = String::new();
    let mut word = String::new();
    for character in line.chars().chain([' ']) {
        if character.is_alphanumeric() || character == '.' {
            word.push(character);
            continue;
        }
        // Leading zeros are not printed.
        let is_id = word.chars().all(|c| c.is_ascii_hexdigit())
            && (word.len() >= 8 || word.contains(|c: char| c.is_ascii_digit()));
        let is_number = word.starts_with(|c: char| c.is_ascii_digit());
        masked.push_str(if is_id || is_number { "0" } else { &word });
        masked.push(character);
        word.clear();
    }
    masked
}

/// Whether a line consists of these parts, with any text between them. A page writes `...` for such text.
fn consists_of(line: &str, parts: &[String]) -> bool {
    let [first, .., last] = parts else { return line == parts[0] };
    let mut rest = line;
    for part in parts {
        let Some(at) = rest.find(part.as_str()) else { return false };
        rest = &rest[at + part.len()..];
    }
    line.starts_with(first.as_str()) && line.ends_with(last.as_str())
}

#[test]
fn output_must_have_each_shown_line_and_no_other_error() {
    let example = &examples("```sh\nput\n```\n```text\nOK\nOK\nlease 7 ... granted\n```")[0];
    let is_accepted = |output, numbers| example.check(output, true, numbers).is_ok();
    assert!(is_accepted("lease 1f was granted\nOK\nmore\nOK", Numbers::Masked));
    assert!(!is_accepted("lease 1f was granted\nOK\nOK", Numbers::Exact));
    assert!(!is_accepted("lease 7 was granted\nOK", Numbers::Masked));
    assert!(!is_accepted("lease 7 was granted\nOK\nOK\nError: no leader", Numbers::Masked));
    assert!(examples("```sh\nput\n```")[0].check("", false, Numbers::Masked).is_err());
}
