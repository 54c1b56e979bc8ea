//! The SQL planner: binds a parsed statement and builds an optimized physical plan for it.
//!
//! The entry points are in `statement`, and return an [`ilmenite_plan::PlannedStatement`]. The planner gets
//! schemas, privileges and variables through [`PlanContext`] (see `context`), which never blocks. It has no
//! access to a session, a transaction or the store.
//!
//! # Stages
//!
//! 1. `binder` resolves the names, types and privileges of the syntax tree, once, and builds a `logical` plan.
//! 2. `rewrite` applies a fixed list of rewrites to that plan, such as predicate pushdown and subquery unnesting.
//! 3. `physical` selects access paths, the join order and join methods by cost.
//!
//! `condition` analyzes predicates for all stages, `optimizer_switch` disables optimizations, and `safety_limits`
//! enforces `sql_safe_updates` and `max_join_size` on the finished plan.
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
mod logical;
mod optimizer_switch;
mod physical;
mod rewrite;
mod safety_limits;
mod statement;

pub use binder::block_scope::type_of_value;
pub use binder::view::{is_updatable, view_options};
pub use context::{PlanContext, PlanEnv, PlanMode};
pub use logical::source::same_name;
pub use optimizer_switch::OptimizerSwitches;
pub use physical::plan_cost::plan_cost;
pub use rewrite::rewrite_names;
pub use safety_limits::SafetyLimits;
pub use statement::{plan, plan_expression, plan_load};
