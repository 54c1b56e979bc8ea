//! Formats key bounds as text for EXPLAIN.

use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_types::{Datum, FieldType};

use super::KeyBuilder;
use crate::column_bound::{ColumnBound, Interval, like_prefix};

impl KeyBuilder {
    /// Formats the bounds for EXPLAIN, with one interval such as `[1,5]`, `[-inf,3)` or `[7,7]` for each
    /// range of each bounded column.
    pub(crate) fn describe(&self, bounds: &[ColumnBound], ctx: &EvalContext) -> Result<String> {
        let mut texts: Vec<String> = Vec::new();
        for (bound, column) in bounds.iter().zip(&self.columns) {
            let mut parts = Vec::new();
            for union in &bound.all {
                for interval in union {
                    parts.push(describe_interval(interval, &column.ty, ctx)?);
                }
            }
            texts.push(parts.join(", "));
        }
        Ok(texts.join(" "))
    }
}

fn describe_interval(interval: &Interval, ty: &FieldType, ctx: &EvalContext) -> Result<String> {
    let shown = |value: &Expr| -> Result<String> {
        let value = value.eval(&[], ctx)?;
        Ok(match &value {
            Datum::Null => "NULL".to_owned(),
            Datum::Bytes(bytes) => format!("\"{}\"", String::from_utf8_lossy(bytes)),
            other => String::from_utf8_lossy(&ilmenite_expr::text_of(other, ty)).into_owned(),
        })
    };
    Ok(match interval {
        Interval::Null => "[NULL,NULL]".to_owned(),
        Interval::Cells(_) => "covering cells".to_owned(),
        Interval::Elements { of, .. } => shown(of)?,
        Interval::Selected { subquery, .. } => subquery.to_string(),
        Interval::Prefix { pattern, escape } => {
            format!("[\"{}…\"]", like_prefix(&pattern.eval(&[], ctx)?, *escape))
        }
        Interval::Point { value, .. } => {
            let value = shown(value)?;
            format!("[{value},{value}]")
        }
        Interval::Between { low, high } => {
            let low = match low {
                Some(edge) => format!(
                    "{}{}",
                    if edge.inclusive { "[" } else { "(" },
                    shown(&edge.value)?
                ),
                None => "[-inf".to_owned(),
            };
            let high = match high {
                Some(edge) => format!(
                    "{}{}",
                    shown(&edge.value)?,
                    if edge.inclusive { "]" } else { ")" }
                ),
                None => "+inf]".to_owned(),
            };
            format!("{low},{high}")
        }
    })
}
