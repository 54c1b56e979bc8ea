//! Rewrites that replace part of a query with an equivalent form that is cheaper to execute.
//!
//! There is no separate logical plan, so the binder calls these passes while it plans a query block.

pub(crate) mod aggregate_pushdown;
pub(crate) mod decorrelation;
pub(crate) mod derived_table_merge;
pub(crate) mod exists_to_in;
pub(crate) mod generated_column_substitution;
pub(crate) mod join_predicate_pushdown;
pub(crate) mod lazy_in_subquery;
pub(crate) mod limit_pushdown;
pub(crate) mod logical_rewrites;
pub(crate) mod outer_join_elimination;
pub(crate) mod semi_join_reorder;
pub(crate) mod semi_to_inner_join;
pub(crate) mod subquery_flattening;
pub(crate) mod subquery_predicates;
pub(crate) mod subquery_unnesting;
