//! Compiles a query fragment into a request.
//!
//! The compiler accepts only what TiKV evaluates exactly like Ilmenite, and never with an error or a warning.
//! The second condition matters because TiKV evaluates both operands of AND and OR for whole batches of rows,
//! so it could fail on a row that a node would skip.

use bytes::Bytes;
use ilmenite_codec::memcomparable::{f64_bytes, i64_bytes};
use ilmenite_types::{Datum, Decimal};
use prost::Message;

use crate::column_class::{BINARY_COLLATION, ColumnClass, collation_by_id};
use crate::dag::{Aggregate, Comparison, Expr, MAX_TOP_N, Operator, Output, SortKey};
use crate::program::{OutputColumn, Program};
use crate::source::Source;
use crate::tipb::{self, executor_type, expr_type, signature};

/// The maximum nesting of an expression. Protobuf decoders reject messages that are nested 100 deep.
const MAX_DEPTH: usize = 64;
/// The maximum precision of summed decimals, which leaves room for the sum of 10^15 of them.
const MAX_SUMMED_PRECISION: u8 = 50;
/// The number of rows or groups in the first reply.
const FIRST_PAGE_ROWS: u64 = 256;
const FIRST_PAGE_GROUPS: u64 = 4096;

/// A query fragment: a scan, the conditions that all its rows must satisfy, and a final operator.
#[derive(Debug, Clone)]
pub struct Dag {
    pub source: Source,
    /// Whether to scan in descending key order.
    pub reverse: bool,
    pub filters: Vec<Expr>,
    pub output: Output,
}

/// A compiled expression and the class of its result.
type Typed = (tipb::Expr, ColumnClass);

impl Dag {
    /// Returns the request for this fragment, or `None` if any part of the fragment is unsupported.
    pub fn compile(&self) -> Option<Program> {
        let source = &self.source;
        let mut request = tipb::DagRequest {
            executors: vec![source.executor(self.reverse)],
            output_offsets: Vec::new(),
        };
        if !self.filters.is_empty() {
            let conditions = self.filters.iter().map(|filter| source.condition(filter, 0));
            let conditions = conditions.collect::<Option<_>>()?;
            request.executors.push(tipb::Executor {
                tp: executor_type::SELECTION,
                selection: Some(tipb::Selection { conditions }),
                ..Default::default()
            });
        }
        let (outputs, first_page_rows, limit) = match &self.output {
            Output::Rows { columns, limit } => {
                request.executors.extend(limit.map(|limit| tipb::Executor {
                    tp: executor_type::LIMIT,
                    limit: Some(tipb::Limit { limit }),
                    ..Default::default()
                }));
                (source.outputs(columns)?, Some(FIRST_PAGE_ROWS), *limit)
            }
            Output::TopN { columns, keys, limit } => {
                request.executors.push(source.top_n(keys, *limit)?);
                // Do not page, because TiKV skips a top-N whose limit exceeds the page size.
                (source.outputs(columns)?, None, None)
            }
            Output::Groups { aggregates, keys } => {
                let (executor, outputs) = source.aggregation(aggregates, keys)?;
                request.executors.push(executor);
                (outputs, Some(FIRST_PAGE_GROUPS), None)
            }
        };
        let (offsets, mut columns): (Vec<usize>, Vec<OutputColumn>) = outputs.into_iter().unzip();
        request.output_offsets = offsets.into_iter().map(|offset| offset as u32).collect();
        // Rows without columns could not be counted.
        if columns.is_empty() {
            request.output_offsets.push(0);
            columns.push(OutputColumn::Unused);
        }
        Some(Program {
            request: request.encode_to_vec().into(),
            reverse: self.reverse,
            first_page_rows,
            limit,
            columns: columns.into(),
        })
    }
}

impl Source {
    pub fn supports_filter(&self, filter: &Expr) -> bool {
        self.condition(filter, 0).is_some()
    }

    /// Returns whether rows can be grouped and sorted by a column.
    pub fn supports_key(&self, column: usize) -> bool {
        self.key(column).is_some()
    }

    pub fn supports_aggregate(&self, aggregate: &Aggregate) -> bool {
        self.aggregate(aggregate).is_some()
    }

    fn output(&self, column: usize) -> Option<(usize, OutputColumn)> {
        let column = self.columns.get(column)?;
        let output = match column.class {
            ColumnClass::Decimal { scale, .. } => OutputColumn::Decimal { scale },
            _ => OutputColumn::Stored(column.codec.clone()),
        };
        Some((column.offset, output))
    }

    fn outputs(&self, columns: &[usize]) -> Option<Vec<(usize, OutputColumn)>> {
        columns.iter().map(|column| self.output(*column)).collect()
    }

    fn top_n(&self, keys: &[SortKey], limit: u64) -> Option<tipb::Executor> {
        if keys.is_empty() || limit > MAX_TOP_N {
            return None;
        }
        let item = |key: &SortKey| {
            Some(tipb::ByItem {
                expr: Some(self.key(key.column)?.0),
                desc: key.descending,
            })
        };
        let order_by = keys.iter().map(item).collect::<Option<_>>()?;
        Some(tipb::Executor {
            tp: executor_type::TOP_N,
            top_n: Some(tipb::TopN { order_by, limit }),
            ..Default::default()
        })
    }

    fn aggregation(
        &self,
        aggregates: &[Aggregate],
        keys: &[usize],
    ) -> Option<(tipb::Executor, Vec<(usize, OutputColumn)>)> {
        let (mut aggregation, mut outputs) = (tipb::Aggregation::default(), Vec::new());
        for aggregate in aggregates {
            let (function, output) = self.aggregate(aggregate)?;
            outputs.push((aggregation.agg_func.len(), output));
            aggregation.agg_func.push(function);
        }
        // TiKV requires at least one aggregate function.
        if aggregates.is_empty() {
            aggregation
                .agg_func
                .push(self.aggregate(&Aggregate::CountRows)?.0);
        }
        for (at, key) in keys.iter().enumerate() {
            outputs.push((aggregation.agg_func.len() + at, self.output(*key)?.1));
            aggregation.group_by.push(self.key(*key)?.0);
        }
        let executor = tipb::Executor {
            tp: executor_type::AGGREGATION,
            aggregation: Some(aggregation),
            ..Default::default()
        };
        Some((executor, outputs))
    }

    fn aggregate(&self, aggregate: &Aggregate) -> Option<(tipb::Expr, OutputColumn)> {
        let (tp, (argument, class), output) = match aggregate {
            Aggregate::CountRows => return self.aggregate(&Aggregate::Count(Expr::Constant(Datum::Int(1)))),
            Aggregate::Count(argument) => {
                let argument = self.expr(argument, 0)?.0;
                let class = ColumnClass::signed(0, i64::MAX.into());
                (expr_type::COUNT, (argument, class), OutputColumn::Count)
            }
            Aggregate::Sum(argument) => {
                let (argument, class) = self.expr(argument, 0)?;
                let scale = match class {
                    ColumnClass::Integer { range: Some(_), .. } => 0,
                    ColumnClass::Decimal { precision, scale } if precision <= MAX_SUMMED_PRECISION => scale,
                    _ => return None,
                };
                let class = ColumnClass::Decimal { precision: 65, scale };
                (expr_type::SUM, (argument, class), OutputColumn::Decimal { scale })
            }
            Aggregate::Min(column) | Aggregate::Max(column) => {
                // MIN and MAX compare the names of ENUM and SET members, not their numbers.
                let argument = self
                    .key(*column)
                    .filter(|(_, class)| *class != ColumnClass::Members)?;
                let tp = match aggregate {
                    Aggregate::Min(_) => expr_type::MIN,
                    _ => expr_type::MAX,
                };
                (tp, argument, self.output(*column)?.1)
            }
            Aggregate::First(column) => (expr_type::FIRST, self.column(*column)?, self.output(*column)?.1),
        };
        let function = tipb::Expr {
            children: vec![argument],
            ..leaf(tp, Bytes::new(), class)
        };
        Some((function, output))
    }

    fn column(&self, column: usize) -> Option<Typed> {
        let column = self.columns.get(column)?;
        let offset = i64_bytes(column.offset as i64).to_vec();
        Some((leaf(expr_type::COLUMN, offset, column.class), column.class))
    }

    fn key(&self, column: usize) -> Option<Typed> {
        self.column(column)
            .filter(|(_, class)| *class != ColumnClass::Opaque)
    }

    fn condition(&self, expr: &Expr, depth: usize) -> Option<tipb::Expr> {
        let (expr, class) = self.expr(expr, depth)?;
        matches!(class, ColumnClass::Integer { .. }).then_some(expr)
    }

    fn expr(&self, expr: &Expr, depth: usize) -> Option<Typed> {
        let depth = Some(depth + 1).filter(|depth| *depth <= MAX_DEPTH)?;
        let logic = |sig: i32, operands: &[&Expr]| {
            let operands = operands.iter().map(|operand| self.condition(operand, depth));
            Some(predicate(
                sig,
                operands.collect::<Option<_>>()?,
                ColumnClass::BOOLEAN,
            ))
        };
        match expr {
            Expr::Column(column) => self.column(*column),
            Expr::Constant(value) => {
                let n = if value.is_null() { 0 } else { integer(value)? };
                let class = ColumnClass::Integer {
                    unsigned: matches!(value, Datum::UInt(_)),
                    range: Some((n, n)),
                };
                Some((constant(value, class)?, class))
            }
            Expr::Compare(comparison, left, right) => self.comparison(*comparison, left, right, depth),
            Expr::In(operand, list) => self.in_list(operand, list, depth),
            Expr::IsNull(operand) => {
                let (operand, class) = self.expr(operand, depth)?;
                Some(predicate(
                    class.signature(signature::IS_NULL),
                    vec![operand],
                    class,
                ))
            }
            Expr::Like {
                column,
                pattern,
                escape,
            } => self.like(*column, pattern, *escape),
            Expr::Not(operand) => logic(signature::NOT, &[&**operand]),
            Expr::And(left, right) => logic(signature::AND, &[&**left, &**right]),
            Expr::Or(left, right) => logic(signature::OR, &[&**left, &**right]),
            Expr::Xor(left, right) => logic(signature::XOR, &[&**left, &**right]),
            Expr::Arithmetic(operator, left, right) => {
                arithmetic(*operator, self.expr(left, depth)?, self.expr(right, depth)?)
            }
        }
    }

    fn comparison(&self, comparison: Comparison, left: &Expr, right: &Expr, depth: usize) -> Option<Typed> {
        let (left, right, class) = match (left, right) {
            (left, Expr::Constant(value)) => {
                let (left, class) = self.expr(left, depth)?;
                (left, constant(value, class)?, class)
            }
            (Expr::Constant(value), right) => {
                let (right, class) = self.expr(right, depth)?;
                (constant(value, class)?, right, class)
            }
            (left, right) => {
                let ((left, class), (right, other)) = (self.expr(left, depth)?, self.expr(right, depth)?);
                let is_comparable = match (class, other) {
                    (ColumnClass::Integer { .. }, ColumnClass::Integer { .. })
                    | (ColumnClass::Decimal { .. }, ColumnClass::Decimal { .. }) => true,
                    (ColumnClass::Members | ColumnClass::Opaque, _) => false,
                    _ => class == other,
                };
                is_comparable.then_some((left, right, class))?
            }
        };
        let signatures = match comparison {
            Comparison::Lt => signature::LT,
            Comparison::Le => signature::LE,
            Comparison::Gt => signature::GT,
            Comparison::Ge => signature::GE,
            Comparison::Eq => signature::EQ,
            Comparison::Ne => signature::NE,
            Comparison::NullEq => signature::NULL_EQ,
        };
        Some(predicate(class.signature(signatures), vec![left, right], class))
    }

    fn in_list(&self, operand: &Expr, list: &[Datum], depth: usize) -> Option<Typed> {
        let (operand, class) = self.expr(operand, depth)?;
        // Omit the integers that the operand cannot hold. TiKV hashes the list by bit pattern, so -1 would
        // replace 18446744073709551615.
        let can_match = |value: &&Datum| match (class, integer(value)) {
            (ColumnClass::Integer { unsigned: false, .. }, Some(n)) => n <= i128::from(i64::MAX),
            (ColumnClass::Integer { .. } | ColumnClass::Members | ColumnClass::Bits, Some(n)) => n >= 0,
            _ => true,
        };
        let mut operands = vec![operand];
        for value in list.iter().filter(can_match) {
            operands.push(constant(value, class)?);
        }
        (!list.is_empty()).then(|| predicate(class.signature(signature::IN), operands, class))
    }

    fn like(&self, column: usize, pattern: &Bytes, escape: u8) -> Option<Typed> {
        let (text, class) = self.column(column)?;
        let ColumnClass::Text { collation } = class else {
            return None;
        };
        if !collation_by_id(collation)?.is_bin() || !escape.is_ascii() || b"%_".contains(&escape) {
            return None;
        }
        let pattern = constant(&Datum::Bytes(pattern.clone()), class)?;
        let escape = constant(&Datum::Int(escape.into()), ColumnClass::BOOLEAN)?;
        Some(predicate(signature::LIKE, vec![text, pattern, escape], class))
    }
}

fn leaf(tp: i32, val: impl Into<Bytes>, class: ColumnClass) -> tipb::Expr {
    tipb::Expr {
        tp,
        val: val.into(),
        field_type: Some(class.field_type()),
        ..Default::default()
    }
}

/// Builds a function with a boolean result, whose operands have the class `operands`.
fn predicate(sig: i32, children: Vec<tipb::Expr>, operands: ColumnClass) -> Typed {
    let field_type = tipb::FieldType {
        collate: operands.field_type().collate,
        ..ColumnClass::BOOLEAN.field_type()
    };
    let function = tipb::Expr {
        tp: expr_type::FUNCTION,
        val: Bytes::new(),
        children,
        sig,
        field_type: Some(field_type),
    };
    (function, ColumnClass::BOOLEAN)
}

fn arithmetic(operator: Operator, left: Typed, right: Typed) -> Option<Typed> {
    let fits = |range: &(i128, i128)| i64::try_from(range.0).is_ok() && i64::try_from(range.1).is_ok();
    let range = |class: ColumnClass| match class {
        ColumnClass::Integer { range, .. } => range.filter(fits),
        _ => None,
    };
    let ((a, b), (c, d)) = (range(left.1)?, range(right.1)?);
    let (sig, least, greatest) = match operator {
        Operator::Plus => (signature::PLUS, a + c, b + d),
        Operator::Minus => (signature::MINUS, a - d, b - c),
        Operator::Multiply => {
            let corners = [a * c, a * d, b * c, b * d];
            (
                signature::MULTIPLY,
                *corners.iter().min()?,
                *corners.iter().max()?,
            )
        }
        // A divisor of zero raises a warning, and the remainder of the smallest BIGINT and -1 crashes TiKV.
        Operator::Mod if c > 0 => (signature::MOD, if a < 0 { 1 - d } else { 0 }, d - 1),
        Operator::Mod => return None,
    };
    // In MySQL an unsigned operand makes the result unsigned, so a negative result is an overflow.
    let unsigned = left.1.is_unsigned() || (right.1.is_unsigned() && operator != Operator::Mod);
    if !fits(&(least, greatest)) || (unsigned && least < 0) {
        return None;
    }
    // All values fit a signed integer, so TiKV needs only its signed operators. The rest of the type must
    // stay, because that of a string comparison holds its collation.
    let signed = |operand: tipb::Expr| tipb::Expr {
        field_type: operand.field_type.map(|ty| tipb::FieldType { flag: 0, ..ty }),
        ..operand
    };
    let (function, _) = predicate(sig, vec![signed(left.0), signed(right.0)], ColumnClass::BOOLEAN);
    let range = Some((least, greatest));
    Some((function, ColumnClass::Integer { unsigned, range }))
}

fn integer(value: &Datum) -> Option<i128> {
    match value {
        Datum::Int(n) => Some((*n).into()),
        Datum::UInt(n) => Some((*n).into()),
        _ => None,
    }
}

/// Converts a constant for a comparison with an operand of `class`.
fn constant(value: &Datum, class: ColumnClass) -> Option<tipb::Expr> {
    let unsigned = |n: u64| leaf(expr_type::UINT, n.to_be_bytes().to_vec(), ColumnClass::Bits);
    Some(match (class, value) {
        (ColumnClass::Opaque, _) => return None,
        (_, Datum::Null) => leaf(expr_type::NULL, Bytes::new(), class),
        (ColumnClass::Integer { .. } | ColumnClass::Members | ColumnClass::Bits, _) => match value {
            Datum::Int(n) => leaf(expr_type::INT, i64_bytes(*n).to_vec(), ColumnClass::BOOLEAN),
            Datum::UInt(n) => unsigned(*n),
            _ => return None,
        },
        (ColumnClass::Time { .. }, Datum::Time(time)) => unsigned(time.to_packed()),
        (ColumnClass::Real, _) => {
            let n = match value {
                Datum::Float(n) => f64::from(*n),
                Datum::Double(n) => *n,
                Datum::Decimal(n) => n.to_f64(),
                _ => integer(value)? as f64,
            };
            leaf(
                expr_type::DOUBLE,
                f64_bytes(n.is_finite().then_some(n)?).to_vec(),
                class,
            )
        }
        (ColumnClass::Decimal { .. }, _) => {
            let n = match value {
                Datum::Decimal(n) => *n,
                Datum::Int(n) => Decimal::from(*n),
                Datum::UInt(n) => Decimal::from(*n),
                _ => return None,
            };
            let mut encoded = Vec::new();
            n.encode(n.precision(), n.scale(), &mut encoded).ok()?;
            leaf(expr_type::DECIMAL, encoded, class)
        }
        (ColumnClass::Duration, Datum::Duration(time)) => {
            leaf(expr_type::DURATION, i64_bytes(time.nanos()).to_vec(), class)
        }
        // TiKV treats invalid UTF-8 as equal to everything.
        (ColumnClass::Text { collation }, Datum::Bytes(text))
            if collation == BINARY_COLLATION || std::str::from_utf8(text).is_ok() =>
        {
            leaf(expr_type::STRING, text.clone(), class)
        }
        _ => return None,
    })
}
