//! Helpers for declaring functions: `FuncDef` constructors, and result type rules that several functions
//! share.

use ilmenite_error::Result;
use ilmenite_kernel::time_format;
use ilmenite_kernel::types;
use ilmenite_types::{Collation, Datum, FieldType};

use crate::node::{Args, Coercibility, Expr, FuncDef, Purity, TypeFn};
use crate::options::BuildOptions;
use crate::typing::collation::string_type;

/// The result type and collation coercibility of a function call.
pub(super) type ResultType = Result<(FieldType, Coercibility)>;

/// The maximum argument count of a variadic function.
pub(super) const MANY: usize = usize::MAX;

pub(super) const fn pure(
    name: &'static str,
    min_args: usize,
    max_args: usize,
    ty: TypeFn,
    eval: fn(&Args<'_>) -> Result<Datum>,
) -> FuncDef {
    FuncDef {
        name,
        min_args,
        max_args,
        purity: Purity::Pure,
        ty,
        eval,
    }
}

pub(super) const fn of_calendar(
    name: &'static str,
    min_args: usize,
    max_args: usize,
    ty: TypeFn,
    eval: fn(&Args<'_>) -> Result<Datum>,
) -> FuncDef {
    let def = pure(name, min_args, max_args, ty, eval);
    FuncDef {
        purity: Purity::Calendar,
        ..def
    }
}

pub(super) const fn of_statement(
    name: &'static str,
    min_args: usize,
    max_args: usize,
    ty: TypeFn,
    eval: fn(&Args<'_>) -> Result<Datum>,
) -> FuncDef {
    let def = pure(name, min_args, max_args, ty, eval);
    FuncDef {
        purity: Purity::Statement,
        ..def
    }
}

pub(super) const fn volatile(
    name: &'static str,
    min_args: usize,
    max_args: usize,
    ty: TypeFn,
    eval: fn(&Args<'_>) -> Result<Datum>,
) -> FuncDef {
    let def = pure(name, min_args, max_args, ty, eval);
    FuncDef {
        purity: Purity::Volatile,
        ..def
    }
}

pub(super) const fn waiting(
    name: &'static str,
    min_args: usize,
    max_args: usize,
    ty: TypeFn,
    eval: fn(&Args<'_>) -> Result<Datum>,
) -> FuncDef {
    let def = pure(name, min_args, max_args, ty, eval);
    FuncDef {
        purity: Purity::Waiting,
        ..def
    }
}

pub(super) fn t_int(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::int(21), Coercibility::Numeric))
}

/// Returns an integer result type of at most ten digits. The width affects the types of enclosing
/// expressions: `FLOOR(x / y)` is an integer if the type of `x` is narrow, but a decimal if it is wide.
pub(super) fn t_short_int(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::int(11), Coercibility::Numeric))
}

pub(super) fn t_uint(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::uint(21), Coercibility::Numeric))
}

pub(super) fn t_bool(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::boolean(), Coercibility::Numeric))
}

pub(super) fn t_double(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::double(), Coercibility::Numeric))
}

/// Returns a string type of `LENGTH` characters in the connection's collation, for ASCII results such as
/// digits.
pub(super) fn t_ascii<const LENGTH: i32>(_: &mut [Expr], options: &BuildOptions) -> ResultType {
    of_connection(LENGTH, options)
}

pub(super) fn of_connection(flen: i32, options: &BuildOptions) -> ResultType {
    Ok((types::string(flen, options.collation), Coercibility::Coercible))
}

/// Returns the type of a temporal value formatted with the format string in the second argument.
pub(super) fn t_formatted(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    let flen = match args[1].const_value() {
        Some(Datum::Bytes(format)) => time_format::max_length(format),
        _ => types::text_length(&args[1].ty).saturating_mul(time_format::MAX_GROWTH),
    };
    let (ty, coercibility) = of_connection(flen, options)?;
    Ok((ty, coercibility.min(args[1].coercibility)))
}

/// Returns an upper bound for a length or repeat count argument: its value if it is constant, and otherwise
/// the maximum string length.
pub(super) fn count_of(arg: Option<&Expr>) -> i32 {
    match arg.and_then(Expr::const_value) {
        Some(Datum::Int(count)) => (*count).clamp(0, types::MAX_TEXT.into()) as i32,
        _ => types::MAX_TEXT,
    }
}

pub(super) fn t_system(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((
        types::string(288, Collation::UTF8MB3_GENERAL_CI),
        Coercibility::SystemConstant,
    ))
}

pub(super) fn t_binary(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    of_bytes(args.first().map_or(255, |a| types::text_length(&a.ty)))
}

/// Returns a binary string type of `flen` bytes. Like a literal, the result is coercible, so a column's
/// collation takes precedence.
pub(super) fn of_bytes(flen: i32) -> ResultType {
    Ok((types::binary(flen), Coercibility::Coercible))
}

/// Returns a string type with the length and collation of the first argument.
pub(super) fn t_first(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let flen = types::text_length(&args[0].ty);
    string_type(&[&args[0]], flen, "function")
}

/// Returns a string type with the total length and the common collation of all arguments.
pub(super) fn t_sum(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let flen = args
        .iter()
        .fold(0i32, |sum, a| sum.saturating_add(types::text_length(&a.ty)));
    let refs: Vec<&Expr> = args.iter().collect();
    string_type(&refs, flen, "concat")
}

/// Returns a string type of maximum length with the collation of the first argument.
pub(super) fn t_long_first(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    string_type(&[&args[0]], types::MAX_TEXT, "function")
}

pub(super) fn t_date(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::date(), Coercibility::Numeric))
}

pub(super) fn t_json(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((types::json(), Coercibility::Implicit))
}
