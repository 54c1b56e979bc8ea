//! Refuses the changes whose result depends on something that the source does not log, so that a migration copies
//! the table again. A plain replica cannot do that. It stops if its rows could differ, and otherwise makes the most
//! likely change.

use ilmenite_alter::schema::begin_alter;
use ilmenite_alter::{AlterAction, TableName};
use ilmenite_catalog::{ForeignKey, IndexInfo, Name, TableInfo};
use ilmenite_error::{Error, Result};

use super::literals::{changes_mariadb_literals, mariadb_literal_collation};
use super::{Follower, cannot_follow};
use crate::Flavor;

/// The errors for a key that is too long, and for a key on a TEXT or BLOB column without a prefix length.
const NEEDS_PREFIX: [u16; 2] = [1071, 1170];

impl Follower<'_> {
    pub(super) async fn check_certain(
        &self,
        name: &TableName,
        table: &TableInfo,
        actions: &[AlterAction],
    ) -> Result<()> {
        if actions.iter().any(|action| self.fills_unpredictably(action)) && self.has_row(name, "TRUE").await?
        {
            return Err(cannot_follow(format!(
                "The values that the source gave the new column are unknown. Copy table {name} again"
            )));
        }
        if !self.statement.can_copy || self.settings.flavor == Flavor::Ilmenite {
            return Ok(());
        }
        if let Some(index) = table
            .indexes
            .iter()
            .find(|index| may_be_implicit(table, index) && is_superseded(index, actions))
        {
            return Err(cannot_follow(format!(
                "The source may have dropped the index {} of a foreign key",
                index.name
            )));
        }
        match begin_alter(&mut table.clone().without_pending_changes(), 0, actions, "+00:00")
            .map_err(Error::from)
        {
            Err(error)
                if NEEDS_PREFIX.contains(&error.code)
                    && actions
                        .iter()
                        .all(|action| matches!(action, AlterAction::AddIndex(_))) =>
            {
                return Err(cannot_follow(
                    "The source has chosen the prefix length of an index",
                ));
            }
            Ok((_, after)) if self.settings.is_mariadb() => {
                let needed = mariadb_literal_collation(&self.text.tokens, &after.collate);
                if needed.is_some_and(|needed| needed != table.literal_collation())
                    || changes_mariadb_literals(table, &after.collate)
                {
                    return Err(cannot_follow(
                        "The source now compares the strings in the table's expressions in another collation",
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn fills_unpredictably(&self, action: &AlterAction) -> bool {
        let AlterAction::AddColumn { column, .. } = action else {
            return false;
        };
        // Many of MariaDB's functions format their results differently from MySQL's.
        let expression = column.default_kind().expression();
        self.settings.is_mariadb() && expression.is_some_and(|text| text.contains('('))
    }
}

fn is_prefix<'a>(index: &IndexInfo, columns: impl IntoIterator<Item = &'a Name>) -> bool {
    let start = columns.into_iter().take(index.columns.len());
    start
        .map(|name| &name.lower)
        .eq(index.columns.iter().map(|part| &part.name.lower))
}

/// Returns whether the source may have created the index for a foreign key. Neither SHOW CREATE TABLE nor this
/// server's log preserves that fact, so `IndexInfo::implicit` can be wrong in both directions.
fn may_be_implicit(table: &TableInfo, index: &IndexInfo) -> bool {
    let is_for = |key: &ForeignKey| {
        key.columns.len() == index.columns.len()
            && is_prefix(index, &key.columns)
            && (key.name.lower == index.name.lower || key.name.lower.contains("_ibfk_"))
    };
    !index.unique && !index.local && table.foreign_keys.own.iter().any(is_for)
}

/// Returns whether the actions add an index that replaces `index` if that is implicit, without dropping it.
fn is_superseded(index: &IndexInfo, actions: &[AlterAction]) -> bool {
    let drops = |action: &AlterAction| matches!(action, AlterAction::DropIndex { name, .. } if name.lower == index.name.lower);
    let covers = |action: &AlterAction| match action {
        AlterAction::AddIndex(spec) => is_prefix(index, spec.columns.iter().map(|part| &part.column)),
        AlterAction::AddForeignKey(spec) => is_prefix(index, &spec.columns),
        _ => false,
    };
    actions.iter().any(covers) && !actions.iter().any(drops)
}
