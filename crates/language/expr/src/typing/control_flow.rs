//! Type inference for CASE, IF, COALESCE and NULLIF, which convert their possible results to a common type.

use ilmenite_error::Result;
use ilmenite_kernel::compare::CmpOp;
use ilmenite_kernel::types;
use ilmenite_types::TypeCode;

use super::temporal_operands::check_times;
use super::{cast, collation, compare, parameter};
use crate::node::{Expr, Op};
use crate::options::ExprUse;

/// Builds the node for IF or CASE, and casts the results to their common type. `args` has the operand layout
/// of `Op::Case`.
pub(crate) fn case(mut args: Vec<Expr>, name: &str) -> Result<Expr> {
    let count = args.len();
    let is_result = |at: usize| is_result(at, count);
    let results = args.iter_mut().enumerate();
    let mut results = Vec::from_iter(results.filter_map(|(at, arg)| is_result(at).then_some(arg)));
    parameter::derive_temporal(results.iter_mut().map(|result| &mut **result));
    parameter::derive_results(results);
    let results: Vec<&Expr> = (0..args.len())
        .filter(|at| is_result(*at))
        .map(|at| &args[at])
        .collect();
    let (ty, coercibility) = collation::common_type(&results, name)?;
    for (at, arg) in args.iter_mut().enumerate() {
        if is_result(at) {
            *arg = cast::coerced(arg.clone(), &ty);
        } else if arg.ty.tp == TypeCode::Json {
            // Unlike in WHERE, a JSON condition here is converted to a number to decide whether it is true.
            *arg = cast::implicit(arg.clone(), types::double());
        }
    }
    Ok(Expr::new(Op::Case, args, ty).with_coercibility(coercibility))
}

/// Returns whether operand `at` of an `Op::Case` with `count` operands is a result and not a condition.
pub(crate) fn is_result(at: usize, count: usize) -> bool {
    at % 2 == 1 || at + 1 == count
}

/// Builds the node for IFNULL or COALESCE.
pub(crate) fn coalesce(mut args: Vec<Expr>, name: &str) -> Result<Expr> {
    parameter::derive_alternatives(&mut args);
    // Unlike IF, these functions return ENUM and SET values as strings, even if all other arguments are NULL
    // literals.
    let args: Vec<Expr> = args.into_iter().map(cast::members_to_text).collect();
    let refs: Vec<&Expr> = args.iter().collect();
    let (ty, coercibility) = collation::common_type(&refs, name)?;
    let args = args.into_iter().map(|a| cast::coerced(a, &ty)).collect();
    Ok(Expr::new(Op::Coalesce, args, ty).with_coercibility(coercibility))
}

/// Builds the node for `NULLIF(a, b)`.
pub(crate) fn null_if(mut a: Expr, mut b: Expr, usage: ExprUse) -> Result<Expr> {
    let is_definition = usage == ExprUse::Definition;
    if !is_definition {
        check_times(&a, &b, usage)?;
    }
    parameter::derive_results(vec![&mut a, &mut b]);
    let coercibility = a.coercibility;
    let kept = match a.ty.tp {
        // NULLIF returns YEAR values as integers, and ENUM and SET values as strings.
        TypeCode::Year => cast::implicit(a.clone(), types::uint(4)),
        TypeCode::Bit if is_definition => cast::implicit(a.clone(), types::uint(a.ty.flen)),
        _ => cast::members_to_text(a.clone()),
    };
    let ty = types::without_key_flags(&kept.ty);
    let comparer = compare::settle(&mut a, &mut b, "nullif")?;
    // As its manual states, MySQL evaluates `a` twice. The depth is limited because each nested NULLIF doubles it.
    const MAX_REPEATED_DEPTH: usize = 12;
    let is_repeated = a.calls_stored_function() && a.depth() <= MAX_REPEATED_DEPTH;
    let node = if a.ty == kept.ty && !is_repeated {
        Expr::new(Op::NullIf(comparer), vec![a, b], ty)
    } else {
        // Build `CASE WHEN a = b THEN NULL ELSE a END`, which returns the unconverted value even if the comparison
        // has changed the type of `a`.
        let equal = compare::comparison(CmpOp::Eq, a, b)?;
        Expr::new(Op::Case, vec![equal, Expr::null(), kept], ty)
    };
    Ok(node.with_coercibility(coercibility))
}
