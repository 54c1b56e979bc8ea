//! Defines the stored form of databases, tables, columns and indexes. Fields that TiDB also has use TiDB's
//! JSON names and encoding.

mod check;
mod column_default;
mod event;
mod expiry;
mod foreign_key;
mod fulltext;
mod generated;
mod generated_key;
mod global_index;
mod handle_key;
mod id_sharding;
mod index_kind;
mod lineage;
mod partition;
mod program;
mod repartitioning;
mod retained;
mod routine;
mod sequence;
mod stored_text;
mod temporary;
mod transition;
mod trigger;
mod unsupported;
mod vector;
mod view;

use std::sync::Arc;

use ilmenite_base::json_codec;
use ilmenite_types::FieldType;
use serde::{Deserialize, Deserializer, Serialize};

pub use check::{CheckInfo, Checks};
pub use column_default::{DefaultKind, current_timestamp_default};
pub use event::{EventInfo, EventInterval, EventPeriod, EventSchedule, EventStatus, EventUnit};
pub use expiry::RowExpiry;
pub use foreign_key::{
    ForeignKey, ForeignKeyBackReference, ForeignKeyTarget, ForeignKeys, KeyPath, ReferentialAction,
};
pub use fulltext::{FulltextInfo, FulltextParser, StopwordList};
pub use generated::{GeneratedColumnInfo, GoSetMember, PendingColumnRules};
pub use generated_key::GENERATED_KEY_COLUMN;
pub use global_index::GlobalIndexInfo;
pub use handle_key::HandleKeyOptions;
pub use id_sharding::{AutoRandom, IdLayout, MAX_SHARD_BITS};
pub use index_kind::IndexKind;
pub use lineage::{FirstIds, TableLineage};
pub use partition::{MysqlPlacement, PartitionDefinition, PartitionInfo, PartitionKind};
pub use program::{DatabaseProgram, ProgramContext, ProgramId, ProgramKind};
pub use repartitioning::{ExchangeRule, RepartitionTarget, RowNumbering, TargetLayout};
pub use retained::{NonUndoableJobs, RetainedColumn, RetainedIndex};
pub use routine::{DataAccess, ParameterMode, RoutineInfo, RoutineKind, RoutineParameter, RoutineResult};
pub use sequence::SequenceInfo;
pub use transition::{ColumnReplacement, ColumnTransition};
pub use trigger::{TriggerEvent, TriggerInfo, TriggerTiming};
pub use unsupported::{UnsupportedScope, UnusableReason};
pub use vector::{ModelRef, VectorInfo, VectorMetric};
pub use view::{Definer, ViewAlgorithm, ViewCheck, ViewInfo, ViewSecurity};

pub type SchemaId = i64;
pub type TableId = i64;
pub type ColumnId = i64;
pub type IndexId = i64;
pub type SchemaVersion = i64;

/// JSON fields that this version does not know, written by TiDB or by a newer Ilmenite. They are preserved
/// when the definition is rewritten.
pub type UnknownFields = serde_json::Map<String, serde_json::Value>;

/// Deserializes a list, treating `null` as empty, because Go writes an empty list as `null`.
pub(crate) fn null_as_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

/// Deserializes a column default as a string. TiDB stores some numeric defaults as JSON numbers.
fn as_text<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Ok(match serde_json::Value::deserialize(input)? {
        serde_json::Value::Null => None,
        serde_json::Value::String(text) => Some(text),
        other => Some(other.to_string()),
    })
}

/// The state of a schema object during an online schema change. The numeric values match TiDB's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum SchemaState {
    #[default]
    None = 0,
    DeleteOnly = 1,
    WriteOnly = 2,
    WriteReorganization = 3,
    DeleteReorganization = 4,
    Public = 5,
}

impl SchemaState {
    /// Returns the state's name as shown by ADMIN SHOW DDL JOBS.
    pub fn as_str(self) -> &'static str {
        match self {
            SchemaState::None => "none",
            SchemaState::DeleteOnly => "delete only",
            SchemaState::WriteOnly => "write only",
            SchemaState::WriteReorganization => "write reorganization",
            SchemaState::DeleteReorganization => "delete reorganization",
            SchemaState::Public => "public",
        }
    }

    /// Returns whether DML must delete this object's entries when it deletes or updates a row.
    pub fn deletes(self) -> bool {
        self != SchemaState::None
    }

    /// Returns whether DML must write this object's entries.
    pub fn writes(self) -> bool {
        matches!(
            self,
            SchemaState::WriteOnly | SchemaState::WriteReorganization | SchemaState::Public
        )
    }
}

impl TryFrom<u8> for SchemaState {
    type Error = String;

    fn try_from(n: u8) -> Result<Self, String> {
        use SchemaState::*;
        [
            None,
            DeleteOnly,
            WriteOnly,
            WriteReorganization,
            DeleteReorganization,
            Public,
        ]
        .into_iter()
        .find(|s| *s as u8 == n)
        .ok_or_else(|| format!("unknown schema state {n}"))
    }
}

impl From<SchemaState> for u8 {
    fn from(state: SchemaState) -> u8 {
        state as u8
    }
}

/// An identifier in its original spelling and in lower case. Identifiers are compared case-insensitively.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Name {
    #[serde(rename = "O")]
    pub original: String,
    #[serde(rename = "L")]
    pub lower: String,
}

impl Name {
    pub fn new(name: impl Into<String>) -> Self {
        let original = name.into();
        Name {
            lower: original.to_lowercase(),
            original,
        }
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.original)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaInfo {
    pub id: SchemaId,
    #[serde(rename = "db_name")]
    pub name: Name,
    pub charset: String,
    pub collate: String,
    pub state: SchemaState,
    /// The id of an earlier database whose history of migration files this one continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continued_history: Option<SchemaId>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

json_codec!(SchemaInfo);

impl SchemaInfo {
    /// Returns the id under which the database's migration files are listed.
    pub fn history_id(&self) -> SchemaId {
        self.continued_history.unwrap_or(self.id)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ColumnInfo {
    pub id: ColumnId,
    pub name: Name,
    /// The column's position in `TableInfo::columns`.
    pub offset: usize,
    #[serde(rename = "type")]
    pub field_type: FieldType,
    pub state: SchemaState,
    /// The default value as a string, or an expression such as CURRENT_TIMESTAMP if `default_is_expr` is set.
    #[serde(default, deserialize_with = "as_text")]
    pub default: Option<String>,
    #[serde(default)]
    pub default_is_expr: bool,
    /// The value read for rows that were written before the column existed. It is the default at the time of
    /// ADD COLUMN, as a string.
    #[serde(default, deserialize_with = "as_text")]
    pub origin_default: Option<String>,
    #[serde(default)]
    pub comment: String,
    /// The column's new type while existing rows are being validated against it. Until then, written values
    /// must fit both types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changing_type: Option<FieldType>,
    /// The new name that a running job will give the column. The job's new expressions already use that name.
    #[serde(
        rename = "ilmenite_changing_name",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub changing_name: Option<Name>,
    #[serde(
        rename = "ilmenite_transition",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub transition: Option<ColumnTransition>,
    /// The column's original id, if a type change has assigned it a new one.
    #[serde(
        rename = "ilmenite_first_id",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub first_id: Option<ColumnId>,
    /// Whether the column is INVISIBLE. Statements can name it, but `*` and implicit column lists omit it.
    #[serde(
        rename = "ilmenite_invisible",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub invisible: bool,
    #[serde(flatten)]
    pub generated: GeneratedColumnInfo,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl ColumnInfo {
    /// Returns the column's original id, which stays the same when a type change rewrites the column under a
    /// new `id`.
    pub fn lineage(&self) -> ColumnId {
        self.first_id.unwrap_or(self.id)
    }

    /// Creates a column that is not yet part of a table, so its id and offset are still unassigned.
    pub fn new(name: impl Into<String>, field_type: FieldType) -> Self {
        ColumnInfo {
            id: 0,
            name: Name::new(name),
            offset: 0,
            field_type,
            state: SchemaState::None,
            default: None,
            default_is_expr: false,
            origin_default: None,
            comment: String::new(),
            changing_type: None,
            changing_name: None,
            transition: None,
            first_id: None,
            invisible: false,
            generated: GeneratedColumnInfo::default(),
            unknown: UnknownFields::default(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexColumn {
    pub name: Name,
    /// The column's position in `TableInfo::columns`.
    pub offset: usize,
    /// The prefix length in characters (bytes for binary strings), or -1 for the whole column.
    pub length: i32,
    /// Whether this key part is sorted in descending order.
    #[serde(rename = "desc", default, skip_serializing_if = "std::ops::Not::not")]
    pub descending: bool,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IndexInfo {
    pub id: IndexId,
    #[serde(rename = "idx_name")]
    pub name: Name,
    #[serde(rename = "idx_cols", default, deserialize_with = "null_as_empty")]
    pub columns: Vec<IndexColumn>,
    pub state: SchemaState,
    #[serde(default)]
    pub comment: String,
    #[serde(rename = "is_unique")]
    pub unique: bool,
    #[serde(rename = "is_primary")]
    pub primary: bool,
    #[serde(rename = "is_invisible", default)]
    pub invisible: bool,
    /// The predicate of a partial index, or empty if the index covers all rows. The SQL text parses the same
    /// under every `sql_mode`.
    #[serde(
        rename = "condition_expr_string",
        default,
        deserialize_with = "stored_text::expression",
        skip_serializing_if = "String::is_empty"
    )]
    pub condition: String,
    #[serde(flatten)]
    pub kind: IndexKind,
    /// Whether the definition has USING BTREE, which is only shown.
    #[serde(
        rename = "ilmenite_using_btree",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub using_btree: bool,
    /// The version of the index entries' value encoding, normally 1 for a new index. For a table with common
    /// handles, the table's `common_handle_version` decides instead, unless this field is 2. In version 2,
    /// values carry no data for primary key columns that are not part of the index.
    #[serde(rename = "ilmenite_value_version", default)]
    pub value_version: u16,
    /// The commit timestamp at which the index's entries were ingested. Older snapshots must not use the
    /// index.
    #[serde(rename = "ilmenite_readable_since", default)]
    pub readable_since: u64,
    /// The id of the job that is building the index. While it is set on a unique index, DML records the index
    /// keys that it writes, so that the job can check them for duplicates.
    #[serde(
        rename = "ilmenite_building_job",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub building_job: Option<i64>,
    /// Whether the index was created implicitly for a foreign key. A later index that covers its columns
    /// replaces it.
    #[serde(
        rename = "ilmenite_implicit",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub implicit: bool,
    /// Whether a client added the index while the table followed a replication source, so that the source
    /// does not have it. The flag has no effect while the table is not followed.
    #[serde(
        rename = "ilmenite_local",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub local: bool,
    #[serde(flatten)]
    pub global: GlobalIndexInfo,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl IndexInfo {
    /// Returns whether the index has exactly one entry per row, so it is not partial, multi-valued,
    /// FULLTEXT, SPATIAL or VECTOR.
    pub fn has_each_row(&self) -> bool {
        self.condition.is_empty() && self.kind == IndexKind::Ordinary
    }

    /// Returns whether the key parts of `other` are a prefix of this index's key parts, with the same lengths
    /// and directions. A FULLTEXT or VECTOR index is comparable only with one of its own kind.
    pub fn begins_with(&self, other: &IndexInfo) -> bool {
        let part = |c: &IndexColumn| (c.offset, c.length, c.descending);
        let first = self.columns.iter().take(other.columns.len());
        self.is_fulltext() == other.is_fulltext()
            && self.vector_metric() == other.vector_metric()
            && first.map(part).eq(other.columns.iter().map(part))
    }

    /// Returns whether the index is fully built and only waits to be made public.
    pub fn awaits_publish(&self) -> bool {
        self.state == SchemaState::WriteReorganization && self.building_job.is_none()
    }
}

/// The definition of a table, view or sequence. Its lists include non-public columns and indexes, and the
/// hidden columns of expression indexes. Use accessors such as `public_columns` to get the visible ones.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TableInfo {
    pub id: TableId,
    pub name: Name,
    pub charset: String,
    pub collate: String,
    /// All columns. Visible columns come first, in order, followed by hidden columns and those being added or
    /// dropped.
    #[serde(rename = "cols", default, deserialize_with = "stored_text::columns")]
    pub columns: Vec<ColumnInfo>,
    #[serde(rename = "index_info", default, deserialize_with = "null_as_empty")]
    pub indexes: Vec<IndexInfo>,
    /// Dropped indexes that are retained so that the drop can be undone. They are not in `indexes`.
    #[serde(
        rename = "ilmenite_kept_indexes",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub retained_indexes: Vec<RetainedIndex>,
    /// Dropped columns whose values rows still carry, so that the drop can be undone.
    #[serde(
        rename = "ilmenite_kept_columns",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub kept_columns: Vec<RetainedColumn>,
    #[serde(
        rename = "ilmenite_undone",
        default,
        skip_serializing_if = "NonUndoableJobs::is_empty"
    )]
    pub undone: NonUndoableJobs,
    #[serde(
        rename = "ilmenite_lineage",
        default,
        skip_serializing_if = "TableLineage::is_empty"
    )]
    pub lineage: TableLineage,
    pub state: SchemaState,
    /// Whether the primary key is a single integer column whose value is the row handle.
    pub pk_is_handle: bool,
    #[serde(
        rename = "ilmenite_handle_key",
        default,
        skip_serializing_if = "HandleKeyOptions::is_empty"
    )]
    pub handle_key: HandleKeyOptions,
    /// Whether the table has any other kind of clustered primary key, whose encoded columns form the row
    /// handle. That key is listed in `indexes` as `primary`, but has no index entries.
    pub is_common_handle: bool,
    /// The version of the index value encoding for a table with common handles. Ilmenite creates such tables
    /// with version 1. The value remains set after the clustered key is dropped: see `has_common_row_ids`.
    #[serde(default)]
    pub common_handle_version: u16,
    /// Whether some row ids are values of a dropped clustered primary key, or were sharded. The row ids must then
    /// not become the values of a new AUTO_INCREMENT primary key without being renumbered.
    #[serde(
        rename = "ilmenite_keyed_row_ids",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub keyed_row_ids: bool,
    #[serde(default)]
    pub comment: String,
    /// The AUTO_INCREMENT option given at creation. The live counter is stored under its own key. As in TiDB,
    /// the field holds the bits of an unsigned number.
    #[serde(default)]
    pub auto_inc_id: i64,
    /// The AUTO_ID_CACHE option: the number of ids that a node reserves in one batch, or 0 if unspecified.
    #[serde(default)]
    pub auto_id_cache: i64,
    #[serde(flatten)]
    pub auto_random: AutoRandom,
    #[serde(
        rename = "ShardRowIDBits",
        default,
        skip_serializing_if = "id_sharding::is_zero"
    )]
    pub shard_row_id_bits: u8,
    #[serde(rename = "ilmenite_expiry", default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Box<RowExpiry>>,
    pub max_col_id: ColumnId,
    pub max_idx_id: IndexId,
    /// The timestamp at which the table was created or its rows were last rewritten. Older snapshots do not
    /// contain the rows in their current form.
    #[serde(rename = "ilmenite_rows_since", default)]
    pub rows_since: u64,
    /// The store timestamp of the last change to this table's definition.
    #[serde(rename = "update_timestamp", default)]
    pub update_ts: u64,
    /// Table options that have no effect and are only echoed back, as pairs of upper-case name and value.
    #[serde(rename = "ilmenite_options", default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<(String, String)>,
    /// The view definition, if this object is a view.
    #[serde(
        default,
        deserialize_with = "stored_text::view",
        skip_serializing_if = "Option::is_none"
    )]
    pub view: Option<Box<ViewInfo>>,
    /// The sequence definition, if this object is a sequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<Box<SequenceInfo>>,
    /// The partitioning scheme, if the table is partitioned. Row keys then contain a partition's id instead
    /// of the table's id.
    #[serde(
        default,
        deserialize_with = "partition::unless_off",
        skip_serializing_if = "Option::is_none"
    )]
    pub partition: Option<Box<PartitionInfo>>,
    /// The target partitioning scheme, while the table's rows are being copied for repartitioning.
    #[serde(
        rename = "ilmenite_new_division",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub repartition_target: Option<Box<RepartitionTarget>>,
    #[serde(
        rename = "ilmenite_row_numbering",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub row_numbering: Option<RowNumbering>,
    #[serde(
        rename = "ilmenite_exchange_rule",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub exchange_rule: Option<Box<ExchangeRule>>,
    /// Whether this is a global temporary table (CREATE GLOBAL TEMPORARY TABLE). Its rows are private to each
    /// transaction and vanish when that transaction ends.
    #[serde(
        rename = "temp_table_type",
        default,
        with = "temporary",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub ends_with_transaction: bool,
    /// The value of `default_collation_for_utf8mb4` when the table or view was created.
    #[serde(
        rename = "ilmenite_expression_collation",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub expression_collation: Option<String>,
    /// Whether `latin1_bin` sorts by byte in the table's expressions. In older tables it sorts by code point.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ilmenite_byte_order: bool,
    /// The table's triggers. Those with the same timing and event fire in this order.
    #[serde(
        rename = "ilmenite_triggers",
        default,
        deserialize_with = "stored_text::triggers",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub triggers: Vec<TriggerInfo>,
    #[serde(flatten)]
    pub foreign_keys: ForeignKeys,
    #[serde(flatten)]
    pub checks: Checks,
    #[serde(flatten)]
    pub unknown: UnknownFields,
    /// The reason why statements cannot use this table, if any.
    #[serde(skip)]
    pub obstacle: Option<UnusableReason>,
}

json_codec!(TableInfo);

/// The column id of `_tidb_rowid`, the hidden handle of tables without a clustered primary key.
pub const EXTRA_HANDLE_ID: ColumnId = -1;

impl TableInfo {
    /// Returns the columns that are public and not hidden.
    pub fn public_columns(&self) -> impl Iterator<Item = &ColumnInfo> {
        self.columns.iter().filter(|c| c.is_shown())
    }

    /// Returns the public columns that are not INVISIBLE. `*` and implicit column lists stand for these.
    pub fn listed_columns(&self) -> impl Iterator<Item = &ColumnInfo> {
        self.public_columns().filter(|c| !c.invisible)
    }

    /// Sets an entry of `options`. `None` removes the entry. As in MySQL, so does `0`, except for the
    /// `STATS_*` options.
    pub fn set_option(&mut self, name: &str, value: Option<&str>) {
        self.options.retain(|(known, _)| known != name);
        if let Some(value) = value.filter(|value| *value != "0" || name.starts_with("STATS_")) {
            self.options.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Returns the object's type as MySQL names it in `TABLE_TYPE`.
    pub fn kind(&self) -> &'static str {
        match (&self.view, &self.sequence) {
            (Some(_), _) => "VIEW",
            (_, Some(_)) => "SEQUENCE",
            _ => "BASE TABLE",
        }
    }

    /// Returns whether the object stores persistent rows. Views, sequences and global temporary tables do
    /// not.
    pub fn has_rows(&self) -> bool {
        self.kind() == "BASE TABLE" && !self.ends_with_transaction
    }

    /// Returns the definition without in-progress schema changes and without objects that are retained only
    /// for undo.
    #[must_use]
    pub fn without_pending_changes(mut self) -> TableInfo {
        let is_public = |state: SchemaState| state == SchemaState::Public;
        self.indexes.retain(|index| is_public(index.state));
        // Non-public columns come last, so removing them changes no offsets.
        self.columns.retain(|column| is_public(column.state));
        for column in &mut self.columns {
            (column.changing_type, column.changing_name) = (None, None);
            column.remove_unpublished_members();
        }
        self.checks.list.retain(CheckInfo::is_defined);
        for check in &mut self.checks.list {
            (check.enforced, check.state) = (check.is_validated(), SchemaState::Public);
        }
        self.foreign_keys.own.retain(|key| is_public(key.state));
        self.remove_pending_partitions();
        self.retained_indexes.clear();
        self.kept_columns.clear();
        self.undone = NonUndoableJobs::default();
        self.lineage = TableLineage::default();
        (self.repartition_target, self.row_numbering, self.exchange_rule) = (None, None, None);
        self
    }

    /// Returns the indexes that DML must maintain. The clustered primary key is excluded because it is the
    /// row itself.
    pub fn maintained_indexes(&self) -> impl Iterator<Item = &IndexInfo> {
        self.all_indexes()
            .filter(|i| i.state != SchemaState::None && !self.is_clustered(i))
    }

    pub fn is_clustered(&self, index: &IndexInfo) -> bool {
        index.primary && self.has_clustered_key()
    }

    /// Returns whether row keys are built from the primary key rather than from hidden row ids.
    pub fn has_clustered_key(&self) -> bool {
        self.pk_is_handle || self.is_common_handle
    }

    /// Returns whether the table's row ids are opaque byte strings. This is the case after a common-handle
    /// primary key was dropped: existing rows keep their keys, and new rows get generated byte strings.
    pub fn has_common_row_ids(&self) -> bool {
        !self.is_common_handle && self.common_handle_version > 0
    }

    pub fn column(&self, name: &str) -> Option<&ColumnInfo> {
        let lower = name.to_lowercase();
        self.columns.iter().find(|c| c.name.lower == lower)
    }

    pub fn column_by_id(&self, id: ColumnId) -> Option<&ColumnInfo> {
        self.columns.iter().find(|c| c.id == id)
    }

    pub fn index(&self, name: &str) -> Option<&IndexInfo> {
        let lower = name.to_lowercase();
        self.indexes.iter().find(|i| i.name.lower == lower)
    }

    /// Returns the index with this id, including dropped indexes that are retained for undo.
    pub fn index_by_id(&self, id: IndexId) -> Option<&IndexInfo> {
        self.all_indexes().find(|i| i.id == id)
    }

    /// Returns the column that serves as the row handle, if `pk_is_handle` is set.
    pub fn handle_column(&self) -> Option<&ColumnInfo> {
        use ilmenite_types::FieldFlags;
        self.pk_is_handle
            .then(|| {
                self.columns
                    .iter()
                    .find(|c| c.field_type.flags.has(FieldFlags::PRI_KEY))
            })
            .flatten()
    }

    /// Returns the primary key's index. It exists if the key is a common handle or is not clustered.
    pub fn primary_index(&self) -> Option<&IndexInfo> {
        self.indexes.iter().find(|i| i.primary)
    }
}

pub type TableRef = Arc<TableInfo>;
pub type SchemaRef = Arc<SchemaInfo>;
