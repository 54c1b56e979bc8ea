//! JSON functions for searching, pretty-printing and storage size.

use std::collections::HashSet;
use std::fmt::Write as _;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::like::LikePattern;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::{Collation, Datum, Json, JsonKind, JsonRef};

use super::args::{arg, check_quota, int, text};
use super::define::{MANY, pure, t_bool, t_json, t_uint};
use super::json::{document, element, one_or_all, path, t_text};
use crate::node::{Args, Coercibility, FuncDef};

/// The registry name of the `MEMBER OF` operator. The space in the name prevents calling it as a function.
pub(crate) const MEMBER_OF: &str = "MEMBER OF";
pub(crate) const JSON_OVERLAPS: &str = "JSON_OVERLAPS";

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("JSON_SEARCH", 3, MANY, t_json, search),
    pure(JSON_OVERLAPS, 2, 2, t_bool, overlaps),
    pure(MEMBER_OF, 2, 2, t_bool, member_of),
    pure("JSON_PRETTY", 1, 1, t_text, pretty),
    pure("JSON_STORAGE_SIZE", 1, 1, t_uint, storage_size),
    pure("JSON_STORAGE_FREE", 1, 1, t_uint, storage_free),
];

/// The binary collation with which JSON strings are compared.
const JSON_COLLATION: Collation = Collation::UTF8MB4_BIN;

/// The state of `JSON_SEARCH`, which finds the strings in a document that match a LIKE pattern.
struct JsonStringSearch<'a> {
    pattern: LikePattern,
    collation: Collation,
    /// The identifiers (`JsonRef::place`) of the JSON values whose subtrees are searched. `None` means the
    /// whole document.
    within: Option<HashSet<usize>>,
    all: bool,
    ctx: &'a EvalContext,
    found: Vec<Json>,
    found_bytes: u64,
}

impl JsonStringSearch<'_> {
    /// Searches `value`, which is located at `path`. `inside` is true if an ancestor is one of the subtrees
    /// to search.
    fn visit(&mut self, value: JsonRef<'_>, path: &mut String, inside: bool) -> Result<()> {
        let inside = inside
            || self
                .within
                .as_ref()
                .is_none_or(|places| places.contains(&value.place()));
        let length = path.len();
        match value.kind() {
            JsonKind::String(text)
                if inside && self.pattern.matches(text.as_bytes(), self.collation, self.ctx)? =>
            {
                self.found_bytes += path.len() as u64;
                check_quota(self.found_bytes, self.ctx)?;
                self.found.push(Json::string(path));
            }
            JsonKind::Array => {
                self.ctx.check_cancelled()?;
                for (at, element) in value.elements().enumerate() {
                    let _ = write!(path, "[{at}]");
                    self.visit(element, path, inside)?;
                    path.truncate(length);
                    if self.done() {
                        break;
                    }
                }
            }
            JsonKind::Object => {
                self.ctx.check_cancelled()?;
                for (key, member) in value.members() {
                    path.push('.');
                    if is_plain_name(key) {
                        path.push_str(key);
                    } else {
                        path.push_str(&Json::string(key).to_string());
                    }
                    self.visit(member, path, inside)?;
                    path.truncate(length);
                    if self.done() {
                        break;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn done(&self) -> bool {
        (!self.all && !self.found.is_empty()) || self.is_too_long()
    }

    fn is_too_long(&self) -> bool {
        self.found_bytes > self.ctx.max_allowed_packet
    }
}

/// Returns whether `key` can appear in a JSON path without quotes.
fn is_plain_name(key: &str) -> bool {
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '_' | '$');
    !key.is_empty() && key.chars().all(plain) && !key.starts_with(|c: char| c.is_numeric())
}

fn search(a: &Args<'_>) -> Result<Datum> {
    let document = arg!(document(a, 0));
    let all = arg!(one_or_all(a, 1));
    let pattern = arg!(a.text(2));
    let escape = if a.len() > 3 { a.string(3)? } else { None };
    let mut escape = escape.as_deref().unwrap_or_default().chars();
    let escape = match (escape.next(), escape.next()) {
        (escape, None) => escape.unwrap_or('\\'),
        _ => return Err(Error::wrong_arguments("ESCAPE")),
    };
    let mut within = None;
    for at in 4..a.len() {
        let path = arg!(path(a, at));
        let places = document.root().extract(&path);
        let within = within.get_or_insert_with(HashSet::new);
        within.extend(places.iter().map(JsonRef::place));
    }
    // The document's strings have the collation coercibility of literals. If the search pattern is a column,
    // the column's collation therefore takes precedence.
    let is_stronger = a.expr.args[2].coercibility < Coercibility::Coercible;
    let collation = match types::eval_type(a.ty(2)) {
        EvalType::String if is_stronger => a.ty(2).collation,
        _ => JSON_COLLATION,
    };
    let mut search = JsonStringSearch {
        pattern: LikePattern::compile(&pattern, Some(escape), collation),
        collation,
        within,
        all,
        ctx: a.ctx,
        found: Vec::new(),
        found_bytes: 0,
    };
    search.visit(document.root(), &mut String::from("$"), false)?;
    Ok(match search.found.len() {
        _ if search.is_too_long() => a.too_long()?,
        0 => Datum::Null,
        1 => Datum::Json(search.found.swap_remove(0)),
        _ => {
            let paths: Vec<JsonRef<'_>> = search.found.iter().map(Json::root).collect();
            Datum::Json(Json::array(&paths)?)
        }
    })
}

/// Returns the sorted elements of an array. A non-array value is treated as a single-element array.
fn sorted<'j>(value: JsonRef<'j>) -> Vec<JsonRef<'j>> {
    let mut elements: Vec<JsonRef<'j>> = match value.kind() {
        JsonKind::Array => value.elements().collect(),
        _ => vec![value],
    };
    elements.sort_by(JsonRef::compare);
    elements
}

fn overlaps(a: &Args<'_>) -> Result<Datum> {
    let (left, right) = (arg!(document(a, 0)), arg!(document(a, 1)));
    let (left, right) = (left.root(), right.root());
    if let (JsonKind::Object, JsonKind::Object) = (left.kind(), right.kind()) {
        let same = |(key, value): (&str, JsonRef<'_>)| {
            right
                .member(key)
                .is_some_and(|other| other.compare(&value).is_eq())
        };
        return int(i64::from(left.members().into_iter().any(same)));
    }
    a.ctx.check_cancelled()?;
    let known = sorted(left);
    let mut others = sorted(right).into_iter();
    int(i64::from(others.any(|other| {
        known.binary_search_by(|element| element.compare(&other)).is_ok()
    })))
}

/// Implements `value MEMBER OF(array)`.
fn member_of(a: &Args<'_>) -> Result<Datum> {
    if a.by_name(0)?.is_none() {
        return Ok(Datum::Null);
    }
    let value = element(a, 0)?;
    let array = arg!(document(a, 1));
    let (value, array) = (value.root(), array.root());
    let found = match array.kind() {
        JsonKind::Array => array.elements().any(|element| element.compare(&value).is_eq()),
        _ => array.compare(&value).is_eq(),
    };
    int(i64::from(found))
}

fn pretty(a: &Args<'_>) -> Result<Datum> {
    let document = arg!(document(a, 0));
    let mut out = String::with_capacity(document.as_slice().len() * 2);
    write_pretty(document.root(), 0, &mut out, a)?;
    text(out)
}

/// Pretty-prints `value` with one element per line, indented by two spaces per level.
fn write_pretty(value: JsonRef<'_>, depth: usize, out: &mut String, a: &Args<'_>) -> Result<()> {
    let (open, close, members) = match value.kind() {
        JsonKind::Array if !value.is_empty() => {
            let elements = value.elements().map(|element| (None, element));
            ('[', ']', elements.collect::<Vec<_>>())
        }
        JsonKind::Object if !value.is_empty() => {
            let members = value.members().into_iter();
            (
                '{',
                '}',
                members.map(|(key, member)| (Some(key), member)).collect(),
            )
        }
        _ => {
            out.push_str(&value.to_json().to_string());
            return Ok(());
        }
    };
    // Stop early, because indentation can make a deeply nested document's output far larger than its input.
    if out.len() as u64 > a.ctx.max_allowed_packet {
        return Ok(());
    }
    check_quota(out.len() as u64, a.ctx)?;
    a.ctx.check_cancelled()?;
    let indent = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    };
    out.push(open);
    for (at, (key, member)) in members.into_iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        indent(out, depth + 1);
        if let Some(key) = key {
            let _ = write!(out, "{}: ", Json::string(key));
        }
        write_pretty(member, depth + 1, out, a)?;
    }
    indent(out, depth);
    out.push(close);
    Ok(())
}

fn storage_size(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::UInt(arg!(document(a, 0)).as_slice().len() as u64))
}

/// Implements `JSON_STORAGE_FREE`, which returns 0 because documents are always rewritten in full and never
/// contain free space.
fn storage_free(a: &Args<'_>) -> Result<Datum> {
    arg!(document(a, 0));
    Ok(Datum::UInt(0))
}
