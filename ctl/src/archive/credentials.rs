//! Finds the credentials for S3 where the tools of AWS look for them.

use std::path::PathBuf;
use std::{env, fs};

use holdfast_api::go::system::error_text;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};

/// The settings that a profile can contain. Their names there are those of the library.
const KEYS: [Setting; 3] = [Setting::AccessKeyId, Setting::SecretAccessKey, Setting::Token];

const NONE: &str = "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
                    AWS_SHARED_CREDENTIALS_FILE, or pass --s3-instance-credentials to ask the metadata service";

pub fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Completes the settings from the environment. Errors: the library would ask a metadata service without permission.
pub fn add(mut builder: AmazonS3Builder, may_ask_instance: bool) -> Result<AmazonS3Builder, String> {
    let has = |builder: &AmazonS3Builder, setting| builder.get_config_value(&setting).is_some();
    let has_role = has(&builder, Setting::WebIdentityTokenFile) && has(&builder, Setting::RoleArn);
    if !has_role && !has(&builder, Setting::AccessKeyId) {
        for (setting, value) in read_profile()? {
            builder = builder.with_config(setting, value);
        }
    }
    if !has_role && !has(&builder, Setting::AccessKeyId) && !may_ask_instance {
        return Err(NONE.to_owned());
    }
    // A Secret that was made from a file often ends with a line break, which no header may contain.
    for setting in KEYS.into_iter().chain([Setting::Region]) {
        let Some(value) = builder.get_config_value(&setting) else { continue };
        if value.trim().contains(char::is_control) {
            return Err(format!("{} contains a control character", setting.as_ref().to_uppercase()));
        }
        builder = builder.with_config(setting, value.trim());
    }
    Ok(builder)
}

/// Errors: a file or a profile was named, and has no key.
fn read_profile() -> Result<Vec<(Setting, String)>, String> {
    let profile = variable("AWS_PROFILE");
    let file = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
    let is_named = profile.is_some() || file.is_some();
    let file = file.or_else(|| Some(PathBuf::from(variable("HOME")?).join(".aws/credentials")));
    let Some(file) = file.filter(|file| is_named || file.exists()) else { return Ok(Vec::new()) };
    let text = fs::read_to_string(&file)
        .map_err(|error| format!("read {}: {}", file.display(), error_text(&error)))?;
    let profile = profile.as_deref().unwrap_or("default");
    let settings = parse_profile(&text, profile);
    if is_named && !settings.iter().any(|(setting, _)| *setting == Setting::AccessKeyId) {
        return Err(format!("{} has no aws_access_key_id in a section [{profile}]", file.display()));
    }
    Ok(settings)
}

fn parse_profile(text: &str, profile: &str) -> Vec<(Setting, String)> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let heading = format!("[{profile}]");
    let section = lines
        .skip_while(|line| !line.starts_with(&heading))
        .skip(1)
        .take_while(|line| !line.starts_with('['));
    let parse = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let setting = KEYS.into_iter().find(|setting| name.trim().eq_ignore_ascii_case(setting.as_ref()))?;
        Some((setting, value.trim().to_owned()))
    };
    section.filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_profile_is_read() {
        let text = "\u{feff}[default]\r\nAWS_ACCESS_KEY_ID=a\r\n# aws_session_token = old\r\n\r\n\
                    [backup] ; nightly\naws_access_key_id = b\naws_session_token = c=\n";
        assert_eq!(parse_profile(text, "default"), [(Setting::AccessKeyId, "a".into())]);
        assert_eq!(
            parse_profile(text, "backup"),
            [(Setting::AccessKeyId, "b".into()), (Setting::Token, "c=".into())]
        );
        assert_eq!(parse_profile(text, "back"), []);
    }

    #[test]
    fn line_breaks_do_not_reach_a_header() {
        let add = |id| add(AmazonS3Builder::new().with_access_key_id(id), false);
        assert_eq!(add("a\n").expect("valid").get_config_value(&Setting::AccessKeyId).as_deref(), Some("a"));
        assert_eq!(add("a\nb").err().as_deref(), Some("AWS_ACCESS_KEY_ID contains a control character"));
    }
}
