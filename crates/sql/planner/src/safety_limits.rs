//! Enforces `sql_safe_updates` and `max_join_size` by rejecting plans before they run.

use ilmenite_error::{Error, Result};
use ilmenite_plan::traversal::visit;
use ilmenite_plan::{Node, NodeKind, PlannedStatement, PlannedStatementKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SafetyLimits {
    /// Whether UPDATE and DELETE must either restrict a key in their predicates or have a LIMIT.
    pub safe_updates: bool,
    /// The maximum estimated number of rows that any operator of a SELECT may process.
    pub max_join_size: u64,
}

impl SafetyLimits {
    pub const NONE: SafetyLimits = SafetyLimits {
        safe_updates: false,
        max_join_size: u64::MAX,
    };

    /// Returns error 1175 if the plan violates `sql_safe_updates`, or error 1104 if it exceeds
    /// `max_join_size`.
    pub fn check(&self, planned: &PlannedStatement) -> Result<()> {
        match &planned.kind {
            PlannedStatementKind::Query { plan, .. } if self.max_join_size != u64::MAX => {
                let mut most = 0.0_f64;
                visit(&plan.root, &mut |node| most = most.max(handled(node)));
                if most > self.max_join_size as f64 {
                    return Err(Error::too_many_rows_to_join());
                }
                Ok(())
            }
            PlannedStatementKind::Update(plan) => self.check_update(&plan.rows),
            PlannedStatementKind::Delete(plan) => self.check_update(&plan.rows),
            PlannedStatementKind::Query { .. } | PlannedStatementKind::Insert(_) => Ok(()),
        }
    }

    fn check_update(&self, rows: &Node) -> Result<()> {
        if !self.safe_updates || matches!(rows.kind, NodeKind::Limit { .. }) {
            return Ok(());
        }
        let mut safe = true;
        visit(rows, &mut |node| {
            if let NodeKind::Table(scan) = &node.kind
                && scan.key_slot.is_some()
            {
                safe &= scan.by_key;
            }
        });
        if safe { Ok(()) } else { Err(Error::unsafe_update()) }
    }
}

/// Returns the estimated number of rows that an operator scans or produces, whichever is larger.
fn handled(node: &Node) -> f64 {
    match &node.kind {
        NodeKind::Table(scan) => scan.scan_rows.max(node.rows),
        _ => node.rows,
    }
}

/// Returns the estimated total number of rows that all operators in the subtree process.
pub(crate) fn work(node: &Node) -> f64 {
    let mut rows = 0.0;
    visit(node, &mut |node| rows += handled(node));
    rows
}
