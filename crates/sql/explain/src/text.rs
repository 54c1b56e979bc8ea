//! Formats conditions and key ranges, with subqueries numbered as in the `id` column.

use std::collections::HashMap;

use ilmenite_expr::{Expr, Op};
use ilmenite_plan::{ColumnBound, Interval, IntervalEndpoint, TableScan};

use crate::access::column_name;

/// The query block ID of each subquery or CTE, by its subquery ID in the plan.
#[derive(Default)]
pub(crate) struct SelectIds(pub HashMap<usize, usize>);

/// Removes the database from `database.table.column`.
pub(crate) fn without_database(name: &str) -> &str {
    match name.split_once('.') {
        Some((_, rest)) if rest.matches('.').count() == 1 && !name.contains(['(', '\'']) => rest,
        _ => name,
    }
}

impl SelectIds {
    pub(crate) fn expr(&self, expr: &Expr) -> String {
        let mut expr = expr.clone();
        self.rename(&mut expr);
        expr.to_string()
    }

    /// Replaces columns and subqueries with columns whose names are MySQL's text for them.
    fn rename(&self, expr: &mut Expr) {
        expr.args.iter_mut().for_each(|arg| self.rename(arg));
        let name = match &expr.op {
            Op::Column { name, .. } | Op::Outer { name, .. } => without_database(name).into(),
            Op::Subquery { id, .. } => {
                let text = expr.to_string();
                match (text.rsplit_once(&format!("subquery#{}", id.0)), self.0.get(&id.0)) {
                    (Some((before, "")), Some(id)) => format!("{before}(select #{id})").into(),
                    (Some((before, after)), Some(id)) => format!("{before}select #{id}{after}").into(),
                    _ => return,
                }
            }
            _ => return,
        };
        expr.op = Op::Column { slot: 0, name };
    }

    /// Formats the AND of `first` and `conditions`. Returns `None` if there is no operand.
    pub(crate) fn conjunction<'e>(
        &self,
        first: Option<String>,
        conditions: impl IntoIterator<Item = &'e Expr>,
    ) -> Option<String> {
        let mut texts = Vec::from_iter(first);
        texts.extend(conditions.into_iter().map(|condition| self.expr(condition)));
        match texts.len() {
            0 | 1 => texts.pop(),
            _ => Some(format!("({})", texts.join(" and "))),
        }
    }

    /// Formats a scan's key ranges, such as `(a = 1 AND 2 < b)`. Returns `None` for a full scan.
    pub(crate) fn ranges(&self, scan: &TableScan) -> Option<String> {
        let mut unions: Vec<Vec<String>> = Vec::new();
        for ColumnBound { column, all } in scan.path.bounds() {
            let text = |interval| self.interval(column_name(&scan.table, *column), interval);
            unions.extend(all.iter().map(|union| union.iter().map(text).collect()));
        }
        let operand = |union: &Vec<String>| match &union[..] {
            [only] => only.clone(),
            _ => format!("({})", union.join(" OR ")),
        };
        match &unions[..] {
            [] => None,
            [only] => Some(format!("({})", only.join(") OR ("))),
            _ => Some(format!(
                "({})",
                Vec::from_iter(unions.iter().map(operand)).join(" AND ")
            )),
        }
    }

    fn interval(&self, column: &str, interval: &Interval) -> String {
        let less = |end: &IntervalEndpoint| if end.inclusive { "<=" } else { "<" };
        match interval {
            Interval::Null => format!("{column} = NULL"),
            Interval::Between {
                low: None,
                high: None,
            } => format!("NULL < {column}"),
            Interval::Between { low, high } => {
                let low = low
                    .as_ref()
                    .map(|end| format!("{} {} ", self.expr(&end.value), less(end)));
                let high = high
                    .as_ref()
                    .map(|end| format!(" {} {}", less(end), self.expr(&end.value)));
                format!("{}{column}{}", low.unwrap_or_default(), high.unwrap_or_default())
            }
            Interval::Prefix { pattern, .. } => format!("{column} LIKE {}", self.expr(pattern)),
            Interval::Cells(search) => format!("cells of {}", self.expr(&search.call)),
            Interval::Elements { of, .. } => format!("{} MEMBER OF ({column})", self.expr(of)),
            Interval::Point { value, .. } | Interval::Selected { subquery: value, .. } => {
                format!("{column} = {}", self.expr(value))
            }
        }
    }
}
