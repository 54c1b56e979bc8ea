//! Raises the AUTO_INCREMENT counters and sequences of the new primary to those of the former one. The log alone
//! leaves the counters too low after transactions that were rolled back.

use ilmenite_catalog::TableId;
use ilmenite_error::Result;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::job::ObjectName;
use crate::sequences;
use crate::settings::database_list;
use crate::source_server::{cell, query};

/// Returns each table that has a counter, with its id here and its next value on the old server.
async fn on_old_server(context: &JobContext, old: &mut Conn) -> Result<Vec<(ObjectName, TableId, u64)>> {
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA IN ({}) AND AUTO_INCREMENT > 0",
        database_list(context)
    );
    let rows = query(old, &sql).await?;
    context.services.catalog.refresh().await?;
    let view = context.services.catalog.view();
    let counters = rows.iter().filter_map(|row| {
        let name = ObjectName::new(cell(row, 0), cell(row, 1));
        let id = view.table(&name.database, &name.name)?.id;
        Some((name, id, cell(row, 2).parse().ok()?))
    });
    Ok(counters.collect())
}

pub(super) async fn raise_here(context: &JobContext, old: &mut Conn) -> Result<()> {
    for (_, table, next) in on_old_server(context, old).await? {
        if next > 1 {
            context.services.catalog.rebase_auto_id(table, next - 1).await?;
        }
    }
    for name in sequences::migrated(context) {
        sequences::raise_here(context, old, &name).await?;
    }
    Ok(())
}

/// Sends the counters through the reverse stream, which needs no privilege on the old server and works while
/// it is read-only. Returns whether any counter was sent.
pub(super) async fn send_back(context: &JobContext, old: &mut Conn) -> Result<bool> {
    let (mut session, mut has_sent) = (context.session().await?, false);
    for (name, table, next_there) in on_old_server(context, old).await? {
        let next = context.services.catalog.next_auto_id(table).await?;
        if next > next_there {
            session
                .query(&format!("ALTER TABLE {} AUTO_INCREMENT = {next}", name.quoted()))
                .await?;
            has_sent = true;
        }
    }
    for name in sequences::migrated(context) {
        sequences::send_back(context, old, &name).await?;
    }
    Ok(has_sent)
}
