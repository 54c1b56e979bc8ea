//! Compiles SQL expressions from the parser's AST into typed trees, and evaluates them with MySQL's
//! semantics.
//!
//! The modules, in the order in which data flows through them (AST → `build` → `Expr` → `eval` → value):
//!
//! 1. Inputs. `options.rs` holds the session settings that affect compilation. `scope.rs` is the name
//!    resolution interface, which the planner implements.
//! 2. `build` compiles the AST into nodes, with one file for each kind of syntax, and folds constants.
//!    `sort_order.rs` turns an ORDER BY item into sort keys.
//! 3. `typing` does type inference: it selects the operator for the operand types, inserts implicit casts,
//!    and derives the collation and the result type.
//! 4. `node.rs` defines the compiled form, `Expr`: an operator with its operands and type. All typing
//!    decisions are made at compile time, not per row. `display.rs` formats an expression, `equal.rs`
//!    compares two expressions, and `nullability.rs` infers nullability.
//! 5. `eval` evaluates an `Expr` for one row. It evaluates the operands and passes their values to a kernel
//!    or a function. The kernels and the evaluation context are in [`ilmenite_kernel`].
//! 6. `func` is the registry of built-in functions, with the result type and implementation of each.
//!    `stored_function.rs` evaluates calls of all other functions.
//! 7. `agg` implements aggregate calls, their accumulators and group keys. `json_table.rs` and
//!    `json_value.rs` implement `JSON_TABLE` and `JSON_VALUE`.
//! 8. `vectorized` evaluates expressions and aggregates over batches of rows.
//!
//! To add a function, add an entry to `FUNCTIONS` in a file under `func`, write the `fn` that the entry
//! names, and add test cases under `src/tests/values`.

mod agg;
mod build;
mod collation_use;
pub mod declared_type;
mod detach;
mod display;
mod equal;
mod eval;
mod func;
mod hashed_lists;
mod json_elements;
mod json_table;
mod json_value;
mod node;
mod nullability;
mod options;
mod parameter_types;
mod scope;
mod sort_order;
mod stored_function;
#[cfg(test)]
mod tests;
mod text_form;
mod typing;
pub mod units;
pub mod vectorized;
mod window;

pub use agg::{call::AggregateCall, call::AggregateKind, key::append_group_key, state::AggregateState};
pub use build::{ExprBuilder, words_of_call};
pub use detach::detach;
pub use func::{SearchArea, SpatialSearch, function_names, hides_stored_function, metric_of_function};
pub use ilmenite_fulltext::SearchMode;
pub use json_elements::RequiredElements;
pub use json_table::JsonTable;
pub use node::{Coercibility, Expr, Op, SubqueryUse};
pub use options::{BuildOptions, ExprUse};
pub use parameter_types::ParameterTypes;
pub use scope::{BoundSubquery, ColumnName, NoColumns, Scope};
pub use sort_order::SortOrder;
pub use text_form::TextForm;
pub use typing::assignment::assigned;
pub use typing::cast::coerced;
pub use typing::collation::common_type;
pub use typing::compare::comparison;
pub use typing::mixed_strings::in_encoding_of;
pub use window::{
    Frame, FrameBound, UNNAMED_WINDOW, WindowCall, WindowFunction, frame_rows, is_frame_offset,
};

// The kernel items that callers need in order to evaluate expressions and to use their results.
pub use ilmenite_kernel::arith::{ArithOp, NumberKind};
pub use ilmenite_kernel::assign::convert_for_column;
pub use ilmenite_kernel::assign::fast_path::FastTextConverter;
pub use ilmenite_kernel::blocking_calls::RecordedCalls;
pub use ilmenite_kernel::compare::{CmpOp, Comparer};
pub use ilmenite_kernel::context::{
    DeferredWarnings, EvalContext, Gtids, LockWait, SequenceFuture, Sequences, StatementFacts, Subqueries,
    SubqueryId, UserLocks, UserNames, UserVariable, Variables,
};
pub use ilmenite_kernel::mode::SqlMode;
pub use ilmenite_kernel::stored_functions::{FunctionFuture, StoredFunctionCall, StoredFunctions};
pub use ilmenite_kernel::value::{self, text_of};
