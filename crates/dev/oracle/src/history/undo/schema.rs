//! The model's table definitions, the rules that make them valid, and their SQL text.

use std::collections::{BTreeMap, BTreeSet};

use super::value::{DataType, Domain, StringKind};

/// The identity of a column or key. It survives renames, rebuilds, and a drop that is undone.
pub(super) type Id = usize;
/// The column `k` of every table, by which writes address rows. It is never dropped or renamed.
pub(super) const ROW_KEY: Id = 0;
pub(super) const PRIMARY: Id = 1;

/// The expression `CHAR_LENGTH(column) + addend`, which accepts every type and is affected by conversions. A
/// negative result does not fit an unsigned column.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Expression {
    pub column: Id,
    pub addend: i64,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum ColumnDefault {
    Literal(String),
    Computed(Expression),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Column {
    pub id: Id,
    pub name: String,
    pub domain: Domain,
    pub data_type: DataType,
    pub not_null: bool,
    pub default: Option<ColumnDefault>,
    /// The expression, and STORED or VIRTUAL.
    pub generated: Option<(Expression, &'static str)>,
    pub auto_increment: bool,
    pub invisible: bool,
    pub comment: Option<usize>,
}

impl Column {
    pub(super) fn new(id: Id, name: &str, domain: Domain, data_type: DataType) -> Column {
        Column {
            id,
            name: name.into(),
            domain,
            data_type,
            not_null: false,
            default: None,
            generated: None,
            auto_increment: false,
            invisible: false,
            comment: None,
        }
    }

    /// Returns the column that this column's expression or default reads.
    pub(super) fn input(&self) -> Option<Id> {
        match (&self.generated, &self.default) {
            (Some((expression, _)), _) | (_, Some(ColumnDefault::Computed(expression))) => {
                Some(expression.column)
            }
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum KeyKind {
    Primary,
    Unique,
    Plain,
    /// An index that was created for a foreign key.
    Implicit,
    Fulltext,
    OnExpression,
    /// A CHECK constraint that forbids one length of its column's text.
    Check(usize),
    Foreign {
        table: usize,
        column: Id,
        cascades: bool,
    },
}

/// An index or a constraint.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Key {
    pub id: Id,
    pub name: String,
    pub kind: KeyKind,
    pub columns: Vec<Id>,
    /// Whether the index is visible, or the constraint is enforced.
    pub is_active: bool,
    pub is_global: bool,
}

impl Key {
    pub(super) fn is_unique(&self) -> bool {
        matches!(self.kind, KeyKind::Primary | KeyKind::Unique)
    }

    pub(super) fn is_foreign(&self) -> bool {
        matches!(self.kind, KeyKind::Foreign { .. })
    }

    pub(super) fn is_index(&self) -> bool {
        !matches!(self.kind, KeyKind::Check(_) | KeyKind::Foreign { .. })
    }

    fn is_ordered(&self) -> bool {
        self.is_unique() || matches!(self.kind, KeyKind::Plain | KeyKind::Implicit)
    }

    pub(super) fn starts_with(&self, column: Id) -> bool {
        self.is_ordered() && self.columns[0] == column
    }

    pub(super) fn has_expression(&self) -> bool {
        matches!(self.kind, KeyKind::Check(_) | KeyKind::OnExpression)
    }
}

/// The partitioning of a table by its row key.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Partitioning {
    None,
    Hash(usize),
    Range(Vec<usize>),
}

pub(super) fn range_partitions(bounds: &[usize]) -> String {
    let each = bounds
        .iter()
        .map(|bound| format!("PARTITION p{bound} VALUES LESS THAN ({bound})"));
    format!("({})", each.collect::<Vec<_>>().join(", "))
}

impl Partitioning {
    /// Returns the name of a row's partition, or `None` if no partition accepts the row.
    pub(super) fn partition_of(&self, row_key: usize) -> Option<usize> {
        match self {
            Partitioning::None => Some(0),
            Partitioning::Hash(count) => Some(row_key % count),
            Partitioning::Range(bounds) => bounds.iter().copied().find(|bound| row_key < *bound),
        }
    }

    /// Returns the numbers in the partitions' names.
    pub(super) fn partitions(&self) -> Vec<usize> {
        match self {
            Partitioning::None => Vec::new(),
            Partitioning::Hash(count) => (0..*count).collect(),
            Partitioning::Range(bounds) => bounds.clone(),
        }
    }

    pub(super) fn sql(&self) -> String {
        match self {
            Partitioning::None => String::new(),
            Partitioning::Hash(count) => format!("PARTITION BY HASH (k) PARTITIONS {count}"),
            Partitioning::Range(bounds) => format!("PARTITION BY RANGE (k) {}", range_partitions(bounds)),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Table {
    pub name: String,
    pub columns: Vec<Column>,
    pub keys: Vec<Key>,
    pub collation: &'static str,
    pub comment: Option<usize>,
    /// Identifies the last `AUTO_INCREMENT = n` clause. The counter itself is not modelled.
    pub counter_change: Id,
    pub restored_before: RestoredPredecessors,
    pub partitioning: Partitioning,
}

/// For each dropped column, the columns that preceded it in the table or in a key, and have been restored since.
pub(super) type RestoredPredecessors = BTreeMap<(Option<Id>, Id), BTreeSet<Id>>;

/// The tables of a database. A table's position is its identity.
pub(super) type Schema = Vec<Table>;

pub(super) fn ensure(holds: bool, violation: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(violation)
}

pub(super) fn are_distinct<T: Ord>(mut items: impl Iterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    items.all(|item| seen.insert(item))
}

/// Returns the rule that the definitions violate, if any.
pub(super) fn validate(schema: &Schema) -> Result<(), &'static str> {
    ensure(
        are_distinct(schema.iter().map(|table| &table.name)),
        "table name taken",
    )?;
    for table in schema {
        ensure(
            are_distinct(table.columns.iter().map(|column| &column.name)),
            "column name taken",
        )?;
        ensure(
            are_distinct(table.keys.iter().map(|key| (key.is_index(), &key.name))),
            "key name taken",
        )?;
        ensure(
            table
                .columns
                .iter()
                .filter(|column| column.auto_increment)
                .count()
                < 2,
            "two AUTO_INCREMENT columns",
        )?;
        table
            .columns
            .iter()
            .try_for_each(|column| table.validate_column(column))?;
        table
            .keys
            .iter()
            .try_for_each(|key| table.validate_key(key, schema))?;
    }
    Ok(())
}

impl Table {
    pub(super) fn column(&self, id: Id) -> Option<&Column> {
        self.columns.iter().find(|column| column.id == id)
    }

    pub(super) fn named(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    pub(super) fn key(&self, id: Id) -> Option<&Key> {
        self.keys.iter().find(|key| key.id == id)
    }

    pub(super) fn is_partitioned(&self) -> bool {
        self.partitioning != Partitioning::None
    }

    pub(super) fn has_index_on(&self, column: Id) -> bool {
        self.keys.iter().any(|key| key.starts_with(column))
    }

    pub(super) fn has_expression_on(&self, id: Id) -> bool {
        self.columns.iter().any(|column| column.input() == Some(id))
            || self
                .keys
                .iter()
                .any(|key| key.has_expression() && key.columns == [id])
    }

    /// Removes the implicit indexes that the statement's new foreign keys replace with their own, as in MySQL.
    pub(super) fn drop_replaced_indexes(&mut self, before: &Table) {
        let mut new_keys = self.keys.clone();
        new_keys.retain(|key| key.is_foreign() && before.key(key.id).is_none());
        for key in new_keys {
            if self
                .keys
                .iter()
                .all(|old| !old.is_ordered() || old.name != key.name)
            {
                self.keys
                    .retain(|old| old.kind != KeyKind::Implicit || old.columns != key.columns);
            }
        }
    }

    /// Applies the effects that new keys have on the rest of the definition.
    pub(super) fn complete(&mut self, before: &Table) {
        let mut new_keys = self.keys.clone();
        new_keys.retain(|key| before.key(key.id).is_none_or(|old| old.columns != key.columns));
        for key in new_keys {
            let first = key.columns[0];
            if key.id == PRIMARY {
                self.columns
                    .iter_mut()
                    .for_each(|column| column.not_null |= key.columns.contains(&column.id));
            }
            if key.is_foreign() && !self.has_index_on(first) {
                self.keys.push(Key {
                    id: key.id + 1,
                    kind: KeyKind::Implicit,
                    ..key
                });
            } else if key.is_ordered() {
                let may_replace = |old: &Key| {
                    key.kind != KeyKind::Implicit || (old.id != key.id && before.key(old.id).is_some())
                };
                self.keys.retain(|old| {
                    old.kind != KeyKind::Implicit || old.columns != [first] || !may_replace(old)
                });
            }
        }
        let is_partitioned = self.is_partitioned();
        self.keys
            .iter_mut()
            .for_each(|key| key.is_global &= is_partitioned);
    }

    fn validate_column(&self, column: &Column) -> Result<(), &'static str> {
        ensure(
            column.input().is_none_or(|id| self.column(id).is_some()),
            "expression without its column",
        )?;
        if let Some(ColumnDefault::Literal(text)) = &column.default {
            ensure(
                !column.data_type.is_text() && column.data_type.store(text).is_some(),
                "invalid default",
            )?;
        }
        let can_count = matches!(column.data_type, DataType::Integer(..))
            && column.default.is_none()
            && self.has_index_on(column.id)
            && !self.has_expression_on(column.id);
        ensure(
            !column.auto_increment || can_count,
            "invalid AUTO_INCREMENT column",
        )
    }

    fn validate_key(&self, key: &Key, schema: &Schema) -> Result<(), &'static str> {
        for id in &key.columns {
            let column = self.column(*id).ok_or("key without its column")?;
            ensure(!key.is_ordered() || !column.data_type.is_text(), "index on TEXT")?;
            match key.kind {
                KeyKind::Primary => ensure(column.not_null, "nullable primary key")?,
                KeyKind::Fulltext => {
                    let has_words = matches!(
                        column.data_type,
                        DataType::String(StringKind::Bounded(..) | StringKind::Text, _)
                    );
                    ensure(has_words && !self.is_partitioned(), "invalid FULLTEXT index")?;
                }
                KeyKind::Foreign {
                    table,
                    column: target,
                    ..
                } => {
                    let parent = &schema[table];
                    let target = parent
                        .column(target)
                        .ok_or("foreign key without its parent column")?;
                    ensure(
                        target.data_type == column.data_type,
                        "foreign key between different types",
                    )?;
                    ensure(
                        self.has_index_on(*id) && parent.has_index_on(target.id),
                        "foreign key without an index",
                    )?;
                    ensure(
                        !self.is_partitioned() && !parent.is_partitioned(),
                        "foreign key with partitions",
                    )?;
                }
                _ => {}
            }
        }
        let spans_partitions = self.is_partitioned() && key.is_unique() && !key.columns.contains(&ROW_KEY);
        ensure(
            !spans_partitions || key.is_global,
            "unique key without the partitioning column",
        )
    }

    fn name_of(&self, column: Id) -> &str {
        self.column(column).map_or("missing", |column| &column.name)
    }

    fn expression_sql(&self, expression: Expression) -> String {
        format!(
            "(char_length({}) + {})",
            self.name_of(expression.column),
            expression.addend
        )
    }

    pub(super) fn column_sql(&self, column: &Column) -> String {
        let mut parts = vec![column.name.clone(), column.data_type.sql()];
        parts.extend(
            column
                .generated
                .map(|(expression, kind)| format!("AS {} {kind}", self.expression_sql(expression))),
        );
        parts.extend(column.not_null.then(|| "NOT NULL".into()));
        parts.extend(column.default.as_ref().map(|default| match default {
            ColumnDefault::Literal(text) => format!("DEFAULT '{text}'"),
            ColumnDefault::Computed(expression) => format!("DEFAULT {}", self.expression_sql(*expression)),
        }));
        parts.extend(column.auto_increment.then(|| "AUTO_INCREMENT".into()));
        parts.extend(column.invisible.then(|| "INVISIBLE".into()));
        parts.extend(column.comment.map(|comment| format!("COMMENT '{comment}'")));
        parts.join(" ")
    }

    pub(super) fn key_sql(&self, key: &Key, schema: &Schema) -> String {
        let columns: Vec<&str> = key.columns.iter().map(|id| self.name_of(*id)).collect();
        let (name, columns) = (&key.name, columns.join(", "));
        let definition = match key.kind {
            KeyKind::Primary => format!("PRIMARY KEY ({columns})"),
            KeyKind::Unique => format!("UNIQUE KEY {name} ({columns})"),
            KeyKind::Plain | KeyKind::Implicit => format!("KEY {name} ({columns})"),
            KeyKind::Fulltext => format!("FULLTEXT KEY {name} ({columns})"),
            KeyKind::OnExpression => format!("KEY {name} ((char_length({columns})))"),
            KeyKind::Check(length) => format!("CONSTRAINT {name} CHECK (char_length({columns}) <> {length})"),
            KeyKind::Foreign {
                table,
                column,
                cascades,
            } => {
                let (parent, target) = (&schema[table].name, schema[table].name_of(column));
                let action = if cascades { " ON DELETE CASCADE" } else { "" };
                format!("CONSTRAINT {name} FOREIGN KEY ({columns}) REFERENCES {parent} ({target}){action}")
            }
        };
        let state = match (key.is_active, key.is_index()) {
            (true, _) => "",
            (false, true) => " INVISIBLE",
            (false, false) => " NOT ENFORCED",
        };
        definition + state + if key.is_global { " GLOBAL" } else { "" }
    }

    /// Returns CREATE TABLE with one line for each column and key, like SHOW CREATE TABLE.
    pub(super) fn create_sql(&self, schema: &Schema) -> String {
        let columns = self.columns.iter().map(|column| self.column_sql(column));
        let lines: Vec<String> = columns
            .chain(self.keys.iter().map(|key| self.key_sql(key, schema)))
            .collect();
        let comment = self
            .comment
            .map(|comment| format!("COMMENT='{comment}' "))
            .unwrap_or_default();
        format!(
            "CREATE TABLE {} (\n  {}\n) COLLATE={} {comment}{}",
            self.name,
            lines.join(",\n  "),
            self.collation,
            self.partitioning.sql()
        )
    }
}
