//! Compiled aggregate calls: the function, its arguments and its result type.

use std::fmt;
use std::ops::RangeInclusive;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::BitOp;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use crate::node::{Coercibility, Expr, Op};
use crate::typing::mixed_strings::in_encoding_of;
use crate::typing::{cast, collation};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AggregateKind {
    Count,
    Sum,
    Avg,
    Min,
    Max,
    GroupConcat,
    BitAnd,
    BitOr,
    BitXor,
    StdPop,
    StdSamp,
    VarPop,
    VarSamp,
    JsonArrayAgg,
    JsonObjectAgg,
    StCollect,
}

impl AggregateKind {
    pub(crate) const NAMES: &[(&str, AggregateKind)] = &[
        ("COUNT", Self::Count),
        ("SUM", Self::Sum),
        ("AVG", Self::Avg),
        ("MIN", Self::Min),
        ("MAX", Self::Max),
        ("GROUP_CONCAT", Self::GroupConcat),
        ("BIT_AND", Self::BitAnd),
        ("BIT_OR", Self::BitOr),
        ("BIT_XOR", Self::BitXor),
        ("STD", Self::StdPop),
        ("STDDEV", Self::StdPop),
        ("STDDEV_POP", Self::StdPop),
        ("STDDEV_SAMP", Self::StdSamp),
        ("VARIANCE", Self::VarPop),
        ("VAR_POP", Self::VarPop),
        ("VAR_SAMP", Self::VarSamp),
        ("JSON_ARRAYAGG", Self::JsonArrayAgg),
        ("JSON_OBJECTAGG", Self::JsonObjectAgg),
        ("ST_COLLECT", Self::StCollect),
    ];

    /// Looks up an aggregate function by its upper-case name.
    pub fn from_name(name: &str) -> Option<AggregateKind> {
        let entry = Self::NAMES.iter().find(|(known, _)| *known == name);
        entry.map(|(_, function)| *function)
    }

    pub(crate) fn name(self) -> &'static str {
        use AggregateKind::*;
        match self {
            Count => "count",
            Sum => "sum",
            Avg => "avg",
            Min => "min",
            Max => "max",
            GroupConcat => "group_concat",
            BitAnd => "bit_and",
            BitOr => "bit_or",
            BitXor => "bit_xor",
            StdPop => "std",
            StdSamp => "stddev_samp",
            VarPop => "variance",
            VarSamp => "var_samp",
            JsonArrayAgg => "json_arrayagg",
            JsonObjectAgg => "json_objectagg",
            StCollect => "st_collect",
        }
    }

    fn arity(self) -> RangeInclusive<usize> {
        match self {
            AggregateKind::Count => 0..=usize::MAX,
            AggregateKind::GroupConcat => 1..=usize::MAX,
            AggregateKind::JsonObjectAgg => 2..=2,
            _ => 1..=1,
        }
    }
}

impl AggregateKind {
    fn is_of_numbers(self) -> bool {
        use AggregateKind::*;
        let statistic = matches!(self, Sum | Avg | StdPop | StdSamp | VarPop | VarSamp);
        statistic || self.bits().is_some()
    }

    /// Returns the bitwise operator of `BIT_AND`, `BIT_OR` or `BIT_XOR`, and `None` for other aggregates.
    pub(super) fn bits(self) -> Option<BitOp> {
        match self {
            AggregateKind::BitAnd => Some(BitOp::And),
            AggregateKind::BitOr => Some(BitOp::Or),
            AggregateKind::BitXor => Some(BitOp::Xor),
            _ => None,
        }
    }
}

/// A compiled call of an aggregate function.
#[derive(Debug, Clone, PartialEq)]
pub struct AggregateCall {
    pub kind: AggregateKind,
    pub distinct: bool,
    /// The arguments. Empty for `COUNT(*)`.
    pub args: Vec<Expr>,
    /// The `ORDER BY` keys of `GROUP_CONCAT`. The flag is true for descending order.
    pub order_by: Vec<(Expr, bool)>,
    pub separator: String,
    ty: FieldType,
    pub(crate) coercibility: Coercibility,
}

impl AggregateCall {
    pub(crate) fn new(
        kind: AggregateKind,
        distinct: bool,
        mut args: Vec<Expr>,
        mut order_by: Vec<(Expr, bool)>,
        separator: String,
        div_increment: u8,
    ) -> Result<Self> {
        if !kind.arity().contains(&args.len())
            || (kind == AggregateKind::Count && args.len() > 1 && !distinct)
        {
            return Err(Error::wrong_param_count(kind.name().to_uppercase()));
        }
        if matches!(kind, AggregateKind::Min | AggregateKind::Max) {
            args[0] = cast::members_to_text(args[0].clone());
        }
        if kind == AggregateKind::GroupConcat {
            // `GROUP_CONCAT` formats a BIT value as a number, not as bytes.
            let bits = args.iter_mut().filter(|arg| arg.ty.tp == TypeCode::Bit);
            bits.for_each(|arg| *arg = cast::implicit(arg.clone(), types::uint(20)));
            // MySQL removes duplicates by sorting, so users expect `GROUP_CONCAT(DISTINCT …)` to return
            // sorted values.
            if distinct && order_by.is_empty() {
                order_by = args.iter().map(|arg| (arg.clone(), false)).collect();
            }
        }
        if kind.is_of_numbers() {
            args[0] = args[0].clone().into_number();
            if kind.bits().is_none() {
                args[0] = args[0].clone().into_chosen_number();
            }
            // Convert to DOUBLE first, so that different strings with the same numeric value count as
            // duplicates.
            if distinct && matches!(types::eval_type(&args[0].ty), EvalType::String | EvalType::Json) {
                args[0] = cast::implicit(args[0].clone(), types::double());
            }
        }
        // DISTINCT has no effect on MIN and MAX.
        let distinct = distinct && !matches!(kind, AggregateKind::Min | AggregateKind::Max);
        let (ty, coercibility) = result_type(kind, &args, div_increment)?;
        if kind == AggregateKind::GroupConcat {
            args = args.into_iter().map(|arg| in_encoding_of(arg, &ty)).collect();
        }
        Ok(AggregateCall {
            kind,
            distinct,
            args,
            order_by,
            separator,
            ty,
            coercibility,
        })
    }

    pub fn field_type(&self) -> &FieldType {
        &self.ty
    }

    /// Returns a placeholder expression for the result of this call, the `index`th aggregate of its query.
    /// The planner later replaces the placeholder with a column reference.
    pub fn result(&self, index: usize) -> Expr {
        let op = Op::Aggregate {
            index,
            name: self.to_string().into(),
        };
        Expr::new(op, Vec::new(), self.ty.clone()).with_coercibility(self.coercibility)
    }
}

impl fmt::Display for AggregateCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}({}",
            self.kind.name(),
            if self.distinct { "distinct " } else { "" }
        )?;
        if self.args.is_empty() {
            f.write_str("*")?;
        }
        for (at, arg) in self.args.iter().enumerate() {
            write!(f, "{}{arg}", if at > 0 { "," } else { "" })?;
        }
        for (at, (expr, descending)) in self.order_by.iter().enumerate() {
            f.write_str(if at == 0 { " order by " } else { "," })?;
            write!(f, "{expr}{}", if *descending { " desc" } else { "" })?;
        }
        f.write_str(")")
    }
}

/// The maximum length in bytes of a binary string argument of `BIT_AND`, `BIT_OR` and `BIT_XOR`.
const MAX_BIT_STRING: i32 = 511;

/// Returns the result type and collation coercibility of an aggregate. The scale of AVG is that of its
/// argument plus `div_increment`.
fn result_type(kind: AggregateKind, args: &[Expr], div_increment: u8) -> Result<(FieldType, Coercibility)> {
    use AggregateKind::*;
    let numeric = |extra_whole: i32, extra_scale: i32| {
        let ty = args[0].field_type();
        match types::eval_type(ty) {
            EvalType::Int | EvalType::Decimal => {
                let (whole, scale) = types::digits(ty);
                types::decimal(whole + scale + extra_whole + extra_scale, scale + extra_scale)
            }
            EvalType::Time | EvalType::Duration => {
                let (whole, scale) = types::digits(ty);
                types::decimal(whole + scale + extra_whole + extra_scale, scale + extra_scale)
            }
            _ => types::double_of(&[ty], extra_scale),
        }
    };
    let ty = match kind {
        Count => {
            let mut ty = types::int(21);
            ty.flags.set(FieldFlags::NOT_NULL, true);
            ty
        }
        Sum => numeric(22, 0),
        Avg => numeric(0, div_increment.into()),
        Min | Max => {
            let ty = types::without_key_flags(args[0].field_type());
            return Ok((ty, args[0].coercibility()));
        }
        BitAnd | BitOr | BitXor => {
            let mut ty = match args[0].is_bytes() {
                true if types::text_length(&args[0].ty) > MAX_BIT_STRING => {
                    return Err(Error::aggregate_bit_operands_too_long());
                }
                true => types::binary(types::text_length(&args[0].ty)),
                false => types::uint(21),
            };
            ty.flags.set(FieldFlags::NOT_NULL, true);
            ty
        }
        StdPop | StdSamp | VarPop | VarSamp => types::double(),
        StCollect => FieldType::geometry(ilmenite_types::GeometryType::Geometry, None),
        GroupConcat => {
            let refs: Vec<&Expr> = args.iter().collect();
            return collation::string_type(&refs, types::MAX_TEXT, "group_concat");
        }
        JsonArrayAgg | JsonObjectAgg => return Ok((types::json(), Coercibility::Implicit)),
    };
    let coercibility = match types::eval_type(&ty) {
        EvalType::String => Coercibility::Coercible,
        _ => Coercibility::Numeric,
    };
    Ok((ty, coercibility))
}
