//! The description of one table in a manifest or in the archived log.

use base64::prelude::{BASE64_STANDARD, Engine};
use ilmenite_catalog::{MetaReader, SchemaId, TableInfo};
use serde::{Deserialize, Serialize};

use crate::error::Result;

/// The definition and counters of a backed-up table, view or sequence.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredTableBackup", into = "StoredTableBackup")]
pub struct TableBackup {
    pub info: TableInfo,
    /// The last allocated AUTO_INCREMENT value.
    pub auto_id: u64,
    /// The last allocated row id or, for a sequence, the number of values consumed.
    pub row_id: u64,
}

impl TableBackup {
    /// Reads the counters of the table `info`, which belongs to `schema`.
    pub async fn read(reader: &MetaReader<'_>, schema: SchemaId, info: TableInfo) -> Result<TableBackup> {
        let (auto_id, row_id) = match &info.sequence {
            Some(sequence) => (0, reader.sequence_taken(sequence.counter).await?),
            None if info.has_rows() => reader.counters(schema, info.id).await?,
            None => (0, 0),
        };
        Ok(TableBackup {
            info,
            auto_id,
            row_id,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct StoredTableBackup {
    info: TableInfo,
    auto_id: u64,
    row_id: u64,
    /// The models of the VECTOR indexes in Base64, except for damaged ones. The definition only names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    models: Vec<String>,
}

impl From<TableBackup> for StoredTableBackup {
    fn from(
        TableBackup {
            info,
            auto_id,
            row_id,
        }: TableBackup,
    ) -> Self {
        let models = info.vector_models().into_iter().filter_map(|model| model.get());
        let models = models
            .map(|model| BASE64_STANDARD.encode(model.encode()))
            .collect();
        StoredTableBackup {
            info,
            auto_id,
            row_id,
            models,
        }
    }
}

impl From<StoredTableBackup> for TableBackup {
    fn from(
        StoredTableBackup {
            info,
            auto_id,
            row_id,
            models,
        }: StoredTableBackup,
    ) -> Self {
        for stored in models.iter().flat_map(|text| BASE64_STANDARD.decode(text)) {
            for model in info.vector_models() {
                model.attach(&stored);
            }
        }
        TableBackup {
            info,
            auto_id,
            row_id,
        }
    }
}
