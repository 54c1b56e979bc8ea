//! Defines a mutable JSON tree, which is used to parse text and by functions that modify documents.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::{Json, JsonKind, JsonRef};

/// A mutable JSON value. Unlike `serde_json::Value`, it can hold SQL types that JSON text cannot express, and
/// it gives no object key a special meaning.
#[derive(Debug, Clone, Default)]
pub enum JsonTree {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    UInt(u64),
    Double(f64),
    String(String),
    /// A decimal, a temporal value or opaque bytes.
    Typed(Json),
    Array(Vec<JsonTree>),
    Object(BTreeMap<String, JsonTree>),
}

impl From<JsonRef<'_>> for JsonTree {
    fn from(json: JsonRef<'_>) -> Self {
        match json.kind() {
            JsonKind::Null => JsonTree::Null,
            JsonKind::Bool(b) => JsonTree::Bool(b),
            JsonKind::Int(n) => JsonTree::Int(n),
            JsonKind::UInt(n) => JsonTree::UInt(n),
            JsonKind::Double(n) => JsonTree::Double(n),
            JsonKind::String(s) => JsonTree::String(s.into()),
            JsonKind::Array => JsonTree::Array(json.elements().map(JsonTree::from).collect()),
            JsonKind::Object => {
                let members = json.members().into_iter();
                JsonTree::Object(members.map(|(key, value)| (key.into(), value.into())).collect())
            }
            JsonKind::Decimal(_) | JsonKind::Opaque(..) | JsonKind::Time(_) | JsonKind::Duration(_) => {
                JsonTree::Typed(json.to_json())
            }
        }
    }
}

impl<'de> Deserialize<'de> for JsonTree {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(JsonTreeVisitor)
    }
}

struct JsonTreeVisitor;

impl<'de> Visitor<'de> for JsonTreeVisitor {
    type Value = JsonTree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<JsonTree, E> {
        Ok(JsonTree::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<JsonTree, E> {
        Ok(JsonTree::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<JsonTree, E> {
        Ok(JsonTree::Int(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<JsonTree, E> {
        Ok(i64::try_from(value).map_or(JsonTree::UInt(value), JsonTree::Int))
    }

    fn visit_f64<E>(self, value: f64) -> Result<JsonTree, E> {
        Ok(JsonTree::Double(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<JsonTree, E> {
        Ok(JsonTree::String(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<JsonTree, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = from.next_element()? {
            elements.push(element);
        }
        Ok(JsonTree::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<JsonTree, A::Error> {
        let mut members = BTreeMap::new();
        while let Some((key, value)) = from.next_entry()? {
            members.insert(key, value);
        }
        Ok(JsonTree::Object(members))
    }
}
