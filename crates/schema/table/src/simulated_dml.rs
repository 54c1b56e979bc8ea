//! Applies a simple UPDATE or DELETE to stored rows in memory, for the validation of a migration file.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{ColumnCodec, HandleRef, RowDecoder};
use ilmenite_expr::{EvalContext, Expr, SqlMode, StatementFacts, convert_for_column};
use ilmenite_types::Datum;
use serde::{Deserialize, Serialize};

use crate::encoding::{cell_id, handle_layout, row_column};
use crate::error::Result;
use crate::generated_columns::{ExprOwner, RowExpressions, TableExpr};

/// The session-dependent functions whose exact values do not matter for the prediction.
const APPROXIMATED_FUNCTIONS: [&str; 11] = [
    "NOW",
    "CURDATE",
    "CURTIME",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "UTC_TIMESTAMP",
    "UNIX_TIMESTAMP",
    "UUID",
    "UUID_V4",
    "UUID_V7",
];

/// A statement that reads only the row that it changes, and leaves the row's key as it is. It runs in UTC.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SimpleDml {
    /// The position of each assigned column with the text of its value. A DELETE has none.
    pub assignments: Vec<(usize, String)>,
    pub filter: Option<String>,
    pub sql_mode: u64,
    pub now_micros: i64,
}

pub struct DmlSimulator {
    columns: Vec<ColumnInfo>,
    decoder: RowDecoder,
    expressions: Option<RowExpressions>,
    assignments: Vec<(usize, Expr)>,
    filter: Option<Expr>,
    /// The id, position and codec of each stored column, sorted by id.
    cells: Vec<(u32, usize, ColumnCodec)>,
    context: EvalContext,
    row: Vec<Datum>,
    writer: RowWriter,
}

impl DmlSimulator {
    /// Fails if an expression needs more than the row, such as a subquery or a variable.
    pub fn new(table: &TableInfo, dml: &SimpleDml) -> Result<Self> {
        let compile = |text: &str| -> Result<Expr> {
            let expr = TableExpr::new(table, text, ExprOwner::Column(""))?.expr;
            match expr.depends_on_session(&APPROXIMATED_FUNCTIONS) {
                Some(function) => Err(ilmenite_error::Error::not_supported_yet(function).into()),
                None => Ok(expr),
            }
        };
        let mut assignments = Vec::new();
        for (at, text) in &dml.assignments {
            assignments.push((
                *at,
                compile(text)?.into_assignment(&table.columns[*at].field_type),
            ));
        }
        let mut cells = Vec::new();
        for column in table.columns.iter().filter(|column| !column.is_virtual()) {
            cells.push((
                cell_id(column.id)?,
                column.offset,
                ColumnCodec::new(&column.field_type)?,
            ));
        }
        cells.sort_by_key(|(id, ..)| *id);
        let decoded = table.columns.iter().map(row_column).collect::<Result<Vec<_>>>()?;
        Ok(DmlSimulator {
            columns: table.columns.clone(),
            decoder: RowDecoder::new(&decoded, &handle_layout(table)?)?,
            expressions: RowExpressions::new(table)?,
            assignments,
            filter: dml.filter.as_deref().map(compile).transpose()?,
            cells,
            context: EvalContext::new(StatementFacts {
                writes: true,
                now_micros: dml.now_micros,
                sql_mode: SqlMode(dml.sql_mode),
                ..StatementFacts::default()
            }),
            row: Vec::new(),
            writer: RowWriter::new(),
        })
    }

    /// Returns the row after the statement, or `None` if it is deleted. Errors name the row as `number`.
    pub fn apply<'a>(
        &mut self,
        (stored, handle): (&'a Bytes, HandleRef<'_>),
        number: u64,
        out: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>> {
        let (row, context) = (&mut self.row, &self.context);
        context
            .row_number
            .store(number, std::sync::atomic::Ordering::Relaxed);
        row.clear();
        self.decoder.decode(stored, handle, None, row)?;
        if let Some(expressions) = &self.expressions {
            expressions.fill_missing(row, &|at| self.columns[at].is_virtual())?;
        }
        if let Some(filter) = &self.filter
            && filter.eval_bool(row, context)? != Some(true)
        {
            return Ok(Some(stored));
        } else if self.assignments.is_empty() {
            return Ok(None);
        }
        for (at, expr) in &self.assignments {
            let (name, to) = (&self.columns[*at].name.original, &self.columns[*at].field_type);
            let value = expr.eval_exact(row, context)?;
            row[*at] = convert_for_column(value, expr.field_type(), to, name, context)?;
            if row[*at].is_null() && to.is_not_null() {
                context.lossy(ilmenite_error::Error::column_cannot_be_null(name))?;
                row[*at] = Datum::instead_of_null(to);
            }
        }
        if let Some(expressions) = &self.expressions {
            expressions.fill(row, None, None, context)?;
        }
        self.writer.clear();
        for (id, at, codec) in &self.cells {
            match &row[*at] {
                Datum::Null => self.writer.null(*id),
                value => self
                    .writer
                    .value(*id, |data| codec.encode_cell(value, None, data))?,
            }
        }
        out.clear();
        self.writer.finish(out);
        Ok(Some(out))
    }
}
