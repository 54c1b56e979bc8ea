//! Lets an import read its records from a component of the same process instead of from files. A migration
//! supplies the rows of another server in this way.
//!
//! Each "file" of such an import stands for one part of the input, and its name is the part's number. The job
//! must be pinned to the node that has the [`RecordSource`].

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_boxed_async::boxed_async;
use ilmenite_ddl::ImportRowSink;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, StoredRows};
use ilmenite_store::KvBatch;
use parking_lot::Mutex;

/// The start of the URI of every import that reads from a [`RecordSource`].
pub const EXTERNAL_SCHEME: &str = "migration://";

/// The wait for a source to be registered. After a restart, an import resumes before its submitter does.
const REGISTRATION: RetryPolicy = RetryPolicy {
    max_attempts: u32::MAX,
    max_elapsed: Duration::from_secs(300),
    base_delay: Duration::from_millis(10),
    max_delay: Duration::from_millis(500),
};

/// A supplier of another table's rows, in the form that [`StoredRows::take_copied`] describes.
#[boxed_async]
pub trait RecordSource: Send + Sync {
    /// Passes all records of one part to `sink`. A part is read again if its subtask is retried.
    async fn read(&self, part: usize, sink: &mut dyn RecordSink) -> Result<()>;
}

#[boxed_async]
pub trait RecordSink: Send {
    /// Consumes a batch of records. `share` is the fraction of the part read so far, from 0 to 1.
    async fn take(&mut self, records: Vec<Row>, share: f64) -> Result<()>;
}

/// The record sources of a node, by URI.
#[derive(Default)]
pub(crate) struct RecordSources(Mutex<HashMap<String, Weak<dyn RecordSource>>>);

impl RecordSources {
    pub(crate) fn register(&self, uri: String, source: &Arc<dyn RecordSource>) {
        let mut sources = self.0.lock();
        sources.retain(|_, source| source.strong_count() > 0);
        sources.insert(uri, Arc::downgrade(source));
    }

    pub(crate) async fn find(&self, uri: &str) -> Result<Arc<dyn RecordSource>> {
        let mut attempts = REGISTRATION.begin();
        loop {
            let source = self.0.lock().get(uri).and_then(Weak::upgrade);
            if let Some(source) = source {
                return Ok(source);
            }
            if !attempts.wait_for_retry().await {
                let message =
                    "the migration that supplies the rows of this import is not running on this node";
                return Err(Error::other(ErrorClass::Permanent, message));
            }
        }
    }
}

/// Converts records to stored rows, and passes them on to the import job.
pub(crate) struct RecordConverter<'a, 'p> {
    pub stored: StoredRows<'p>,
    pub batch: KvBatch,
    pub rows: &'a mut dyn ImportRowSink,
}

#[boxed_async]
impl RecordSink for RecordConverter<'_, '_> {
    async fn take(&mut self, records: Vec<Row>, share: f64) -> Result<()> {
        self.batch.clear();
        self.stored.take_copied(records, &mut self.batch).await?;
        if !self.batch.is_empty() {
            self.rows.take(&mut self.batch, share).await?;
        }
        Ok(())
    }
}
