//! The compiled expression: an operator chosen for its operands' types, and its operands.

use std::fmt;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use crate::context::{EvalContext, SubqueryId};
use crate::json_value::JsonValue;
use crate::kernel::arith::{ArithOp, BitOp, NumberKind};
use crate::kernel::cast::CastTarget;
use crate::kernel::compare::{CmpOp, Comparer, InSet};
use crate::kernel::like::LikePattern;
use crate::kernel::time_unit::Unit;
use crate::options::BuildOptions;
use crate::{types, value};

/// A compiled expression. Immutable; cheap to share, fairly cheap to clone.
#[derive(Debug, Clone)]
pub struct Expr {
    pub op: Op,
    pub args: Vec<Expr>,
    pub(crate) ty: FieldType,
    pub(crate) coercibility: Coercibility,
}

/// Whose collation wins when strings meet: the lower. The numbers are those `COERCIBILITY()` gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Coercibility {
    Explicit = 0,
    /// Made of texts of two collations, neither of which wins: it can be shown, and not compared.
    None = 1,
    Implicit = 2,
    SystemConstant = 3,
    Coercible = 4,
    Numeric = 5,
    Ignorable = 6,
}

/// What a constant was written as, where its value does not say it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    Value,
    /// `0x…`, `x'…'` or `b'…'`: a string, but a number where one is wanted.
    Hex,
    /// TRUE, FALSE or a condition: a number, but `true` or `false` in JSON.
    Truth,
    /// A date or time made of a text: a text, but a number where one is wanted.
    Moment,
}

/// What a subquery is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubqueryUse {
    /// `(SELECT …)`: one value or a row of them.
    Scalar,
    Exists {
        negated: bool,
    },
    /// `x IN (SELECT …)`.
    In {
        negated: bool,
    },
    Any(CmpOp),
    All(CmpOp),
    /// `(a, b) = (SELECT …)`: of at most one row.
    Row(CmpOp),
}

#[derive(Debug, Clone)]
pub enum Op {
    Const {
        value: Datum,
        written: Written,
    },
    Param(usize),
    Column {
        slot: usize,
        name: Arc<str>,
    },
    Outer {
        slot: usize,
        name: Arc<str>,
    },
    Aggregate {
        index: usize,
        name: Arc<str>,
    },
    /// A bit for each operand but the first, the last one's the lowest: is that number not less than the first?
    Grouping,
    /// The result of a window function, likewise.
    Window {
        index: usize,
        name: Arc<str>,
    },
    UserVariable {
        name: Arc<str>,
        /// The statement itself assigns to it: it may have another value each time.
        assigned: bool,
    },
    /// `@x := value`
    Assign(Arc<str>),
    SystemVariable {
        name: Arc<str>,
        global: bool,
    },
    And,
    Or,
    Xor,
    Not,
    IsNull {
        negated: bool,
    },
    IsTruth {
        truth: bool,
        negated: bool,
    },
    /// Both sides are signed integers.
    CompareInt(CmpOp),
    Compare(CmpOp, Comparer),
    Between {
        negated: bool,
        low: Comparer,
        high: Comparer,
    },
    In {
        negated: bool,
        comparers: Arc<[Comparer]>,
        /// All of the list, when it is constant and of one plain kind.
        set: Option<Arc<InSet>>,
    },
    Like {
        negated: bool,
        /// A third operand says it instead, where it is not known before the statement runs.
        escape: Option<char>,
        collation: Collation,
        /// The pattern, when it is constant.
        pattern: Option<Arc<LikePattern>>,
    },
    /// Conditions and results in turns, and the ELSE last when the number is odd.
    Case,
    Coalesce,
    NullIf(Comparer),
    Cast {
        target: Arc<CastTarget>,
        /// Put in by us, not written: does not show.
        implicit: bool,
    },
    /// Both sides are signed integers.
    ArithInt(ArithOp),
    Arith(ArithOp, NumberKind),
    Negate(NumberKind),
    Bit(BitOp),
    BitNot,
    /// `a COLLATE c`: the value is the operand's.
    Collate,
    /// Evaluates each operand but the last once, then the last, which reads those values through [`Op::Bound`].
    Let,
    /// The value of this operand of the innermost [`Op::Let`].
    Bound(usize),
    /// A volatile select item. Its copies in GROUP BY and ORDER BY are equal to it, so it is evaluated once per row.
    Selected(Arc<()>),
    Row,
    Subquery {
        id: SubqueryId,
        usage: SubqueryUse,
        comparers: Arc<[Comparer]>,
        /// About so many rows it has.
        rows: usize,
        /// It has the same rows for every outer row.
        fixed: bool,
        /// See [`Expr::has_effect`].
        has_effect: bool,
    },
    DateArith {
        unit: Unit,
        subtract: bool,
    },
    Extract(Unit),
    TimestampDiff(Unit),
    JsonValue(Arc<JsonValue>),
    Func(&'static FuncDef),
}

/// How long a function's result stays what it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purity {
    /// The same arguments, the same result: constants are computed once.
    Pure,
    /// The same where the time zone, the date and the first day of the week are: for tables they are fixed.
    Calendar,
    /// The same throughout a statement.
    Statement,
    /// Another with every call, or with an effect.
    Volatile,
    /// As `Volatile`, and it may take long without computing: evaluated by [`EvalContext::waiting`] only.
    Waiting,
}

/// Result type from the arguments, which it may replace by converted ones.
pub(crate) type TypeFn = fn(&mut [Expr], &BuildOptions) -> Result<(FieldType, Coercibility)>;

/// One function.
pub struct FuncDef {
    /// Upper case.
    pub(crate) name: &'static str,
    pub(crate) min_args: usize,
    pub(crate) max_args: usize,
    pub(crate) purity: Purity,
    pub(crate) ty: TypeFn,
    pub(crate) eval: fn(&Args<'_>) -> Result<Datum>,
}

impl fmt::Debug for FuncDef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The arguments of one call, evaluated when asked for. Each getter gives `None` for NULL.
pub(crate) struct Args<'a> {
    pub(crate) expr: &'a Expr,
    pub(crate) row: &'a [Datum],
    pub(crate) ctx: &'a EvalContext,
}

/// The functions that say whether something is so.
const PREDICATES: [&str; 12] = [
    "IS_IPV4",
    "IS_IPV4_COMPAT",
    "IS_IPV4_MAPPED",
    "IS_IPV6",
    "IS_UUID",
    "JSON_CONTAINS",
    "JSON_CONTAINS_PATH",
    "JSON_OVERLAPS",
    "JSON_SCHEMA_VALID",
    "JSON_VALID",
    "MEMBER OF",
    "REGEXP_LIKE",
];

/// Characters of a TEXT.
const LONG_TEXT: i32 = 65_535;

impl Op {
    /// Does it give another value at every call, or have an effect?
    pub fn is_volatile(&self) -> bool {
        match self {
            Op::Func(def) => def.purity >= Purity::Volatile,
            Op::UserVariable { assigned, .. } => *assigned,
            Op::Subquery { has_effect, .. } => *has_effect,
            Op::Assign(_) | Op::Bound(_) => true,
            _ => false,
        }
    }
}

impl Expr {
    pub fn new(op: Op, args: Vec<Expr>, ty: FieldType) -> Expr {
        let coercibility = match types::eval_type(&ty) {
            types::EvalType::String | types::EvalType::Json => Coercibility::Coercible,
            _ => Coercibility::Numeric,
        };
        Expr {
            op,
            args,
            ty,
            coercibility,
        }
    }

    pub fn with_coercibility(mut self, coercibility: Coercibility) -> Expr {
        self.coercibility = coercibility;
        self
    }

    /// So that `eval` gives all digits of a quotient or an average, not only those that its type shows: for who computes on with it.
    pub fn keep_digits(&mut self) {
        if self.ty.tp == TypeCode::NewDecimal {
            self.ty.decimal = -1;
        }
    }

    /// A constant of a type given.
    pub fn constant(value: Datum, ty: FieldType) -> Expr {
        let ignorable = value == Datum::Null;
        let expr = Expr::new(
            Op::Const {
                value,
                written: Written::Value,
            },
            Vec::new(),
            ty,
        );
        if ignorable {
            expr.with_coercibility(Coercibility::Ignorable)
        } else {
            expr
        }
    }

    pub fn coercibility(&self) -> Coercibility {
        self.coercibility
    }

    /// TRUE or FALSE as written.
    pub(crate) fn truth(value: bool) -> Expr {
        let mut expr = Expr::constant(Datum::Int(value.into()), types::boolean());
        expr.op = Op::Const {
            value: Datum::Int(value.into()),
            written: Written::Truth,
        };
        expr
    }

    /// Its value, when it is a constant.
    pub fn const_value(&self) -> Option<&Datum> {
        match &self.op {
            Op::Const { value, .. } => Some(value),
            _ => None,
        }
    }

    pub fn null() -> Expr {
        Expr::constant(Datum::Null, types::null())
    }

    /// The `index`th parameter, with the type of the value bound to it.
    pub fn param(index: usize, ty: FieldType) -> Expr {
        Expr::new(Op::Param(index), Vec::new(), ty)
    }

    /// The column in `slot` of the row; `name` is for EXPLAIN.
    pub fn column(slot: usize, ty: FieldType, name: &str) -> Expr {
        Expr::new(
            Op::Column {
                slot,
                name: name.into(),
            },
            Vec::new(),
            ty,
        )
        .with_column_coercibility()
    }

    /// The column in `slot` of the outer row of a correlated subquery.
    pub fn outer(slot: usize, ty: FieldType, name: &str) -> Expr {
        Expr::new(
            Op::Outer {
                slot,
                name: name.into(),
            },
            Vec::new(),
            ty,
        )
        .with_column_coercibility()
    }

    /// The result of window function `index`, which the planner replaces by a slot.
    pub fn window(index: usize, ty: FieldType, name: &str) -> Expr {
        let name = name.into();
        Expr::new(Op::Window { index, name }, Vec::new(), ty).with_column_coercibility()
    }

    fn with_column_coercibility(self) -> Expr {
        match types::eval_type(&self.ty) {
            types::EvalType::String | types::EvalType::Json => self.with_coercibility(Coercibility::Implicit),
            // Beside text, bits are bytes.
            _ if self.ty.tp == TypeCode::Bit => self.with_coercibility(Coercibility::Implicit),
            _ => self,
        }
    }

    /// The type of the result, with all that a result set's column definition and CREATE … SELECT need.
    pub fn field_type(&self) -> &FieldType {
        &self.ty
    }

    /// Where it is in the plan: what tells it from others while the plan runs.
    pub(crate) fn place(&self) -> usize {
        std::ptr::from_ref(self) as usize
    }

    /// The number that a hexadecimal or bit literal is where one is wanted.
    #[inline]
    pub(crate) fn hex_number(&self) -> Option<u64> {
        match &self.op {
            Op::Const {
                value: Datum::Bytes(bytes),
                written: Written::Hex,
            } => Some(value::bits_of_bytes(bytes)),
            _ => None,
        }
    }

    pub(crate) fn may_be_bytes(&self) -> bool {
        types::eval_type(&self.ty) == types::EvalType::String && self.ty.collation.is_binary()
    }

    /// A binary string has as many bits as it is long; a hexadecimal literal by itself is a number of 64.
    pub(crate) fn is_bytes(&self) -> bool {
        self.may_be_bytes() && self.hex_number().is_none() && !types::is_null_type(&self.ty)
    }

    /// A hexadecimal or bit literal as a number; all else as it is.
    pub(crate) fn hex_as_number(self) -> Expr {
        match self.hex_number() {
            Some(number) => Expr::constant(Datum::UInt(number), types::uint(20)),
            None => self,
        }
    }

    /// A moment given as text, since it was made of a text: a number where one is wanted.
    pub(crate) fn is_moment_as_text(&self) -> bool {
        let is_moment = match &self.op {
            Op::Const { written, .. } => *written == Written::Moment,
            Op::DateArith { .. } => true,
            Op::Func(def) => matches!(def.name, "ADDTIME" | "SUBTIME") || self.is_extreme_of_dates(),
            _ => false,
        };
        is_moment && types::eval_type(&self.ty) == types::EvalType::String
    }

    /// GREATEST or LEAST with a date among the arguments: all are compared as moments, and one of those is the result.
    pub(crate) fn is_extreme_of_dates(&self) -> bool {
        matches!(self.op, Op::Func(def) if matches!(def.name, "GREATEST" | "LEAST"))
            && self.args.iter().any(|arg| arg.ty.is_time())
    }

    /// Whether it says if something is so: true and false in JSON, 1 and 0 elsewhere.
    pub fn is_condition(&self) -> bool {
        match &self.op {
            Op::Const { written, .. } => *written == Written::Truth,
            Op::Subquery { usage, .. } => *usage != SubqueryUse::Scalar,
            Op::Func(def) => PREDICATES.contains(&def.name),
            Op::Let | Op::Selected(_) => self.args.last().is_some_and(Expr::is_condition),
            op => matches!(
                op,
                Op::And
                    | Op::Or
                    | Op::Xor
                    | Op::Not
                    | Op::IsNull { .. }
                    | Op::IsTruth { .. }
                    | Op::CompareInt(_)
                    | Op::Compare(..)
                    | Op::Between { .. }
                    | Op::In { .. }
                    | Op::Like { .. }
            ),
        }
    }

    /// Whether it is the same for every row, though it may be known only when the statement runs.
    pub(crate) fn is_constant(&self) -> bool {
        let varies = match &self.op {
            Op::Column { .. }
            | Op::Outer { .. }
            | Op::Aggregate { .. }
            | Op::Window { .. }
            | Op::Subquery { .. } => true,
            op => op.is_volatile(),
        };
        !varies && self.args.iter().all(Expr::is_constant)
    }

    /// What in it gives something else to another session or at another time: a function, or a variable, which has no name.
    /// `but`: functions that do not count.
    pub fn depends_on_session(&self, but: &[&str]) -> Option<&'static str> {
        match &self.op {
            Op::UserVariable { .. } | Op::SystemVariable { .. } | Op::Assign(_) => Some(""),
            Op::Func(def) if def.purity > Purity::Calendar && !but.contains(&def.name) => Some(def.name),
            _ => self.args.iter().find_map(|arg| arg.depends_on_session(but)),
        }
    }

    /// Whether the session's zone, its weeks or its date have a say in this operator: what a table keeps of it may be something
    /// else.
    pub fn goes_by_settings(&self) -> bool {
        // Where a date is wanted, a TIME is of today.
        let of_time = self.args.iter().any(|arg| arg.ty.tp == TypeCode::Duration);
        match &self.op {
            _ if of_time && self.ty.is_time() => true,
            Op::Func(def) if of_time && def.purity == Purity::Calendar => true,
            Op::Func(def) => def.name == "FROM_UNIXTIME" || def.name == "WEEK" && self.args.len() == 1,
            Op::Cast { target, .. } => of_time && matches!(**target, CastTarget::Year | CastTarget::FullYear),
            Op::DateArith { .. } => of_time && self.ty.tp != TypeCode::Duration,
            Op::Extract(Unit::Week) => true,
            Op::Extract(_) | Op::TimestampDiff(_) | Op::Compare(_, Comparer::Time) => of_time,
            _ => false,
        }
    }

    /// Whether the result for a TIMESTAMP operand is the same in every time zone.
    pub fn ignores_time_zone(&self) -> bool {
        match &self.op {
            Op::IsNull { .. } => true,
            Op::Func(def) => def.name == "UNIX_TIMESTAMP" && self.args.len() == 1,
            _ => false,
        }
    }

    /// May it give something else with every call?
    pub fn is_volatile(&self) -> bool {
        self.op.is_volatile() || self.args.iter().any(Expr::is_volatile)
    }

    /// Whether it matters for which rows it is evaluated, and when: it sets or takes something, or reads a variable that is set.
    pub fn has_effect(&self) -> bool {
        let own = match &self.op {
            Op::Func(def) => {
                def.purity == Purity::Waiting || (def.name == "LAST_INSERT_ID" && !self.args.is_empty())
            }
            Op::Assign(_)
            | Op::UserVariable { assigned: true, .. }
            | Op::Subquery { has_effect: true, .. } => true,
            _ => false,
        };
        own || self.args.iter().any(Expr::has_effect)
    }

    /// Whether a call in it may wait: then it is evaluated by [`EvalContext::waiting`].
    pub fn may_wait(&self) -> bool {
        matches!(self.op, Op::Func(def) if def.purity == Purity::Waiting)
            || self.args.iter().any(Expr::may_wait)
    }

    /// Whether it computes with long texts or documents, or makes such, as far as types tell.
    pub fn may_be_long(&self) -> bool {
        let long = |expr: &Expr| types::text_length(&expr.ty) > LONG_TEXT;
        !self.args.is_empty() && (long(self) || self.args.iter().any(|arg| long(arg) || arg.may_be_long()))
    }

    /// `GROUPING(…)`: which of these are rolled up.
    pub fn grouping(args: Vec<Expr>) -> Expr {
        Expr::new(Op::Grouping, args, types::int(21))
    }

    /// Whether MIN and MAX of it go by the order of keys, which have members of ENUM and SET by number and not by name.
    pub fn is_ordered_as_key(&self) -> bool {
        !matches!(self.ty.tp, TypeCode::Enum | TypeCode::Set)
    }

    /// `ANY_VALUE(…)`: of a group's rows, the value of any.
    pub fn is_any_value(&self) -> bool {
        matches!(self.op, Op::Func(def) if def.name == "ANY_VALUE")
    }

    /// Whether it reads the outer row of a correlated subquery.
    pub fn has_outer(&self) -> bool {
        matches!(self.op, Op::Outer { .. }) || self.args.iter().any(Expr::has_outer)
    }
}
