//! Validates JSON documents against a schema, following JSON Schema draft 4.

use std::collections::HashMap;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::regex::{Regex, RegexFlags};
use ilmenite_kernel::value::json;
use ilmenite_types::{Datum, Json, JsonKind, JsonRef};

use super::args::{arg, int};
use super::define::{pure, t_bool, t_json};
use super::json::document;
use crate::node::{Args, FuncDef};

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("JSON_SCHEMA_VALID", 2, 2, t_bool, valid),
    pure("JSON_SCHEMA_VALIDATION_REPORT", 2, 2, t_json, report),
];

fn valid(a: &Args<'_>) -> Result<Datum> {
    let (schema, document) = (arg!(schema(a)), arg!(document(a, 1)));
    int(i64::from(failure(&schema, &document, a.ctx)?.is_none()))
}

fn report(a: &Args<'_>) -> Result<Datum> {
    let (schema, document) = (arg!(schema(a)), arg!(document(a, 1)));
    let Some(failure) = failure(&schema, &document, a.ctx)? else {
        return Ok(Datum::Json(Json::object(&[("valid", Json::bool(true).root())])?));
    };
    let keyword = failure.keyword;
    let schema_location = pointer(schema.root(), failure.schema);
    let document_location = pointer(document.root(), failure.value);
    let reason = format!(
        "The JSON document location '{document_location}' failed requirement '{keyword}' at JSON Schema location '{schema_location}'"
    );
    Ok(Datum::Json(Json::object(&[
        ("valid", Json::bool(false).root()),
        ("reason", Json::string(&reason).root()),
        ("schema-location", Json::string(&schema_location).root()),
        ("document-location", Json::string(&document_location).root()),
        ("schema-failed-keyword", Json::string(keyword).root()),
    ])?))
}

fn schema(a: &Args<'_>) -> Result<Option<Json>> {
    let schema = document(a, 0)?;
    match &schema {
        Some(schema) if schema.root().kind() != JsonKind::Object => {
            Err(Error::wrong_json_type(1, a.name(), "object"))
        }
        _ => Ok(schema),
    }
}

/// A validation failure: the keyword that failed, and its positions in the schema and in the document.
#[derive(Debug, Clone, Copy)]
struct ValidationFailure {
    schema: usize,
    value: usize,
    keyword: &'static str,
}

enum ValidationAbort {
    Failure(ValidationFailure),
    Error(Error),
}

impl From<Error> for ValidationAbort {
    fn from(error: Error) -> ValidationAbort {
        ValidationAbort::Error(error)
    }
}

type ValidationResult = std::result::Result<(), ValidationAbort>;

/// The maximum recursion depth of validation. Through `$ref`, a schema can nest more deeply than a document.
const MAX_DEPTH: usize = 256;

fn failure(schema: &Json, document: &Json, ctx: &EvalContext) -> Result<Option<ValidationFailure>> {
    // Reserve roughly the memory needed to memoize the results of `$ref` validations.
    let _room = json::room_for_nodes(document.as_slice(), false, ctx)?;
    let mut check = SchemaValidator {
        schema: schema.root(),
        referred: HashMap::new(),
        depth: 0,
        ctx,
    };
    match check.value(schema.root(), document.root()) {
        Ok(()) => Ok(None),
        Err(ValidationAbort::Failure(failure)) => Ok(Some(failure)),
        Err(ValidationAbort::Error(error)) => Err(error),
    }
}

struct SchemaValidator<'a> {
    schema: JsonRef<'a>,
    /// The memoized results of `$ref` validations, keyed by schema position and value position. Without
    /// memoization, mutually recursive schemas would loop forever or take exponential time.
    referred: HashMap<(usize, usize), Option<ValidationFailure>>,
    depth: usize,
    ctx: &'a EvalContext,
}

/// A value and the schema that it is validated against.
#[derive(Clone, Copy)]
struct SchemaAndValue<'a> {
    schema: JsonRef<'a>,
    value: JsonRef<'a>,
}

impl<'a> SchemaAndValue<'a> {
    fn require(&self, keyword: &'static str, holds: bool) -> ValidationResult {
        match holds {
            true => Ok(()),
            false => Err(ValidationAbort::Failure(ValidationFailure {
                schema: self.schema.place(),
                value: self.value.place(),
                keyword,
            })),
        }
    }

    /// Checks a size limit such as `minItems`: if the schema gives `keyword` a number, `holds` must accept
    /// that number.
    fn bound(&self, keyword: &'static str, holds: impl FnOnce(usize) -> bool) -> ValidationResult {
        let bound = match self.schema.member(keyword).map(|bound| bound.kind()) {
            Some(JsonKind::Int(bound)) => usize::try_from(bound).ok(),
            Some(JsonKind::UInt(bound)) => usize::try_from(bound).ok(),
            _ => None,
        };
        self.require(keyword, bound.is_none_or(holds))
    }

    fn is_type(&self, name: &JsonRef<'_>) -> bool {
        let JsonKind::String(name) = name.kind() else {
            return false;
        };
        match self.value.kind() {
            JsonKind::Null => name == "null",
            JsonKind::Bool(_) => name == "boolean",
            JsonKind::Int(_) | JsonKind::UInt(_) => name == "integer" || name == "number",
            JsonKind::Double(_) | JsonKind::Decimal(_) => name == "number",
            JsonKind::Array => name == "array",
            JsonKind::Object => name == "object",
            _ => name == "string",
        }
    }

    fn number(&self) -> ValidationResult {
        for (keyword, exclusive, beyond) in [
            ("minimum", "exclusiveMinimum", std::cmp::Ordering::Less),
            ("maximum", "exclusiveMaximum", std::cmp::Ordering::Greater),
        ] {
            if let Some(limit) = self.schema.member(keyword) {
                let order = self.value.compare(&limit);
                let excluded = is_true(self.schema.member(exclusive)) && order.is_eq();
                self.require(
                    if excluded { exclusive } else { keyword },
                    !excluded && order != beyond,
                )?;
            }
        }
        let unit = self.schema.member("multipleOf").and_then(|unit| number(&unit));
        let rest = number(&self.value).zip(unit).map(|(value, unit)| value % unit);
        self.require("multipleOf", rest.is_none_or(|rest| rest == 0.0 || rest.is_nan()))
    }
}

fn is_true(value: Option<JsonRef<'_>>) -> bool {
    value.is_some_and(|value| value.kind() == JsonKind::Bool(true))
}

fn is_false(value: Option<JsonRef<'_>>) -> bool {
    value.is_some_and(|value| value.kind() == JsonKind::Bool(false))
}

fn number(value: &JsonRef<'_>) -> Option<f64> {
    match value.kind() {
        JsonKind::Int(n) => Some(n as f64),
        JsonKind::UInt(n) => Some(n as f64),
        JsonKind::Double(n) => Some(n),
        JsonKind::Decimal(n) => Some(n.to_f64()),
        _ => None,
    }
}

/// Returns the schema's member `keyword` if it is an object, which is either a subschema or a map of
/// subschemas.
fn object_in<'a>(schema: &JsonRef<'a>, keyword: &str) -> Option<JsonRef<'a>> {
    schema
        .member(keyword)
        .filter(|member| member.kind() == JsonKind::Object)
}

impl<'a> SchemaValidator<'a> {
    fn value(&mut self, schema: JsonRef<'a>, value: JsonRef<'a>) -> ValidationResult {
        if self.depth == MAX_DEPTH {
            return Err(ValidationAbort::Error(Error::stack_overrun()));
        }
        self.depth += 1;
        let checked = match schema.member("$ref").map(|target| target.kind()) {
            Some(JsonKind::String(target)) => self.reference(target, value),
            _ => self.keywords(SchemaAndValue { schema, value }),
        };
        self.depth -= 1;
        checked
    }

    fn fits(
        &mut self,
        schema: JsonRef<'a>,
        value: JsonRef<'a>,
    ) -> std::result::Result<bool, ValidationAbort> {
        match self.value(schema, value) {
            Ok(()) => Ok(true),
            Err(ValidationAbort::Failure(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Validates `value` against the schema that a `$ref` points to. A dangling reference accepts any value.
    fn reference(&mut self, target: &str, value: JsonRef<'a>) -> ValidationResult {
        let Some(pointer) = target.strip_prefix('#') else {
            return Err(Error::not_supported_yet("references to other documents in a JSON schema").into());
        };
        let mut schema = Some(self.schema);
        for step in pointer.split('/').skip(1) {
            let name = step.replace("~1", "/").replace("~0", "~");
            schema = schema.and_then(|schema| match schema.kind() {
                JsonKind::Array => schema.element(name.parse().ok()?),
                _ => schema.member(&name),
            });
        }
        let Some(schema) = schema else { return Ok(()) };
        let place = (schema.place(), value.place());
        let known = match self.referred.get(&place) {
            Some(known) => *known,
            None => {
                // Memoize this `$ref` as valid before validating it. A cycle of references that returns here
                // then ends with success instead of recursing forever.
                self.referred.insert(place, None);
                let failure = match self.value(schema, value) {
                    Ok(()) => None,
                    Err(ValidationAbort::Failure(failure)) => Some(failure),
                    Err(error) => return Err(error),
                };
                self.referred.insert(place, failure);
                failure
            }
        };
        known.map_or(Ok(()), |failure| Err(ValidationAbort::Failure(failure)))
    }

    fn keywords(&mut self, pair: SchemaAndValue<'a>) -> ValidationResult {
        let SchemaAndValue { schema, value } = pair;
        if let Some(types) = schema.member("type") {
            let is_type = pair.is_type(&types) || types.elements().any(|name| pair.is_type(&name));
            pair.require("type", is_type)?;
        }
        match value.kind() {
            JsonKind::Object => self.object(pair)?,
            JsonKind::Array => self.array(pair)?,
            JsonKind::Int(_) | JsonKind::UInt(_) | JsonKind::Double(_) | JsonKind::Decimal(_) => {
                pair.number()?
            }
            JsonKind::String(text) => {
                let length = text.chars().count();
                pair.bound("minLength", |min| length >= min)?;
                pair.bound("maxLength", |max| length <= max)?;
                if let Some(pattern) = schema.member("pattern") {
                    pair.require("pattern", self.matches(&pattern, text))?;
                }
            }
            _ => {}
        }
        if let Some(values) = schema.member("enum") {
            pair.require("enum", values.elements().any(|one| one.compare(&value).is_eq()))?;
        }
        let branches = |keyword| schema.member(keyword).into_iter().flat_map(|all| all.elements());
        for branch in branches("allOf") {
            let fits = self.fits(branch, value)?;
            pair.require("allOf", fits)?;
        }
        for (keyword, most) in [("anyOf", usize::MAX), ("oneOf", 1)] {
            let mut fitting = 0;
            for branch in branches(keyword) {
                fitting += usize::from(self.fits(branch, value)?);
            }
            let asked = schema.member(keyword).is_some();
            pair.require(keyword, !asked || (1..=most).contains(&fitting))?;
        }
        match object_in(&schema, "not") {
            Some(other) => {
                let fits = self.fits(other, value)?;
                pair.require("not", !fits)
            }
            None => Ok(()),
        }
    }

    fn object(&mut self, pair: SchemaAndValue<'a>) -> ValidationResult {
        let SchemaAndValue { schema, value } = pair;
        self.ctx.check_cancelled()?;
        let properties = object_in(&schema, "properties");
        let patterns = object_in(&schema, "patternProperties").map(|patterns| patterns.members());
        for (name, member) in value.members() {
            let mut is_known = false;
            if let Some(schema) = properties.and_then(|properties| properties.member(name)) {
                is_known = true;
                self.value(schema, member)?;
            }
            for (pattern, schema) in patterns.iter().flatten() {
                if self.name_matches(pattern, name) {
                    is_known = true;
                    self.value(*schema, member)?;
                }
            }
            if !is_known {
                let place = SchemaAndValue {
                    schema,
                    value: member,
                };
                let others = schema.member("additionalProperties");
                place.require("additionalProperties", !is_false(others))?;
                if let Some(schema) = object_in(&schema, "additionalProperties") {
                    self.value(schema, member)?;
                }
            }
        }
        let has = |name: JsonRef<'_>| match name.kind() {
            JsonKind::String(name) => value.member(name).is_some(),
            _ => true,
        };
        if let Some(names) = schema.member("required") {
            pair.require("required", names.elements().all(has))?;
        }
        pair.bound("minProperties", |min| value.len() >= min)?;
        pair.bound("maxProperties", |max| value.len() <= max)?;
        let dependencies = object_in(&schema, "dependencies").map(|all| all.members());
        for (name, needs) in dependencies.into_iter().flatten() {
            if value.member(name).is_none() {
                continue;
            }
            let holds = match needs.kind() {
                JsonKind::Object => self.fits(needs, value)?,
                _ => needs.elements().all(has),
            };
            pair.require("dependencies", holds)?;
        }
        Ok(())
    }

    fn array(&mut self, pair: SchemaAndValue<'a>) -> ValidationResult {
        let SchemaAndValue { schema, value } = pair;
        self.ctx.check_cancelled()?;
        let items = schema.member("items");
        let others = schema.member("additionalItems");
        for (at, element) in value.elements().enumerate() {
            let item = match items.filter(|items| items.kind() == JsonKind::Array) {
                None => items,
                Some(items) if at < items.len() => items.element(at),
                Some(_) => {
                    let place = SchemaAndValue {
                        schema,
                        value: element,
                    };
                    place.require("additionalItems", !is_false(others))?;
                    others
                }
            };
            if let Some(item) = item.filter(|item| item.kind() == JsonKind::Object) {
                self.value(item, element)?;
            }
        }
        pair.bound("minItems", |min| value.len() >= min)?;
        pair.bound("maxItems", |max| value.len() <= max)?;
        if is_true(schema.member("uniqueItems")) {
            let mut elements: Vec<JsonRef<'_>> = value.elements().collect();
            elements.sort_by(JsonRef::compare);
            let twice = elements.windows(2).any(|pair| pair[0].compare(&pair[1]).is_eq());
            pair.require("uniqueItems", !twice)?;
        }
        Ok(())
    }

    fn matches(&self, pattern: &JsonRef<'_>, text: &str) -> bool {
        match pattern.kind() {
            JsonKind::String(written) => self.name_matches(written, text),
            _ => true,
        }
    }

    /// Returns whether `text` matches the regular expression. An invalid pattern accepts any string. If
    /// matching fails with an error, the string is rejected.
    fn name_matches(&self, pattern: &str, text: &str) -> bool {
        let regex = Regex::of(pattern.to_owned().into(), RegexFlags::default(), text).ok();
        regex.is_none_or(|regex| regex.is_match(text, self.ctx) == Ok(true))
    }
}

/// Returns the JSON Pointer of a value within the document `root`. `place` is the value's identifier from
/// `JsonRef::place`.
fn pointer(root: JsonRef<'_>, place: usize) -> String {
    fn steps(value: JsonRef<'_>, place: usize, found: &mut Vec<String>) -> bool {
        if value.place() == place {
            return true;
        }
        let elements = value.elements().enumerate();
        let mut inside = elements.map(|(at, element)| (at.to_string(), element)).chain(
            value
                .members()
                .into_iter()
                .map(|(name, member)| (name.replace('~', "~0").replace('/', "~1"), member)),
        );
        inside.any(|(step, value)| {
            let here = steps(value, place, found);
            if here {
                found.push(step);
            }
            here
        })
    }
    let mut found = Vec::new();
    steps(root, place, &mut found);
    found
        .iter()
        .rev()
        .fold("#".into(), |path, step| path + "/" + step)
}
