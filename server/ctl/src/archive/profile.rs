//! The profile in `~/.aws/config` and `~/.aws/credentials`.

use std::collections::BTreeMap;
use std::env;
use std::path::PathBuf;

use holdfast_api::text_file::{self, TextFileError};

#[derive(Debug)]
pub struct Profile {
    pub name: String,
    /// A variable has chosen the profile or its credentials, so it is a mistake if it has no keys.
    pub is_named: bool,
    settings: BTreeMap<String, String>,
}

pub fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

impl Profile {
    /// Errors: a file cannot be read, although it exists or a variable names it.
    pub fn read() -> Result<Profile, TextFileError> {
        let chosen = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
        let is_named = chosen.is_some() || variable("AWS_SHARED_CREDENTIALS_FILE").is_some();
        let name = chosen.unwrap_or_else(|| "default".to_owned());

        let config = read_file("AWS_CONFIG_FILE", "config")?;
        let credentials = read_file("AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        Ok(Profile { settings: settings_of(&name, &config, &credentials), name, is_named })
    }

    pub fn get(&self, setting: &str) -> Option<&str> {
        self.settings.get(setting).map(String::as_str)
    }
}

fn read_file(path_variable: &str, name: &str) -> Result<String, TextFileError> {
    let usual =
        || Some(PathBuf::from(variable("HOME")?).join(".aws").join(name)).filter(|path| path.exists());
    let Some(path) = variable(path_variable).map(PathBuf::from).or_else(usual) else {
        return Ok(String::new());
    };

    text_file::read(&path)
}

fn settings_of(profile: &str, config: &str, credentials: &str) -> BTreeMap<String, String> {
    let mut settings = section(config, &[profile]);
    settings.extend(section(config, &["profile", profile]));
    settings.extend(section(credentials, &[profile]));

    if let Some(services) = settings.get("services") {
        settings.extend(section(config, &["services", services]));
    }
    settings
}

/// The settings under a heading. Of those that are indented under the name of a service, only those of S3 count.
fn section(text: &str, heading: &[&str]) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    let mut is_inside = false;
    // The indentation of the line that has begun the settings of another service.
    let mut other_service = None;

    for line in text.lines() {
        let indentation = line.len() - line.trim_start().len();
        let line = line.trim();

        if let Some((words, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = words.split_whitespace().eq(heading.iter().flat_map(|word| word.split(' ')));
            other_service = None;
        } else if let Some((name, value)) = line.split_once(['=', ':'])
            && is_inside
            && !line.starts_with(['#', ';'])
            && other_service.is_none_or(|outer| indentation <= outer)
        {
            let name = name.trim().to_lowercase();
            other_service = (value.is_empty() && name != "s3").then_some(indentation);
            settings.extend((!value.is_empty()).then(|| (name, value.trim().to_owned())));
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_profile_and_its_service_are_read() {
        let config = "[default]\nregion: a\n[profile  backup]\nservices = own\n\
                      [services own]\ns3 =\n  endpoint_url = right\nsts =\n  endpoint_url = wrong\n";
        let credentials = "[default]\r\nKEY=a\r\n# token = old\r\n\r\n[backup] ; nightly\ntoken = c=\n";
        let read = |profile| format!("{:?}", settings_of(profile, config, credentials));

        assert_eq!(read("default"), r#"{"key": "a", "region": "a"}"#);
        assert_eq!(read("backup"), r#"{"endpoint_url": "right", "services": "own", "token": "c="}"#);
        assert_eq!(read("back"), "{}");
    }
}
