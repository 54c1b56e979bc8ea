//! Evaluates the defaults of retained columns that differ from row to row.

use ilmenite_catalog::{ColumnId, ColumnInfo, SchemaState, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, convert_for_column};
use ilmenite_types::Datum;

use crate::generated_columns::{ExprOwner, ReferencingObject, TableExpr};

/// Returns whether a row cannot omit the column, because its type has no zero value that could replace NULL.
pub fn lacks_default(column: &ColumnInfo) -> bool {
    let ty = &column.field_type;
    ty.is_not_null() && !ty.has_implicit_default() && column.default.is_none() && !column.is_generated()
}

/// Returns whether the column's default depends on the row, the time or the session.
pub fn has_row_default(table: &TableInfo, column: &ColumnInfo) -> bool {
    let is_constant = |compiled: TableExpr| {
        compiled.reads.is_empty()
            && !compiled.expr.is_volatile()
            && compiled.expr.depends_on_session(&[]).is_none()
    };
    let owner = ExprOwner::Default(&column.name.original);
    let text = column.default.as_deref().filter(|_| column.default_is_expr);
    text.is_some_and(|text| !TableExpr::new(table, text, owner).is_ok_and(is_constant))
}

/// The default of a column that is being dropped or restored.
pub(super) struct RowDefault {
    pub column: ColumnInfo,
    pub marker: ColumnId,
    /// The compiled default, if the column has one.
    value: Option<Result<TableExpr>>,
    is_restored: bool,
}

impl RowDefault {
    /// Evaluates the default on a row whose TIMESTAMP values are in the time zone of `eval`.
    pub(super) async fn evaluate(&self, row: &[Datum], eval: &EvalContext) -> Result<Datum> {
        let (ty, name) = (&self.column.field_type, &self.column.name.original);
        let expr = match &self.value {
            Some(compiled) => &compiled.as_ref().map_err(Error::clone)?.expr,
            None if lacks_default(&self.column) => return Err(Error::invalid_use_of_null()),
            None if ty.is_not_null() => return Ok(Datum::implicit_default(ty)),
            None => return Ok(Datum::Null),
        };
        let value = eval.waiting(|| expr.eval_exact(row, eval)).await?;
        match convert_for_column(value, expr.field_type(), ty, name, eval)? {
            Datum::Null if ty.is_not_null() => Err(Error::column_cannot_be_null(name)),
            value => Ok(value),
        }
    }
}

/// The defaults of a table's non-public columns that have a marker, in the order of evaluation.
pub(crate) struct RowDefaults(pub(super) Vec<RowDefault>);

impl RowDefaults {
    pub(crate) fn for_table(table: &TableInfo) -> Self {
        let defaults = table.columns.iter().filter_map(|column| {
            let retained = table
                .kept_column(column.id)
                .filter(|retained| !retained.is_converted && !retained.is_pending)?;
            let text = column.default.as_deref();
            Some(RowDefault {
                marker: retained.marker?,
                column: column.clone(),
                value: text.map(|text| compile(table, column, text)),
                is_restored: retained.restored_as.is_some(),
            })
        });
        RowDefaults(defaults.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces the placeholders in a new row.
    pub(crate) async fn fill(&self, row: &mut [Datum], eval: &EvalContext) -> Result<()> {
        for default in &self.0 {
            match default.evaluate(row, eval).await {
                Ok(value) => row[default.column.offset] = value,
                Err(error) if default.is_restored => return Err(error),
                // A dropped column must not fail a statement. The row is marked instead.
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// Compiles a default, which uses the names that columns have after the job. It reads the originals of shadow
/// columns, because rows do not have the shadows yet.
fn compile(table: &TableInfo, column: &ColumnInfo, text: &str) -> Result<TableExpr> {
    let mut readable = table.clone();
    readable
        .columns
        .retain(|column| column.state == SchemaState::Public || !column.is_generated());
    let owner = ExprOwner::Default(&column.name.original);
    TableExpr::for_reader(
        ReferencingObject::from_state(column.state),
        &readable,
        text,
        owner,
    )
}
