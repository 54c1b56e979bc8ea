//! Reads the rows of a job that its subtasks need. The `ddl` crate writes them.

use bytes::Bytes;
use ilmenite_alter::{JobId, Result};
use ilmenite_base::json_codec;
use ilmenite_job::queue::{job_key, prefixed_key, source_key};
use ilmenite_store::{StoreRef, rows};
use serde::{Deserialize, Serialize};

const STORAGE_PREFIX: &[u8] = b"i/ddl/storage/";

pub fn storage_key(id: JobId) -> Bytes {
    prefixed_key(STORAGE_PREFIX, id)
}

/// Returns the object storage URI of an active job, with its credentials.
pub async fn storage_uri(store: &StoreRef, id: JobId) -> Result<Option<String>> {
    read_text(store, &storage_key(id)).await
}

/// Returns the URI of an import's files, with its credentials.
pub async fn source_uri(store: &StoreRef, id: JobId) -> Result<Option<String>> {
    read_text(store, &source_key(id)).await
}

async fn read_text(store: &StoreRef, key: &[u8]) -> Result<Option<String>> {
    let raw = store.get(key, store.timestamp().await?).await?;
    Ok(raw.map(|raw| String::from_utf8_lossy(&raw).into_owned()))
}

/// The fields of a job's `ReorgMeta` that can change while its subtasks run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AdjustableSettings {
    pub batch_size: u32,
    pub max_write_speed: u64,
}

/// The part of a job's row that subtasks read.
#[derive(Serialize, Deserialize)]
struct JobSettingsRow {
    #[serde(default)]
    reorg_meta: AdjustableSettings,
}

json_codec!(JobSettingsRow);

/// Returns the settings of a job, or `None` if it is no longer active.
pub(crate) async fn settings(store: &StoreRef, id: JobId) -> Result<Option<AdjustableSettings>> {
    let row = rows::read::<JobSettingsRow>(store, job_key(id)).await?;
    Ok(row.map(|row| row.value.reorg_meta))
}
