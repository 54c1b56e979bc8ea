//! Typed accessors for the arguments of a function call.

use std::borrow::Cow;

use bytes::Bytes;
use ilmenite_base::memory::LARGE_VALUE_BYTES;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Datum, Decimal, Duration, FieldType, Time, TypeCode};

use crate::node::{Args, FuncDef, Op};

/// The string length above which reading an argument also checks for statement cancellation.
const LONG_BYTES: usize = 64 << 10;

impl<'a> Args<'a> {
    /// Calls the function. A result longer than `max_allowed_packet` becomes NULL with a warning.
    pub(crate) fn call(&self, def: &FuncDef) -> Result<Datum> {
        let value = (def.eval)(self)?;
        match &value {
            Datum::Bytes(text) if text.len() as u64 > self.ctx.max_allowed_packet => self.too_long(),
            Datum::Json(json) if json.as_slice().len() as u64 > self.ctx.max_allowed_packet => {
                self.too_long()
            }
            _ => self.ctx.made(value),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.expr.args.len()
    }

    pub(super) fn ty(&self, at: usize) -> &FieldType {
        &self.expr.args[at].ty
    }

    pub(super) fn datum(&self, at: usize) -> Result<Cow<'a, Datum>> {
        self.expr.args[at].eval_ref(self.row, self.ctx)
    }

    /// Evaluates an argument for use as a number. For example, a hexadecimal literal gives an integer instead
    /// of a string.
    pub(super) fn number(&self, at: usize) -> Result<Cow<'a, Datum>> {
        let arg = &self.expr.args[at];
        match arg.hex_number() {
            Some(number) => Ok(Cow::Owned(Datum::UInt(number))),
            None => Ok(arg.coerce_temporal(arg.eval_for_number(self.row, self.ctx)?)),
        }
    }

    fn integer(&self, at: usize) -> Result<Cow<'a, Datum>> {
        match &self.expr.args[at] {
            arg if arg.is_text_column() => arg.eval_for_integer(self.row, self.ctx),
            _ => self.number(at),
        }
    }

    /// Evaluates an argument, converting ENUM and SET values to their member names and BIT values to bytes. A
    /// date or time that was returned as a string, as by date arithmetic on a string, is converted back to a
    /// temporal value.
    pub(super) fn by_name(&self, at: usize) -> Result<Option<Datum>> {
        let datum = self.expr.args[at].coerce_temporal(self.datum(at)?);
        Ok(match &*datum {
            Datum::Null => None,
            known => Some(value::by_name(known, self.ty(at)).into_owned()),
        })
    }

    /// Evaluates an argument as a string in the internal encoding.
    pub(super) fn text(&self, at: usize) -> Result<Option<Bytes>> {
        let datum = self.datum(at)?;
        let text = match &*datum {
            Datum::Null => return Ok(None),
            Datum::Bytes(b) => b.clone(),
            other => value::text_of(other, self.ty(at)),
        };
        if text.len() > LONG_BYTES {
            // Check for cancellation, because processing a long string is slow and a statement may process
            // many.
            self.ctx.check_cancelled()?;
        }
        Ok(Some(text))
    }

    /// Evaluates an argument as bytes, encoded in the argument's own character set.
    pub(super) fn bytes(&self, at: usize) -> Result<Option<Bytes>> {
        Ok(self.text(at)?.map(|text| value::in_own_bytes(text, self.ty(at))))
    }

    /// Evaluates an argument as a Rust string, replacing invalid UTF-8.
    pub(super) fn string(&self, at: usize) -> Result<Option<String>> {
        Ok(self.text(at)?.map(|b| String::from_utf8_lossy(&b).into_owned()))
    }

    pub(super) fn int(&self, at: usize) -> Result<Option<i64>> {
        let datum = self.integer(at)?;
        if *datum == Datum::Null {
            return Ok(None);
        }
        value::to_i64(&datum, self.ctx).map(Some)
    }

    pub(super) fn bits(&self, at: usize) -> Result<Option<u64>> {
        let datum = self.integer(at)?;
        if *datum == Datum::Null {
            return Ok(None);
        }
        value::to_bits(&datum, self.ctx).map(Some)
    }

    pub(super) fn real(&self, at: usize) -> Result<Option<f64>> {
        let datum = self.number(at)?;
        if *datum == Datum::Null {
            return Ok(None);
        }
        value::to_f64(&datum, self.ctx).map(Some)
    }

    pub(super) fn decimal(&self, at: usize) -> Result<Option<Decimal>> {
        let datum = self.number(at)?;
        if *datum == Datum::Null {
            return Ok(None);
        }
        value::to_decimal(&datum, self.ctx).map(Some)
    }

    /// Evaluates an argument as a datetime. Returns `None` for NULL, and also, with a warning, for an invalid
    /// value.
    pub(super) fn time(&self, at: usize) -> Result<Option<Time>> {
        match self.by_name(at)? {
            None => Ok(None),
            Some(datum) => value::to_time(&datum, self.ctx),
        }
    }

    /// Works like `time`, but a zero month or day is invalid too.
    pub(super) fn calendar_date(&self, at: usize) -> Result<Option<Time>> {
        match self.by_name(at)? {
            None => Ok(None),
            Some(datum) => value::to_calendar_date(&datum, self.ctx),
        }
    }

    pub(super) fn duration(&self, at: usize) -> Result<Option<Duration>> {
        match self.by_name(at)? {
            None => Ok(None),
            Some(datum) => value::to_duration(&datum, self.ctx),
        }
    }

    /// Returns whether argument `at` is a binary string or a BIT value, as opposed to a character string.
    pub(super) fn is_binary(&self, at: usize) -> bool {
        let ty = self.ty(at);
        ty.tp == TypeCode::Bit || ty.collation.is_binary() && types::eval_type(ty) == types::EvalType::String
    }

    /// Builds a result of `len` bytes with `make`. Returns NULL with a warning instead if `len` exceeds
    /// `max_allowed_packet`.
    pub(super) fn bounded(&self, len: u64, make: impl FnOnce() -> Vec<u8>) -> Result<Datum> {
        if len > self.ctx.max_allowed_packet {
            return self.too_long();
        }
        check_quota(len, self.ctx)?;
        Ok(Datum::Bytes(make().into()))
    }

    /// Returns NULL for a result that exceeds `max_allowed_packet`. A strict write fails instead.
    pub(super) fn too_long(&self) -> Result<Datum> {
        let max = self.ctx.max_allowed_packet;
        self.ctx
            .lossy(Error::allowed_packet_overflowed(self.name(), max))?;
        Ok(Datum::Null)
    }

    /// Returns the function's name in lower case, as used in error messages.
    pub(crate) fn name(&self) -> String {
        match self.expr.op {
            Op::Func(def) => def.name.to_lowercase(),
            _ => String::new(),
        }
    }

    /// Returns the fractional seconds precision of the function's result type.
    pub(super) fn own_fsp(&self) -> u8 {
        self.expr.ty.decimal.clamp(0, 6) as u8
    }
}

/// Unwraps an evaluated argument. If the argument is NULL, returns NULL from the enclosing function.
macro_rules! arg {
    ($value:expr) => {
        match $value? {
            Some(value) => value,
            None => return Ok(Datum::Null),
        }
    };
}
pub(super) use arg;

pub(super) fn text(s: impl Into<Bytes>) -> Result<Datum> {
    Ok(Datum::Bytes(s.into()))
}

pub(super) fn int(n: i64) -> Result<Datum> {
    Ok(Datum::Int(n))
}

/// Fails if a result of `bytes` bytes would exceed the memory quota. A finished result is charged anyway, but a
/// function whose result can be far larger than its arguments must fail before it has built it.
pub(super) fn check_quota(bytes: u64, ctx: &EvalContext) -> Result<()> {
    let memory = &ctx.memory;
    if bytes >= LARGE_VALUE_BYTES as u64 && memory.used_bytes() + bytes > memory.quota_bytes() {
        memory.hold(bytes)?;
    }
    Ok(())
}
