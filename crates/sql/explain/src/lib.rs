//! Describes a plan in MySQL's EXPLAIN formats. TiDB's formats are in `ilmenite_plan::explain`.
//!
//! 1. `MysqlFormat::of` decides from the statement and the session whether one of these formats applies.
//! 2. `range_counts` counts the rows in the plan's constant key ranges.
//! 3. `builder` flattens the operator tree into the query blocks and tables of `model`. `access` describes each
//!    table scan, and `text` formats expressions and key ranges.
//! 4. `traditional` and `json` print that model. `tree` prints the operators themselves.
//!
//! `analyze` runs a statement for EXPLAIN ANALYZE. `preview` has the rows for statements that have no plan.

mod access;
mod analyze;
mod builder;
mod json;
mod model;
pub mod preview;
mod range_counts;
mod text;
mod traditional;
mod tree;

use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, Row, StatementOutcome};
use ilmenite_expr::EvalContext;
use ilmenite_parser::{Explain, ExplainFormat};
use ilmenite_plan::{PlannedStatement, ResultColumn};
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;
use ilmenite_vars::Scope;

pub use analyze::analyze;
pub use range_counts::RangeCounts;

/// The columns and rows of an EXPLAIN statement's result.
pub type ExplainResult = (Vec<ResultColumn>, Vec<Row>);

pub async fn send(
    columns: Vec<ResultColumn>,
    rows: Vec<Row>,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    sink.columns(&columns.into()).await?;
    sink.rows(&rows).await?;
    Ok(StatementOutcome {
        rows_sent: Some(rows.len() as u64),
        ..StatementOutcome::default()
    })
}

pub fn text_column(name: &str) -> ResultColumn {
    traditional::text_column(name, 1024)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MysqlFormat {
    Traditional,
    Json,
    Tree,
}

/// Returns the format of the FORMAT clause, or else that of `explain_format`.
pub fn requested_format(ctx: &SessionContext, explain: &Explain) -> Result<ExplainFormat> {
    Ok(match &*ctx.variable("explain_format", Scope::Any)? {
        "JSON" if !explain.has_format => ExplainFormat::Json,
        "TREE" if !explain.has_format => ExplainFormat::Tree,
        _ => explain.format,
    })
}

impl MysqlFormat {
    /// Returns the format in which to show a plan, or `None` if it is one of TiDB's. Fails with error 1235 if
    /// the format cannot show the measurements of ANALYZE.
    pub fn of(ctx: &SessionContext, explain: &Explain) -> Result<Option<MysqlFormat>> {
        let style = ctx.variable("ilmenite_explain_style", Scope::Any)?;
        if explain.is_tidb_format || &*style != "mysql" {
            return Ok(None);
        }
        let refused = |name| {
            Err(Error::not_supported_yet(format!(
                "EXPLAIN ANALYZE with {name} format"
            )))
        };
        match (requested_format(ctx, explain)?, explain.analyze) {
            (ExplainFormat::Json, true) => refused("JSON"),
            (ExplainFormat::Row, true) if explain.has_format => refused("TRADITIONAL"),
            (ExplainFormat::Tree, _) | (_, true) => Ok(Some(MysqlFormat::Tree)),
            (ExplainFormat::Json, false) => Ok(Some(MysqlFormat::Json)),
            (_, false) => Ok(Some(MysqlFormat::Traditional)),
        }
    }

    pub fn columns(self) -> Vec<ResultColumn> {
        match self {
            MysqlFormat::Traditional => traditional::columns(),
            _ => vec![text_column("EXPLAIN")],
        }
    }

    /// Describes a plan. The possible keys are complete only if it was planned with `PlanMode::explains`.
    pub fn describe(
        self,
        planned: &PlannedStatement,
        eval: &EvalContext,
        counts: &RangeCounts,
    ) -> Result<ExplainResult> {
        let (block, ids) = builder::build(planned, eval, counts);
        let text = match self {
            MysqlFormat::Traditional => return Ok((self.columns(), traditional::rows(&block))),
            MysqlFormat::Json => json::document(&block, &ids)?,
            MysqlFormat::Tree => tree::text(planned, tree::heading(planned), &ids, None),
        };
        Ok((self.columns(), vec![vec![Datum::text(text)]]))
    }
}
