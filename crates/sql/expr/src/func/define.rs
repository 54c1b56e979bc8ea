//! How the table of functions is written: definitions, and the result types that several functions share.

use ilmenite_error::Result;
use ilmenite_types::{Collation, Datum, FieldType};

use crate::kernel::time_format;
use crate::node::{Args, Coercibility, Expr, FuncDef, Purity, TypeFn};
use crate::options::BuildOptions;
use crate::types;
use crate::typing::collation::string_type;

/// What a function's result is, and how strong its collation.
pub(super) type Typed = Result<(FieldType, Coercibility)>;

/// More arguments than any call can have.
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

pub(super) fn t_int(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::int(21), Coercibility::Numeric))
}

/// Of ten digits at most: FLOOR of a quotient of it is an integer, where that of a longer one is a decimal.
pub(super) fn t_short_int(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::int(11), Coercibility::Numeric))
}

pub(super) fn t_uint(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::uint(21), Coercibility::Numeric))
}

pub(super) fn t_bool(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::boolean(), Coercibility::Numeric))
}

pub(super) fn t_double(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::double(), Coercibility::Numeric))
}

/// Text of digits and the like, in the connection's collation.
pub(super) fn t_ascii<const LENGTH: i32>(_: &mut [Expr], options: &BuildOptions) -> Typed {
    of_connection(LENGTH, options)
}

pub(super) fn of_connection(flen: i32, options: &BuildOptions) -> Typed {
    Ok((types::string(flen, options.collation), Coercibility::Coercible))
}

/// A time under the format that is the second argument.
pub(super) fn t_formatted(args: &mut [Expr], options: &BuildOptions) -> Typed {
    let flen = match args[1].const_value() {
        Some(Datum::Bytes(format)) => time_format::max_length(format),
        _ => types::text_length(&args[1].ty).saturating_mul(time_format::MAX_GROWTH),
    };
    let (ty, coercibility) = of_connection(flen, options)?;
    Ok((ty, coercibility.min(args[1].coercibility)))
}

/// The most that an argument says which counts characters or times.
pub(super) fn count_of(arg: Option<&Expr>) -> i32 {
    match arg.and_then(Expr::const_value) {
        Some(Datum::Int(count)) => (*count).clamp(0, types::MAX_TEXT.into()) as i32,
        _ => types::MAX_TEXT,
    }
}

pub(super) fn t_system(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((
        types::string(288, Collation::UTF8MB3_GENERAL_CI),
        Coercibility::SystemConstant,
    ))
}

pub(super) fn t_binary(args: &mut [Expr], _: &BuildOptions) -> Typed {
    of_bytes(args.first().map_or(255, |a| types::text_length(&a.ty)))
}

/// Bytes that a function makes give way to a column's collation, as those of a literal do.
pub(super) fn of_bytes(flen: i32) -> Typed {
    Ok((types::binary(flen), Coercibility::Coercible))
}

/// Text as long as the first argument, in its collation.
pub(super) fn t_first(args: &mut [Expr], _: &BuildOptions) -> Typed {
    let flen = types::text_length(&args[0].ty);
    string_type(&[&args[0]], flen, "function")
}

/// Text as long as all arguments together, in the collation they agree on.
pub(super) fn t_sum(args: &mut [Expr], _: &BuildOptions) -> Typed {
    let flen = args
        .iter()
        .fold(0i32, |sum, a| sum.saturating_add(types::text_length(&a.ty)));
    let refs: Vec<&Expr> = args.iter().collect();
    string_type(&refs, flen, "concat")
}

/// Long text in the collation of the first argument.
pub(super) fn t_long_first(args: &mut [Expr], _: &BuildOptions) -> Typed {
    string_type(&[&args[0]], types::MAX_TEXT, "function")
}

pub(super) fn t_date(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::date(), Coercibility::Numeric))
}

pub(super) fn t_json(_: &mut [Expr], _: &BuildOptions) -> Typed {
    Ok((types::json(), Coercibility::Implicit))
}
