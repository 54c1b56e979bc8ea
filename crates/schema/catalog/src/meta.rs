//! Reads and writes schema metadata in the store, using TiDB's keys and JSON format.
//!
//! - String `NextGlobalID`: the last id assigned to a database, table or job, in decimal.
//! - String `SchemaVersionKey`: the current schema version.
//! - String `Diff:<version>`: the changes made by that version.
//! - Hash `DBs`: `DB:<id>` → `SchemaInfo`.
//! - Hash `DB:<id>`: `Table:<id>` → `TableInfo`; `TID:<id>` → the last reserved AUTO_INCREMENT value, in
//!   decimal; `RowID:<id>` → the last reserved hidden row id.
//! - Hash `IlmeniteSequences`: `<counter>` → the number of values that nodes have reserved.
//! - Hash `IlmenitePrograms`: `<id>` → a routine or event and the id of its database.
//! - Strings `IlmeniteLocks:<n>`: the list of all `TableLock`s, split into chunks.
//! - String `IlmeniteReadOnly`: the `ReadOnly` mode.
//! - String `IlmeniteBinaryLog`: the `BinaryLogInfo`, while the binary log is on.

use std::collections::BTreeMap;

use bytes::Bytes;
use fail::fail_point;
use futures::future::BoxFuture;
use ilmenite_base::{JsonCodec, json_codec};
use ilmenite_codec::key::meta::{hash_field, hash_key, hash_prefix, string_key};
use ilmenite_store::rows::{decode, encode};
use ilmenite_store::{Check, KeyRange, KvBatch, ScanOptions, StoreRef, Timestamp, Transaction};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::model::null_as_empty;
use crate::{
    BinaryLogInfo, DatabaseProgram, Name, ProgramId, ReadOnly, SchemaId, SchemaInfo, SchemaVersion, TableId,
    TableInfo, TableLock, UnusableReason,
};

const DBS: &[u8] = b"DBs";
const SEQUENCES: &[u8] = b"IlmeniteSequences";
const PROGRAMS: &[u8] = b"IlmenitePrograms";
const READ_ONLY: &[u8] = b"IlmeniteReadOnly";
const BINARY_LOG: &[u8] = b"IlmeniteBinaryLog";
const NEXT_GLOBAL_ID: &[u8] = b"NextGlobalID";
const SCHEMA_VERSION: &[u8] = b"SchemaVersionKey";
const TIDB_BOOTSTRAP: &[u8] = b"BootstrapKey";

/// The chunk size of the table lock list.
///
/// All locks share one list, because with one row per lock every dropped table would leave a tombstone that
/// slows down scans until garbage collection. The list is split by bytes, because a lock grows with its
/// number of holders and the store limits the size of a row.
pub(crate) const LOCKS_PIECE_BYTES: usize = 256 << 10;

/// The number of schema versions whose diffs are retained. A node that is further behind does a full reload.
pub(crate) const DIFFS_KEPT: SchemaVersion = 1024;

/// The changes made by one schema version, in enough detail to update a cached schema incrementally.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SchemaDiff {
    pub version: SchemaVersion,
    /// The kind of change: a DDL job's type number.
    #[serde(rename = "type")]
    pub kind: u8,
    pub schema_id: SchemaId,
    /// The changed table, or 0 if the database itself changed.
    pub table_id: TableId,
    /// The table's previous id for TRUNCATE, and 0 otherwise.
    #[serde(default)]
    pub old_table_id: TableId,
    /// The table's previous database for RENAME, and 0 otherwise.
    #[serde(default)]
    pub old_schema_id: SchemaId,
    /// Additional tables changed by the same version, as in `DROP TABLE a, b`.
    #[serde(rename = "affected_options", default, deserialize_with = "null_as_empty")]
    pub affected: Vec<AffectedTable>,
    /// Whether a full reload is required. TiDB sets this for versions that do not list their changes.
    #[serde(
        rename = "regenerate_schema_map",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub everything: bool,
    /// Whether table locks, the read-only mode or the binary log's identity changed.
    #[serde(
        rename = "ilmenite_locks",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub locks: bool,
    /// Whether AUTO_INCREMENT counters were reset, which invalidates the id batches that nodes have cached.
    #[serde(
        rename = "ilmenite_auto_ids",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub auto_ids: bool,
    /// The routines and events that were created, changed or dropped.
    #[serde(rename = "ilmenite_programs", default, skip_serializing_if = "Vec::is_empty")]
    pub programs: Vec<ProgramId>,
}

json_codec!(SchemaDiff);

/// The stored list of all table locks.
#[derive(Serialize, Deserialize)]
struct TableLocks(Vec<TableLock>);

json_codec!(TableLocks);

/// The stored row of a routine or event.
#[derive(Serialize, Deserialize)]
struct ProgramRow {
    schema_id: SchemaId,
    program: DatabaseProgram,
}

json_codec!(ProgramRow);

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AffectedTable {
    pub schema_id: SchemaId,
    pub table_id: TableId,
    #[serde(default)]
    pub old_schema_id: SchemaId,
    #[serde(default)]
    pub old_table_id: TableId,
}

impl SchemaDiff {
    /// Returns all tables in the diff, starting with the main table.
    pub fn tables(&self) -> impl Iterator<Item = AffectedTable> + '_ {
        let main = AffectedTable {
            schema_id: self.schema_id,
            table_id: self.table_id,
            old_schema_id: self.old_schema_id,
            old_table_id: self.old_table_id,
        };
        std::iter::once(main).chain(self.affected.iter().cloned())
    }

    /// Returns the (schema id, table id) pairs to reload, possibly with duplicates. Table id 0 means the
    /// database and all its tables.
    pub fn touched(&self) -> impl Iterator<Item = (SchemaId, TableId)> + '_ {
        let or = |old, new| if old == 0 { new } else { old };
        self.tables()
            .flat_map(move |t| {
                let old = (or(t.old_schema_id, t.schema_id), or(t.old_table_id, t.table_id));
                [old, (t.schema_id, t.table_id)]
            })
            .filter(|(schema, _)| *schema != 0)
    }
}

/// Returns three keys that show which system initialized a store: Ilmenite's bootstrap key, TiDB's bootstrap
/// key, and the schema version key, which both systems write. If the first is absent, either of the others
/// means that TiDB has at least begun to bootstrap.
pub(crate) fn owner_marks() -> [Bytes; 3] {
    let [tidb, version] = [TIDB_BOOTSTRAP, SCHEMA_VERSION].map(|name| Bytes::from(string_key(name)));
    [Bytes::from_static(crate::keys::BOOTSTRAP), tidb, version]
}

/// Returns the key that every new schema version writes.
pub fn schema_version_key() -> Vec<u8> {
    string_key(SCHEMA_VERSION)
}

fn schema_field(id: SchemaId) -> Vec<u8> {
    format!("DB:{id}").into_bytes()
}

fn table_field(id: TableId) -> Vec<u8> {
    format!("Table:{id}").into_bytes()
}

pub(crate) fn auto_id_key(schema: SchemaId, table: TableId) -> Vec<u8> {
    hash_key(&schema_field(schema), format!("TID:{table}").as_bytes())
}

/// Returns the key of a table's row id counter. This key is specific to Ilmenite: TiDB uses one counter for
/// row ids and AUTO_INCREMENT values.
pub(crate) fn row_id_key(schema: SchemaId, table: TableId) -> Vec<u8> {
    hash_key(&schema_field(schema), format!("RowID:{table}").as_bytes())
}

/// Returns the key of the counter for a table's `RowNumbering`.
pub(crate) fn row_number_key(schema: SchemaId, table: TableId) -> Vec<u8> {
    hash_key(&schema_field(schema), format!("RowNumber:{table}").as_bytes())
}

/// Returns the key that counts a sequence's reserved values. This key is specific to Ilmenite: TiDB stores
/// the current value and a separate cycle count.
pub(crate) fn sequence_key(counter: i64) -> Vec<u8> {
    hash_key(SEQUENCES, counter.to_string().as_bytes())
}

pub(crate) fn table_key(schema: SchemaId, table: TableId) -> Vec<u8> {
    hash_key(&schema_field(schema), &table_field(table))
}

pub(crate) fn program_key(id: ProgramId) -> Vec<u8> {
    hash_key(PROGRAMS, id.to_string().as_bytes())
}

fn locks_key(part: usize) -> Vec<u8> {
    string_key(format!("IlmeniteLocks:{part}").as_bytes())
}

fn diff_key(version: SchemaVersion) -> Vec<u8> {
    string_key(format!("Diff:{version}").as_bytes())
}

pub(crate) fn parse_decimal(raw: Option<Bytes>) -> Result<i64> {
    match raw {
        None => Ok(0),
        Some(raw) => std::str::from_utf8(&raw)
            .ok()
            .and_then(|t| t.parse().ok())
            .ok_or_else(|| Error::Damaged(format!("invalid number {raw:?}"))),
    }
}

/// Decodes a table definition and records any reason why this version cannot use the table.
fn read_table(id: TableId, key: &[u8], raw: &[u8]) -> TableInfo {
    /// The table's name alone, for a definition that does not parse in full.
    #[derive(Deserialize)]
    struct TableNameOnly {
        name: Name,
    }
    let table: std::result::Result<TableInfo, _> = decode(key, raw);
    match table {
        Ok(mut table) => {
            let mut found = table.obstacles();
            if !table.foreign_keys.own.is_empty() && !is_our_own(raw) {
                found.push(UnusableReason::foreign_keys_of_tidb());
            }
            table.obstacle = found.into_iter().max_by_key(|obstacle| obstacle.reach);
            table
        }
        Err(error) => {
            let named = serde_json::from_slice::<TableNameOnly>(raw).ok();
            TableInfo::unreadable(id, named.map(|named| named.name), &error)
        }
    }
}

/// Returns whether Ilmenite wrote this table definition. The check works because TiDB drops unknown fields
/// when it rewrites a definition.
fn is_our_own(raw: &[u8]) -> bool {
    const OURS: &[u8] = b"\"ilmenite_rows_since\"";
    raw.windows(OURS.len()).any(|part| part == OURS)
}

/// The source of metadata reads: a snapshot, or a transaction including its own writes.
enum Source<'a> {
    Snapshot(&'a StoreRef, Timestamp),
    Transaction(&'a Transaction),
}

/// A reader of schema metadata.
pub struct MetaReader<'a> {
    source: Source<'a>,
}

impl<'a> MetaReader<'a> {
    pub fn at(store: &'a StoreRef, ts: Timestamp) -> Self {
        MetaReader {
            source: Source::Snapshot(store, ts),
        }
    }

    pub(crate) async fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(match self.source {
            Source::Snapshot(store, ts) => store.get(key, ts).await?,
            Source::Transaction(txn) => txn.get(key).await?,
        })
    }

    async fn row<T: JsonCodec>(&self, key: &[u8]) -> Result<Option<T>> {
        match self.get(key).await? {
            Some(raw) => Ok(Some(decode(key, &raw)?)),
            None => Ok(None),
        }
    }

    async fn hash<T: JsonCodec>(&self, name: &[u8], field_prefix: &[u8]) -> Result<Vec<T>> {
        self.fields(name, field_prefix, |key, raw| Ok(decode(key, raw)?))
            .await
    }

    async fn fields<T>(
        &self,
        name: &[u8],
        field_prefix: &[u8],
        decode: impl Fn(&[u8], &[u8]) -> Result<T>,
    ) -> Result<Vec<T>> {
        // A prefix scan works here because hash field names are encoded in groups of eight bytes, so a name
        // prefix of up to eight bytes is also a prefix of the encoded name.
        let range = KeyRange::prefix(&[&hash_prefix(name), field_prefix].concat());
        let mut scan = match self.source {
            Source::Snapshot(store, ts) => store.scan(range, ts, ScanOptions::default())?,
            Source::Transaction(txn) => txn.scan(range, ScanOptions::default())?,
        };
        let (mut batch, mut values) = (KvBatch::new(), Vec::new());
        while scan.next_batch(&mut batch).await? {
            for (key, value) in batch.iter() {
                values.push(decode(key, value)?);
            }
        }
        Ok(values)
    }

    pub async fn schema_version(&self) -> Result<SchemaVersion> {
        parse_decimal(self.get(&string_key(SCHEMA_VERSION)).await?)
    }

    pub async fn diff(&self, version: SchemaVersion) -> Result<Option<SchemaDiff>> {
        self.row(&diff_key(version)).await
    }

    pub async fn schemas(&self) -> Result<Vec<SchemaInfo>> {
        self.hash(DBS, b"DB:").await
    }

    pub async fn schema(&self, id: SchemaId) -> Result<Option<SchemaInfo>> {
        self.row(&hash_key(DBS, &schema_field(id))).await
    }

    /// Returns the tables of a database, including placeholders for unparsable definitions. See
    /// `TableInfo::is_unreadable`.
    pub fn tables(&self, schema: SchemaId) -> BoxFuture<'_, Result<Vec<TableInfo>>> {
        Box::pin(async move {
            let hash = schema_field(schema);
            let tables = self
                .fields(&hash, b"Table:", |key, raw| {
                    let field = hash_field(&hash, key)?;
                    let id = std::str::from_utf8(&field).ok();
                    let id = id.and_then(|field| field.strip_prefix("Table:")?.parse().ok());
                    let id = id
                        .ok_or_else(|| Error::Damaged(format!("invalid table key {}", key.escape_ascii())))?;
                    Ok(read_table(id, key, raw))
                })
                .await?;
            for table in &tables {
                self.load_models(table).await?;
            }
            Ok(tables)
        })
    }

    /// Returns a table's definition, or a placeholder if the definition is unparsable. See
    /// `TableInfo::is_unreadable`.
    pub async fn table(&self, schema: SchemaId, id: TableId) -> Result<Option<TableInfo>> {
        let key = table_key(schema, id);
        let Some(raw) = self.get(&key).await? else {
            return Ok(None);
        };
        let table = Box::new(read_table(id, &key, &raw));
        Box::pin(self.load_models(&table)).await?;
        Ok(Some(*table))
    }

    /// Returns the routines and events of all databases, each with the id of its database.
    pub async fn programs(&self) -> Result<Vec<(SchemaId, DatabaseProgram)>> {
        let rows: Vec<ProgramRow> = self.hash(PROGRAMS, b"").await?;
        Ok(rows.into_iter().map(|row| (row.schema_id, row.program)).collect())
    }

    pub async fn program(&self, id: ProgramId) -> Result<Option<(SchemaId, DatabaseProgram)>> {
        let row: Option<ProgramRow> = self.row(&program_key(id)).await?;
        Ok(row.map(|row| (row.schema_id, row.program)))
    }

    /// Returns the table's last reserved AUTO_INCREMENT value and last reserved row id.
    pub async fn counters(&self, schema: SchemaId, table: TableId) -> Result<(u64, u64)> {
        let auto_id = self.get(&auto_id_key(schema, table)).await?;
        // A table written by an older version has no row id counter, because it uses one counter for both
        // AUTO_INCREMENT values and row ids.
        let row_id = self
            .get(&row_id_key(schema, table))
            .await?
            .or_else(|| auto_id.clone());
        Ok((parse_decimal(auto_id)? as u64, parse_decimal(row_id)? as u64))
    }

    /// Returns the number of values reserved from the sequence counter `counter`.
    pub async fn sequence_taken(&self, counter: i64) -> Result<u64> {
        Ok(parse_decimal(self.get(&sequence_key(counter)).await?)? as u64)
    }

    pub async fn cluster_version(&self) -> Result<u32> {
        let raw = self.get(crate::keys::BOOTSTRAP).await?.unwrap_or_default();
        Ok(ilmenite_store::format::Format::decode("the bootstrap row", &raw)?.version)
    }

    /// Returns all table locks, keyed by table id.
    pub fn locks(&self) -> BoxFuture<'_, Result<BTreeMap<TableId, TableLock>>> {
        Box::pin(async move {
            let text = self.locks_text().await?;
            if text.is_empty() {
                return Ok(BTreeMap::new());
            }
            let TableLocks(locks) = decode(&locks_key(0), &text)?;
            Ok(locks.into_iter().map(|lock| (lock.table_id, lock)).collect())
        })
    }

    async fn locks_text(&self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        for part in 0.. {
            let piece = self.get(&locks_key(part)).await?.unwrap_or_default();
            text.extend_from_slice(&piece);
            if piece.len() < LOCKS_PIECE_BYTES {
                break;
            }
        }
        Ok(text)
    }

    pub async fn read_only(&self) -> Result<ReadOnly> {
        Ok(self.row(&string_key(READ_ONLY)).await?.unwrap_or_default())
    }

    /// Returns the identity of the binary log, or `None` if the log is off.
    pub async fn binary_log(&self) -> Result<Option<BinaryLogInfo>> {
        self.row(&string_key(BINARY_LOG)).await
    }
}

/// Reads and writes metadata inside a transaction.
pub struct Meta<'a> {
    pub(crate) txn: &'a mut Transaction,
}

impl<'a> Meta<'a> {
    pub fn new(txn: &'a mut Transaction) -> Self {
        Meta { txn }
    }

    /// Returns a reader that sees the transaction's own writes.
    pub fn read(&self) -> MetaReader<'_> {
        MetaReader {
            source: Source::Transaction(self.txn),
        }
    }

    /// Reads in one request the rows that most changes of this table need.
    pub async fn prefetch_for(&mut self, schema: SchemaId, table: TableId) -> Result<()> {
        let keys = [
            hash_key(DBS, &schema_field(schema)),
            table_key(schema, table),
            locks_key(0),
            string_key(SCHEMA_VERSION),
            string_key(BINARY_LOG),
        ];
        Ok(self.txn.prefetch(keys.map(Bytes::from).into()).await?)
    }

    fn put(&mut self, key: Vec<u8>, value: impl Into<Bytes>) -> Result<()> {
        Ok(self.txn.put(key, value, Check::Unchanged)?)
    }

    fn delete(&mut self, key: Vec<u8>) -> Result<()> {
        Ok(self.txn.delete(key, Check::Unchanged)?)
    }

    /// Allocates `n` consecutive, globally unique ids and returns the first.
    pub async fn alloc_global_ids(&mut self, n: i64) -> Result<i64> {
        let key = string_key(NEXT_GLOBAL_ID);
        let last = parse_decimal(self.txn.get(&key).await?)?;
        let end = last
            .checked_add(n)
            .ok_or_else(|| Error::Bug("the global id counter overflowed".into()))?;
        self.put(key, end.to_string().into_bytes())?;
        Ok(last + 1)
    }

    /// Increments the schema version and stores `diff` for it, with `diff.version` filled in. Returns the new
    /// version.
    pub fn bump_schema_version(&mut self, mut diff: SchemaDiff) -> BoxFuture<'_, Result<SchemaVersion>> {
        Box::pin(async move {
            fail_point!("catalog::version::before", |kind| Err(Error::Store(
                ilmenite_store::Error::injected(
                    kind,
                    ilmenite_store::Error::Unavailable(
                        "injected before the schema version is written".into()
                    )
                )
            )));
            let version = self.read().schema_version().await? + 1;
            diff.version = version;
            self.put(string_key(SCHEMA_VERSION), version.to_string().into_bytes())?;
            self.put(diff_key(version), encode(&diff)?)?;
            if version > DIFFS_KEPT {
                self.delete(diff_key(version - DIFFS_KEPT))?;
            }
            Ok(version)
        })
    }

    pub fn put_schema(&mut self, schema: &SchemaInfo) -> Result<()> {
        self.put(hash_key(DBS, &schema_field(schema.id)), encode(schema)?)
    }

    pub fn delete_schema(&mut self, id: SchemaId) -> Result<()> {
        self.delete(hash_key(DBS, &schema_field(id)))
    }

    pub fn put_table(&mut self, schema: SchemaId, table: &TableInfo) -> Result<()> {
        if table.is_unreadable() {
            return Err(Error::Bug(format!(
                "attempted to overwrite the unreadable definition of table {}",
                table.id
            )));
        }
        self.put(table_key(schema, table.id), encode(table)?)
    }

    /// Removes the table and its counters.
    pub fn delete_table(&mut self, schema: SchemaId, id: TableId) -> Result<()> {
        self.delete(table_key(schema, id))?;
        self.delete(row_id_key(schema, id))?;
        self.delete(row_number_key(schema, id))?;
        self.delete(auto_id_key(schema, id))
    }

    /// Stores a routine or event. The schema diff must list its id.
    pub fn put_program(&mut self, schema_id: SchemaId, program: DatabaseProgram) -> Result<()> {
        let key = program_key(program.id());
        self.put(key, encode(&ProgramRow { schema_id, program })?)
    }

    /// Removes a routine or event. The schema diff must list its id.
    pub fn delete_program(&mut self, id: ProgramId) -> Result<()> {
        self.delete(program_key(id))
    }

    /// Replaces all table locks with `locks`, which is keyed by table id.
    pub async fn set_locks(&mut self, locks: &BTreeMap<TableId, TableLock>) -> Result<()> {
        let before = self.read().locks_text().await?.len();
        let text = match locks.is_empty() {
            true => Bytes::new(),
            false => encode(&TableLocks(locks.values().cloned().collect()))?,
        };
        for (part, piece) in text.chunks(LOCKS_PIECE_BYTES).enumerate() {
            self.put(locks_key(part), text.slice_ref(piece))?;
        }
        for part in text.len().div_ceil(LOCKS_PIECE_BYTES)..before.div_ceil(LOCKS_PIECE_BYTES) {
            self.delete(locks_key(part))?;
        }
        Ok(())
    }

    pub fn put_read_only(&mut self, read_only: ReadOnly) -> Result<()> {
        self.put(string_key(READ_ONLY), encode(&read_only)?)
    }

    /// Replaces the binary log's record. The caller must create a schema version with `SchemaDiff::locks`.
    pub fn put_binary_log(&mut self, info: &BinaryLogInfo) -> Result<()> {
        self.put(string_key(BINARY_LOG), encode(info)?)
    }

    /// Turns the binary log on with the given identity, or off, in a new schema version.
    pub async fn set_binary_log(&mut self, info: Option<&BinaryLogInfo>) -> Result<()> {
        match info {
            Some(info) => self.put_binary_log(info)?,
            None => self.delete(string_key(BINARY_LOG))?,
        }
        let diff = SchemaDiff {
            locks: true,
            ..SchemaDiff::default()
        };
        self.bump_schema_version(diff).await.map(drop)
    }

    /// Returns the last AUTO_INCREMENT value reserved for the table.
    pub async fn auto_id(&self, schema: SchemaId, table: TableId) -> Result<u64> {
        Ok(parse_decimal(self.txn.get(&auto_id_key(schema, table)).await?)? as u64)
    }

    /// Sets the table's last reserved AUTO_INCREMENT value, which may be lower or higher than before. Row ids
    /// are not affected.
    pub async fn set_auto_id(&mut self, schema: SchemaId, table: TableId, last: u64) -> Result<()> {
        self.part_counters(schema, table).await?;
        self.put_counter(auto_id_key(schema, table), last)
    }

    /// Sets the table's last reserved row id.
    pub async fn set_row_id(&mut self, schema: SchemaId, table: TableId, last: u64) -> Result<()> {
        self.put_counter(row_id_key(schema, table), last)
    }

    /// Returns the table's last reserved row id.
    pub async fn row_id(&mut self, schema: SchemaId, table: TableId) -> Result<u64> {
        self.part_counters(schema, table).await?;
        Ok(parse_decimal(self.txn.get(&row_id_key(schema, table)).await?)? as u64)
    }

    /// Ensures that row ids reserved from now on are greater than `least`.
    pub async fn raise_row_id(&mut self, schema: SchemaId, table: TableId, least: u64) -> Result<()> {
        match self.row_id(schema, table).await? < least {
            true => self.set_row_id(schema, table, least).await,
            false => Ok(()),
        }
    }

    /// Creates a separate row id counter for a table that still shares one counter between AUTO_INCREMENT
    /// values and row ids, as older versions did. The new counter starts at the shared value. Call this
    /// before changing the AUTO_INCREMENT counter.
    pub(crate) async fn part_counters(&mut self, schema: SchemaId, table: TableId) -> Result<()> {
        let row_ids = row_id_key(schema, table);
        if self.txn.get(&row_ids).await?.is_none() {
            let common = self.txn.get(&auto_id_key(schema, table)).await?;
            self.put(row_ids, common.unwrap_or_else(|| Bytes::from_static(b"0")))?;
        }
        Ok(())
    }

    /// Deletes the record of which session owns a temporary table. Fails with `NotFound` if the table is gone
    /// or being deleted.
    pub(crate) async fn take_private(&mut self, table: TableId) -> Result<()> {
        let key = crate::keys::private(table);
        let noted: Option<crate::TemporaryTableRecord> = self.read().row(&key).await?;
        match noted {
            Some(noted) if !noted.dropped => Ok(self.txn.delete(key, Check::Unchanged)?),
            _ => Err(Error::NotFound(format!("table {table}"))),
        }
    }

    /// Creates a sequence counter with `taken` values already reserved, and returns its id.
    pub async fn begin_sequence(&mut self, taken: u64) -> Result<i64> {
        let counter = self.alloc_global_ids(1).await?;
        self.put_counter(sequence_key(counter), taken)?;
        Ok(counter)
    }

    /// Deletes a sequence counter, and returns the number of values that were reserved from it.
    pub async fn end_sequence(&mut self, counter: i64) -> Result<u64> {
        let taken = parse_decimal(self.txn.get(&sequence_key(counter)).await?)?;
        self.delete(sequence_key(counter))?;
        Ok(taken as u64)
    }

    /// Moves the table's id counters to another database.
    pub async fn move_counters(&mut self, from: SchemaId, to: SchemaId, table: TableId) -> Result<()> {
        for key in [auto_id_key, row_id_key] {
            if let Some(last) = self.txn.get(&key(from, table)).await? {
                self.delete(key(from, table))?;
                self.put(key(to, table), last)?;
            }
        }
        Ok(())
    }

    /// Writes an id counter. As in TiDB, values above `i64::MAX` are stored as negative numbers.
    pub(crate) fn put_counter(&mut self, key: Vec<u8>, last: u64) -> Result<()> {
        self.put(key, (last as i64).to_string().into_bytes())
    }
}
