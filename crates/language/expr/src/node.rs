//! The compiled expression tree. Each node has an operator, specialized for its operand types, and a list of
//! operands.

use std::fmt;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_kernel::arith::{ArithOp, BitOp, NumberKind};
use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::compare::{CmpOp, Comparer, InSet};
use ilmenite_kernel::context::{EvalContext, SubqueryId};
use ilmenite_kernel::like::LikePattern;
use ilmenite_kernel::stored_functions::StoredFunctionCall;
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use crate::TextForm;
use crate::json_value::JsonValue;
use crate::options::BuildOptions;

/// A compiled expression. It is immutable during evaluation, cheap to share and fairly cheap to clone.
#[derive(Debug, Clone)]
pub struct Expr {
    pub op: Op,
    pub args: Vec<Expr>,
    pub(crate) ty: FieldType,
    pub(crate) coercibility: Coercibility,
    /// The form of the value, for a string parameter or an invalid string literal.
    pub(crate) text_form: TextForm,
}

/// MySQL's collation coercibility. When strings are combined, the collation with the lowest value wins. The
/// values match the results of `COERCIBILITY()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Coercibility {
    Explicit = 0,
    /// The result of combining two collations of equal coercibility. Such a string can be displayed but not
    /// compared.
    None = 1,
    Implicit = 2,
    SystemConstant = 3,
    Coercible = 4,
    Numeric = 5,
    Ignorable = 6,
}

/// The kind of expression that produced a constant, such as a hexadecimal literal or a predicate. It affects
/// type conversions, and the constant's value alone does not reveal it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConstantOrigin {
    Value,
    /// A `0x…`, `x'…'` or `b'…'` literal. It is a string, but acts as a number in numeric context.
    Hex,
    /// TRUE, FALSE or a folded predicate. It is an integer, but converts to `true` or `false` in JSON.
    Truth,
    /// The string result of date arithmetic on a string. In numeric context it converts like a temporal
    /// value.
    Moment,
}

/// The way in which an expression uses a subquery's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubqueryUse {
    /// A scalar subquery, `(SELECT …)`.
    Scalar,
    Exists {
        negated: bool,
    },
    /// The predicate `x IN (SELECT …)`.
    In {
        negated: bool,
    },
    Any(CmpOp),
    All(CmpOp),
    /// A row comparison such as `(a, b) = (SELECT …)`. The subquery must return at most one row.
    Row(CmpOp),
}

#[derive(Debug, Clone)]
pub enum Op {
    Const {
        value: Datum,
        written: ConstantOrigin,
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
    /// `GROUPING(…)`. The first operand is the number of grouping keys that are not rolled up, and the others
    /// are key positions. The result has one bit per position, with the last position in the lowest bit. A
    /// bit is set if its key is rolled up.
    Grouping,
    /// A placeholder for the result of a window function. Like `Aggregate`, the planner replaces it with a
    /// column.
    Window {
        index: usize,
        name: Arc<str>,
    },
    UserVariable {
        name: Arc<str>,
        /// Whether the statement also assigns to the variable, so that each read may give a different value.
        assigned: bool,
    },
    /// The user variable assignment `@x := value`.
    Assign(Arc<str>),
    SystemVariable {
        name: Arc<str>,
        global: bool,
    },
    And,
    Or,
    /// An OR in a filter that evaluates only the operands that can be true for the row. It is never UNKNOWN.
    HashedOr(Arc<crate::hashed_lists::BranchIndex>),
    Xor,
    Not,
    IsNull {
        negated: bool,
    },
    IsTruth {
        truth: bool,
        negated: bool,
    },
    /// A comparison specialized for two signed integers.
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
        /// A hash set of the list's items, if they are all constants of one hashable type.
        set: Option<Arc<InSet>>,
    },
    Like {
        negated: bool,
        /// The escape character. If it is known only at run time, a third operand supplies it instead.
        escape: Option<char>,
        collation: Collation,
        /// The compiled pattern, if the pattern is constant.
        pattern: Option<Arc<LikePattern>>,
    },
    /// CASE. The operands alternate between conditions and results. With an odd operand count, the last
    /// operand is the ELSE result.
    Case,
    Coalesce,
    NullIf(Comparer),
    Cast {
        target: Arc<CastTarget>,
        /// Whether type inference inserted the cast. Implicit casts are omitted when the expression is
        /// displayed.
        implicit: bool,
    },
    /// Arithmetic specialized for two signed integers.
    ArithInt(ArithOp),
    Arith(ArithOp, NumberKind),
    Negate(NumberKind),
    Bit(BitOp),
    BitNot,
    /// `a COLLATE c`, which changes the collation and passes the operand's value through.
    Collate,
    /// Evaluates every operand except the last exactly once. Then evaluates the last operand, which reads
    /// those values through [`Op::Bound`].
    Let,
    /// A reference to the operand with this index in the innermost [`Op::Let`].
    Bound(usize),
    /// A wrapper around a volatile select list item, such as `RAND()`. Volatile expressions normally never
    /// compare equal. With the wrapper, the item's copies in GROUP BY and ORDER BY compare equal to the item,
    /// so it is evaluated only once per row. A constant key of ROLLUP has the wrapper too, so that it differs
    /// from other literals with its value.
    Selected(Arc<()>),
    Row,
    Subquery {
        id: SubqueryId,
        usage: SubqueryUse,
        comparers: Arc<[Comparer]>,
        /// The estimated number of rows that the subquery returns.
        rows: usize,
        /// Whether the subquery returns the same rows for every outer row.
        fixed: bool,
        /// Whether the subquery has side effects. See [`Expr::has_effect`].
        has_effect: bool,
    },
    DateArith {
        unit: IntervalUnit,
        subtract: bool,
    },
    Extract(IntervalUnit),
    TimestampDiff(IntervalUnit),
    JsonValue(Arc<JsonValue>),
    /// `MATCH … AGAINST`. The operand reads the relevance that the scan of the searched table has computed.
    /// The result is 0 if the operand is NULL, as in the unmatched rows of an outer join.
    Relevance,
    Func(&'static FuncDef),
    StoredFunction(Arc<StoredFunctionCall>),
}

/// The volatility class of a function, which determines how long its result stays valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purity {
    /// The result depends only on the arguments, so calls with constant arguments can be folded.
    Pure,
    /// The result may also depend on the time zone, the current date and the week mode. Expressions in table
    /// definitions use fixed values for these settings.
    Calendar,
    /// The result is stable within one statement.
    Statement,
    /// The result may differ on every call, or the call has side effects.
    Volatile,
    /// Volatile, and may also block for a long time. Such a call must be evaluated through
    /// [`EvalContext::waiting`].
    Waiting,
}

/// A function that derives a call's result type from its arguments. It may also wrap the arguments in casts.
pub(crate) type TypeFn = fn(&mut [Expr], &BuildOptions) -> Result<(FieldType, Coercibility)>;

/// The definition of a built-in function.
pub struct FuncDef {
    /// The function's name in upper case.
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

/// The arguments of one call, evaluated lazily. The typed accessors return `None` for NULL.
pub(crate) struct Args<'a> {
    pub(crate) expr: &'a Expr,
    pub(crate) row: &'a [Datum],
    pub(crate) ctx: &'a EvalContext,
}

/// The names of the functions that return a boolean.
const PREDICATES: [&str; 29] = [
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
    "MBRCONTAINS",
    "MBRCOVEREDBY",
    "MBRCOVERS",
    "MBRDISJOINT",
    "MBREQUALS",
    "MBRINTERSECTS",
    "MBROVERLAPS",
    "MBRTOUCHES",
    "MBRWITHIN",
    "ST_CONTAINS",
    "ST_DISJOINT",
    "ST_EQUALS",
    "ST_INTERSECTS",
    "ST_ISCLOSED",
    "ST_ISEMPTY",
    "ST_ISVALID",
    "ST_WITHIN",
];

/// The maximum length of a TEXT value. `Expr::may_be_long` treats a type that allows more characters as long.
const LONG_TEXT: i32 = 65_535;

impl Op {
    /// Returns whether the operator may give a different value on each call, or has side effects.
    pub fn is_volatile(&self) -> bool {
        match self {
            Op::Func(def) => def.purity >= Purity::Volatile,
            Op::UserVariable { assigned, .. } => *assigned,
            Op::Subquery { has_effect, .. } => *has_effect,
            Op::Assign(_) | Op::Bound(_) | Op::StoredFunction(_) => true,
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
            text_form: TextForm::Plain,
        }
    }

    pub fn with_coercibility(mut self, coercibility: Coercibility) -> Expr {
        self.coercibility = coercibility;
        self
    }

    /// Makes `eval` return all digits of a quotient or average instead of rounding to the type's scale. Use
    /// this when the result feeds further computation.
    pub fn keep_digits(&mut self) {
        if self.ty.tp == TypeCode::NewDecimal {
            self.ty.decimal = -1;
        }
    }

    /// Creates a constant of the given type.
    pub fn constant(value: Datum, ty: FieldType) -> Expr {
        let ignorable = value == Datum::Null;
        let expr = Expr::new(
            Op::Const {
                value,
                written: ConstantOrigin::Value,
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

    /// Creates the literal TRUE or FALSE.
    pub(crate) fn truth(value: bool) -> Expr {
        let mut expr = Expr::constant(Datum::Int(value.into()), types::boolean());
        expr.op = Op::Const {
            value: Datum::Int(value.into()),
            written: ConstantOrigin::Truth,
        };
        expr
    }

    /// Returns the value if the expression is a constant.
    pub fn const_value(&self) -> Option<&Datum> {
        match &self.op {
            Op::Const { value, .. } => Some(value),
            _ => None,
        }
    }

    pub fn null() -> Expr {
        Expr::constant(Datum::Null, types::null())
    }

    /// Creates a reference to the `index`th parameter. `ty` is the type of the bound value.
    pub fn param(index: usize, ty: FieldType) -> Expr {
        Expr::new(Op::Param(index), Vec::new(), ty)
    }

    /// Creates a reference to the column in `slot` of the row. `name` is used for display, as in EXPLAIN.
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

    /// Creates a reference to the column in `slot` of a correlated subquery's outer row.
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

    /// Creates a placeholder for the result of window function `index`. The planner replaces it with a column
    /// reference.
    pub fn window(index: usize, ty: FieldType, name: &str) -> Expr {
        let name = name.into();
        Expr::new(Op::Window { index, name }, Vec::new(), ty).with_column_coercibility()
    }

    fn with_column_coercibility(self) -> Expr {
        match types::eval_type(&self.ty) {
            types::EvalType::String | types::EvalType::Json => self.with_coercibility(Coercibility::Implicit),
            // A BIT column has the collation coercibility of a string column, because it acts as a binary
            // string when it is combined with strings.
            _ if self.ty.tp == TypeCode::Bit => self.with_coercibility(Coercibility::Implicit),
            _ => self,
        }
    }

    /// Returns the result type, with all details needed for result set metadata and `CREATE TABLE … SELECT`.
    pub fn field_type(&self) -> &FieldType {
        &self.ty
    }

    /// Returns the node's address, which identifies this call site while the plan is executing.
    pub(crate) fn place(&self) -> usize {
        std::ptr::from_ref(self) as usize
    }

    /// Returns the value of a hexadecimal or bit literal in numeric context, or `None` for other expressions.
    #[inline]
    pub(crate) fn hex_number(&self) -> Option<u64> {
        match &self.op {
            Op::Const {
                value: Datum::Bytes(bytes),
                written: ConstantOrigin::Hex,
            } => Some(value::bits_of_bytes(bytes)),
            _ => None,
        }
    }

    pub(crate) fn may_be_bytes(&self) -> bool {
        types::eval_type(&self.ty) == types::EvalType::String && self.ty.collation.is_binary()
    }

    /// Returns whether bitwise operators treat this operand as a binary string of its full length. A bare
    /// hexadecimal literal is treated as a 64-bit number instead.
    pub(crate) fn is_bytes(&self) -> bool {
        self.may_be_bytes() && self.hex_number().is_none() && !types::is_null_type(&self.ty)
    }

    /// Converts a hexadecimal or bit literal to an unsigned integer constant. Other expressions are
    /// unchanged.
    pub(crate) fn hex_as_number(self) -> Expr {
        match self.hex_number() {
            Some(number) => Expr::constant(Datum::UInt(number), types::uint(20)),
            None => self,
        }
    }

    /// Returns whether the expression computes a temporal value but returns it as a string, because its input
    /// was a string. In numeric context, the result converts like a temporal value.
    pub(crate) fn is_moment_as_text(&self) -> bool {
        let is_moment = match &self.op {
            Op::Const { written, .. } => *written == ConstantOrigin::Moment,
            Op::DateArith { .. } => true,
            Op::Func(def) => matches!(def.name, "ADDTIME" | "SUBTIME") || self.is_extreme_of_dates(),
            _ => false,
        };
        is_moment && types::eval_type(&self.ty) == types::EvalType::String
    }

    /// Returns whether this is GREATEST or LEAST with a date argument. Such a call compares all arguments as
    /// temporal values and returns one of them.
    pub(crate) fn is_extreme_of_dates(&self) -> bool {
        matches!(self.op, Op::Func(def) if matches!(def.name, "GREATEST" | "LEAST"))
            && self.args.iter().any(|arg| arg.ty.is_time())
    }

    /// Returns whether the expression is a predicate, whose result is `true` or `false` in JSON and 1 or 0
    /// elsewhere.
    pub fn is_condition(&self) -> bool {
        match &self.op {
            Op::Const { written, .. } => *written == ConstantOrigin::Truth,
            Op::Subquery { usage, .. } => *usage != SubqueryUse::Scalar,
            Op::Func(def) => PREDICATES.contains(&def.name),
            Op::Let | Op::Selected(_) => self.args.last().is_some_and(Expr::is_condition),
            op => matches!(
                op,
                Op::And
                    | Op::Or
                    | Op::HashedOr(_)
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

    /// Returns whether the expression has the same value for every row. The value may still be unknown until
    /// run time.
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

    /// Finds a subexpression whose value depends on the session or the current time. Returns the function's
    /// name, or an empty string for a variable. Functions listed in `but` are ignored.
    pub fn depends_on_session(&self, but: &[&str]) -> Option<&'static str> {
        match &self.op {
            Op::UserVariable { .. } | Op::SystemVariable { .. } | Op::Assign(_) => Some(""),
            Op::Func(def) if def.purity > Purity::Calendar && !but.contains(&def.name) => Some(def.name),
            _ => self.args.iter().find_map(|arg| arg.depends_on_session(but)),
        }
    }

    /// Returns whether this operator depends on the session time zone, the week mode or the current date. If
    /// so, the value that a table stores for the expression, as in a generated column, may differ from the
    /// value that the session would compute.
    pub fn depends_on_settings(&self) -> bool {
        // Converting a TIME to a date uses the current date.
        let of_time = self.args.iter().any(|arg| arg.ty.tp == TypeCode::Duration);
        match &self.op {
            _ if of_time && self.ty.is_time() => true,
            Op::Func(def) if of_time && def.purity == Purity::Calendar => true,
            Op::Func(def) => def.name == "FROM_UNIXTIME" || def.name == "WEEK" && self.args.len() == 1,
            Op::Cast { target, .. } => of_time && matches!(**target, CastTarget::Year | CastTarget::FullYear),
            Op::DateArith { .. } => of_time && self.ty.tp != TypeCode::Duration,
            Op::Extract(IntervalUnit::Week) => true,
            Op::Extract(_) | Op::TimestampDiff(_) | Op::Compare(_, Comparer::Time) => of_time,
            _ => false,
        }
    }

    /// Returns whether the result for a TIMESTAMP operand is the same in every time zone.
    pub fn ignores_time_zone(&self) -> bool {
        match &self.op {
            Op::IsNull { .. } => true,
            Op::Func(def) => def.name == "UNIX_TIMESTAMP" && self.args.len() == 1,
            _ => false,
        }
    }

    /// Returns whether the expression may give a different value on each evaluation.
    pub fn is_volatile(&self) -> bool {
        self.op.is_volatile() || self.args.iter().any(Expr::is_volatile)
    }

    /// Returns whether it matters when and for which rows the expression is evaluated. This is the case if it
    /// has side effects, such as setting a variable or taking a lock, or if it reads a variable that the
    /// statement assigns to.
    pub fn has_effect(&self) -> bool {
        let own = match &self.op {
            Op::Func(def) => {
                def.purity == Purity::Waiting || (def.name == "LAST_INSERT_ID" && !self.args.is_empty())
            }
            Op::Assign(_)
            | Op::StoredFunction(_)
            | Op::UserVariable { assigned: true, .. }
            | Op::Subquery { has_effect: true, .. } => true,
            _ => false,
        };
        own || self.args.iter().any(Expr::has_effect)
    }

    /// Returns whether the expression contains a blocking call, and must therefore be evaluated through
    /// [`EvalContext::waiting`].
    pub fn may_wait(&self) -> bool {
        matches!(self.op, Op::Func(def) if def.purity == Purity::Waiting)
            || matches!(self.op, Op::StoredFunction(_))
            || self.args.iter().any(Expr::may_wait)
    }

    /// Returns whether, judging by its types, the expression may compute on or produce long strings or JSON
    /// documents.
    pub fn may_be_long(&self) -> bool {
        let long = |expr: &Expr| types::text_length(&expr.ty) > LONG_TEXT;
        !self.args.is_empty() && (long(self) || self.args.iter().any(|arg| long(arg) || arg.may_be_long()))
    }

    /// Creates a `GROUPING(…)` node, which reports which grouping keys are rolled up.
    pub fn grouping(args: Vec<Expr>) -> Expr {
        Expr::new(Op::Grouping, args, types::int(21))
    }

    /// Returns whether MIN and MAX of this expression follow index key order. That is not true for ENUM and
    /// SET, which indexes order by number but MIN and MAX compare by name.
    pub fn is_ordered_as_key(&self) -> bool {
        !matches!(self.ty.tp, TypeCode::Enum | TypeCode::Set)
    }

    /// Returns whether this is a call of `ANY_VALUE`, which takes its value from an arbitrary row of the
    /// group.
    pub fn is_any_value(&self) -> bool {
        matches!(self.op, Op::Func(def) if def.name == "ANY_VALUE")
    }

    /// Returns whether the expression reads the outer row of a correlated subquery.
    pub fn has_outer(&self) -> bool {
        matches!(self.op, Op::Outer { .. }) || self.args.iter().any(Expr::has_outer)
    }
}
