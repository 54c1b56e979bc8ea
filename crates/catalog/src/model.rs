//! Schemas, tables, columns and indexes as stored: TiDB's JSON, field for field where we have the field.

mod check;
mod division;
mod foreign_key;
mod generated;
mod global;
mod kept;
mod obstacle;
mod partition;
mod sequence;
mod temporary;
mod view;

use std::sync::Arc;

use ilmenite_types::FieldType;
use serde::{Deserialize, Deserializer, Serialize};

pub use check::{CheckInfo, Checks};
pub use division::NewDivision;
pub use foreign_key::{ForeignKey, ForeignKeys, KeyOf, KeyPath, ReferentialAction, Referral};
pub use generated::{Generated, Present};
pub use global::Global;
pub use kept::{KeptColumn, KeptIndex, Undone};
pub use obstacle::{Obstacle, Reach};
pub use partition::{PartitionDefinition, PartitionInfo, PartitionKind};
pub use sequence::SequenceInfo;
pub use view::{Definer, ViewAlgorithm, ViewCheck, ViewInfo, ViewSecurity};

pub type SchemaId = i64;
pub type TableId = i64;
pub type ColumnId = i64;
pub type IndexId = i64;
pub type SchemaVersion = i64;

/// Fields of a row that this program knows nothing of: written by TiDB or by a newer program, and kept when it is
/// rewritten.
pub type UnknownFields = serde_json::Map<String, serde_json::Value>;

/// For lists. Go writes an empty one as null.
pub(crate) fn null_as_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    input: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

/// For defaults. TiDB gives some of those that are numbers as numbers.
fn as_text<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Ok(match serde_json::Value::deserialize(input)? {
        serde_json::Value::Null => None,
        serde_json::Value::String(text) => Some(text),
        other => Some(other.to_string()),
    })
}

/// How much of a schema object is in effect. The numbers are TiDB's.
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
    /// As ADMIN SHOW DDL JOBS prints it.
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

    /// Must DML remove this object's entries when it removes or changes a row?
    pub fn deletes(self) -> bool {
        self != SchemaState::None
    }

    /// Must DML write this object's entries?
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

/// A name as written, and lower-cased for comparison: identifiers are case-insensitive.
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
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ColumnInfo {
    pub id: ColumnId,
    pub name: Name,
    /// Position in `TableInfo::columns`.
    pub offset: usize,
    #[serde(rename = "type")]
    pub field_type: FieldType,
    pub state: SchemaState,
    /// The default as text, or as an expression when `default_is_expr` (CURRENT_TIMESTAMP and so on).
    #[serde(default, deserialize_with = "as_text")]
    pub default: Option<String>,
    #[serde(default)]
    pub default_is_expr: bool,
    /// What rows written before the column existed read as: the default at ADD COLUMN, as text.
    #[serde(default, deserialize_with = "as_text")]
    pub origin_default: Option<String>,
    #[serde(default)]
    pub comment: String,
    /// The type it is to have as soon as all rows are known to fit: until then what is written has to fit both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changing_type: Option<FieldType>,
    /// The name that a running job gives it. The job's new expressions use that name already.
    #[serde(
        rename = "ilmenite_changing_name",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub changing_name: Option<Name>,
    /// The id that it had at first, where a change of its type has given it another.
    #[serde(
        rename = "ilmenite_first_id",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub first_id: Option<ColumnId>,
    #[serde(flatten)]
    pub generated: Generated,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl ColumnInfo {
    /// Returns the id that identifies the column across rewrites, each of which gives it a new `id`.
    pub fn lineage(&self) -> ColumnId {
        self.first_id.unwrap_or(self.id)
    }

    /// As a statement gives it: its place in a table is still to be found.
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
            first_id: None,
            generated: Generated::default(),
            unknown: UnknownFields::default(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexColumn {
    pub name: Name,
    /// Position in `TableInfo::columns`.
    pub offset: usize,
    /// Prefix length in characters (bytes for binary strings); -1 for the whole column.
    pub length: i32,
    /// The greatest value comes first.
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
    /// Only rows for which this holds have entries; empty: all. In a text that reads the same under every `sql_mode`.
    #[serde(
        rename = "condition_expr_string",
        default,
        skip_serializing_if = "String::is_empty"
    )]
    pub condition: String,
    /// One of its columns is an array, of which it has an entry for each element.
    #[serde(rename = "mv_index", default, skip_serializing_if = "std::ops::Not::not")]
    pub multi_valued: bool,
    /// Layout of its entries' values: 1 for every index we make now; but where handles are columns the table's
    /// `common_handle_version` says it, unless this is 2: then entries have nothing of these columns that is not the index's own.
    #[serde(rename = "ilmenite_value_version", default)]
    pub value_version: u16,
    /// The commit timestamp its entries were ingested at: an older snapshot must not read through it.
    #[serde(rename = "ilmenite_readable_since", default)]
    pub readable_since: u64,
    /// The job that builds it, until public: DML notes what it writes to a unique index under this id.
    #[serde(
        rename = "ilmenite_building_job",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub building_job: Option<i64>,
    /// It was created implicitly for a foreign key, so a later index that covers its columns replaces it.
    #[serde(
        rename = "ilmenite_implicit",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub implicit: bool,
    #[serde(flatten)]
    pub global: Global,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl IndexInfo {
    /// Has it an entry of every row, and no more than one?
    pub fn has_each_row(&self) -> bool {
        self.condition.is_empty() && !self.multi_valued
    }

    /// Are its first key parts all of the other's, as long and in the same direction?
    pub fn begins_with(&self, other: &IndexInfo) -> bool {
        let part = |c: &IndexColumn| (c.offset, c.length, c.descending);
        let first = self.columns.iter().take(other.columns.len());
        first.map(part).eq(other.columns.iter().map(part))
    }

    /// Is it complete, and but to be made visible?
    pub fn awaits_publish(&self) -> bool {
        self.state == SchemaState::WriteReorganization && self.building_job.is_none()
    }
}

/// A table. Columns and indexes that are not public are in the lists too: go through `public_columns` and the like. So are
/// columns that only indexes have, which nobody is shown.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct TableInfo {
    pub id: TableId,
    pub name: Name,
    pub charset: String,
    pub collate: String,
    /// Those that are shown first, in order; then hidden ones, and those being added or dropped.
    #[serde(rename = "cols", default, deserialize_with = "null_as_empty")]
    pub columns: Vec<ColumnInfo>,
    #[serde(rename = "index_info", default, deserialize_with = "null_as_empty")]
    pub indexes: Vec<IndexInfo>,
    /// Dropped, and to be had again: in no other list.
    #[serde(
        rename = "ilmenite_kept_indexes",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub kept_indexes: Vec<KeptIndex>,
    /// Dropped columns whose values rows still carry, so that the drop can be undone.
    #[serde(
        rename = "ilmenite_kept_columns",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub kept_columns: Vec<KeptColumn>,
    #[serde(rename = "ilmenite_undone", default, skip_serializing_if = "Undone::is_empty")]
    pub undone: Undone,
    pub state: SchemaState,
    /// The primary key is one integer column, and its value is the row's handle.
    pub pk_is_handle: bool,
    /// The primary key is something else and clustered: its encoded columns are the handle. It is in `indexes` too,
    /// as `primary`, but has no entries of its own.
    pub is_common_handle: bool,
    /// 1 for every table we make; decides the layout of its indexes' values, where its key is clustered. It outlasts such a key:
    /// see `has_common_row_ids`.
    #[serde(default)]
    pub common_handle_version: u16,
    /// Some row ids are the values of a dropped primary key, so they cannot serve as generated ids.
    #[serde(
        rename = "ilmenite_keyed_row_ids",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub keyed_row_ids: bool,
    #[serde(default)]
    pub comment: String,
    /// AUTO_INCREMENT = n given at creation; the running allocator is in its own meta key. The bits of an unsigned number, as TiDB has it.
    #[serde(default)]
    pub auto_inc_id: i64,
    /// AUTO_ID_CACHE: automatic ids that a node takes at once; 0 when not said.
    #[serde(default)]
    pub auto_id_cache: i64,
    pub max_col_id: ColumnId,
    pub max_idx_id: IndexId,
    /// When the table was made, or its rows were last written again in another form: older snapshots do not have them.
    #[serde(rename = "ilmenite_rows_since", default)]
    pub rows_since: u64,
    /// Version of the schema at the last change of this table.
    #[serde(rename = "update_timestamp", default)]
    pub update_ts: u64,
    /// Options that change nothing here and are shown as they were given: name, upper case, and value.
    #[serde(rename = "ilmenite_options", default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<(String, String)>,
    /// It has no rows of its own, but those of a query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<Box<ViewInfo>>,
    /// It has no rows, but gives numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<Box<SequenceInfo>>,
    /// Its rows are divided, and none has its own id in its key.
    #[serde(
        default,
        deserialize_with = "partition::unless_off",
        skip_serializing_if = "Option::is_none"
    )]
    pub partition: Option<Box<PartitionInfo>>,
    /// Its rows are being copied to where they will be.
    #[serde(
        rename = "ilmenite_new_division",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub new_division: Option<Box<NewDivision>>,
    /// CREATE GLOBAL TEMPORARY TABLE: each transaction has rows of its own in it, which nobody else sees and which end with it.
    #[serde(
        rename = "temp_table_type",
        default,
        with = "temporary",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub ends_with_transaction: bool,
    #[serde(flatten)]
    pub foreign_keys: ForeignKeys,
    #[serde(flatten)]
    pub checks: Checks,
    #[serde(flatten)]
    pub unknown: UnknownFields,
    /// Why no statement may use it.
    #[serde(skip)]
    pub obstacle: Option<Obstacle>,
}

/// The handle's id in rows of tables without a usable primary key: `_tidb_rowid`.
pub const EXTRA_HANDLE_ID: ColumnId = -1;

impl TableInfo {
    /// Public, and not hidden.
    pub fn public_columns(&self) -> impl Iterator<Item = &ColumnInfo> {
        self.columns.iter().filter(|c| c.is_shown())
    }

    /// Sets one of `options`; `None`, and what MySQL takes for that, removes it.
    pub fn set_option(&mut self, name: &str, value: Option<&str>) {
        self.options.retain(|(known, _)| known != name);
        if let Some(value) = value.filter(|value| *value != "0" || name.starts_with("STATS_")) {
            self.options.push((name.to_owned(), value.to_owned()));
        }
    }

    /// As MySQL names what it is.
    pub fn kind(&self) -> &'static str {
        match (&self.view, &self.sequence) {
            (Some(_), _) => "VIEW",
            (_, Some(_)) => "SEQUENCE",
            _ => "BASE TABLE",
        }
    }

    /// Does it have rows that outlive their transaction?
    pub fn has_rows(&self) -> bool {
        self.kind() == "BASE TABLE" && !self.ends_with_transaction
    }

    /// Without what is being added to it, taken from it or changed, and without what is only kept.
    #[must_use]
    pub fn settled(mut self) -> TableInfo {
        let is_public = |state: SchemaState| state == SchemaState::Public;
        self.indexes.retain(|index| is_public(index.state));
        // Those that are not public stand last, so no offset changes when they go.
        self.columns.retain(|column| is_public(column.state));
        for column in &mut self.columns {
            (column.changing_type, column.changing_name) = (None, None);
        }
        self.checks.list.retain(|check| is_public(check.state));
        self.foreign_keys.own.retain(|key| is_public(key.state));
        self.kept_indexes.clear();
        self.kept_columns.clear();
        self.undone = Undone::default();
        self.new_division = None;
        self
    }

    /// Indexes that DML must look after: all but the clustered primary key, which is the row itself.
    pub fn maintained_indexes(&self) -> impl Iterator<Item = &IndexInfo> {
        self.all_indexes()
            .filter(|i| i.state != SchemaState::None && !self.is_clustered(i))
    }

    pub fn is_clustered(&self, index: &IndexInfo) -> bool {
        index.primary && self.has_clustered_key()
    }

    /// Are its rows' keys made of the primary key? Otherwise they are row ids.
    pub fn has_clustered_key(&self) -> bool {
        self.pk_is_handle || self.is_common_handle
    }

    /// Its rows' keys were made of columns once, and are row ids now: bytes that say nothing, as new ones are, too.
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

    /// Be it one that is only kept.
    pub fn index_by_id(&self, id: IndexId) -> Option<&IndexInfo> {
        self.all_indexes().find(|i| i.id == id)
    }

    /// The column that is the handle (`pk_is_handle`).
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

    /// The primary key's index (`is_common_handle`, or not clustered).
    pub fn primary_index(&self) -> Option<&IndexInfo> {
        self.indexes.iter().find(|i| i.primary)
    }
}

pub type TableRef = Arc<TableInfo>;
pub type SchemaRef = Arc<SchemaInfo>;
