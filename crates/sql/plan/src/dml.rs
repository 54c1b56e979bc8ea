//! The plan types for INSERT, REPLACE, UPDATE, DELETE and LOAD DATA.

use std::sync::Arc;

use ilmenite_catalog::TableId;
use ilmenite_expr::Expr;
use ilmenite_types::{Charset, Collation};
use ilmenite_types::{Datum, FieldType};

use crate::table::ResolvedTable;
use crate::{Node, QueryPlan, Slot, SubqueryPlan};

/// A table that an UPDATE or DELETE modifies, with the slots that hold the key and encoded value of its rows
/// in the plan's output.
#[derive(Debug)]
pub struct TargetTable {
    pub table: ResolvedTable,
    pub key_slot: Slot,
    pub raw_slot: Slot,
    /// The only partitions into which rows may be written, if the statement has a PARTITION clause.
    pub partitions: Option<Arc<[TableId]>>,
}

/// An assignment of the form `column = value`.
#[derive(Debug, Clone)]
pub struct AssignmentPlan {
    /// The index of the assigned table in the statement's list of targets.
    pub target: usize,
    /// The column's position in `TableInfo::columns`.
    pub column: usize,
    /// The column's slot in the input row, if it has one. The new value is stored there so that later
    /// assignments see it.
    pub slot: Option<Slot>,
    pub value: Expr,
    /// Whether this is an implicit ON UPDATE CURRENT_TIMESTAMP assignment, which applies only if another
    /// column changes.
    pub automatic: bool,
}

/// A WITH CHECK OPTION predicate that a row written through a view must satisfy.
#[derive(Debug)]
pub struct RowCheck {
    /// The index of the checked table in the statement's list of targets.
    pub target: usize,
    /// The predicate. It is evaluated on the row after the assignments, or on the new row for INSERT.
    pub condition: Expr,
    /// The position and slot of each generated column of the target that is present in the checked row.
    pub generated: Vec<(usize, Slot)>,
    pub view: String,
}

#[derive(Debug)]
pub enum InsertSource {
    /// The rows of a VALUES list, followed by any trailing rows that contain only literals. The expressions
    /// may reference the row being built, and `None` means DEFAULT.
    Values(Vec<Vec<Option<Expr>>>, Option<Box<LiteralRows>>),
    Query(Box<QueryPlan>),
}

/// Rows of a VALUES list that contain only literals.
#[derive(Debug)]
pub struct LiteralRows {
    /// The values of all rows, in row-major order.
    pub values: Vec<Datum>,
    /// The type of each column's string literals.
    pub text_types: Vec<FieldType>,
}

/// The plan for ON DUPLICATE KEY UPDATE. Its expressions are evaluated on a row that holds the existing row's
/// columns, then the columns of the row that was to be inserted, and then any extra columns of the source
/// query.
#[derive(Debug)]
pub struct OnDuplicatePlan {
    pub assignments: Vec<AssignmentPlan>,
    pub checks: Arc<[RowCheck]>,
    pub width: usize,
}

#[derive(Debug)]
pub struct InsertPlan {
    /// Whether the statement reads user variables that the table's triggers may assign.
    pub triggers_assign_variables: bool,
    pub table: ResolvedTable,
    /// The only partitions into which rows may be inserted, if the statement has a PARTITION clause.
    pub partitions: Option<Arc<[TableId]>>,
    /// The positions of the columns for which the statement supplies values.
    pub columns: Vec<usize>,
    pub source: InsertSource,
    pub checks: Arc<[RowCheck]>,
    pub on_duplicate: Option<OnDuplicatePlan>,
    pub ignore: bool,
    pub replace: bool,
    /// The default of each public column, or `None` for a NOT NULL column that has no default.
    pub defaults: Vec<Option<Expr>>,
    /// The positions of the columns whose entry in `defaults` is evaluated after the statement's own values,
    /// in this order, because it reads other columns.
    pub late_defaults: Vec<usize>,
    pub returning: Option<Returning>,
    pub subqueries: Vec<SubqueryPlan>,
}

#[derive(Debug)]
pub struct UpdatePlan {
    /// Whether the statement joins tables, which changes its locks under READ COMMITTED.
    pub is_multi_table: bool,
    /// Whether MySQL would run the statement as a join with its subquery, and so without semi-consistent reads.
    pub is_semi_join: bool,
    /// Whether the statement has ORDER BY. It then selects all rows before it writes the first.
    pub is_ordered: bool,
    /// The index of the target whose changes the statement's stored functions can see. It is `None` if an
    /// outer join or STRAIGHT_JOIN puts another table before all targets.
    pub leading_target: Option<usize>,
    pub rows: Node,
    pub targets: Vec<TargetTable>,
    pub assignments: Vec<AssignmentPlan>,
    pub checks: Vec<RowCheck>,
    pub ignore: bool,
    pub subqueries: Vec<SubqueryPlan>,
}

#[derive(Debug)]
pub struct DeletePlan {
    /// See [`UpdatePlan::leading_target`].
    pub leading_target: Option<usize>,
    pub rows: Node,
    pub ignore: bool,
    pub targets: Vec<TargetTable>,
    pub returning: Option<Returning>,
    pub subqueries: Vec<SubqueryPlan>,
}

#[derive(Debug)]
pub enum LoadItem {
    Column(usize),
    Variable(String),
}

#[derive(Debug)]
pub struct LoadPlan {
    pub table: ResolvedTable,
    /// The only partitions into which rows may be loaded, if the statement has a PARTITION clause.
    pub partitions: Option<Arc<[TableId]>>,
    pub items: Vec<LoadItem>,
    /// The WITH CHECK OPTION conditions of the view that the statement names.
    pub checks: Vec<RowCheck>,
    /// The assignments of the SET clause. They are evaluated on the row being built.
    pub assignments: Vec<AssignmentPlan>,
    pub defaults: Vec<Option<Expr>>,
    /// See [`InsertPlan::late_defaults`].
    pub late_defaults: Vec<usize>,
    /// The character set of the input file.
    pub charset: &'static Charset,
    /// The collation of the fields that are read into user variables.
    pub collation: Collation,
    pub replace: bool,
    pub ignore: bool,
}

impl LoadPlan {
    pub fn sets_variables(&self) -> bool {
        let variable = |item: &LoadItem| matches!(item, LoadItem::Variable(_));
        self.items.iter().any(variable)
    }
}

/// A RETURNING clause. Its expressions read the public columns of each written or deleted row.
#[derive(Debug)]
pub struct Returning {
    pub items: Vec<Expr>,
    pub columns: Arc<[crate::ResultColumn]>,
}
