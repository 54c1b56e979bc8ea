//! Binds UNION, EXCEPT, INTERSECT and VALUES. Each result column gets a common type that can hold the values
//! of all branches.

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Coercibility, Expr, Op, coerced, common_type, in_encoding_of};
use ilmenite_parser::sql::{self, Expr as Ast, QueryBody, SetOperation};
use ilmenite_plan::{ResultColumn, SetKind};
use ilmenite_types::{Collation, FieldType, TypeCode};

use super::query::TrailingClauses;
use super::{Binder, Clause};
use crate::logical::query::{LogicalBody, LogicalQuery, SetStep, bits_as_number, is_of_bits};

/// Unwraps parenthesized set operations that have no clauses of their own. Their branches then take part in
/// determining the column types of the whole result.
fn without_parentheses(mut body: &QueryBody) -> &QueryBody {
    while let QueryBody::Parenthesized(query) = body
        && matches!(
            query.body,
            QueryBody::Compound { .. } | QueryBody::Parenthesized(_)
        )
        && query.is_bare()
    {
        body = &query.body;
    }
    body
}

/// Appends a chain of set operations to `operands` and `steps`, in postfix order.
fn flatten<'q>(
    first: &'q QueryBody,
    rest: &'q [SetOperation],
    operands: &mut Vec<&'q QueryBody>,
    steps: &mut Vec<SetStep>,
) {
    match without_parentheses(first) {
        QueryBody::Compound { first, rest } => flatten(first, rest, operands, steps),
        branch => {
            operands.push(branch);
            steps.push(SetStep::Branch);
        }
    }
    for SetOperation { op, all, operand } in rest {
        flatten(operand, &[], operands, steps);
        steps.push(match op {
            sql::SetOp::Union => SetStep::Union(*all),
            sql::SetOp::Except => SetStep::Operation(SetKind::Except, *all),
            sql::SetOp::Intersect => SetStep::Operation(SetKind::Intersect, *all),
        });
    }
}

impl Binder<'_> {
    pub(super) fn set_operation(
        &mut self,
        first: &QueryBody,
        rest: &[SetOperation],
        parent: Option<usize>,
        locks: &[&sql::Lock],
    ) -> Result<LogicalQuery> {
        let (mut operands, mut steps) = (Vec::new(), Vec::new());
        flatten(first, rest, &mut operands, &mut steps);
        let mut branches = Vec::with_capacity(operands.len());
        self.enter()?;
        for (at, operand) in operands.iter().enumerate() {
            // A trailing locking clause applies only to the last branch.
            let locks = if at + 1 == operands.len() {
                locks.to_vec()
            } else {
                Vec::new()
            };
            branches.push(self.body(
                operand,
                parent,
                TrailingClauses {
                    locks,
                    ..TrailingClauses::default()
                },
            )?);
        }
        self.leave();
        let columns = common_columns(&branches)?.into();
        Ok(LogicalQuery {
            calc_found_rows: branches[0].calc_found_rows,
            ..LogicalQuery::of(LogicalBody::SetOperation { branches, steps }, columns)
        })
    }

    pub(super) fn values(&mut self, values: &[Vec<Ast>], parent: Option<usize>) -> Result<LogicalQuery> {
        let level = self.open_block(parent);
        let mut rows: Vec<Vec<Expr>> = Vec::with_capacity(values.len());
        for row in values {
            if row.is_empty() || row.contains(&Ast::Default) {
                return Err(Error::syntax(
                    "at an empty row or DEFAULT in VALUES outside INSERT",
                ));
            }
            let exprs = row.iter().map(|ast| self.expr(level, Clause::Fields, ast));
            rows.push(exprs.collect::<Result<_>>()?);
        }
        let block = self.close_block()?.bound;
        let width = rows.first().ok_or_else(|| Error::syntax("'VALUES'"))?.len();
        if let Some(at) = rows.iter().position(|row| row.len() != width) {
            return Err(Error::column_count_mismatch(at + 1));
        }
        let mut columns = Vec::with_capacity(width);
        for at in 0..width {
            let given: Vec<&Expr> = rows.iter().map(|row| &row[at]).collect();
            let (ty, coercibility) = common_type(&given, "VALUES")?;
            columns.push(ResultColumn {
                coercibility,
                never_null: true,
                ..ResultColumn::computed(format!("column_{at}"), ty)
            });
        }
        for row in &mut rows {
            for (expr, column) in row.iter_mut().zip(&mut columns) {
                let given = std::mem::replace(expr, Expr::null());
                *expr = in_encoding_of(coerced(given, &column.field_type), &column.field_type);
                column.never_null &= expr.is_never_null(&|_| None);
            }
        }
        Ok(LogicalQuery::new(
            block,
            LogicalBody::Values(rows),
            columns.into(),
        ))
    }
}

/// Returns the result columns of a set operation. They have the names of the first branch and the common
/// types of all branches.
fn common_columns(branches: &[LogicalQuery]) -> Result<Vec<ResultColumn>> {
    let Some(first) = branches.first() else {
        return Err(Error::bug("a set operation has no branches"));
    };
    let width = first.columns.len();
    if branches.iter().any(|branch| branch.columns.len() != width) {
        return Err(Error::different_column_counts());
    }
    let mut columns = Vec::with_capacity(width);
    for at in 0..width {
        let given = branches.iter().map(|branch| branch.columns[at].value(at));
        let mut given: Vec<Expr> = given.collect();
        let has_bits = given.iter().any(is_of_bits);
        // As in MySQL, a BIT value keeps its bytes in a column that becomes a BLOB.
        let keeps_bytes = has_bits && given.iter().any(|expr| needs_blob(expr.field_type()));
        let is_bits_or_null = |expr: &Expr| is_of_bits(expr) || expr.field_type().tp == TypeCode::Null;
        if !keeps_bytes && !given.iter().all(is_bits_or_null) {
            let has_text = given.iter().any(|expr| expr.field_type().is_string());
            let convert = if has_text { bits_as_digits } else { bits_as_number };
            given = given.into_iter().map(convert).collect();
        }
        let (mut ty, coercibility) = common_type(&given.iter().collect::<Vec<_>>(), "UNION")?;
        if keeps_bytes && !ty.is_blob() {
            ty.tp = TypeCode::Blob;
        }
        // Conversion to the common type may turn a non-NULL value into NULL.
        let column_has_value = |part: &Expr| matches!(part.op, Op::Column { .. }).then_some(true);
        let never_null = branches.iter().zip(given).all(|(branch, expr)| {
            branch.columns[at].never_null && coerced(expr, &ty).is_never_null(&column_has_value)
        });
        columns.push(ResultColumn {
            coercibility,
            never_null,
            ..ResultColumn::computed(first.columns[at].name.clone(), ty)
        });
    }
    Ok(columns)
}

/// Returns whether MySQL uses a BLOB for a binary result column that holds values of type `ty`.
fn needs_blob(ty: &FieldType) -> bool {
    const MAX_VARBINARY_BYTES: i64 = 512;
    let bytes = i64::from(ty.flen) * ty.charset().max_len as i64;
    ty.is_blob() || ty.tp == TypeCode::Json || ty.is_string() && bytes > MAX_VARBINARY_BYTES
}

/// Converts a BIT value to its decimal digits as a binary string, for a result column that also has strings.
/// The whole column then becomes a binary string.
fn bits_as_digits(expr: Expr) -> Expr {
    let mut digits = FieldType::new(TypeCode::VarString);
    (digits.collation, digits.flen) = (Collation::BINARY, 20);
    match is_of_bits(&expr) {
        true => coerced(bits_as_number(expr), &digits).with_coercibility(Coercibility::Implicit),
        false => expr,
    }
}
