//! A store in a bucket of S3.

use std::fs::File;
use std::future::ready;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::error::innermost;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig,
};
use tokio::runtime::Handle;

use super::credentials;
use super::http::Http;
use super::profile::{Profile, variable};
use super::store::{ArchiveStore, is_new, scratch_file};
use crate::exit::Exit;

pub const SCHEME: &str = "s3://";

/// Large objects travel in parts of this size. S3 allows 10,000 of them.
const PART_BYTES: u64 = 8 << 20;

/// How many parts are downloaded at the same time.
const PARTS_AT_ONCE: usize = 4;

/// Parts of the errors by which servers say that they have no room.
const FULL: [&str; 4] = ["Quota", "StorageFull", "CapExceeded", "Insufficient Storage"];

/// Why the settings for S3 cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum S3SetupError {
    #[error(
        "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_SHARED_CREDENTIALS_FILE, or pass --s3-instance-credentials to ask the metadata service"
    )]
    NoCredentials,
    #[error("the profile [{profile}] has no aws_access_key_id and aws_secret_access_key")]
    NoKeys { profile: String },
    #[error("the profile [{profile}] has {setting}, which is not supported; give it keys instead")]
    Unsupported { profile: String, setting: &'static str },
    #[error("{variable} contains a control character")]
    ControlCharacter { variable: String },
    #[error("AWS_ENDPOINT_URL must have the form https://HOST[:PORT] or http://HOST[:PORT]")]
    Endpoint,
    #[error(transparent)]
    Tls(#[from] holdfast_api::tls::TlsSetupError),
}

/// How long a request is repeated after a passing error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// The uploader reports the failure, and tries again later.
    Short,
    Long,
}

impl Patience {
    fn retries(self) -> RetryConfig {
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(3), ..BackoffConfig::default() };
        let max_retries = if self == Patience::Short { 3 } else { usize::MAX };
        RetryConfig { backoff, max_retries, retry_timeout: Duration::from_secs(180) }
    }
}

pub struct S3 {
    objects: PrefixStore<AmazonS3>,
    runtime: Handle,
}

impl S3 {
    pub fn open(url: &str, may_ask_instance: bool, patience: Patience) -> Result<S3, Exit> {
        let (bucket, prefix) = parse(url)?;
        let profile = Profile::read().map_err(Exit::error)?;
        let builder =
            credentials::add(settings(&profile)?, &profile, may_ask_instance).map_err(Exit::error)?;

        let endpoint =
            builder.get_config_value(&Setting::S3Endpoint).or(builder.get_config_value(&Setting::Endpoint));
        let has_keys = builder.get_config_value(&Setting::AccessKeyId).is_some();
        let ca_file = variable("AWS_CA_BUNDLE").or(profile.get("ca_bundle").map(str::to_owned));
        let mut http = Http::new(endpoint.as_deref(), has_keys, ca_file).map_err(Exit::error)?;
        http.reports_errors = patience == Patience::Long;

        let built = builder
            .with_bucket_name(bucket)
            .with_http_connector(http)
            .with_disable_bulk_delete(true)
            .with_retry(patience.retries())
            .build();
        let bucket = built.map_err(|error| Exit::error(format!("{url}: {}", innermost(&error))))?;
        Ok(S3 { objects: PrefixStore::new(bucket, prefix), runtime: Handle::current() })
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        self.runtime.block_on(request).map_err(|error| {
            // The outer errors contain the URL of the request, which may have a token.
            let text = innermost(&error);
            let kind = match error {
                _ if FULL.iter().any(|part| text.contains(part)) => io::ErrorKind::StorageFull,
                object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
                object_store::Error::AlreadyExists { .. } => io::ErrorKind::AlreadyExists,
                object_store::Error::PermissionDenied { .. } => io::ErrorKind::PermissionDenied,
                _ => io::ErrorKind::Other,
            };
            io::Error::new(kind, text)
        })
    }

    /// Like `wait`, for a request about one object. If a policy allows only lists of a prefix, S3 responds with 403 for
    /// a missing one.
    fn wait_for<T>(
        &self,
        path: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> io::Result<T> {
        match self.wait(request) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !self.is_listed(path)? => {
                Err(io::ErrorKind::NotFound.into())
            }
            result => result,
        }
    }

    fn is_listed(&self, path: &str) -> io::Result<bool> {
        let (directory, _) = path.rsplit_once('/').expect("each object is in a directory");
        let just_before = Path::from(&path[..path.len() - 1]);

        let later = self.objects.list_with_offset(Some(&directory.into()), &just_before);
        self.wait(later.try_any(|object| ready(object.location.as_ref() == path)))
    }

    fn upload_parts(&self, upload: &mut dyn MultipartUpload, file: &File) -> io::Result<()> {
        loop {
            let part = read_part(file)?;
            if part.is_empty() {
                return self.wait(upload.complete()).map(drop);
            }
            self.wait(upload.put_part(part.into()))?;
        }
    }
}

impl ArchiveStore for S3 {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.wait(
            self.objects
                .list(Some(&directory.into()))
                .map_ok(|object| String::from(object.location))
                .try_collect(),
        )
    }

    fn read(&self, path: &str) -> io::Result<Bytes> {
        self.wait_for(path, async { self.objects.get(&path.into()).await?.bytes().await })
    }

    fn fetch(&self, path: &str, on_part: &dyn Fn(usize)) -> io::Result<File> {
        let path = Path::from(path);
        let size = self.wait_for(path.as_ref(), self.objects.head(&path))?.size;
        let ranges = (0..size).step_by(PART_BYTES as usize).map(|start| start..size.min(start + PART_BYTES));
        let mut parts =
            stream::iter(ranges).map(|range| self.objects.get_range(&path, range)).buffered(PARTS_AT_ONCE);
        let mut file = scratch_file(&std::env::temp_dir())?;
        while let Some(part) = self.wait(parts.try_next())? {
            file.write_all(&part)?;
            on_part(part.len());
        }
        file.rewind()?;
        Ok(file)
    }

    fn create(&self, path: &str, bytes: Bytes) -> io::Result<bool> {
        is_new(self.wait(self.objects.put_opts(&path.into(), bytes.into(), PutMode::Create.into())).map(drop))
    }

    fn upload(&self, path: &str, file: &File) -> io::Result<()> {
        let path = Path::from(path);
        if file.metadata()?.len() <= PART_BYTES {
            return self.wait(self.objects.put(&path, read_part(file)?.into())).map(drop);
        }
        let mut upload = self.wait(self.objects.put_multipart(&path))?;
        let uploaded = self.upload_parts(&mut *upload, file);
        if uploaded.is_err() {
            // If this fails too, the parts stay until a rule of the bucket removes them.
            self.wait(upload.abort()).ok();
        }
        uploaded
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.wait_for(path, self.objects.delete(&path.into()))
    }
}

/// The settings of the variables, and after them those of the profile.
/// Errors: one that protects the data would have no effect.
fn settings(profile: &Profile) -> Result<AmazonS3Builder, Exit> {
    let mut builder = AmazonS3Builder::from_env();
    for (name, setting) in [("region", Setting::Region), ("endpoint_url", Setting::Endpoint)] {
        if let (None, Some(value)) = (builder.get_config_value(&setting), profile.get(name)) {
            builder = builder.with_config(setting, value);
        }
    }

    let has_endpoint = [Setting::Endpoint, Setting::S3Endpoint]
        .iter()
        .any(|setting| builder.get_config_value(setting).is_some());
    let fips = variable("AWS_USE_FIPS_ENDPOINT").or(profile.get("use_fips_endpoint").map(str::to_owned));
    if fips.is_some_and(|value| value.eq_ignore_ascii_case("true")) && !has_endpoint {
        return Err(Exit::error(
            "use_fips_endpoint is not supported; name that endpoint in AWS_ENDPOINT_URL",
        ));
    }

    let key = ["AWS_SSE_KMS_KEY_ID", "AWS_SSE_CUSTOMER_KEY_BASE64"]
        .into_iter()
        .find(|name| variable(name).is_some());
    match (key, variable("AWS_SERVER_SIDE_ENCRYPTION")) {
        (Some(key), None) => {
            Err(Exit::error(format!("{key} has no effect without AWS_SERVER_SIDE_ENCRYPTION")))
        }
        _ => Ok(builder),
    }
}

fn read_part(file: &File) -> io::Result<Vec<u8>> {
    let mut part = Vec::with_capacity(PART_BYTES as usize);
    file.take(PART_BYTES).read_to_end(&mut part)?;
    Ok(part)
}

/// Returns the bucket and the prefix. The error does not repeat the URL, because people put passwords there.
fn parse(url: &str) -> Result<(&str, Path), Exit> {
    let rest = url.strip_prefix(SCHEME).unwrap_or_default();
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_bucket =
        !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    match Path::parse(prefix) {
        Ok(path) if is_bucket && !prefix.contains('?') => Ok((bucket, path)),
        _ => Err(Exit::arguments(
            "an archive in S3 is written s3://BUCKET/PREFIX; the server and the credentials come from AWS_* variables",
        )),
    }
}
