//! Replaces the credentials in the stored URIs of unfinished jobs, so that a job can outlive temporary
//! credentials. Subtasks read the URIs when they start.

use bytes::Bytes;
use futures::FutureExt;
use ilmenite_alter::{DdlError, JobId, Result};
use ilmenite_objstore::uri::StorageUri;
use ilmenite_store::{Check, run_txn};

use crate::Ddl;
use crate::job::{source_key, storage_key};

impl Ddl {
    /// Gives the credentials of `uri` to every unfinished job that sorts in the same location.
    pub async fn renew_storage_credentials(&self, uri: &str) -> Result<()> {
        for job in self.worker.rows.jobs().await? {
            if job.value.reorg.use_cloud_storage {
                self.replace_credentials(storage_key(job.value.id), uri).await?;
            }
        }
        Ok(())
    }

    /// Gives the credentials of `uri` to an unfinished import. Fails with `CannotAlter` for any other job,
    /// or if `uri` names other files.
    pub async fn renew_source_credentials(&self, id: JobId, uri: &str) -> Result<()> {
        if self.replace_credentials(source_key(id), uri).await? {
            return Ok(());
        }
        let reason = match self.worker.rows.source_uri(id).await? {
            Some(_) => "SOURCE_URI may differ from the import's URI only in its credentials",
            None => "SOURCE_URI applies only to an unfinished import",
        };
        let reason = reason.into();
        Err(DdlError::CannotAlter { id, reason })
    }

    /// Replaces the URI at `key` if it differs from `uri` only in its credentials. Returns whether it did.
    async fn replace_credentials(&self, key: Bytes, uri: &str) -> Result<bool> {
        let parsed = StorageUri::parse(uri)?;
        let options = self.worker.catalog.commit_options()?;
        let replaced = run_txn(&self.worker.store, options, |txn| {
            let (key, uri, parsed) = (key.clone(), uri.to_owned(), parsed.clone());
            async move {
                let stored = txn.get(&key).await?;
                let stored = stored.and_then(|old| StorageUri::parse(&String::from_utf8_lossy(&old)).ok());
                let is_same = stored.is_some_and(|old| old.differs_only_in_credentials(&parsed));
                if is_same {
                    // The check prevents storing credentials for a job that has just finished.
                    txn.put(key, uri, Check::Unchanged)?;
                }
                Ok::<_, DdlError>(is_same)
            }
            .boxed()
        });
        replaced.await
    }
}
