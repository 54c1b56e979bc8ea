//! Maps a table definition to the nearest one that MySQL accepts.
//!
//! The result has the same columns and admits every row that the table can have:
//!
//! - A partial index covers all rows, and is not unique. A local index is not unique either, because the rows
//!   of the table's own source may violate it. It is left out after a cut-over, because the old server lacks it.
//! - A table is not partitioned if it has a DEFAULT partition or a unique global index.
//! - A default that calls a function that MySQL lacks, such as NEXTVAL, is left out.
//! - A CHECK constraint that MariaDB has named is left out, unless that MariaDB is the replica.
//! - Clustering, AUTO_ID_CACHE and the table options that have no effect here are left out.

use ilmenite_catalog::{
    CheckInfo, ColumnId, ColumnInfo, ForeignKey, IndexId, Name, PartitionDefinition, PartitionInfo,
    ReplicaDialect, SchemaView, TableInfo,
};
use ilmenite_infoschema::show::{column_line, key_line};
use ilmenite_infoschema::{Key, KeyPart, keys};
use ilmenite_parser::{LexMode, SourceTokenKind, own_function_in, source_tokens};
use ilmenite_types::identifier;
use jiff::tz::TimeZone;

/// A table's definition as a MySQL replica has it.
#[derive(Clone)]
pub(super) struct MysqlTable {
    pub columns: Vec<ColumnInfo>,
    pub keys: Vec<MysqlKey>,
    pub foreign_keys: Vec<ForeignKey>,
    pub checks: Vec<CheckInfo>,
    pub charset: String,
    pub collate: String,
    pub comment: String,
    pub partition: Option<PartitionInfo>,
    /// Whether a migration's old server replicates the table.
    pub is_on_old_server: bool,
    /// Whether that server is MariaDB.
    pub is_on_mariadb: bool,
}

#[derive(Clone)]
pub(super) struct MysqlKey {
    pub id: IndexId,
    pub name: String,
    pub visible: bool,
    pub shape: KeyShape,
    /// The definition as it appears in CREATE TABLE.
    pub text: String,
}

/// The properties of an index that MySQL can change only by building the index again.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct KeyShape {
    pub primary: bool,
    unique: bool,
    comment: String,
    fulltext: Option<ilmenite_catalog::FulltextParser>,
    /// The key parts, each with its prefix length and whether it descends.
    parts: Vec<(KeyValue, Option<u32>, bool)>,
}

#[derive(Clone, PartialEq, Eq)]
enum KeyValue {
    /// A column, identified by `ColumnInfo::lineage`.
    Column(ColumnId),
    Expression(String),
}

impl MysqlTable {
    /// Maps `table`, whose parent tables are in `view`.
    pub(super) fn of(table: &TableInfo, view: &SchemaView) -> MysqlTable {
        let mut table = table.clone().without_pending_changes();
        let database = view
            .schema_of(table.id)
            .map_or("", |schema| &schema.name.original);
        let stream = view.reverse_stream().filter(|stream| stream.covers(database));
        let is_on_mariadb = stream.is_some_and(|stream| stream.dialect == ReplicaDialect::MariaDb);
        table.indexes.retain(|index| !index.local || stream.is_none());
        // On MariaDB, a string has utf8mb4_general_ci with an introducer, and the table's collation without one.
        if is_on_mariadb && table.literal_collation().name() != "utf8mb4_general_ci" {
            let generated = table
                .columns
                .iter_mut()
                .map(|column| &mut column.generated.expression);
            generated
                .chain(table.checks.list.iter_mut().map(|check| &mut check.condition))
                .for_each(remove_introducers);
        }
        let mut keys = keys(&table);
        // MySQL has no VECTOR indexes.
        keys.retain(|key| key.kind.vector().is_none());
        let is_portable = |partition: &&PartitionInfo| {
            !partition
                .definitions
                .iter()
                .any(PartitionDefinition::takes_others)
                && !keys.iter().any(|key| key.global && is_unique(&table, key))
        };
        let partition = table.partition.as_deref().filter(is_portable).cloned();
        let has_primary = keys.iter().any(|key| key.primary);
        // MySQL refuses a foreign key between integers of different sizes, even without `foreign_key_checks`.
        let foreign_keys = table
            .foreign_keys
            .own
            .iter()
            .filter(|key| key.resized_by.is_none());
        MysqlTable {
            columns: table.public_columns().map(mysql_column).collect(),
            keys: keys
                .into_iter()
                .map(|key| mysql_key(&table, key, has_primary))
                .collect(),
            foreign_keys: foreign_keys.map(|key| with_stored_spelling(key, view)).collect(),
            checks: table
                .checks
                .list
                .iter()
                .filter(|check| !has_mariadb_name(check) || (is_on_mariadb && !check.in_column))
                .cloned()
                .collect(),
            charset: table.charset.clone(),
            collate: table.collate.clone(),
            comment: table.comment.clone(),
            partition,
            is_on_old_server: stream.is_some(),
            is_on_mariadb,
        }
    }

    /// Returns whether the change from `old` makes the old server drop `key` if it created that index for a
    /// foreign key. The definition that a migration copies does not say so.
    pub(super) fn may_supersede(&self, old: &MysqlTable, key: &MysqlKey) -> bool {
        let mut added = self
            .keys
            .iter()
            .filter(|new| old.keys.iter().all(|was| was.id != new.id));
        let mut foreign = self
            .foreign_keys
            .iter()
            .filter(|new| old.foreign_keys.iter().all(|was| was.id != new.id));
        let Some((first @ KeyValue::Column(id), None, false)) = key.shape.parts.first() else {
            return false;
        };
        let is_first = |name: &Name| {
            self.column(*id)
                .is_some_and(|column| column.name.lower == name.lower)
        };
        let count = key.shape.parts.len();
        self.is_on_old_server
            && !key.shape.unique
            && key.shape.fulltext.is_none()
            && (added.any(|new| {
                new.name != key.name && new.shape.parts.len() >= count && new.shape.parts[0].0 == *first
            }) || foreign.any(|new| new.columns.len() >= count && is_first(&new.columns[0])))
    }

    pub(super) fn column(&self, lineage: ColumnId) -> Option<&ColumnInfo> {
        self.columns.iter().find(|column| column.lineage() == lineage)
    }
}

/// Returns a column's definition, with the spelling of its type that MySQL 5.7 and MariaDB know too.
pub(super) fn column_text(column: &ColumnInfo, zone: &TimeZone) -> String {
    let (line, name) = (column_line(column, None, zone), identifier(&column.name.original));
    match line[name.len()..].strip_prefix(" geomcollection") {
        Some(rest) => format!("{name} geometrycollection{rest}"),
        None => line,
    }
}

/// Removes the introducers of the strings that every character set has, unless a COLLATE clause needs them.
fn remove_introducers(expression: &mut String) {
    let tokens = source_tokens(expression.as_bytes(), LexMode::default());
    if tokens.iter().any(|token| token.is("COLLATE")) {
        return;
    }
    for pair in tokens.windows(2).rev() {
        if pair[0].is("_utf8mb4") && pair[1].kind == SourceTokenKind::String && pair[1].text.is_ascii() {
            expression.replace_range(pair[0].range.clone(), "");
        }
    }
}

fn mysql_column(column: &ColumnInfo) -> ColumnInfo {
    let mut column = column.clone();
    if column.default_is_expr
        && let Some(default) = &column.default
        && own_function_in(default, &|_| false).is_some()
    {
        (column.default, column.default_is_expr) = (None, false);
    }
    column
}

/// Returns whether the constraint has a name that MariaDB generates. Such names repeat in every table, and MySQL
/// requires them to be unique in a database.
fn has_mariadb_name(check: &CheckInfo) -> bool {
    let number = check.name.original.strip_prefix("CONSTRAINT_");
    number.is_some_and(|number| number.parse::<u32>().is_ok())
        || (check.in_column && check.columns.contains(&check.name))
}

fn is_unique(table: &TableInfo, key: &Key<'_>) -> bool {
    let is_local = table.index(key.name).is_some_and(|index| index.local);
    key.unique && key.condition.is_empty() && !is_local
}

fn mysql_key(table: &TableInfo, key: Key<'_>, has_primary: bool) -> MysqlKey {
    let unique = is_unique(table, &key);
    // Without a primary key, MySQL uses such a key in its place and requires it to be visible.
    let may_be_primary = unique && key.parts.iter().all(|part| part.column.field_type.is_not_null());
    let key = Key {
        unique,
        visible: key.visible || (may_be_primary && !has_primary),
        clustered: true,
        global: false,
        condition: "",
        ..key
    };
    let part = |part: &KeyPart<'_>| {
        let value = match part.expression() {
            Some(expression) => KeyValue::Expression(expression.to_owned()),
            None => KeyValue::Column(part.column.lineage()),
        };
        (value, part.prefix, part.descending)
    };
    MysqlKey {
        id: key.id,
        name: key.name.to_owned(),
        visible: key.visible,
        shape: KeyShape {
            primary: key.primary,
            unique,
            comment: key.comment.to_owned(),
            fulltext: key.kind.fulltext().map(|settings| settings.parser),
            parts: key.parts.iter().map(part).collect(),
        },
        text: key_line(&key),
    }
}

/// Returns the foreign key with its parent's name spelled as in the catalog, and not as in the statement.
pub(super) fn with_stored_spelling(key: &ForeignKey, view: &SchemaView) -> ForeignKey {
    let mut key = key.clone();
    if let Some(schema) = view.schema(&key.ref_schema.lower) {
        key.ref_schema = schema.name.clone();
    }
    if let Some(parent) = view.table(&key.ref_schema.lower, &key.ref_table.lower) {
        key.ref_table = parent.name.clone();
    }
    key
}
