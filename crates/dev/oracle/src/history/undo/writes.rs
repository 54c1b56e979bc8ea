//! Generates writes of single rows.

use super::changes::Generator;
use super::rows::{Change, Rows};
use super::schema::{Column, ROW_KEY, Table};
use super::value::{Domain, Value, literal};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum WriteKind {
    Insert,
    Replace,
    Update,
    Delete,
}

/// A write that refers to its table and columns by name, because a concurrent change may rename them.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub kind: WriteKind,
    pub table: String,
    pub row_key: usize,
    pub values: Vec<(String, Value)>,
}

impl Write {
    pub(super) fn sql(&self) -> String {
        let values: Vec<String> = self
            .values
            .iter()
            .map(|(name, value)| format!("{name} = {}", literal(value)))
            .collect();
        let (table, key, values) = (&self.table, self.row_key, values.join(", "));
        match self.kind {
            WriteKind::Insert => format!("INSERT INTO {table} SET {values}"),
            WriteKind::Replace => format!("REPLACE INTO {table} SET {values}"),
            WriteKind::Update => format!("UPDATE {table} SET {values} WHERE k = {key}"),
            WriteKind::Delete => format!("DELETE FROM {table} WHERE k = {key}"),
        }
    }
}

impl Generator {
    /// Returns a value that fits the column's type.
    pub(super) fn fitting_value(&mut self, column: &Column, serial: usize) -> String {
        loop {
            if let Some(value) = column
                .data_type
                .store(&column.domain.value(&mut self.rng, serial))
            {
                return value;
            }
        }
    }

    fn assignment(&mut self, column: &Column, serial: usize) -> (String, Value) {
        let is_null = !column.not_null && column.domain != Domain::Serial && self.rng.percent(8);
        (
            column.name.clone(),
            (!is_null).then(|| self.fitting_value(column, serial)),
        )
    }

    /// Returns an INSERT that names every writable column.
    pub(super) fn insert(&mut self, table: &Table) -> Write {
        self.last_row_key += 1;
        let row_key = self.last_row_key;
        let columns = table.columns.iter().filter(|column| column.generated.is_none());
        Write {
            kind: WriteKind::Insert,
            table: table.name.clone(),
            row_key,
            values: columns.map(|column| self.assignment(column, row_key)).collect(),
        }
    }

    pub(super) fn write(&mut self, table: &Table, rows: &Rows) -> Write {
        use WriteKind::{Delete, Insert, Replace, Update};
        let mut write = self.insert(table);
        write.kind = *self.rng.pick(&[
            Insert, Insert, Insert, Replace, Update, Update, Update, Update, Delete,
        ]);
        let existing = rows.keys().nth(self.rng.below(rows.len())).copied().unwrap_or(0);
        match write.kind {
            Insert => write.values.retain(|(name, _)| {
                let is_optional = |column: &Column| column.default.is_some() || !column.not_null;
                !table.named(name).is_some_and(is_optional) || self.rng.percent(85)
            }),
            Replace => {
                for (_, value) in write.values.iter_mut().filter(|(name, _)| name == "id") {
                    *value = Some(existing.max(1).to_string());
                }
            }
            Update | Delete => {
                write.row_key = existing;
                write
                    .values
                    .retain(|(name, _)| name != "k" && self.rng.percent(35));
                write.values.push(("k".into(), Some(existing.to_string())));
            }
        }
        write
    }

    /// Returns writes to run during a change. Early ones tend to suit the old definition, and late ones the new.
    pub(super) fn concurrent_writes(&mut self, change: &Change, tables: &[Rows]) -> Vec<Write> {
        const WRITES: usize = 8;
        let mut writes = Vec::new();
        for nth in 0..WRITES {
            let at = change
                .table
                .filter(|_| self.rng.percent(85))
                .unwrap_or(self.rng.below(tables.len()));
            let is_late = self.rng.below(WRITES) < nth;
            let (own, other) = if is_late {
                (&change.after, &change.before)
            } else {
                (&change.before, &change.after)
            };
            let mut write = self.write(&own[at], &tables[at]);
            let other = other.iter().find(|table| table.name == write.table);
            write.values.retain(|(name, _)| {
                let Some(column) = own[at].named(name).filter(|column| column.id != ROW_KEY) else {
                    return true;
                };
                // The model has no conversions between domains, and the moment at which a job evaluates the
                // default of a new column is unspecified.
                let namesake = other.and_then(|table| table.named(name));
                let is_read_by = |new: &Column| {
                    new.default.is_some()
                        && new.input() == Some(column.id)
                        && change.before[at].column(new.id).is_none()
                };
                namesake.is_none_or(|namesake| namesake.domain == column.domain)
                    && (write.kind != WriteKind::Update || !change.after[at].columns.iter().any(is_read_by))
            });
            writes.push(write);
        }
        writes
    }
}
