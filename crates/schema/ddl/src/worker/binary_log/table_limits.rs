//! Finds the parts of a table definition that a replica rejects or silently leaves out. Each problem is a noun
//! phrase that completes "the table has".

use ilmenite_catalog::{
    ColumnId, ColumnInfo, FulltextParser, IndexInfo, Name, PartitionDefinition, ReferentialAction,
    ReplicaDialect, ReplicaStorage, ReverseStream, TableInfo,
};
use ilmenite_types::{FieldFlags, TypeCode};

use super::row_size::{RECORD_LIMIT_BYTES, is_large_object, key_part_bytes, record_bytes};

type Version = (u16, u16, u16);
const ALWAYS: Version = (0, 0, 0);
const NEVER: Version = (u16::MAX, 0, 0);
const MYISAM_KEY_BYTES: u64 = 1000;
const COMPACT_KEY_PART_BYTES: u64 = 767;

/// Returns a problem that MySQL 8.4 has with `table`, but not with its `old` definition.
pub(super) fn new_mysql_problem(old: Option<&TableInfo>, table: &TableInfo) -> Option<String> {
    let replica = Replica {
        dialect: ReplicaDialect::MySql,
        version: (8, 4, 0),
        storage: None,
    };
    replica.new_problem(old, table, |table| replica.rejected(table))
}

/// Returns a problem that the old server has with `table`, but not with its `old` definition.
pub(super) fn new_old_server_problem(
    stream: &ReverseStream,
    old: Option<&TableInfo>,
    table: &TableInfo,
) -> Option<String> {
    let replica = Replica {
        dialect: stream.dialect,
        version: stream.version,
        storage: old.and_then(|old| stream.storage.get(&old.id).copied()),
    };
    replica.new_problem(old, table, |table| {
        let mut shared = table.clone();
        shared.indexes.retain(|index| !index.local);
        let mut problems = [replica.rejected(&shared), unlogged_features(&shared)].concat();
        if shared.indexes.len() < table.indexes.len() {
            problems.extend(missing_index_problems(&shared));
        }
        problems
    })
}

struct Replica {
    dialect: ReplicaDialect,
    version: Version,
    storage: Option<ReplicaStorage>,
}

/// Returns the descriptions whose condition holds, each followed by the object's name.
fn violations<const N: usize>(name: impl std::fmt::Display, rules: [(bool, &str); N]) -> Vec<String> {
    let holding = rules.into_iter().filter(|(holds, _)| *holds);
    holding.map(|(_, what)| format!("{what} ({name})")).collect()
}

impl Replica {
    fn new_problem(
        &self,
        old: Option<&TableInfo>,
        table: &TableInfo,
        problems: impl Fn(&TableInfo) -> Vec<String>,
    ) -> Option<String> {
        let bytes = record_bytes(table, self.storage);
        let has_grown = old.is_none_or(|old| record_bytes(old, self.storage) < bytes);
        if bytes >= RECORD_LIMIT_BYTES && has_grown && self.dialect != ReplicaDialect::Ilmenite {
            return Some(format!(
                "rows of up to {bytes} bytes, which exceed InnoDB's limit of {RECORD_LIMIT_BYTES}"
            ));
        }
        let known = old.map_or(Vec::new(), |old| problems(&old.clone().without_pending_changes()));
        problems(&table.clone().without_pending_changes())
            .into_iter()
            .find(|problem| !known.contains(problem))
    }

    /// Returns whether the replica lacks a feature that MySQL and MariaDB have since these versions.
    fn lacks(&self, mysql: Version, mariadb: Version) -> bool {
        self.version
            < if self.dialect == ReplicaDialect::MariaDb {
                mariadb
            } else {
                mysql
            }
    }

    fn rejected(&self, table: &TableInfo) -> Vec<String> {
        if self.dialect == ReplicaDialect::Ilmenite {
            return Vec::new();
        }
        let mut problems: Vec<String> = table
            .public_columns()
            .flat_map(|column| self.column(column))
            .collect();
        problems.extend(table.indexes.iter().flat_map(|index| self.index(table, index)));
        for check in &table.checks.list {
            problems.extend(violations(
                &check.name,
                [
                    (self.lacks((8, 0, 16), (10, 2, 1)), "a CHECK constraint"),
                    (
                        !check.enforced && self.lacks(ALWAYS, NEVER),
                        "a NOT ENFORCED constraint",
                    ),
                ],
            ));
        }
        for key in &table.foreign_keys.own {
            let actions = [key.on_delete, key.on_update];
            let is_read = |column: &ColumnInfo| {
                column.generated.stored
                    && key
                        .columns
                        .iter()
                        .any(|name| column.generated.reads.contains_key(&name.lower))
            };
            let cascades = actions.iter().any(|action| action.changes_rows());
            let sets_default = actions.contains(&ReferentialAction::SetDefault);
            problems.extend(violations(
                &key.name,
                [
                    (
                        cascades && table.columns.iter().any(is_read),
                        "a cascade on the base column of a stored column",
                    ),
                    (
                        sets_default && self.lacks((8, 0, 0), NEVER),
                        "the action SET DEFAULT",
                    ),
                ],
            ));
        }
        if matches!(
            self.storage,
            Some(ReplicaStorage::Memory | ReplicaStorage::MyIsam)
        ) {
            problems.extend(violations(
                "it is not an InnoDB table on the old server",
                [
                    (!table.foreign_keys.own.is_empty(), "a foreign key"),
                    (table.partition.is_some(), "partitions"),
                ],
            ));
        }
        problems
    }

    fn column(&self, column: &ColumnInfo) -> Vec<String> {
        let (ty, name) = (&column.field_type, &column.name);
        let has_expression = column.default_kind().expression().is_some();
        let is_document_id = name.original == "FTS_DOC_ID" && ty.tp == TypeCode::LongLong && ty.is_not_null();
        let is_reserved = ["db_row_id", "db_trx_id", "db_roll_ptr", "fts_doc_id"].contains(&&*name.lower);
        let counts_floats =
            ty.flags.has(FieldFlags::AUTO_INCREMENT) && matches!(ty.tp, TypeCode::Float | TypeCode::Double);
        let is_required_expression = column.is_generated() && ty.is_not_null();
        let in_memory = self.storage == Some(ReplicaStorage::Memory);
        violations(
            name,
            [
                (ty.is_vector() && self.lacks((9, 0, 0), NEVER), "a VECTOR column"),
                (
                    ty.fixed_binary().is_some() && self.lacks(NEVER, (10, 10, 0)),
                    "a UUID, INET4 or INET6 column",
                ),
                (
                    ty.tp == TypeCode::Json && self.lacks((5, 7, 8), NEVER),
                    "a binary JSON column",
                ),
                (
                    ty.srid.is_some() && self.lacks((8, 0, 3), NEVER),
                    "an SRID attribute",
                ),
                (
                    column.invisible && self.lacks((8, 0, 23), NEVER),
                    "an invisible column",
                ),
                (
                    has_expression && self.lacks((8, 0, 13), (10, 2, 1)),
                    "an expression as a default",
                ),
                (
                    is_required_expression && self.lacks(ALWAYS, NEVER),
                    "a NOT NULL generated column",
                ),
                (
                    counts_floats && !self.lacks((8, 4, 0), NEVER),
                    "a floating-point AUTO_INCREMENT column",
                ),
                (
                    name.original.chars().any(|letter| letter.len_utf8() > 3),
                    "a name that utf8mb3 cannot hold",
                ),
                (
                    is_reserved && !is_document_id,
                    "a column name that InnoDB reserves",
                ),
                (
                    in_memory && (is_large_object(ty) || column.is_generated()),
                    "a column that the MEMORY engine cannot store",
                ),
            ],
        )
    }

    fn index(&self, table: &TableInfo, index: &IndexInfo) -> Vec<String> {
        let columns = || {
            index
                .columns
                .iter()
                .filter_map(|part| table.columns.get(part.offset))
        };
        let is_functional = columns().any(|column| column.generated.hidden);
        let descends = index.columns.iter().any(|part| part.descending);
        let has_ngrams = index
            .kind
            .fulltext()
            .is_some_and(|fulltext| matches!(fulltext.parser, FulltextParser::Ngram { .. }));
        let parts = index.columns.iter().filter(|_| index.has_column_keys());
        let mut sizes = parts.map(|part| key_part_bytes(table, part));
        let is_virtual = columns().any(ColumnInfo::is_virtual);
        let storage_rule = match self.storage {
            None => (false, ""),
            Some(ReplicaStorage::Compact) => (
                sizes.any(|bytes| bytes > COMPACT_KEY_PART_BYTES),
                "a key that is too long for the old server's row format",
            ),
            Some(ReplicaStorage::MyIsam) => (
                sizes.sum::<u64>() > MYISAM_KEY_BYTES || is_virtual || descends,
                "a key that MyISAM cannot build",
            ),
            Some(ReplicaStorage::Memory) => (
                index.is_fulltext() || is_virtual || descends,
                "a key that the MEMORY engine cannot build",
            ),
        };
        violations(
            &index.name,
            [
                (
                    is_functional && self.lacks((8, 0, 13), NEVER),
                    "a functional index",
                ),
                (
                    index.is_multi_valued() && self.lacks((8, 0, 17), NEVER),
                    "a multi-valued index",
                ),
                (
                    index.invisible && self.lacks((8, 0, 0), NEVER),
                    "an invisible index",
                ),
                (
                    descends && self.lacks((8, 0, 0), (10, 8, 1)),
                    "a descending index",
                ),
                (has_ngrams && self.lacks((5, 7, 6), NEVER), "the ngram parser"),
                (
                    index.name.lower == "gen_clust_index",
                    "an index name that InnoDB reserves",
                ),
                storage_rule,
            ],
        )
    }
}

/// Returns the features that the log leaves out, so that the table would behave differently after a fall-back.
fn unlogged_features(table: &TableInfo) -> Vec<String> {
    let mut partitions = table
        .partition
        .iter()
        .flat_map(|partition| &partition.definitions);
    let mut problems = violations(
        "an extension of Ilmenite",
        [
            (table.ends_with_transaction, "the option GLOBAL TEMPORARY"),
            (
                partitions.any(PartitionDefinition::takes_others),
                "a DEFAULT partition",
            ),
        ],
    );
    for index in &table.indexes {
        problems.extend(violations(
            &index.name,
            [
                (!index.condition.is_empty(), "a partial index"),
                (index.unique && index.is_global(), "a unique GLOBAL index"),
            ],
        ));
    }
    problems
}

pub(super) fn column_ids(table: &TableInfo, names: &[Name]) -> Vec<ColumnId> {
    names
        .iter()
        .filter_map(|name| Some(table.column(&name.lower)?.id))
        .collect()
}

/// Returns the columns that need an index and have none in `table`, which lacks the local indexes.
fn missing_index_problems(table: &TableInfo) -> Vec<String> {
    let keys = &table.foreign_keys;
    let own = keys.own.iter().map(|key| column_ids(table, &key.columns));
    let mut needed = own.chain(keys.referred_by.iter().map(|key| key.columns.clone()));
    let is_unindexed_counter = |column: &ColumnInfo| {
        let leads = |index: &IndexInfo| {
            index
                .columns
                .first()
                .is_some_and(|part| part.offset == column.offset)
        };
        column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
            && table.path_by(&[column.id]).is_none()
            && !table.indexes.iter().any(leads)
    };
    violations(
        "the old server lacks the indexes of a rehearsal; add the index again under another name",
        [
            (
                needed.any(|columns| table.path_by(&columns).is_none()),
                "a foreign key that relies on a local index",
            ),
            (
                table.columns.iter().any(is_unindexed_counter),
                "an AUTO_INCREMENT column that relies on a local index",
            ),
        ],
    )
}
