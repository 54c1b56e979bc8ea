//! Lists a table's indexes and constraints as users see them. Only public indexes are included. The primary
//! key is listed even if it is the row key and has no separate index.

use ilmenite_catalog::{CheckInfo, ColumnInfo, ForeignKey, IndexId, IndexKind, SchemaState, TableInfo};

/// An index or primary key, as shown to users.
pub struct Key<'a> {
    /// The index id, or 0 for a primary key that is the row key and has no separate index.
    pub id: IndexId,
    pub name: &'a str,
    pub unique: bool,
    pub primary: bool,
    /// Whether this is a clustered primary key, which determines the storage order of the rows.
    pub clustered: bool,
    pub visible: bool,
    /// Whether this is a global index, which spans all partitions.
    pub global: bool,
    pub comment: &'a str,
    /// The condition of a partial index. Empty if the index covers all rows.
    pub condition: &'a str,
    pub kind: &'a IndexKind,
    pub using_btree: bool,
    pub parts: Vec<KeyPart<'a>>,
}

pub struct KeyPart<'a> {
    pub column: &'a ColumnInfo,
    /// The prefix length in characters, or in bytes for a binary string.
    pub prefix: Option<u32>,
    pub descending: bool,
}

impl KeyPart<'_> {
    /// Returns the indexed expression if this is a functional key part.
    pub fn expression(&self) -> Option<&str> {
        let generated = &self.column.generated;
        generated.hidden.then_some(&generated.expression)
    }
}

impl Key<'_> {
    fn nullable(&self) -> bool {
        self.parts
            .iter()
            .any(|part| !part.column.field_type.is_not_null())
    }
}

/// Returns the table's keys in MySQL's order: the primary key, unique keys on NOT NULL columns, other unique
/// keys, non-unique keys, then FULLTEXT keys. Within each group, unique keys on prefixes and keys on virtual
/// columns come last, and ties keep their creation order.
pub fn keys(table: &TableInfo) -> Vec<Key<'_>> {
    let mut keys: Vec<Key<'_>> = table
        .indexes
        .iter()
        .filter(|index| index.state == SchemaState::Public)
        .map(|index| Key {
            id: index.id,
            name: if index.primary {
                "PRIMARY"
            } else {
                &index.name.original
            },
            unique: index.unique || index.primary,
            primary: index.primary,
            clustered: table.is_clustered(index),
            visible: !index.invisible,
            global: index.is_global(),
            comment: &index.comment,
            condition: &index.condition,
            kind: &index.kind,
            using_btree: index.using_btree,
            parts: index
                .columns
                .iter()
                .filter_map(|part| {
                    let column = table.columns.get(part.offset)?;
                    // Omit the prefix length if the column has since been shortened to that length or less.
                    let ty = &column.field_type;
                    let prefix = u32::try_from(part.length)
                        .ok()
                        .filter(|_| ty.is_blob() || part.length < ty.flen);
                    Some(KeyPart {
                        column,
                        prefix,
                        descending: part.descending,
                    })
                })
                .collect(),
        })
        .collect();
    if let Some(column) = table.handle_column()
        && !keys.iter().any(|key| key.primary)
    {
        keys.push(Key {
            id: 0,
            name: "PRIMARY",
            unique: true,
            primary: true,
            clustered: true,
            kind: &IndexKind::Ordinary,
            using_btree: table.handle_key.using_btree,
            visible: true,
            global: false,
            comment: &table.handle_key.comment,
            condition: "",
            parts: vec![KeyPart {
                column,
                prefix: None,
                descending: false,
            }],
        });
    }
    keys.sort_by_key(|key| {
        let place = match (key.primary, key.unique) {
            (true, _) => 0,
            (false, true) if !key.nullable() => 1,
            (false, true) => 2,
            (false, false) if key.kind.fulltext().is_some() => 4,
            (false, false) => 3,
        };
        let has_prefix = key.unique && key.parts.iter().any(|part| part.prefix.is_some());
        (
            place,
            has_prefix,
            key.parts.iter().any(|part| part.column.is_virtual()),
        )
    });
    keys
}

/// Returns the table's public foreign keys sorted by name, as in MySQL.
pub(crate) fn foreign_keys(table: &TableInfo) -> impl Iterator<Item = &ForeignKey> {
    let mut keys: Vec<_> = table
        .foreign_keys
        .own
        .iter()
        .filter(|k| k.state == SchemaState::Public)
        .collect();
    keys.sort_by(|a, b| a.name.lower.cmp(&b.name.lower));
    keys.into_iter()
}

/// Returns the table's CHECK constraints, without those that an unfinished schema change adds.
pub(crate) fn checks(table: &TableInfo) -> impl Iterator<Item = &CheckInfo> {
    table.checks.list.iter().filter(|check| check.is_defined())
}

/// Returns the COLUMN_KEY value of a column: PRI, UNI, MUL or empty. If the table has no primary key, its
/// first unique key on NOT NULL columns counts as PRI.
pub(crate) fn column_key(keys: &[Key<'_>], column: &ColumnInfo) -> &'static str {
    let is = |part: &KeyPart<'_>| part.column.id == column.id;
    let whole = |part: &KeyPart<'_>| part.prefix.is_none() && !part.column.is_virtual();
    let first = keys.first();
    let tells_rows =
        first.filter(|key| key.primary || (key.unique && !key.nullable() && key.parts.iter().all(whole)));
    if tells_rows.is_some_and(|key| key.parts.iter().any(is)) {
        return "PRI";
    }
    match keys.iter().find(|key| key.parts.first().is_some_and(is)) {
        Some(key) if key.unique && key.parts.len() == 1 => "UNI",
        Some(_) => "MUL",
        None => "",
    }
}
