//! Converts dates and times to and from their formats in row events and in JSON documents.
//!
//! Fractional seconds take one byte for every two digits. The formats since MySQL 5.6 are big-endian and add
//! an offset to signed values, so that they sort as bytes.

use ilmenite_types::time::{date_of_day_number, day_number};
use ilmenite_types::{DateFlags, Duration, Time, TimeKind};

use crate::cursor::{Cursor, put_big_endian, put_uint};
use crate::error::{Error, Result};

/// The day number of 1970-01-01.
const UNIX_EPOCH_DAY: i64 = 719_528;
const DAY_SECONDS: i64 = 86_400;
/// The source has already accepted each date under its own SQL mode.
const ANY_DATE: DateFlags = DateFlags {
    zero_date: true,
    zero_in_date: true,
    invalid_dates: true,
};

/// Returns the size of the fraction in bytes, and its unit in microseconds.
fn fraction(fsp: u8) -> (usize, u64) {
    match fsp {
        0 => (0, 1_000_000),
        1 | 2 => (1, 10_000),
        3 | 4 => (2, 100),
        _ => (3, 1),
    }
}

fn read_micros(input: &mut Cursor<'_>, fsp: u8) -> Result<u32> {
    let (len, unit) = fraction(fsp);
    match input.big_endian(len)? * unit {
        micros @ ..1_000_000 => Ok(micros as u32),
        _ => Err(Error::corrupt("the fractional seconds are out of range")),
    }
}

fn write_micros(time: &Time, fsp: u8, out: &mut Vec<u8>) {
    let (len, unit) = fraction(fsp);
    put_big_endian(out, u64::from(time.microsecond()) / unit, len);
}

pub(crate) fn read_date(mut input: Cursor<'_>) -> Result<Time> {
    let word = input.uint(3)?;
    Ok(Time::from_date(
        (word >> 9) as u16,
        (word >> 5 & 15) as u8,
        (word & 31) as u8,
        ANY_DATE,
    )?)
}

pub(crate) fn write_date(date: &Time, out: &mut Vec<u8>) {
    put_uint(
        out,
        u64::from(date.year()) << 9 | u64::from(date.month()) << 5 | u64::from(date.day()),
        3,
    );
}

/// Reads a DATETIME. Its whole seconds have the same layout as in a packed `Time`.
pub(crate) fn read_datetime(mut input: Cursor<'_>, fsp: u8) -> Result<Time> {
    let packed = (input.big_endian(5)? ^ 1 << 39) << 24 | u64::from(read_micros(&mut input, fsp)?);
    Ok(Time::from_packed(packed, TimeKind::DateTime, fsp)?)
}

pub(crate) fn write_datetime(time: &Time, fsp: u8, out: &mut Vec<u8>) {
    put_big_endian(out, time.to_packed() >> 24 | 1 << 39, 5);
    write_micros(time, fsp, out);
}

/// Reads a DATETIME that is stored as the decimal number YYYYMMDDhhmmss.
pub(crate) fn read_old_datetime(mut input: Cursor<'_>) -> Result<Time> {
    let number = input.u64()?;
    let pair = |position: u32| (number / 100u64.pow(position) % 100) as u16;
    let year = u16::try_from(number / 100u64.pow(5)).unwrap_or(u16::MAX);
    let fields = [year, pair(4), pair(3), pair(2), pair(1), pair(0)];
    Ok(Time::from_fields(TimeKind::DateTime, fields, 0, 0, ANY_DATE)?)
}

pub(crate) fn read_timestamp(mut input: Cursor<'_>, fsp: u8) -> Result<Time> {
    utc_time(input.big_endian(4)? as u32, read_micros(&mut input, fsp)?, fsp)
}

pub(crate) fn read_old_timestamp(mut input: Cursor<'_>) -> Result<Time> {
    utc_time(input.u32()?, 0, 0)
}

fn utc_time(seconds: u32, micros: u32, fsp: u8) -> Result<Time> {
    if seconds == 0 && micros == 0 {
        return Ok(Time::zero(TimeKind::Timestamp, fsp));
    }
    let (days, rest) = (i64::from(seconds) / DAY_SECONDS, i64::from(seconds) % DAY_SECONDS);
    let (year, month, day) = date_of_day_number(UNIX_EPOCH_DAY + days)
        .ok_or_else(|| Error::corrupt("a TIMESTAMP is out of range"))?;
    let [hour, minute, second] = [rest / 3600, rest / 60 % 60, rest % 60].map(|field| field as u16);
    let fields = [year, month.into(), day.into(), hour, minute, second];
    Ok(Time::from_fields(
        TimeKind::Timestamp,
        fields,
        micros,
        fsp,
        ANY_DATE,
    )?)
}

pub(crate) fn write_timestamp(time: &Time, fsp: u8, out: &mut Vec<u8>) -> Result<()> {
    let days = day_number(time.year(), time.month(), time.day()) - UNIX_EPOCH_DAY;
    let seconds = days * DAY_SECONDS + time.time_of_day().micros() / 1_000_000;
    let Ok(seconds) = u32::try_from(if time.is_zero() { 0 } else { seconds }) else {
        return Err(Error::Mismatch(format!(
            "'{time}' is outside the range of TIMESTAMP"
        )));
    };
    put_big_endian(out, seconds.into(), 4);
    write_micros(time, fsp, out);
    Ok(())
}

pub(crate) fn read_time(mut input: Cursor<'_>, fsp: u8) -> Result<Duration> {
    let (len, unit) = fraction(fsp);
    let signed = input.big_endian(3 + len)? as i64 - (0x80_0000 << (8 * len));
    unpack_duration(signed, 8 * len, unit, fsp)
}

pub(crate) fn write_time(time: &Duration, fsp: u8, out: &mut Vec<u8>) {
    let (len, unit) = fraction(fsp);
    let signed = pack_duration(time, 8 * len, unit);
    put_big_endian(out, (signed + (0x80_0000 << (8 * len))) as u64, 3 + len);
}

/// Reads a TIME that is stored as the signed decimal number hhmmss.
pub(crate) fn read_old_time(mut input: Cursor<'_>) -> Result<Duration> {
    let signed = (input.uint(3)? as i64) << 40 >> 40;
    let number = signed.unsigned_abs();
    duration(
        signed < 0,
        [number / 10_000, number / 100 % 100, number % 100],
        0,
        0,
    )
}

/// Decodes a signed number whose magnitude holds the hours, six bits each for the minutes and the seconds,
/// and `fraction_bits` for a fraction that counts in `unit` microseconds.
pub(crate) fn unpack_duration(signed: i64, fraction_bits: usize, unit: u64, fsp: u8) -> Result<Duration> {
    let magnitude = signed.unsigned_abs();
    let (whole, micros) = (
        magnitude >> fraction_bits,
        (magnitude & ((1 << fraction_bits) - 1)) * unit,
    );
    duration(
        signed < 0,
        [whole >> 12, whole >> 6 & 63, whole & 63],
        micros,
        fsp,
    )
}

pub(crate) fn pack_duration(time: &Duration, fraction_bits: usize, unit: u64) -> i64 {
    let whole = u64::from(time.hour()) << 12 | u64::from(time.minute()) << 6 | u64::from(time.second());
    let magnitude = (whole << fraction_bits | (u64::from(time.microsecond()) / unit)) as i64;
    if time.is_negative() { -magnitude } else { magnitude }
}

fn duration(
    is_negative: bool,
    [hours, minutes, seconds]: [u64; 3],
    micros: u64,
    fsp: u8,
) -> Result<Duration> {
    if hours > 838 || minutes > 59 || seconds > 59 || micros > 999_999 {
        return Err(Error::corrupt("a TIME is out of range"));
    }
    let micros = (((hours * 60 + minutes) * 60 + seconds) * 1_000_000 + micros) as i64;
    // MariaDB allows fractions beyond 838:59:59.
    Duration::from_micros(if is_negative { -micros } else { micros }, fsp)
        .map_err(|error| Error::Mismatch(error.to_string()))
}
