//! The model's rows, and the effects of writes and schema changes on them.

use std::collections::{BTreeMap, BTreeSet};

use super::schema::{
    Column, ColumnDefault, Expression, Id, Key, KeyKind, Schema, Table, are_distinct, ensure,
};
use super::value::{DataType, Value};
use super::writes::{Write, WriteKind};

/// A schema change, described by the definitions before and after it.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub id: Id,
    pub before: Schema,
    pub after: Schema,
    /// The table that the change alters, or `None` for RENAME TABLE.
    pub table: Option<usize>,
    /// The columns that the change moves with FIRST or AFTER.
    pub moved: Vec<Id>,
    /// The partition whose rows the change removes.
    pub emptied: Option<usize>,
    pub undoes: Option<Id>,
    /// The kinds of the clauses, for the summary.
    pub kinds: Vec<&'static str>,
}

impl Change {
    /// Returns whether a foreign key ends up on a generated column. The model excludes that state, because
    /// neither Ilmenite nor MySQL validates the key when a schema change recomputes the column.
    pub(super) fn computes_foreign_key(&self) -> bool {
        self.after.iter().any(|table| {
            let keys = table.keys.iter().filter(|key| key.is_foreign());
            keys.filter_map(|key| table.column(key.columns[0]))
                .any(|column| column.generated.is_some())
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Row {
    pub cells: BTreeMap<Id, Value>,
    /// The values that changes have dropped or converted, by change and column.
    pub old_values: BTreeMap<(Id, Id), Value>,
    /// The AUTO_INCREMENT columns whose values the server chose. Each holds a guess until it is read.
    pub guessed: BTreeSet<Id>,
}

/// A table's rows by their row key.
pub(super) type Rows = BTreeMap<usize, Row>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Contents {
    pub tables: Vec<Rows>,
}

/// The offset of guessed AUTO_INCREMENT values from row keys. It exceeds every generated value.
const GUESS_OFFSET: usize = 20_000;

impl Row {
    pub(super) fn get(&self, column: Id) -> Option<&str> {
        self.cells.get(&column)?.as_deref()
    }

    fn evaluate(&self, expression: Expression) -> Value {
        Some((self.get(expression.column)?.chars().count() as i64 + expression.addend).to_string())
    }

    /// Fills in the defaults of missing cells, and computes the generated columns.
    fn complete(&mut self, table: &Table, row_key: usize, allows_zero: bool) {
        let (plain, computed): (Vec<&Column>, _) =
            table.columns.iter().partition(|column| column.input().is_none());
        for column in plain.into_iter().chain(computed) {
            let value = match (&column.generated, &column.default) {
                (Some((expression, _)), _) => self.evaluate(*expression),
                _ if self.cells.contains_key(&column.id) => continue,
                (_, Some(ColumnDefault::Computed(expression))) => self.evaluate(*expression),
                (_, Some(ColumnDefault::Literal(text))) => Some(text.clone()),
                _ if column.auto_increment => {
                    self.guessed.insert(column.id);
                    Some((GUESS_OFFSET + row_key).to_string())
                }
                _ => column.data_type.zero().filter(|_| column.not_null && allows_zero),
            };
            self.cells.insert(column.id, value);
        }
    }

    /// Returns the row's entry in a unique key, or `None` if it contains NULL.
    fn entry(&self, table: &Table, key: &Key) -> Option<Vec<String>> {
        key.columns
            .iter()
            .map(|id| Some(table.column(*id)?.data_type.comparison_key(self.get(*id)?)))
            .collect()
    }

    fn convert(&mut self, change: &Change, table: usize) -> Result<(), &'static str> {
        let (before, after) = (&change.before[table], &change.after[table]);
        let old_cells = std::mem::take(&mut self.cells);
        for column in after.columns.iter().filter(|column| column.generated.is_none()) {
            let old = before.column(column.id);
            let restored = change
                .undoes
                .and_then(|undone| self.old_values.remove(&(undone, column.id)));
            let value = match (old, restored) {
                (_, Some(value)) => value,
                (Some(old), None) if old.data_type == column.data_type && old.generated.is_none() => {
                    old_cells[&column.id].clone()
                }
                (Some(old), None) => {
                    let convert = |text: &String| {
                        column
                            .data_type
                            .convert(text, old.data_type)
                            .filter(|_| change.undoes.is_none() || !column.data_type.takes_as_position(text))
                            .ok_or("value does not fit")
                    };
                    old_cells[&column.id].as_ref().map(convert).transpose()?
                }
                (None, None) => continue,
            };
            self.cells.insert(column.id, value);
        }
        for old in &before.columns {
            if self
                .cells
                .get(&old.id)
                .is_some_and(|new| *new != old_cells[&old.id])
                || after
                    .column(old.id)
                    .is_none_or(|new| (new.data_type, new.generated) != (old.data_type, old.generated))
            {
                self.old_values
                    .insert((change.id, old.id), old_cells[&old.id].clone());
            }
        }
        Ok(())
    }
}

impl Contents {
    /// Returns the rows after a change, or the reason why the rows make it fail.
    pub(super) fn changed(&self, change: &Change) -> Result<Contents, &'static str> {
        let mut next = self.clone();
        let Some(table) = change.table else {
            return Ok(next);
        };
        let rows = &mut next.tables[table];
        if change.emptied.is_some() {
            rows.retain(|key, _| change.before[table].partitioning.partition_of(*key) != change.emptied);
        }
        let gets_zero_date = |column: &Column| {
            let is_new = change.undoes.is_none() && change.before[table].column(column.id).is_none();
            let is_date = matches!(column.data_type, DataType::Date | DataType::Time(..));
            is_new && is_date && column.not_null && column.default.is_none() && column.generated.is_none()
        };
        ensure(
            rows.is_empty() || !change.after[table].columns.iter().any(gets_zero_date),
            "zero date",
        )?;
        for (key, row) in rows {
            row.convert(change, table)?;
            row.complete(&change.after[table], *key, true);
        }
        next.check(&change.after).map(|()| next)
    }

    /// Returns the rows after all of the writes, or the reason why one of them fails.
    pub(super) fn written(&self, schema: &Schema, writes: &[Write]) -> Result<Contents, &'static str> {
        let mut next = self.clone();
        for write in writes {
            next.write(schema, write)?;
            next.check(schema)?;
        }
        Ok(next)
    }

    fn write(&mut self, schema: &Schema, write: &Write) -> Result<(), &'static str> {
        let at = schema
            .iter()
            .position(|table| table.name == write.table)
            .ok_or("unknown table")?;
        let table = &schema[at];
        let old = match (write.kind, self.tables[at].get(&write.row_key)) {
            (WriteKind::Delete, _) => return self.delete(schema, at, write.row_key),
            (WriteKind::Update, None) => return Ok(()),
            (WriteKind::Update, Some(row)) => row.clone(),
            _ => Row::default(),
        };
        let mut row = old.clone();
        for (name, value) in &write.values {
            let column = table
                .named(name)
                .filter(|column| column.generated.is_none())
                .ok_or("unknown column")?;
            let stored = value
                .as_ref()
                .map(|text| column.data_type.store(text).ok_or("value does not fit"));
            row.cells.insert(column.id, stored.transpose()?);
            row.guessed.remove(&column.id);
        }
        row.complete(table, write.row_key, false);
        row.old_values
            .retain(|(_, column), _| row.cells.get(column) == old.cells.get(column));
        for (child, key, column, _) in references(schema, at) {
            ensure(
                old.get(column) == row.get(column) || self.children(child, key, old.get(column)).is_empty(),
                "row is referenced",
            )?;
        }
        for key in table
            .keys
            .iter()
            .filter(|key| key.is_unique() && write.kind == WriteKind::Replace)
        {
            let entry = row.entry(table, key);
            if let Some((replaced, _)) = self.tables[at]
                .iter()
                .find(|(_, other)| entry.is_some() && other.entry(table, key) == entry)
            {
                self.delete(schema, at, *replaced)?;
            }
        }
        self.tables[at].insert(write.row_key, row);
        Ok(())
    }

    fn children(&self, table: usize, key: &Key, value: Option<&str>) -> Vec<usize> {
        let matching = self.tables[table]
            .iter()
            .filter(|(_, row)| value.is_some() && row.get(key.columns[0]) == value);
        matching.map(|(row_key, _)| *row_key).collect()
    }

    fn delete(&mut self, schema: &Schema, table: usize, row_key: usize) -> Result<(), &'static str> {
        let Some(row) = self.tables[table].remove(&row_key) else {
            return Ok(());
        };
        for (child, key, column, cascades) in references(schema, table) {
            for row_key in self.children(child, key, row.get(column)) {
                ensure(cascades, "row is referenced")?;
                self.delete(schema, child, row_key)?;
            }
        }
        Ok(())
    }

    pub(super) fn check(&self, schema: &Schema) -> Result<(), &'static str> {
        for (table, rows) in schema.iter().zip(&self.tables) {
            ensure(
                rows.keys()
                    .all(|key| table.partitioning.partition_of(*key).is_some()),
                "row without a partition",
            )?;
            for column in table.columns.iter().filter(|column| column.not_null) {
                ensure(
                    rows.values().all(|row| row.get(column.id).is_some()),
                    "NULL in a NOT NULL column",
                )?;
            }
            for column in table.columns.iter().filter(|column| column.input().is_some()) {
                let mut values = rows.values().filter_map(|row| row.get(column.id));
                ensure(
                    values.all(|text| column.data_type.store(text).is_some()),
                    "computed value does not fit",
                )?;
            }
            for key in &table.keys {
                let mut values = rows.values().filter_map(|row| row.get(key.columns[0]));
                match key.kind {
                    KeyKind::Primary | KeyKind::Unique => ensure(
                        are_distinct(rows.values().filter_map(|row| row.entry(table, key))),
                        "duplicate",
                    )?,
                    KeyKind::Check(length) if key.is_active => ensure(
                        values.all(|text| text.chars().count() != length),
                        "CHECK violated",
                    )?,
                    KeyKind::Foreign { table, column, .. } => {
                        let has_parent = |text| {
                            self.tables[table]
                                .values()
                                .any(|row| row.get(column) == Some(text))
                        };
                        ensure(values.all(has_parent), "orphan")?;
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// Returns the foreign keys to `parent`: the child table, the key, the parent column and whether it cascades.
pub(super) fn references(schema: &Schema, parent: usize) -> impl Iterator<Item = (usize, &Key, Id, bool)> {
    let keys = schema
        .iter()
        .enumerate()
        .flat_map(|(at, child)| child.keys.iter().map(move |key| (at, key)));
    keys.filter_map(move |(child, key)| match key.kind {
        KeyKind::Foreign {
            table,
            column,
            cascades,
        } if table == parent => Some((child, key, column, cascades)),
        _ => None,
    })
}
