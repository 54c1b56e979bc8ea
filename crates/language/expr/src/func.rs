//! The registry of built-in functions. Each submodule declares and implements one group of functions.

mod args;
mod clock;
mod crypt;
mod date;
mod define;
mod encode;
mod fsp;
mod gtid;
mod inet_uuid;
mod info;
mod json;
mod json_schema;
mod json_search;
mod local_time;
mod locale;
mod math;
mod misc;
mod regexp;
mod sequence;
mod spatial;
pub(crate) mod string;
mod string_types;
mod time;
pub(crate) mod vector;
pub(crate) mod xml;

use std::collections::HashMap;
use std::sync::LazyLock;

use ilmenite_error::{Error, Result};

use crate::agg::call::AggregateKind;
use crate::node::{Expr, FuncDef, Op};
use crate::options::BuildOptions;
use crate::typing::{cast, collation, parameter};
use crate::window::WindowFunction;
pub use spatial::search::{SearchArea, SpatialSearch};
pub use vector::metric_of_function;

pub(crate) use json::JSON_CONTAINS;
pub(crate) use json_search::{JSON_OVERLAPS, MEMBER_OF};

/// The registered functions, each table with the category under which the manual lists it.
static TABLES: &[(&str, &[FuncDef])] = &[
    ("String", string::FUNCTIONS),
    ("Regular expression", regexp::FUNCTIONS),
    ("Encoding and hashing", encode::FUNCTIONS),
    ("Numeric", math::FUNCTIONS),
    ("Date and time", clock::FUNCTIONS),
    ("Date and time", date::FUNCTIONS),
    ("Date and time", time::FUNCTIONS),
    ("JSON", json::FUNCTIONS),
    ("JSON", json_search::FUNCTIONS),
    ("JSON", json_schema::FUNCTIONS),
    ("Spatial", spatial::FUNCTIONS),
    ("Spatial", spatial::analysis::FUNCTIONS),
    ("Vector", vector::FUNCTIONS),
    ("XML", xml::FUNCTIONS),
    ("Miscellaneous", misc::FUNCTIONS),
    ("Encryption", crypt::FUNCTIONS),
    ("IP address and UUID", inet_uuid::FUNCTIONS),
    ("Session and server", info::FUNCTIONS),
    ("Session and server", gtid::FUNCTIONS),
    ("Sequence", sequence::FUNCTIONS),
];

static BY_NAME: LazyLock<HashMap<&'static str, &'static FuncDef>> = LazyLock::new(|| {
    let functions = TABLES.iter().flat_map(|(_, table)| *table);
    functions.map(|def| (def.name, def)).collect()
});

/// Lists the category and name of every registered, aggregate and window function. Functions that the builder
/// compiles to operators, such as `IF` and `CAST`, are not included.
pub fn function_names() -> impl Iterator<Item = (&'static str, &'static str)> {
    let scalar = TABLES
        .iter()
        .flat_map(|(category, table)| table.iter().map(|def| (*category, def.name)));
    let aggregate = AggregateKind::NAMES.iter().map(|(name, _)| ("Aggregate", *name));
    let window = WindowFunction::NAMES.iter().map(|(name, _)| ("Window", *name));
    scalar.chain(aggregate).chain(window)
}

/// Returns whether `name` is a built-in function that MySQL 8.4 or an earlier release lacks. Applications may have
/// a stored function of that name, which therefore takes precedence.
pub(crate) fn is_extension(name: &str) -> bool {
    let names = vector::FUNCTIONS
        .iter()
        .chain(sequence::FUNCTIONS)
        .chain(spatial::analysis::FUNCTIONS)
        .map(|def| def.name);
    names
        .chain([
            "TIDB_VERSION",
            "UUID_V4",
            "UUID_V7",
            "ST_TOUCHES",
            "ST_CROSSES",
            "ST_OVERLAPS",
        ])
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns whether an unqualified call of `name` is built in, even if a stored function has that name.
pub fn hides_stored_function(name: &str) -> bool {
    !is_extension(name) && function_names().any(|(_, built_in)| built_in.eq_ignore_ascii_case(name))
}

/// Looks up a function by its upper-case name.
pub(crate) fn find(name: &str) -> Option<&'static FuncDef> {
    BY_NAME.get(name).copied()
}

/// Compiles a call of `def`. Fails with error 1582 if the number of arguments is wrong.
pub(crate) fn build(def: &'static FuncDef, mut args: Vec<Expr>, options: &BuildOptions) -> Result<Expr> {
    let reading = &info::READ_LAST_INSERT_ID;
    let def = if args.is_empty() && def.name == reading.name {
        reading
    } else {
        def
    };
    if !(def.min_args..=def.max_args).contains(&args.len()) {
        return Err(Error::wrong_param_count(def.name));
    }
    prepare_compared(def, &mut args);
    let (ty, coercibility) = (def.ty)(&mut args, options)?;
    Ok(Expr::new(Op::Func(def), args, ty).with_coercibility(coercibility))
}

/// Converts the parameters of a function that compares its arguments with each other.
fn prepare_compared(def: &FuncDef, args: &mut [Expr]) {
    let compared = match def.name {
        "FIELD" | "INTERVAL" => {
            parameter::derive_among(&mut *args);
            args
        }
        "FIND_IN_SET" | "INSTR" | "LOCATE" | "STRCMP" => &mut args[..2],
        name if name.starts_with("REGEXP_") => &mut args[..2],
        _ => return,
    };
    if let Ok(common) = collation::of_operands(&compared.iter().collect::<Vec<_>>(), def.name) {
        compared
            .iter_mut()
            .for_each(|arg| cast::escape_invalid(arg, common));
    }
}

/// Returns all registered functions.
#[cfg(test)]
pub(crate) fn all() -> impl Iterator<Item = &'static FuncDef> {
    BY_NAME.values().copied()
}
