//! Compiles functions with special syntax, such as CASE, CAST, EXTRACT and TRIM.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types;
use ilmenite_types::{Collation, Datum};
use sqlparser::ast::{
    CaseWhen, CeilFloorKind, DataType, DateTimeField, Expr as Ast, Interval, ObjectName, TrimWhereField,
};

use super::ExprBuilder;
use super::names::object_name;
use super::volatile_bindings::VolatileBindings;
use crate::func;
use crate::json_value::JsonValue;
use crate::node::{Expr, Op};
use crate::typing::{cast, compare, control_flow, time};

impl ExprBuilder<'_> {
    pub(super) fn form(&mut self, ast: &Ast) -> Result<Expr> {
        match ast {
            Ast::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref()),
            Ast::Cast { expr, data_type, .. } => self.cast(expr, data_type),
            Ast::Convert {
                expr,
                data_type,
                charset,
                ..
            } => self.convert(expr, data_type.as_ref(), charset.as_ref()),
            Ast::Collate { expr, collation } => {
                let x = self.operand(expr)?;
                cast::collate(x, &object_name(collation))
            }
            Ast::Extract { field, expr, .. } => self.extract(field, expr),
            Ast::Ceil {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => self.call("CEIL", &[expr]),
            Ast::Floor {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => self.call("FLOOR", &[expr]),
            Ast::Position { expr, r#in } => self.call("LOCATE", &[expr, r#in]),
            Ast::Substring {
                expr,
                substring_from,
                substring_for,
                ..
            } => {
                let args: Vec<&Ast> = std::iter::once(expr.as_ref())
                    .chain(substring_from.as_deref())
                    .chain(substring_for.as_deref())
                    .collect();
                self.call("SUBSTRING", &args)
            }
            Ast::Trim {
                trim_where,
                trim_what,
                expr,
                trim_characters: None,
            } => {
                let name = match trim_where {
                    None | Some(TrimWhereField::Both) => "TRIM",
                    Some(TrimWhereField::Leading) => "LTRIM",
                    Some(TrimWhereField::Trailing) => "RTRIM",
                };
                let args: Vec<&Ast> = std::iter::once(expr.as_ref())
                    .chain(trim_what.as_deref())
                    .collect();
                self.call(name, &args)
            }
            Ast::MemberOf(member) => {
                let args = vec![self.operand(&member.value)?, self.operand(&member.array)?];
                self.call_built(func::MEMBER_OF, args)
            }
            Ast::Interval(_) => Err(Error::syntax("INTERVAL")),
            other => Err(Error::not_supported_yet(other)),
        }
    }

    fn case(
        &mut self,
        operand: Option<&Ast>,
        conditions: &[CaseWhen],
        otherwise: Option<&Ast>,
    ) -> Result<Expr> {
        let mut once = VolatileBindings::default();
        let operand = operand
            .map(|x| self.operand(x))
            .transpose()?
            .map(|x| once.bind(x));
        let mut args = Vec::with_capacity(conditions.len() * 2 + 1);
        let sought = conditions.iter().map(|when| self.operand(&when.condition));
        let sought = sought.collect::<Result<Vec<_>>>()?;
        let of_all = match &operand {
            Some(x) => {
                self.count_copies(x, sought.len())?;
                compare::collation_among(std::iter::once(x).chain(&sought), "CASE")?
            }
            None => None,
        };
        for (when, condition) in conditions.iter().zip(sought) {
            args.push(match &operand {
                Some(x) => compare::case_equality(x.clone(), condition, of_all)?,
                None => condition,
            });
            args.push(self.operand(&when.result)?);
        }
        if let Some(otherwise) = otherwise {
            args.push(self.operand(otherwise)?);
        }
        let case = control_flow::case(args, "CASE")?;
        Ok(once.around(self.finish(case)?))
    }

    fn cast(&mut self, x: &Ast, data_type: &DataType) -> Result<Expr> {
        let x = self.operand(x)?;
        let cast = self.converted(x, Some(data_type), None)?;
        self.finish(cast)
    }

    fn convert(
        &mut self,
        x: &Ast,
        data_type: Option<&DataType>,
        charset: Option<&ObjectName>,
    ) -> Result<Expr> {
        let x = self.operand(x)?;
        let built = self.converted(x, data_type, charset)?;
        self.finish(built)
    }

    fn converted(&self, x: Expr, data_type: Option<&DataType>, charset: Option<&ObjectName>) -> Result<Expr> {
        Ok(match (data_type, charset) {
            (data_type, Some(charset)) => {
                let collation = self.options.collation_of_charset(&object_name(charset))?;
                match data_type {
                    Some(data_type) if collation.is_binary() => {
                        cast::using(cast::cast(x, data_type)?, collation)?
                    }
                    Some(data_type) => cast_in(x, data_type, collation)?,
                    None => cast::using(x, collation)?,
                }
            }
            (Some(text @ (DataType::Char(_) | DataType::Character(_))), None)
                if !self.options.collation.is_binary() =>
            {
                cast_in(x, text, self.options.collation)?
            }
            (Some(data_type), None) => cast::cast(x, data_type)?,
            (None, None) => return Err(Error::syntax("CONVERT")),
        })
    }

    /// Compiles `JSON_VALUE`. `returned` is a cast node that carries the RETURNING type. `otherwise` holds
    /// the ON EMPTY and ON ERROR clauses.
    pub(super) fn json_value(
        &mut self,
        document: &Ast,
        path: &Ast,
        returned: &Ast,
        otherwise: [&Ast; 2],
    ) -> Result<Expr> {
        let document = self.operand(document)?;
        let (data_type, charset) = match returned {
            Ast::Cast { data_type, .. } => (Some(data_type), None),
            Ast::Convert {
                data_type, charset, ..
            } => (data_type.as_ref(), charset.as_ref()),
            _ => return Err(Error::syntax(format!("'{returned}'"))),
        };
        let mut ty = self.converted(document.clone(), data_type, charset)?.ty;
        // Strings extracted from JSON use a binary collation. If the connection uses `utf8mb4_bin`, keep that
        // collation, because the connection's literals could not be compared with a different `_bin`
        // collation.
        if charset.is_none()
            && matches!(data_type, Some(DataType::Char(_) | DataType::Character(_)))
            && self.options.collation != Collation::UTF8MB4_BIN
        {
            ty.collation = Collation::by_name("utf8mb4_0900_bin").unwrap_or(Collation::UTF8MB4_BIN);
        }
        let Some(Datum::Bytes(path)) = self.operand(path)?.const_value().cloned() else {
            return Err(Error::syntax(format!("'{path}'")));
        };
        let mut default = |value: &Ast| match value {
            Ast::Identifier(_) => Ok(None),
            value => self.operand(value).map(Some),
        };
        let otherwise = [default(otherwise[0])?, default(otherwise[1])?];
        let value = JsonValue::new(&path, ty.clone(), otherwise)?;
        self.finish(Expr::new(Op::JsonValue(value.into()), vec![document], ty))
    }

    fn extract(&mut self, field: &DateTimeField, x: &Ast) -> Result<Expr> {
        let x = self.operand(x)?;
        let unit = IntervalUnit::from_name(&field.to_string())?;
        let ty = types::int(unit.extract_width());
        self.finish(Expr::new(Op::Extract(unit), vec![x.into_moment()], ty))
    }

    pub(super) fn date_arith(&mut self, date: &Ast, interval: &Interval, subtract: bool) -> Result<Expr> {
        let unit = unit_of(interval)?;
        let (date, amount) = (self.operand(date)?, self.operand(&interval.value)?);
        let built = time::date_arith(date, amount, unit, subtract);
        self.finish(built)
    }
}

/// Returns the unit of an interval. The parser may represent a composite unit such as `DAY_HOUR` as
/// `DAY TO HOUR`.
pub(super) fn unit_of(interval: &Interval) -> Result<IntervalUnit> {
    let leading = interval
        .leading_field
        .as_ref()
        .ok_or_else(|| Error::syntax("INTERVAL"))?;
    match &interval.last_field {
        Some(last) => IntervalUnit::from_name(&format!("{leading}_{last}")),
        None => IntervalUnit::from_name(&leading.to_string()),
    }
}

/// Builds a cast of `x` to a string type with the given collation.
fn cast_in(x: Expr, data_type: &DataType, collation: Collation) -> Result<Expr> {
    let mut plain = cast::cast(x.clone(), data_type)?;
    if plain.ty.charset() == collation.charset() {
        plain.ty.collation = collation;
        return Ok(plain);
    }
    // Convert to the target character set first, so that truncation counts characters of that set.
    cast::cast(cast::using(x, collation)?, data_type)
}
