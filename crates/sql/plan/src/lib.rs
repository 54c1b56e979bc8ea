//! The physical plan of a statement, which the planner builds and the executor runs.
//!
//! A [`PlannedStatement`] holds a query or DML plan, whose operators form a tree of [`Node`]s. This crate
//! makes no optimizer decisions. It has the plan's types, and the code that interprets a finished plan.
//!
//! # Modules
//!
//! - `statement`, `dml` and `node` define the plan, and `lock_mode` the locking clause of a query.
//!   [`traversal`] visits the operators.
//! - `table` defines the tables and views that a plan refers to. `privilege` defines the privileges that a
//!   statement needs on them.
//! - `column_bound` defines the bounds of a scan, whose values may come from parameters or outer rows. At
//!   execution time, `key_ranges` encodes them as key ranges with the help of `bound_conversion` and `spans`,
//!   and `partition_pruning` selects the partitions to read. `scan_decoders` decodes what the scan returns.
//! - [`expr_analysis`] finds what an expression needs for its evaluation.
//! - `custom_plan` decides when a cached plan should be replaced by one for the actual parameter values,
//!   using `selectivity`. `full_scan_fallback` lets an index join switch to a table scan.
//! - `index_probes` names the key ranges that are counted before a plan is trusted.
//! - `pushdown` chooses at execution time the operators that the store's coprocessor evaluates.
//! - `explain` and `expr_format` format a plan for EXPLAIN, and `digest` computes plan digests.
//!
//! # Row layout
//!
//! A row is a vector of datums, with one *slot* for each column that the statement uses. Within one SELECT,
//! all operators between FROM and the aggregation (or the projection) share one row layout, and each fills in
//! the slots of its own tables.
//!
//! # Tests
//!
//! This crate's tests compare key ranges and partition pruning with a model. Whole plans come only from the
//! planner, so its golden EXPLAIN scripts test the rest.

mod bound_conversion;
mod column_bound;
mod custom_plan;
mod digest;
mod dml;
mod explain;
pub mod expr_analysis;
mod expr_format;
mod full_scan_fallback;
mod index_probes;
mod key_ranges;
mod lock_mode;
mod node;
mod partition_pruning;
mod privilege;
mod pushdown;
mod scan_decoders;
mod selectivity;
mod spans;
mod statement;
mod table;
pub mod traversal;

pub use column_bound::{ColumnBound, Interval, IntervalEndpoint, is_exact, like_prefix, pinned};
pub use digest::PlanStep;
pub use dml::{
    AssignmentPlan, DeletePlan, InsertPlan, InsertSource, LiteralRows, LoadItem, LoadPlan, OnDuplicatePlan,
    Returning, RowCheck, TargetTable, UpdatePlan,
};
pub use explain::{ExplainRow, explain};
pub use expr_analysis::EvalRequirements;
pub use expr_format::expr_text;
pub use index_probes::{IndexProbe, ProbedRange};
pub use key_ranges::{BytesRange, KeyBuilder, handle_behind, has_unsigned_handle};
pub use lock_mode::{LockMode, LockWait};
pub use node::*;
pub use partition_pruning::{PartitionedScan, ids_of, named_partitions};
pub use privilege::{Privilege, PrivilegeChecker, PrivilegeExtent};
pub use pushdown::{AggregatePushdown, Pushdown, Reduction, RowKeyBuilder};
pub use scan_decoders::{EntryReader, ScanDecoders};
pub use selectivity::part_within;
pub use statement::{
    PlannedStatement, PlannedStatementKind, Resolution, Resolutions, UsedVariables, WildcardExpansion,
};
pub use table::{ResolvedTable, ResolvedView, VirtualColumn, VirtualTable, virtual_schema};
