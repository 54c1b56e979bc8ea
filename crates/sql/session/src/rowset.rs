//! Small in-memory result sets, which can be filtered with a WHERE condition and sent to the client.

use ilmenite_parser::sql;
use ilmenite_store::Timestamp;
use ilmenite_types::{Datum, FieldFlags, FieldType, Time, TimeKind, TypeCode};
use jiff::tz::TimeZone;

use crate::context::SessionContext;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, Row, StatementOutcome};
use ilmenite_expr::{BuildOptions, ColumnName, EvalContext, Expr, ExprBuilder, Scope, StatementFacts};
use ilmenite_plan::ResultColumn;

#[derive(Debug, Clone, Default)]
pub struct RowSet {
    pub columns: Vec<ResultColumn>,
    pub rows: Vec<Row>,
}

/// Returns a text column of up to `chars` characters.
pub fn text_column(name: &str, chars: i32) -> ResultColumn {
    let mut field_type = FieldType::new(TypeCode::Varchar);
    field_type.flen = chars;
    ResultColumn::computed(name, field_type)
}

pub fn int_column(name: &str) -> ResultColumn {
    let mut field_type = FieldType::new(TypeCode::LongLong);
    field_type.flen = 20;
    field_type.decimal = 0;
    ResultColumn::computed(name, field_type)
}

pub fn uint_column(name: &str) -> ResultColumn {
    let mut column = int_column(name);
    column.field_type.flags.set(FieldFlags::UNSIGNED, true);
    column
}

pub fn double_column(name: &str) -> ResultColumn {
    ResultColumn::computed(name, FieldType::new(TypeCode::Double))
}

/// Returns a DATETIME(6) column.
pub fn datetime_column(name: &str) -> ResultColumn {
    let mut field_type = FieldType::new(TypeCode::DateTime);
    field_type.flen = 26;
    field_type.decimal = 6;
    ResultColumn::computed(name, field_type)
}

/// Converts a store timestamp to DATETIME(6) in the given time zone.
pub fn datetime(ts: Timestamp, zone: &TimeZone) -> Result<Datum> {
    let micros = i64::try_from(ts.millis().saturating_mul(1000)).unwrap_or(i64::MAX);
    Ok(Datum::Time(Time::from_unix_micros(
        micros,
        zone,
        TimeKind::DateTime,
        6,
    )?))
}

/// Converts an optional store timestamp to DATETIME(6), or to NULL if it is absent.
pub fn maybe_datetime(ts: Option<Timestamp>, zone: &TimeZone) -> Result<Datum> {
    ts.map_or(Ok(Datum::Null), |ts| datetime(ts, zone))
}

/// The names in the WHERE clause of SHOW: a stored program's variables, the result's columns, and the parameters.
struct RowScope<'a>(&'a [ResultColumn], &'a crate::program_state::Frame, &'a [Datum]);

impl Scope for RowScope<'_> {
    fn parameter(&mut self, index: usize) -> Result<Expr> {
        let value = self.2.get(index).ok_or_else(|| Error::syntax("'?'"))?;
        Ok(Expr::constant(
            value.clone(),
            ilmenite_planner::type_of_value(value),
        ))
    }

    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        if let Some((at, slot)) = self.1.find(name.table, name.column) {
            return Ok(Expr::constant(self.1.values[at].clone(), slot.field_type.clone()));
        }
        self.0
            .iter()
            .position(|c| name.table.is_none() && c.name.eq_ignore_ascii_case(name.column))
            .map(|at| Expr::column(at, self.0[at].field_type.clone(), &self.0[at].name))
            .ok_or_else(|| Error::unknown_column(name, "where clause"))
    }
}

impl RowSet {
    pub fn new(columns: Vec<ResultColumn>) -> Self {
        RowSet {
            columns,
            rows: Vec::new(),
        }
    }

    /// Retains the rows that satisfy `condition`, which refers to columns by their result names.
    pub fn filter(&mut self, ctx: &SessionContext, condition: &sql::Expr) -> Result<()> {
        let options = BuildOptions {
            sql_mode: ctx.vars.sql_mode,
            database: ctx.database.clone(),
            collation: ctx.vars.collation_connection,
            div_precision_increment: ctx.vars.div_precision_increment,
            ..BuildOptions::default()
        };
        let mut scope = RowScope(&self.columns, &ctx.program_state.frame, &ctx.bound_params);
        let condition = ExprBuilder::new(&mut scope, &options).build(condition)?;
        let eval = EvalContext::new(StatementFacts {
            now_micros: ctx.now().as_microsecond(),
            time_zone: ctx.vars.time_zone.clone(),
            sql_mode: ctx.vars.sql_mode,
            connection_id: ctx.connection_id,
            users: ctx.users.clone(),
            database: ctx.database.clone(),
            cancel: ctx.statement.cancel.clone(),
            ..StatementFacts::default()
        });
        let mut kept = Vec::with_capacity(self.rows.len());
        for row in std::mem::take(&mut self.rows) {
            if condition.eval_bool(&row, &eval)? == Some(true) {
                kept.push(row);
            }
        }
        self.rows = kept;
        Ok(())
    }

    /// Sends the columns and rows to `sink`. The session sends the final OK packet.
    pub async fn send(self, sink: &mut dyn ResultSink) -> Result<StatementOutcome> {
        sink.columns(&self.columns.into()).await?;
        if !self.rows.is_empty() {
            sink.rows(&self.rows).await?;
        }
        Ok(StatementOutcome {
            rows_sent: Some(self.rows.len() as u64),
            ..StatementOutcome::default()
        })
    }
}
