//! Extracts the JSON array elements that a predicate requires, so that the planner can use a multi-valued
//! index.

use ilmenite_types::{Datum, Json, JsonKind};

use crate::func::{JSON_CONTAINS, JSON_OVERLAPS, MEMBER_OF};
use crate::node::{Expr, Op};
use crate::typing::cast::{to_json_document, to_json_value};

/// A necessary condition for a predicate: `array` must contain any of `elements`, or all of them if `all` is
/// set. Whenever the predicate is true, at least one element is present in the array.
#[derive(Debug, Clone)]
pub struct RequiredElements<'e> {
    pub array: &'e Expr,
    /// A JSON document: either an array of the required elements, or a single element.
    pub elements: Expr,
    pub all: bool,
}

impl Expr {
    /// Returns the element requirements of a `MEMBER OF`, `JSON_CONTAINS` or `JSON_OVERLAPS` predicate.
    /// `JSON_OVERLAPS` is symmetric, so it yields one requirement for each operand.
    pub fn elements_asked(&self) -> Vec<RequiredElements<'_>> {
        let Op::Func(def) = &self.op else {
            return Vec::new();
        };
        let asked = |array, elements, all| RequiredElements { array, elements, all };
        match (def.name, &self.args[..]) {
            (MEMBER_OF, [element, array]) => {
                let element = match element.ty.tp {
                    ilmenite_types::TypeCode::Json => element.clone(),
                    _ => to_json_value(element.clone()),
                };
                vec![asked(array, element, true)]
            }
            (JSON_OVERLAPS, [a, b]) => vec![
                asked(a, to_json_document(b.clone()), false),
                asked(b, to_json_document(a.clone()), false),
            ],
            // `JSON_CONTAINS(array, '[]')` is true for every array, even an empty one. The predicate
            // therefore requires elements only if its second argument is known to have some.
            (JSON_CONTAINS, [array, elements]) if has_elements(elements) => {
                vec![asked(array, to_json_document(elements.clone()), true)]
            }
            _ => Vec::new(),
        }
    }
}

fn has_elements(document: &Expr) -> bool {
    let parsed = match document.const_value() {
        Some(Datum::Json(document)) => Some(document.clone()),
        Some(Datum::Bytes(text)) => Json::parse(text).ok(),
        _ => None,
    };
    parsed.is_some_and(|document| {
        let root = document.root();
        !matches!(root.kind(), JsonKind::Array) || !root.is_empty()
    })
}
