//! Result types of the string functions. Each length must be an upper bound, because table columns and keys
//! are derived from these types.

use ilmenite_kernel::types;

use super::define::{ResultType, count_of, of_connection, t_short_int, t_sum};
use crate::node::{Coercibility, Expr};
use crate::options::BuildOptions;
use crate::typing::{cast, collation};

fn length(arg: &Expr) -> i32 {
    types::text_length(&arg.ty)
}

/// Returns a string type of length `flen` with the collation of the first argument.
fn as_first(args: &[Expr], flen: i32) -> ResultType {
    collation::string_type(&[&args[0]], flen, "function")
}

/// Returns the type of a substring of the first argument. The argument at index `COUNT` limits its length in
/// characters.
pub(super) fn t_part<const COUNT: usize>(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    as_first(args, length(&args[0]).min(count_of(args.get(COUNT))))
}

pub(super) fn t_pad(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    as_first(args, count_of(args.get(1)))
}

pub(super) fn t_repeat(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    as_first(args, length(&args[0]).saturating_mul(count_of(args.get(1))))
}

pub(super) fn t_quote(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    as_first(args, length(&args[0]).max(1).saturating_add(1).saturating_mul(2))
}

pub(super) fn t_replace(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let flen = length(&args[0]).saturating_mul(length(&args[2]).max(1));
    edited(&[&args[0], &args[1], &args[2]], flen, "replace")
}

/// Returns the type of the first argument with parts of the other arguments inserted. The result keeps the
/// first argument's collation, unless the other arguments may contain characters outside its character set.
fn edited(args: &[&Expr], flen: i32, name: &str) -> ResultType {
    let fits = |arg: &&Expr| arg.ty.is_string() && arg.ty.charset() == args[0].ty.charset();
    let deciding = if args.iter().all(fits) { &args[..1] } else { args };
    collation::string_type(deciding, flen, name)
}

pub(super) fn t_concat_ws(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    let separators = length(&args[0]).saturating_mul(args.len().saturating_sub(3) as i32);
    longer(t_sum(args, options), separators)
}

fn longer(typed: ResultType, by: i32) -> ResultType {
    typed.map(|(ty, coercibility)| {
        (
            types::string(ty.flen.saturating_add(by), ty.collation),
            coercibility,
        )
    })
}

pub(super) fn t_insert(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let flen = length(&args[0]).saturating_add(length(&args[3]));
    edited(&[&args[0], &args[3]], flen, "insert")
}

pub(super) fn t_char(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let flen = (args.len() * 4).min(i32::MAX as usize) as i32;
    Ok((types::binary(flen), Coercibility::Coercible))
}

/// Returns the result type of FIELD. FIELD compares as integers if all arguments are integers, as strings if
/// none is a number, and otherwise as doubles.
pub(super) fn t_field(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    // If no argument is a number, convert all arguments to strings.
    if !args.iter().any(|arg| types::eval_type(&arg.ty).is_number()) {
        for arg in args.iter_mut() {
            *arg = cast::to_text(arg.clone());
        }
        let refs: Vec<&Expr> = args.iter().collect();
        collation::of_operands(&refs, "field")?;
    }
    Ok((types::int(3), Coercibility::Numeric))
}

pub(super) fn t_make_set(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    let mut members = args[1..].to_vec();
    longer(t_sum(&mut members, options), args.len() as i32 - 2)
}

pub(super) fn t_elt(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let choices: Vec<&Expr> = args[1..].iter().collect();
    let flen = choices
        .iter()
        .map(|a| types::text_length(&a.ty))
        .max()
        .unwrap_or(0);
    collation::string_type(&choices, flen, "elt")
}

pub(super) fn t_space(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    of_connection(count_of(args.first()), options)
}

pub(super) fn t_find_in_set(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    collation::of_operands(&[&args[0], &args[1]], "find_in_set")?;
    t_short_int(args, options)
}

pub(super) fn t_strcmp(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    collation::of_operands(&[&args[0], &args[1]], "strcmp")?;
    Ok((types::int(2), Coercibility::Numeric))
}
