//! Objects that are sent in parts.

use std::sync::Arc;

use bytes::Bytes;
use object_store::multipart::PartId;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::ObjectStorage;
use crate::backend::PartPosition;
use crate::error::{Result, StorageErrorKind};
use crate::metrics::Op;

impl ObjectStorage {
    pub async fn create_multipart(&self, path: &str, cancel: &CancellationToken) -> Result<Multipart> {
        let full = self.full(path);
        let id = self
            .run(Op::CreateMultipart, path, cancel, |_| {
                self.backend.create_multipart(&full)
            })
            .await?;
        Ok(Multipart {
            inner: Arc::new(MultipartInner {
                storage: self.clone(),
                path: path.to_string(),
                id,
                runtime: Handle::current(),
            }),
            open: true,
        })
    }
}

/// A multipart upload. The object appears at `complete`; dropped before that, it is aborted in the background.
/// One that a killed process leaves on a cloud store shows in no list of objects: a bucket's lifecycle rule that aborts
/// incomplete uploads after a day frees it. In a directory, [`ObjectStorage::delete_prefix`] finds it.
pub struct Multipart {
    inner: Arc<MultipartInner>,
    open: bool,
}

struct MultipartInner {
    storage: ObjectStorage,
    path: String,
    id: String,
    /// For aborting when dropped on a thread without a runtime of its own.
    runtime: Handle,
}

impl Multipart {
    /// Sends one part; several may be under way at once.
    pub fn put_part(
        &self,
        at: PartPosition,
        data: Bytes,
        cancel: &CancellationToken,
    ) -> impl Future<Output = Result<PartId>> + Send + 'static {
        let inner = self.inner.clone();
        let cancel = cancel.clone();
        async move {
            let storage = &inner.storage;
            let full = storage.full(&inner.path);
            let bytes = data.len() as u64;
            let id = storage
                .run(Op::PutPart, &inner.path, &cancel, |_| {
                    storage.backend.put_part(&full, &inner.id, at, data.clone())
                })
                .await?;
            storage.counters.sent(bytes);
            Ok(id)
        }
    }

    /// Makes the object of `bytes` bytes visible, from all of its parts in order.
    pub async fn complete(
        mut self,
        parts: Vec<PartId>,
        bytes: u64,
        cancel: &CancellationToken,
    ) -> Result<()> {
        let storage = &self.inner.storage;
        let full = storage.full(&self.inner.path);
        let id = &self.inner.id;
        let (full, parts) = (&full, &parts);
        storage
            .run(
                Op::CompleteMultipart,
                &self.inner.path,
                cancel,
                |attempt| async move {
                    let done = storage.backend.complete_multipart(full, id, parts.clone()).await;
                    match done {
                        // The first try may have succeeded and only its answer been lost: then the upload is gone and
                        // the object is there.
                        Err(error) if attempt > 1 && error.kind != StorageErrorKind::Permission => {
                            match storage.backend.get_tail(full, 1).await {
                                Ok((_, total)) if total == bytes => Ok(()),
                                _ => Err(error),
                            }
                        }
                        other => other,
                    }
                },
            )
            .await?;
        self.open = false;
        Ok(())
    }

    /// Frees what was uploaded.
    pub async fn abort(mut self, cancel: &CancellationToken) -> Result<()> {
        self.open = false;
        self.inner.abort(cancel).await
    }
}

impl MultipartInner {
    async fn abort(&self, cancel: &CancellationToken) -> Result<()> {
        let full = self.storage.full(&self.path);
        let request = |_| async {
            match self.storage.backend.abort_multipart(&full, &self.id).await {
                Err(error) if error.kind == StorageErrorKind::NotFound => Ok(()),
                other => other,
            }
        };
        self.storage
            .run(Op::AbortMultipart, &self.path, cancel, request)
            .await
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if !self.open {
            return;
        }
        let inner = self.inner.clone();
        self.inner.runtime.spawn(async move {
            // Not cancellable by the work that was dropped, but bounded by the retry policy.
            if let Err(error) = inner.abort(&CancellationToken::new()).await {
                tracing::warn!(path = inner.path, %error, "an unfinished upload could not be aborted");
            }
        });
    }
}
