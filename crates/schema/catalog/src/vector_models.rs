//! Stores the models of VECTOR indexes under the digests of their bytes.
//!
//! A model is immutable, so copies of a definition share it. `MetaReader` loads the models of the definitions
//! that it reads. Code that deserializes a definition from elsewhere calls [`load`] before it encodes entries.
//!
//! - `i/model/<digest>`: the time at which the model was last saved, in decimal Unix milliseconds.
//! - `i/model_chunk/<digest>/<n>`: its bytes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Transaction};
use ilmenite_vector::Model;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use crate::error::Result;
use crate::meta::parse_decimal;
use crate::{MetaReader, ModelRef, TableInfo, keys};

const MODELS: &str = "i/model/";
const CHUNK_BYTES: usize = 256 << 10;

/// The models that this process has in memory, so that each version of a definition need not read its own.
static IN_MEMORY: Mutex<BTreeMap<String, Weak<Model>>> = Mutex::new(BTreeMap::new());

fn chunk_key(digest: &str, chunk: usize) -> Bytes {
    format!("i/model_chunk/{digest}/{chunk}").into()
}

fn digest_of(stored: &[u8]) -> String {
    format!("{:032x}", xxh3_128(stored))
}

impl ModelRef {
    pub fn new(model: Model) -> ModelRef {
        ModelRef {
            digest: digest_of(&model.encode()),
            loaded: Arc::new(model).into(),
        }
    }

    /// Returns `None` if this process has not loaded the model, or if it is damaged.
    pub fn get(&self) -> Option<&Arc<Model>> {
        self.loaded.get().or_else(|| {
            let known = IN_MEMORY.lock().get(&self.digest)?.upgrade()?;
            Some(self.loaded.get_or_init(|| known))
        })
    }

    /// Loads the model from its stored form, unless the bytes are not those of this model.
    pub fn attach(&self, stored: &[u8]) {
        if digest_of(stored) == self.digest
            && let Some(model) = Model::decode(stored).map(Arc::new)
        {
            let mut in_memory = IN_MEMORY.lock();
            in_memory.retain(|_, model| model.strong_count() > 0);
            let model = in_memory
                .get(&self.digest)
                .and_then(Weak::upgrade)
                .unwrap_or(model);
            in_memory.insert(
                self.digest.clone(),
                Arc::downgrade(self.loaded.get_or_init(|| model)),
            );
        }
    }

    /// Writes the model. One that was damaged in its backup stays missing, so that the rows can still be restored.
    pub fn save(&self, txn: &mut Transaction) -> Result<()> {
        let stored = Bytes::from(self.get().map(|model| model.encode()).unwrap_or_default());
        for (at, chunk) in stored.chunks(CHUNK_BYTES).enumerate() {
            txn.put(chunk_key(&self.digest, at), stored.slice_ref(chunk), Check::None)?;
        }
        let now = txn.start_ts().millis().to_string();
        Ok(txn.put(format!("{MODELS}{}", self.digest), now, Check::Unchanged)?)
    }
}

impl MetaReader<'_> {
    /// A damaged model stays unloaded, so that only its table is affected and the index can still be dropped.
    pub(crate) async fn load_models(&self, table: &TableInfo) -> Result<()> {
        for model in table.vector_models() {
            if model.get().is_some() {
                continue;
            }
            let mut chunks = Vec::new();
            while let Some(chunk) = self.get(&chunk_key(&model.digest, chunks.len())).await? {
                chunks.push(chunk);
            }
            model.attach(&chunks.concat());
            if model.get().is_none() {
                tracing::error!(table = %table.name, "the model of a VECTOR index is damaged; rebuild the index");
            }
        }
        Ok(())
    }
}

/// Loads the table's models that are not loaded yet.
pub async fn load(store: &StoreRef, table: &TableInfo) -> Result<()> {
    if table.vector_models().iter().any(|model| model.get().is_none()) {
        Box::pin(MetaReader::at(store, store.timestamp().await?).load_models(table)).await?;
    }
    Ok(())
}

/// Deletes the models that none of the `tables` uses, and that were saved before `saved_before_ms`.
pub async fn delete_unused(
    store: &StoreRef,
    txn: &mut Transaction,
    tables: &[&TableInfo],
    saved_before_ms: u64,
) -> Result<()> {
    let used = Vec::from_iter(tables.iter().flat_map(|table| table.vector_models()));
    let range = KeyRange::prefix(MODELS.as_bytes());
    for (key, saved) in pairs_at(store, range.clone(), txn.start_ts(), ScanOptions::default()).await? {
        let digest = keys::suffix(&range, &key);
        if used.iter().any(|model| model.digest == digest)
            || parse_decimal(Some(saved))? as u64 >= saved_before_ms
        {
            continue;
        }
        let mut at = 0;
        while txn.get(&chunk_key(digest, at)).await?.is_some() {
            txn.delete(chunk_key(digest, at), Check::None)?;
            at += 1;
        }
        txn.delete(key, Check::Unchanged)?;
    }
    Ok(())
}
