//! JSON functions.

use ilmenite_base::memory::MemoryReservation;
use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::types;
use ilmenite_kernel::value::{self, json};
use ilmenite_types::{ArrayIndex, Datum, Json, JsonKind, JsonPath, JsonRef, JsonTree, PathLeg, TypeCode};

use super::args::{arg, check_quota, int, text};
use super::define::{MANY, ResultType, pure, t_bool, t_int, t_json};
use crate::node::{Args, Coercibility, Expr, FuncDef};
use crate::options::BuildOptions;

pub(crate) const JSON_CONTAINS: &str = "JSON_CONTAINS";

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("JSON_EXTRACT", 2, MANY, t_json, extract),
    pure("JSON_UNQUOTE", 1, 1, t_text, unquote),
    pure("JSON_QUOTE", 1, 1, t_text, quote),
    pure("JSON_OBJECT", 0, MANY, t_json, object),
    pure("JSON_ARRAY", 0, MANY, t_json, array),
    pure("JSON_VALID", 1, 1, t_bool, valid),
    pure("JSON_TYPE", 1, 1, t_text, type_name),
    pure("JSON_LENGTH", 1, 2, t_int, length),
    pure("JSON_DEPTH", 1, 1, t_int, depth),
    pure(JSON_CONTAINS, 2, 3, t_bool, contains),
    pure("JSON_CONTAINS_PATH", 3, MANY, t_bool, contains_path),
    pure("JSON_KEYS", 1, 2, t_json, keys),
    pure("JSON_SET", 3, MANY, t_json, set),
    pure("JSON_INSERT", 3, MANY, t_json, insert),
    pure("JSON_REPLACE", 3, MANY, t_json, replace),
    pure("JSON_REMOVE", 2, MANY, t_json, remove),
    pure("JSON_ARRAY_APPEND", 3, MANY, t_json, array_append),
    pure("JSON_ARRAY_INSERT", 3, MANY, t_json, array_insert),
    pure("JSON_MERGE", 2, MANY, t_json, merge_preserve),
    pure("JSON_MERGE_PATCH", 2, MANY, t_json, merge_patch),
    pure("JSON_MERGE_PRESERVE", 2, MANY, t_json, merge_preserve),
];

pub(super) fn t_text(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    let ty = types::string(types::MAX_TEXT, types::DEFAULT_COLLATION);
    Ok((ty, Coercibility::Coercible))
}

/// Returns whether the argument's type can hold a JSON document. JSON and string types can, except for ENUM
/// and SET.
fn may_be_document(a: &Args<'_>, at: usize) -> bool {
    let ty = a.ty(at);
    let is_text = matches!(
        types::eval_type(ty),
        types::EvalType::String | types::EvalType::Json
    );
    is_text && !matches!(ty.tp, TypeCode::Enum | TypeCode::Set)
}

/// Evaluates argument `at` as a JSON document, parsing it if it is a string. Other types fail with error 3146.
pub(super) fn document(a: &Args<'_>, at: usize) -> Result<Option<Json>> {
    let name = a.name();
    if !may_be_document(a, at) {
        return Err(Error::invalid_type_for_json(at + 1, name));
    }
    match &*a.datum(at)? {
        Datum::Null => Ok(None),
        Datum::Json(j) => Ok(Some(j.clone())),
        Datum::Bytes(b) if !a.is_binary(at) => {
            let _room = json::room_for_nodes(b, true, a.ctx)?;
            json::parse(b)
                .map(Some)
                .map_err(|f| Error::invalid_json_text_in_param(at + 1, name, f.detail, f.position))
        }
        _ => Err(Error::invalid_type_for_json(at + 1, name)),
    }
}

/// Evaluates argument `at` as a mutable JSON tree, and also returns the memory reservation for the tree.
fn nodes(a: &Args<'_>, at: usize) -> Result<Option<(JsonTree, Option<MemoryReservation>)>> {
    let Some(document) = document(a, at)? else {
        return Ok(None);
    };
    let room = json::room_for_nodes(document.as_slice(), false, a.ctx)?;
    Ok(Some((document.root().into(), room)))
}

/// Evaluates argument `at` as a value to insert into a document. A string becomes a JSON string and is not
/// parsed.
pub(super) fn element(a: &Args<'_>, at: usize) -> Result<Json> {
    match &*a.datum(at)? {
        Datum::Null => Ok(Json::null()),
        datum if a.expr.args[at].is_condition() => Ok(Json::bool(value::truth(datum, a.ctx)? == Some(true))),
        datum => match a.ctx.made(Datum::Json(json::of_type(datum, a.ty(at))?))? {
            Datum::Json(json) => Ok(json),
            _ => Err(Error::bug("memory tracking changed a JSON value to another type")),
        },
    }
}

pub(super) fn path(a: &Args<'_>, at: usize) -> Result<Option<JsonPath>> {
    // Check for cancellation, because a call may have many JSON paths and each path may traverse the whole
    // document.
    a.ctx.check_cancelled()?;
    let Some(text) = a.string(at)? else {
        return Ok(None);
    };
    JsonPath::parse(&text)
        .map(Some)
        .map_err(|_| Error::invalid_json_path(text.chars().count()))
}

/// Evaluates argument `at` as a JSON path that selects at most one value. Wildcards and ranges are an error.
fn plain_path(a: &Args<'_>, at: usize) -> Result<Option<JsonPath>> {
    let parsed = path(a, at)?;
    if parsed.as_ref().is_some_and(JsonPath::is_multiple) {
        return Err(Error::invalid_json_path_wildcard());
    }
    Ok(parsed)
}

fn extract(a: &Args<'_>) -> Result<Datum> {
    let document = arg!(document(a, 0));
    let mut found: Vec<JsonRef<'_>> = Vec::new();
    let (mut many, mut bytes) = (a.len() > 2, 0);
    for at in 1..a.len() {
        let path = arg!(path(a, at));
        many |= path.is_multiple();
        let before = found.len();
        found.extend(document.root().extract(&path));
        bytes += found[before..]
            .iter()
            .map(|one| one.size_bytes() as u64 + 1)
            .sum::<u64>();
        if many && bytes > a.ctx.max_allowed_packet {
            return a.too_long();
        }
        if many {
            check_quota(bytes, a.ctx)?;
        }
    }
    Ok(match (&found[..], many) {
        ([], _) => Datum::Null,
        ([one], false) => Datum::Json(one.to_json()),
        (several, _) => Datum::Json(Json::array(several)?),
    })
}

/// Checks that the argument of `JSON_QUOTE` or `JSON_UNQUOTE` is a character string. Call this only for
/// non-NULL values.
fn check_quotable(a: &Args<'_>) -> Result<()> {
    if types::eval_type(a.ty(0)) != types::EvalType::String {
        return Err(Error::incorrect_type_for_argument(1, a.name()));
    }
    match a.is_binary(0) {
        true => Err(Error::invalid_json_charset("binary")),
        false => Ok(()),
    }
}

fn unquote(a: &Args<'_>) -> Result<Datum> {
    match arg!(a.by_name(0)) {
        Datum::Json(j) => text(json::unquoted(&j)),
        other => {
            check_quotable(a)?;
            let s = value::to_text(&other);
            // A string that is not enclosed in double quotes is returned unchanged.
            if s.len() < 2 || s.first() != Some(&b'"') || s.last() != Some(&b'"') {
                return text(s);
            }
            let _room = json::room_for_nodes(&s, true, a.ctx)?;
            let parsed = json::parse(&s)
                .map_err(|f| Error::invalid_json_text_in_param(1, "json_unquote", f.detail, f.position))?;
            text(json::unquoted(&parsed))
        }
    }
}

fn quote(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.string(0));
    check_quotable(a)?;
    text(Json::string(&s).to_string())
}

/// Returns whether the total size of `values` is within `max_allowed_packet`.
fn fits(a: &Args<'_>, values: &[Json]) -> bool {
    let bytes: usize = values.iter().map(|value| value.as_slice().len()).sum();
    bytes as u64 <= a.ctx.max_allowed_packet
}

fn object(a: &Args<'_>) -> Result<Datum> {
    if a.len() % 2 == 1 {
        return Err(Error::wrong_param_count("json_object"));
    }
    let mut keys = Vec::with_capacity(a.len() / 2);
    let mut values = Vec::with_capacity(a.len() / 2);
    for at in (0..a.len()).step_by(2) {
        keys.push(a.string(at)?.ok_or_else(Error::json_null_key)?);
        values.push(element(a, at + 1)?);
    }
    if !fits(a, &values) {
        return a.too_long();
    }
    let members: Vec<(&str, JsonRef<'_>)> = keys
        .iter()
        .map(String::as_str)
        .zip(values.iter().map(Json::root))
        .collect();
    Ok(Datum::Json(Json::object(&members)?))
}

fn array(a: &Args<'_>) -> Result<Datum> {
    let values = (0..a.len())
        .map(|at| element(a, at))
        .collect::<Result<Vec<_>>>()?;
    if !fits(a, &values) {
        return a.too_long();
    }
    let refs: Vec<JsonRef<'_>> = values.iter().map(Json::root).collect();
    Ok(Datum::Json(Json::array(&refs)?))
}

fn valid(a: &Args<'_>) -> Result<Datum> {
    // `JSON_VALID` returns 0 for an argument whose type is neither string nor JSON, even if the value is
    // NULL.
    if !may_be_document(a, 0) {
        return int(0);
    }
    int(match arg!(a.by_name(0)) {
        Datum::Json(_) => 1,
        Datum::Bytes(b) if !a.is_binary(0) => {
            let _room = json::room_for_nodes(&b, true, a.ctx)?;
            i64::from(json::parse(&b).is_ok())
        }
        _ => 0,
    })
}

fn type_name(a: &Args<'_>) -> Result<Datum> {
    text(arg!(document(a, 0)).root().type_name())
}

fn length(a: &Args<'_>) -> Result<Datum> {
    let document = arg!(document(a, 0));
    if a.len() == 1 {
        return int(document.root().len() as i64);
    }
    let path = arg!(path(a, 1));
    Ok(match &document.root().extract(&path)[..] {
        [] => Datum::Null,
        [value] if !path.is_multiple() => Datum::Int(value.len() as i64),
        several => Datum::Int(several.len() as i64),
    })
}

fn depth(a: &Args<'_>) -> Result<Datum> {
    int(arg!(document(a, 0)).root().depth() as i64)
}

fn contains(a: &Args<'_>) -> Result<Datum> {
    let target = arg!(document(a, 0));
    let candidate = arg!(document(a, 1));
    if a.len() == 2 {
        return int(i64::from(holds_all(&target.root(), &candidate.root(), a)?));
    }
    let path = arg!(plain_path(a, 2));
    Ok(match target.root().extract(&path).first() {
        Some(value) => Datum::Int(i64::from(holds_all(value, &candidate.root(), a)?)),
        None => Datum::Null,
    })
}

/// The approximate number of element comparisons below which `JSON_CONTAINS` runs directly on the async
/// runtime's thread.
const FEW_PAIRS: usize = 1 << 16;

/// Returns whether `target` contains `candidate`, as defined by `JSON_CONTAINS`.
fn holds_all(target: &JsonRef<'_>, candidate: &JsonRef<'_>, a: &Args<'_>) -> Result<bool> {
    let compare = || holds(target, candidate, a.ctx);
    if target.len().saturating_mul(candidate.len()) < FEW_PAIRS {
        compare()
    } else {
        off_the_runtime(compare)
    }
}

fn holds(target: &JsonRef<'_>, candidate: &JsonRef<'_>, ctx: &EvalContext) -> Result<bool> {
    let any = |value: &JsonRef<'_>| -> Result<bool> {
        ctx.check_cancelled()?;
        for own in target.elements() {
            if holds(&own, value, ctx)? {
                return Ok(true);
            }
        }
        Ok(false)
    };
    match (target.kind(), candidate.kind()) {
        (JsonKind::Object, JsonKind::Object) => {
            for (key, value) in candidate.members() {
                let Some(own) = target.member(key) else {
                    return Ok(false);
                };
                if !holds(&own, &value, ctx)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (JsonKind::Array, JsonKind::Array) => {
            for value in candidate.elements() {
                if !any(&value)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (JsonKind::Array, _) => any(candidate),
        (JsonKind::Object, _) | (_, JsonKind::Object | JsonKind::Array) => Ok(false),
        _ => Ok(target.compare(candidate).is_eq()),
    }
}

pub(super) fn one_or_all(a: &Args<'_>, at: usize) -> Result<Option<bool>> {
    let Some(text) = a.string(at)? else {
        return Ok(None);
    };
    match text.to_ascii_lowercase().as_str() {
        "one" => Ok(Some(false)),
        "all" => Ok(Some(true)),
        _ => Err(Error::json_bad_one_or_all(a.name())),
    }
}

fn contains_path(a: &Args<'_>) -> Result<Datum> {
    let document = arg!(document(a, 0));
    let all = arg!(one_or_all(a, 1));
    for at in 2..a.len() {
        let path = arg!(path(a, at));
        let found = !document.root().extract(&path).is_empty();
        if found != all {
            return int(i64::from(found));
        }
    }
    int(i64::from(all))
}

fn keys(a: &Args<'_>) -> Result<Datum> {
    let document = arg!(document(a, 0));
    let target = if a.len() == 1 {
        Some(document.root())
    } else {
        let path = arg!(plain_path(a, 1));
        document.root().extract(&path).first().copied()
    };
    let Some(target) = target.filter(|t| t.kind() == JsonKind::Object) else {
        return Ok(Datum::Null);
    };
    let names: Vec<Json> = target
        .members()
        .iter()
        .map(|(key, _)| Json::string(key))
        .collect();
    let refs: Vec<JsonRef<'_>> = names.iter().map(Json::root).collect();
    Ok(Datum::Json(Json::array(&refs)?))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonWriteMode {
    Set,
    Insert,
    Replace,
}

fn change(a: &Args<'_>, how: JsonWriteMode) -> Result<Datum> {
    if a.len().is_multiple_of(2) {
        return Err(Error::wrong_param_count(a.name()));
    }
    let (mut value, _room) = arg!(nodes(a, 0));
    for at in (1..a.len()).step_by(2) {
        let path = arg!(plain_path(a, at));
        put(&mut value, path.legs(), element(a, at + 1)?.root().into(), how);
    }
    Ok(Datum::Json(Json::from_tree(&value)?))
}

/// Writes `new` at the path `legs`. `how` specifies whether to replace an existing value, insert a missing
/// value, or both.
fn put(target: &mut JsonTree, legs: &[PathLeg], new: JsonTree, how: JsonWriteMode) {
    let Some((leg, rest)) = legs.split_first() else {
        if how != JsonWriteMode::Insert {
            *target = new;
        }
        return;
    };
    match leg {
        PathLeg::Member(key) => {
            let JsonTree::Object(members) = target else { return };
            match members.get_mut(key) {
                Some(member) => put(member, rest, new, how),
                None if rest.is_empty() && how != JsonWriteMode::Replace => {
                    members.insert(key.clone(), new);
                }
                None => {}
            }
        }
        PathLeg::Element(index) => {
            // A non-array value is treated as a single-element array.
            let len = match target {
                JsonTree::Array(elements) => elements.len(),
                _ => 1,
            };
            let Some(at) = index.resolve(len) else {
                if rest.is_empty() && how != JsonWriteMode::Replace && matches!(index, ArrayIndex::FromEnd(_))
                {
                    append(target, new, true);
                }
                return;
            };
            match target {
                JsonTree::Array(elements) if at < len => put(&mut elements[at], rest, new, how),
                JsonTree::Array(elements) => {
                    if rest.is_empty() && how != JsonWriteMode::Replace {
                        elements.push(new);
                    }
                }
                other if at == 0 => put(other, rest, new, how),
                other => {
                    if rest.is_empty() && how != JsonWriteMode::Replace {
                        append(other, new, false);
                    }
                }
            }
        }
        _ => {}
    }
}

/// Adds `new` at the end or the front of an array. A non-array target is first wrapped in an array.
fn append(target: &mut JsonTree, new: JsonTree, at_front: bool) {
    if !matches!(target, JsonTree::Array(_)) {
        *target = JsonTree::Array(vec![std::mem::take(target)]);
    }
    if let JsonTree::Array(elements) = target {
        let at = if at_front { 0 } else { elements.len() };
        elements.insert(at, new);
    }
}

fn set(a: &Args<'_>) -> Result<Datum> {
    change(a, JsonWriteMode::Set)
}

fn insert(a: &Args<'_>) -> Result<Datum> {
    change(a, JsonWriteMode::Insert)
}

fn replace(a: &Args<'_>) -> Result<Datum> {
    change(a, JsonWriteMode::Replace)
}

/// Returns a mutable reference to the value at the path `legs`.
fn place<'v>(target: &'v mut JsonTree, legs: &[PathLeg]) -> Option<&'v mut JsonTree> {
    let Some((leg, rest)) = legs.split_first() else {
        return Some(target);
    };
    match (leg, target) {
        (PathLeg::Member(key), JsonTree::Object(members)) => place(members.get_mut(key)?, rest),
        (PathLeg::Element(index), JsonTree::Array(elements)) => {
            let at = index.resolve(elements.len())?;
            place(elements.get_mut(at)?, rest)
        }
        (PathLeg::Element(index), other) if index.resolve(1) == Some(0) => place(other, rest),
        _ => None,
    }
}

fn remove(a: &Args<'_>) -> Result<Datum> {
    let (mut value, _room) = arg!(nodes(a, 0));
    for at in 1..a.len() {
        let path = arg!(plain_path(a, at));
        let Some((last, parents)) = path.legs().split_last() else {
            return Err(Error::json_path_is_root());
        };
        match (last, place(&mut value, parents)) {
            (PathLeg::Member(key), Some(JsonTree::Object(members))) => {
                members.remove(key);
            }
            (PathLeg::Element(index), Some(JsonTree::Array(elements))) => {
                if let Some(at) = index.resolve(elements.len()).filter(|at| *at < elements.len()) {
                    elements.remove(at);
                }
            }
            _ => {}
        }
    }
    Ok(Datum::Json(Json::from_tree(&value)?))
}

fn array_append(a: &Args<'_>) -> Result<Datum> {
    if a.len().is_multiple_of(2) {
        return Err(Error::wrong_param_count("json_array_append"));
    }
    let (mut value, _room) = arg!(nodes(a, 0));
    for at in (1..a.len()).step_by(2) {
        let path = arg!(plain_path(a, at));
        let new = element(a, at + 1)?.root().into();
        if let Some(target) = place(&mut value, path.legs()) {
            append(target, new, false);
        }
    }
    Ok(Datum::Json(Json::from_tree(&value)?))
}

fn array_insert(a: &Args<'_>) -> Result<Datum> {
    if a.len().is_multiple_of(2) {
        return Err(Error::wrong_param_count("json_array_insert"));
    }
    let (mut value, _room) = arg!(nodes(a, 0));
    for at in (1..a.len()).step_by(2) {
        let path = arg!(plain_path(a, at));
        let Some((PathLeg::Element(index), parents)) = path.legs().split_last() else {
            return Err(Error::json_path_is_no_cell());
        };
        let new = element(a, at + 1)?.root().into();
        if let Some(JsonTree::Array(elements)) = place(&mut value, parents) {
            let at = index.resolve(elements.len()).unwrap_or(0).min(elements.len());
            elements.insert(at, new);
        }
    }
    Ok(Datum::Json(Json::from_tree(&value)?))
}

fn merge_patch(a: &Args<'_>) -> Result<Datum> {
    fn patch(target: &mut JsonTree, change: JsonTree) {
        let JsonTree::Object(changes) = change else {
            *target = change;
            return;
        };
        if !matches!(target, JsonTree::Object(_)) {
            *target = JsonTree::Object(Default::default());
        }
        if let JsonTree::Object(members) = target {
            for (key, value) in changes {
                if matches!(value, JsonTree::Null) {
                    members.remove(&key);
                } else {
                    patch(members.entry(key).or_default(), value);
                }
            }
        }
    }
    let mut merged = nodes(a, 0)?;
    for at in 1..a.len() {
        merged = match (merged, nodes(a, at)?) {
            // In `JSON_MERGE_PATCH`, a patch that is an object is merged into the target, so the result is
            // NULL if the target is SQL NULL. Any other patch replaces the target, even a NULL target.
            (None, Some((JsonTree::Object(_), _))) => None,
            (None, change) | (_, change @ None) => change,
            (Some((mut target, room)), Some((change, _more))) => {
                patch(&mut target, change);
                Some((target, room))
            }
        };
    }
    match merged {
        Some((value, _room)) => Ok(Datum::Json(Json::from_tree(&value)?)),
        None => Ok(Datum::Null),
    }
}

fn merge_preserve(a: &Args<'_>) -> Result<Datum> {
    fn merge(left: JsonTree, right: JsonTree) -> JsonTree {
        match (left, right) {
            (JsonTree::Object(mut l), JsonTree::Object(r)) => {
                for (key, value) in r {
                    let merged = match l.remove(&key) {
                        Some(own) => merge(own, value),
                        None => value,
                    };
                    l.insert(key, merged);
                }
                JsonTree::Object(l)
            }
            (l, r) => {
                let list = |v: JsonTree| match v {
                    JsonTree::Array(elements) => elements,
                    other => vec![other],
                };
                let mut elements = list(l);
                elements.extend(list(r));
                JsonTree::Array(elements)
            }
        }
    }
    let (mut value, _room) = arg!(nodes(a, 0));
    for at in 1..a.len() {
        value = merge(value, arg!(nodes(a, at)).0);
    }
    Ok(Datum::Json(Json::from_tree(&value)?))
}
