//! Defines the properties of a definition, and describes how those of two servers differ.

use ilmenite_error::Result;
use ilmenite_types::Collation;

use super::equivalence;
use crate::job::ObjectName;
use crate::verify::sides::Sides;

/// The number of differences that a message lists for one object.
const MAX_LISTED: usize = 20;
/// The number of characters that a message quotes on each side of the first difference in a value.
const CONTEXT_CHARS: usize = 60;

#[derive(Clone, Copy, PartialEq, Default)]
pub(super) enum Notation {
    /// Equal values have the same text.
    #[default]
    Normal,
    /// An expression on the columns of the table.
    Expression,
    /// A query, which is written for this `sql_mode` and `collation_connection`.
    Query(u64, Option<Collation>),
}

#[derive(Default)]
pub(super) struct Property {
    /// The subject of a message, such as `the type of column c`.
    pub name: String,
    pub value: String,
    pub notation: Notation,
    /// The kind of a constraint. It matches any equal one of that kind, because servers generate different names.
    pub constraint: Option<&'static str>,
    /// Whether the other server may lack the property.
    pub is_optional: bool,
}

#[derive(Default)]
pub(super) struct Properties(pub Vec<Property>);

impl Properties {
    /// Adds a property. One with an empty value counts as absent.
    pub(super) fn add(&mut self, name: impl Into<String>, value: impl Into<String>) -> &mut Property {
        let at = self.0.len();
        self.0.push(Property {
            name: name.into(),
            value: value.into(),
            ..Property::default()
        });
        &mut self.0[at]
    }
}

/// Describes the differences, if there are any.
pub(super) async fn compare(
    sides: &mut Sides<'_>,
    object: &ObjectName,
    Properties(mut source): Properties,
    Properties(mut local): Properties,
) -> Result<Option<String>> {
    source.retain(|property| !property.value.is_empty());
    local.retain(|property| !property.value.is_empty());
    let mut unmatched = Vec::new();
    'source: for theirs in source {
        for (at, ours) in local.iter().enumerate() {
            let is_candidate = match theirs.constraint {
                None => ours.name == theirs.name,
                kind => ours.constraint == kind,
            };
            if is_candidate && equivalence::holds(sides, object, &theirs, ours).await? {
                local.remove(at);
                continue 'source;
            }
        }
        unmatched.push(theirs);
    }
    let mut messages = Vec::new();
    for Property {
        name,
        value,
        is_optional,
        ..
    } in unmatched
    {
        match local
            .iter()
            .position(|ours| ours.name == name)
            .map(|at| local.remove(at).value)
        {
            Some(ours) => messages.push(format!(
                "{name} is {} on the source and {} here",
                excerpt(&value, &ours),
                excerpt(&ours, &value)
            )),
            None if is_optional => {}
            None => messages.push(format!("{name} is missing here: {}", excerpt(&value, ""))),
        }
    }
    let extra = local.iter().filter(|ours| !ours.is_optional);
    messages.extend(
        extra.map(|ours| format!("{} is not on the source: {}", ours.name, excerpt(&ours.value, ""))),
    );
    if messages.len() > MAX_LISTED {
        let more = messages.split_off(MAX_LISTED).len();
        messages.push(format!("and {more} more"));
    }
    Ok((!messages.is_empty()).then(|| messages.join("; ")))
}

/// Returns the part of `value` around its first difference from `other`, on one line.
fn excerpt(value: &str, other: &str) -> String {
    let common = value
        .chars()
        .zip(other.chars())
        .take_while(|(a, b)| a == b)
        .count();
    let start = common.saturating_sub(CONTEXT_CHARS);
    let mut rest = value.chars().skip(start);
    let part: String = rest.by_ref().take(2 * CONTEXT_CHARS).collect();
    let dots = |is_cut| if is_cut { "..." } else { "" };
    format!(
        "{}{}{}",
        dots(start > 0),
        part.replace(['\n', '\r'], " "),
        dots(rest.next().is_some())
    )
}
