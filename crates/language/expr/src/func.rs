//! The registry of built-in functions. Each submodule declares and implements one group of functions.

mod args;
mod clock;
mod crypt;
mod date;
mod define;
mod encode;
mod fsp;
mod inet_uuid;
mod info;
mod json;
mod json_schema;
mod json_search;
mod locale;
mod math;
mod misc;
mod regexp;
mod sequence;
pub(crate) mod string;
mod string_types;
mod time;

use std::collections::HashMap;
use std::sync::LazyLock;

use ilmenite_error::{Error, Result};

use crate::node::{Expr, FuncDef, Op};
use crate::options::BuildOptions;

pub(crate) use json::JSON_CONTAINS;
pub(crate) use json_search::{JSON_OVERLAPS, MEMBER_OF};

static BY_NAME: LazyLock<HashMap<&'static str, &'static FuncDef>> = LazyLock::new(|| {
    let tables = [
        string::FUNCTIONS,
        regexp::FUNCTIONS,
        encode::FUNCTIONS,
        math::FUNCTIONS,
        clock::FUNCTIONS,
        date::FUNCTIONS,
        time::FUNCTIONS,
        json::FUNCTIONS,
        json_search::FUNCTIONS,
        json_schema::FUNCTIONS,
        misc::FUNCTIONS,
        crypt::FUNCTIONS,
        inet_uuid::FUNCTIONS,
        info::FUNCTIONS,
        sequence::FUNCTIONS,
    ];
    tables.into_iter().flatten().map(|def| (def.name, def)).collect()
});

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
    let (ty, coercibility) = (def.ty)(&mut args, options)?;
    Ok(Expr::new(Op::Func(def), args, ty).with_coercibility(coercibility))
}

/// Returns all registered functions.
#[cfg(test)]
pub(crate) fn all() -> impl Iterator<Item = &'static FuncDef> {
    BY_NAME.values().copied()
}
