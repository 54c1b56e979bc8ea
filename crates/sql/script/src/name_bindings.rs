//! Notices when the names in a backfill's statement come to mean other tables or columns.
//!
//! Each batch resolves the names again, and other clients can change the schema while a file runs.

use std::collections::BTreeMap;

use ilmenite_catalog::{SchemaView, TableRef};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind};
use serde::{Deserialize, Serialize};

/// The first id of each table and column that a statement can name, by a description of the name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct NameBindings(BTreeMap<String, i64>);

impl NameBindings {
    pub(crate) fn new(view: &SchemaView, planned: &PlannedStatement, tables: &[TableRef]) -> NameBindings {
        let mut ids = BTreeMap::new();
        for table in tables {
            let name = view.qualified_name(table.id).unwrap_or_default();
            for column in table.public_columns() {
                ids.insert(format!("{name}.{}", column.name.lower), column.lineage());
            }
            ids.insert(name, table.first_id());
        }
        if let PlannedStatementKind::Insert(insert) = &planned.kind {
            for (number, at) in (1..).zip(&insert.columns) {
                ids.insert(
                    format!("inserted column {number}"),
                    insert.table.info.columns[*at].lineage(),
                );
            }
        }
        NameBindings(ids)
    }

    /// Returns a name that has another meaning in `later`. A name that has gone fails the statement if that uses it.
    pub(crate) fn changed_name(&self, later: &NameBindings) -> Option<&str> {
        let mut bindings = self.0.iter();
        let changed = bindings.find(|(name, id)| later.0.get(*name).is_some_and(|now| now != *id));
        changed.map(|(name, _)| name.as_str())
    }
}
