//! From the parser's tree to a plan: names, conditions, access paths, joins.
//!
//! Planning asks the world around it through [`PlanContext`] (`context`), which waits for nothing, and gives a [`Planned`]
//! (`statement`, the door). Nothing here knows a session, a transaction or a store.
//!
//! - `binder`: what is known while one statement is read: a *block* for each of its SELECTs, with the *sources* of its FROM;
//!   `from` fills in the sources and gives their joins (`tree`), `resolve` says what a name in an expression means, in the block or in those around it,
//!   `view` takes views apart, `derived` plans queries in FROM with what is asked of their rows, `json_table` is one without a table, `window` says what named windows are, `aggregates` whose rows an aggregate is computed over; `names` is a block as expressions are built over it;
//! - `query`: a query with what stands after its body; `sets`: set operations; `recursive`: CTEs that read themselves; `select`: one SELECT, clause by clause; `dml`: INSERT,
//!   UPDATE, DELETE, LOAD DATA; `defaults`: what columns are when nothing is said of them;
//! - `join`: FROM and WHERE as a plan, conditions pushed down and joins put in order; `condition` looks into conditions;
//! - `access`: how one table is read, by the key that costs least (`cost`, and `estimate` where its values are known); `indexed`, `arrays`: what indexes have computed;
//!   `ranges`: which conditions bound a key's columns;
//! - `node`: the plan, a tree of operators (`ops` puts them over each other); `explain` writes it out, `text` its expressions; `candidates`: what else was weighed;
//! - `readers`: what a scan reads with, worked out once for a plan; `keys`: when the plan runs, the key ranges that its
//!   bounds come to; `bounds`: a bound as a value of the column;
//! - `partitions`: which partitions of a table a scan reads;
//! - `guard`: which plans a session wants refused; `hints`: what comments ask of joins and indexes; `switches`: which optimisations are on;
//! - `digest`: the outline of a plan, by which two plans of a statement are told apart; `kept`: when one that is kept gives way to another;
//! - `privilege`: the rights there are, since binding asks for them.
//!
//! A plan's rows are vectors of datums, one *slot* for each column the statement really uses: slots are given out as names
//! are met, so that a scan decodes nothing else. All operators between FROM and the grouping (or the projection) of one
//! SELECT share one layout; each fills in its own tables' slots.
//!
//! Tests are golden scripts of EXPLAIN: `tests/golden`, and `tests/plans/world.rs` for what a script may say.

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
pub use condition::Needs;
pub use context::{
    PlanContext, PlanEnv, PlanMode, Rights, Star, TableUse, UsedVariables, ViewUse, VirtualColumn,
    VirtualTable, virtual_schema,
};
pub use digest::PlanStep;
pub use dml::plan::{
    AssignmentPlan, DeletePlan, InsertPlan, InsertSource, LiteralRows, LoadItem, LoadPlan, OnDuplicatePlan,
    RowCheck, TargetTable, UpdatePlan,
};
pub use explain::{ExplainRow, explain};
pub use from::split_name;
pub use guard::Guards;
pub use keys::{BytesRange, KeyBuilder};
pub use lock_mode::{LockMode, LockWait};
pub use node::*;
pub use partitions::PartitionedScan;
pub use privilege::{Extent, Privilege};
pub use query::limit_number;
pub use ranges::ColumnBound;
pub use readers::{EntryReader, Readers};
pub use statement::{Planned, PlannedKind, plan, plan_expression, plan_load};
pub use switches::Switches;
pub use view::is_updatable;
