//! Adds up the outputs of a validation's subtasks, and describes the findings for the client.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use ilmenite_alter::Result;
use ilmenite_catalog::{ColumnInfo, TableId};
use ilmenite_codec::RowDecoder;
use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_error::Error;
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_table::{handle_layout, handle_text, row_column, value_text};
use serde::Serialize;

use super::findings::{Finding, Findings};
use super::history::{RowHistory, SourceTable};
use super::task::PreflightOutput;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ValidationOutcome {
    /// The simulated tables whose rows decide the outcome. The list is empty if no row could fail the change.
    #[serde(skip)]
    pub tables: Vec<TableId>,
    pub rows_scanned: u64,
    /// The problems in the order in which the job would detect them. It would fail with the first.
    pub problems: Vec<RowProblem>,
}

/// The rows that get the same error code from the same column, index or constraint.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RowProblem {
    pub code: u16,
    /// The error message for the first example.
    pub message: String,
    /// The name of the column, index or constraint. It is empty if unknown.
    pub object: String,
    /// The number of rows. For a unique key, it includes all rows that share a value.
    pub rows: u64,
    pub examples: Vec<ProblemExample>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProblemExample {
    /// The values as the statement would find them, formatted as `v1-v2`.
    pub values: String,
    /// The present table names and primary keys of some rows, such as `shop.orders(id=5)`.
    pub rows: Vec<String>,
    /// The number of further rows that have the values.
    pub more_rows: u64,
}

impl fmt::Display for RowProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; failing rows", self.message)?;
        if !self.object.is_empty() {
            write!(f, " for '{}'", self.object)?;
        }
        write!(f, ": {}", self.rows)
    }
}

impl fmt::Display for ProblemExample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' in {}", self.values.escape_debug(), self.rows.join(", "))?;
        match self.more_rows {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

#[derive(Default)]
pub(super) struct PreflightTotals {
    /// The number of rows read from each table or partition.
    rows: BTreeMap<TableId, u64>,
    findings: Findings,
}

impl PreflightTotals {
    /// Adds the output of the next subtask in plan order.
    pub(super) fn add(&mut self, output: PreflightOutput) {
        for mut finding in output.findings.0 {
            self.correct_row_number(&mut finding);
            self.findings.add(finding);
        }
        for (table, rows) in output.rows {
            *self.rows.entry(table).or_default() += rows;
        }
    }

    /// Replaces the row number that ends the message, because a subtask does not know how many rows precede
    /// its range.
    fn correct_row_number(&self, finding: &mut Finding) {
        let before = decode_table_id(&finding.first_key).and_then(|table| self.rows.get(&table));
        let text = finding.message.trim_end_matches(|c: char| c.is_ascii_digit());
        if let Some(number) = finding.row_number.filter(|_| text.ends_with(" at row ")) {
            finding.message = format!("{text}{}", number + before.unwrap_or(&0));
        }
    }

    pub(super) async fn describe(
        self,
        store: &StoreRef,
        snapshot: Timestamp,
        history: &RowHistory,
    ) -> Result<ValidationOutcome> {
        let (mut findings, mut problems) = (self.findings.0, Vec::new());
        findings.sort_by_key(|finding| (finding.phase, finding.first_key.clone()));
        for finding in findings {
            let mut examples = Vec::new();
            for example in finding.examples {
                let (stored, mut rows) = (store.batch_get(&example.keys, snapshot).await?, Vec::new());
                for (key, row) in example.keys.iter().zip(stored) {
                    let source = history.source(decode_table_id(key).unwrap_or_default())?;
                    rows.push(row_name(source, key, &row.ok_or_else(Error::table_changed)?)?);
                }
                examples.push(ProblemExample {
                    values: example.values,
                    more_rows: example.rows - rows.len() as u64,
                    rows,
                });
            }
            problems.push(RowProblem {
                code: finding.code,
                message: finding.message,
                object: finding.object,
                rows: finding.rows,
                examples,
            });
        }
        Ok(ValidationOutcome {
            tables: Vec::new(),
            rows_scanned: self.rows.values().sum(),
            problems,
        })
    }
}

/// Identifies a stored row by its table and its primary key, or by its hidden row id.
fn row_name(SourceTable { schema, table }: &SourceTable, key: &[u8], row: &Bytes) -> Result<String> {
    let handle = decode_record_handle(key)?;
    let columns: Vec<&ColumnInfo> = match table.primary_index() {
        Some(index) => index
            .columns
            .iter()
            .map(|part| &table.columns[part.offset])
            .collect(),
        None => Vec::from_iter(table.handle_column()),
    };
    let stored = columns
        .iter()
        .copied()
        .map(row_column)
        .collect::<Result<Vec<_>, _>>()?;
    let mut values = Vec::new();
    RowDecoder::new(&stored, &handle_layout(table)?)?.decode(row, handle, None, &mut values)?;
    let mut parts: Vec<String> = columns
        .iter()
        .zip(&values)
        .map(|(column, value)| format!("{}={}", column.name, value_text(&column.field_type, value)))
        .collect();
    if parts.is_empty() {
        parts.push(format!("_tidb_rowid={}", handle_text(table, &handle.to_owned())));
    }
    Ok(format!("{schema}.{}({})", table.name, parts.join(", ")))
}
