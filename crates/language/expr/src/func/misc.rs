//! Miscellaneous functions that select from a list (`EXPORT_SET`, `INTERVAL`, `GET_FORMAT`, `NAME_CONST`) or
//! compute string keys (`SOUNDEX`, `WEIGHT_STRING`).

use ilmenite_error::{Error, Result};
use ilmenite_kernel::types;
use ilmenite_types::Datum;

use super::args::{arg, int, text};
use super::define::{MANY, ResultType, pure, t_ascii, t_int};
use crate::node::{Args, Coercibility, Expr, FuncDef};
use crate::options::BuildOptions;
use crate::typing::cast;
use crate::typing::collation::string_type;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("EXPORT_SET", 3, 5, t_export_set, export_set),
    pure("INTERVAL", 2, MANY, t_int, interval),
    pure("GET_FORMAT", 2, 2, t_ascii::<17>, get_format),
    pure("NAME_CONST", 2, 2, t_name_const, name_const),
    pure("SOUNDEX", 1, 1, t_soundex, soundex),
    pure("WEIGHT_STRING", 1, 1, t_weight_string, weight_string),
];

fn t_export_set(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let texts: Vec<&Expr> = args[1..].iter().take(3).collect();
    crate::typing::collation::string_type(&texts, types::MAX_TEXT, "export_set")
}

fn export_set(a: &Args<'_>) -> Result<Datum> {
    let bits = arg!(a.bits(0));
    let (on, off) = (arg!(a.text(1)), arg!(a.text(2)));
    let separator = if a.len() > 3 { arg!(a.text(3)) } else { ",".into() };
    let count = if a.len() > 4 { arg!(a.int(4)) } else { 64 };
    // `EXPORT_SET` examines all 64 bits if the requested number of bits is negative or above 64.
    let count = usize::try_from(count).unwrap_or(64).min(64);
    let parts: Vec<&[u8]> = (0..count)
        .map(|bit| if bits >> bit & 1 == 1 { &on[..] } else { &off[..] })
        .collect();
    let length = parts
        .iter()
        .map(|part| part.len() + separator.len())
        .sum::<usize>();
    a.bounded(length as u64, || parts.join(&separator[..]))
}

/// Implements `INTERVAL(n, n1, n2, …)`, which returns how many of the ascending bounds are at most `n`.
fn interval(a: &Args<'_>) -> Result<Datum> {
    let exact = (0..a.len()).all(|at| {
        matches!(
            types::eval_type(a.ty(at)),
            types::EvalType::Int | types::EvalType::Decimal
        )
    });
    let Some(first) = a.real(0)? else {
        return int(-1);
    };
    let exact_first = if exact { a.decimal(0)? } else { None };
    let mut reached = 0;
    for at in 1..a.len() {
        let greater = match exact_first {
            Some(first) => a.decimal(at)?.is_some_and(|limit| limit > first),
            None => a.real(at)?.is_some_and(|limit| limit > first),
        };
        if greater {
            break;
        }
        reached = at;
    }
    int(reached as i64)
}

/// Implements `GET_FORMAT`. The first argument is a keyword, which the builder has converted to a string.
fn get_format(a: &Args<'_>) -> Result<Datum> {
    let kind = arg!(a.string(0)).to_uppercase();
    let place = arg!(a.string(1)).to_uppercase();
    let format = match (kind.as_str(), place.as_str()) {
        ("DATE", "USA") => "%m.%d.%Y",
        ("DATE", "JIS" | "ISO") => "%Y-%m-%d",
        ("DATE", "EUR") => "%d.%m.%Y",
        ("DATE", "INTERNAL") => "%Y%m%d",
        ("TIME", "USA") => "%h:%i:%s %p",
        ("TIME", "JIS" | "ISO") => "%H:%i:%s",
        ("TIME", "EUR") => "%H.%i.%s",
        ("TIME", "INTERNAL") => "%H%i%s",
        (_, "USA" | "EUR") => "%Y-%m-%d %H.%i.%s",
        (_, "JIS" | "ISO") => "%Y-%m-%d %H:%i:%s",
        (_, "INTERNAL") => "%Y%m%d%H%i%s",
        _ => return Ok(Datum::Null),
    };
    text(format)
}

fn t_name_const(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    if args.iter().any(|arg| arg.const_value().is_none()) {
        return Err(Error::wrong_arguments("NAME_CONST"));
    }
    Ok((args[1].ty.clone(), args[1].coercibility))
}

fn name_const(a: &Args<'_>) -> Result<Datum> {
    Ok(a.datum(1)?.into_owned())
}

fn t_soundex(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    string_type(&[&args[0]], types::text_length(&args[0].ty).max(4), "function")
}

/// Implements `SOUNDEX`: the first letter, followed by digits that encode the sounds of the remaining
/// letters.
fn soundex(a: &Args<'_>) -> Result<Datum> {
    let sound = |letter: char| match letter.to_ascii_uppercase() {
        'B' | 'F' | 'P' | 'V' => Some('1'),
        'C' | 'G' | 'J' | 'K' | 'Q' | 'S' | 'X' | 'Z' => Some('2'),
        'D' | 'T' => Some('3'),
        'L' => Some('4'),
        'M' | 'N' => Some('5'),
        'R' => Some('6'),
        _ => None,
    };
    let s = arg!(a.string(0));
    // In a binary string, only ASCII letters count as letters. In a character string, so does every character
    // from À (U+00C0) upwards.
    let is_text = !a.ty(0).collation.is_binary();
    let mut letters = s
        .chars()
        .filter(|c| c.is_ascii_alphabetic() || (is_text && *c >= 'À'));
    let Some(first) = letters.next() else {
        return text("");
    };
    let mut code = String::from(first.to_ascii_uppercase());
    let mut last = sound(first);
    for letter in letters {
        let next = sound(letter);
        if next.is_some() && next != last {
            code.extend(next);
            last = next;
        }
    }
    let digits = code.chars().count();
    code.extend(std::iter::repeat_n('0', 4usize.saturating_sub(digits)));
    text(code)
}

fn t_weight_string(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    args[0] = cast::members_to_text(args[0].clone());
    Ok((types::binary(types::MAX_TEXT), Coercibility::Implicit))
}

/// Implements `WEIGHT_STRING`, which returns a string's collation sort key. Returns NULL for non-string
/// arguments.
fn weight_string(a: &Args<'_>) -> Result<Datum> {
    if types::eval_type(a.ty(0)) != types::EvalType::String {
        return Ok(Datum::Null);
    }
    let s = arg!(a.text(0));
    let collation = a.ty(0).collation;
    if collation.has_text_as_key() && !collation.is_binary() {
        // In a `_bin` collation, the weight of a character is its code point in three bytes.
        let characters = String::from_utf8_lossy(&s);
        let weights = characters
            .chars()
            .flat_map(|c| (c as u32).to_be_bytes().into_iter().skip(1));
        return text(weights.collect::<Vec<u8>>());
    }
    let mut key = Vec::new();
    collation.sort_key(&s, &mut key);
    text(key)
}
