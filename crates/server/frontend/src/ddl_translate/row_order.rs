//! Decides whether ALTER TABLE … ORDER BY sorts the rows. As in InnoDB, it does so only if no key determines
//! their order.

use ilmenite_alter::DdlStatement;
use ilmenite_alter::schema::begin_alter;
use ilmenite_catalog::{IndexColumn, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{AlterAction, Ddl, TableName};
use ilmenite_session::{SessionContext, Warnings};

use super::run::with_warnings;
use super::translate;

pub(super) struct RowOrder<'d> {
    pub table: &'d TableName,
    /// The names that the columns have before the statement, each with whether it is descending.
    pub columns: &'d [(String, bool)],
}

/// Returns the order into which the rows must be sorted before the statement's other clauses run. Adds a warning
/// if the statement has an ORDER BY without effect.
pub(super) fn row_order<'d>(ctx: &mut SessionContext, ddl: &'d Ddl) -> Result<Option<RowOrder<'d>>> {
    let Ddl::AlterTable {
        table,
        actions,
        online,
    } = ddl
    else {
        return Ok(None);
    };
    let Some(AlterAction::OrderBy(columns)) = actions
        .iter()
        .rfind(|action| matches!(action, AlterAction::OrderBy(_)))
    else {
        return Ok(None);
    };
    // MySQL rejects these combinations, but released versions accept them.
    let must_be_online = matches!(online.algorithm.as_deref(), Some("INPLACE" | "INSTANT"))
        || online.lock.as_deref() == Some("NONE");
    with_warnings(ctx, |ctx, warnings| {
        if must_be_online {
            warnings.warn(&Error::unknown(
                "ORDER BY ignored because sorting blocks writes; omit ALGORITHM and LOCK to sort the rows",
            ));
            return Ok(None);
        }

        let target = ctx.target(table)?;
        let before = ctx
            .table(&target)
            .ok_or_else(|| Error::no_such_table(&target.schema, &target.table))?;
        if before.view.is_some() || before.sequence.is_some() {
            return Err(Error::wrong_object(&target, "BASE TABLE"));
        }
        let mut after = TableInfo::clone(before).without_pending_changes();
        if let DdlStatement::AlterTable { actions, .. } = translate(ddl, ctx, &mut Warnings::default())? {
            after = begin_alter(&mut after, 0, &actions, "UTC")?.1;
        }
        if before.has_clustered_key() || has_ordering_key(&after) {
            warnings.warn(&Error::unknown(format!(
                "ORDER BY ignored as there is a user-defined clustered index in the table '{}'",
                before.name
            )));
            return Ok(None);
        }
        match columns.iter().find(|(name, _)| before.column(name).is_none()) {
            Some((name, _)) => Err(Error::unknown_column(name, "order clause")),
            None => Ok(Some(RowOrder { table, columns })),
        }
    })
}

/// Returns whether the table has a primary key, or a unique key that InnoDB would use as one.
fn has_ordering_key(table: &TableInfo) -> bool {
    let is_whole = |part: &IndexColumn| {
        let column = &table.columns[part.offset];
        part.length < 0 && column.field_type.is_not_null() && !column.is_virtual()
    };
    table.has_clustered_key()
        || table
            .indexes
            .iter()
            .any(|index| index.primary || (index.unique && index.columns.iter().all(is_whole)))
}
