//! Keeps a source's table apart from a local one whose name differs only in case, which this server ignores.

use ilmenite_catalog::SchemaView;
use ilmenite_ddl::SkippedObject;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{AlterAction, Ddl, TableName};

use super::settings::SourceSettings;
use super::steps::{database_of, names};
use super::{Follower, cannot_follow};

/// The kind of a skipped table, view or sequence whose name is taken by another one.
pub const SKIPPED_TABLE: &str = "TABLE";

pub(crate) fn differs_in_case(name: &str) -> Error {
    cannot_follow(format!(
        "The source has several objects whose names differ from '{name}' only in case. Exclude the database with a replication filter, or rename one of them"
    ))
}

pub(super) fn is_other_database(view: &SchemaView, settings: &SourceSettings, database: &str) -> bool {
    let known = view.schema(database);
    settings.lower_case_table_names == 0 && known.is_some_and(|known| known.name.original != database)
}

fn is_other_table(view: &SchemaView, settings: &SourceSettings, database: &str, table: &str) -> bool {
    let known = view.table(database, table);
    settings.lower_case_table_names == 0 && known.is_some_and(|known| known.name.original != table)
}

/// Returns whether the name would find a local object that is another one on the source.
pub(super) fn is_other(view: &SchemaView, settings: &SourceSettings, name: &TableName) -> bool {
    let database = database_of(name);
    is_other_database(view, settings, database) || is_other_table(view, settings, database, &name.name)
}

/// Returns the names of the objects that a step reads or changes. A new name is not among them, because it may
/// differ from the old one only in case.
pub(super) fn used_names(step: &Ddl) -> Vec<TableName> {
    match step {
        Ddl::RenameTables(renames) => renames.iter().map(|(from, _)| from.clone()).collect(),
        Ddl::AlterTable { table, actions, .. }
            if actions
                .iter()
                .any(|action| matches!(action, AlterAction::RenameTable(_))) =>
        {
            vec![table.clone()]
        }
        _ => names(step),
    }
}

/// Returns whether the record describes exactly this skipped table.
pub(super) fn is_record_of(record: &SkippedObject, name: &TableName) -> bool {
    record.kind == SKIPPED_TABLE && record.database == database_of(name) && record.name == name.name
}

impl Follower<'_> {
    /// Returns whether a statement on this table must be skipped, because a local table has the name in another
    /// case. A migration records the table, and the local one keeps following. A plain replica fails instead.
    pub(super) async fn skips_other_table(&self, database: &str, table: &str) -> Result<bool> {
        // A repeated rename finds its table under the new name.
        if self.text.renames()
            || !is_other_table(&self.engine.catalog.view(), &self.settings, database, table)
        {
            return Ok(false);
        }
        if !self.statement.can_copy {
            return Err(differs_in_case(table));
        }
        let reason =
            "its name differs from that of a migrated table only in case; rename or drop it on the source";
        let skipped = self.skipped(SKIPPED_TABLE, (database, ""), table, reason);
        self.change_skipped(&[], &[skipped]).await.map(|()| true)
    }
}
