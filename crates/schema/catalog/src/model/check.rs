//! Defines the stored form of CHECK constraints.

use serde::{Deserialize, Serialize};

use super::{Name, SchemaState, null_as_empty};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckInfo {
    pub id: i64,
    #[serde(rename = "constraint_name")]
    pub name: Name,
    #[serde(rename = "tbl_name")]
    pub table: Name,
    /// The columns that the condition references.
    #[serde(rename = "constraint_cols", default, deserialize_with = "null_as_empty")]
    pub columns: Vec<Name>,
    pub enforced: bool,
    /// Whether the constraint was declared inside a column definition.
    pub in_column: bool,
    /// The condition, as SQL text that parses the same under every `sql_mode`.
    #[serde(rename = "expr_string", deserialize_with = "super::stored_text::expression")]
    pub condition: String,
    pub state: SchemaState,
    /// Whether the job that validates the constraint rejects a row for which the condition raises a warning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub validates_strictly: bool,
}

impl CheckInfo {
    /// The state of an existing constraint while `ALTER CHECK … ENFORCED` validates the rows. A constraint
    /// that is being added is `WriteOnly` instead.
    pub const BEING_ENFORCED: SchemaState = SchemaState::WriteReorganization;

    /// Returns whether the constraint exists regardless of any unfinished schema change.
    pub fn is_defined(&self) -> bool {
        [SchemaState::Public, CheckInfo::BEING_ENFORCED].contains(&self.state)
    }

    /// Returns whether the constraint is enforced and the existing rows have been validated against it.
    pub fn is_validated(&self) -> bool {
        self.enforced && self.state == SchemaState::Public
    }
}

/// The CHECK constraints of a table.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    #[serde(
        rename = "constraint_info",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub list: Vec<CheckInfo>,
    #[serde(rename = "max_cst_id", skip_serializing_if = "is_zero")]
    pub max_id: i64,
}

fn is_zero(id: &i64) -> bool {
    *id == 0
}

impl Checks {
    pub fn find(&self, name: &str) -> Option<&CheckInfo> {
        let lower = name.to_lowercase();
        self.list.iter().find(|check| check.name.lower == lower)
    }
}
