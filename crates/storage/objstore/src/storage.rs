//! `ObjectStorage` is a handle to a prefix in an object store. It adds retries, timeouts, cancellation and
//! request counters to a backend.

use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::RetryPolicy;
use tokio_util::sync::CancellationToken;

use crate::attempt::{Attempt, StallLimits};
use crate::backend::{Backend, BackendError, BackendResult, MAX_DELETES, ObjectEntry};
use crate::cloud::{CloudBackend, Environment, process_environment};
use crate::encrypted::EncryptedBackend;
use crate::error::{Error, Result, StorageErrorKind};
use crate::local::{self, LocalBackend};
use crate::metrics::{Op, RequestCounters, RequestStats};
use crate::retry::{ObserverRef, PATIENT, RetryEvent, RetryObserver, STALL_TIMEOUT};
use crate::uri::{ENCRYPTION_KEY, Scheme, Secrets, StorageUri};

/// How long to wait for an in-flight put after cancellation. If the request were dropped immediately, it
/// could still create its object after cleanup has run.
const PUBLISH_GRACE: Duration = Duration::from_secs(2);

/// The maximum number of attempts for a read that returns corrupt data. Corruption in transit disappears
/// within a few retries, while corruption at rest never does.
const DAMAGED_READS: u32 = 5;

/// The maximum number of attempts with expired credentials. A retry helps only if they can be refreshed.
const EXPIRED_ATTEMPTS: u32 = 3;

/// The number of list-and-delete rounds before giving up on a prefix whose objects remain or keep appearing.
const DELETE_ROUNDS: u32 = 4;

/// A handle to a prefix in an object store. All paths are relative to the prefix. Clones share request
/// counters, while [`ObjectStorage::handle`] creates new ones.
#[derive(Clone)]
pub struct ObjectStorage {
    backend: Arc<dyn Backend>,
    location: Arc<Location>,
    counters: Arc<RequestCounters>,
    retry: RetryPolicy,
    limits: StallLimits,
    observer: Option<ObserverRef>,
}

struct Location {
    /// The prefix prepended to every path, without leading or trailing slashes.
    prefix: String,
    redacted_uri: String,
    secrets: Secrets,
    /// Whether this is a node-local scratch directory rather than a location that the user configured.
    scratch: bool,
    /// The backend of a `file://` URI.
    directory: Option<LocalBackend>,
}

impl fmt::Debug for ObjectStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ObjectStorage({})", self.location.redacted_uri)
    }
}

impl fmt::Display for ObjectStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location.redacted_uri)
    }
}

impl ObjectStorage {
    /// Opens a storage URI (see [`crate::uri`]) for a first use, which creates a missing `file://` directory. No
    /// request is sent to a cloud store yet. Use [`Self::probe`] to test access.
    pub fn from_uri(uri: &str) -> Result<ObjectStorage> {
        let uri = StorageUri::parse(uri)?;
        if uri.scheme == Scheme::File {
            local::create_root(Path::new(&uri.prefix)).map_err(|error| uri.invalid(error))?;
        }
        Self::open(&uri)
    }

    /// Opens a storage URI that is already in use. Requests fail while its `file://` directory is missing.
    pub fn reopen(uri: &str) -> Result<ObjectStorage> {
        Self::open(&StorageUri::parse(uri)?)
    }

    /// Does the same as [`Self::reopen`] with a URI that has already been parsed.
    pub fn open(uri: &StorageUri) -> Result<ObjectStorage> {
        Self::open_in(uri, &process_environment())
    }

    pub(crate) fn open_in(uri: &StorageUri, environment: &Environment) -> Result<ObjectStorage> {
        let directory =
            (uri.scheme == Scheme::File).then(|| LocalBackend::open(Path::new(&uri.prefix), true));
        let directory = directory.transpose().map_err(|error| uri.invalid(error))?;
        let (backend, prefix): (Arc<dyn Backend>, String) = match &directory {
            Some(directory) => (Arc::new(directory.clone()), String::new()),
            None => (
                Arc::new(CloudBackend::open(uri, environment)?),
                uri.prefix.clone(),
            ),
        };
        let backend = match uri.get(ENCRYPTION_KEY) {
            Some(key) => Arc::new(EncryptedBackend::new(backend, &prefix, key)?),
            None => backend,
        };
        Ok(Self::new(
            backend,
            Location {
                prefix,
                redacted_uri: uri.redacted().to_string(),
                secrets: uri.secrets().clone(),
                scratch: false,
                directory,
            },
        ))
    }

    /// Opens a node-local scratch directory, creating it if necessary. Index builds without a storage URI use
    /// it. Writes are not synced, so the contents must not be trusted after a machine crash.
    pub fn local(directory: &Path) -> Result<ObjectStorage> {
        let backend = local::create_root(directory).and_then(|()| LocalBackend::open(directory, false));
        let backend = backend.map_err(|error| Error::InvalidUri(error.to_string()))?;
        let location = Location {
            prefix: String::new(),
            redacted_uri: format!("file://{}", directory.display()),
            secrets: Secrets::default(),
            scratch: true,
            directory: None,
        };
        Ok(Self::new(Arc::new(backend), location))
    }

    /// Creates a handle for a custom backend, with `name` as its display name.
    pub fn with_backend(backend: Arc<dyn Backend>, name: &str) -> ObjectStorage {
        let location = Location {
            prefix: String::new(),
            redacted_uri: name.to_string(),
            secrets: Secrets::default(),
            scratch: false,
            directory: None,
        };
        Self::new(backend, location)
    }

    fn new(backend: Arc<dyn Backend>, location: Location) -> ObjectStorage {
        ObjectStorage {
            backend,
            location: Arc::new(location),
            counters: Arc::default(),
            retry: PATIENT,
            limits: StallLimits {
                timeout: STALL_TIMEOUT,
                hedge_after: None,
            },
            observer: None,
        }
    }

    /// Returns a handle to the same location with separate request counters.
    pub fn handle(&self) -> ObjectStorage {
        ObjectStorage {
            counters: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a handle with the same location and counters that reports retries to `observer`.
    pub fn with_observer(&self, observer: Arc<dyn RetryObserver>) -> ObjectStorage {
        ObjectStorage {
            observer: Some(observer),
            ..self.clone()
        }
    }

    /// Returns a handle with the same location and counters, but a different retry policy. A request fails
    /// after `stall_timeout` without progress.
    pub fn with_retry(&self, retry: RetryPolicy, stall_timeout: Duration) -> ObjectStorage {
        let mut storage = self.clone();
        (storage.retry, storage.limits.timeout) = (retry, stall_timeout);
        storage
    }

    /// Returns a handle that repeats a request on a new connection after `delay` without progress, and uses
    /// the first response. The other copy can still arrive later, so use the handle only for reads and for
    /// [`Self::create`]. `delay` also limits the wait that a `Retry-After` header can request.
    pub fn with_hedging(&self, delay: Duration) -> ObjectStorage {
        let mut storage = self.clone();
        storage.limits.hedge_after = Some(delay);
        storage
    }

    /// Returns a handle with separate counters whose backend is wrapped by `wrap`. Tests use this to inject
    /// faults.
    pub fn wrapped(&self, wrap: impl FnOnce(Arc<dyn Backend>) -> Arc<dyn Backend>) -> ObjectStorage {
        ObjectStorage {
            backend: wrap(self.backend.clone()),
            counters: Arc::default(),
            ..self.clone()
        }
    }

    /// Declares that there will always be objects under the prefix `name`. In a `file://` directory, all requests
    /// of this handle and its clones then fail without that subdirectory, because an empty directory may be the
    /// mount point of a file system that was unmounted.
    pub fn require_subdirectory(&self, name: &str) {
        if let Some(directory) = &self.location.directory {
            directory.require_subdirectory(name);
        }
    }

    /// Returns whether this is a `file://` directory that does not exist or cannot be reached.
    pub fn is_missing(&self) -> bool {
        let directory = self.location.directory.as_ref();
        directory.is_some_and(|directory| directory.check_present().is_err())
    }

    /// Returns the URI with its credentials redacted.
    pub fn redacted_uri(&self) -> &str {
        &self.location.redacted_uri
    }

    /// Returns whether this is a node-local scratch directory, which other nodes cannot read.
    pub fn is_scratch(&self) -> bool {
        self.location.scratch
    }

    pub fn stats(&self) -> RequestStats {
        self.counters.snapshot()
    }

    pub fn min_part_bytes(&self) -> usize {
        self.backend.min_part_bytes()
    }

    /// Redacts this handle's credentials in an arbitrary string.
    pub fn scrub(&self, text: &str) -> String {
        self.location.secrets.scrub(text)
    }

    fn full(&self, path: &str) -> String {
        match (self.location.prefix.as_str(), path) {
            ("", path) => path.to_string(),
            (prefix, "") => prefix.to_string(),
            (prefix, path) => format!("{prefix}/{path}"),
        }
    }

    pub fn put<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let full = self.full(path);
            let bytes = data.len() as u64;
            self.run(Op::Put, path, cancel, || self.backend.put(&full, data.clone()))
                .await?;
            self.counters.sent(bytes);
            Ok(())
        })
    }

    /// Writes the object only if the path does not exist. Returns whether the stored object now equals
    /// `data`. Of two calls with different data for one path, at most one returns `true`.
    pub fn create<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let full = self.full(path);
            let request = || async {
                if self.backend.create(&full, data.clone()).await? {
                    return Ok(true);
                }
                // The existing object may be from an earlier attempt whose response was lost, so compare it. If
                // it is not found, the conflict was with a concurrent write that failed, so retry.
                match self.backend.get_tail(&full, data.len() as u64).await {
                    Ok((there, total)) => {
                        whole(&there, total.min(data.len() as u64))?;
                        Ok(total == data.len() as u64 && there == data)
                    }
                    Err(error) if error.kind == StorageErrorKind::NotFound => {
                        Err(BackendError::new(StorageErrorKind::Transient, error.detail))
                    }
                    Err(error) => Err(error),
                }
            };
            let created = self.run(Op::Put, path, cancel, request).await?;
            self.counters.sent(data.len() as u64);
            Ok(created)
        })
    }

    /// Reads exactly the bytes of `range`. A response that is short or that `check` rejects is retried, and
    /// becomes an error when the retries are exhausted.
    pub async fn get_range(
        &self,
        path: &str,
        range: Range<u64>,
        check: impl Fn(&Bytes) -> std::result::Result<(), String>,
        cancel: &CancellationToken,
    ) -> Result<Bytes> {
        let full = self.full(path);
        let wanted = range.end.saturating_sub(range.start);
        if wanted == 0 {
            return Ok(Bytes::new());
        }
        self.run(Op::Get, path, cancel, || async {
            let data = self.backend.get_range(&full, range.clone()).await?;
            self.counters.received(data.len() as u64);
            whole(&data, wanted)?;
            check(&data).map_err(damaged)?;
            Ok(data)
        })
        .await
    }

    /// Reads the last `bytes` bytes of an object (all of it if it is shorter) and passes them, with the
    /// object's length, to `decode`. If decoding fails, the read is retried as in [`Self::get_range`].
    pub async fn get_tail<T>(
        &self,
        path: &str,
        bytes: u64,
        decode: impl Fn(Bytes, u64) -> std::result::Result<T, String>,
        cancel: &CancellationToken,
    ) -> Result<T> {
        let full = self.full(path);
        self.run(Op::Get, path, cancel, || async {
            let (data, total) = self.backend.get_tail(&full, bytes).await?;
            self.counters.received(data.len() as u64);
            whole(&data, bytes.min(total))?;
            decode(data, total).map_err(damaged)
        })
        .await
    }

    /// Returns a text that changes whenever the object is replaced with other contents.
    pub async fn version(&self, path: &str, cancel: &CancellationToken) -> Result<String> {
        let full = self.full(path);
        self.run(Op::Get, path, cancel, || self.backend.version(&full))
            .await
    }

    /// Lists all objects under `prefix`, which is matched as whole path segments. Unfinished uploads in a
    /// local directory are included.
    pub fn list<'a>(
        &'a self,
        prefix: &'a str,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Vec<ObjectEntry>>> {
        Box::pin(async move {
            let full = self.full(prefix);
            let mut entries = self
                .run(Op::List, prefix, cancel, || self.backend.list(&full))
                .await?;
            if !self.location.prefix.is_empty() {
                for entry in &mut entries {
                    if let Some(rest) = entry.path.strip_prefix(&self.location.prefix) {
                        entry.path = rest.trim_start_matches('/').to_string();
                    }
                }
            }
            Ok(entries)
        })
    }

    /// Lists the non-empty directories directly under `prefix`, for example to find data that no task owns.
    pub fn list_directories<'a>(
        &'a self,
        prefix: &'a str,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let full = self.full(prefix);
            self.run(Op::List, prefix, cancel, || self.backend.list_directories(&full))
                .await
        })
    }

    /// Deletes objects. Missing objects are ignored.
    pub fn delete<'a>(
        &'a self,
        paths: &'a [String],
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for chunk in paths.chunks(MAX_DELETES) {
                let full: Vec<String> = chunk.iter().map(|path| self.full(path)).collect();
                let label = chunk.first().map_or("", String::as_str);
                self.run(Op::Delete, label, cancel, || self.backend.delete(&full))
                    .await?;
            }
            Ok(())
        })
    }

    /// Deletes everything under `prefix`, and lists it again to verify that nothing remains. Returns the
    /// number of deleted objects. An empty prefix is rejected.
    pub async fn delete_prefix(&self, prefix: &str, cancel: &CancellationToken) -> Result<u64> {
        if prefix.trim_matches('/').is_empty() {
            return Err(Error::Bug(
                "refusing to delete an empty prefix, which would delete every object".into(),
            ));
        }
        let mut deleted = 0;
        let mut left = 0;
        for _ in 0..DELETE_ROUNDS {
            let entries = self.list(prefix, cancel).await?;
            left = entries.len();
            if left == 0 {
                return Ok(deleted);
            }
            let paths: Vec<String> = entries.into_iter().map(|entry| entry.path).collect();
            self.delete(&paths, cancel).await?;
            deleted += paths.len() as u64;
        }
        if self.list(prefix, cancel).await?.is_empty() {
            return Ok(deleted);
        }
        Err(Error::Storage {
            op: Op::Delete,
            kind: StorageErrorKind::Transient,
            path: prefix.to_string(),
            detail: format!("{left} objects are still listed after they were deleted"),
            attempts: DELETE_ROUNDS,
        })
    }

    /// Executes one request, retrying it according to the retry policy.
    async fn run<'a, T, F, Fut>(
        &'a self,
        op: Op,
        path: &str,
        cancel: &CancellationToken,
        request: F,
    ) -> Result<T>
    where
        F: Fn() -> Fut,
        Fut: Future<Output = BackendResult<T>> + 'a,
    {
        let mut attempts = self.retry.begin();
        let mut current = Attempt::first();
        let counted = || {
            self.counters.request(op);
            with_failpoints(op, request())
        };
        loop {
            let attempt = attempts.number();
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            let outcome = until_cancelled(op, cancel, current.clone().run(self.limits, &counted)).await?;
            let error = match outcome {
                Ok(value) => {
                    if attempt > 1
                        && let Some(observer) = &self.observer
                    {
                        observer.on_recovered(op, path);
                    }
                    return Ok(value);
                }
                Err(error) => error,
            };
            let detail = self.location.secrets.scrub(&error.detail);
            let may_pass = match error.kind {
                StorageErrorKind::Transient => true,
                StorageErrorKind::Damaged => attempt < DAMAGED_READS,
                StorageErrorKind::Expired => attempt < EXPIRED_ATTEMPTS,
                // A quota that comes with a time to retry is a rate limit.
                StorageErrorKind::OutOfSpace => current.retry_after().is_some(),
                _ => false,
            };
            let requested = current
                .retry_after()
                .unwrap_or_default()
                .min(self.limits.hedge_after.unwrap_or(self.retry.max_elapsed));
            let Some(delay) = attempts
                .record_failure()
                .filter(|_| may_pass)
                .map(|delay| delay.max(requested))
            else {
                let path = path.to_string();
                if error.kind == StorageErrorKind::Damaged {
                    return Err(Error::Damaged { path, detail });
                }
                return Err(Error::Storage {
                    op,
                    kind: error.kind,
                    path,
                    detail,
                    attempts: attempt,
                });
            };
            self.counters.retry();
            tracing::warn!(%op, path, attempt, error = %detail, delay_ms = delay.as_millis() as u64, "object storage: will retry");
            if let Some(observer) = &self.observer {
                observer.on_retry(&RetryEvent {
                    op,
                    path: path.to_string(),
                    attempt,
                    max_attempts: self.retry.max_attempts,
                    kind: error.kind,
                    error: detail,
                    next_try_in: delay,
                });
            }
            tokio::select! {
                biased;
                () = cancel.cancelled() => return Err(Error::Cancelled),
                () = tokio::time::sleep(delay) => {}
            }
            current = current.next(error.kind);
        }
    }
}

/// Runs one attempt. The outer result fails only with `Cancelled`.
async fn until_cancelled<T>(
    op: Op,
    cancel: &CancellationToken,
    attempt: impl Future<Output = BackendResult<T>>,
) -> Result<BackendResult<T>> {
    tokio::pin!(attempt);
    tokio::select! {
        biased;
        finished = &mut attempt => Ok(finished),
        () = cancel.cancelled() => {
            if op == Op::Put {
                drop(tokio::time::timeout(PUBLISH_GRACE, attempt).await);
            }
            Err(Error::Cancelled)
        }
    }
}

/// Checks that a response has the expected length. A truncated response is a transient error.
fn whole(data: &Bytes, wanted: u64) -> BackendResult<()> {
    if data.len() as u64 == wanted {
        return Ok(());
    }
    let detail = format!("received {} bytes instead of {wanted}", data.len());
    Err(BackendError::new(StorageErrorKind::Transient, detail))
}

fn damaged(detail: String) -> BackendError {
    BackendError::new(StorageErrorKind::Damaged, detail)
}

/// Runs a request between its two failpoints. They accept actions such as `return(transient)`,
/// `return(permission)` and `return(space)`.
async fn with_failpoints<T>(op: Op, request: impl Future<Output = BackendResult<T>>) -> BackendResult<T> {
    let (_before, _after) = (op.failpoint_before(), op.failpoint_after());
    fail::fail_point!(_before, |kind| Err(injected(kind)));
    let value = request.await?;
    fail::fail_point!(_after, |kind| Err(injected(kind)));
    Ok(value)
}

// This function is used only if the `fail` crate's `failpoints` feature is enabled, which any crate in the
// build can do.
#[allow(dead_code)]
fn injected(kind: Option<String>) -> BackendError {
    let kind = match kind.as_deref() {
        Some("not_found") => StorageErrorKind::NotFound,
        Some("permission") => StorageErrorKind::Permission,
        Some("invalid") => StorageErrorKind::Invalid,
        Some("space") => StorageErrorKind::OutOfSpace,
        Some("other") => StorageErrorKind::Other,
        _ => StorageErrorKind::Transient,
    };
    BackendError::new(kind, format!("injected error ({kind:?})"))
}
