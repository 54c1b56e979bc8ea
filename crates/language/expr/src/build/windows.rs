//! Compiles window function calls: the function, the window specification and the frame.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::ArithOp;
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_parser::sql::{self, Expr as Ast, Function, Literal, Over, Window};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use super::{ExprBuilder, WindowCallPart};
use crate::agg::call::AggregateKind;
use crate::node::{Coercibility, Expr};
use crate::sort_order::SortOrder;
use crate::typing::mixed_strings::in_encoding_of;
use crate::typing::{arith, cast, collation, compare, time};
use crate::window::{
    Frame, FrameBound, UNNAMED_WINDOW, WindowCall, WindowFunction, frame_rows, is_frame_offset,
};

impl ExprBuilder<'_> {
    pub(super) fn window(&mut self, name: &str, function: &Function, over: &Over) -> Result<Expr> {
        let lower = name.to_ascii_lowercase();
        match &self.in_window {
            WindowCallPart::Specification(window) => return Err(Error::nested_window_function(window)),
            WindowCallPart::Arguments => return Err(Error::window_function_misplaced(lower)),
            WindowCallPart::No if self.in_aggregate => return Err(Error::window_function_misplaced(lower)),
            WindowCallPart::No => {}
        }
        self.in_window = WindowCallPart::Arguments;
        let (mut call, coercibility) = match AggregateKind::from_name(name) {
            Some(AggregateKind::GroupConcat) => {
                return Err(Error::not_supported_yet("group_concat as window function"));
            }
            Some(_) if function.distinct => {
                return Err(Error::not_supported_yet("<window function>(DISTINCT ..)"));
            }
            Some(kind) => {
                let call = self.aggregate_call(kind, function)?;
                let (ty, coercibility) = (call.field_type().clone(), call.coercibility);
                (
                    new_call(WindowFunction::Aggregate(call), Vec::new(), None, ty),
                    coercibility,
                )
            }
            None => self.ranking(name, &function.args)?,
        };
        let window = match over {
            Over::Named(name) => name.clone(),
            Over::Window(_) => UNNAMED_WINDOW.to_owned(),
        };
        let spec = self.scope.window_begins(&lower, over)?;
        self.in_window = WindowCallPart::Specification(window.clone());
        self.specify(&mut call, &spec, &window)?;
        self.in_window = WindowCallPart::No;
        let result = self.scope.window(call)?;
        // A string result inherits the collation coercibility of the function's arguments.
        match result.ty.is_string() {
            true => self.finish(result.with_coercibility(coercibility)),
            false => Ok(result),
        }
    }

    /// Compiles a non-aggregate window function, such as `RANK` or `LAG`. Also returns the collation
    /// coercibility of its result.
    fn ranking(&mut self, name: &str, args: &[Ast]) -> Result<(WindowCall, Coercibility)> {
        use WindowFunction::*;
        let wrong = || Error::syntax(format!("'{name}'"));
        let function = WindowFunction::from_name(name).ok_or_else(wrong)?;
        let given = args.iter().map(|arg| self.operand(arg));
        let mut given = given.collect::<Result<Vec<_>>>()?.into_iter();
        let (value, count, default) = match (&function, given.len()) {
            (RowNumber | Rank | DenseRank | PercentRank | CumeDist, 0) => (None, None, None),
            (Ntile, 1) => (None, given.next(), None),
            (FirstValue | LastValue, 1) | (NthValue, 2) | (Lag | Lead, 1..=3) => {
                (given.next(), given.next(), given.next())
            }
            _ => return Err(wrong()),
        };
        let (mut ty, coercibility) = match (&function, &value) {
            (PercentRank | CumeDist, _) => (types::double(), Coercibility::Numeric),
            (_, Some(value)) => {
                let of = [Some(value), default.as_ref()];
                let of: Vec<&Expr> = of.into_iter().flatten().collect();
                let (mut ty, coercibility) = collation::common_type(&of, &name.to_lowercase())?;
                if types::eval_type(&ty) == EvalType::Int {
                    ty.tp = TypeCode::LongLong;
                }
                (types::without_key_flags(&ty), coercibility)
            }
            _ => (types::uint(21), Coercibility::Numeric),
        };
        ty.flags.set(FieldFlags::NOT_NULL, value.is_none());
        let args = value.into_iter().chain(default);
        let args = args
            .map(|arg| in_encoding_of(cast::coerced(arg, &ty), &ty))
            .collect();
        let call = new_call(function, args, count, ty);
        if let Some(count) = &call.count {
            let known = if count.is_constant() {
                count.const_value()
            } else {
                Some(&Datum::Null)
            };
            known.map_or(Ok(0), |value| call.checked_count(value))?;
        }
        Ok((call, coercibility))
    }

    fn specify(&mut self, call: &mut WindowCall, spec: &Window, window: &str) -> Result<()> {
        let mut key = |ast: &Ast| match ast {
            Ast::Literal(Literal::Number(_)) => Err(Error::window_order_by_position(window)),
            ast => self.operand(ast),
        };
        call.partition = spec.partition_by.iter().map(&mut key).collect::<Result<_>>()?;
        // Keep the ORDER BY items as written, for computing RANGE offsets. The sort keys are unsuitable,
        // because NULLS FIRST or NULLS LAST may add an `IS NULL` key.
        let mut written = Vec::with_capacity(spec.order_by.len());
        for item in &spec.order_by {
            let (expr, order) = (key(&item.expr)?, SortOrder::of(item));
            written.push((expr.clone(), order.descending));
            call.order.extend(order.keys(expr));
        }
        call.frame = match &spec.frame {
            Some(frame) => self.frame(frame, &written, window)?,
            None if call.order.is_empty() => Frame::WHOLE,
            None => Frame {
                end: FrameBound::Current,
                ..Frame::WHOLE
            },
        };
        Ok(())
    }

    fn frame(&mut self, frame: &sql::Frame, order: &[(Expr, bool)], window: &str) -> Result<Frame> {
        use sql::FrameBound::{CurrentRow, Following, Preceding, UnboundedFollowing, UnboundedPreceding};
        let (by_rows, end) = (frame.by_rows, &frame.end);
        match (&frame.start, end) {
            (UnboundedFollowing, _) => return Err(Error::window_frame_start(window)),
            (_, UnboundedPreceding) => return Err(Error::window_frame_end(window)),
            (Following(_), Preceding(_) | CurrentRow) | (CurrentRow, Preceding(_)) => {
                return Err(Error::window_frame_illegal(window));
            }
            _ => {}
        }
        let mut bound = |bound: &sql::FrameBound| match bound {
            CurrentRow => Ok(FrameBound::Current),
            UnboundedPreceding | UnboundedFollowing => Ok(FrameBound::Unbounded),
            Preceding(distance) | Following(distance) => {
                let following = matches!(bound, Following(_));
                match by_rows {
                    true => self.rows_away(distance, following, window),
                    false => self.values_away(distance, following, order, window),
                }
            }
        };
        Ok(Frame {
            start: bound(&frame.start)?,
            end: bound(end)?,
            by_rows,
        })
    }

    fn rows_away(&mut self, distance: &Ast, following: bool, window: &str) -> Result<FrameBound> {
        if matches!(distance, Ast::Interval { .. }) {
            return Err(Error::window_rows_interval(window));
        }
        let count = self.operand(distance)?;
        if !count.is_constant() {
            return Err(Error::window_bound_not_constant(window));
        }
        if let Some(value) = count.const_value() {
            frame_rows(value).map_err(|_| Error::window_frame_illegal(window))?;
        }
        Ok(FrameBound::Rows { count, following })
    }

    /// Compiles a bound of a RANGE frame, where `distance` is an offset from the current row's `ORDER BY`
    /// value.
    fn values_away(
        &mut self,
        distance: &Ast,
        following: bool,
        order: &[(Expr, bool)],
        window: &str,
    ) -> Result<FrameBound> {
        let [(value, descending)] = order else {
            return Err(Error::window_range_order(window));
        };
        let subtract = following == *descending;
        let mut value = value.clone();
        let kind = types::eval_type(&value.ty);
        let (mut limit, offset) = match (distance, kind) {
            (_, EvalType::String | EvalType::Json) => return Err(Error::window_range_order(window)),
            (Ast::Interval { amount, unit }, EvalType::Time | EvalType::Duration) => {
                let unit = IntervalUnit::from_name(unit.name())?;
                let amount = self.distance(amount, window)?;
                (
                    time::date_arith(value.clone(), amount.clone(), unit, subtract),
                    amount,
                )
            }
            (_, EvalType::Time | EvalType::Duration) => return Err(Error::window_range_of_time(window)),
            (Ast::Interval { .. }, _) => return Err(Error::window_range_of_numbers(window)),
            (_, _) => {
                // Compute a RANGE frame bound over integers in DECIMAL, because subtracting the offset from
                // an unsigned integer may give a negative value.
                let of = match kind {
                    EvalType::Int => cast::implicit(value.clone(), types::decimal(20, 0)),
                    _ => value.clone(),
                };
                let op = if subtract { ArithOp::Sub } else { ArithOp::Add };
                let amount = self.distance(distance, window)?;
                let options = self.options;
                (
                    arith::arith(
                        op,
                        of,
                        amount.clone(),
                        options.sql_mode,
                        options.div_precision_increment,
                    )?,
                    amount,
                )
            }
        };
        let comparer = compare::settle(&mut value, &mut limit, "window")?;
        Ok(FrameBound::Value {
            value,
            limit,
            offset: Box::new(offset),
            comparer,
            descending: *descending,
            is_below: subtract,
        })
    }

    /// Compiles the offset of a RANGE bound. The offset must be a constant that is neither NULL nor negative.
    fn distance(&mut self, ast: &Ast, window: &str) -> Result<Expr> {
        let amount = self.operand(ast)?;
        if !amount.is_constant() {
            return Err(Error::window_bound_not_constant(window));
        }
        match amount.const_value().is_none_or(is_frame_offset) {
            true => Ok(amount),
            false => Err(Error::window_frame_illegal(window)),
        }
    }
}

fn new_call(function: WindowFunction, args: Vec<Expr>, count: Option<Expr>, ty: FieldType) -> WindowCall {
    WindowCall {
        function,
        args,
        count,
        partition: Vec::new(),
        order: Vec::new(),
        frame: Frame::WHOLE,
        ty,
    }
}
