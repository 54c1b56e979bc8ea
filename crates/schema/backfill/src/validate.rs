//! Validates every existing row of a table against new constraints.
//!
//! First, every node enforces the constraint on new writes. The `validate` task then scans the rows at a
//! later snapshot, range by range on all nodes, and checks each row. Later writes satisfy the constraint
//! anyway, so if the task succeeds, every row satisfies it, and it can be relied on from the next schema
//! version. The first violating row fails the job with MySQL's error, and the row's values are recorded for
//! `information_schema.ddl_conflicts`.
//!
//! If rows lack a stored column that is computed from others (the shadow column of a type change, or a new
//! generated column), the same scan rewrites them; see `rewrite`.
//!
//! If the job also builds indexes, validation happens during the backfill's scan ([`RangeValidator`]), so
//! that rewritten rows are indexed without being read again.
//!
//! To add another kind of constraint:
//!
//! 1. Add a state to the table definition in which writers enforce the constraint. Set the state in
//!    `schema::begin_alter`, clear it in `schema::rollback_alter`, and detect it in
//!    `schema::needs_validation_scan`, which makes the job run this validation.
//! 2. Implement a [`RowCheck`], and create it from the same state in `row_checks`.
//! 3. Publish the constraint in `schema::publish_alter`.

mod evicted_values;
mod exchange;
mod foreign_keys;
mod index_parts;
mod new_checks;
mod new_types;
mod range_validator;
mod rewrite;
mod validate_task;

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::TableInfo;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{HandleRef, StoredRows};
use ilmenite_store::KvBatch;
use ilmenite_task::TaskError;

use crate::Backfill;
use crate::meta::BuildMeta;

pub(crate) use range_validator::RangeValidator;
pub use validate_task::{VALIDATE_KIND, ValidateKind, ValidateOutput};

/// A constraint that existing rows are validated against. A new instance is created for each range of the
/// table.
#[boxed_async]
pub(crate) trait RowCheck: Send {
    /// Returns the first row of the batch that violates the constraint, if any. `first_row_number` is the
    /// 1-based number of the batch's first row in the table, for error messages.
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError>;
}

/// Returns the checks that the table's rows must pass, based on the schema states of its columns and
/// constraints.
fn row_checks(engine: &Backfill, meta: &BuildMeta) -> Result<Vec<Box<dyn RowCheck>>> {
    let mut checks: Vec<Box<dyn RowCheck>> = Vec::new();
    if !meta.only_foreign_keys {
        checks = value_checks(&meta.table)?;
    }
    if let Some(rule) = exchange::ExchangeCheck::new(&meta.table)? {
        checks.push(Box::new(rule));
    }
    let all = meta
        .import
        .as_ref()
        .is_some_and(|import| import.state.checks_foreign_keys);
    if let Some(orphans) = ilmenite_table::OrphanRowFinder::for_table(&meta.table, all)? {
        checks.push(Box::new(foreign_keys::ForeignKeysCheck::new(
            orphans, engine, meta,
        )));
    }
    Ok(checks)
}

/// Returns the checks of restored values, new types, index parts and CHECK constraints.
pub(crate) fn value_checks(table: &TableInfo) -> Result<Vec<Box<dyn RowCheck>>> {
    let mut checks: Vec<Box<dyn RowCheck>> = Vec::new();
    if let Some(evicted) = evicted_values::EvictedValuesCheck::new(table) {
        checks.push(Box::new(evicted));
    }
    if let Some(types) = ilmenite_table::TypeChangeValidator::for_table(table)? {
        checks.push(Box::new(new_types::NewTypesCheck::new(types)));
    }
    if let Some(parts) = index_parts::IndexPartsCheck::new(table)? {
        checks.push(Box::new(parts));
    }
    if let Some(new) = ilmenite_table::CheckConstraintValidator::for_pending_checks(table)? {
        checks.push(Box::new(new));
    }
    Ok(checks)
}

/// Works like `RowCheck::check`, and returns every row that violates the constraint.
pub(crate) async fn all_violations(
    check: &mut dyn RowCheck,
    rows: &StoredRowBatch,
    first_row_number: u64,
) -> Result<Vec<Violation>, TaskError> {
    let (mut all, mut start) = (Vec::new(), 0);
    while let Some(mut violation) = check
        .check(&rows.starting_at(start), first_row_number + start as u64)
        .await?
    {
        violation.at += start;
        start = violation.at + 1;
        all.push(violation);
    }
    Ok(all)
}

/// A row that violates a constraint.
pub(crate) struct Violation {
    /// The position of the row in its batch.
    pub at: usize,
    pub error: DdlError,
    /// The name of the violated constraint or of the affected column.
    pub rule: String,
    /// The violating values, formatted as text.
    pub values: String,
}

impl Violation {
    /// Turns the failure to compute a value of row `at` into a violation, if the row's values are the cause.
    /// `cause` has the name of the column or constraint and those values.
    pub(crate) fn from_expression_error(
        at: usize,
        error: ilmenite_table::Error,
        cause: Option<(String, String)>,
    ) -> Result<Violation, TaskError> {
        match error {
            ilmenite_table::Error::Expression(error) if error.class() == ErrorClass::User => {
                let (rule, values) = cause.unwrap_or_default();
                Ok(Violation {
                    at,
                    error: error.into(),
                    rule,
                    values,
                })
            }
            error => Err(DdlError::from(error).into()),
        }
    }
}

/// A batch of rows in storage format. Slices of the rows share the batch's buffer instead of copying it.
pub(crate) struct StoredRowBatch {
    data: Bytes,
    /// For each row, the offsets in `data` of the start of its key, the start of its value and the end of its
    /// value.
    entries: Vec<(u32, u32, u32)>,
}

impl StoredRowBatch {
    pub(crate) fn new(batch: KvBatch) -> Self {
        let (data, entries) = batch.into_parts();
        StoredRowBatch { data, entries }
    }

    fn into_batch(self) -> KvBatch {
        KvBatch::from_parts(self.data, self.entries)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn handle(&self, at: usize) -> Result<HandleRef<'_>> {
        Ok(decode_record_handle(self.key(at))?)
    }

    pub(crate) fn row(&self, at: usize) -> Bytes {
        let (_, start, end) = self.entries[at];
        self.data.slice(start as usize..end as usize)
    }

    fn value(&self, at: usize) -> &[u8] {
        let (_, start, end) = self.entries[at];
        &self.data[start as usize..end as usize]
    }

    /// Returns the same rows in the form from which whole columns are decoded.
    fn to_stored_rows(&self) -> StoredRows {
        StoredRows::new(self.data.clone(), self.entries.clone())
    }

    /// Returns the rows from position `start` on.
    pub(crate) fn starting_at(&self, start: usize) -> Self {
        StoredRowBatch {
            data: self.data.clone(),
            entries: self.entries[start..].to_vec(),
        }
    }

    pub(crate) fn with_handles(&self) -> Result<Vec<(HandleRef<'_>, Bytes)>> {
        (0..self.len())
            .map(|at| Ok((self.handle(at)?, self.row(at))))
            .collect()
    }

    pub(crate) fn key(&self, at: usize) -> &[u8] {
        let (start, end, _) = self.entries[at];
        &self.data[start as usize..end as usize]
    }
}
