//! Regular expression functions.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::regex::{CaptureRanges, Regex, RegexFlags};
use ilmenite_kernel::value;
use ilmenite_types::Datum;

use super::args::{arg, check_quota, int, text};
use super::define::{ResultType, pure, t_bool, t_first, t_int, t_long_first};
use crate::node::{Args, Expr, FuncDef};
use crate::options::BuildOptions;
use crate::typing::collation;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("REGEXP_LIKE", 2, 3, t_like, regexp_like),
    pure("REGEXP_REPLACE", 3, 6, t_replace, regexp_replace),
    pure("REGEXP_SUBSTR", 2, 5, t_substr, regexp_substr),
    pure("REGEXP_INSTR", 2, 6, t_instr, regexp_instr),
];

fn t_like(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    collation::of_operands(&[&args[0], &args[1]], "regexp_like")?;
    t_bool(args, options)
}

fn t_replace(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    collation::of_operands(&[&args[0], &args[1]], "regexp_replace")?;
    t_long_first(args, options)
}

fn t_substr(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    collation::of_operands(&[&args[0], &args[1]], "regexp_substr")?;
    t_first(args, options)
}

fn t_instr(args: &mut [Expr], options: &BuildOptions) -> ResultType {
    collation::of_operands(&[&args[0], &args[1]], "regexp_instr")?;
    t_int(args, options)
}

/// Evaluates an argument as UTF-8 text. If the subject is a binary string, each byte is mapped to one
/// character.
fn characters(a: &Args<'_>, at: usize) -> Result<Option<Bytes>> {
    Ok(a.text(at)?.map(|text| value::by_characters(text, a.is_binary(0))))
}

/// Converts the result of a regular expression function to a datum. If the searched string is binary, each
/// character is mapped back to one byte, which reverses `characters`.
fn of_characters(a: &Args<'_>, found: String) -> Result<Datum> {
    match a.is_binary(0) {
        true => text(found.chars().map(|c| c as u32 as u8).collect::<Vec<u8>>()),
        false => text(found),
    }
}

/// Compiles the pattern in the second argument for searching `text`, with the `match_type` flags in argument
/// `flags_at`.
fn regex_of(a: &Args<'_>, flags_at: usize, text: &str) -> Result<Option<Arc<Regex>>> {
    let letters = if flags_at < a.len() {
        a.text(flags_at)?
    } else {
        Some(Bytes::new())
    };
    let (Some(pattern), Some(letters)) = (characters(a, 1)?, letters) else {
        return Ok(None);
    };
    let collation = collation::of_operands(&[&a.expr.args[0], &a.expr.args[1]], "regexp")?;
    let mut flags = RegexFlags {
        ignores_case: collation.name().ends_with("_ci"),
        ..RegexFlags::default()
    };
    for letter in letters {
        match letter {
            b'c' | b'i' => flags.ignores_case = letter == b'i',
            b'm' => flags.by_lines = true,
            b'n' => flags.dot_is_all = true,
            b'u' => flags.unix_lines = true,
            _ => return Err(Error::wrong_arguments(a.name())),
        }
    }
    Regex::of(pattern, flags, text).map(Some)
}

/// Evaluates an optional integer argument, which defaults to `otherwise`.
fn int_or(a: &Args<'_>, at: usize, otherwise: i64) -> Result<Option<i64>> {
    if at < a.len() {
        a.int(at)
    } else {
        Ok(Some(otherwise))
    }
}

/// Returns the byte offset of the character at the 1-based `position`. The position just past the last
/// character is valid.
fn start_of(a: &Args<'_>, text: &str, position: i64) -> Result<usize> {
    let Some(before) = usize::try_from(position).ok().and_then(|at| at.checked_sub(1)) else {
        return Err(Error::wrong_native_parameters(a.name()));
    };
    let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    starts.nth(before).ok_or_else(Error::regexp_index_out_of_bounds)
}

/// Returns the byte range of match number `occurrence`, counting from 1.
fn nth_match(
    a: &Args<'_>,
    regex: &Regex,
    text: &str,
    from: usize,
    occurrence: i64,
) -> Result<Option<Range<usize>>> {
    for (found, number) in regex.matches(text, from, a.ctx).zip(1..) {
        let (whole, _) = found?;
        if number >= occurrence {
            return Ok(Some(whole));
        }
    }
    Ok(None)
}

fn regexp_like(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(characters(a, 0));
    let s = String::from_utf8_lossy(&s);
    int(arg!(regex_of(a, 2, &s)).is_match(&s, a.ctx)?.into())
}

/// Implements `REGEXP_SUBSTR(text, pattern, position, occurrence, match_type)`.
fn regexp_substr(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(characters(a, 0));
    let s = String::from_utf8_lossy(&s);
    let regex = arg!(regex_of(a, 4, &s));
    let (position, occurrence) = (arg!(int_or(a, 2, 1)), arg!(int_or(a, 3, 1)));
    let found = arg!(nth_match(a, &regex, &s, start_of(a, &s, position)?, occurrence));
    of_characters(a, s[found].to_owned())
}

/// Implements `REGEXP_INSTR(text, pattern, position, occurrence, return_option, match_type)`.
fn regexp_instr(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(characters(a, 0));
    let s = String::from_utf8_lossy(&s);
    let regex = arg!(regex_of(a, 5, &s));
    let (position, occurrence) = (arg!(int_or(a, 2, 1)), arg!(int_or(a, 3, 1)));
    let gives_end = match arg!(int_or(a, 4, 0)) {
        option @ 0..=1 => option == 1,
        _ => {
            return Err(Error::wrong_arguments(
                "regexp_instr: return_option must be 1 or 0.",
            ));
        }
    };
    if s.is_empty() && position > 1 {
        return int(0);
    }
    if position != 1 && !(1..=s.chars().count() as i64).contains(&position) {
        return Err(Error::regexp_index_out_of_bounds());
    }
    // Unlike the other regular expression functions, `REGEXP_INSTR` treats `position` as the start of the
    // string, so anchors match there.
    let rest = &s[start_of(a, &s, position)?..];
    int(nth_match(a, &regex, rest, 0, occurrence)?.map_or(0, |found| {
        let before = &rest[..if gives_end { found.end } else { found.start }];
        position + before.chars().count() as i64
    }))
}

/// Implements `REGEXP_REPLACE(text, pattern, replacement, position, occurrence, match_type)`. Occurrence 0
/// replaces all matches.
fn regexp_replace(a: &Args<'_>) -> Result<Datum> {
    let (s, to) = (arg!(characters(a, 0)), arg!(characters(a, 2)));
    let (s, to) = (String::from_utf8_lossy(&s), String::from_utf8_lossy(&to));
    let regex = arg!(regex_of(a, 5, &s));
    let (position, occurrence) = (arg!(int_or(a, 3, 1)), arg!(int_or(a, 4, 0)));
    let from = start_of(a, &s, position)?;
    let (mut out, mut done) = (String::new(), 0);
    // `REGEXP_REPLACE` leaves an empty input string empty, even if the pattern matches it.
    let matches = regex.matches(&s, from, a.ctx).take_while(|_| !s.is_empty());
    for (found, number) in matches.zip(1..) {
        let (whole, groups) = found?;
        if number < occurrence {
            continue;
        }
        out.push_str(&s[done..whole.start]);
        done = whole.end;
        let mut rest = &to[..];
        while !rest.is_empty() {
            out.push_str(next_piece(&mut rest, &regex, &groups, &s)?);
            // Check `max_allowed_packet` after each piece of the replacement is appended, because building
            // the complete output could exhaust memory.
            if out.len() as u64 > a.ctx.max_allowed_packet {
                return a.too_long();
            }
            check_quota(out.len() as u64, a.ctx)?;
        }
        if occurrence != 0 {
            break;
        }
    }
    out.push_str(&s[done..]);
    of_characters(a, out)
}

/// Consumes the next token of a replacement string and returns its expansion. A token is `$1`, `${name}`, a
/// backslash-escaped character or literal text.
fn next_piece<'t>(
    rest: &mut &'t str,
    regex: &Regex,
    groups: &CaptureRanges,
    text: &'t str,
) -> Result<&'t str> {
    let Some(named) = rest.strip_prefix('$') else {
        let plain = rest.strip_prefix('\\').unwrap_or(rest);
        let first = plain.chars().next().map_or(0, char::len_utf8);
        let end = plain[first..]
            .find(['$', '\\'])
            .map_or(plain.len(), |at| first + at);
        *rest = &plain[end..];
        return Ok(&plain[..end]);
    };
    let (group, length) = match named.strip_prefix('{').and_then(|name| name.split_once('}')) {
        Some((name, _)) => (
            regex.group(name).ok_or_else(Error::regexp_invalid_group_name)?,
            name.len() + 2,
        ),
        None if !named.starts_with(|c: char| c.is_ascii_digit()) => {
            return Err(Error::regexp_invalid_group_name());
        }
        None => {
            // The group number after `$` is the longest run of digits that refers to an existing capture
            // group.
            let number = |length: usize| Some((named.get(..length)?.parse::<usize>().ok()?, length));
            let known = (1..6)
                .map_while(number)
                .take_while(|(group, _)| *group < groups.len());
            known.last().ok_or_else(Error::regexp_index_out_of_bounds)?
        }
    };
    *rest = &named[length..];
    Ok(groups
        .get(group)
        .cloned()
        .flatten()
        .map_or("", |place| &text[place]))
}
