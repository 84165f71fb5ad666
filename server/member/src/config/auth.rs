//! The settings of authentication: passwords, and the kind of token with its options.
//!
//! Source: etcd 3.7.4 server/auth/store.go (decomposeOpts, NewTokenProvider), options.go.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::go::duration;
use thiserror::Error;

use super::report::ConfigReport;
use super::value::GivenFlags;

const TTL_DEFAULT: Duration = Duration::from_secs(300);
const INVALID: &str = "auth: invalid auth options";

/// The settings of authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSettings {
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,
    /// `--auth-token-ttl`
    pub token_ttl: Duration,
    /// `--auth-token=jwt,...`; `None` means simple tokens.
    pub jwt: Option<JwtOptions>,
}

impl AuthSettings {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> AuthSettings {
        let jwt = match settings.text("auth-token").as_str() {
            // etcd accepts an empty value, and then issues no tokens.
            "" => Ok(None),
            kind => parse(kind, &mut report.warnings),
        };
        AuthSettings {
            bcrypt_cost: u32::try_from(settings.uint("bcrypt-cost")).unwrap_or(u32::MAX),
            token_ttl: match settings.uint("auth-token-ttl") {
                0 => TTL_DEFAULT,
                seconds => Duration::from_secs(seconds),
            },
            jwt: report.take(jwt, None),
        }
    }
}

/// Keys and lifetime of JSON web tokens (JWT). The key files are read later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtOptions {
    /// Path of the public key, or empty.
    pub public_key: String,
    /// Path of the private key, or empty. For HMAC, the file contains the secret itself.
    pub private_key: String,
    pub sign_method: String,
    pub ttl: Duration,
}

/// The invalid part of `--auth-token`. The texts begin with that of etcd.
#[derive(Debug, Error, PartialEq, Eq)]
enum TokenError {
    #[error("{INVALID}: {0:?} is not NAME=VALUE")]
    Syntax(String),
    #[error("{INVALID}: {0} is set twice")]
    Repeated(String),
    #[error("{INVALID}: {0:?} is neither simple nor jwt")]
    Kind(String),
    #[error("{INVALID}: ttl={0} is not a duration such as 10m")]
    Ttl(String),
}

/// Parses `--auth-token`. `None` means simple tokens. Unknown options only cause a warning.
fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Option<JwtOptions>, TokenError> {
    let mut parts = text.split(',');
    let kind = parts.next().unwrap_or_default();
    let mut options = BTreeMap::new();
    for part in parts {
        let option = part.split_once('=').filter(|(_, value)| !value.contains('='));
        let (name, value) = option.ok_or_else(|| TokenError::Syntax(part.to_owned()))?;
        if options.insert(name, value).is_some() {
            return Err(TokenError::Repeated(name.to_owned()));
        }
    }
    if kind == "simple" {
        return Ok(None);
    }
    if kind != "jwt" {
        return Err(TokenError::Kind(kind.to_owned()));
    }
    let mut take = |name| options.remove(name).unwrap_or_default().to_owned();
    let public_key = take("pub-key");
    let private_key = take("priv-key");
    let sign_method = take("sign-method");
    let ttl = match take("ttl").as_str() {
        "" => TTL_DEFAULT,
        text => {
            let ns = duration::parse_ns(text).ok().and_then(|ns| u64::try_from(ns).ok());
            Duration::from_nanos(ns.ok_or_else(|| TokenError::Ttl(text.to_owned()))?)
        }
    };
    let unknown: Vec<&str> = options.into_keys().collect();
    if !unknown.is_empty() {
        warnings.push(format!("unknown JWT options: {}", unknown.join(", ")));
    }
    Ok(Some(JwtOptions { public_key, private_key, sign_method, ttl }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_by_etcd() {
        let mut warnings = Vec::new();
        let mut parse = |text: &str| parse(text, &mut warnings).map_err(|error| error.to_string());
        assert_eq!(parse("simple"), Ok(None));
        let options =
            parse("jwt,pub-key=a,priv-key=b,sign-method=RS512,ttl=10m,x=y").expect("the value is valid");
        let expected = JwtOptions {
            public_key: "a".into(),
            private_key: "b".into(),
            sign_method: "RS512".into(),
            ttl: Duration::from_secs(600),
        };
        assert_eq!(options, Some(expected));
        assert_eq!(
            parse("jwt,sign-method=HS256").expect("the value is valid").expect("the tokens are JWT").ttl,
            TTL_DEFAULT
        );
        for (invalid, why) in [
            ("", "\"\" is neither simple nor jwt"),
            ("jwtt", "\"jwtt\" is neither simple nor jwt"),
            ("JWT,sign-method=HS256", "\"JWT\" is neither simple nor jwt"),
            ("jwt,ttl", "\"ttl\" is not NAME=VALUE"),
            ("jwt,ttl=1,ttl=2", "ttl is set twice"),
            ("jwt,ttl=soon", "ttl=soon is not a duration such as 10m"),
            ("jwt,ttl=600", "ttl=600 is not a duration such as 10m"),
            ("jwt,ttl=-1s", "ttl=-1s is not a duration such as 10m"),
            ("jwt,a=b=c", "\"a=b=c\" is not NAME=VALUE"),
            ("simple,x", "\"x\" is not NAME=VALUE"),
        ] {
            assert_eq!(parse(invalid), Err(format!("{INVALID}: {why}")), "{invalid}");
        }
        assert_eq!(warnings, ["unknown JWT options: x"]);
    }
}
