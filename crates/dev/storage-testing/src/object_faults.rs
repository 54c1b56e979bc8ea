//! An object store wrapper that injects faults.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use parking_lot::Mutex;

use ilmenite_objstore::{
    Backend, BackendError, BackendResult, ObjectEntry, ObjectStorage, Op, StorageErrorKind,
};

/// A fault to inject into a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The request fails with this kind of error without being sent.
    Fail(StorageErrorKind),
    /// The request is executed, but its response is replaced by a transient error.
    LoseAnswer,
    /// The request is executed after a delay.
    Delay(Duration),
    /// A get returns only the first half of the data.
    Truncate,
    /// A get returns the data with one bit flipped.
    FlipBit,
}

/// A fault and the requests to which it applies.
#[derive(Debug, Clone, Copy)]
pub struct Rule {
    /// The operation to match. `None` matches all operations.
    pub op: Option<Op>,
    /// The number of matching requests to let through before the fault starts.
    pub skip: u64,
    /// The number of matching requests to inject the fault into. `u64::MAX` means all.
    pub times: u64,
    pub fault: Fault,
}

impl Rule {
    /// Injects the fault into the `n`-th matching request from now, counting from 1.
    pub fn nth(op: Op, n: u64, fault: Fault) -> Rule {
        Rule {
            op: Some(op),
            skip: n.saturating_sub(1),
            times: 1,
            fault,
        }
    }

    /// Injects the fault into the next `times` matching requests.
    pub fn next(op: Op, times: u64, fault: Fault) -> Rule {
        Rule {
            op: Some(op),
            skip: 0,
            times,
            fault,
        }
    }

    /// Injects the fault into all future matching requests.
    pub fn always(op: Op, fault: Fault) -> Rule {
        Rule {
            op: Some(op),
            skip: 0,
            times: u64::MAX,
            fault,
        }
    }

    /// Fails the next `times` requests of any kind with HTTP 503.
    pub fn outage(times: u64) -> Rule {
        Rule {
            op: None,
            skip: 0,
            times,
            fault: Fault::Fail(StorageErrorKind::Transient),
        }
    }

    /// Simulates credentials that lack the delete permission.
    pub fn deny_deletes() -> Rule {
        Rule::always(Op::Delete, Fault::Fail(StorageErrorKind::Permission))
    }

    /// Simulates a disk that is full after `writes` more writes.
    pub fn disk_full_after(op: Op, writes: u64) -> Rule {
        let fault = Fault::Fail(StorageErrorKind::OutOfSpace);
        Rule {
            op: Some(op),
            skip: writes,
            times: u64::MAX,
            fault,
        }
    }
}

/// The active fault rules and a log of all requests. Clones share both.
#[derive(Clone, Default)]
pub struct Faults {
    rules: Arc<Mutex<Vec<Rule>>>,
    requests: Arc<Mutex<Vec<(Op, String)>>>,
}

impl Faults {
    pub fn new() -> Faults {
        Faults::default()
    }

    pub fn add(&self, rule: Rule) {
        self.rules.lock().push(rule);
    }

    pub fn clear(&self) {
        self.rules.lock().clear();
    }

    /// Returns all requests received so far, including those that were made to fail.
    pub fn requests(&self) -> Vec<(Op, String)> {
        self.requests.lock().clone()
    }

    /// Returns a handle to `storage` that injects these faults.
    pub fn wrap(&self, storage: &ObjectStorage) -> ObjectStorage {
        storage.wrapped(|inner| {
            Arc::new(FaultStore {
                inner,
                faults: self.clone(),
            })
        })
    }

    /// Logs the request and returns the fault of the first rule that fires. The request counts against the
    /// `skip` of every matching rule.
    fn draw(&self, op: Op, path: &str) -> Option<Fault> {
        self.requests.lock().push((op, path.to_string()));
        let mut drawn = None;
        for rule in self.rules.lock().iter_mut() {
            if rule.op.is_some_and(|wanted| wanted != op) {
                continue;
            }
            if rule.skip > 0 {
                rule.skip -= 1;
            } else if rule.times > 0 && drawn.is_none() {
                rule.times = if rule.times == u64::MAX {
                    u64::MAX
                } else {
                    rule.times - 1
                };
                drawn = Some(rule.fault);
            }
        }
        drawn
    }
}

impl fmt::Debug for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rules.lock().fmt(f)
    }
}

/// A backend wrapper that injects faults.
#[derive(Debug)]
pub struct FaultStore {
    inner: Arc<dyn Backend>,
    faults: Faults,
}

fn error(kind: StorageErrorKind) -> BackendError {
    let text = match kind {
        StorageErrorKind::Transient => "503 SlowDown: please reduce your request rate",
        StorageErrorKind::Permission => "403 AccessDenied: access denied",
        StorageErrorKind::Expired => "400 ExpiredToken: the provided token has expired",
        StorageErrorKind::OutOfSpace => "no space left on device (os error 28)",
        StorageErrorKind::NotFound => "404 NoSuchKey: the specified key does not exist",
        StorageErrorKind::Invalid => "400 InvalidRequest",
        StorageErrorKind::Damaged => "other bytes than were written",
        StorageErrorKind::Other => "something else",
    };
    BackendError::new(kind, format!("injected: {text}"))
}

impl FaultStore {
    async fn around<T>(
        &self,
        op: Op,
        path: &str,
        request: impl Future<Output = BackendResult<T>>,
        spoil: impl FnOnce(T, Fault) -> T,
    ) -> BackendResult<T> {
        match self.faults.draw(op, path) {
            None => request.await,
            Some(Fault::Fail(kind)) => Err(error(kind)),
            Some(Fault::LoseAnswer) => {
                request.await?;
                Err(BackendError::new(
                    StorageErrorKind::Transient,
                    "injected: connection reset by peer",
                ))
            }
            Some(Fault::Delay(pause)) => {
                tokio::time::sleep(pause).await;
                request.await
            }
            Some(fault) => Ok(spoil(request.await?, fault)),
        }
    }

    async fn plain<T>(
        &self,
        op: Op,
        path: &str,
        request: impl Future<Output = BackendResult<T>>,
    ) -> BackendResult<T> {
        self.around(op, path, request, |value, _| value).await
    }
}

fn spoil_bytes(data: Bytes, fault: Fault) -> Bytes {
    match fault {
        Fault::Truncate => data.slice(..data.len() / 2),
        Fault::FlipBit => {
            let mut data = data.to_vec();
            let middle = data.len() / 2;
            if let Some(byte) = data.get_mut(middle) {
                *byte ^= 0x10;
            }
            data.into()
        }
        _ => data,
    }
}

#[boxed_async]
impl Backend for FaultStore {
    async fn put(&self, path: &str, data: Bytes) -> BackendResult<()> {
        self.plain(Op::Put, path, self.inner.put(path, data)).await
    }

    async fn create(&self, path: &str, data: Bytes) -> BackendResult<bool> {
        self.plain(Op::Put, path, self.inner.create(path, data)).await
    }

    async fn get_range(&self, path: &str, range: Range<u64>) -> BackendResult<Bytes> {
        self.around(Op::Get, path, self.inner.get_range(path, range), spoil_bytes)
            .await
    }

    async fn get_tail(&self, path: &str, bytes: u64) -> BackendResult<(Bytes, u64)> {
        let request = self.inner.get_tail(path, bytes);
        self.around(Op::Get, path, request, |(data, total), fault| {
            (spoil_bytes(data, fault), total)
        })
        .await
    }

    async fn version(&self, path: &str) -> BackendResult<String> {
        self.plain(Op::Get, path, self.inner.version(path)).await
    }

    async fn list(&self, prefix: &str) -> BackendResult<Vec<ObjectEntry>> {
        self.plain(Op::List, prefix, self.inner.list(prefix)).await
    }

    async fn list_directories(&self, prefix: &str) -> BackendResult<Vec<String>> {
        self.plain(Op::List, prefix, self.inner.list_directories(prefix))
            .await
    }

    async fn delete(&self, paths: &[String]) -> BackendResult<()> {
        let label = paths.first().map_or("", String::as_str);
        self.plain(Op::Delete, label, self.inner.delete(paths)).await
    }

    fn min_part_bytes(&self) -> usize {
        self.inner.min_part_bytes()
    }
}
