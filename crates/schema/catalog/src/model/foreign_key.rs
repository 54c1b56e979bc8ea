//! Defines the stored form of foreign keys.
//!
//! The child table stores each foreign key under TiDB's field names, along with the access path to the parent
//! rows. The parent table stores a back reference. DML on either table therefore needs only that table's
//! definition to know what to check. A schema change that affects a foreign key must update both tables in
//! one schema version.

use ilmenite_types::{FieldType, identifier};
use serde::{Deserialize, Serialize};

use super::{
    ColumnId, ColumnInfo, IndexId, IndexInfo, Name, SchemaState, TableId, TableInfo, UnknownFields,
    null_as_empty,
};

/// The action on child rows when their parent row is deleted or its key is updated. The numeric values match
/// TiDB's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum ReferentialAction {
    /// No action was specified. This behaves like NO ACTION.
    #[default]
    None = 0,
    Restrict = 1,
    Cascade = 2,
    SetNull = 3,
    NoAction = 4,
    /// Stored and displayed, but enforced like RESTRICT, as in InnoDB.
    SetDefault = 5,
}

impl ReferentialAction {
    const ALL: [ReferentialAction; 6] = [
        ReferentialAction::None,
        ReferentialAction::Restrict,
        ReferentialAction::Cascade,
        ReferentialAction::SetNull,
        ReferentialAction::NoAction,
        ReferentialAction::SetDefault,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            ReferentialAction::None | ReferentialAction::NoAction => "NO ACTION",
            ReferentialAction::Restrict => "RESTRICT",
            ReferentialAction::Cascade => "CASCADE",
            ReferentialAction::SetNull => "SET NULL",
            ReferentialAction::SetDefault => "SET DEFAULT",
        }
    }

    /// Returns whether the action modifies the child rows instead of rejecting the change to the parent.
    pub fn changes_rows(self) -> bool {
        matches!(self, ReferentialAction::Cascade | ReferentialAction::SetNull)
    }
}

impl TryFrom<u8> for ReferentialAction {
    type Error = String;

    fn try_from(n: u8) -> Result<Self, String> {
        ReferentialAction::ALL
            .into_iter()
            .find(|action| *action as u8 == n)
            .ok_or_else(|| format!("unknown referential action {n}"))
    }
}

impl From<ReferentialAction> for u8 {
    fn from(action: ReferentialAction) -> u8 {
        action as u8
    }
}

/// The access path for looking up a table's rows by the values of foreign key columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyPath {
    /// The single column is the integer primary key that serves as the row handle.
    IntHandle,
    /// The columns are the whole clustered primary key.
    Clustered,
    /// The columns are a prefix of the clustered primary key.
    ClusteredPrefix,
    /// The columns are the whole key of a unique index.
    Unique(IndexId),
    /// The columns are a prefix of an index.
    Index(IndexId),
}

impl KeyPath {
    /// Returns whether the lookup is a point get: the values form a complete unique key, so at most one row
    /// matches.
    pub fn is_exact(self) -> bool {
        !matches!(self, KeyPath::ClusteredPrefix | KeyPath::Index(_))
    }
}

/// The table at the other end of a foreign key, and the access path to its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ForeignKeyTarget {
    pub table: TableId,
    pub path: KeyPath,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub id: i64,
    #[serde(rename = "fk_name")]
    pub name: Name,
    /// The current database name of the parent table.
    pub ref_schema: Name,
    pub ref_table: Name,
    #[serde(rename = "ref_cols", default, deserialize_with = "null_as_empty")]
    pub ref_columns: Vec<Name>,
    #[serde(rename = "cols", default, deserialize_with = "null_as_empty")]
    pub columns: Vec<Name>,
    #[serde(default)]
    pub on_delete: ReferentialAction,
    #[serde(default)]
    pub on_update: ReferentialAction,
    pub state: SchemaState,
    /// TiDB's foreign key version, which is 1 for enforced keys.
    #[serde(default)]
    pub version: i64,
    /// The parent table and its access path. `None` means that the parent table does not exist, so no child
    /// row can reference it.
    #[serde(rename = "ilmenite_parent", default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<ForeignKeyTarget>,
    /// The ids of the foreign key's columns, recorded while the key is not public. Names are not enough
    /// during that time, because the same ALTER TABLE may add, rename or rewrite the columns.
    #[serde(
        rename = "ilmenite_column_ids",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub column_ids: Vec<ColumnId>,
    /// The types of the parent's columns, in which lookups are encoded. Empty unless a collation differs from
    /// the child's, as it does while the tables are converted one after the other.
    #[serde(
        rename = "ilmenite_parent_types",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub parent_types: Vec<FieldType>,
    /// The job of the migration file that has given the two sides integer columns of different sizes, as long as they
    /// differ. Such columns have the same keys, so the foreign key is enforced as usual.
    #[serde(
        rename = "ilmenite_resized_by",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub resized_by: Option<i64>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// The parent table's record of a foreign key that references it. The child may be the same table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKeyBackReference {
    /// The child table, and the access path for finding child rows by the values of `columns`.
    pub child: ForeignKeyTarget,
    pub foreign_key: i64,
    /// The referenced columns, in the foreign key's order.
    pub columns: Vec<ColumnId>,
    /// The types of the child's columns. See [`ForeignKey::parent_types`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub child_types: Vec<FieldType>,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
}

/// A table's own foreign keys and those that reference it. Both lists are empty for most tables.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ForeignKeys {
    #[serde(rename = "fk_info", default, deserialize_with = "null_as_empty")]
    pub own: Vec<ForeignKey>,
    #[serde(rename = "max_fk_id", default)]
    pub max_id: i64,
    #[serde(
        rename = "ilmenite_referred_by",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub referred_by: Vec<ForeignKeyBackReference>,
}

impl ForeignKeys {
    pub fn is_empty(&self) -> bool {
        self.own.is_empty() && self.referred_by.is_empty()
    }

    pub fn by_id(&self, id: i64) -> Option<&ForeignKey> {
        self.own.iter().find(|key| key.id == id)
    }

    /// Returns the parent and child tables against which this table's rows are checked.
    pub fn relatives(&self) -> impl Iterator<Item = TableId> + '_ {
        let parents = self.own.iter().filter_map(|key| Some(key.parent?.table));
        parents.chain(self.referred_by.iter().map(|referral| referral.child.table))
    }
}

impl ForeignKey {
    /// Returns the referencing columns in `table`, or `None` if one of them is missing.
    pub fn columns_in<'t>(&self, table: &'t TableInfo) -> Option<Vec<&'t ColumnInfo>> {
        match &self.column_ids[..] {
            [] => self
                .columns
                .iter()
                .map(|name| table.column(&name.original))
                .collect(),
            ids => ids.iter().map(|id| table.column_by_id(*id)).collect(),
        }
    }

    /// Returns the constraint clause as shown by SHOW CREATE TABLE and in error messages. `schema` is the
    /// child table's database.
    pub fn clause(&self, schema: &str) -> String {
        let quoted = |name: &Name| identifier(&name.original);
        let list = |names: &[Name]| names.iter().map(quoted).collect::<Vec<_>>().join(", ");
        let mut text = format!(
            "CONSTRAINT {} FOREIGN KEY ({}) REFERENCES ",
            quoted(&self.name),
            list(&self.columns)
        );
        if self.ref_schema.lower != schema.to_lowercase() {
            text.push_str(&quoted(&self.ref_schema));
            text.push('.');
        }
        text.push_str(&format!(
            "{} ({})",
            quoted(&self.ref_table),
            list(&self.ref_columns)
        ));
        for (event, action) in [(" ON DELETE ", self.on_delete), (" ON UPDATE ", self.on_update)] {
            if !matches!(action, ReferentialAction::None | ReferentialAction::NoAction) {
                text.push_str(event);
                text.push_str(action.as_str());
            }
        }
        text
    }

    /// Returns the access path to the parent rows. If the parent table does not exist, returns a placeholder
    /// that matches no rows.
    pub fn parent_key(&self) -> ForeignKeyTarget {
        self.parent.unwrap_or(ForeignKeyTarget {
            table: 0,
            path: KeyPath::Unique(0),
        })
    }
}

impl TableInfo {
    /// Returns an access path for looking up rows by `columns`, which must be the leading columns of an
    /// index, in order. Point lookups are preferred.
    pub fn path_by(&self, columns: &[ColumnId]) -> Option<KeyPath> {
        if self.handle_column().is_some_and(|handle| columns == [handle.id]) {
            return Some(KeyPath::IntHandle);
        }
        // Partial and multi-valued indexes cannot serve a foreign key, because they do not have one entry per
        // row. Prefix and descending key parts cannot either, because a lookup reuses the encoded values from
        // the other table's key, which are complete and ascending.
        let leads = |i: &&IndexInfo| i.state == SchemaState::Public && i.has_each_row();
        let public = self.indexes.iter().filter(leads);
        let paths = public.filter_map(|index| {
            let begins = index.columns.len() >= columns.len()
                && index.columns.iter().zip(columns).all(|(part, id)| {
                    part.length < 0
                        && !part.descending
                        && self.columns.get(part.offset).is_some_and(|c| c.id == *id)
                });
            let whole = index.columns.len() == columns.len();
            begins.then_some(match (self.is_clustered(index), whole) {
                (true, true) => KeyPath::Clustered,
                (true, false) => KeyPath::ClusteredPrefix,
                (false, true) if index.unique => KeyPath::Unique(index.id),
                (false, _) => KeyPath::Index(index.id),
            })
        });
        paths.min_by_key(|path| !path.is_exact())
    }
}
