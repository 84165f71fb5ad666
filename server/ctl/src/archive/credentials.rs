//! Finds the credentials for S3 where the tools of AWS look for them.

use std::sync::{Arc, Mutex};

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential};

use super::profile::Profile;
use super::s3::S3SetupError;

/// With one of these settings, the tools of AWS would act as another user than that of the profile's keys.
const UNSUPPORTED: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

/// The keys of the profile, which are read for each request. While their file is being replaced, the last ones count.
#[derive(Debug)]
struct ProfileKeys(Mutex<Arc<AwsCredential>>);

/// Adds the credentials. Errors: the library would ask a metadata service without permission.
pub fn add(
    builder: AmazonS3Builder,
    profile: &Profile,
    may_ask_instance: bool,
) -> Result<AmazonS3Builder, S3SetupError> {
    let builder = without_line_breaks(builder)?;
    let has = |setting| builder.get_config_value(&setting).is_some();
    if has(Setting::AccessKeyId) || (has(Setting::WebIdentityTokenFile) && has(Setting::RoleArn)) {
        return Ok(builder);
    }

    let name = &profile.name;
    if let Some(setting) = UNSUPPORTED.into_iter().find(|setting| profile.get(setting).is_some()) {
        return Err(S3SetupError::Unsupported { profile: name.clone(), setting });
    }

    match keys_of(profile) {
        Some(keys) => {
            let builder = builder.with_access_key_id(&keys.key_id);
            Ok(builder.with_credentials(Arc::new(ProfileKeys(Mutex::new(keys)))))
        }
        None if may_ask_instance => Ok(builder),
        None if profile.is_named => Err(S3SetupError::NoKeys { profile: name.clone() }),
        None => Err(S3SetupError::NoCredentials),
    }
}

/// A Secret that was made from a file often ends with a line break, which no header may contain.
fn without_line_breaks(mut builder: AmazonS3Builder) -> Result<AmazonS3Builder, S3SetupError> {
    for setting in [Setting::AccessKeyId, Setting::SecretAccessKey, Setting::Token, Setting::Region] {
        let Some(value) = builder.get_config_value(&setting) else { continue };
        if value.trim().contains(char::is_control) {
            return Err(S3SetupError::ControlCharacter { variable: setting.as_ref().to_uppercase() });
        }
        builder = builder.with_config(setting, value.trim());
    }
    Ok(builder)
}

fn keys_of(profile: &Profile) -> Option<Arc<AwsCredential>> {
    let get =
        |setting| profile.get(setting).filter(|value| !value.contains(char::is_control)).map(str::to_owned);
    Some(Arc::new(AwsCredential {
        key_id: get("aws_access_key_id")?,
        secret_key: get("aws_secret_access_key")?,
        token: get("aws_session_token"),
    }))
}

#[tonic::async_trait]
impl CredentialProvider for ProfileKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut last = self.0.lock().expect("no panic while it is held");
        if let Some(keys) = Profile::read().ok().as_ref().and_then(keys_of) {
            *last = keys;
        }
        Ok(Arc::clone(&last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_do_not_reach_a_header() {
        let add = |id| without_line_breaks(AmazonS3Builder::new().with_access_key_id(id));
        assert_eq!(add("a\n").expect("valid").get_config_value(&Setting::AccessKeyId).as_deref(), Some("a"));
        let error = add("a\nb").expect_err("no header may contain it");
        assert_eq!(error.to_string(), "AWS_ACCESS_KEY_ID contains a control character");
    }
}
