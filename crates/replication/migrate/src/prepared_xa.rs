//! Waits for the XA transactions that are prepared on the source when a migration starts.
//!
//! The source logs the rows of such a transaction at XA PREPARE, which may precede the position from which the
//! job replays the log. The copy must therefore begin after the transaction has ended.

use std::time::Duration;

use ilmenite_error::Result;
use mysql_async::Conn;
use tokio::time::Instant;

use crate::job::is_about_object;
use crate::run::Run;
use crate::source_server::{Flavor, cell, query};

/// A transaction that stays prepared for longer has probably been abandoned, and must not prevent the migration.
/// If it does commit later, the applier stops with an error.
const MAX_WAIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The format, the length of the global part, and the bytes of an XID.
type Xid = (String, String, Option<Vec<u8>>);

/// Waits until the transactions that are prepared now have ended, but not for later ones.
pub(crate) async fn wait(run: &Run) -> Result<()> {
    if run.context.source.flavor == Flavor::Ilmenite {
        return Ok(());
    }
    let mut conn = run.context.source.connect().await?;
    let mut pending = match list(&mut conn).await {
        Err(error) if is_about_object(&error) => {
            tracing::warn!(%error, "cannot wait for the source's prepared XA transactions");
            return Ok(());
        }
        listed => listed?,
    };
    if !pending.is_empty() {
        run.report("waiting for the XA transactions that are prepared on the source")
            .await?;
    }
    let deadline = Instant::now() + MAX_WAIT;
    while !pending.is_empty() {
        if Instant::now() > deadline {
            tracing::warn!(
                count = pending.len(),
                "XA transactions are still prepared on the source; the migration will stop if one commits"
            );
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let prepared = list(&mut conn).await?;
        pending.retain(|xid| prepared.contains(xid));
    }
    Ok(())
}

async fn list(conn: &mut Conn) -> Result<Vec<Xid>> {
    let rows = query(conn, "XA RECOVER").await?;
    let xids = rows
        .iter()
        .map(|row| (cell(row, "formatID"), cell(row, "gtrid_length"), row.get("data")));
    Ok(xids.collect())
}
