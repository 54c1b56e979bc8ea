//! The SQL planner: binds a parsed statement and builds an optimized physical plan for it.
//!
//! The entry points are in `statement`, and return an [`ilmenite_plan::PlannedStatement`]. The planner gets
//! schemas, privileges and variables through [`PlanContext`] (see `context`), which never blocks. It has no
//! access to a session, a transaction or the store.
//!
//! # Modules
//!
//! - `binder` holds the state for one statement: a *block* for each SELECT, identified by its *level*, and a
//!   *source* for each entry in that block's FROM clause. Its submodules resolve tables, views, columns,
//!   aggregates and windows. `expr_format` extracts column names from expressions.
//! - `query` handles WITH, ORDER BY and LIMIT, and `select` plans one SELECT. `set_operations`,
//!   `recursive_cte` and `locking_reads` plan the remaining query forms. `dml` plans INSERT, UPDATE, DELETE
//!   and LOAD DATA.
//! - `rewrite` has the logical optimizations, such as predicate pushdown, subquery unnesting and
//!   decorrelation. `condition` analyzes predicates for them.
//! - `physical` selects access paths, the join order and join methods by cost. `hints` and
//!   `optimizer_switch` restrict its choices.
//! - `safety_limits` enforces `sql_safe_updates` and `max_join_size`.
//!
//! # Row layout
//!
//! A row has one *slot* for each column that the statement uses (see [`ilmenite_plan`]). Slots are allocated
//! as column names are resolved, so a scan decodes no unused columns.
//!
//! # Tests
//!
//! The tests are golden EXPLAIN scripts in `tests/golden`. `tests/plans/mock_context.rs` documents the script
//! syntax.

mod binder;
mod condition;
mod context;
mod dml;
mod expr_format;
mod hints;
mod locking_reads;
mod optimizer_switch;
mod physical;
mod query;
mod recursive_cte;
mod rewrite;
mod safety_limits;
mod select;
mod set_operations;
mod statement;

pub use binder::same_name;
pub use binder::view::{is_updatable, view_options};
pub use context::{PlanContext, PlanEnv, PlanMode};
pub use optimizer_switch::OptimizerSwitches;
pub use safety_limits::SafetyLimits;
pub use statement::{plan, plan_expression, plan_load};
