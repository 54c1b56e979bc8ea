//! The plan of a whole statement, and the properties of it that decide how the statement is run and cached.

use std::sync::Arc;

use ilmenite_error::Error;
use ilmenite_expr::{Comparer, Expr, Op, ParameterTypes, StoredFunctionCall};
use ilmenite_types::FieldFlags;

use crate::dml::{DeletePlan, InsertPlan, InsertSource, UpdatePlan};
use crate::node::{AccessPath, Node, NodeKind, QueryPlan, SubqueryPlan};
use crate::traversal::visit;

/// The plan of a statement, with the information collected while planning it.
#[derive(Debug)]
pub struct PlannedStatement {
    pub kind: PlannedStatementKind,
    pub variables: UsedVariables,
    /// The column expansion of each `*`. Recorded only if the planner's `PlanMode::describing` is set.
    pub stars: Vec<WildcardExpansion>,
    /// The meaning of the unqualified columns and NATURAL joins. Recorded only for the planner's
    /// `PlanEnv::described_view`.
    pub resolutions: Resolutions,
    /// Warnings about parts of the statement that the plan ignores. They are reported on every execution.
    pub warnings: Vec<Error>,
    /// Whether any scan has `TableScan::lock` set.
    pub has_locking_reads: bool,
    /// The types of the parameters. They are derived only if the planner's `PlanMode::describing` is set.
    pub parameter_types: ParameterTypes,
    /// Whether this generic plan lacks an optimization that the values of the parameters may allow.
    pub needs_values: bool,
}

#[derive(Debug)]
pub enum PlannedStatementKind {
    Query {
        plan: Box<QueryPlan>,
        subqueries: Vec<SubqueryPlan>,
    },
    Insert(Box<InsertPlan>),
    Update(Box<UpdatePlan>),
    Delete(Box<DeletePlan>),
}

/// Returns the position of the target table's AUTO_INCREMENT column.
fn counter_column(plan: &InsertPlan) -> Option<usize> {
    let mut columns = plan.table.info.columns.iter();
    columns.position(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT))
}

impl PlannedStatement {
    pub fn subqueries(&self) -> &[SubqueryPlan] {
        match &self.kind {
            PlannedStatementKind::Query { subqueries, .. } => subqueries,
            PlannedStatementKind::Insert(plan) => &plan.subqueries,
            PlannedStatementKind::Update(plan) => &plan.subqueries,
            PlannedStatementKind::Delete(plan) => &plan.subqueries,
        }
    }

    pub fn returning(&self) -> Option<&crate::Returning> {
        match &self.kind {
            PlannedStatementKind::Insert(plan) => plan.returning.as_ref(),
            PlannedStatementKind::Delete(plan) => plan.returning.as_ref(),
            PlannedStatementKind::Query { .. } | PlannedStatementKind::Update(_) => None,
        }
    }

    /// Returns the operator that produces the rows to send or write. INSERT … VALUES has none.
    pub fn input(&self) -> Option<&Node> {
        match &self.kind {
            PlannedStatementKind::Query { plan, .. } => Some(&plan.root),
            PlannedStatementKind::Insert(plan) => match &plan.source {
                InsertSource::Query(query) => Some(&query.root),
                InsertSource::Values(..) => None,
            },
            PlannedStatementKind::Update(plan) => Some(&plan.rows),
            PlannedStatementKind::Delete(plan) => Some(&plan.rows),
        }
    }

    /// Returns the expressions of VALUES, SET and ON DUPLICATE KEY UPDATE.
    pub fn assigned_values(&self) -> Vec<&Expr> {
        match &self.kind {
            PlannedStatementKind::Insert(plan) => {
                let rows = match &plan.source {
                    InsertSource::Values(rows, _) => &rows[..],
                    InsertSource::Query(_) => &[],
                };
                let updates = plan.on_duplicate.iter().flat_map(|plan| &plan.assignments);
                rows.iter()
                    .flatten()
                    .flatten()
                    .chain(updates.map(|update| &update.value))
                    .collect()
            }
            PlannedStatementKind::Update(plan) => {
                plan.assignments.iter().map(|update| &update.value).collect()
            }
            PlannedStatementKind::Query { .. } | PlannedStatementKind::Delete(_) => Vec::new(),
        }
    }

    pub fn calls_stored_functions(&self) -> bool {
        !self.variables.functions.is_empty()
    }

    /// Returns whether the statement performs at most one point read of a single key.
    pub fn reads_one_key(&self) -> bool {
        match &self.kind {
            PlannedStatementKind::Query { plan, subqueries } => {
                subqueries.is_empty() && plan.root.only_key().is_some()
            }
            _ => false,
        }
    }

    /// Returns whether the statement locks every key that it reads. That holds for INSERT … VALUES, and for
    /// an UPDATE, DELETE or locking read of one row by primary key. The statement must have no subqueries,
    /// and a written table must have no foreign keys.
    pub fn reads_what_it_locks(&self) -> bool {
        let (one_row, targets) = match &self.kind {
            PlannedStatementKind::Query { plan, .. } => {
                (self.has_locking_reads && plan.root.only_row().is_some(), &[][..])
            }
            PlannedStatementKind::Insert(plan) => {
                let alone = plan.table.info.foreign_keys.is_empty();
                (alone && matches!(plan.source, InsertSource::Values(..)), &[][..])
            }
            PlannedStatementKind::Update(plan) => (plan.rows.only_row().is_some(), &plan.targets[..]),
            PlannedStatementKind::Delete(plan) => (plan.rows.only_row().is_some(), &plan.targets[..]),
        };
        let mut tables = targets.iter().map(|target| &target.table.info);
        one_row && self.subqueries().is_empty() && tables.all(|table| table.foreign_keys.is_empty())
    }

    /// Returns whether the plan stays valid when the literals that the statement compares with `=`, assigns
    /// or inserts are replaced by parameters with arbitrary values. That holds for INSERT … VALUES and for
    /// statements that read at most one row by a unique key.
    pub fn suits_any_values(&self) -> bool {
        let rows = match &self.kind {
            _ if !self.subqueries().is_empty() || self.returning().is_some() => return false,
            PlannedStatementKind::Insert(plan) => return matches!(plan.source, InsertSource::Values(..)),
            PlannedStatementKind::Query { plan, .. } => &plan.root,
            PlannedStatementKind::Update(plan) => &plan.rows,
            PlannedStatementKind::Delete(plan) => &plan.rows,
        };
        // Comparisons with temporal values do not qualify, because a temporal literal is validated at
        // planning time and a parameter is not.
        let is_plain = |condition: &Expr| {
            matches!(
                condition.op,
                Op::CompareInt(_) | Op::Compare(_, Comparer::Int | Comparer::Bytes(_)) | Op::IsNull { .. }
            ) && condition.args.iter().all(|arg| arg.args.is_empty())
        };
        let mut suits = true;
        visit(rows, &mut |node| {
            suits &= match &node.kind {
                NodeKind::Table(scan) => {
                    let (AccessPath::Table { point, bounds } | AccessPath::Index { point, bounds, .. }) =
                        &scan.path;
                    *point
                        && bounds.iter().all(|bound| bound.points() == Some(1))
                        && scan.filter.iter().all(is_plain)
                }
                NodeKind::Project { .. }
                | NodeKind::Sort { .. }
                | NodeKind::Limit { .. }
                | NodeKind::IntoVariables { .. }
                | NodeKind::Cut { .. } => true,
                _ => false,
            }
        });
        suits
    }

    /// Returns whether the statement writes rows. In strict mode, invalid values are then errors rather than
    /// warnings.
    pub fn writes(&self) -> bool {
        !matches!(self.kind, PlannedStatementKind::Query { .. })
    }

    /// Returns whether the statement is an INSERT … VALUES that reads no rows, fails on a duplicate, and can be run a
    /// second time to confirm that duplicate. A second run of several rows leaves a larger AUTO_INCREMENT gap.
    pub fn is_repeatable_insert(&self) -> bool {
        let PlannedStatementKind::Insert(plan) = &self.kind else {
            return false;
        };
        let InsertSource::Values(rows, _) = &plan.source else {
            return false;
        };
        let table = &plan.table.info;
        // A row uses up a generated value for nothing if a unique key lacks that value.
        let may_waste_id = rows.len() == 1
            && counter_column(plan)
                .filter(|counter| !plan.columns.contains(counter))
                .is_some_and(|counter| {
                    let mut unique = table.indexes.iter().filter(|index| index.unique);
                    table.handle_column().is_some_and(|key| key.offset != counter)
                        || unique.any(|index| index.columns.iter().all(|part| part.offset != counter))
                });
        let handles_duplicates = plan.ignore || plan.replace || plan.on_duplicate.is_some();
        let has_effect = rows
            .iter()
            .flatten()
            .chain(&plan.defaults)
            .flatten()
            .any(Expr::has_effect);
        plan.subqueries.is_empty() && !handles_duplicates && !has_effect && !may_waste_id
    }

    /// Returns whether the statement inserts a single row, and has no value for an AUTO_INCREMENT column.
    pub fn inserts_one_row_without_explicit_id(&self) -> bool {
        let PlannedStatementKind::Insert(plan) = &self.kind else {
            return false;
        };
        matches!(&plan.source, InsertSource::Values(rows, None) if rows.len() == 1)
            && counter_column(plan).is_none_or(|counter| !plan.columns.contains(&counter))
    }

    /// Returns whether the statement has IGNORE, which turns invalid-value and duplicate-key errors into
    /// warnings.
    pub fn ignores(&self) -> bool {
        match &self.kind {
            PlannedStatementKind::Insert(plan) => plan.ignore,
            PlannedStatementKind::Update(plan) => plan.ignore,
            PlannedStatementKind::Delete(plan) => plan.ignore,
            PlannedStatementKind::Query { .. } => false,
        }
    }
}

/// The variables and stored functions that a statement references.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UsedVariables {
    /// The database and name of each view that the statement reads.
    pub views: std::collections::BTreeSet<(String, String)>,
    /// Whether the statement references any user variable.
    pub user: bool,
    /// The lowercase name of each referenced system variable, and whether the reference is to its global
    /// value.
    pub system: Vec<(String, bool)>,
    /// Every call of a stored function, including those in views and subqueries.
    pub functions: Vec<Arc<StoredFunctionCall>>,
    /// The database and name of each stored function that would replace a built-in of the plan, if it existed.
    pub absent_functions: Vec<(String, String)>,
}

impl UsedVariables {
    /// Returns whether the statement references any variable.
    pub fn any(&self) -> bool {
        self.user || !self.system.is_empty()
    }
}

/// A `*` or `t.*` in a select list, and the columns that it expands to.
#[derive(Debug, Clone, PartialEq)]
pub struct WildcardExpansion {
    /// The byte range of the wildcard in the statement's SQL text.
    pub place: std::ops::Range<usize>,
    /// The table name and column name of each expanded column, using the query's aliases.
    pub columns: Vec<(String, String)>,
}

/// The resolved parts of a query, by the start and the end of their SQL text.
pub type Resolutions = std::collections::BTreeMap<(usize, usize), Resolution>;

/// The meaning of a part of a query that depends on the columns that its tables have.
#[derive(Debug, Clone, PartialEq)]
pub enum Resolution {
    /// An unqualified column, with the alias of its table.
    Column { table: String, column: String },
    /// A name that denotes an item of the select list only because no table has such a column.
    Alias { name: String, expression: String },
    /// A NATURAL join, with its common columns.
    NaturalJoin(Vec<String>),
}
