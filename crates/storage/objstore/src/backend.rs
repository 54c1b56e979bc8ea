//! Defines the operations that an object store must implement.
//!
//! Each operation is a single request without retries. `ObjectStorage` adds retries, timeouts, metrics and
//! cancellation.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;

use crate::error::StorageErrorKind;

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
#[boxed_async]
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

    /// Returns a text that changes whenever the object is replaced with other contents, such as its ETag.
    async fn version(&self, path: &str) -> BackendResult<String>;

    /// Lists all objects under `prefix`, which is matched as whole path segments. A missing prefix gives an
    /// empty list. Folder markers, whose keys end with `/`, are not objects.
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
