//! Checks that an object store supports every operation that an index build needs, before the store is used.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::{RetryPolicy, rng};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result, StorageErrorKind};
use crate::metrics::Op;
use crate::retry::{INTERACTIVE, INTERACTIVE_TIMEOUT};
use crate::storage::ObjectStorage;

impl ObjectStorage {
    /// Writes, range-reads, lists and deletes a uniquely named test object. Returns the first failure, with
    /// the object store's error message.
    pub fn probe<'a>(&'a self, cancel: &'a CancellationToken) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let probing = self.with_retry(INTERACTIVE, INTERACTIVE_TIMEOUT);
            let directory = format!("probe-{}", rng::hex_id());
            let path = format!("{directory}/object");
            let result = probing.try_all(&directory, &path, cancel).await;
            if result.is_err() {
                // Clean up with one attempt and ignore failures, because the original error is the one to report.
                let one_try = RetryPolicy {
                    max_attempts: 1,
                    ..INTERACTIVE
                };
                let cleaning = self.with_retry(one_try, INTERACTIVE_TIMEOUT);
                // Delete the test object by name before deleting its prefix, because listing may be the operation
                // that fails.
                drop(cleaning.delete(&[path], cancel).await);
                drop(cleaning.delete_prefix(&directory, cancel).await);
            }
            result
        })
    }

    async fn try_all(&self, directory: &str, path: &str, cancel: &CancellationToken) -> Result<()> {
        let content = Bytes::from_static(b"ilmenite tries whether it can put, get, list and delete");
        self.put(path, content.clone(), cancel).await?;

        let expect = |right: bool| match right {
            true => Ok(()),
            false => Err("the test object's contents differ from the data written".to_string()),
        };
        self.get_range(path, 3..17, |read| expect(*read == content[3..17]), cancel)
            .await?;
        let last = content.len() - 6;
        let is_tail = |tail, total| expect(tail == content[last..] && total == content.len() as u64);
        self.get_tail(path, 6, is_tail, cancel).await?;

        let listed = self.list(directory, cancel).await?;
        if !listed.iter().any(|entry| entry.path == path) {
            return Err(wrong(
                Op::List,
                directory,
                "the test object that was just written is missing from the listing",
            ));
        }

        if self.delete_prefix(directory, cancel).await? == 0 {
            return Err(wrong(
                Op::List,
                directory,
                "the test object disappeared from the listing before it was deleted",
            ));
        }
        Ok(())
    }
}

fn wrong(op: Op, path: &str, detail: &str) -> Error {
    Error::Storage {
        op,
        kind: StorageErrorKind::Other,
        path: path.to_string(),
        detail: detail.to_string(),
        attempts: 1,
    }
}
