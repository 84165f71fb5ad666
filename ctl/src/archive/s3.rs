//! A store in a bucket of S3.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::error::innermost;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig};
use tokio::runtime::Handle;

use super::credentials::{self, variable};
use super::http::Http;
use super::store::{Store, is_new, scratch_file};
use crate::exit::Exit;

pub const SCHEME: &str = "s3://";

/// Large objects travel in parts of this size. S3 allows 10,000 of them.
const PART_BYTES: u64 = 8 << 20;

/// How many parts are downloaded at the same time.
const PARTS_AT_ONCE: usize = 4;

/// How often the library repeats a request before the failure is reported.
const RETRIES_MAX: usize = 3;

pub struct S3 {
    objects: PrefixStore<AmazonS3>,
    runtime: Handle,
}

impl S3 {
    pub fn open(url: &str, may_ask_instance: bool) -> Result<S3, Exit> {
        let (bucket, prefix) = parse(url)?;
        let builder = credentials::add(AmazonS3Builder::from_env(), may_ask_instance).map_err(Exit::error)?;
        let endpoint =
            builder.get_config_value(&Setting::S3Endpoint).or(builder.get_config_value(&Setting::Endpoint));
        let has_keys = builder.get_config_value(&Setting::AccessKeyId).is_some();
        let http =
            Http::new(endpoint.as_deref(), has_keys, variable("AWS_CA_BUNDLE")).map_err(Exit::error)?;
        let built = builder
            .with_bucket_name(bucket)
            .with_http_connector(http)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() })
            .build();
        let bucket = built.map_err(|error| Exit::error(format!("{url}: {}", innermost(&error))))?;
        Ok(S3 { objects: PrefixStore::new(bucket, prefix), runtime: Handle::current() })
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        self.runtime.block_on(request).map_err(|error| {
            let kind = match error {
                object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
                object_store::Error::AlreadyExists { .. } => io::ErrorKind::AlreadyExists,
                _ => io::ErrorKind::Other,
            };
            // The outer errors contain the URL of the request, which may have a token.
            io::Error::new(kind, innermost(&error))
        })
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

impl Store for S3 {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.wait(
            self.objects
                .list(Some(&directory.into()))
                .map_ok(|object| String::from(object.location))
                .try_collect(),
        )
    }

    fn read(&self, path: &str) -> io::Result<Bytes> {
        self.wait(async { self.objects.get(&path.into()).await?.bytes().await })
    }

    fn fetch(&self, path: &str, on_part: &dyn Fn(usize)) -> io::Result<File> {
        let path = Path::from(path);
        let size = self.wait(self.objects.head(&path))?.size;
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
        self.wait(self.objects.delete(&path.into()))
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
