//! Functions for encoding, hashing, compression, base conversion and number formatting.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::{ZlibDecoder, ZlibEncoder};
use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::{types, value};
use ilmenite_types::{Datum, TypeCode};
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::args::{arg, check_quota, text};
use super::define::{ResultType, count_of, of_bytes, of_connection, pure, t_ascii, t_binary, t_uint};
use super::locale::NumberLocale;
use super::math::round_real;
use crate::node::{Args, Expr, FuncDef};
use crate::options::BuildOptions;
use crate::units::{format_bytes, format_pico_time};

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("HEX", 1, 1, t_ascii_long, hex_of),
    pure("UNHEX", 1, 1, t_binary, unhex),
    pure("BIN", 1, 1, t_ascii::<65>, bin),
    pure("OCT", 1, 1, t_ascii::<65>, oct),
    pure("CONV", 3, 3, t_ascii::<65>, conv),
    pure("TO_BASE64", 1, 1, t_ascii_long, to_base64),
    pure("FROM_BASE64", 1, 1, t_binary, from_base64),
    pure("MD5", 1, 1, t_ascii::<32>, md5),
    pure("SHA1", 1, 1, t_ascii::<40>, sha1),
    pure("SHA", 1, 1, t_ascii::<40>, sha1),
    pure("SHA2", 2, 2, t_sha2, sha2),
    pure("CRC32", 1, 1, t_uint, crc32),
    pure("FORMAT", 2, 3, t_format, format_number),
    pure("FORMAT_BYTES", 1, 1, t_ascii::<16>, |a| {
        with_unit(a, format_bytes)
    }),
    pure("FORMAT_PICO_TIME", 1, 1, t_ascii::<16>, |a| {
        with_unit(a, format_pico_time)
    }),
    pure("COMPRESS", 1, 1, t_blob, compress),
    pure("UNCOMPRESS", 1, 1, t_blob, uncompress),
    pure("UNCOMPRESSED_LENGTH", 1, 1, t_uint, uncompressed_length),
];

fn t_ascii_long(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    let ty = &args[0].ty;
    let flen = match types::eval_type(ty).is_number() {
        true => types::text_length(ty).saturating_mul(2).max(16),
        false => types::text_length(ty)
            .saturating_mul(2 * ty.charset().max_len as i32)
            .max(4),
    };
    of_connection(flen, options)
}

fn t_format(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    args[0] = args[0].clone().into_number();
    of_connection(450, options)
}

fn t_sha2(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    let bits = match count_of(args.get(1)) {
        0 => 256,
        bits => bits.min(512),
    };
    of_connection(bits / 4, options)
}

fn t_blob(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    of_bytes(types::MAX_TEXT)
}

fn hex_of(a: &Args<'_>) -> Result<Datum> {
    let datum = a.datum(0)?;
    match &*datum {
        Datum::Null => Ok(Datum::Null),
        Datum::Int(_)
        | Datum::UInt(_)
        | Datum::Bit(_)
        | Datum::Float(_)
        | Datum::Double(_)
        | Datum::Decimal(_) => text(format!("{:X}", value::to_bits(&datum, a.ctx)?)),
        _ => {
            let bytes = value::binary_of(&datum, a.ty(0));
            a.bounded(2 * bytes.len() as u64, || hex::encode_upper(bytes).into_bytes())
        }
    }
}

fn unhex(a: &Args<'_>) -> Result<Datum> {
    let digits = arg!(a.text(0));
    let padded = if digits.len() % 2 == 1 {
        [b"0", &digits[..]].concat()
    } else {
        digits.to_vec()
    };
    match hex::decode(padded) {
        Ok(bytes) => text(bytes),
        Err(_) => {
            a.ctx.lossy(Error::wrong_value_for_function(
                "string",
                value::shown(&digits),
                "unhex",
            ))?;
            Ok(Datum::Null)
        }
    }
}

fn bin(a: &Args<'_>) -> Result<Datum> {
    in_base(a, 10, 2)
}

fn oct(a: &Args<'_>) -> Result<Datum> {
    in_base(a, 10, 8)
}

fn conv(a: &Args<'_>) -> Result<Datum> {
    in_base(a, arg!(a.int(1)), arg!(a.int(2)))
}

/// Converts the first argument from base `from` to base `to`.
fn in_base(a: &Args<'_>, from: i64, to: i64) -> Result<Datum> {
    if ![from, to]
        .iter()
        .all(|base| (2..=36).contains(&base.unsigned_abs()))
    {
        return Ok(Datum::Null);
    }
    // A BIT value is already a number, so the source base does not apply.
    let (s, from) = match a.ty(0).tp {
        TypeCode::Bit => (arg!(a.bits(0)).to_string(), from.signum() * 10),
        _ => (arg!(a.string(0)), from),
    };
    if s.is_empty() {
        return Ok(Datum::Null);
    }
    let body = s.trim_start();
    let (negative, body) = match body.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, body.strip_prefix('+').unwrap_or(body)),
    };
    let radix = from.unsigned_abs() as u32;
    let mut digits = body.chars().map_while(|c| c.to_digit(radix)).peekable();
    let has_digits = digits.peek().is_some();
    let magnitude = digits.try_fold(0u64, |n, digit| {
        n.checked_mul(radix.into())?.checked_add(digit.into())
    });
    if !has_digits || magnitude.is_none() {
        a.ctx.lossy(Error::truncated_wrong_value(
            "DECIMAL",
            value::shown(s.as_bytes()),
        ))?;
    }
    let magnitude = magnitude.unwrap_or(u64::MAX);
    // A negative source base means that the number is signed.
    let bits = match (from < 0, negative) {
        (true, true) => -(magnitude.min(1 << 63) as i128) as i64 as u64,
        (true, false) => magnitude.min(i64::MAX as u64),
        (false, true) => (magnitude as i64).wrapping_neg() as u64,
        (false, false) => magnitude,
    };
    let (sign, mut rest) = if to < 0 && (bits as i64) < 0 {
        ("-", (bits as i64).unsigned_abs())
    } else {
        ("", bits)
    };
    let radix = to.unsigned_abs();
    let mut digits = Vec::new();
    loop {
        let digit = (rest % radix) as u32;
        digits.push(char::from_digit(digit, 36).unwrap_or('0').to_ascii_uppercase());
        rest /= radix;
        if rest == 0 {
            break;
        }
    }
    text(sign.chars().chain(digits.into_iter().rev()).collect::<String>())
}

fn to_base64(a: &Args<'_>) -> Result<Datum> {
    let encoded = STANDARD.encode(arg!(a.bytes(0)));
    // MySQL breaks the output into lines of 76 characters.
    let lines: Vec<&[u8]> = encoded.as_bytes().chunks(76).collect();
    a.bounded(encoded.len() as u64, || lines.join(&b"\n"[..]))
}

fn from_base64(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let compact: Vec<u8> = s.iter().copied().filter(|b| !b.is_ascii_whitespace()).collect();
    Ok(STANDARD
        .decode(compact)
        .map_or(Datum::Null, |bytes| Datum::Bytes(bytes.into())))
}

fn sha1(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.bytes(0));
    text(hex::encode(Sha1::digest(&s)))
}

fn sha2(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.bytes(0));
    let digest = match a.int(1)?.unwrap_or(-1) {
        224 => hex::encode(Sha224::digest(&s)),
        0 | 256 => hex::encode(Sha256::digest(&s)),
        384 => hex::encode(Sha384::digest(&s)),
        512 => hex::encode(Sha512::digest(&s)),
        _ => {
            a.ctx.warn(Error::wrong_native_parameters(a.name()));
            return Ok(Datum::Null);
        }
    };
    text(digest)
}

fn crc32(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::UInt(u64::from(crc32fast::hash(&arg!(a.bytes(0))))))
}

fn format_number(a: &Args<'_>) -> Result<Datum> {
    let decimals = arg!(a.int(1)).clamp(0, 30) as u8;
    let number = match types::eval_type(a.ty(0)) {
        types::EvalType::Int | types::EvalType::Decimal => arg!(a.decimal(0))
            .round_to(decimals.into())
            .with_scale(decimals)
            .to_string(),
        _ => {
            let rounded = Datum::Double(round_real(arg!(a.real(0)), decimals.into(), false));
            let shown = value::text_of(&rounded, &types::double_with(decimals.into()));
            String::from_utf8_lossy(&shown).into_owned()
        }
    };
    let (sign, digits) = match number.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", &number[..]),
    };
    let punctuation = match a.len() {
        2 => NumberLocale::english(),
        _ => {
            let name = a.string(2)?.unwrap_or_else(|| "NULL".to_owned());
            NumberLocale::of(&name).unwrap_or_else(|| {
                a.ctx.warn(Error::unknown_locale(&name));
                NumberLocale::english()
            })
        }
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut written = format!("{sign}{}", punctuation.grouped(whole));
    if !fraction.is_empty() {
        written.push(punctuation.point);
        written.push_str(fraction);
    }
    text(written)
}

fn md5(a: &Args<'_>) -> Result<Datum> {
    // The `md5` crate uses a different version of the `Digest` trait than the SHA crates.
    let digest = <Md5 as md5::Digest>::digest(&arg!(a.bytes(0)));
    text(hex::encode(digest))
}

fn with_unit(a: &Args<'_>, format: fn(f64) -> String) -> Result<Datum> {
    if *a.datum(0)? == Datum::Null {
        return Ok(Datum::Null);
    }
    text(format(arg!(a.real(0))))
}

/// The size of the header of a `COMPRESS` result. The header holds the uncompressed length in little-endian
/// order, and its top two bits are not part of the length.
const LENGTH_BYTES: usize = 4;
const LENGTH_MASK: u32 = 0x3FFF_FFFF;

fn compress(a: &Args<'_>) -> Result<Datum> {
    let plain = arg!(a.bytes(0));
    if plain.is_empty() {
        return text(plain);
    }
    let mut out = (plain.len() as u32 & LENGTH_MASK).to_le_bytes().to_vec();
    let mut encoder = ZlibEncoder::new(&plain[..], flate2::Compression::default());
    off_the_runtime(|| encoder.read_to_end(&mut out)).map_err(|e| Error::bug(e.to_string()))?;
    // If the compressed data ends with a space, append a period, because storing the data in a CHAR column
    // would strip the space.
    if out.last() == Some(&b' ') {
        out.push(b'.');
    }
    text(out)
}

/// Returns the uncompressed length from the header of a `COMPRESS` result. Returns `None` with a warning if
/// the input is too short to be valid.
fn length_within(a: &Args<'_>, compressed: &[u8]) -> Option<u32> {
    let length = compressed.first_chunk::<LENGTH_BYTES>();
    let length = length.filter(|_| compressed.len() > LENGTH_BYTES);
    if length.is_none() {
        a.ctx.warn(Error::zlib_data_corrupted());
    }
    length.map(|bytes| u32::from_le_bytes(*bytes) & LENGTH_MASK)
}

fn uncompressed_length(a: &Args<'_>) -> Result<Datum> {
    let compressed = arg!(a.text(0));
    if compressed.is_empty() {
        return Ok(Datum::UInt(0));
    }
    let length = length_within(a, &compressed);
    Ok(length.map_or(Datum::Null, |length| Datum::UInt(length.into())))
}

fn uncompress(a: &Args<'_>) -> Result<Datum> {
    let compressed = arg!(a.text(0));
    if compressed.is_empty() {
        return text(compressed);
    }
    let Some(length) = length_within(a, &compressed) else {
        return Ok(Datum::Null);
    };
    let max = a.ctx.max_allowed_packet;
    if u64::from(length) > max {
        a.ctx.warn(Error::zlib_too_big(max));
        return Ok(Datum::Null);
    }
    check_quota(length.into(), a.ctx)?;
    // The length in the header is untrusted, so the buffer grows with the actual output instead of being
    // preallocated.
    let mut plain = Vec::new();
    let mut decoder = ZlibDecoder::new(&compressed[LENGTH_BYTES..]).take(u64::from(length) + 1);
    let read = off_the_runtime(|| decoder.read_to_end(&mut plain));
    match read {
        Ok(read) if read <= length as usize => text(plain),
        Ok(_) => {
            a.ctx.warn(Error::zlib_buffer_too_small());
            Ok(Datum::Null)
        }
        Err(_) => {
            a.ctx.warn(Error::zlib_data_corrupted());
            Ok(Datum::Null)
        }
    }
}
