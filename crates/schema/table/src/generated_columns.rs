//! Evaluates generated columns and CHECK constraints, in the same way for writes, reads and index builds.
//!
//! Expressions are compiled once per table version and do not depend on the session's time zone, SQL mode or
//! current time. An expression's own text can specify a zone. A row's index entry is therefore the same no matter which session or job computes it.

mod array_cells;
mod back_conversion;
mod check_constraints;
mod column_chunk;
mod index_set;
mod multi_valued;
mod new_members;
mod row_extender;
mod table_expr;

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use ilmenite_catalog::{ColumnInfo, SchemaState, TableInfo};
use ilmenite_error::code;
use ilmenite_expr::{EvalContext, Expr, Op, SqlMode, StatementFacts, convert_for_column};
use ilmenite_types::{Datum, FieldFlags, FieldType, Json, JsonKind, TypeCode};
use jiff::tz::TimeZone;

use crate::change::is_same_value;
use crate::error::{Error, Result};

pub(crate) use array_cells::{array_of, array_text, cell_type};
pub use back_conversion::BackConversion;
pub use check_constraints::CheckConstraintValidator;
pub(crate) use column_chunk::{chunks, copy_rows};
pub(crate) use index_set::IndexSet;
pub use multi_valued::ArrayElementConverter;
use new_members::NewMemberGuard;
pub use row_extender::RowExtender;
pub(crate) use table_expr::ReferencingObject;
pub use table_expr::{ExprOwner, OLD_VERSION_QUALIFIER, TableExpr, newest_column};

/// A generated column and its compiled expression.
#[derive(Debug, Clone)]
struct CompiledGeneratedColumn {
    /// The column's position in the table, which is also its position in the row that expressions read.
    position: usize,
    /// The positions of the columns that the expression reads.
    reads: Vec<usize>,
    name: String,
    field_type: FieldType,
    value: Expr,
    /// The converter from JSON to array elements, if this is the array column of a multi-valued index.
    elements: Option<ArrayElementConverter>,
    /// Whether the expression is a bare column reference, so that only the type is converted.
    is_bare_column: bool,
    /// Whether this is a temporary copy that will replace its source column when a type change completes.
    is_shadow: bool,
    /// Whether a failed conversion is tolerated. This is set for an expression index that casts JSON to a
    /// number: a non-numeric value is indexed as 0, and the row is still written.
    tolerates_failed_cast: bool,
    /// Whether this is a virtual column whose type is not being changed.
    is_plain_virtual: bool,
    /// The column's state, if it remains only for transactions that use the previous definition.
    replaced_state: Option<SchemaState>,
    /// The name of the expression index that this hidden column belongs to.
    index: Option<String>,
    /// The context that replaces the caller's, if the conversion truncates fractional seconds.
    truncating_context: Option<TruncatingContext>,
    /// The zone in which the value is computed, unless it is UTC.
    zone: Option<TimeZone>,
    /// Whether a text must name a member of the ENUM or SET type, and cannot stand for a position.
    requires_member_names: bool,
}

/// A strict evaluation context with the SQL mode TIME_TRUNCATE_FRACTIONAL.
#[derive(Clone)]
struct TruncatingContext(EvalContext);

impl TruncatingContext {
    fn new() -> Self {
        TruncatingContext(EvalContext::new(StatementFacts {
            writes: true,
            sql_mode: SqlMode(SqlMode::default().0 | SqlMode::TIME_TRUNCATE_FRACTIONAL),
            ..StatementFacts::default()
        }))
    }

    /// Returns the context, with the row number of `caller` for error messages.
    fn for_row_of(&self, caller: &EvalContext) -> &EvalContext {
        self.0.row_number.store(caller.row_number(), Ordering::Relaxed);
        &self.0
    }
}

impl std::fmt::Debug for TruncatingContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TruncatingContext")
    }
}

impl CompiledGeneratedColumn {
    fn new(table: &TableInfo, column: &ColumnInfo) -> Result<Self> {
        let owner = ExprOwner::Column(&column.name.original);
        let reader = ReferencingObject {
            state: column.state,
            column: Some(column.offset),
        };
        let expression = &column.generated.expression;
        let compiled = TableExpr::for_reader(reader, table, expression, owner)?;
        let is_bare_column = compiled.is_column();
        let TableExpr {
            expr, reads, zone, ..
        } = compiled;
        let casts_json = matches!((&expr.op, &expr.args[..]), (Op::Cast { .. }, [x]) if x.field_type().tp == TypeCode::Json);
        let tolerates_failed_cast = column.generated.hidden && casts_json && !column.field_type.is_string();
        let mut indexes = table.indexes.iter().filter(|_| column.generated.hidden);
        let index = indexes.find(|index| index.columns.iter().any(|part| part.offset == column.offset));
        let (rules, from) = (column.generated.pending_rules, expr.field_type());
        Ok(CompiledGeneratedColumn {
            truncating_context: rules.truncates_fractions.then(TruncatingContext::new),
            requires_member_names: rules.requires_member_names && (from.is_string() || from.elems.is_some()),
            zone,
            position: column.offset,
            reads,
            name: column.name.original.clone(),
            field_type: column.field_type.clone(),
            value: expr.into_assignment(&column.field_type),
            elements: ArrayElementConverter::for_column(table, column)?,
            is_bare_column,
            is_shadow: column.state != SchemaState::Public
                && expression.contains(crate::OLD_VERSION_QUALIFIER),
            tolerates_failed_cast,
            is_plain_virtual: column.is_virtual() && !needs_row_scan(table, column),
            replaced_state: column.is_replaced().then_some(column.state),
            index: index.map(|index| index.name.original.clone()),
        })
    }

    /// Computes the column's value. TIMESTAMP values are in UTC.
    fn value(&self, row: &[Datum], context: &EvalContext) -> Result<Datum> {
        let (from, to) = (self.value.field_type(), &self.field_type);
        let truncating = self.truncating_context.as_ref();
        let context = truncating.map_or(context, |own| own.for_row_of(context));
        let context = &*self.in_own_zone(context);
        if self.requires_member_names && is_member_position(&self.value.eval(row, context)?, from, to) {
            return Err(ilmenite_error::Error::data_truncated(&self.name, context.row_number()).into());
        }
        // When a column's type is changed, preserve an existing zero date, even if the current SQL mode would
        // not allow writing one.
        let is_zero = |at: &usize| matches!(&row[*at], Datum::Time(time) if time.is_zero());
        if self.is_shadow && self.reads.iter().any(is_zero) {
            if to.is_time() {
                return Ok(Datum::implicit_default(to));
            }
            let zeros = row[self.reads[0]].clone();
            return Ok(convert_for_column(zeros, from, to, &self.name, context)?);
        }
        let value = match self.value.eval_exact(row, context) {
            Err(error) if self.tolerates_failed_cast && error.code == code::truncated_wrong_value => {
                self.value.eval_exact(row, &EvalContext::for_tables())?
            }
            value => value.map_err(|error| self.to_index_error(error, context.row_number()))?,
        };
        self.convert(value, context)
    }

    fn in_own_zone<'c>(&self, context: &'c EvalContext) -> Cow<'c, EvalContext> {
        let zone = self.zone.as_ref();
        zone.map_or(Cow::Borrowed(context), |zone| Cow::Owned(context.in_zone(zone)))
    }

    /// Converts the result of the expression to the column's type. `context` has the expression's zone.
    fn convert(&self, value: Datum, context: &EvalContext) -> Result<Datum> {
        let (from, to) = (self.value.field_type(), &self.field_type);
        if let Some(elements) = &self.elements {
            return elements.pack(&value, context.row_number());
        }
        let value = match value {
            // When a date column is changed to YEAR, an ordinary assignment would silently keep only the
            // year. Convert the date to a number instead, so that the conversion fails as out of range.
            Datum::Time(time) if self.is_shadow && to.tp == TypeCode::Year => Datum::Int(time.to_number()),
            Datum::Duration(time) if self.is_shadow && to.tp == TypeCode::Year => {
                Datum::Int(time.to_number())
            }
            // MySQL converts the text of the document, in which `true` is no year and `0` is the year 2000.
            Datum::Json(json) if self.is_shadow && to.tp == TypeCode::Year => {
                Datum::Json(match json.root().kind() {
                    JsonKind::Bool(_) => Json::int(0),
                    JsonKind::Int(0) | JsonKind::UInt(0) => Json::int(2000),
                    _ => json,
                })
            }
            other => other,
        };
        let value = match self.is_bare_column && converts_via_string(from, to, self.is_shadow) {
            true => value
                .to_text(from)
                .map_or(Datum::Null, |text| Datum::Bytes(text.into())),
            false => value,
        };
        let value = convert_for_column(value, from, to, &self.name, context)?;
        if value == Datum::Null && to.is_not_null() {
            if !to.has_implicit_default() {
                return Err(ilmenite_error::Error::invalid_use_of_null().into());
            }
            context.lossy(ilmenite_error::Error::column_cannot_be_null(&self.name))?;
            return Ok(Datum::instead_of_null(to));
        }
        Ok(match (value, &self.zone) {
            (Datum::Time(time), Some(zone)) if to.tp == TypeCode::Timestamp => {
                Datum::Time(time.convert_zone(zone, &TimeZone::UTC)?)
            }
            (value, _) => value,
        })
    }

    /// Returns whether the column remains only until its indexes have been removed.
    fn is_unread(&self) -> bool {
        self.replaced_state == Some(SchemaState::DeleteOnly)
    }

    fn value_or_null(&self, row: &[Datum]) -> Datum {
        self.value(row, &EvalContext::for_tables()).unwrap_or(Datum::Null)
    }

    /// Translates an evaluation error to the one that MySQL reports for an expression index.
    fn to_index_error(&self, error: ilmenite_error::Error, row: u64) -> ilmenite_error::Error {
        match (&self.index, error.code) {
            (Some(index), code::truncated_wrong_value | code::data_truncated) => {
                ilmenite_error::Error::truncated_for_index(index, row)
            }
            (Some(index), code::out_of_range) => ilmenite_error::Error::out_of_range_for_index(index, row),
            _ => error,
        }
    }

    fn to_alter_error(&self, error: ilmenite_error::Error, row: u64) -> ilmenite_error::Error {
        if !self.is_bare_column || (self.is_plain_virtual && error.code == code::column_cannot_be_null) {
            return error;
        }
        crate::type_change::to_alter_error(error, self.value.field_type(), &self.field_type, &self.name, row)
    }
}

/// Returns whether a column type change converts values through their text form, where an ordinary assignment
/// would not.
///
/// This preserves the displayed value: 1 becomes the ENUM member '1' instead of the first member, a FLOAT
/// gains no extra digits, a DOUBLE is not rounded to fit a short string, and leading zeros remain.
fn converts_via_string(from: &FieldType, to: &FieldType, is_shadow: bool) -> bool {
    let is_member = matches!(to.tp, TypeCode::Enum | TypeCode::Set);
    match from.tp {
        TypeCode::Float => is_member || to.is_string(),
        TypeCode::Double => is_shadow && (is_member || to.is_string()),
        TypeCode::NewDecimal if is_member => is_shadow,
        _ if is_shadow && to.is_string() => from.tp == TypeCode::Year || from.flags.has(FieldFlags::ZEROFILL),
        _ => is_shadow && is_member && from.is_integer(),
    }
}

/// Returns whether the text of `value` is a number that names no member of the ENUM or SET type `to`.
fn is_member_position(value: &Datum, from: &FieldType, to: &FieldType) -> bool {
    value.to_text(from).is_some_and(|text| {
        let is_number = std::str::from_utf8(&text).is_ok_and(|text| text.trim().parse::<u64>().is_ok());
        is_number && to.member_number(&text).is_none()
    })
}

/// Returns whether a generated column must be computed on every read. Only a stored, public column is
/// guaranteed to be present in all rows.
fn is_computed_on_read(column: &ColumnInfo) -> bool {
    column.is_generated() && !(column.generated.stored && column.state == SchemaState::Public)
}

/// Returns whether a generated column that is being added requires a scan of all existing rows before it
/// becomes public.
///
/// A stored column does, because it must be backfilled. So does a column that replaces a virtual column in a
/// type change, because its indexes are rebuilt and its values must all fit the new type, and a virtual column
/// that is added WITH VALIDATION.
pub fn needs_row_scan(table: &TableInfo, column: &ColumnInfo) -> bool {
    let is_shadow = || {
        let first = table.column(&column.name.lower);
        first.is_some_and(|first| first.id != column.id)
    };
    let is_new = column.state != SchemaState::Public && !column.is_replaced();
    let validates = column.generated.pending_rules.validates;
    is_new && column.is_generated() && (column.generated.stored || validates || is_shadow())
}

/// Compiles a table's generated columns and returns them in dependency order, regardless of their order in
/// the table.
fn compile(table: &TableInfo) -> Result<Vec<CompiledGeneratedColumn>> {
    let generated = table.columns.iter().filter(|column| column.is_generated());
    let mut rest = generated
        .map(|column| CompiledGeneratedColumn::new(table, column))
        .collect::<Result<Vec<_>>>()?;
    let mut ordered = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let has_pending_input = |column: &CompiledGeneratedColumn| {
            rest.iter().any(|other| column.reads.contains(&other.position))
        };
        let next = rest.iter().position(|column| !has_pending_input(column));
        let next = next.ok_or_else(|| {
            let name = &rest[0].name;
            Error::Damaged(format!("generated column {name} has a circular dependency"))
        })?;
        ordered.push(rest.remove(next));
    }
    Ok(ordered)
}

/// The compiled generated columns and CHECK constraints of a table, which are applied to each row before it
/// is written.
#[derive(Debug)]
pub(crate) struct RowExpressions {
    columns: Vec<CompiledGeneratedColumn>,
    /// The enforced CHECK constraints, with their names and states.
    checks: Vec<(String, SchemaState, TableExpr)>,
    /// The positions of the TIMESTAMP columns that expressions read or compute. They are converted to UTC for
    /// evaluation.
    timestamps: Vec<usize>,
    new_members: Vec<NewMemberGuard>,
    back_conversions: Vec<BackConversion>,
}

impl RowExpressions {
    /// Returns `None` if the table has nothing to compute or check.
    pub(crate) fn new(table: &TableInfo) -> Result<Option<Self>> {
        let columns = compile(table)?;
        let mut used_columns: Vec<usize> = columns.iter().map(|column| column.position).collect();
        used_columns.extend(columns.iter().flat_map(|column| &column.reads));
        let mut checks = Vec::new();
        for check in &table.checks.list {
            if check.enforced && check.state.writes() {
                let name = &check.name.original;
                let reader = ReferencingObject::from_state(check.state);
                let compiled =
                    TableExpr::for_reader(reader, table, &check.condition, ExprOwner::Check(name))?;
                used_columns.extend(&compiled.reads);
                checks.push((name.clone(), check.state, compiled));
            }
        }
        let new_members: Vec<_> = table
            .columns
            .iter()
            .filter_map(NewMemberGuard::for_column)
            .collect();
        let mut back_conversions = Vec::new();
        for column in &table.columns {
            back_conversions.extend(BackConversion::for_column(table, column)?);
        }
        used_columns.extend(
            back_conversions
                .iter()
                .flat_map(|conversion| [conversion.old, conversion.new]),
        );
        if columns.is_empty() && checks.is_empty() && new_members.is_empty() && back_conversions.is_empty() {
            return Ok(None);
        }
        let is_timestamp = |at: &usize| table.columns[*at].field_type.tp == TypeCode::Timestamp;
        let timestamps = (0..table.columns.len()).filter(is_timestamp);
        Ok(Some(RowExpressions {
            timestamps: timestamps.filter(|at| used_columns.contains(at)).collect(),
            columns,
            checks,
            new_members,
            back_conversions,
        }))
    }

    /// Computes the generated columns of a row, and fails with error 3819 if the row violates a CHECK
    /// constraint.
    ///
    /// The row's TIMESTAMP values are in `zone`, or in UTC if `zone` is `None`. `context` belongs to the
    /// statement that writes the row. `old` is the row before an update, in UTC.
    pub(crate) fn fill(
        &self,
        row: &mut [Datum],
        old: Option<&[Datum]>,
        zone: Option<&TimeZone>,
        context: &EvalContext,
    ) -> Result<()> {
        self.convert_timestamps(row, zone, &TimeZone::UTC)?;
        let table_context = context.of_tables();
        let number = context.row_number();
        table_context.row_number.store(number, Ordering::Relaxed);
        for guard in &self.new_members {
            guard.check(row, old, context)?;
        }
        for conversion in &self.back_conversions {
            conversion.fill(row, old, number)?;
        }
        for column in &self.columns {
            let has_same_inputs =
                || old.is_some_and(|old| column.reads.iter().all(|at| is_same_value(&old[*at], &row[*at])));
            row[column.position] = match column.is_shadow {
                // A transaction on the next definition may have stored a value that the old type only approximates.
                true if row[column.position] != Datum::Null && has_same_inputs() => continue,
                false if column.replaced_state.is_some() && has_same_inputs() => continue,
                // No transaction reads the column any longer, so it must not reject the row.
                _ if column.is_unread() => column.value_or_null(row),
                // Always convert strictly for a column whose type is changing. Queries see the unconverted
                // value until the type change completes, so the data loss from a lenient conversion would go
                // unnoticed when the row is written.
                true => column.value(row, &crate::type_change::strict_context(number))?,
                false => column.value(row, table_context)?,
            };
        }
        for (name, state, condition) in &self.checks {
            if condition.holds(row, table_context)? == Some(false) {
                let error = ilmenite_error::Error::check_violated(name);
                return Err(match state {
                    SchemaState::Public => Error::Expression(error),
                    _ => Error::PendingRule(error),
                });
            }
        }
        if let Some(zone) = zone {
            self.convert_timestamps(row, Some(&TimeZone::UTC), zone)?;
        }
        Ok(())
    }

    /// Returns whether a computed value may depend on the column at this position.
    pub(crate) fn reads(&self, position: usize) -> bool {
        !self.back_conversions.is_empty()
            || self.columns.iter().any(|column| column.reads.contains(&position))
    }

    /// Returns whether `fill` may look at the column at this position.
    pub(crate) fn uses(&self, position: usize) -> bool {
        self.reads(position)
            || !self.new_members.is_empty()
            || self
                .checks
                .iter()
                .any(|(_, _, check)| check.reads.contains(&position))
    }

    /// Computes the generated columns whose position `is_missing` accepts. CHECK constraints are not
    /// evaluated, and a value that does not fit is adjusted. TIMESTAMP values are in UTC.
    pub(crate) fn fill_missing(&self, row: &mut [Datum], is_missing: &dyn Fn(usize) -> bool) -> Result<()> {
        let context = EvalContext::for_tables();
        for conversion in self
            .back_conversions
            .iter()
            .filter(|conversion| is_missing(conversion.old))
        {
            conversion.fill(row, None, 1)?;
        }
        for column in self.columns.iter().filter(|column| is_missing(column.position)) {
            row[column.position] = match column.is_shadow {
                _ if column.is_unread() => column.value_or_null(row),
                true => column.value(row, &crate::type_change::strict_context(1))?,
                false => column.value(row, &context)?,
            };
        }
        Ok(())
    }

    fn convert_timestamps(&self, row: &mut [Datum], from: Option<&TimeZone>, to: &TimeZone) -> Result<()> {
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
