//! Records the objects of a replication source that were not created here, such as invalid views. They do not
//! stop replication, but an application may need them after a cut-over.

use bytes::Bytes;
use ilmenite_alter::Result;
use ilmenite_base::json_codec;
use ilmenite_store::rows::{self, ConditionalWrite, StoredMetadataRow, encode};
use ilmenite_store::{KeyRange, ScanOptions};
use serde::{Deserialize, Serialize};

use crate::ddl::Ddl;

const SKIPPED_PREFIX: &str = "i/ddl/skipped/";

/// An object or statement of a replication source that has no counterpart here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SkippedObject {
    /// The type of object in upper case, such as `TRIGGER` or `INDEX`.
    pub kind: String,
    pub database: String,
    /// The table that the object belongs to, or empty.
    pub table: String,
    pub name: String,
    /// The source's statement. It never contains a password or a password hash.
    pub definition: String,
    pub reason: String,
    /// The position of the statement in the source's log, or empty.
    pub position: String,
}

json_codec!(SkippedObject);

impl SkippedObject {
    /// Returns the object's key. A later record of the same object replaces the earlier one.
    pub(crate) fn key(&self) -> Bytes {
        let [database, table, name] =
            [&self.database, &self.table, &self.name].map(|name| name.to_lowercase());
        format!("{SKIPPED_PREFIX}{database}\0{table}\0{}\0{name}", self.kind).into()
    }
}

impl Ddl {
    /// Returns all skipped objects, ordered by database and table.
    pub async fn skipped_objects(&self) -> Result<Vec<SkippedObject>> {
        let range = KeyRange::prefix(SKIPPED_PREFIX.as_bytes());
        let found: Vec<StoredMetadataRow<SkippedObject>> =
            rows::scan(&self.worker.store, range, ScanOptions::default()).await?;
        Ok(found.into_iter().map(|row| row.value).collect())
    }

    /// Atomically removes the records in `removed` and then writes those in `added`.
    pub async fn change_skipped(&self, removed: &[SkippedObject], added: &[SkippedObject]) -> Result<()> {
        if removed.is_empty() && added.is_empty() {
            return Ok(());
        }
        let mut change = ConditionalWrite::default();
        for object in removed {
            change.delete(object.key());
        }
        for object in added {
            change.put(object.key(), encode(object)?);
        }
        let options = self.worker.catalog.commit_options()?;
        // The change has no preconditions, so it is always written.
        let _ = change.commit(&self.worker.store, options).await?;
        Ok(())
    }
}
