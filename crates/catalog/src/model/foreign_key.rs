//! Foreign keys. The table that has one keeps it under TiDB's names, and where the rows it refers to are found; the table
//! referred to keeps who refers to it. So a writer of either knows from its own table alone what to look for, and whoever
//! changes one of the two changes both, in one version.

use serde::{Deserialize, Serialize};

use super::{
    ColumnId, ColumnInfo, IndexId, IndexInfo, Name, SchemaState, TableId, TableInfo, UnknownFields,
    null_as_empty,
};

/// What becomes of rows that refer to one that goes, or whose key changes. The numbers are TiDB's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum ReferentialAction {
    /// Nothing said: as NO ACTION.
    #[default]
    None = 0,
    Restrict = 1,
    Cascade = 2,
    SetNull = 3,
    NoAction = 4,
    /// Kept and shown, but refuses as RESTRICT does: so does InnoDB.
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

    /// Does it change the rows that refer to a key, rather than keep the key where it is?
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

/// By what a table's rows are found that have given values in some columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyPath {
    /// The column is the integer that is the row's handle.
    IntHandle,
    /// They are the clustered primary key.
    Clustered,
    /// The clustered primary key begins with them.
    ClusteredPrefix,
    /// They are all columns of a unique index.
    Unique(IndexId),
    /// An index begins with them.
    Index(IndexId),
}

impl KeyPath {
    /// At most one row has the values, and their key is its own.
    pub fn is_exact(self) -> bool {
        !matches!(self, KeyPath::ClusteredPrefix | KeyPath::Index(_))
    }
}

/// Where rows of another table are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyOf {
    pub table: TableId,
    pub path: KeyPath,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub id: i64,
    #[serde(rename = "fk_name")]
    pub name: Name,
    /// The table referred to, as it is called now.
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
    /// TiDB's: 1 for those that are enforced.
    #[serde(default)]
    pub version: i64,
    /// `None`: there is no such table, so that no row may refer to one of it.
    #[serde(rename = "ilmenite_parent", default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<KeyOf>,
    /// The ids of `columns` while the key is not public, because the same ALTER TABLE may add, rename or rewrite them.
    #[serde(
        rename = "ilmenite_column_ids",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub column_ids: Vec<ColumnId>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// A foreign key of another table, or of the table itself, as the table that it refers to knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Referral {
    /// Where the rows that refer are found, by the values of `columns`.
    pub child: KeyOf,
    pub foreign_key: i64,
    /// The columns referred to, in the order of the foreign key.
    pub columns: Vec<ColumnId>,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
}

/// All that a table has to do with foreign keys. Most have nothing.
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
    pub referred_by: Vec<Referral>,
}

impl ForeignKeys {
    pub fn is_empty(&self) -> bool {
        self.own.is_empty() && self.referred_by.is_empty()
    }

    pub fn by_id(&self, id: i64) -> Option<&ForeignKey> {
        self.own.iter().find(|key| key.id == id)
    }

    /// The other tables that a row of this one is checked with.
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

    /// As SHOW CREATE TABLE and errors have it. `schema`: where the table is that has it.
    pub fn clause(&self, schema: &str) -> String {
        let quoted = |name: &Name| format!("`{}`", name.original.replace('`', "``"));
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

    /// Where the rows it refers to are found; of a table that does not exist, nowhere.
    pub fn parent_key(&self) -> KeyOf {
        self.parent.unwrap_or(KeyOf {
            table: 0,
            path: KeyPath::Unique(0),
        })
    }
}

impl TableInfo {
    /// By what rows are found that have given values in these columns: the first of an index, in its order.
    pub fn path_by(&self, columns: &[ColumnId]) -> Option<KeyPath> {
        if self.handle_column().is_some_and(|handle| columns == [handle.id]) {
            return Some(KeyPath::IntHandle);
        }
        // One on some of the rows does not lead to all; and values are looked up as the other table's keys have them.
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
