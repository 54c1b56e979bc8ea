//! The arguments of a call, as the kinds of values functions want.

use std::borrow::Cow;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_types::{Datum, Decimal, Duration, FieldType, Time, TypeCode};

use crate::node::{Args, FuncDef, Op};
use crate::{types, value};

/// Longer values are worth a look whether the statement was ended.
const LONG_BYTES: usize = 64 << 10;

impl<'a> Args<'a> {
    /// The function's value. One that is longer than a packet may be is NULL, with a warning.
    pub(crate) fn call(&self, def: &FuncDef) -> Result<Datum> {
        let value = (def.eval)(self)?;
        match &value {
            Datum::Bytes(text) if text.len() as u64 > self.ctx.max_allowed_packet => Ok(self.too_long()),
            Datum::Json(json) if json.as_slice().len() as u64 > self.ctx.max_allowed_packet => {
                Ok(self.too_long())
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

    /// As `datum`, where a number is wanted.
    pub(super) fn number(&self, at: usize) -> Result<Cow<'a, Datum>> {
        let arg = &self.expr.args[at];
        match arg.hex_number() {
            Some(number) => Ok(Cow::Owned(Datum::UInt(number))),
            None => Ok(arg.as_moment(arg.eval_for_number(self.row, self.ctx)?)),
        }
    }

    /// As `datum`, members of ENUM and SET by name, bits as bytes, and a moment that is given as text as that moment.
    pub(super) fn by_name(&self, at: usize) -> Result<Option<Datum>> {
        let datum = self.expr.args[at].as_moment(self.datum(at)?);
        Ok(match &*datum {
            Datum::Null => None,
            known => Some(value::by_name(known, self.ty(at)).into_owned()),
        })
    }

    /// As text.
    pub(super) fn text(&self, at: usize) -> Result<Option<Bytes>> {
        let datum = self.datum(at)?;
        let text = match &*datum {
            Datum::Null => return Ok(None),
            Datum::Bytes(b) => b.clone(),
            other => value::text_of(other, self.ty(at)),
        };
        if text.len() > LONG_BYTES {
            // Going through it takes a while, and there may be many calls.
            self.ctx.check_cancelled()?;
        }
        Ok(Some(text))
    }

    /// As bytes: text as its own character set has it.
    pub(super) fn bytes(&self, at: usize) -> Result<Option<Bytes>> {
        Ok(self.text(at)?.map(|text| value::in_own_bytes(text, self.ty(at))))
    }

    /// As text of characters.
    pub(super) fn string(&self, at: usize) -> Result<Option<String>> {
        Ok(self.text(at)?.map(|b| String::from_utf8_lossy(&b).into_owned()))
    }

    pub(super) fn int(&self, at: usize) -> Result<Option<i64>> {
        let datum = self.number(at)?;
        if *datum == Datum::Null {
            return Ok(None);
        }
        value::to_i64(&datum, self.ctx).map(Some)
    }

    pub(super) fn bits(&self, at: usize) -> Result<Option<u64>> {
        let datum = self.number(at)?;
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

    /// As a date and time; also `None`, with a warning, when it is none.
    pub(super) fn time(&self, at: usize) -> Result<Option<Time>> {
        match self.by_name(at)? {
            None => Ok(None),
            Some(datum) => value::to_time(&datum, self.ctx),
        }
    }

    pub(super) fn duration(&self, at: usize) -> Result<Option<Duration>> {
        match self.by_name(at)? {
            None => Ok(None),
            Some(datum) => value::to_duration(&datum, self.ctx),
        }
    }

    /// Whether the text of argument `at` is bytes rather than characters.
    pub(super) fn is_binary(&self, at: usize) -> bool {
        let ty = self.ty(at);
        ty.tp == TypeCode::Bit || ty.collation.is_binary() && types::eval_type(ty) == types::EvalType::String
    }

    /// The result, or NULL with a warning when it is longer than a packet may be.
    pub(super) fn bounded(&self, len: u64, make: impl FnOnce() -> Vec<u8>) -> Datum {
        if len > self.ctx.max_allowed_packet {
            return self.too_long();
        }
        Datum::Bytes(make().into())
    }

    pub(super) fn too_long(&self) -> Datum {
        let max = self.ctx.max_allowed_packet;
        self.ctx.warn(Error::allowed_packet_overflowed(self.name(), max));
        Datum::Null
    }

    /// The function's name as messages have it.
    pub(crate) fn name(&self) -> String {
        match self.expr.op {
            Op::Func(def) => def.name.to_lowercase(),
            _ => String::new(),
        }
    }

    /// Fractional digits of the result.
    pub(super) fn own_fsp(&self) -> u8 {
        self.expr.ty.decimal.clamp(0, 6) as u8
    }
}

/// The value of an argument, or NULL as the result of the whole function.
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
