//! Type inference for LIKE.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_kernel::like::LikePattern;
use ilmenite_kernel::types;
use ilmenite_types::Datum;

use super::{cast, collation};
use crate::node::{Expr, Op};

/// The ESCAPE clause of a LIKE: either a character known at compile time, or an expression evaluated at run
/// time.
pub(crate) enum Escape {
    Known(Option<char>),
    Given(Expr),
}

pub(crate) fn like(x: Expr, pattern: Expr, escape: Escape, negated: bool) -> Result<Expr> {
    let (mut x, mut pattern) = (cast::to_text(x), cast::to_text(pattern));
    let collation = collation::of_operands(&[&x, &pattern], "like")?;
    cast::escape_invalid(&mut x, collation);
    cast::escape_invalid(&mut pattern, collation);
    let compiled = match (&pattern.op, &escape) {
        (
            Op::Const {
                value: Datum::Bytes(b),
                ..
            },
            Escape::Known(escape),
        ) => Some(Arc::new(LikePattern::compile(b, *escape, collation))),
        _ => None,
    };
    let mut args = vec![x, pattern];
    let escape = match escape {
        Escape::Known(escape) => escape,
        Escape::Given(escape) => {
            args.push(escape);
            None
        }
    };
    let op = Op::Like {
        negated,
        escape,
        collation,
        pattern: compiled,
    };
    Ok(Expr::new(op, args, types::boolean()))
}
