//! Parses and applies partial updates of JSON documents (`binlog_row_value_options = PARTIAL_JSON`).

use ilmenite_types::{Json, JsonPath, JsonTree, PathLeg};

use crate::cursor::{Cursor, name};
use crate::error::{Error, Result};
use crate::json;

/// A sequence of changes to one JSON document.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonDiff(Vec<Change>);

#[derive(Debug, Clone, PartialEq)]
struct Change {
    path_text: String,
    path: JsonPath,
    operation: Operation,
}

#[derive(Debug, Clone, PartialEq)]
enum Operation {
    Replace(Json),
    Insert(Json),
    Remove,
}

impl JsonDiff {
    pub(crate) fn parse(mut input: Cursor<'_>) -> Result<JsonDiff> {
        let mut changes = Vec::new();
        while !input.is_empty() {
            let code = input.u8()?;
            let path_text = name(input.packed_bytes()?)?;
            let mut value = || Ok::<_, Error>(Json::from_tree(&json::decode(input.packed_bytes()?)?)?);
            let operation = match code {
                0 => Operation::Replace(value()?),
                1 => Operation::Insert(value()?),
                2 => Operation::Remove,
                other => return Err(Error::corrupt(format!("unknown JSON operation {other}"))),
            };
            changes.push(Change {
                path: JsonPath::parse(&path_text)?,
                path_text,
                operation,
            });
        }
        Ok(JsonDiff(changes))
    }

    /// Returns the changed document. Fails if `document` lacks a path that the source's document had.
    pub fn apply(&self, document: &Json) -> Result<Json> {
        let mut tree = JsonTree::from(document.root());
        for change in &self.0 {
            if change.apply(&mut tree).is_none() {
                let path = &change.path_text;
                return Err(Error::Mismatch(format!(
                    "the JSON document lacks the updated path {path}"
                )));
            }
        }
        Ok(Json::from_tree(&tree)?)
    }
}

impl Change {
    fn apply(&self, root: &mut JsonTree) -> Option<()> {
        let legs = self.path.legs();
        if let Operation::Replace(value) = &self.operation {
            *legs.iter().try_fold(root, child)? = value.root().into();
            return Some(());
        }
        let (last, parents) = legs.split_last()?;
        match (parents.iter().try_fold(root, child)?, last, &self.operation) {
            (JsonTree::Object(members), PathLeg::Member(key), Operation::Insert(value)) => {
                members.insert(key.clone(), value.root().into());
            }
            (JsonTree::Object(members), PathLeg::Member(key), _) => _ = members.remove(key)?,
            (JsonTree::Array(elements), PathLeg::Element(index), Operation::Insert(value)) => {
                let at = index.resolve(elements.len()).unwrap_or(0).min(elements.len());
                elements.insert(at, value.root().into());
            }
            (JsonTree::Array(elements), PathLeg::Element(index), _) => {
                let at = index.resolve(elements.len()).filter(|at| *at < elements.len())?;
                elements.remove(at);
            }
            _ => return None,
        }
        Some(())
    }
}

fn child<'a>(parent: &'a mut JsonTree, leg: &PathLeg) -> Option<&'a mut JsonTree> {
    match (parent, leg) {
        (JsonTree::Object(members), PathLeg::Member(key)) => members.get_mut(key),
        (JsonTree::Array(elements), PathLeg::Element(index)) => {
            let at = index.resolve(elements.len())?;
            elements.get_mut(at)
        }
        // A path treats any other value as an array with one element.
        (other, PathLeg::Element(index)) if index.resolve(1) == Some(0) => Some(other),
        _ => None,
    }
}
