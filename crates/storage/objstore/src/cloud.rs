//! The backend for S3, Google Cloud Storage and Azure, built on the `object_store` crate.
//!
//! - `s3`, `gcs` and `azure` turn a URI into a client. `aws_profile` and `aws_credentials` supply the S3
//!   credentials that `object_store` does not implement.
//! - `transport` sends the HTTP requests, and `xml` cleans the responses.
//! - `classify` decides how a failure is handled.

mod aws_credentials;
mod aws_profile;
mod azure;
mod classify;
mod gcs;
mod s3;
mod transport;
mod xml;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use ilmenite_boxed_async::boxed_async;
use object_store::path::Path;
use object_store::{
    Attribute, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, PutMode, PutOptions,
};
use tokio::sync::OnceCell;

use crate::backend::{Backend, BackendError, BackendResult, ObjectEntry};
use crate::error::{Error, Result, StorageErrorKind};
use crate::uri::{Scheme, StorageUri};

/// Environment variables by name. They are passed as a value, so that tests do not depend on the process.
pub(crate) type Environment = BTreeMap<String, String>;

/// Returns the environment variables of this process, without those that are not UTF-8.
pub(crate) fn process_environment() -> Environment {
    let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).collect()
}

pub(crate) struct CloudBackend {
    clients: ClientSource,
    storage_class: Option<String>,
    has_session_token: bool,
}

enum ClientSource {
    Ready(Arc<dyn ObjectStore>),
    /// S3 clients are created by the first request, because the bucket's region may have to be discovered.
    S3(Box<s3::S3Settings>, OnceCell<s3::S3Clients>),
}

impl fmt::Debug for CloudBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CloudBackend")
    }
}

impl CloudBackend {
    /// Validates the URI without sending a request, so invalid credentials are detected only by the first
    /// request.
    pub(crate) fn open(uri: &StorageUri, environment: &Environment) -> Result<CloudBackend> {
        ilmenite_tls::install_provider();
        let clients = match uri.scheme {
            Scheme::S3 => ClientSource::S3(Box::new(s3::S3Settings::new(uri, environment)?), OnceCell::new()),
            Scheme::Gcs => ClientSource::Ready(gcs::client(uri)?),
            Scheme::Azure => ClientSource::Ready(azure::client(uri)?),
            Scheme::File => {
                return Err(Error::Bug(
                    "cannot create a cloud storage client for a file URI".into(),
                ));
            }
        };
        Ok(CloudBackend {
            clients,
            storage_class: uri
                .get("storage-class")
                .or(uri.get("access-tier"))
                .map(str::to_owned),
            has_session_token: uri.get("session-token").is_some(),
        })
    }

    async fn client(&self, is_upload: bool) -> BackendResult<&dyn ObjectStore> {
        match &self.clients {
            ClientSource::Ready(client) => Ok(&**client),
            ClientSource::S3(settings, clients) => {
                // Concurrent first requests each connect, so that one stalled discovery does not block all.
                let clients = match clients.get() {
                    Some(clients) => clients,
                    None => {
                        let connected = settings.connect().await.map_err(|error| self.failure(error))?;
                        clients.get_or_init(|| std::future::ready(connected)).await
                    }
                };
                Ok(if is_upload {
                    &clients.uploads
                } else {
                    &clients.others
                })
            }
        }
    }

    fn failure(&self, error: object_store::Error) -> BackendError {
        classify::failure(&error, self.has_session_token)
    }

    /// Returns `false` if `mode` forbids replacing the object and it exists.
    async fn upload(&self, path: &str, data: Bytes, mode: PutMode) -> BackendResult<bool> {
        use object_store::Error::{AlreadyExists, Precondition};
        let is_conditional = mode == PutMode::Create;
        let mut options = PutOptions::from(mode);
        if let Some(class) = &self.storage_class {
            options
                .attributes
                .insert(Attribute::StorageClass, class.clone().into());
        }
        let client = self.client(true).await?;
        match client.put_opts(&object(path)?, data.into(), options).await {
            Ok(_) => Ok(true),
            Err(AlreadyExists { .. } | Precondition { .. }) if is_conditional => Ok(false),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// Returns an object's size and version. It reads the first byte if there is one, because the response to
    /// a HEAD request has no error code that would identify throttling or expired credentials.
    async fn metadata(&self, path: &Path) -> BackendResult<ObjectMeta> {
        let client = self.client(false).await?;
        let first_byte = GetOptions::new().with_range(Some(GetRange::Bounded(0..1)));
        let response = match client.get_opts(path, first_byte).await {
            Err(error) if classify::refuses_range(&error) => {
                client.get_opts(path, GetOptions::new().with_head(true)).await
            }
            response => response,
        };
        Ok(response.map_err(|error| self.failure(error))?.meta)
    }

    /// Returns the bytes of a response and the total length of its object.
    async fn body(&self, response: object_store::Result<GetResult>) -> BackendResult<(Bytes, u64)> {
        let response = response.map_err(|error| self.failure(error))?;
        let total = response.meta.size;
        let data = response.bytes().await.map_err(|error| self.failure(error))?;
        Ok((data, total))
    }
}

/// Converts an error of a client builder.
fn unusable(uri: &StorageUri, error: &object_store::Error) -> Error {
    uri.invalid(uri.secrets().scrub(&classify::full_text(error)))
}

/// Converts a path without escaping it. `Path::from` would percent-encode some characters of a user's prefix
/// (such as `~` to `%7E`), and listings would then return different names than were written.
fn object(path: &str) -> BackendResult<Path> {
    Path::parse(path).map_err(|error| BackendError::new(StorageErrorKind::Invalid, error.to_string()))
}

#[boxed_async]
impl Backend for CloudBackend {
    async fn put(&self, path: &str, data: Bytes) -> BackendResult<()> {
        self.upload(path, data, PutMode::Overwrite).await.map(drop)
    }

    async fn create(&self, path: &str, data: Bytes) -> BackendResult<bool> {
        self.upload(path, data, PutMode::Create).await
    }

    async fn get_range(&self, path: &str, range: Range<u64>) -> BackendResult<Bytes> {
        let options = GetOptions::new().with_range(Some(range));
        let response = self.client(false).await?.get_opts(&object(path)?, options).await;
        Ok(self.body(response).await?.0)
    }

    async fn get_tail(&self, path: &str, bytes: u64) -> BackendResult<(Bytes, u64)> {
        let (client, path) = (self.client(false).await?, object(path)?);
        let get = |range| client.get_opts(&path, GetOptions::new().with_range(range));
        let refusal = match get(Some(GetRange::Suffix(bytes))).await {
            Err(error) if classify::refuses_range(&error) => error,
            response => return self.body(response).await,
        };
        // No range of an empty object is valid, and Azure has no suffix ranges. The size resolves both cases.
        let total = self.metadata(&path).await?.size;
        match refusal {
            _ if total == 0 || bytes == 0 => Ok((Bytes::new(), total)),
            object_store::Error::NotSupported { .. } => {
                let range = (total > bytes).then(|| GetRange::Offset(total - bytes));
                self.body(get(range).await).await
            }
            refusal => Err(self.failure(refusal)),
        }
    }

    async fn version(&self, path: &str) -> BackendResult<String> {
        let meta = self.metadata(&object(path)?).await?;
        Ok(meta.e_tag.unwrap_or_else(|| meta.last_modified.to_string()))
    }

    async fn list(&self, prefix: &str) -> BackendResult<Vec<ObjectEntry>> {
        let listing = self.client(false).await?.list(Some(&object(prefix)?));
        let entries = listing.map_ok(|meta| ObjectEntry {
            path: meta.location.to_string(),
            bytes: meta.size,
        });
        entries.try_collect().await.map_err(|error| self.failure(error))
    }

    async fn list_directories(&self, prefix: &str) -> BackendResult<Vec<String>> {
        let client = self.client(false).await?;
        let listed = client.list_with_delimiter(Some(&object(prefix)?)).await;
        let prefixes = listed.map_err(|error| self.failure(error))?.common_prefixes;
        Ok(prefixes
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
        let mut results = self.client(false).await?.delete_stream(paths);
        while let Some(result) = results.next().await {
            // A missing object counts as deleted.
            match result.map_err(|error| self.failure(error)) {
                Err(error) if error.kind != StorageErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn min_part_bytes(&self) -> usize {
        5 << 20
    }
}
