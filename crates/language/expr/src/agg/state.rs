//! Accumulators for aggregate functions.

use std::cmp::Ordering;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::binary_bitwise::bit;
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value;
use ilmenite_types::{Datum, Decimal, Json, JsonRef};

use super::call::{AggregateCall, AggregateKind};
use super::concat;
use super::input::{AggregateInput, DistinctInputs};
use super::key::append_group_key;
use super::results::{element, total};
use crate::detach::{detach, detached};

/// The accumulator of one aggregate for one group.
#[derive(Debug, Clone)]
pub struct AggregateState {
    distinct: Option<DistinctInputs>,
    plain: Accumulator,
}

#[derive(Debug, Clone)]
enum Accumulator {
    Count(i64),
    SumInt {
        sum: i128,
        count: u64,
    },
    SumDecimal {
        sum: Decimal,
        count: u64,
    },
    SumReal {
        sum: f64,
        count: u64,
    },
    Value(Option<Datum>),
    Bits(u64),
    /// The state of a bitwise aggregate over binary strings. NULL until the first value arrives.
    BitString(Datum),
    /// The state of a variance or standard deviation aggregate: the running mean and sum of squared
    /// differences of Welford's algorithm.
    Variance {
        count: u64,
        mean: f64,
        squares: f64,
    },
    Concat {
        pieces: Vec<(Vec<Datum>, Bytes)>,
        bytes: usize,
    },
    JsonArray {
        values: Vec<Json>,
        bytes: usize,
    },
    JsonObject {
        members: Vec<(String, Json)>,
        bytes: usize,
    },
    Geometries {
        stored: Vec<Bytes>,
        bytes: usize,
    },
}

impl AggregateCall {
    /// Returns the accumulator for an empty group.
    pub fn new_state(&self) -> AggregateState {
        AggregateState::new(self)
    }
}

impl AggregateState {
    fn new(call: &AggregateCall) -> AggregateState {
        AggregateState {
            distinct: call.distinct.then(DistinctInputs::default),
            plain: Accumulator::new(call),
        }
    }

    /// Evaluates the call's arguments for `row` and adds them to the accumulator.
    pub fn update(&mut self, call: &AggregateCall, row: &[Datum], ctx: &EvalContext) -> Result<()> {
        if self.distinct.is_none() && call.order_by.is_empty() {
            // Fast path: without DISTINCT or ORDER BY the row is not buffered, so its values need not be
            // copied.
            if let [arg] = &call.args[..] {
                let value = arg.eval_ref(row, ctx)?;
                return self.plain.add_one(call, &value, ctx);
            }
            if call.args.is_empty() {
                return self.plain.add_one(call, &Datum::Int(1), ctx);
            }
        }
        let input = AggregateInput {
            args: call
                .args
                .iter()
                .map(|a| a.eval(row, ctx))
                .collect::<Result<_>>()?,
            keys: call
                .order_by
                .iter()
                .map(|(key, _)| key.eval(row, ctx))
                .collect::<Result<_>>()?,
        };
        self.add(call, input, ctx)
    }

    fn add(&mut self, call: &AggregateCall, mut input: AggregateInput, ctx: &EvalContext) -> Result<()> {
        let Some(distinct) = &mut self.distinct else {
            return self.plain.add(call, &input, ctx);
        };
        if input.args.contains(&Datum::Null) {
            return Ok(());
        }
        let mut key = Vec::with_capacity(16 * input.args.len());
        for (value, arg) in input.args.iter().zip(&call.args) {
            append_group_key(value, &Comparer::for_type(arg.field_type()), ctx, &mut key)?;
        }
        let key_bytes = key.len();
        if distinct.seen.insert(key) {
            distinct.bytes += 2 * key_bytes + 64 * input.args.len() + input.key_bytes();
            detach(&mut input.args);
            detach(&mut input.keys);
            distinct.rows.push(input);
        }
        Ok(())
    }

    /// Removes a previously added row from the accumulator. Returns `false` if that cannot be done exactly,
    /// in which case the caller must discard the accumulator.
    pub fn retract(&mut self, call: &AggregateCall, row: &[Datum], ctx: &EvalContext) -> Result<bool> {
        if self.distinct.is_some() {
            return Ok(false);
        }
        let value = match &call.args[..] {
            [] => Datum::Int(1),
            [arg] => arg.eval(row, ctx)?,
            _ => return Ok(false),
        };
        match &mut self.plain {
            Accumulator::Count(_) | Accumulator::SumInt { .. } | Accumulator::SumDecimal { .. }
                if value == Datum::Null => {}
            Accumulator::Count(n) => *n -= 1,
            Accumulator::SumInt { sum, count } => {
                *sum -= value::to_i128(&value, ctx)?;
                *count -= 1;
            }
            Accumulator::SumDecimal { sum, count } => {
                let Ok(less) = sum.checked_sub(&value::to_decimal(&value, ctx)?) else {
                    return Ok(false);
                };
                *sum = less;
                *count -= 1;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Adds the value of a single-argument call. The value must come from `eval_exact`.
    pub(crate) fn add_value(&mut self, call: &AggregateCall, value: &Datum, ctx: &EvalContext) -> Result<()> {
        self.plain.add_one(call, value, ctx)
    }

    /// Adds one row's arguments and `GROUP_CONCAT` sort keys. The values must come from `eval`.
    pub fn add_row(
        &mut self,
        call: &AggregateCall,
        args: Vec<Datum>,
        keys: Vec<Datum>,
        ctx: &EvalContext,
    ) -> Result<()> {
        self.add(call, AggregateInput { args, keys }, ctx)
    }

    /// Removes and returns the distinct argument lists that a DISTINCT aggregate has buffered, in arrival
    /// order. The accumulator then stops deduplicating, so the caller must deduplicate both these rows and
    /// later rows.
    pub fn take_distinct(&mut self) -> Vec<Vec<Datum>> {
        let rows = self.distinct.take().into_iter().flat_map(|d| d.rows);
        rows.map(|input| input.args).collect()
    }

    /// Creates a SUM or AVG accumulator whose running total is `sum` / 10^`scale` over `count` values.
    /// `scale` is 0 for integers.
    pub(crate) fn of_sum(
        call: &AggregateCall,
        (sum, scale): (i128, u8),
        count: u64,
    ) -> Result<AggregateState> {
        let mut state = call.new_state();
        match &mut state.plain {
            Accumulator::SumInt { sum: s, count: c } => (*s, *c) = (sum, count),
            Accumulator::SumDecimal { sum: s, count: c } => {
                (*s, *c) = (Decimal::try_from((sum, scale))?, count)
            }
            _ => {
                return Err(Error::bug(
                    "cannot create a SUM or AVG accumulator for a different aggregate function",
                ));
            }
        }
        Ok(state)
    }

    /// Merges `other` into this accumulator. The rows of `other` are treated as coming after this
    /// accumulator's rows.
    pub(crate) fn merge(
        &mut self,
        other: AggregateState,
        call: &AggregateCall,
        ctx: &EvalContext,
    ) -> Result<()> {
        if let Some(distinct) = other.distinct {
            let mut rows = distinct.rows.into_iter();
            return rows.try_for_each(|input| self.add(call, input, ctx));
        }
        self.plain.merge(other.plain, call, ctx)
    }

    /// Adds a partial result of COUNT, MIN, MAX, or an exact SUM or AVG, that was computed elsewhere over
    /// `count` values. For AVG, `partial` is their sum. COUNT uses only `count`.
    pub fn add_partial(
        &mut self,
        call: &AggregateCall,
        partial: &Datum,
        count: u64,
        ctx: &EvalContext,
    ) -> Result<()> {
        let other = match (&self.plain, partial) {
            (Accumulator::Count(_), _) => Accumulator::Count(count as i64),
            (_, Datum::Null) => return Ok(()),
            (Accumulator::Value(_), _) => Accumulator::Value(Some(partial.clone())),
            (Accumulator::SumInt { .. }, Datum::Decimal(sum)) => {
                let sum = value::round_decimal(sum, 0).to_unscaled();
                let sum = sum.ok_or_else(|| Error::value_out_of_range("DECIMAL", call))?;
                Accumulator::SumInt { sum, count }
            }
            // The digits of an average depend on the scale of the sum, which must be that of the values.
            (Accumulator::SumDecimal { .. }, Datum::Decimal(sum)) => Accumulator::SumDecimal {
                sum: value::round_decimal(sum, call.args[0].field_type().decimal.max(0)),
                count,
            },
            _ => {
                return Err(Error::bug(format!(
                    "{call} cannot be computed from partial results"
                )));
            }
        };
        self.plain.merge(other, call, ctx)
    }

    /// Returns the approximate heap memory used, in bytes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let plain = match &self.plain {
            Accumulator::Concat { bytes, .. }
            | Accumulator::JsonArray { bytes, .. }
            | Accumulator::Geometries { bytes, .. }
            | Accumulator::JsonObject { bytes, .. } => *bytes,
            Accumulator::Value(Some(value)) => value.memory_bytes().saturating_sub(size_of::<Self>()),
            _ => 0,
        };
        plain + self.distinct.as_ref().map_or(0, |d| d.bytes)
    }

    /// Returns the aggregate's final value.
    pub fn finish(self, call: &AggregateCall, ctx: &EvalContext) -> Result<Datum> {
        let plain = match self.distinct {
            None => self.plain,
            Some(distinct) => {
                let mut plain = Accumulator::new(call);
                for input in &distinct.rows {
                    plain.add(call, input, ctx)?;
                }
                plain
            }
        };
        ctx.made(plain.finish(call, ctx)?)
    }

    /// Returns the final value, rounded to the scale of the result type. In MySQL, AVG as a window function
    /// carries no extra digits.
    pub fn finish_over_window(self, call: &AggregateCall, ctx: &EvalContext) -> Result<Datum> {
        Ok(match self.finish(call, ctx)? {
            Datum::Decimal(d) => Datum::Decimal(value::round_decimal(&d, call.field_type().decimal)),
            other => other,
        })
    }
}

impl Accumulator {
    fn new(call: &AggregateCall) -> Accumulator {
        use AggregateKind::*;
        match call.kind {
            Count => Accumulator::Count(0),
            Sum | Avg => match (
                types::eval_type(call.field_type()),
                types::eval_type(call.args[0].field_type()),
            ) {
                (EvalType::Real, _) => Accumulator::SumReal { sum: 0.0, count: 0 },
                (_, EvalType::Int) => Accumulator::SumInt { sum: 0, count: 0 },
                _ => Accumulator::SumDecimal {
                    sum: Decimal::ZERO,
                    count: 0,
                },
            },
            Min | Max => Accumulator::Value(None),
            BitAnd | BitOr | BitXor if types::eval_type(call.field_type()) == EvalType::String => {
                Accumulator::BitString(Datum::Null)
            }
            BitAnd => Accumulator::Bits(u64::MAX),
            BitOr | BitXor => Accumulator::Bits(0),
            StdPop | StdSamp | VarPop | VarSamp => Accumulator::Variance {
                count: 0,
                mean: 0.0,
                squares: 0.0,
            },
            GroupConcat => Accumulator::Concat {
                pieces: Vec::new(),
                bytes: 0,
            },
            StCollect => Accumulator::Geometries {
                stored: Vec::new(),
                bytes: 0,
            },
            JsonArrayAgg => Accumulator::JsonArray {
                values: Vec::new(),
                bytes: 0,
            },
            JsonObjectAgg => Accumulator::JsonObject {
                members: Vec::new(),
                bytes: 0,
            },
        }
    }

    fn add(&mut self, call: &AggregateCall, input: &AggregateInput, ctx: &EvalContext) -> Result<()> {
        match self {
            Accumulator::Count(n) => {
                if !input.args.contains(&Datum::Null) {
                    *n += 1;
                }
                Ok(())
            }
            Accumulator::Concat { pieces, bytes } => {
                if input.args.contains(&Datum::Null) {
                    return Ok(());
                }
                let mut text = Vec::new();
                for (value, arg) in input.args.iter().zip(&call.args) {
                    text.extend_from_slice(&value::text_of(value, arg.field_type()));
                }
                // Without ORDER BY, a `GROUP_CONCAT` value that starts beyond `group_concat_max_len` never
                // appears in the result, so it is dropped. The running length `bytes` includes a separator
                // after the last value, which is excluded from this check.
                let separator = concat::length(call.separator.as_bytes(), call);
                let shown = bytes.saturating_sub(separator) as u64;
                if call.order_by.is_empty() && shown > ctx.group_concat_max_len {
                    return Ok(());
                }
                *bytes += concat::length(&text, call) + separator + input.key_bytes();
                pieces.push((input.keys.iter().map(detached).collect(), text.into()));
                Ok(())
            }
            Accumulator::JsonObject { members, bytes } => {
                let [key, value] = &input.args[..] else {
                    return Err(Error::bug(
                        "JSON_OBJECTAGG was evaluated without exactly two arguments",
                    ));
                };
                if *key == Datum::Null {
                    return Err(Error::json_null_key());
                }
                let key = value::text_of(key, call.args[0].field_type());
                let value = element(value, &call.args[1], ctx)?;
                *bytes += key.len() + value.as_slice().len() + 64;
                members.push((String::from_utf8_lossy(&key).into_owned(), value));
                Ok(())
            }
            _ => match input.args.first() {
                Some(value) => self.add_one(call, value, ctx),
                None => Err(Error::bug(
                    "an aggregate function was evaluated without its argument",
                )),
            },
        }
    }

    /// Adds the value of a single-argument call.
    fn add_one(&mut self, call: &AggregateCall, value: &Datum, ctx: &EvalContext) -> Result<()> {
        if let Accumulator::JsonArray { values, bytes } = self {
            let value = element(value, &call.args[0], ctx)?;
            *bytes += value.as_slice().len() + 64;
            values.push(value);
            return Ok(());
        }
        if *value == Datum::Null {
            return Ok(());
        }
        match self {
            Accumulator::Count(n) => *n += 1,
            Accumulator::SumInt { sum, count } => {
                *sum += match value {
                    Datum::Int(n) => i128::from(*n),
                    other => value::to_i128(other, ctx)?,
                };
                *count += 1;
            }
            Accumulator::SumDecimal { sum, count } => {
                *sum = sum
                    .checked_add(&value::to_decimal(value, ctx)?)
                    .map_err(|_| Error::value_out_of_range("DECIMAL", call))?;
                *count += 1;
            }
            Accumulator::SumReal { sum, count } => {
                let value = match (value, call.args.first()) {
                    (Datum::Enum(_) | Datum::Set(_), _) => value::to_f64(value, ctx)?,
                    (other, _) => value::to_f64(other, ctx)?,
                };
                *sum += value;
                *count += 1;
            }
            Accumulator::Value(best) => {
                let wanted = match call.kind {
                    AggregateKind::Min => Ordering::Less,
                    AggregateKind::Max => Ordering::Greater,
                    _ => return Ok(()),
                };
                let better = match best {
                    None => true,
                    Some(best) => {
                        Comparer::for_type(call.args[0].field_type()).order(value, best, ctx)? == wanted
                    }
                };
                if better {
                    *best = Some(detached(value));
                }
            }
            Accumulator::Bits(bits) => {
                let value = value::to_bits(value, ctx)?;
                match call.kind {
                    AggregateKind::BitAnd => *bits &= value,
                    AggregateKind::BitOr => *bits |= value,
                    _ => *bits ^= value,
                }
            }
            Accumulator::BitString(bits) => {
                let both = call.kind.bits().filter(|_| *bits != Datum::Null);
                *bits = match both {
                    Some(op) => bit(op, bits, value, ctx)?,
                    None => value.clone(),
                };
            }
            Accumulator::Variance { count, mean, squares } => {
                let value = value::to_f64(value, ctx)?;
                *count += 1;
                let delta = value - *mean;
                *mean += delta / *count as f64;
                *squares += delta * (value - *mean);
            }
            Accumulator::Concat { .. } => {
                let input = AggregateInput {
                    args: vec![value.clone()],
                    keys: Vec::new(),
                };
                return self.add(call, &input, ctx);
            }
            Accumulator::Geometries { stored, bytes } => {
                // A copy does not keep the batch of the value alive.
                let geometry = Bytes::copy_from_slice(&value::to_text(value));
                *bytes += geometry.len() + 64;
                stored.push(geometry);
            }
            Accumulator::JsonArray { .. } | Accumulator::JsonObject { .. } => {
                return Err(Error::bug(
                    "a JSON aggregate was passed to the accumulator for scalar values",
                ));
            }
        }
        Ok(())
    }

    fn merge(&mut self, other: Accumulator, call: &AggregateCall, ctx: &EvalContext) -> Result<()> {
        match (self, other) {
            (Accumulator::Count(n), Accumulator::Count(other)) => *n += other,
            (Accumulator::SumInt { sum, count }, Accumulator::SumInt { sum: s, count: c }) => {
                *sum += s;
                *count += c;
            }
            (Accumulator::SumDecimal { sum, count }, Accumulator::SumDecimal { sum: s, count: c }) => {
                let all = sum.checked_add(&s);
                *sum = all.map_err(|_| Error::value_out_of_range("DECIMAL", call))?;
                *count += c;
            }
            (Accumulator::SumReal { sum, count }, Accumulator::SumReal { sum: s, count: c }) => {
                *sum += s;
                *count += c;
            }
            (this @ Accumulator::Value(_), Accumulator::Value(Some(value))) => {
                this.add_one(call, &value, ctx)?
            }
            (this @ Accumulator::Bits(_), Accumulator::Bits(bits)) => {
                this.add_one(call, &Datum::UInt(bits), ctx)?
            }
            (this @ Accumulator::BitString(_), Accumulator::BitString(bits)) => {
                this.add_one(call, &bits, ctx)?
            }
            (Accumulator::Variance { .. }, Accumulator::Variance { count: 0, .. }) => {}
            (
                Accumulator::Variance { count, mean, squares },
                Accumulator::Variance {
                    count: c,
                    mean: m,
                    squares: s,
                },
            ) => {
                // Merges two variance states with the formula of Chan, Golub and LeVeque, "Updating Formulae
                // and a Pairwise Algorithm for Computing Sample Variances" (1979).
                let (of_this, of_other) = (*count as f64, c as f64);
                let delta = m - *mean;
                *count += c;
                *mean += delta * of_other / (of_this + of_other);
                *squares += s + delta * delta * of_this * of_other / (of_this + of_other);
            }
            (Accumulator::Geometries { stored, bytes }, Accumulator::Geometries { stored: s, bytes: b }) => {
                stored.extend(s);
                *bytes += b;
            }
            (Accumulator::Concat { pieces, bytes }, Accumulator::Concat { pieces: p, bytes: b }) => {
                pieces.extend(p);
                *bytes += b;
            }
            (Accumulator::JsonArray { values, bytes }, Accumulator::JsonArray { values: v, bytes: b }) => {
                values.extend(v);
                *bytes += b;
            }
            (
                Accumulator::JsonObject { members, bytes },
                Accumulator::JsonObject { members: m, bytes: b },
            ) => {
                members.extend(m);
                *bytes += b;
            }
            (Accumulator::Value(_), Accumulator::Value(None)) => {}
            _ => {
                return Err(Error::bug(
                    "cannot merge the accumulators of different aggregate functions",
                ));
            }
        }
        Ok(())
    }

    fn finish(self, call: &AggregateCall, ctx: &EvalContext) -> Result<Datum> {
        let text_bytes: usize = match &self {
            Accumulator::JsonArray { values, .. } => values.iter().map(|value| value.as_slice().len()).sum(),
            Accumulator::JsonObject { members, .. } => {
                members.iter().map(|(k, v)| k.len() + v.as_slice().len()).sum()
            }
            _ => 0,
        };
        if text_bytes as u64 > ctx.max_allowed_packet {
            let name = format!("{:?}", call.kind).to_lowercase();
            ctx.lossy(Error::allowed_packet_overflowed(name, ctx.max_allowed_packet))?;
            return Ok(Datum::Null);
        }
        Ok(match self {
            Accumulator::Count(n) => Datum::Int(n),
            Accumulator::SumInt { count: 0, .. }
            | Accumulator::SumDecimal { count: 0, .. }
            | Accumulator::SumReal { count: 0, .. } => Datum::Null,
            Accumulator::SumInt { sum, count } => total(Decimal::try_from((sum, 0))?, count, call)?,
            Accumulator::SumDecimal { sum, count } => total(sum, count, call)?,
            Accumulator::SumReal { sum, count } => Datum::Double(if call.kind == AggregateKind::Avg {
                sum / count as f64
            } else {
                sum
            }),
            Accumulator::Value(value) => value.unwrap_or(Datum::Null),
            Accumulator::Bits(bits) => Datum::UInt(bits),
            Accumulator::BitString(Datum::Null) => {
                let byte = if call.kind == AggregateKind::BitAnd {
                    0xff
                } else {
                    0
                };
                value::of_text(vec![byte; call.field_type().flen.max(0) as usize])
            }
            Accumulator::BitString(bits) => bits,
            Accumulator::Variance { count, squares, .. } => {
                let sample = matches!(call.kind, AggregateKind::StdSamp | AggregateKind::VarSamp);
                let divisor = count.saturating_sub(u64::from(sample));
                if divisor == 0 {
                    return Ok(Datum::Null);
                }
                let variance = squares / divisor as f64;
                let root = matches!(call.kind, AggregateKind::StdPop | AggregateKind::StdSamp);
                Datum::Double(if root { variance.sqrt() } else { variance })
            }
            Accumulator::Concat { pieces, .. } => return concat::finish(pieces, call, ctx),
            Accumulator::Geometries { stored, .. } => ilmenite_spatial::Geometry::collect(&stored)?
                .map_or(Datum::Null, |all| Datum::Bytes(all.encode().into())),
            Accumulator::JsonArray { values, .. } if values.is_empty() => Datum::Null,
            Accumulator::JsonArray { values, .. } => {
                let refs: Vec<JsonRef<'_>> = values.iter().map(Json::root).collect();
                Datum::Json(Json::array(&refs)?)
            }
            Accumulator::JsonObject { members, .. } if members.is_empty() => Datum::Null,
            Accumulator::JsonObject { members, .. } => {
                let refs: Vec<(&str, JsonRef<'_>)> =
                    members.iter().map(|(k, v)| (k.as_str(), v.root())).collect();
                Datum::Json(Json::object(&refs)?)
            }
        })
    }
}
