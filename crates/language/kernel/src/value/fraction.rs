//! Removes excess digits from fractional seconds: by rounding, or by truncation if the SQL mode has
//! TIME_TRUNCATE_FRACTIONAL.

use std::borrow::Cow;

use ilmenite_error::Result;
use ilmenite_types::{Datum, Decimal, Duration, Time};

use crate::context::StatementFacts;
use crate::mode::SqlMode;

/// The number of fractional digits of a microsecond.
const MAX_DIGITS: usize = 6;

fn truncates(ctx: &StatementFacts) -> bool {
    ctx.sql_mode.has(SqlMode::TIME_TRUNCATE_FRACTIONAL)
}

/// Returns the precision at which a value for a type with `fsp` digits is parsed, because parsing always
/// rounds.
pub(crate) fn parsed_fsp(fsp: u8, ctx: &StatementFacts) -> u8 {
    if truncates(ctx) { MAX_DIGITS as u8 } else { fsp }
}

/// Removes the digits below a microsecond from a string or number, if parsing must not round them.
pub(crate) fn for_parsing<'v>(value: &'v Datum, ctx: &StatementFacts) -> Cow<'v, Datum> {
    let cut = |number: &Decimal| Datum::Decimal(number.truncate_to(MAX_DIGITS as _));
    let shortened = match value {
        _ if !truncates(ctx) => None,
        Datum::Bytes(text) => text.iter().rposition(|byte| *byte == b'.').and_then(|point| {
            let digits = text[point + 1..].iter().take_while(|byte| byte.is_ascii_digit());
            let (kept, end) = (point + 1 + MAX_DIGITS, point + 1 + digits.count());
            (kept < end).then(|| Datum::Bytes([&text[..kept], &text[end..]].concat().into()))
        }),
        Datum::Decimal(number) if usize::from(number.scale()) > MAX_DIGITS => Some(cut(number)),
        Datum::Double(number) => Decimal::from_f64(*number).ok().as_ref().map(cut),
        _ => None,
    };
    shortened.map_or(Cow::Borrowed(value), Cow::Owned)
}

/// Returns `time` with `fsp` fractional digits. Fails if rounding gives no valid date.
pub(crate) fn time_with_fsp(
    time: Time,
    fsp: u8,
    ctx: &StatementFacts,
) -> Result<Time, ilmenite_types::Error> {
    match truncates(ctx) {
        true => Ok(time.truncate_to_fsp(fsp)),
        false => time.round_to_fsp(fsp),
    }
}

pub fn duration_with_fsp(duration: Duration, fsp: u8, ctx: &StatementFacts) -> Duration {
    match truncates(ctx) {
        true => duration.truncate_to_fsp(fsp),
        false => duration.round_to_fsp(fsp),
    }
}

/// Converts seconds to microseconds, clamped to the range of the result.
pub fn micros_of_seconds(seconds: &Decimal, ctx: &StatementFacts) -> Result<i64> {
    let micros = seconds.checked_mul(&Decimal::from(1_000_000i64))?;
    let micros = if truncates(ctx) {
        micros.truncate_to(0)
    } else {
        micros
    };
    Ok(micros.to_i64_saturating().0)
}
