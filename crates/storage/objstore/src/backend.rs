//! Defines the object store operations that global sort needs, and implements them for cloud stores.
//!
//! Each operation is a single request without retries. `ObjectStorage` adds retries, timeouts, metrics and
//! cancellation.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, GetOptions, GetRange, ObjectStore, PutMode, RetryConfig};

use crate::error::{Error, Result, StorageErrorKind};
use crate::uri::{Scheme, StorageUri};

/// A failed request, with the kind of failure and the object store's error message.
#[derive(Debug, Clone)]
pub struct BackendError {
    pub kind: StorageErrorKind,
    pub detail: String,
}

impl BackendError {
    pub fn new(kind: StorageErrorKind, detail: impl Into<String>) -> Self {
        BackendError {
            kind,
            detail: detail.into(),
        }
    }
}

impl fmt::Display for BackendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

pub type BackendResult<T> = std::result::Result<T, BackendError>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectEntry {
    pub path: String,
    pub bytes: u64,
}

/// An object store client. Paths are relative to the bucket or directory, and their segments are separated by
/// '/'.
#[async_trait]
pub trait Backend: Send + Sync + fmt::Debug + 'static {
    async fn put(&self, path: &str, data: Bytes) -> BackendResult<()>;

    /// Writes the object only if the path does not exist, and returns whether it was written. Of two
    /// concurrent calls for one path, only one succeeds.
    async fn create(&self, path: &str, data: Bytes) -> BackendResult<bool>;

    /// Reads a byte range. It may return fewer bytes than requested, so the caller must check the length.
    async fn get_range(&self, path: &str, range: Range<u64>) -> BackendResult<Bytes>;

    /// Returns the last `bytes` bytes of the object (all of it if it is shorter) and the object's total
    /// length.
    async fn get_tail(&self, path: &str, bytes: u64) -> BackendResult<(Bytes, u64)>;

    /// Lists all objects under `prefix`, which is matched as whole path segments. A missing prefix gives an
    /// empty list.
    async fn list(&self, prefix: &str) -> BackendResult<Vec<ObjectEntry>>;

    /// Lists the names of the non-empty directories directly under `prefix`.
    async fn list_directories(&self, prefix: &str) -> BackendResult<Vec<String>>;

    /// Deletes at most [`MAX_DELETES`] objects. A missing object is not an error.
    async fn delete(&self, paths: &[String]) -> BackendResult<()>;

    /// Returns the smallest object size that justifies a separate request when a sorted run is uploaded in
    /// parts.
    fn min_part_bytes(&self) -> usize;
}

/// The maximum number of paths in one [`Backend::delete`] call. This is S3's limit per request.
pub(crate) const MAX_DELETES: usize = 1000;

/// A backend for S3, Google Cloud Storage or Azure, built on the `object_store` crate.
#[derive(Clone)]
pub(crate) struct CloudBackend {
    store: Arc<dyn ObjectStore>,
}

impl fmt::Debug for CloudBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CloudBackend")
    }
}

impl CloudBackend {
    /// Creates the client without sending a request, so invalid credentials are detected only by the first
    /// request.
    pub(crate) fn open(uri: &StorageUri, request_timeout: Duration) -> Result<CloudBackend> {
        install_crypto();
        let fail = |error: object_store::Error| {
            Error::InvalidUri(
                uri.secrets()
                    .scrub(&format!("{}: '{}'", full_text(&error), uri.redacted())),
            )
        };
        let store: Arc<dyn ObjectStore> = match uri.scheme {
            Scheme::S3 => Arc::new(s3_builder(uri, request_timeout)?.build().map_err(fail)?),
            Scheme::Gcs => {
                let mut builder = match uri.get("credentials-file") {
                    Some(file) => GoogleCloudStorageBuilder::new().with_service_account_path(file),
                    None => GoogleCloudStorageBuilder::from_env(),
                };
                if let Some(endpoint) = uri.get("endpoint") {
                    builder = builder.with_base_url(endpoint);
                }
                let builder = builder
                    .with_bucket_name(&uri.bucket)
                    .with_retry(no_retry())
                    .with_client_options(client_options(request_timeout));
                Arc::new(builder.build().map_err(fail)?)
            }
            Scheme::Azure => {
                let own_keys = uri.get("account-key").is_some() || uri.get("sas-token").is_some();
                let mut builder = if own_keys {
                    MicrosoftAzureBuilder::new()
                } else {
                    MicrosoftAzureBuilder::from_env()
                };
                if let Some(account) = uri.get("account-name") {
                    builder = builder.with_account(account);
                }
                if let Some(key) = uri.get("account-key") {
                    builder = builder.with_access_key(key);
                }
                if let Some(token) = uri.get("sas-token") {
                    builder = builder.with_config(AzureConfigKey::SasKey, token);
                }
                if let Some(endpoint) = uri.get("endpoint") {
                    builder = builder.with_endpoint(endpoint.to_string());
                }
                let builder = builder
                    .with_container_name(&uri.bucket)
                    .with_allow_http(true)
                    .with_retry(no_retry())
                    .with_client_options(client_options(request_timeout));
                Arc::new(builder.build().map_err(fail)?)
            }
            Scheme::File => {
                return Err(Error::Bug(
                    "cannot create a cloud storage client for a file URI".into(),
                ));
            }
        };
        Ok(CloudBackend { store })
    }
}

fn s3_builder(uri: &StorageUri, request_timeout: Duration) -> Result<AmazonS3Builder> {
    let mut builder = match (uri.get("access-key"), uri.get("secret-access-key")) {
        // The URI has access keys, so ignore the AWS environment variables. A session token from the
        // environment must not be combined with those keys.
        (Some(id), Some(secret)) => AmazonS3Builder::new()
            .with_access_key_id(id)
            .with_secret_access_key(secret),
        _ => AmazonS3Builder::from_env(),
    };
    if let Some(token) = uri.get("session-token") {
        builder = builder.with_token(token);
    }
    if let Some(region) = uri.get("region") {
        builder = builder.with_region(region);
    }
    let path_style = uri.get_bool("force-path-style", true)?;
    if uri.get_bool("use-accelerate-endpoint", false)? {
        builder = builder
            .with_endpoint(format!("https://{}.s3-accelerate.amazonaws.com", uri.bucket))
            .with_virtual_hosted_style_request(true);
    } else if let Some(endpoint) = uri.get("endpoint") {
        let endpoint = endpoint.trim_end_matches('/');
        // In virtual-hosted style, the bucket is part of the host name.
        let endpoint = match endpoint.split_once("://") {
            Some((scheme, host)) if !path_style => format!("{scheme}://{}.{host}", uri.bucket),
            Some(_) => endpoint.to_string(),
            None => {
                return Err(Error::InvalidUri(format!(
                    "'endpoint' must begin with http:// or https://: '{}'",
                    uri.redacted()
                )));
            }
        };
        builder = builder
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(!path_style);
    } else {
        builder = builder.with_virtual_hosted_style_request(!path_style);
    }
    if let Some(sse) = uri.get("sse") {
        builder = match (sse, uri.get("sse-kms-key-id")) {
            ("aws:kms", Some(key)) => builder.with_sse_kms_encryption(key),
            (other, _) => {
                let key = "aws_server_side_encryption".parse::<AmazonS3ConfigKey>();
                let key = key.map_err(|error| Error::InvalidUri(error.to_string()))?;
                builder.with_config(key, other)
            }
        };
    }
    Ok(builder
        .with_bucket_name(&uri.bucket)
        .with_allow_http(true)
        .with_retry(no_retry())
        .with_client_options(client_options(request_timeout)))
}

/// Disables the client library's retries, because `ObjectStorage` performs, counts and reports all retries.
fn no_retry() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig::default(),
        max_retries: 0,
        retry_timeout: Duration::from_secs(1),
    }
}

fn client_options(request_timeout: Duration) -> ClientOptions {
    ClientOptions::new()
        .with_allow_http(true)
        .with_timeout(request_timeout)
        .with_connect_timeout(request_timeout.min(Duration::from_secs(10)))
}

/// Installs ring as the rustls crypto provider, unless the process already has a provider.
fn install_crypto() {
    if rustls::crypto::CryptoProvider::get_default().is_none() {
        // An error means that another thread installed a provider first, which is fine.
        drop(rustls::crypto::ring::default_provider().install_default());
    }
}

/// Converts a path without escaping it. `Path::from` would percent-encode some characters of a user's prefix
/// (such as `~` to `%7E`), and listings would then return different names than were written.
fn object(path: &str) -> BackendResult<Path> {
    Path::parse(path).map_err(|error| BackendError::new(StorageErrorKind::Invalid, error.to_string()))
}

#[async_trait]
impl Backend for CloudBackend {
    async fn put(&self, path: &str, data: Bytes) -> BackendResult<()> {
        self.store
            .put_opts(&object(path)?, data.into(), Default::default())
            .await?;
        Ok(())
    }

    async fn create(&self, path: &str, data: Bytes) -> BackendResult<bool> {
        let path = object(path)?;
        match self
            .store
            .put_opts(&path, data.into(), PutMode::Create.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn get_range(&self, path: &str, range: Range<u64>) -> BackendResult<Bytes> {
        let options = GetOptions::new().with_range(Some(range));
        Ok(self
            .store
            .get_opts(&object(path)?, options)
            .await?
            .bytes()
            .await?)
    }

    async fn get_tail(&self, path: &str, bytes: u64) -> BackendResult<(Bytes, u64)> {
        let path = object(path)?;
        let get = |range| self.store.get_opts(&path, GetOptions::new().with_range(range));
        let result = match get(Some(GetRange::Suffix(bytes))).await {
            // Azure does not support suffix ranges, so compute the offset from the object's size.
            Err(object_store::Error::NotSupported { .. }) => {
                let total = self
                    .store
                    .get_opts(&path, GetOptions::new().with_head(true))
                    .await?
                    .meta
                    .size;
                get((total > bytes).then(|| GetRange::Offset(total - bytes))).await?
            }
            result => result?,
        };
        let total = result.meta.size;
        Ok((result.bytes().await?, total))
    }

    async fn list(&self, prefix: &str) -> BackendResult<Vec<ObjectEntry>> {
        let prefix = object(prefix)?;
        let entries = self.store.list(Some(&prefix)).map_ok(|meta| ObjectEntry {
            path: meta.location.to_string(),
            bytes: meta.size,
        });
        Ok(entries.try_collect().await?)
    }

    async fn list_directories(&self, prefix: &str) -> BackendResult<Vec<String>> {
        let listed = self.store.list_with_delimiter(Some(&object(prefix)?)).await?;
        Ok(listed
            .common_prefixes
            .iter()
            .filter_map(|path| path.filename().map(str::to_string))
            .collect())
    }

    async fn delete(&self, paths: &[String]) -> BackendResult<()> {
        let paths = paths
            .iter()
            .map(|path| object(path))
            .collect::<BackendResult<Vec<_>>>()?;
        let paths = futures::stream::iter(paths.into_iter().map(Ok)).boxed();
        let mut results = self.store.delete_stream(paths);
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => {
                    let error = BackendError::from(error);
                    // A missing object counts as deleted, but a missing bucket is an error.
                    let object_gone =
                        error.kind == StorageErrorKind::NotFound || error.detail.contains("code: NoSuchKey");
                    if !object_gone {
                        return Err(error);
                    }
                }
            }
        }
        Ok(())
    }

    fn min_part_bytes(&self) -> usize {
        5 << 20
    }
}

impl From<object_store::Error> for BackendError {
    fn from(error: object_store::Error) -> Self {
        let detail = full_text(&error);
        BackendError {
            kind: classify(&error, &detail),
            detail,
        }
    }
}

/// Returns the error's message followed by the messages of its causes, omitting causes that the text already
/// contains.
fn full_text(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let part = error.to_string();
        if !text.contains(&part) {
            text.push_str(": ");
            text.push_str(&part);
        }
        cause = error.source();
    }
    text
}

fn classify(error: &object_store::Error, text: &str) -> StorageErrorKind {
    use object_store::Error as E;
    match error {
        E::NotFound { .. } => StorageErrorKind::NotFound,
        E::PermissionDenied { .. } | E::Unauthenticated { .. } => StorageErrorKind::Permission,
        // For an unconditional request, HTTP 409 means that another request on the same object is in
        // progress, so a retry may succeed.
        E::AlreadyExists { .. } => StorageErrorKind::Transient,
        E::Generic { .. } => classify_generic(error, text),
        E::InvalidPath { .. }
        | E::NotSupported { .. }
        | E::NotImplemented { .. }
        | E::Precondition { .. }
        | E::NotModified { .. }
        | E::UnknownConfigurationKey { .. } => StorageErrorKind::Invalid,
        _ => StorageErrorKind::Other,
    }
}

/// Classifies a generic error by its message, because `object_store` does not expose the HTTP status code in
/// its API.
fn classify_generic(error: &object_store::Error, text: &str) -> StorageErrorKind {
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if says(&["QuotaExceeded", "StorageFull", "InsufficientStorage"]) {
        return StorageErrorKind::OutOfSpace;
    }
    if says(&[
        "AccessDenied",
        "ExpiredToken",
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
    ]) {
        return StorageErrorKind::Permission;
    }
    if says(&[
        "SlowDown",
        "InternalError",
        "ServiceUnavailable",
        "RequestTimeout",
    ]) {
        return StorageErrorKind::Transient;
    }
    if let Some(status) = status_code(text) {
        return match status {
            408 | 409 | 425 | 429 => StorageErrorKind::Transient,
            404 => StorageErrorKind::NotFound,
            507 => StorageErrorKind::OutOfSpace,
            501 | 505 => StorageErrorKind::Invalid,
            500..=599 => StorageErrorKind::Transient,
            _ => StorageErrorKind::Invalid,
        };
    }
    // The server answered a range request with the whole object or the wrong range. A retry may succeed.
    if says(&["Received non-partial response", "Content-Range", "Requested "]) {
        return StorageErrorKind::Transient;
    }
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if let Some(http) = error.downcast_ref::<HttpError>() {
            return match http.kind() {
                HttpErrorKind::Connect
                | HttpErrorKind::Request
                | HttpErrorKind::Timeout
                | HttpErrorKind::Interrupted
                | HttpErrorKind::Decode
                | HttpErrorKind::Unknown => StorageErrorKind::Transient,
                _ => StorageErrorKind::Other,
            };
        }
        cause = error.source();
    }
    StorageErrorKind::Other
}

fn status_code(text: &str) -> Option<u16> {
    let at = text.find("status code: ")? + "status code: ".len();
    text.get(at..at + 3)?.parse().ok()
}
