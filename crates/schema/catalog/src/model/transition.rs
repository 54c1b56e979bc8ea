//! The column states that let transactions on two adjacent table definitions run concurrently while a column's
//! type changes.

use std::borrow::Cow;

use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use super::{ColumnId, ColumnInfo};

/// The role of a column in a running type change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnTransition {
    /// The ENUM or SET type already lists the members that the job appends, so that statements can read and
    /// preserve them. Only the first `published` members are shown and can be assigned.
    NewMembers { published: usize },
    /// The column belongs to the previous definition, and writers convert its replacement's value back. It is
    /// write-only while transactions may read it, and delete-only afterwards.
    Replaced(Box<ColumnReplacement>),
    /// Like `Replaced`, for a generated column, which writers compute with its previous expression.
    ReplacedGenerated,
}

/// The link from a rewritten column's old version to its new version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnReplacement {
    pub new_column: ColumnId,
    /// The SQL expression that yields the new value from the old column.
    pub forward: String,
    /// The SQL expression that yields the old value from the new column.
    pub backward: String,
}

impl ColumnInfo {
    /// Returns the number of published ENUM or SET members, if a running job appends further members.
    pub fn published_members(&self) -> Option<usize> {
        match self.transition {
            Some(ColumnTransition::NewMembers { published }) => Some(published),
            _ => None,
        }
    }

    /// Returns the type that clients see, which lacks unpublished members.
    pub fn published_type(&self) -> Cow<'_, FieldType> {
        let mut ty = Cow::Borrowed(&self.field_type);
        if let (Some(published), Some(members)) = (self.published_members(), &self.field_type.elems) {
            ty.to_mut().elems = Some(members.iter().take(published).cloned().collect());
        }
        ty
    }

    pub fn remove_unpublished_members(&mut self) {
        if self.published_members().is_some() {
            self.field_type = self.published_type().into_owned();
            self.transition = None;
        }
    }

    /// Returns whether the column remains only for transactions that use the previous definition.
    pub fn is_replaced(&self) -> bool {
        matches!(
            self.transition,
            Some(ColumnTransition::Replaced(_) | ColumnTransition::ReplacedGenerated)
        )
    }
}
