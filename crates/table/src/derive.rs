//! Columns whose values are computed from others of their row, and conditions that rows keep: in one way for all who write,
//! read or index rows.
//!
//! Expressions are compiled once for a version of a table, and know nothing of the session that asks: neither its zone, its
//! modes nor its time. So an index entry is the same whoever makes it.

mod define;
mod elements;
mod extend;
mod prove;

use ilmenite_catalog::{ColumnInfo, SchemaState, TableInfo};
use ilmenite_error::code;
use ilmenite_expr::{EvalContext, Expr, Op, convert_for_column};
use ilmenite_types::{Datum, FieldType, TypeCode};
use jiff::tz::TimeZone;

use crate::error::{Error, Result};

use define::Reader;
pub use define::{AS_IT_WAS, Owner, TableExpr, newest_column};
pub use elements::Elements;
pub(crate) use elements::{array_of, array_text, cell_type};
pub use extend::Extension;
pub use prove::NewChecks;

/// A column and what it is computed with.
#[derive(Debug, Clone)]
struct DerivedColumn {
    /// Among the table's columns, which are the row the expression reads.
    position: usize,
    /// What it reads, by position.
    reads: Vec<usize>,
    name: String,
    field_type: FieldType,
    value: Expr,
    /// It is an array.
    elements: Option<Elements>,
    /// It is a column's, in another type.
    converts: bool,
    /// It is to take the place of the column that it reads.
    is_copy: bool,
    /// Of an index on a number in a document: where there is none, it has 0, and the row is written all the same.
    forgives: bool,
}

impl DerivedColumn {
    fn new(table: &TableInfo, column: &ColumnInfo) -> Result<Self> {
        let owner = Owner::Column(&column.name.original);
        let reader = Reader {
            state: column.state,
            column: Some(column.offset),
        };
        let expression = &column.generated.expression;
        let made = TableExpr::read_by(reader, &table.columns, expression, owner)?;
        let converts = made.is_column();
        let TableExpr { expr, reads, .. } = made;
        let of_document = matches!((&expr.op, &expr.args[..]), (Op::Cast { .. }, [x]) if x.field_type().tp == TypeCode::Json);
        let forgives = column.generated.hidden && of_document && !column.field_type.is_string();
        Ok(DerivedColumn {
            position: column.offset,
            reads,
            name: column.name.original.clone(),
            field_type: column.field_type.clone(),
            value: expr.into_assignment(&column.field_type),
            elements: Elements::of(table, column)?,
            converts,
            is_copy: column.state != SchemaState::Public && expression.contains(crate::AS_IT_WAS),
            forgives,
        })
    }

    fn value(&self, row: &[Datum], context: &EvalContext) -> Result<Datum> {
        let (from, to) = (self.value.field_type(), &self.field_type);
        // A date of zeros that a row has stays one, though no statement may write it today.
        let is_zero = |at: &usize| matches!(&row[*at], Datum::Time(time) if time.is_zero());
        if self.is_copy && self.reads.iter().any(is_zero) {
            if to.is_time() {
                return Ok(Datum::implicit_default(to));
            }
            let zeros = row[self.reads[0]].clone();
            return Ok(convert_for_column(zeros, from, to, &self.name, context)?);
        }
        let value = match self.value.eval_exact(row, context) {
            Err(error) if self.forgives && error.code == code::truncated_wrong_value => {
                self.value.eval_exact(row, &EvalContext::for_tables())?
            }
            value => value?,
        };
        if let Some(elements) = &self.elements {
            return elements.pack(&value, context.row_number());
        }
        let value = match value {
            // An assignment would keep only the year. As a number, a date is out of range.
            Datum::Time(time) if self.is_copy && to.tp == TypeCode::Year => Datum::Int(time.to_number()),
            Datum::Duration(time) if self.is_copy && to.tp == TypeCode::Year => Datum::Int(time.to_number()),
            other => other,
        };
        let value = match self.converts && goes_by_text(from, to, self.is_copy) {
            true => value
                .to_text(from)
                .map_or(Datum::Null, |text| Datum::Bytes(text.into())),
            false => value,
        };
        let value = convert_for_column(value, from, to, &self.name, context)?;
        if value == Datum::Null && to.is_not_null() {
            context.lossy(ilmenite_error::Error::column_cannot_be_null(&self.name))?;
            return Ok(Datum::instead_of_null(to));
        }
        Ok(value)
    }

    fn in_words_of_alter(&self, error: ilmenite_error::Error, row: u64) -> ilmenite_error::Error {
        if !self.converts {
            return error;
        }
        crate::new_types::in_words_of_alter(error, self.value.field_type(), &self.field_type, &self.name, row)
    }
}

/// Whether a column that gets another type keeps what its values look like, where an assignment would not: 1 becomes the member '1'
/// rather than the first one, a FLOAT gets no digits that nobody has seen, and a DOUBLE is not rounded to fit a short text.
fn goes_by_text(from: &FieldType, to: &FieldType, is_copy: bool) -> bool {
    let is_member = matches!(to.tp, TypeCode::Enum | TypeCode::Set);
    match from.tp {
        TypeCode::Float => is_member || to.is_string(),
        TypeCode::Double => is_copy && (is_member || to.is_string()),
        TypeCode::NewDecimal => is_copy && is_member,
        _ => is_member && from.is_integer(),
    }
}

/// Is it computed whenever somebody wants it? Rows have it only where it is stored and no row is without it any more.
fn is_computed(column: &ColumnInfo) -> bool {
    column.is_generated() && !(column.generated.stored && column.state == SchemaState::Public)
}

/// Is it new, and do all rows have to be looked at before it is there? They are to have its values; or its values are in an index
/// that is built anew with it, and each has to fit its type.
pub fn is_looked_at(table: &TableInfo, column: &ColumnInfo) -> bool {
    let is_copy = || {
        let first = table.column(&column.name.lower);
        first.is_some_and(|first| first.id != column.id)
    };
    column.state != SchemaState::Public && column.is_generated() && (column.generated.stored || is_copy())
}

/// The derived columns of a table, each behind those that it reads, wherever they stand in the table.
fn compile(table: &TableInfo) -> Result<Vec<DerivedColumn>> {
    let generated = table.columns.iter().filter(|column| column.is_generated());
    let mut rest = generated
        .map(|column| DerivedColumn::new(table, column))
        .collect::<Result<Vec<_>>>()?;
    let mut ordered = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let waits = |column: &DerivedColumn| rest.iter().any(|other| column.reads.contains(&other.position));
        let next = rest.iter().position(|column| !waits(column));
        let next = next.ok_or_else(|| {
            let name = &rest[0].name;
            Error::Damaged(format!("column {name} is computed from itself"))
        })?;
        ordered.push(rest.remove(next));
    }
    Ok(ordered)
}

/// Completes rows that are to be written: computes their derived columns, and holds them against the table's conditions.
#[derive(Debug)]
pub(crate) struct Derived {
    columns: Vec<DerivedColumn>,
    /// Those in force, by name.
    checks: Vec<(String, Expr)>,
    /// Positions of TIMESTAMPs among what is computed and what is read: expressions have them in UTC.
    timestamps: Vec<usize>,
}

impl Derived {
    /// `None` for a table that has neither.
    pub(crate) fn new(table: &TableInfo) -> Result<Option<Self>> {
        let columns = compile(table)?;
        let mut concerned: Vec<usize> = columns.iter().map(|column| column.position).collect();
        concerned.extend(columns.iter().flat_map(|column| &column.reads));
        let mut checks = Vec::new();
        for check in &table.checks.list {
            if check.enforced && check.state.writes() {
                let name = &check.name.original;
                let reader = Reader::of(check.state);
                let made = TableExpr::read_by(reader, &table.columns, &check.condition, Owner::Check(name))?;
                concerned.extend(&made.reads);
                checks.push((name.clone(), made.expr));
            }
        }
        if columns.is_empty() && checks.is_empty() {
            return Ok(None);
        }
        let is_timestamp = |at: &usize| table.columns[*at].field_type.tp == TypeCode::Timestamp;
        let timestamps = (0..table.columns.len()).filter(is_timestamp);
        Ok(Some(Derived {
            timestamps: timestamps.filter(|at| concerned.contains(at)).collect(),
            columns,
            checks,
        }))
    }

    /// Fills in the derived columns of a row, whose TIMESTAMPs are in `zone`, or in UTC without one; 3819 when it breaks a
    /// condition. `context` is that of the statement that writes it.
    pub(crate) fn fill(
        &self,
        row: &mut [Datum],
        zone: Option<&TimeZone>,
        context: &EvalContext,
    ) -> Result<()> {
        self.convert(row, zone, &TimeZone::UTC)?;
        let of_tables = context.of_tables();
        let number = context.row_number();
        of_tables
            .row_number
            .store(number, std::sync::atomic::Ordering::Relaxed);
        for column in &self.columns {
            row[column.position] = match column.is_copy {
                // The row keeps what was written until the switch: what the session forgives would be lost only then.
                true => column.value(row, &crate::new_types::strict(number))?,
                false => column.value(row, of_tables)?,
            };
        }
        for (name, condition) in &self.checks {
            if condition.eval_bool(row, of_tables)? == Some(false) {
                return Err(ilmenite_error::Error::check_violated(name).into());
            }
        }
        if let Some(zone) = zone {
            self.convert(row, Some(&TimeZone::UTC), zone)?;
        }
        Ok(())
    }

    fn convert(&self, row: &mut [Datum], from: Option<&TimeZone>, to: &TimeZone) -> Result<()> {
        let Some(from) = from.filter(|from| *from != to) else {
            return Ok(());
        };
        for at in &self.timestamps {
            if let Datum::Time(time) = &row[*at] {
                row[*at] = Datum::Time(time.convert_zone(from, to)?);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
