//! Derives the types of `?` parameters from their context.
//!
//! Many drivers send every value as a string. A string in numeric context is a DOUBLE, which cannot tell large
//! integers apart. MySQL instead gives a parameter the type of the other operands, and widens that type if the
//! value does not fit it. Beside a date or a time, the parameter is one too. [`TextForm`] is the part of the
//! value on which the type depends.

use ilmenite_kernel::arith::{ArithOp, NumberKind, is_unsigned, number_kind};
use ilmenite_kernel::types;
use ilmenite_types::{Collation, Datum, FieldType, TimeKind, TypeCode};

use super::cast::{self, is_text_parameter};
use super::{arith, control_flow};
use crate::node::{Coercibility, Expr, Op};
use crate::options::BuildOptions;
use crate::text_form::TextForm;

impl Expr {
    /// Records the form of a parameter's value. Invalid text becomes a binary string, so that no function or
    /// collation reads it as characters.
    pub fn with_text_form(mut self, form: TextForm) -> Expr {
        match form {
            TextForm::Invalid if self.ty.collation.is_binary() => return self,
            TextForm::Invalid => self.ty.collation = Collation::BINARY,
            _ => {}
        }
        self.text_form = form;
        self
    }
}

/// Returns whether the type of `x` depends on its operand `at`, if `x` passes its context on to its operands.
pub(crate) fn passes_context(x: &Expr, at: usize) -> bool {
    match &x.op {
        Op::Arith(_, NumberKind::Real) | Op::Negate(NumberKind::Real) | Op::Coalesce => true,
        Op::Cast { implicit, .. } => *implicit && x.ty.is_string(),
        Op::Case => control_flow::is_result(at, x.args.len()),
        Op::Func(def) => match def.name {
            "ABS" | "CEIL" | "CEILING" | "FLOOR" | "ROUND" | "TRUNCATE" => at == 0,
            name => matches!(name, "GREATEST" | "LEAST"),
        },
        _ => false,
    }
}

/// Returns whether `x` has no type of its own, because it consists only of parameters and NULL.
pub(crate) fn is_untyped(x: &Expr) -> bool {
    if let Op::Param(_) = x.op {
        return x.coercibility != Coercibility::Implicit;
    }
    let mut operands = (0..x.args.len()).filter(|at| passes_context(x, *at)).peekable();
    types::is_null_type(&x.ty) || (operands.peek().is_some() && operands.all(|at| is_untyped(&x.args[at])))
}

fn has_text_parameter(x: &Expr) -> bool {
    is_text_parameter(x)
        || x.args
            .iter()
            .enumerate()
            .any(|(at, arg)| passes_context(x, at) && has_text_parameter(arg))
}

fn needs_type(x: &Expr) -> bool {
    is_untyped(x) && has_text_parameter(x)
}

/// Gives the string parameters of `x` the numeric or temporal type `context`, unless `x` has a type of its own.
pub(crate) fn derive(x: &mut Expr, context: &FieldType) {
    if needs_type(x)
        && let Some(typed) = retyped(x.clone(), context)
    {
        *x = typed;
    }
}

/// Gives the parameters among `operands` the common type of the other operands, if that is a number.
pub(crate) fn derive_among<'e>(operands: impl IntoIterator<Item = &'e mut Expr>) {
    derive_among_if(operands, |context| types::eval_type(context).is_number());
}

/// Gives the parameters among the possible results of a function the type of the others, if that is temporal.
pub(super) fn derive_temporal<'e>(results: impl IntoIterator<Item = &'e mut Expr>) {
    derive_among_if(results, is_temporal);
}

pub(crate) fn is_temporal(ty: &FieldType) -> bool {
    ty.is_time() || ty.tp == TypeCode::Duration
}

/// Casts a string parameter to the kind of the temporal type `context`. A DATE is widened for a time of day.
pub(super) fn to_temporal(x: Expr, context: &FieldType) -> Expr {
    match context.tp {
        TypeCode::Duration => cast::implicit(x, types::time(6)),
        TypeCode::Date if matches!(x.text_form, TextForm::Plain | TextForm::Date) => {
            cast::parameter_to_time(x, TimeKind::Date, false)
        }
        _ => cast::parameter_to_time(x, TimeKind::DateTime, false),
    }
}

fn derive_among_if<'e>(operands: impl IntoIterator<Item = &'e mut Expr>, applies: fn(&FieldType) -> bool) {
    let (untyped, typed): (Vec<_>, Vec<_>) = operands.into_iter().partition(|x| is_untyped(x));
    if untyped.is_empty() || typed.is_empty() {
        return;
    }
    let context = types::common(&typed.iter().map(|x| &x.ty).collect::<Vec<_>>());
    if applies(&context) {
        untyped.into_iter().for_each(|x| derive(x, &context));
    }
}

/// Gives `x` the type of a decimal parameter. Unlike a cast, adding zero keeps the value's own scale, which a
/// string column stores.
fn to_wide_decimal(x: Expr) -> Expr {
    let ty = types::decimal(types::MAX_DECIMAL_PRECISION, types::MAX_DECIMAL_SCALE);
    let zero = Expr::constant(Datum::Int(0), types::int(1));
    Expr::new(Op::Arith(ArithOp::Add, NumberKind::Decimal), vec![x, zero], ty)
}

/// Works like `derive_among` for COALESCE, GREATEST and LEAST. The other arguments keep their own scale too.
pub(crate) fn derive_alternatives(args: &mut [Expr]) {
    let parameters = Vec::from_iter((0..args.len()).filter(|at| needs_type(&args[*at])));
    derive_among(&mut *args);
    derive_temporal(&mut *args);
    if parameters
        .iter()
        .any(|at| args[*at].ty.tp == TypeCode::NewDecimal)
    {
        for arg in args
            .iter_mut()
            .filter(|arg| arg.ty.is_integer() || arg.ty.tp == TypeCode::NewDecimal)
        {
            *arg = to_wide_decimal(arg.clone());
        }
    }
}

/// Works like `derive_among` for the results of IF, CASE and NULLIF. MySQL returns each decimal result with its
/// own digits, so these stay strings until they are used as numbers (see `exact_choice`).
pub(super) fn derive_results(results: Vec<&mut Expr>) {
    let keeps_text = |x: &&mut Expr| {
        matches!(x.ty.tp, TypeCode::NewDecimal | TypeCode::Year)
            || matches!(x.text_form, TextForm::Decimal | TextForm::Unsigned)
    };
    if !results.iter().any(keeps_text) {
        derive_among(results);
    }
}

/// Returns the numeric form of an IF or CASE whose results are numbers and string parameters.
fn exact_choice(x: &Expr) -> Option<Expr> {
    if !matches!(x.op, Op::Case) || !x.ty.is_string() || !has_text_parameter(x) {
        return None;
    }
    let mut args = x.args.clone();
    let mut results = Vec::new();
    for (_, result) in args
        .iter_mut()
        .enumerate()
        .filter(|(at, _)| passes_context(x, *at))
    {
        if matches!(result.op, Op::Cast { implicit: true, .. }) {
            *result = result.args.pop()?;
        }
        results.push(result);
    }
    derive_among(results);
    control_flow::case(args, "case")
        .ok()
        .filter(|exact| !exact.ty.is_string())
}

/// Gives the parameters of `x` the type of `other`, if that is exact in numeric context.
pub(super) fn derive_exact(x: &mut Expr, other: &Expr) {
    if number_kind(&other.ty) != NumberKind::Real && !types::is_null_type(&other.ty) {
        // In numeric context, a date or a time is a number too.
        let number = is_temporal(&other.ty).then(|| match number_kind(&other.ty) {
            NumberKind::Int => types::int(20),
            _ => types::decimal(20, 6),
        });
        derive(x, number.as_ref().unwrap_or(&other.ty));
        if let Some(exact) = exact_choice(x) {
            *x = exact;
        }
    }
}

/// Builds the untyped expression `x` again, with its string parameters cast to the type of `context`.
fn retyped(mut x: Expr, context: &FieldType) -> Option<Expr> {
    if is_temporal(context) && !matches!(x.op, Op::Coalesce | Op::Case) {
        return Some(if is_text_parameter(&x) {
            to_temporal(x, context)
        } else {
            x
        });
    }
    if is_text_parameter(&x) {
        let ty = match (number_kind(context), x.text_form) {
            (NumberKind::Real, _) | (_, TextForm::Double | TextForm::Invalid) => types::double(),
            (NumberKind::Int, TextForm::Plain | TextForm::Date | TextForm::DateTime | TextForm::Unsigned)
                if is_unsigned(context) =>
            {
                types::uint(20)
            }
            (NumberKind::Int, TextForm::Plain | TextForm::Date | TextForm::DateTime) => types::int(20),
            _ => return Some(to_wide_decimal(x)),
        };
        return Some(cast::implicit(x, ty));
    }
    // An intermediate result, as in `? - ?`, may be negative even if the context is unsigned.
    let signed = types::int(20);
    let context = if context.is_integer() { &signed } else { context };
    for at in 0..x.args.len() {
        if passes_context(&x, at) {
            x.args[at] = retyped(std::mem::replace(&mut x.args[at], Expr::null()), context)?;
        }
    }
    let options = BuildOptions::default();
    match x.op {
        Op::Arith(op, _) => {
            let [l, r] = x.args.try_into().ok()?;
            arith::arith(op, l, r, options.sql_mode, options.div_precision_increment).ok()
        }
        Op::Negate(_) => arith::negate(x.args.pop()?).ok(),
        Op::Cast { .. } => x.args.pop(),
        Op::Coalesce => control_flow::coalesce(x.args, "coalesce").ok(),
        Op::Case => control_flow::case(x.args, "case").ok(),
        Op::Func(def) => {
            (x.ty, x.coercibility) = (def.ty)(&mut x.args, &options).ok()?;
            Some(x)
        }
        _ => Some(x),
    }
}
