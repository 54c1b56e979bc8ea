//! Predicate analysis: splits predicates into conjuncts, finds the columns and subqueries that they
//! reference, and rewrites them for other row layouts.

pub(crate) mod range_analysis;
pub(crate) mod relevance;

use ilmenite_error::Result;
use ilmenite_expr::{AggregateCall, CmpOp, Comparer, Expr, Op, SubqueryUse, comparison};
use ilmenite_plan::expr_analysis::{is_fixed, walk};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::logical::block::QueryBlock;
use crate::logical::source::SourceKind;

/// Splits `expr` into conjuncts. Conjuncts common to all branches of an OR are factored out as well.
pub(crate) fn split_and(expr: Expr, into: &mut Vec<Expr>) {
    match expr.op {
        Op::And => expr.args.into_iter().for_each(|arg| split_and(arg, into)),
        Op::Or => factor_out(expr, into),
        _ => into.push(expr),
    }
}

/// Splits a WHERE clause into conjuncts. A top-level `IS NULL` test on a NOT NULL date column is rewritten to
/// match the zero date. MySQL does the same, only in WHERE, for drivers that display the zero date as NULL.
pub(crate) fn split_where(block: &QueryBlock, expr: Expr, into: &mut Vec<Expr>) -> Result<()> {
    if matches!(expr.op, Op::And) {
        for arg in expr.args {
            split_where(block, arg, into)?;
        }
        return Ok(());
    }
    let Some(may_lack) = tests_required_date(block, &expr) else {
        split_and(expr, into);
        return Ok(());
    };
    let zero = Expr::constant(Datum::Int(0), FieldType::new(TypeCode::LongLong));
    let is_zero = comparison(CmpOp::Eq, expr.args[0].clone(), zero)?;
    into.push(match may_lack {
        true => either(&expr, [expr.clone(), is_zero].into_iter()),
        false => is_zero,
    });
    Ok(())
}

/// Returns whether an outer join can make `d` NULL, if the predicate is `d IS NULL` and `d` is a NOT NULL
/// DATE or DATETIME column of a base table or of an outer query. View columns of this query do not qualify.
fn tests_required_date(block: &QueryBlock, condition: &Expr) -> Option<bool> {
    let (Op::IsNull { negated: false }, [date]) = (&condition.op, &condition.args[..]) else {
        return None;
    };
    let is_required_date =
        |ty: &FieldType| matches!(ty.tp, TypeCode::Date | TypeCode::DateTime) && ty.is_not_null();
    let slot = match date.op {
        Op::Column { slot, .. } => slot,
        Op::Outer { .. } => return is_required_date(date.field_type()).then_some(true),
        _ => return None,
    };
    let (at, column) = block.owner(slot)?;
    let source = &block.sources[at];
    if !matches!(source.kind, SourceKind::Table(_)) || source.read_for.is_some() {
        return None;
    }
    is_required_date(source.column(column).1).then_some((block.optional >> at) & 1 == 1)
}

/// The maximum number of conjuncts in the first branch of an OR for which common factors are searched. This
/// bounds planning time for very long statements.
const FACTORS: usize = 64;

/// Factors common conjuncts out of an OR: `(a AND b) OR (a AND c)` becomes `a AND (b OR c)`.
fn factor_out(or: Expr, into: &mut Vec<Expr>) {
    let branches = borrowed_branches(&or);
    let Some((first, others)) = branches.split_first() else {
        return into.push(or);
    };
    if first.len() > FACTORS {
        return into.push(or);
    }
    let in_all = |part: &&Expr| {
        others
            .iter()
            .all(|branch| branch.iter().any(|other| same_expr(part, other)))
    };
    let common: Vec<Expr> = first.iter().copied().filter(in_all).cloned().collect();
    if common.is_empty() {
        return into.push(or);
    }
    let rest = branches_of(&or).into_iter().map(|mut branch| {
        branch.retain(|part| !common.contains(part));
        branch
    });
    let rest: Vec<Vec<Expr>> = rest.collect();
    into.extend(common);
    // If a branch has no conjuncts left, the remaining OR is always true and is dropped.
    if rest.iter().all(|branch| !branch.is_empty()) {
        into.push(either(&or, rest.into_iter().map(|branch| all_of(&or, branch))));
    }
}

/// Returns the conjuncts of each branch of an OR.
pub(crate) fn branches_of(or: &Expr) -> Vec<Vec<Expr>> {
    let split = |branch: &Expr| {
        let mut parts = Vec::new();
        split_and(branch.clone(), &mut parts);
        parts
    };
    operands(or, |op| matches!(op, Op::Or))
        .into_iter()
        .map(split)
        .collect()
}

/// Works like `branches_of`, but does not copy the conjuncts, and so leaves a nested OR unfactored.
pub(crate) fn borrowed_branches(or: &Expr) -> Vec<Vec<&Expr>> {
    let branches = operands(or, |op| matches!(op, Op::Or)).into_iter();
    branches.map(conjuncts).collect()
}

pub(crate) fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    operands(condition, |op| matches!(op, Op::And))
}

/// Returns the operands of the nested operators at the top of `expr` that satisfy `is_junction`, in order.
fn operands(expr: &Expr, is_junction: fn(&Op) -> bool) -> Vec<&Expr> {
    let (mut open, mut operands) = (vec![expr], Vec::new());
    while let Some(expr) = open.pop() {
        match is_junction(&expr.op) {
            true => open.extend(expr.args.iter().rev()),
            false => operands.push(expr),
        }
    }
    operands
}

pub(crate) fn either(or: &Expr, branches: impl Iterator<Item = Expr>) -> Expr {
    Expr::new(Op::Or, branches.collect(), or.field_type().clone())
}

pub(crate) fn all_of(or: &Expr, mut parts: Vec<Expr>) -> Expr {
    match parts.len() {
        1 => parts.remove(0),
        _ => Expr::new(Op::And, parts, or.field_type().clone()),
    }
}

/// Returns whether two expressions always have the same value. Two volatile calls, such as RAND(), are never
/// considered the same.
pub(crate) fn same_expr(a: &Expr, b: &Expr) -> bool {
    // Subquery IDs are unique within the statement, so two nodes with the same ID are the same subquery, even
    // if it is volatile.
    fn differs(node: &Expr) -> bool {
        match node.op {
            Op::Selected(_) => false,
            Op::Subquery { .. } => node.args.iter().any(differs),
            _ => node.op.is_volatile() || node.args.iter().any(differs),
        }
    }
    a == b && !differs(a)
}

/// Returns whether the expression may return a different value on every call, or has a side effect.
pub(crate) fn is_volatile(expr: &Expr) -> bool {
    let mut volatile = false;
    walk(expr, &mut |node| volatile |= node.op.is_volatile());
    volatile
}

pub(crate) fn same_call(a: &AggregateCall, b: &AggregateCall) -> bool {
    a == b && !a.args.iter().any(is_volatile)
}

fn slots_to_sources(block: &QueryBlock, expr: &Expr) -> u64 {
    let mut set = 0;
    walk(expr, &mut |node| {
        if let Op::Column { slot, .. } = &node.op
            && let Some(source) = block.owners.get(*slot)
        {
            set |= 1 << source;
        }
    });
    set
}

/// Returns whether the predicate is null-rejecting: it cannot be true when all columns of `sources` are NULL.
/// Only simple cases are recognized.
pub(crate) fn rejects_null(block: &QueryBlock, condition: &Expr, sources: u64) -> bool {
    let mut args = condition.args.iter();
    match &condition.op {
        // The relevance of a NULL-extended row is 0.
        _ if !block.searches.is_empty() && relevance::requires_match(condition) => {
            slots_to_sources(block, condition) & sources != 0
        }
        Op::And => args.any(|part| rejects_null(block, part, sources)),
        Op::Or => args.all(|branch| rejects_null(block, branch, sources)),
        Op::IsNull { negated: true }
        | Op::IsTruth { negated: false, .. }
        | Op::Subquery {
            usage: SubqueryUse::In { negated: false },
            ..
        } => args.any(|arg| is_null_with(block, arg, sources)),
        _ => is_null_with(block, condition, sources),
    }
}

/// Returns whether the expression is certain to be NULL when all columns of `sources` are NULL.
fn is_null_with(block: &QueryBlock, expr: &Expr, sources: u64) -> bool {
    let is_null = |arg: &Expr| is_null_with(block, arg, sources);
    match &expr.op {
        Op::Column { .. } => slots_to_sources(block, expr) & sources != 0,
        Op::CompareInt(op) | Op::Compare(op, _) => *op != CmpOp::NullSafeEq && expr.args.iter().any(is_null),
        Op::Between { .. } | Op::In { .. } | Op::Like { .. } => expr.args.first().is_some_and(is_null),
        Op::Not
        | Op::Cast { .. }
        | Op::Collate
        | Op::ArithInt(_)
        | Op::Arith(..)
        | Op::Negate(_)
        | Op::DateArith { .. } => expr.args.iter().any(is_null),
        _ => false,
    }
}

/// Returns the two operands, left first, if the predicate is an equality between an expression over the
/// `left` sources and an expression over the `right` sources.
pub(crate) fn equality(
    condition: &Expr,
    left: u64,
    right: u64,
    sources: impl Fn(&Expr) -> u64,
) -> Option<(&Expr, &Expr)> {
    if !matches!(
        condition.op,
        Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _)
    ) {
        return None;
    }
    sides_of(condition, left, right, sources)
}

/// Returns the operands of a comparison, left first, if one operand references only `left` sources and the
/// other references only `right` sources.
pub(crate) fn sides_of(
    condition: &Expr,
    left: u64,
    right: u64,
    sources: impl Fn(&Expr) -> u64,
) -> Option<(&Expr, &Expr)> {
    let [a, b] = &condition.args[..] else { return None };
    let (a_set, b_set) = (sources(a), sources(b));
    if a_set == 0 || b_set == 0 {
        return None;
    }
    if a_set & !left == 0 && b_set & !right == 0 {
        Some((a, b))
    } else if b_set & !left == 0 && a_set & !right == 0 {
        Some((b, a))
    } else {
        None
    }
}

/// Returns the operand pairs `(a, b)` and `(b, a)` for a predicate `a = b`, and nothing for any other
/// predicate.
pub(crate) fn equal_sides(condition: &Expr) -> impl Iterator<Item = (&Expr, &Expr)> {
    let sides = match (&condition.op, &condition.args[..]) {
        (Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _), [a, b]) => Some([(a, b), (b, a)]),
        _ => None,
    };
    sides.into_iter().flatten()
}

/// Returns whether the comparison distinguishes the column's values in the same way as DISTINCT and unique
/// keys do.
pub(crate) fn is_compared_as_itself(comparison: &Expr, column: &Expr) -> bool {
    let ty = column.field_type();
    match &comparison.op {
        Op::CompareInt(_) => ty.is_integer(),
        Op::Compare(_, comparer @ (Comparer::Int | Comparer::Bytes(_))) => {
            (ty.is_integer() || ty.is_string()) && *comparer == Comparer::for_type(ty)
        }
        _ => false,
    }
}

/// Returns whether the expression has the same value for all rows that GROUP BY treats as equal.
/// `LENGTH(name) = 1` does not, because `'a'` and `'a '` may fall into the same group.
pub(crate) fn keeps_groups(condition: &Expr) -> bool {
    let ty = condition.field_type();
    if matches!(condition.op, Op::Column { .. }) {
        return ty.is_integer()
            || ty.is_time()
            || matches!(
                ty.tp,
                TypeCode::NewDecimal | TypeCode::Duration | TypeCode::Year | TypeCode::Enum
            );
    }
    let is_as_grouped = |column: &Expr| {
        let own = Comparer::for_type(column.field_type());
        match &condition.op {
            Op::IsNull { .. } => true,
            Op::Compare(_, comparer) => *comparer == own,
            Op::Between { low, high, .. } => *low == own && *high == own,
            Op::In { comparers, .. } => comparers.iter().all(|comparer| *comparer == own),
            _ => false,
        }
    };
    let mut args = condition.args.iter();
    args.all(|arg| keeps_groups(arg) || (matches!(arg.op, Op::Column { .. }) && is_as_grouped(arg)))
}

/// Returns `expr` with each column replaced by the result of `column`. Returns `None` if a column has no
/// replacement, or if `expr` contains an aggregate, a window function or a subquery that may depend on the
/// row.
pub(crate) fn over_columns(expr: &Expr, column: &impl Fn(usize, &Expr) -> Option<Expr>) -> Option<Expr> {
    match &expr.op {
        Op::Column { slot, .. } => column(*slot, expr),
        Op::Subquery { fixed: false, .. } | Op::Aggregate { .. } | Op::Window { .. } => None,
        op => {
            let args = expr
                .args
                .iter()
                .map(|arg| over_columns(arg, column))
                .collect::<Option<_>>()?;
            Some(
                Expr::new(op.clone(), args, expr.field_type().clone()).with_coercibility(expr.coercibility()),
            )
        }
    }
}

/// Derives single-table predicates from an OR over several tables. For example,
/// `(a.x = 1 AND b.x = 2) OR (a.x = 3 AND b.x = 4)` implies `a.x = 1 OR a.x = 3`. The original OR must
/// still be evaluated.
pub(crate) fn implied_by_or(block: &QueryBlock, condition: &Expr) -> Vec<Expr> {
    if !matches!(condition.op, Op::Or) {
        return Vec::new();
    }
    let all = block.sources_of(condition);
    if all.count_ones() < 2 || is_volatile(condition) {
        return Vec::new();
    }
    let branches = branches_of(condition);
    let of_source = |source: u64| {
        let of_branch = |branch: &Vec<Expr>| {
            let parts = branch.iter().filter(|part| block.sources_of(part) == source);
            let parts: Vec<Expr> = parts.cloned().collect();
            (!parts.is_empty()).then(|| all_of(condition, parts))
        };
        let branches: Option<Vec<Expr>> = branches.iter().map(of_branch).collect();
        branches.map(|branches| either(condition, branches.into_iter()))
    };
    let sources = (0..u64::BITS)
        .map(|at| 1 << at)
        .filter(|source| all & source != 0);
    sources.filter_map(of_source).collect()
}

/// Returns whether the predicate contains a subquery. Such a predicate needs the whole row and is normally
/// excluded from access path selection.
pub(crate) fn has_subquery(condition: &Expr) -> bool {
    has_op(condition, |op| matches!(op, Op::Subquery { .. }))
}

/// Returns both operands of `column = column`, if their types are similar enough for equality to be
/// transitive.
pub(crate) fn equal_columns(condition: &Expr) -> Option<&[Expr; 2]> {
    if !matches!(
        condition.op,
        Op::CompareInt(CmpOp::Eq) | Op::Compare(CmpOp::Eq, _)
    ) {
        return None;
    }
    let sides: &[Expr; 2] = condition.args[..].try_into().ok()?;
    let columns = sides.iter().all(|side| matches!(side.op, Op::Column { .. }));
    let alike = |a: &FieldType, b: &FieldType| match a.tp {
        TypeCode::NewDecimal | TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp => a.tp == b.tp,
        _ if a.is_integer() => b.is_integer(),
        _ => a.is_string() && b.is_string() && a.collation == b.collation,
    };
    (columns && alike(sides[0].field_type(), sides[1].field_type())).then_some(sides)
}

/// Returns whether any node of the expression satisfies `wanted`.
pub(crate) fn has_op(expr: &Expr, wanted: impl Fn(&Op) -> bool) -> bool {
    let mut found = false;
    walk(expr, &mut |node| found |= wanted(&node.op));
    found
}

pub(crate) fn is_stored_call(op: &Op) -> bool {
    matches!(op, Op::StoredFunction(_))
}

/// Calls `change` for each node of the expression, after its operands.
pub(crate) fn walk_mut(expr: &mut Expr, change: &mut dyn FnMut(&mut Expr)) {
    for arg in &mut expr.args {
        walk_mut(arg, change);
    }
    change(expr);
}

/// Estimates the memory that the expression occupies, in bytes.
pub(crate) fn expr_bytes(expr: &Expr) -> usize {
    let mut nodes = 0;
    walk(expr, &mut |_| nodes += 1);
    nodes * size_of::<Expr>()
}

pub(crate) fn constant_one() -> Expr {
    Expr::constant(Datum::Int(1), FieldType::new(TypeCode::LongLong))
}

/// Returns whether the expression node cannot raise an error or warning, ignoring its operands. Of the
/// operations that depend on a row, only comparisons and logical operators qualify, and only if they do not
/// convert a string to another type.
pub(crate) fn is_quiet_step(expr: &Expr) -> bool {
    let has_text = expr.args.iter().any(is_text_of_rows);
    let fits = |comparer: &Comparer| !has_text || matches!(comparer, Comparer::Bytes(_));
    match &expr.op {
        Op::Column { .. }
        | Op::Outer { .. }
        | Op::Aggregate { .. }
        | Op::IsNull { .. }
        | Op::Like { .. }
        | Op::Collate => true,
        Op::And | Op::Or | Op::Not | Op::IsTruth { .. } | Op::CompareInt(_) => !has_text,
        Op::Compare(_, comparer) => fits(comparer),
        Op::Between { low, high, .. } => fits(low) && fits(high),
        Op::In { comparers, .. } | Op::Subquery { comparers, .. } => comparers.iter().all(fits),
        _ => is_of_no_row(expr),
    }
}

fn is_of_no_row(expr: &Expr) -> bool {
    is_fixed(expr) && !expr.has_outer()
}

pub(crate) fn is_text_of_rows(expr: &Expr) -> bool {
    expr.field_type().is_string() && !is_of_no_row(expr)
}
