//! What INSERT, REPLACE, UPDATE, DELETE and LOAD DATA are planned as.

use std::sync::Arc;

use ilmenite_catalog::TableId;
use ilmenite_expr::Expr;
use ilmenite_types::{Charset, Collation};
use ilmenite_types::{Datum, FieldType};

use crate::context::TableUse;
use crate::{Node, QueryPlan, Slot, SubqueryPlan};

/// A table written to, and where its rows stand in those the plan reads.
#[derive(Debug)]
pub struct TargetTable {
    pub table: TableUse,
    pub key_slot: Slot,
    pub raw_slot: Slot,
    /// Its rows may go to no other partitions.
    pub partitions: Option<Arc<[TableId]>>,
}

/// `column = value`.
#[derive(Debug)]
pub struct AssignmentPlan {
    /// Of the targets.
    pub target: usize,
    /// Position in `TableInfo::columns`.
    pub column: usize,
    /// Where the row read has the column, for assignments that come after.
    pub slot: Option<Slot>,
    pub value: Expr,
    /// ON UPDATE CURRENT_TIMESTAMP: only when something else changes.
    pub automatic: bool,
}

/// What a view WITH CHECK OPTION asks of a row that is written through it.
#[derive(Debug)]
pub struct RowCheck {
    /// Of the targets.
    pub target: usize,
    /// Over the row that assignments change; for INSERT over the new row.
    pub condition: Expr,
    /// Generated columns of the target that this row has, and where.
    pub generated: Vec<(usize, Slot)>,
    pub view: String,
}

#[derive(Debug)]
pub enum InsertSource {
    /// Over the row being made; `None` for DEFAULT. And the rows behind them.
    Values(Vec<Vec<Option<Expr>>>, Option<Box<LiteralRows>>),
    Query(Box<QueryPlan>),
}

/// Rows of nothing but literals.
#[derive(Debug)]
pub struct LiteralRows {
    /// One row after another.
    pub values: Vec<Datum>,
    /// Of the texts among them.
    pub text_type: FieldType,
}

/// ON DUPLICATE KEY UPDATE: expressions over the existing row's columns, then those of the row that was to be inserted, and
/// then what a query has beyond the columns that are given.
#[derive(Debug)]
pub struct OnDuplicatePlan {
    pub assignments: Vec<AssignmentPlan>,
    pub checks: Arc<[RowCheck]>,
    pub width: usize,
}

#[derive(Debug)]
pub struct InsertPlan {
    pub table: TableUse,
    /// Rows may go to no other partitions.
    pub partitions: Option<Arc<[TableId]>>,
    /// Positions of the columns that are given.
    pub columns: Vec<usize>,
    pub source: InsertSource,
    pub checks: Arc<[RowCheck]>,
    pub on_duplicate: Option<OnDuplicatePlan>,
    pub ignore: bool,
    pub replace: bool,
    /// The default of each public column; `None` where there is none and NULL is not allowed.
    pub defaults: Vec<Option<Expr>>,
    pub subqueries: Vec<SubqueryPlan>,
}

#[derive(Debug)]
pub struct UpdatePlan {
    pub rows: Node,
    pub targets: Vec<TargetTable>,
    pub assignments: Vec<AssignmentPlan>,
    pub checks: Vec<RowCheck>,
    pub ignore: bool,
    pub subqueries: Vec<SubqueryPlan>,
}

#[derive(Debug)]
pub struct DeletePlan {
    pub rows: Node,
    pub ignore: bool,
    pub targets: Vec<TargetTable>,
    pub subqueries: Vec<SubqueryPlan>,
}

#[derive(Debug)]
pub enum LoadItem {
    Column(usize),
    Variable(String),
}

#[derive(Debug)]
pub struct LoadPlan {
    pub table: TableUse,
    /// Rows may go to no other partitions.
    pub partitions: Option<Arc<[TableId]>>,
    pub items: Vec<LoadItem>,
    /// Over the row being made.
    pub assignments: Vec<AssignmentPlan>,
    pub defaults: Vec<Option<Expr>>,
    /// That of the file.
    pub charset: &'static Charset,
    /// Of what is read into variables.
    pub collation: Collation,
    pub replace: bool,
    pub ignore: bool,
}

impl LoadPlan {
    pub(crate) fn sets_variables(&self) -> bool {
        let variable = |item: &LoadItem| matches!(item, LoadItem::Variable(_));
        self.items.iter().any(variable)
    }
}
