//! Operator kernels: functions that compute on datums and an evaluation context, and do not depend on `Expr`.

pub(crate) mod arith;
pub(crate) mod assign;
pub(crate) mod binary_bitwise;
pub(crate) mod cast;
pub(crate) mod compare;
pub(crate) mod like;
pub(crate) mod regex;
pub(crate) mod search;
pub(crate) mod time_arith;
pub(crate) mod time_format;
pub(crate) mod time_unit;
