//! The SQL planner: binds a parsed statement and builds an optimized physical plan for it.
//!
//! The entry points are in `statement`, and return a [`PlannedStatement`]. The planner gets schemas,
//! privileges and variables through [`PlanContext`] (see `context`), which never blocks. It has no access to
//! a session, a transaction or the store.
//!
//! # Modules
//!
//! - `binder` holds the state for one statement: a *block* for each SELECT, identified by its *level*, and a
//!   *source* for each entry in that block's FROM clause. Its submodules resolve tables, views, columns,
//!   aggregates and windows. `privilege` defines the privileges that binding checks.
//! - `query` handles WITH, ORDER BY and LIMIT, and `select` plans one SELECT. `set_operations`,
//!   `recursive_cte` and `locking_reads` plan the remaining query forms. `dml` plans INSERT, UPDATE, DELETE
//!   and LOAD DATA.
//! - `rewrite` has the logical optimizations, such as predicate pushdown, subquery unnesting and
//!   decorrelation. `condition` analyzes predicates for them.
//! - `physical` selects access paths, the join order and join methods by cost, and defines the operator tree.
//!   `hints` and `optimizer_switch` restrict its choices.
//! - `explain` and `expr_format` format a plan for EXPLAIN, and `digest` computes plan digests.
//! - `custom_plan` decides when a cached plan should be replaced by one for the actual parameter values.
//! - `safety_limits` enforces `sql_safe_updates` and `max_join_size`.
//!
//! # Row layout
//!
//! A row is a vector of datums, with one *slot* for each column that the statement uses. Slots are allocated
//! as column names are resolved, so a scan decodes no unused columns. Within one SELECT, all operators
//! between FROM and the aggregation (or the projection) share one row layout, and each fills in the slots of
//! its own tables.
//!
//! # Tests
//!
//! The tests are golden EXPLAIN scripts in `tests/golden`. `tests/plans/mock_context.rs` documents the script
//! syntax.

mod binder;
mod condition;
mod context;
mod custom_plan;
mod digest;
mod dml;
mod explain;
mod expr_format;
mod hints;
mod lock_mode;
mod locking_reads;
mod optimizer_switch;
mod physical;
mod privilege;
mod query;
mod recursive_cte;
mod rewrite;
mod safety_limits;
mod select;
mod set_operations;
mod spans;
mod statement;

pub use crate::binder::from::split_name;
pub use crate::binder::view::is_updatable;
pub use binder::same_name;
pub use condition::EvalRequirements;
pub use context::{
    PlanContext, PlanEnv, PlanMode, PrivilegeChecker, ResolvedTable, ResolvedView, UsedVariables,
    VirtualColumn, VirtualTable, WildcardExpansion, virtual_schema,
};
pub use digest::PlanStep;
pub use dml::plan::{
    AssignmentPlan, DeletePlan, InsertPlan, InsertSource, LiteralRows, LoadItem, LoadPlan, OnDuplicatePlan,
    RowCheck, TargetTable, UpdatePlan,
};
pub use explain::{ExplainRow, explain};
pub use lock_mode::{LockMode, LockWait};
pub use optimizer_switch::OptimizerSwitches;
pub use physical::candidates::Candidate;
pub use physical::key_ranges::{BytesRange, KeyBuilder};
pub use physical::node::*;
pub use physical::partition_pruning::PartitionedScan;
pub use physical::range_analysis::ColumnBound;
pub use physical::scan_decoders::{EntryReader, ScanDecoders};
pub use privilege::{Privilege, PrivilegeExtent};
pub use query::limit_number;
pub use safety_limits::SafetyLimits;
pub use statement::{PlannedStatement, PlannedStatementKind, plan, plan_expression, plan_load};
