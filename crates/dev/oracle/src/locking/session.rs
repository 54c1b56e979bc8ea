//! A connection whose statements can depend on its earlier results, as an application's do.
//!
//! `x` is the first value of the last result set, or 0 if there is none. `n` is the number of rows that the
//! last statement returned or affected. `{x}` and `{n}` insert them into a statement, and a prefix such as
//! `?n==0?` skips the statement unless the comparison holds.

use std::fmt;
use std::time::Duration;

use crate::client::{Client, Outcome, Row, ServerEndpoint};

/// The statement timeout, which only detects a hang.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum StatementResult {
    #[default]
    Skipped,
    Affected(u64),
    /// The rows in sorted order.
    Rows(Vec<Row>),
    Error(u16),
}

impl StatementResult {
    pub(super) const NOWAIT_FAILURE: Self = Self::Error(3572);
    pub(super) const ROW_IS_REFERENCED: Self = Self::Error(1451);
    pub(super) const LOCK_TIMEOUT: Self = Self::Error(1205);

    pub(super) fn sorted(mut rows: Vec<Row>) -> Self {
        rows.sort();
        Self::Rows(rows)
    }

    pub(super) fn is_deadlock(&self) -> bool {
        *self == Self::Error(1213)
    }

    pub(super) fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }

    pub(super) fn rows(&self) -> &[Row] {
        match self {
            Self::Rows(rows) => rows,
            _ => &[],
        }
    }
}

impl fmt::Display for StatementResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format_row = |row: &Row| {
            let values: Vec<_> = row
                .iter()
                .map(|value| value.as_deref().unwrap_or("NULL"))
                .collect();
            format!("({})", values.join(","))
        };
        match self {
            Self::Skipped => f.write_str("skip"),
            Self::Affected(count) => write!(f, "ok {count}"),
            Self::Rows(rows) if rows.is_empty() => f.write_str("no rows"),
            Self::Rows(rows) => f.write_str(&rows.iter().map(format_row).collect::<Vec<_>>().join(" ")),
            Self::Error(code) => write!(f, "error {code}"),
        }
    }
}

pub(super) struct ScriptSession {
    client: Client,
    first_value: Option<String>,
    row_count: u64,
}

impl ScriptSession {
    pub(super) fn new(endpoint: &ServerEndpoint) -> Self {
        let client = Client::new(endpoint.clone()).with_patience(STATEMENT_TIMEOUT);
        ScriptSession {
            client,
            first_value: None,
            row_count: 0,
        }
    }

    /// Runs a statement that must succeed, returns its rows, and resets the variables.
    pub(super) async fn require(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        (self.first_value, self.row_count) = (None, 0);
        match self.client.run(sql).await {
            Outcome::Rows(rows) => Ok(rows),
            Outcome::Done { .. } => Ok(Vec::new()),
            Outcome::Error { text, .. } | Outcome::Broken(text) => Err(format!("{sql}: {text}")),
        }
    }

    pub(super) async fn value(&mut self, sql: &str) -> Result<String, String> {
        first_value(&self.require(sql).await?).ok_or_else(|| format!("{sql} returned no value"))
    }

    /// Runs a step, and returns the statement that was sent with its result. Fails on a lost connection or an
    /// internal error.
    pub(super) async fn run(&mut self, step: &str) -> Result<(String, StatementResult), String> {
        let Some(sql) = self.resolve(step)? else {
            return Ok((step.to_owned(), StatementResult::Skipped));
        };
        let result = match self.client.run(&sql).await {
            Outcome::Rows(rows) => {
                (self.first_value, self.row_count) = (first_value(&rows), rows.len() as u64);
                StatementResult::sorted(rows)
            }
            Outcome::Done { affected } => {
                self.row_count = affected;
                StatementResult::Affected(affected)
            }
            Outcome::Error { code: 1105, text } | Outcome::Broken(text) => {
                return Err(format!("{sql}: {text}"));
            }
            Outcome::Error { code, .. } => StatementResult::Error(code),
        };
        Ok((sql, result))
    }

    fn resolve(&self, step: &str) -> Result<Option<String>, String> {
        let (x, n) = (
            self.first_value.as_deref().unwrap_or("0"),
            self.row_count.to_string(),
        );
        let guarded = step.strip_prefix('?').and_then(|rest| rest.split_once('?'));
        let (guard, sql) = guarded.unwrap_or(("0==0", step));
        let holds = evaluate(&guard.replace('n', &n).replace('x', x));
        let holds = holds.ok_or_else(|| format!("'{guard}' is not a comparison of numbers"))?;
        Ok(holds.then(|| sql.trim().replace("{x}", x).replace("{n}", &n)))
    }
}

fn first_value(rows: &[Row]) -> Option<String> {
    rows.first()?.first()?.clone()
}

fn evaluate(comparison: &str) -> Option<bool> {
    let operator = ["==", "!=", "<=", ">=", "<", ">"]
        .into_iter()
        .find(|operator| comparison.contains(operator))?;
    let (left, right) = comparison.split_once(operator)?;
    let order = left
        .trim()
        .parse::<f64>()
        .ok()?
        .total_cmp(&right.trim().parse().ok()?);
    Some(match operator {
        "==" => order.is_eq(),
        "!=" => order.is_ne(),
        "<=" => order.is_le(),
        ">=" => order.is_ge(),
        "<" => order.is_lt(),
        _ => order.is_gt(),
    })
}
