//! Reads the server's definitions and rows, and compares them with the model.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use super::rows::Contents;
use super::schema::Schema;
use super::steps::UndoHistory;
use crate::client::Row;

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// Returns the lines of CREATE TABLE without optional words and punctuation, and with the keys sorted.
fn normalized(create: &str) -> Vec<String> {
    static OPTIONAL: LazyLock<Regex> = LazyLock::new(|| {
        pattern(concat!(
            r"(?-u)/\*!\d+|/\*T!\[\w+\]|\*/|(NON)?CLUSTERED|CHARACTER SET \w+|DEFAULT CHARSET=\w+|",
            r"ENGINE ?= ?InnoDB|GENERATED ALWAYS|DEFAULT NULL|(?<keep>NOT NULL)|NULL|[`(), \n]"
        ))
    });
    let (body, options) = create.split_once("\n)").unwrap_or((create, ""));
    let lines = body
        .lines()
        .chain([options])
        .map(|line| OPTIONAL.replace_all(line, "$keep").into_owned());
    let (mut keys, mut others): (Vec<String>, _) =
        lines.partition(|line| line.contains("KEY") || line.contains("CHECK"));
    keys.sort();
    others.extend(keys);
    others
}

impl UndoHistory<'_> {
    /// Reads SHOW CREATE TABLE, without the counter, into `self.shown`.
    pub(super) async fn read_definitions(&mut self, schema: &Schema) -> Result<(), String> {
        static COUNTER: LazyLock<Regex> = LazyLock::new(|| pattern(" AUTO_INCREMENT=[0-9]+"));
        self.shown.clear();
        for table in schema {
            let rows = self.query(&format!("SHOW CREATE TABLE {}", table.name)).await?;
            let create = rows.into_iter().flatten().flatten().nth(1).unwrap_or_default();
            self.shown.push(COUNTER.replace(&create, "").into_owned());
        }
        Ok(())
    }

    pub(super) fn compare_definitions(&self, schema: &Schema) -> Result<(), String> {
        for (table, shown) in schema.iter().zip(&self.shown) {
            let (found, expected) = (normalized(shown), normalized(&table.create_sql(schema)));
            if found != expected {
                return Err(format!(
                    "the definitions differ\nserver: {found:?}\nmodel:  {expected:?}"
                ));
            }
        }
        Ok(())
    }

    /// Keeps the candidates that have the server's rows, and fails if none has.
    pub(super) async fn compare_rows(&mut self) -> Result<(), String> {
        for (at, table) in self.schema.clone().iter().enumerate() {
            let columns: Vec<String> = table
                .columns
                .iter()
                .map(|column| format!("CONCAT({})", column.name))
                .collect();
            let found = self
                .query(&format!(
                    "SELECT {} FROM {} ORDER BY k",
                    columns.join(", "),
                    table.name
                ))
                .await?;
            let mut differences = BTreeMap::new();
            let mut matching = Vec::new();
            for mut candidate in std::mem::take(&mut self.candidates) {
                let different = different_rows(&mut candidate, &self.schema, at, &found);
                if different.is_empty() && !matching.contains(&candidate) {
                    matching.push(candidate);
                }
                differences.insert(different.len(), different);
            }
            if matching.is_empty() {
                let closest = differences.into_values().next().unwrap_or_default().join("\n");
                let names: Vec<&String> = table.columns.iter().map(|column| &column.name).collect();
                return Err(format!("the rows of {} {names:?} differ\n{closest}", table.name));
            }
            self.candidates = matching;
        }
        self.candidates[0]
            .check(&self.schema)
            .map_err(|violation| format!("the server's AUTO_INCREMENT values are invalid: {violation}"))
    }

    pub(super) async fn check_table(&mut self, at: usize) -> Result<(), String> {
        self.query(&format!("ADMIN CHECK TABLE {}", self.schema[at].name))
            .await
            .map(drop)
    }
}

/// Returns the rows that only one side has, after adopting the AUTO_INCREMENT values that the server chose.
fn different_rows(contents: &mut Contents, schema: &Schema, at: usize, found: &[Row]) -> Vec<String> {
    let ids = || schema[at].columns.iter().map(|column| column.id);
    let mut expected: Vec<Row> = Vec::new();
    for (nth, row) in contents.tables[at].values_mut().enumerate() {
        for (id, value) in ids().zip(found.get(nth).into_iter().flatten()) {
            if row.guessed.remove(&id) && value.as_deref() != Some("0") {
                row.cells.insert(id, value.clone());
            }
        }
        expected.push(ids().map(|id| row.get(id).map(Into::into)).collect());
    }
    let mut different = Vec::new();
    for (side, rows, others) in [("server", found, &expected[..]), ("model ", &expected[..], found)] {
        for row in rows.iter().filter(|row| !others.contains(row)) {
            let cells: Vec<&str> = row.iter().map(|cell| cell.as_deref().unwrap_or("NULL")).collect();
            different.push(format!("{side}: {}", cells.join("|")));
        }
    }
    if found.len() != expected.len() {
        different.push(format!("{} rows instead of {}", found.len(), expected.len()));
    }
    different
}
