//! String functions.

use std::ops::Range;

use bytes::Bytes;
use ilmenite_error::Result;
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::search::{find, find_chars, places, places_from_end};
use ilmenite_kernel::{types, value};
use ilmenite_types::{Charset, Collation, Datum, TypeCode};

use super::args::{arg, check_quota, int, text};
use super::define::{MANY, pure, t_first, t_short_int, t_sum};
use super::string_types::{
    t_char, t_concat_ws, t_elt, t_field, t_find_in_set, t_insert, t_make_set, t_pad, t_part, t_quote,
    t_repeat, t_replace, t_space, t_strcmp,
};
use crate::node::{Args, FuncDef};
use crate::typing::collation;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("CONCAT", 1, MANY, t_sum, concat),
    pure("CONCAT_WS", 2, MANY, t_concat_ws, concat_ws),
    pure("LENGTH", 1, 1, t_short_int, length),
    pure("OCTET_LENGTH", 1, 1, t_short_int, length),
    pure("BIT_LENGTH", 1, 1, t_short_int, bit_length),
    pure("CHAR_LENGTH", 1, 1, t_short_int, char_length),
    pure("CHARACTER_LENGTH", 1, 1, t_short_int, char_length),
    pure("UPPER", 1, 1, t_first, upper),
    pure("UCASE", 1, 1, t_first, upper),
    pure("LOWER", 1, 1, t_first, lower),
    pure("LCASE", 1, 1, t_first, lower),
    pure("SUBSTRING", 2, 3, t_part::<2>, substring),
    pure("SUBSTR", 2, 3, t_part::<2>, substring),
    pure("MID", 3, 3, t_part::<2>, substring),
    pure("LEFT", 2, 2, t_part::<1>, left),
    pure("RIGHT", 2, 2, t_part::<1>, right),
    pure("TRIM", 1, 2, t_first, trim),
    pure("LTRIM", 1, 2, t_first, ltrim),
    pure("RTRIM", 1, 2, t_first, rtrim),
    pure("LPAD", 3, 3, t_pad, lpad),
    pure("RPAD", 3, 3, t_pad, rpad),
    pure("REPLACE", 3, 3, t_replace, replace),
    pure("REPEAT", 2, 2, t_repeat, repeat),
    pure("REVERSE", 1, 1, t_first, reverse),
    pure("INSTR", 2, 2, t_short_int, instr),
    pure("LOCATE", 2, 3, t_short_int, locate),
    pure("INSERT", 4, 4, t_insert, insert),
    pure("SUBSTRING_INDEX", 3, 3, t_first, substring_index),
    pure("ASCII", 1, 1, t_short_int, ascii),
    pure("ORD", 1, 1, t_short_int, ord),
    pure("CHAR", 1, MANY, t_char, char),
    pure("FIELD", 2, MANY, t_field, field),
    pure("FIND_IN_SET", 2, 2, t_find_in_set, find_in_set),
    pure("MAKE_SET", 2, MANY, t_make_set, make_set),
    pure("ELT", 2, MANY, t_elt, elt),
    pure("SPACE", 1, 1, t_space, space),
    pure("STRCMP", 2, 2, t_strcmp, strcmp),
    pure("QUOTE", 1, 1, t_quote, quote),
];

fn concat(a: &Args<'_>) -> Result<Datum> {
    let mut parts = Vec::with_capacity(a.len());
    let mut len = 0u64;
    for at in 0..a.len() {
        let part = arg!(a.text(at));
        len += part.len() as u64;
        parts.push(part);
    }
    if let [only] = &parts[..] {
        return text(only.clone());
    }
    a.bounded(len, || parts.concat())
}

fn concat_ws(a: &Args<'_>) -> Result<Datum> {
    let separator = arg!(a.text(0));
    let mut parts = Vec::with_capacity(a.len());
    for at in 1..a.len() {
        parts.extend(a.text(at)?);
    }
    let len: u64 = parts.iter().map(|p| (p.len() + separator.len()) as u64).sum();
    a.bounded(len, || parts.join(&separator[..]))
}

fn length(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.bytes(0)).len() as i64)
}

fn bit_length(a: &Args<'_>) -> Result<Datum> {
    int(arg!(a.bytes(0)).len() as i64 * 8)
}

fn char_length(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    int(if a.is_binary(0) { s.len() } else { count_chars(&s) } as i64)
}

fn count_chars(s: &[u8]) -> usize {
    match std::str::from_utf8(s) {
        Ok(s) => s.chars().count(),
        Err(_) => String::from_utf8_lossy(s).chars().count(),
    }
}

#[derive(Clone, Copy)]
pub(crate) enum LetterCase {
    Lower,
    Upper,
}

impl LetterCase {
    /// Appends `text` in this case. The conversion ignores context. A character is unchanged unless it maps to a
    /// single character in the same character set, so ß stays ß.
    #[inline]
    pub(crate) fn append(self, text: &[u8], charset: &Charset, out: &mut Vec<u8>) {
        let start = out.len();
        if text.is_ascii() {
            out.extend_from_slice(text);
        } else {
            for c in String::from_utf8_lossy(text).chars() {
                match c.is_ascii() {
                    true => out.push(c as u8),
                    false => out.extend_from_slice(self.map(c, charset).encode_utf8(&mut [0; 4]).as_bytes()),
                }
            }
        }
        match self {
            LetterCase::Lower => out[start..].make_ascii_lowercase(),
            LetterCase::Upper => out[start..].make_ascii_uppercase(),
        }
    }

    fn map(self, c: char, charset: &Charset) -> char {
        let mapped = match self {
            LetterCase::Lower => ilmenite_types::lower_case(c),
            LetterCase::Upper => ilmenite_types::upper_case(c),
        };
        if charset.holds(mapped) { mapped } else { c }
    }
}

fn in_case(a: &Args<'_>, case: LetterCase) -> Result<Datum> {
    let s = arg!(a.text(0));
    if a.is_binary(0) {
        return text(s);
    }
    let mut converted = Vec::with_capacity(s.len());
    case.append(&s, a.expr.ty.charset(), &mut converted);
    text(converted)
}

fn upper(a: &Args<'_>) -> Result<Datum> {
    in_case(a, LetterCase::Upper)
}

fn lower(a: &Args<'_>) -> Result<Datum> {
    in_case(a, LetterCase::Lower)
}

/// A view of a string as a sequence of characters. It stores no offset index, because strings can be long.
#[derive(Clone, Copy)]
struct CharView<'a> {
    text: &'a [u8],
    /// Whether every byte is one character, as in binary and ASCII strings.
    bytes: bool,
}

impl<'a> CharView<'a> {
    fn of(text: &'a [u8], binary: bool) -> Self {
        CharView {
            text,
            bytes: binary || text.is_ascii(),
        }
    }

    /// Returns whether byte offset `at` is a character boundary, meaning not a UTF-8 continuation byte.
    fn is_start(&self, at: usize) -> bool {
        self.bytes || at == self.text.len() || self.text[at] & 0xC0 != 0x80
    }

    fn count(&self) -> usize {
        match self.bytes {
            true => self.text.len(),
            false => self.text.iter().filter(|b| **b & 0xC0 != 0x80).count(),
        }
    }

    /// Returns the byte offset of the character at the 0-based `index`, or the string's length if `index` is
    /// past the end.
    fn start(&self, index: usize) -> usize {
        if self.bytes {
            return index.min(self.text.len());
        }
        let mut starts = (0..self.text.len()).filter(|at| self.is_start(*at));
        starts.nth(index).unwrap_or(self.text.len())
    }
}

fn substring(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let start = arg!(a.int(1));
    let count = if a.len() > 2 { arg!(a.int(2)) } else { i64::MAX };
    text(s.slice(part(&s, a.is_binary(0), start, count)))
}

/// Returns the byte range that `SUBSTRING(text, start, count)` selects.
pub(crate) fn part(text: &[u8], is_binary: bool, start: i64, count: i64) -> Range<usize> {
    let chars = CharView::of(text, is_binary);
    let from = match start {
        1.. => start - 1,
        _ => (chars.count() as i64).saturating_add(start),
    };
    if start == 0 || from < 0 || count <= 0 {
        return 0..0;
    }
    let from = chars.start(from as usize);
    let rest = CharView {
        text: &text[from..],
        ..chars
    };
    from..from + rest.start(count as usize)
}

fn left(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let count = arg!(a.int(1)).max(0) as usize;
    let end = CharView::of(&s, a.is_binary(0)).start(count);
    text(s.slice(..end))
}

fn right(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let count = arg!(a.int(1)).max(0) as usize;
    let chars = CharView::of(&s, a.is_binary(0));
    text(s.slice(chars.start(chars.count().saturating_sub(count))..))
}

fn trim_sides(a: &Args<'_>, leading: bool, trailing: bool) -> Result<Datum> {
    let s = arg!(a.text(0));
    let what = if a.len() > 1 {
        arg!(a.text(1))
    } else {
        Bytes::from_static(b" ")
    };
    let (mut from, mut to) = (0, s.len());
    if !what.is_empty() {
        while leading && s[from..to].starts_with(&what) {
            from += what.len();
        }
        while trailing && s[from..to].ends_with(&what) {
            to -= what.len();
        }
    }
    text(s.slice(from..to))
}

fn trim(a: &Args<'_>) -> Result<Datum> {
    trim_sides(a, true, true)
}

fn ltrim(a: &Args<'_>) -> Result<Datum> {
    trim_sides(a, true, false)
}

fn rtrim(a: &Args<'_>) -> Result<Datum> {
    trim_sides(a, false, true)
}

fn pad(a: &Args<'_>, on_the_left: bool) -> Result<Datum> {
    let s = arg!(a.text(0));
    let width = arg!(a.int(1));
    let fill = arg!(a.text(2));
    let binary = a.is_binary(0);
    if width < 0 {
        return Ok(Datum::Null);
    }
    let width = width as u64;
    let chars_of_s = CharView::of(&s, binary);
    let chars = chars_of_s.count() as u64;
    if width <= chars {
        return text(s.slice(..chars_of_s.start(width as usize)));
    }
    if fill.is_empty() {
        return text("");
    }
    let missing = width - chars;
    // When checking the padded length against `max_allowed_packet`, assume the maximum number of bytes per
    // character, so that an oversized result is never allocated.
    let per_char = if binary { 1 } else { 4 };
    if missing.saturating_mul(per_char).saturating_add(s.len() as u64) > a.ctx.max_allowed_packet {
        return a.too_long();
    }
    check_quota(missing, a.ctx)?;
    let chars_of_fill = CharView::of(&fill, binary);
    let fill_chars = chars_of_fill.count() as u64;
    if fill_chars == 0 {
        // The pad string contains no valid character.
        return Ok(Datum::Null);
    }
    let mut padding = fill.repeat((missing / fill_chars) as usize);
    padding.extend_from_slice(&fill[..chars_of_fill.start((missing % fill_chars) as usize)]);
    text(if on_the_left {
        [&padding[..], &s[..]].concat()
    } else {
        [&s[..], &padding[..]].concat()
    })
}

fn lpad(a: &Args<'_>) -> Result<Datum> {
    pad(a, true)
}

fn rpad(a: &Args<'_>) -> Result<Datum> {
    pad(a, false)
}

fn replace(a: &Args<'_>) -> Result<Datum> {
    let (s, from, to) = (arg!(a.text(0)), arg!(a.text(1)), arg!(a.text(2)));
    if from.is_empty() {
        return text(s);
    }
    let count = places(&s, &from).count();
    if count == 0 {
        return text(s);
    }
    let len = (s.len() - count * from.len()) as u64 + (count as u64).saturating_mul(to.len() as u64);
    a.bounded(len, || {
        let mut out = Vec::with_capacity(len as usize);
        let mut done = 0;
        for place in places(&s, &from) {
            out.extend_from_slice(&s[done..place]);
            out.extend_from_slice(&to);
            done = place + from.len();
        }
        out.extend_from_slice(&s[done..]);
        out
    })
}

fn repeat(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let count = arg!(a.int(1)).max(0) as u64;
    let len = count.saturating_mul(s.len() as u64);
    a.bounded(len, || s.repeat(count as usize))
}

fn reverse(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    if a.is_binary(0) {
        let mut bytes = s.to_vec();
        bytes.reverse();
        return text(bytes);
    }
    text(String::from_utf8_lossy(&s).chars().rev().collect::<String>())
}

/// Returns the position of `needle` in `s`, searching from character `from`, or 0 if it is not found.
/// Positions are 1-based.
fn position(s: &Bytes, needle: &Bytes, from: i64, collation: Collation, binary: bool) -> Result<Datum> {
    let chars = CharView::of(s, binary);
    if from < 1 || from > chars.count() as i64 + 1 {
        return int(0);
    }
    let start = chars.start(from as usize - 1);
    if collation.is_bin() {
        let found = find(s, needle, start).filter(|at| chars.is_start(*at));
        let before = |at: usize| {
            CharView {
                text: &s[..at],
                ..chars
            }
            .count()
        };
        return int(found.map_or(0, |at| before(at) as i64 + 1));
    }
    let (s, needle) = (String::from_utf8_lossy(s), String::from_utf8_lossy(needle));
    let found = find_chars(&s, &needle, from as usize - 1, collation);
    int(found.map_or(0, |at| at as i64 + 1))
}

/// Returns the collation in which a substring is searched for in argument `at`. If that argument is a
/// character string, its own collation applies, unless the collation derived from both strings is binary.
fn searched_by(a: &Args<'_>, at: usize) -> Collation {
    let is_text = types::eval_type(a.ty(at)) == types::EvalType::String;
    match collation::of_operands(&[&a.expr.args[0], &a.expr.args[1]], "locate") {
        Ok(common) if common.is_binary() || !is_text => common,
        _ => a.ty(at).collation,
    }
}

fn instr(a: &Args<'_>) -> Result<Datum> {
    let (s, needle) = (arg!(a.text(0)), arg!(a.text(1)));
    let collation = searched_by(a, 0);
    position(&s, &needle, 1, collation, a.is_binary(0) || a.is_binary(1))
}

fn locate(a: &Args<'_>) -> Result<Datum> {
    let (needle, s) = (arg!(a.text(0)), arg!(a.text(1)));
    let from = if a.len() > 2 { arg!(a.int(2)) } else { 1 };
    let collation = searched_by(a, 1);
    position(&s, &needle, from, collation, a.is_binary(0) || a.is_binary(1))
}

fn insert(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let (at, count) = (arg!(a.int(1)), arg!(a.int(2)));
    let new = arg!(a.text(3));
    let chars = CharView::of(&s, a.is_binary(0));
    if at < 1 || at > chars.count() as i64 {
        return text(s);
    }
    let from = at - 1;
    let to = if count < 0 {
        i64::MAX
    } else {
        from.saturating_add(count)
    };
    let (from, to) = (chars.start(from as usize), chars.start(to as usize));
    let len = (s.len() - (to - from) + new.len()) as u64;
    a.bounded(len, || [&s[..from], &new[..], &s[to..]].concat())
}

fn substring_index(a: &Args<'_>) -> Result<Datum> {
    let (s, delimiter) = (arg!(a.text(0)), arg!(a.text(1)));
    let count = arg!(a.int(2));
    if delimiter.is_empty() || count == 0 {
        return text("");
    }
    let nth = |index: usize| places(&s, &delimiter).nth(index);
    if count > 0 {
        let end = usize::try_from(count - 1).ok().and_then(nth);
        return text(s.slice(..end.unwrap_or(s.len())));
    }
    let from_end = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    // MySQL searches backwards only in a single-byte character set, and otherwise counts the delimiters from
    // the start. The results differ if delimiters overlap.
    let found = match a.expr.ty.charset().max_len {
        1 => places_from_end(&s, &delimiter).nth(from_end - 1),
        _ => places(&s, &delimiter).count().checked_sub(from_end).and_then(nth),
    };
    text(s.slice(found.map_or(0, |at| at + delimiter.len())..))
}

fn ascii(a: &Args<'_>) -> Result<Datum> {
    int(i64::from(arg!(a.bytes(0)).first().copied().unwrap_or(0)))
}

fn ord(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let len = if a.is_binary(0) {
        1.min(s.len())
    } else {
        CharView::of(&s, false).start(1)
    };
    let first = value::in_own_bytes(s.slice(..len), a.ty(0));
    int(value::bits_of_bytes(&first) as i64)
}

fn char(a: &Args<'_>) -> Result<Datum> {
    let mut out = Vec::new();
    for at in 0..a.len() {
        if let Some(n) = a.bits(at)? {
            let bytes = (n as u32).to_be_bytes();
            let skip = bytes.iter().position(|b| *b != 0).unwrap_or(3);
            out.extend_from_slice(&bytes[skip..]);
        }
    }
    text(out)
}

fn field(a: &Args<'_>) -> Result<Datum> {
    let kind = |at: usize| types::eval_type(a.ty(at));
    let all = |k: types::EvalType| (0..a.len()).all(|at| kind(at) == k);
    let comparer = if all(types::EvalType::String) {
        // FIELD compares strings in the collation of its first argument, although all arguments must have
        // compatible collations.
        Comparer::Bytes(a.ty(0).collation)
    } else if all(types::EvalType::Int) {
        Comparer::Int
    } else {
        Comparer::Real
    };
    let operand = |at: usize| match comparer {
        Comparer::Bytes(_) => a.datum(at),
        _ => a.number(at),
    };
    let wanted = match comparer {
        Comparer::Real => a.real(0)?.map_or(Datum::Null, Datum::Double),
        _ => operand(0)?.into_owned(),
    };
    if wanted == Datum::Null {
        return int(0);
    }
    for at in 1..a.len() {
        let candidate = operand(at)?;
        if *candidate != Datum::Null && comparer.order(&wanted, &candidate, a.ctx)?.is_eq() {
            return int(at as i64);
        }
    }
    int(0)
}

fn find_in_set(a: &Args<'_>) -> Result<Datum> {
    let (wanted, list) = (arg!(a.text(0)), arg!(a.text(1)));
    let collation = collation::of_operands(&[&a.expr.args[0], &a.expr.args[1]], "find_in_set")?;
    if list.is_empty() {
        return int(0);
    }
    // Trailing spaces are significant in `FIND_IN_SET`. The search value's trailing spaces are counted once,
    // outside the loop.
    let parts = |text: &[u8]| {
        let trimmed = collation.trimmed(text).len();
        (trimmed, text.len() - trimmed)
    };
    let (end, blanks) = parts(&wanted);
    let mut members = list.split(|b| *b == b',').enumerate();
    let found = members.find(|(_, member)| {
        let of_member = parts(member);
        of_member.1 == blanks && collation.compare(&member[..of_member.0], &wanted[..end]).is_eq()
    });
    // If the list argument of `FIND_IN_SET` has a SET type, the result is the member's position in the type
    // definition, not its position in the value.
    let at = found.and_then(|(at, member)| match &a.ty(1).elems {
        Some(all) if a.ty(1).tp == TypeCode::Set => all.iter().position(|name| name.as_bytes() == member),
        _ => Some(at),
    });
    int(at.map_or(0, |at| at as i64 + 1))
}

fn make_set(a: &Args<'_>) -> Result<Datum> {
    let bits = arg!(a.bits(0));
    let mut members = Vec::new();
    for at in 1..a.len().min(65) {
        if bits >> (at - 1) & 1 == 1 {
            members.extend(a.text(at)?);
        }
    }
    let len = members.iter().map(|member| member.len() as u64 + 1).sum();
    a.bounded(len, || members.join(&b","[..]))
}

fn elt(a: &Args<'_>) -> Result<Datum> {
    let n = arg!(a.int(0));
    match usize::try_from(n) {
        Ok(at) if at >= 1 && at < a.len() => text(arg!(a.text(at))),
        _ => Ok(Datum::Null),
    }
}

fn space(a: &Args<'_>) -> Result<Datum> {
    let count = arg!(a.int(0)).max(0) as u64;
    a.bounded(count, || vec![b' '; count as usize])
}

fn strcmp(a: &Args<'_>) -> Result<Datum> {
    let (x, y) = (arg!(a.text(0)), arg!(a.text(1)));
    let collation = collation::of_operands(&[&a.expr.args[0], &a.expr.args[1]], "strcmp")?;
    int(collation.compare(&x, &y) as i64)
}

fn quote(a: &Args<'_>) -> Result<Datum> {
    let Some(s) = a.text(0)? else {
        return text("NULL");
    };
    let escaped = s.iter().filter(|b| matches!(b, b'\'' | b'\\' | 0 | 0x1A)).count();
    let len = s.len() + escaped + 2;
    a.bounded(len as u64, || {
        let mut out = Vec::with_capacity(len);
        out.push(b'\'');
        for b in s.iter() {
            match b {
                b'\'' | b'\\' => out.extend([b'\\', *b]),
                0 => out.extend(*b"\\0"),
                0x1A => out.extend(*b"\\Z"),
                other => out.push(*other),
            }
        }
        out.push(b'\'');
        out
    })
}
