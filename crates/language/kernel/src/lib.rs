//! Implements MySQL's operators and conversions on values. Nothing here depends on syntax trees or compiled
//! expressions: `ilmenite-expr` selects a kernel at compile time, and passes it the operand values of each
//! row.
//!
//! The modules, from the lowest layer to the highest:
//!
//! 1. [`mode`] defines the SQL mode, and [`types`] classifies and constructs result types.
//! 2. [`context`] holds the state that evaluation needs besides the operands: the statement's time, session
//!    values and warnings. Evaluation is synchronous, so [`blocking_calls`] handles functions that must
//!    block, such as `SLEEP` and the calls in [`stored_functions`].
//! 3. [`value`] converts implicitly between value types, and raises MySQL's warnings.
//! 4. The kernels compute the results:
//!    - Numbers and comparison: [`arith`], [`binary_bitwise`] and [`compare`].
//!    - Strings: [`like`], [`regex`], [`search`] and [`cipher`].
//!    - Dates and times: [`time_arith`], [`time_format`] and [`time_unit`].
//!    - Conversion to a given type: [`cast`] for `CAST`, and [`assign`] for storing a value in a column.

pub mod arith;
pub mod assign;
pub mod binary_bitwise;
pub mod blocking_calls;
pub mod cast;
pub mod cipher;
pub mod compare;
pub mod context;
pub mod like;
pub mod mode;
pub mod prepared_values;
pub mod regex;
pub mod search;
pub mod stored_functions;
pub mod time_arith;
pub mod time_format;
pub mod time_unit;
pub mod types;
pub mod value;
