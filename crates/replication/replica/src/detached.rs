//! The stored state with which a migration copies some tables again while the others keep following.
//!
//! 1. A table is *detached*, by the migration or by the applier. The applier drops the table's events.
//! 2. The migration sets a [`RewindPoint`], from which the spool is retained, and copies the table.
//! 3. The migration attaches the table and rewinds the applier. Up to its former position, the applier then
//!    applies only the events of the copied tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ilmenite_catalog::{ReferentialAction, SchemaView};
use serde::{Deserialize, Serialize};

use crate::filter::Filter;
use crate::position::Position;
use crate::spool::{Checkpoint, SpoolMark};

/// The name of a table or view in lowercase, which is how this server compares names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TableKey {
    pub database: String,
    pub table: String,
}

impl TableKey {
    pub fn new(database: &str, table: &str) -> TableKey {
        TableKey {
            database: database.to_lowercase(),
            table: table.to_lowercase(),
        }
    }
}

impl fmt::Display for TableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}

/// An applied position to which the applier can return.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct RewindPoint {
    pub applied: Checkpoint,
    pub spool: Option<SpoolMark>,
    /// The XA transactions that were prepared at this point and have not ended since.
    pub prepared: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Detached {
    pub tables: BTreeSet<TableKey>,
    pub rewind_point: Option<RewindPoint>,
    /// The position that the applier had reached before it was rewound, until it reaches that position again.
    pub rewound_from: Option<Position>,
}

impl Detached {
    /// Detaches the tables, and all tables that cascading foreign keys connect with a detached one. The log
    /// lacks the rows that a cascade changes, so such tables can only be followed together.
    pub(crate) fn extend(
        &mut self,
        tables: impl IntoIterator<Item = TableKey>,
        view: &SchemaView,
        filter: &Filter,
    ) {
        self.tables.extend(tables);
        if !self.tables.is_empty() {
            add_connected(
                &mut self.tables,
                &foreign_keys(view, |action| action.changes_rows()),
            );
            self.tables
                .retain(|key| filter.follows(&key.database, &key.table));
        }
    }
}

/// Returns the child and the parent of each foreign key that has an action for which `is_wanted` holds.
pub(crate) fn foreign_keys(
    view: &SchemaView,
    is_wanted: fn(ReferentialAction) -> bool,
) -> Vec<[TableKey; 2]> {
    let mut pairs = Vec::new();
    for schema in view.schemas() {
        for table in view.tables(&schema.name.lower) {
            let keys = table
                .foreign_keys
                .own
                .iter()
                .filter(|key| is_wanted(key.on_delete) || is_wanted(key.on_update));
            pairs.extend(keys.map(|key| {
                [
                    TableKey::new(&schema.name.lower, &table.name.lower),
                    TableKey::new(&key.ref_schema.lower, &key.ref_table.lower),
                ]
            }));
        }
    }
    pairs
}

/// Adds the tables that a chain of `pairs` connects with one of `tables`.
pub fn add_connected(tables: &mut BTreeSet<TableKey>, pairs: &[[TableKey; 2]]) {
    while let Some(pair) = pairs
        .iter()
        .find(|[one, other]| tables.contains(one) != tables.contains(other))
    {
        tables.extend(pair.iter().cloned());
    }
}
