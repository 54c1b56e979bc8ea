//! The SQL planner: binds a parsed statement and builds an optimized physical plan for it.
//!
//! The entry points are in `statement`, and return a [`PlannedStatement`]. The planner gets schemas, privileges and
//! variables through [`PlanContext`] (see `context`), which never blocks. It has no access to a session, a
//! transaction or the store.
//!
//! # Modules
//!
//! Binding:
//! - `binder` holds the state for one statement: a *block* for each SELECT, identified by its *level*, and a
//!   *source* for each entry in that block's FROM clause.
//! - `from` adds the sources and builds the join tree (`tree`). `view`, `derived` and `json_table` handle
//!   views, derived tables and JSON_TABLE.
//! - `resolve` resolves column names and binds subqueries, and `names` exposes a block to the expression
//!   builder. `aggregates` assigns each aggregate to its query, and `window` resolves named windows.
//! - `privilege` defines the privileges that binding checks.
//!
//! Statements:
//! - `query` handles WITH, ORDER BY and LIMIT, and `select` plans one SELECT. `sets` plans set operations,
//!   `recursive` plans recursive CTEs, and `locks` plans nested locking reads.
//! - `dml` plans INSERT, UPDATE, DELETE and LOAD DATA, with column defaults from `defaults`.
//!
//! Optimization:
//! - `join` performs predicate pushdown, subquery unnesting and join reordering. `condition` analyzes
//!   predicates.
//! - `access` selects each table's access path, using `cost` for the cost model and `estimate` for
//!   cardinality estimation.
//! - `ranges` derives key ranges from predicates, and `partitions` prunes partitions. `indexed` and `arrays`
//!   match predicates to expression indexes and multi-valued indexes.
//! - `hints` applies optimizer hints, and `switches` implements `optimizer_switch`.
//!
//! Plans:
//! - `node` defines the operator tree, and `ops` has helpers that build it.
//! - `readers` precomputes each scan's decoders. At execution time, `keys` builds the encoded key ranges,
//!   using `bounds` to convert values to column types.
//! - `explain` and `text` format a plan for EXPLAIN, and `candidates` records the alternatives that were
//!   considered.
//! - `digest` computes plan digests, and `kept` decides when a cached plan should be replaced by a custom
//!   plan.
//! - `guard` enforces `sql_safe_updates` and `max_join_size`.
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
//! The tests are golden EXPLAIN scripts in `tests/golden`. `tests/plans/world.rs` documents the script
//! syntax.

mod access;
mod aggregates;
mod arrays;
mod binder;
mod bounds;
mod candidates;
mod condition;
mod context;
mod copy;
mod cost;
mod defaults;
mod derived;
mod digest;
mod dml;
mod estimate;
mod explain;
mod from;
mod guard;
mod hints;
mod indexed;
mod inputs;
mod join;
mod json_table;
mod kept;
mod keys;
mod lock_mode;
mod locks;
mod names;
mod node;
mod ops;
mod partitions;
mod privilege;
mod query;
mod ranges;
mod readers;
mod recursive;
mod resolve;
mod select;
mod sets;
mod spans;
mod statement;
mod switches;
mod text;
mod tree;
mod view;
mod window;

pub use binder::same_name;
pub use candidates::Candidate;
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
pub use from::split_name;
pub use guard::SafetyLimits;
pub use keys::{BytesRange, KeyBuilder};
pub use lock_mode::{LockMode, LockWait};
pub use node::*;
pub use partitions::PartitionedScan;
pub use privilege::{Privilege, PrivilegeExtent};
pub use query::limit_number;
pub use ranges::ColumnBound;
pub use readers::{EntryReader, ScanDecoders};
pub use statement::{PlannedStatement, PlannedStatementKind, plan, plan_expression, plan_load};
pub use switches::OptimizerSwitches;
pub use view::is_updatable;
