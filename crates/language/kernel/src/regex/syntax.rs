//! Translates patterns from ICU syntax (ICU User Guide, "Regular Expressions") to the mostly identical syntax
//! of the Rust regex crates.

use std::fmt::Write;

use ilmenite_error::{Error, Result};

use super::RegexFlags;

pub(super) struct TranslatedPattern {
    pub pattern: String,
    pub needs_backtracking: bool,
    /// An upper bound on the number of parts that `fancy_regex` may compile separately. Groups and word
    /// boundaries split the pattern into such parts.
    pub parts: usize,
    pub groups: usize,
    /// The approximate number of states that can be active at once during a search. For example, `a{100}` has 100.
    pub places: usize,
}

/// A lookahead that matches at the end of the text, or before a final line terminator.
const END_OF_LAST_LINE: &str = r"(?=(?:\r\n?|(?<!\r)\n)?\z)";
const LINE_ENDS: &str = r"\n-\r\x{85}\x{2028}\x{2029}";
const BLANKS: &str = r"\t\p{Zs}";

/// The maximum number of large character classes in a pattern, because case folding a large class takes
/// milliseconds.
const MAX_LARGE_SETS: usize = 100;
const MAX_BYTES: usize = 256 << 10;

/// The POSIX character classes, with their Unicode definitions from UTS #18, Annex C.
const CLASSES: &[(&str, &str)] = &[
    ("alnum", r"\p{Alphabetic}\d"),
    ("alpha", r"\p{Alphabetic}"),
    ("blank", BLANKS),
    ("cntrl", r"\p{Cc}"),
    ("digit", r"\d"),
    ("graph", r"[^\s\p{Cc}\p{Cn}]"),
    ("lower", r"\p{Lowercase}"),
    ("print", r"[^\s\p{Cc}\p{Cn}]\p{Zs}"),
    ("punct", r"\p{P}"),
    ("space", r"\s"),
    ("upper", r"\p{Uppercase}"),
    ("word", r"\w"),
    ("xdigit", r"\d\p{Hex_Digit}"),
];

/// Translates an ICU pattern. `ends_line` means that the pattern will be used on texts that end with a line
/// terminator.
pub(super) fn translate(pattern: &str, flags: RegexFlags, ends_line: bool) -> Result<TranslatedPattern> {
    if pattern.is_empty() {
        return Err(Error::regexp_illegal_argument());
    }
    if pattern.len() > MAX_BYTES {
        return Err(Error::regexp_too_big());
    }
    let mut reader = PatternTranslator {
        rest: pattern,
        made: TranslatedPattern {
            pattern: String::with_capacity(pattern.len()),
            needs_backtracking: false,
            parts: 1,
            groups: 0,
            places: 0,
        },
        end_looks_ahead: ends_line && !flags.by_lines,
    };
    reader.all()?;
    if large_sets(&reader.made.pattern) > MAX_LARGE_SETS {
        return Err(Error::regexp_too_big());
    }
    Ok(reader.made)
}

/// Counts the potentially large character classes: Unicode properties, and ranges that may end beyond ASCII.
fn large_sets(pattern: &str) -> usize {
    let ends = pattern.split('-').skip(1);
    pattern.matches(r"\p").count()
        + ends
            .filter(|end| end.starts_with(|c: char| c == '\\' || !c.is_ascii()))
            .count()
}

struct PatternTranslator<'a> {
    rest: &'a str,
    made: TranslatedPattern,
    end_looks_ahead: bool,
}

impl<'a> PatternTranslator<'a> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn takes(&mut self, start: &str) -> bool {
        self.rest
            .strip_prefix(start)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    /// Consumes the input up to and including `end`, and returns the text before `end`. Consumes all input if
    /// `end` does not occur.
    fn until(&mut self, end: &str) -> &'a str {
        let (before, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        before
    }

    fn put(&mut self, text: &str) {
        self.made.pattern.push_str(text);
    }

    fn put_backtracking(&mut self, text: &str) {
        self.made.needs_backtracking = true;
        self.made.parts += 1;
        self.put(text);
    }

    fn put_literal(&mut self, code: u32) {
        // Surrogate code points cannot occur in UTF-8 text, so substitute the unassigned code point U+D7FF.
        let code = if (0xD800..0xE000).contains(&code) {
            0xD7FF
        } else {
            code
        };
        // Writing to a string does not fail.
        let _ = write!(self.made.pattern, r"\x{{{code:X}}}");
    }

    fn put_set(&mut self, negated: bool, members: &str) {
        let _ = write!(self.made.pattern, "[{}{members}]", if negated { "^" } else { "" });
    }

    fn all(&mut self) -> Result<()> {
        // These variables serve to estimate the pattern's number of automaton states. For each unclosed
        // group, `open` holds the count before the group began. `last` is the count of the latest item, which
        // a quantifier would repeat.
        let (mut open, mut last) = (Vec::new(), 0usize);
        while let Some(next) = self.next() {
            let mut places = 1;
            match next {
                '\\' => self.escape()?,
                '[' => self.set()?,
                '(' if self.takes("?#") => _ = self.until(")"),
                '(' => {
                    open.push(std::mem::take(&mut self.made.places));
                    self.group();
                }
                ')' => {
                    let before = open.pop().ok_or_else(Error::regexp_mismatched_parenthesis)?;
                    places = std::mem::replace(&mut self.made.places, before);
                    self.put(")");
                }
                '{' => {
                    let counts = self.rest.split(|c: char| !c.is_ascii_digit()).take(2);
                    places =
                        last.saturating_mul(counts.filter_map(|count| count.parse().ok()).max().unwrap_or(0));
                    self.put("{");
                }
                '$' if self.end_looks_ahead => self.put_backtracking(END_OF_LAST_LINE),
                // A possessive quantifier.
                '*' | '+' | '?' | '}' if self.takes("+") => self.put_backtracking(&format!("{next}+")),
                other => self.made.pattern.push(other),
            }
            (self.made.places, last) = (self.made.places.saturating_add(places), places);
        }
        match open.is_empty() {
            true => Ok(()),
            false => Err(Error::regexp_mismatched_parenthesis()),
        }
    }

    fn group(&mut self) {
        let is_special = ["?=", "?!", "?<=", "?<!", "?>"]
            .iter()
            .any(|start| self.rest.starts_with(start));
        let flags = self.rest.strip_prefix('?').unwrap_or_default().chars();
        self.end_looks_ahead &= !flags.take_while(char::is_ascii_lowercase).any(|flag| flag == 'm');
        self.made.needs_backtracking |= is_special;
        self.made.groups +=
            usize::from(!self.rest.starts_with('?') || !is_special && self.rest.starts_with("?<"));
        self.made.parts += 1;
        self.put("(");
    }

    /// Translates an escape sequence outside a character class. The backslash has already been consumed.
    fn escape(&mut self) -> Result<()> {
        let Some(next) = self.next() else {
            return Err(Error::regexp_syntax("the pattern ends with a backslash"));
        };
        match next {
            'b' | 'B' | 'A' | 'z' => {
                self.made.parts += 1;
                self.made.pattern.extend(['\\', next]);
            }
            'Z' => self.put_backtracking(END_OF_LAST_LINE),
            'G' | 'k' => self.put_backtracking(&format!("\\{next}")),
            '1'..='9' => {
                // A second digit is part of the backreference only if a group with that number exists.
                let two = format!("{next}{}", self.rest.chars().next().unwrap_or(' '));
                let has_two = two.parse::<usize>().is_ok_and(|group| group <= self.made.groups)
                    && self.next().is_some();
                self.put_backtracking(&format!("(?:\\{})", if has_two { &two } else { &two[..1] }));
            }
            'R' => self.put(&format!(r"(?:\r\n|[{LINE_ENDS}])")),
            'X' => self.put(r"(?:\r\n|\P{M}\p{M}*)"),
            other => _ = self.escaped_member(other)?,
        }
        Ok(())
    }

    /// Translates an escape sequence that is also valid inside a character class. Returns whether the escape
    /// is itself a class, such as `\d`.
    fn escaped_member(&mut self, first: char) -> Result<bool> {
        let negated = first.is_ascii_uppercase();
        match first {
            'd' | 'D' | 's' | 'S' | 'w' | 'W' => self.made.pattern.extend(['\\', first]),
            'h' | 'H' => self.put_set(negated, BLANKS),
            'v' | 'V' => self.put_set(negated, LINE_ENDS),
            'p' | 'P' if self.takes("{") => {
                let name = self.until("}");
                self.property(negated, name);
            }
            'p' | 'P' | 'N' => {
                return Err(Error::regexp_syntax(format!(
                    "unsupported escape sequence \\{first}"
                )));
            }
            'Q' => {
                self.until("\\E")
                    .chars()
                    .for_each(|quoted| self.put_literal(quoted.into()));
                return Ok(false);
            }
            other => {
                let code = self
                    .code(other)
                    .ok_or_else(|| Error::regexp_syntax(format!("invalid character escape \\{other}")))?;
                self.put_literal(code);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Parses a character escape and returns its code point. `first` is the character after the backslash.
    fn code(&mut self, first: char) -> Option<u32> {
        let (radix, digits) = match first {
            'x' if self.takes("{") => return u32::from_str_radix(self.until("}"), 16).ok(),
            'x' => (16, 2),
            'u' => (16, 4),
            'U' => (16, 8),
            '0' => (8, 3),
            'c' => return Some(u32::from(self.next()?) & 0x1F),
            'a' => return Some(7),
            'e' => return Some(0x1B),
            'f' => return Some(0x0C),
            'n' => return Some('\n'.into()),
            'r' => return Some('\r'.into()),
            't' => return Some('\t'.into()),
            other => return Some(other.into()),
        };
        let count = self
            .rest
            .chars()
            .take(digits)
            .take_while(|c| c.is_digit(radix))
            .count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        u32::from_str_radix(digits, radix).ok()
    }

    fn property(&mut self, negated: bool, name: &str) {
        match CLASSES.iter().find(|(class, _)| class.eq_ignore_ascii_case(name)) {
            Some((_, members)) => self.put_set(negated, members),
            None => self.put_set(negated, &format!(r"\p{{{name}}}")),
        }
    }

    /// Translates a POSIX class if the input continues with `:alpha:]`, `:^alpha:]` or similar. Returns
    /// whether it did.
    fn class(&mut self) -> bool {
        let Some(inner) = self.rest.strip_prefix(':') else {
            return false;
        };
        let name = inner.trim_start_matches('^');
        let negated = name.len() < inner.len();
        let (name, rest) = name.split_at(name.find([':', '[', ']']).unwrap_or(0));
        let Some(rest) = rest.strip_prefix(":]").filter(|_| !name.is_empty()) else {
            return false;
        };
        self.rest = rest;
        self.property(negated, name);
        true
    }

    /// Translates a character class, from after the opening `[` to the matching `]`.
    fn set(&mut self) -> Result<()> {
        let mut open = 0usize;
        let mut next = '[';
        // Whether the previous item was a nested character class. A class cannot start a range, so a `-`
        // after it is a set difference or a literal hyphen.
        let mut is_behind_set = false;
        loop {
            let was_behind_set = std::mem::take(&mut is_behind_set);
            match next {
                '[' if self.class() => is_behind_set = true,
                '[' => {
                    open += 1;
                    self.put("[");
                    for first in ["^", "]"] {
                        if self.takes(first) {
                            self.put(if first == "]" { r"\]" } else { first });
                        }
                    }
                }
                ']' => {
                    open -= 1;
                    is_behind_set = true;
                    self.put("]");
                }
                '\\' => {
                    let first = self.next().ok_or_else(Error::regexp_unclosed_bracket)?;
                    is_behind_set = self.escaped_member(first)?;
                }
                // Set difference between two character classes.
                '-' if was_behind_set && self.rest.starts_with('[') || self.takes("-") => self.put("--"),
                '-' if was_behind_set || self.is_at_set() => self.put(r"\-"),
                '~' => self.put(r"\~"),
                other => self.made.pattern.push(other),
            }
            if open == 0 {
                return Ok(());
            }
            next = self.next().ok_or_else(Error::regexp_unclosed_bracket)?;
        }
    }

    fn is_at_set(&self) -> bool {
        let escaped = self.rest.strip_prefix('\\').unwrap_or_default();
        self.rest.starts_with('[')
            || escaped.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'h', 'H', 'v', 'V', 'p', 'P'])
    }
}
