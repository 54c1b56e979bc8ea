//! Defines the stored form of generated columns.

use std::collections::BTreeMap;

use ilmenite_parser::split_time_zone;
use ilmenite_types::{Collation, FieldType, is_utc_name};
use serde::{Deserialize, Deserializer, Serialize};

use super::{ColumnInfo, SchemaState, TableInfo};

/// The generation attributes of a column. All fields are empty for an ordinary column.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GeneratedColumnInfo {
    /// The generation expression, as SQL text that refers to columns by name and parses the same under every
    /// `sql_mode`.
    #[serde(
        rename = "generated_expr_string",
        deserialize_with = "super::stored_text::expression",
        skip_serializing_if = "String::is_empty"
    )]
    pub expression: String,
    /// Whether the value is stored in the row. A virtual column is computed on read and stored only in index
    /// entries.
    #[serde(rename = "generated_stored", skip_serializing_if = "std::ops::Not::not")]
    pub stored: bool,
    /// The lower-case names of the columns that the expression references.
    #[serde(
        rename = "dependences",
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "null_as_none"
    )]
    pub reads: BTreeMap<String, GoSetMember>,
    /// Whether this is a hidden column that backs a key part of an expression index.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hidden: bool,
    #[serde(skip_serializing_if = "PendingColumnRules::is_default")]
    pub pending_rules: PendingColumnRules,
}

/// The rules by which a running job computes a column that it adds. They end when the column is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingColumnRules {
    /// Whether the job computes the column for every existing row, even if the column is virtual.
    pub validates: bool,
    /// Whether a conversion cuts off excess fractional seconds instead of rounding (`TIME_TRUNCATE_FRACTIONAL`).
    pub truncates_fractions: bool,
    /// Whether a conversion rejects a text such as '2' that names no ENUM or SET member, instead of taking it
    /// as the position of another member.
    pub requires_member_names: bool,
    /// Whether the column becomes AUTO_INCREMENT, and the job replaces its NULLs with numbers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub numbers_nulls: bool,
    /// Whether the job also replaces its zeros, because the SQL mode lacks `NO_AUTO_VALUE_ON_ZERO`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub numbers_zeros: bool,
}

impl PendingColumnRules {
    fn is_default(&self) -> bool {
        *self == PendingColumnRules::default()
    }
}

/// The empty JSON object `{}`, which Go uses as the value in a map that represents a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GoSetMember {}

fn null_as_none<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, GoSetMember>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

impl ColumnInfo {
    /// Returns whether the column's value is computed from other columns.
    pub fn is_generated(&self) -> bool {
        !self.generated.expression.is_empty()
    }

    /// Returns whether the column is visible to statements.
    pub fn is_shown(&self) -> bool {
        self.state == SchemaState::Public && !self.generated.hidden
    }

    /// Returns whether the column is generated and not stored in the row.
    pub fn is_virtual(&self) -> bool {
        self.is_generated() && !self.generated.stored
    }
}

impl TableInfo {
    /// Returns whether the table has a generated column, a CHECK constraint, or an index with an expression.
    pub fn has_row_expressions(&self) -> bool {
        !self.checks.list.is_empty()
            || self.columns.iter().any(ColumnInfo::is_generated)
            || self.indexes.iter().any(|index| !index.condition.is_empty())
    }

    /// Returns the texts of those expressions, each with the type of its column if it has one.
    pub fn row_expressions(&self) -> impl Iterator<Item = (&str, Option<&FieldType>)> {
        let columns = self.columns.iter();
        let columns = columns.map(|column| (&column.generated.expression[..], Some(&column.field_type)));
        let checks = self.checks.list.iter().map(|check| &check.condition);
        let conditions = checks.chain(self.indexes.iter().map(|index| &index.condition));
        columns
            .chain(conditions.map(|text| (&text[..], None)))
            .filter(|(text, _)| !text.is_empty())
    }

    /// Returns whether one of those expressions specifies a time zone other than UTC.
    pub fn has_time_zones(&self) -> bool {
        let mut zones = self
            .row_expressions()
            .filter_map(|(text, _)| split_time_zone(text).1);
        zones.any(|zone| !is_utc_name(zone))
    }

    /// Returns the collation that `_utf8mb4'…'` has in the expressions of this table or view, unless an earlier
    /// release created it.
    pub fn recorded_collation(&self) -> Option<Collation> {
        Collation::by_name(self.expression_collation.as_deref()?)
    }

    /// Returns the collation of literals and casts in generated columns, CHECK constraints and indexes.
    pub fn literal_collation(&self) -> Collation {
        self.recorded_collation().unwrap_or(Collation::UTF8MB4_BIN)
    }
}
