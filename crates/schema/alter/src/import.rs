//! The parameters and recorded state of IMPORT INTO, as stored in its job. `ilmenite_ddl` runs the import.

use std::ops::Range;

use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_store::{EntryDigest, Timestamp};
use serde::{Deserialize, Serialize};

use crate::statement::TableName;

/// The maximum number of characters of the target table's name that are used to name `<table>_conflicts`, the
/// table that receives conflicting rows. The suffix must fit within the identifier length limit.
const CONFLICTS_NAME_PREFIX_CHARS: usize = 54;

/// The file name extensions of compressed files.
const COMPRESSED_EXTENSIONS: [&str; 5] = ["gz", "gzip", "zst", "zstd", "snappy"];

/// The description of an import, as stored in its job. The full URI can contain secrets, so it is stored in a
/// separate row that is never displayed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImportInto {
    pub table: TableName,
    /// The full source URI. It is set only until the job is queued and is never serialized with the job.
    #[serde(skip)]
    pub uri: String,
    /// The source URI with its secrets redacted.
    pub source: String,
    pub files: Vec<SourceFile>,
    /// If set, the files are on a local disk that only the node with this `local_id` can read.
    #[serde(rename = "only_at", default, skip_serializing_if = "Option::is_none")]
    pub pinned_node: Option<String>,
    /// The format options for parsing the files. Only the `RowSource` implementation interprets them.
    #[serde(rename = "reading")]
    pub read_settings: serde_json::Value,
    /// The user that ran the statement.
    pub user: String,
    #[serde(default)]
    pub group_key: String,
    /// The maximum number of invalid records that may be skipped, across all files.
    #[serde(default)]
    pub tolerated_errors: u64,
    #[serde(default)]
    pub on_duplicate: OnDuplicate,
    /// Set if the import runs on behalf of a LOAD DATA statement, which can fall back to ordinary inserts. It
    /// holds the id and `update_ts` that the table had when the statement found it empty. The import fails if
    /// the table has changed or is no longer empty, or as soon as LOAD DATA would raise a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_into: Option<(TableId, u64)>,
    /// Set if the import runs on behalf of CREATE TABLE … SELECT. It holds the definition of the new table,
    /// which gets its id in the job's first step. Rows are built from this definition, because the table
    /// cannot be looked up by name until all rows are loaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creates: Option<Box<TableInfo>>,
    #[serde(flatten)]
    pub state: ImportJobState,
}

/// The policy for rows that share a unique key. Rows are ordered with the table's existing rows first,
/// followed by the rows of the files in file order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDuplicate {
    /// The import fails with error 1062.
    #[default]
    Error,
    /// The first row is kept.
    Ignore,
    /// The last row is kept.
    Replace,
    /// All conflicting rows from the files are moved to a separate table; see [`ImportInto::conflicts_name`].
    Capture,
}

/// The decisions and results that an import job records as it runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportJobState {
    /// Whether rows are added directly to the table while other transactions keep writing to it.
    pub in_place: bool,
    /// Whether importing directly into the live table proved impossible. The job then loads a shadow table
    /// and blocks writes to the original.
    #[serde(rename = "writers_wait")]
    pub needs_shadow_table: bool,
    /// The latest timestamp at which the import ingests data directly into the live table. The ingest stays
    /// pending until it is published or abandoned, and until then transactions that write the ingested keys
    /// must wait.
    pub pending_ts: Option<Timestamp>,
    /// The ids of the physical tables (the partitions, or the table itself) whose existing rows are read.
    pub with_rows: Vec<TableId>,
    /// The last AUTO_INCREMENT value that the table had allocated before the import.
    pub last_auto_id: u64,
    /// Whether the foreign keys of new rows are checked against their parent tables.
    pub checks_foreign_keys: bool,
    /// Whether rows that arrive in key order may be ingested without sorting.
    #[serde(rename = "trusts_order")]
    pub may_skip_sort: bool,
    /// The digest of all rows and index entries that the import produced. Verification compares the store
    /// with it.
    #[serde(rename = "made")]
    pub digest: EntryDigest,
    /// The first AUTO_INCREMENT value that was assigned to an imported row.
    pub first_auto_id: Option<u64>,
    /// The id of the table that receives rows with duplicate keys. Each shadow table that the import loads
    /// gets a new conflicts table. It is added to the schema when the shadow table replaces the original, and
    /// only if it has rows.
    pub conflicts_id: Option<TableId>,
    /// The number of rows that were diverted to the conflicts table because of duplicate keys. The digest
    /// `made` includes these rows.
    pub captured: u64,
    /// An upper bound on the row ids in the table that receives rows with duplicate keys.
    pub last_captured_id: u64,
}

impl ImportInto {
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the first non-empty file, whose first rows are sampled before the job is submitted.
    pub fn first_file(&self) -> Option<&SourceFile> {
        self.files.iter().find(|file| file.bytes > 0)
    }

    /// Returns the name of the table that receives conflicting rows, or `None` if the import does not capture
    /// them.
    pub fn conflicts_name(&self) -> Option<TableName> {
        (self.on_duplicate == OnDuplicate::Capture).then(|| {
            let stem: String = self
                .table
                .table
                .original
                .chars()
                .take(CONFLICTS_NAME_PREFIX_CHARS)
                .collect();
            TableName::new(self.table.schema.original.clone(), stem + "_conflicts")
        })
    }

    /// Returns whether the import skips rows with duplicate keys instead of failing.
    pub fn resolves_duplicates(&self) -> bool {
        self.on_duplicate != OnDuplicate::Error
    }
}

/// The metadata of an import file at the time when the files were listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// The file name, relative to the URI's directory.
    pub name: String,
    pub bytes: u64,
    /// The modification time in milliseconds since the Unix epoch, or 0 if unknown.
    #[serde(default)]
    pub modified_ms: u64,
    /// The version of an object in object storage, such as its ETag, or `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The byte offsets at which the second and later parts of the file start, in ascending order. Each part
    /// is read independently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub divisions: Vec<u64>,
}

impl SourceFile {
    pub fn parts(&self) -> impl Iterator<Item = Range<u64>> {
        let starts = std::iter::once(0).chain(self.divisions.iter().copied());
        let ends = self.divisions.iter().copied().chain([self.bytes]);
        starts.zip(ends).map(|(start, end)| start..end)
    }

    /// Splits the file name into the name without its compression extension and that extension, if there is
    /// one.
    pub fn split_compression_extension(&self) -> (&str, Option<&str>) {
        let is_compressed = |extension: &str| {
            COMPRESSED_EXTENSIONS
                .iter()
                .any(|known| known.eq_ignore_ascii_case(extension))
        };
        match self.name.rsplit_once('.') {
            Some((name, extension)) if is_compressed(extension) => (name, Some(extension)),
            _ => (&self.name, None),
        }
    }
}
