//! Detects tables that this version cannot use, because TiDB or a newer Ilmenite gave them an unsupported
//! feature or because their definition does not parse.
//!
//! Such a table is still listed, but every use of it is refused. Treating it as an ordinary table would read
//! and write its rows under keys where other software does not expect them.

use std::sync::Arc;

use serde_json::Value;

use super::{FulltextInfo, IndexInfo, Name, SchemaState, TableId, TableInfo, UnknownFields};

/// The extent to which an unsupported feature affects a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnsupportedScope {
    /// Rows and index entries have the usual layout, but writers must do extra work that this version does
    /// not implement.
    Use,
    /// The unsupported feature changes the location or encoding of the table's rows or index entries.
    Data,
    /// The table's definition is unreadable.
    Everything,
}

/// The reason why a table cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnusableReason {
    /// The explanation that follows "use of table 't': " in the error message.
    pub why: Arc<str>,
    pub reach: UnsupportedScope,
}

/// A TiDB JSON field that Ilmenite does not implement: its name, its impact (`None` if harmless), and a
/// description for error messages.
type KnownTidbField = (&'static str, Option<UnsupportedScope>, &'static str);

const OF_TABLE: &[KnownTidbField] = &[
    ("max_shard_row_id_bits", None, ""),
    ("pre_split_regions", None, ""),
    ("auto_inc_id_extra", None, ""),
    ("auto_rand_id", None, ""),
    (
        "old_schema_id",
        Some(UnsupportedScope::Use),
        "an auto-increment counter stored in another database",
    ),
    ("compression", None, ""),
    ("Lock", Some(UnsupportedScope::Use), "a TiDB table lock"),
    ("version", None, ""),
    ("revision", None, ""),
    ("tiflash_replica", None, ""),
    ("is_columnar", Some(UnsupportedScope::Data), "columnar storage"),
    (
        "cache_table_status",
        Some(UnsupportedScope::Use),
        "TiDB's table cache enabled (ALTER TABLE … CACHE)",
    ),
    ("policy_ref_info", None, ""),
    ("stats_options", None, ""),
    (
        "exchange_partition_info",
        Some(UnsupportedScope::Use),
        "an EXCHANGE PARTITION in progress",
    ),
    ("ttl_info", Some(UnsupportedScope::Use), "TTL"),
    (
        "mode",
        Some(UnsupportedScope::Use),
        "TiDB's import or restore mode enabled",
    ),
];

/// The fields of TiDB's partitioning JSON that Ilmenite can safely ignore. All other unknown fields describe
/// a partition change that TiDB is running.
const OF_PARTITIONS: &[KnownTidbField] = &[("states", None, ""), ("interval", None, "")];

const OF_COLUMN: &[KnownTidbField] = &[
    (
        "origin_default_bit",
        Some(UnsupportedScope::Data),
        "a default of type BIT",
    ),
    (
        "default_bit",
        Some(UnsupportedScope::Use),
        "a default of type BIT",
    ),
    (
        "change_state_info",
        Some(UnsupportedScope::Use),
        "a column that TiDB is changing",
    ),
    ("version", None, ""),
];

const OF_INDEX: &[KnownTidbField] = &[
    ("tbl_name", None, ""),
    ("affect_column", None, ""),
    (
        "backfill_state",
        Some(UnsupportedScope::Data),
        "an index that TiDB is building",
    ),
    ("vector_index", Some(UnsupportedScope::Data), "a vector index"),
    (
        "inverted_index",
        Some(UnsupportedScope::Data),
        "an inverted index",
    ),
    (
        "full_text_index",
        Some(UnsupportedScope::Data),
        "a full-text index",
    ),
];

/// TiDB's index type numbers that are stored as ordinary indexes: unspecified, BTREE and HASH.
const ORDINARY_INDEX_TYPES: [u64; 3] = [0, 1, 2];

/// The newest supported key format version of global indexes.
const MAX_GLOBAL_VERSION: u8 = 1;

const OF_INDEX_COLUMN: &[KnownTidbField] = &[(
    "use_changing_type",
    Some(UnsupportedScope::Use),
    "an index on a column that TiDB is changing",
)];

/// The TiDB table version from which AUTO_ID_CACHE 1 uses a separate AUTO_INCREMENT counter, which Ilmenite
/// does not read.
const SEPARATE_AUTO_IDS: u64 = 5;

/// Returns whether `value` is a Go zero value, which means that the field is unset.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

fn obstacles_in(unknown: &UnknownFields, known: &[KnownTidbField], found: &mut Vec<UnusableReason>) {
    for (name, value) in unknown {
        if is_empty(value) {
            continue;
        }
        let (reach, what) = match known.iter().find(|(known, ..)| known == name) {
            Some((_, None, _)) => continue,
            Some((_, Some(reach), what)) => (*reach, (*what).to_owned()),
            None => (
                UnsupportedScope::Data,
                format!("the attribute '{name}', which this version does not support"),
            ),
        };
        found.push(UnusableReason::feature(&what, reach));
    }
}

impl UnusableReason {
    fn feature(what: &str, reach: UnsupportedScope) -> Self {
        UnusableReason {
            why: format!("it has {what}").into(),
            reach,
        }
    }

    /// Returns the reason for refusing a table with foreign keys that TiDB created. Ilmenite needs each
    /// parent table to list the foreign keys that reference it, and TiDB does not store that list.
    pub(crate) fn foreign_keys_of_tidb() -> Self {
        UnusableReason::feature("foreign keys created by TiDB", UnsupportedScope::Use)
    }
}

impl IndexInfo {
    /// Returns the unsupported features of this index.
    pub fn obstacles(&self) -> Vec<UnusableReason> {
        let mut found = Vec::new();
        let mut unknown = self.unknown.clone();
        if let Some(number) = unknown.remove("index_type").and_then(|kind| kind.as_u64())
            && !ORDINARY_INDEX_TYPES.contains(&number)
        {
            found.push(UnusableReason::feature(
                &format!("an index of type {number}"),
                UnsupportedScope::Data,
            ));
        }
        if self.global.version > MAX_GLOBAL_VERSION {
            let what = format!("a global index of version {}", self.global.version);
            found.push(UnusableReason::feature(&what, UnsupportedScope::Data));
        }
        if let Some(fulltext) = self.kind.fulltext() {
            if fulltext.version > FulltextInfo::VERSION {
                let what = format!("a FULLTEXT index of version {}", fulltext.version);
                found.push(UnusableReason::feature(&what, UnsupportedScope::Data));
            }
            obstacles_in(&fulltext.unknown, &[], &mut found);
        }
        if let Some(vector) = self.kind.vector() {
            obstacles_in(&vector.unknown, &[], &mut found);
        }
        obstacles_in(&unknown, OF_INDEX, &mut found);
        for column in &self.columns {
            obstacles_in(&column.unknown, OF_INDEX_COLUMN, &mut found);
        }
        found
    }
}

impl TableInfo {
    /// Returns the unsupported features of this table and its indexes.
    pub fn obstacles(&self) -> Vec<UnusableReason> {
        let mut found = Vec::new();
        obstacles_in(&self.unknown, OF_TABLE, &mut found);
        if let Some(partition) = &self.partition {
            obstacles_in(&partition.unknown, OF_PARTITIONS, &mut found);
        }
        for column in &self.columns {
            obstacles_in(&column.unknown, OF_COLUMN, &mut found);
        }
        found.extend(self.all_indexes().flat_map(IndexInfo::obstacles));
        if self
            .sequence
            .as_ref()
            .is_some_and(|sequence| sequence.counter == 0)
        {
            found.push(UnusableReason::feature(
                "a sequence counter managed by TiDB",
                UnsupportedScope::Use,
            ));
        }
        // TiDB gives the column no AUTO_INCREMENT flag, and stores its counter under another key.
        if self.auto_random.is_set() && self.auto_random_column().is_none() {
            found.push(UnusableReason::feature(
                "AUTO_RANDOM set by TiDB",
                UnsupportedScope::Use,
            ));
        }
        let version = self.unknown.get("version").and_then(Value::as_u64);
        if self.auto_id_cache == 1 && version >= Some(SEPARATE_AUTO_IDS) {
            found.push(UnusableReason::feature(
                "AUTO_ID_CACHE 1 set by TiDB",
                UnsupportedScope::Use,
            ));
        }
        found
    }

    /// Returns a placeholder for a table whose definition is unreadable. `name` is the table's name, if that
    /// much could be parsed.
    pub(crate) fn unreadable(id: TableId, name: Option<Name>, why: &dyn std::fmt::Display) -> TableInfo {
        TableInfo {
            id,
            name: name.unwrap_or_else(|| name_in_place(id)),
            state: SchemaState::Public,
            obstacle: Some(UnusableReason {
                why: format!("its definition cannot be read: {why}").into(),
                reach: UnsupportedScope::Everything,
            }),
            ..TableInfo::default()
        }
    }

    /// Returns whether the definition is unreadable and even the table's name is unknown.
    pub(crate) fn is_nameless(&self) -> bool {
        self.is_unreadable() && self.name == name_in_place(self.id)
    }

    /// Returns whether this is a placeholder for a table whose definition is unreadable.
    pub fn is_unreadable(&self) -> bool {
        let obstacle = self.obstacle.as_ref();
        obstacle.is_some_and(|obstacle| obstacle.reach == UnsupportedScope::Everything)
    }
}

/// Returns the placeholder name for a table whose name is unreadable.
fn name_in_place(id: TableId) -> Name {
    Name::new(format!("table-{id}"))
}
