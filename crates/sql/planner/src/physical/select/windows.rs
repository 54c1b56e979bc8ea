//! Plans window functions:  adds the sort and window operators. They run after
//! grouping, if there is any.

use std::collections::BTreeSet;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, Expr, Op, WindowCall};
use ilmenite_plan::{Node, NodeKind, Slot, SortKey, Window, expr_text};

use crate::condition::same_expr;
use crate::logical::query::{BoundSelect, MAX_WINDOWS};
use crate::physical::Planner;
use crate::physical::node_builders::{project, sort, whole_row};

impl Planner<'_> {
    /// Adds window operators on top of rows with `width` slots, and rewrites the select list and ORDER BY to
    /// read the appended results. Returns the new plan and its row width.
    pub(super) fn windowed(
        &mut self,
        input: Node,
        width: usize,
        clauses: &mut BoundSelect,
    ) -> Result<(Node, usize)> {
        let mut row = WindowInputProjection::new(width);
        let mut windows: Vec<WindowGroup> = Vec::new();
        let mut places = Vec::with_capacity(clauses.windows.len());
        for mut call in std::mem::take(&mut clauses.windows) {
            for expr in call.exprs_mut().0 {
                *expr = row.placed(std::mem::replace(expr, Expr::null()));
            }
            let same = |window: &WindowGroup| {
                window.calls[0].partition == call.partition && window.calls[0].order == call.order
            };
            let at = match windows.iter().position(same) {
                Some(at) => at,
                None => {
                    let partition = call.partition.iter().map(|expr| row.key(expr, false)).collect();
                    let order = call
                        .order
                        .iter()
                        .map(|(expr, descending)| row.key(expr, *descending));
                    windows.push(WindowGroup {
                        partition,
                        order: order.collect(),
                        calls: Vec::new(),
                    });
                    windows.len() - 1
                }
            };
            places.push((at, windows[at].calls.len()));
            windows[at].calls.push(call);
            if windows.len() > MAX_WINDOWS {
                return Err(Error::too_many_windows(MAX_WINDOWS));
            }
        }
        let mut width = row.exprs.len();
        let mut node = match row.is_computed() {
            true => project(input, row.exprs),
            false => input,
        };
        let mut results = Vec::with_capacity(windows.len());
        for WindowGroup {
            partition,
            order,
            calls,
        } in windows
        {
            results.push(width);
            width += calls.len();
            let keys: Vec<SortKey> = partition.iter().chain(&order).cloned().collect();
            if !keys.is_empty() {
                node = sort(node, keys, None);
            }
            let rows = node.rows;
            let window = Window {
                input: node,
                partition,
                order,
                calls,
            };
            node = Node::new(rows, NodeKind::Window(Box::new(window)));
        }
        let mut moved = |node: &Expr| match &node.op {
            Op::Window { index, name } => {
                let (window, call) = places[*index];
                let ty = node.field_type().clone();
                let result = Expr::column(results[window] + call, ty, name);
                Ok(Some(result.with_coercibility(node.coercibility())))
            }
            _ => Ok(None),
        };
        let mut subqueries = BTreeSet::new();
        let items = clauses.items.iter_mut();
        for expr in items.chain(clauses.order.iter_mut().map(|(expr, _)| expr)) {
            let given = std::mem::replace(expr, Expr::null());
            *expr = self.block.rewrite_all(given, &mut subqueries, &mut moved)?;
        }
        Ok((node, width))
    }
}

/// A group of window functions that have the same PARTITION BY and ORDER BY, and therefore share one sort.
struct WindowGroup {
    partition: Vec<SortKey>,
    order: Vec<SortKey>,
    calls: Vec<WindowCall>,
}

/// The projection below the window operators: the input row, followed by the computed sort keys and
/// arguments.
struct WindowInputProjection {
    width: usize,
    exprs: Vec<Expr>,
}

impl WindowInputProjection {
    fn new(width: usize) -> WindowInputProjection {
        WindowInputProjection {
            width,
            exprs: whole_row(width),
        }
    }

    fn is_computed(&self) -> bool {
        self.exprs.len() > self.width
    }

    fn slot(&mut self, expr: &Expr) -> Slot {
        if let Op::Column { slot, .. } = &expr.op {
            return *slot;
        }
        let computed = &self.exprs[self.width..];
        if let Some(at) = computed.iter().position(|known| same_expr(known, expr)) {
            return self.width + at;
        }
        self.exprs.push(expr.clone());
        self.exprs.len() - 1
    }

    /// Adds `expr` to the projection and returns a reference to its slot. Constants and parameters are
    /// returned unchanged.
    fn placed(&mut self, expr: Expr) -> Expr {
        match expr.op {
            Op::Const { .. } | Op::Param(_) => expr,
            _ => Expr::column(self.slot(&expr), expr.field_type().clone(), &expr_text(&expr))
                .with_coercibility(expr.coercibility()),
        }
    }

    fn key(&mut self, expr: &Expr, descending: bool) -> SortKey {
        SortKey {
            slot: self.slot(expr),
            descending,
            comparer: Comparer::for_type(expr.field_type()),
            text: expr_text(expr),
        }
    }
}
