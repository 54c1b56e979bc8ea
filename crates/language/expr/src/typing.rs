//! Type inference: builds nodes from compiled operands, inserting implicit casts and deriving result types.

pub(crate) mod arith;
pub(crate) mod assignment;
pub(crate) mod cast;
pub(crate) mod collation;
pub(crate) mod compare;
pub(crate) mod control_flow;
mod fixed_scale;
pub(crate) mod mixed_strings;
pub(crate) mod parameter;
pub(crate) mod pattern;
pub(crate) mod temporal_operands;
pub(crate) mod time;
