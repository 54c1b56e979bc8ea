//! Waits for the XA transactions that are prepared on the source when a migration starts.
//!
//! The source logs the rows of such a transaction at XA PREPARE, which may precede the position from which the
//! job replays the log. The copy must therefore begin after the transaction has ended.

use std::time::Duration;

use ilmenite_error::Result;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::run::Run;
use crate::source_server::{Flavor, cell, query};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The format, the length of the global part, and the bytes of an XID.
type Xid = (String, String, Option<Vec<u8>>);

/// Warns if the source's applications use XA.
pub(crate) async fn check(job: &JobContext, source: &mut Conn, findings: &mut Findings) -> Result<()> {
    if !has_xa(job) {
        return Ok(());
    }
    let prepared = unless_refused(list(source).await)?;
    let counter = unless_refused(query(source, "SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'").await)?;
    let has_prepared = counter.iter().flatten().any(|row| cell(row, 1) != "0");
    if !has_prepared && prepared.as_ref().is_none_or(Vec::is_empty) {
        return Ok(());
    }
    findings.warning("the source's applications use XA transactions, which Ilmenite refuses (error 1235)");
    match prepared {
        _ if !job.request.follow => {}
        None => findings.warning(
            "the migration stops if an XA transaction that is prepared at its start commits later; grant \
             XA_RECOVER_ADMIN to the source account, so that the copy can wait for such transactions",
        ),
        Some(prepared) if prepared.is_empty() => {}
        Some(_) => findings.warning(
            "XA RECOVER lists prepared transactions on the source; the copy starts when they have ended",
        ),
    }
    Ok(())
}

fn has_xa(job: &JobContext) -> bool {
    matches!(job.source.flavor, Flavor::MySql | Flavor::MariaDb)
}

/// Waits until the transactions that are prepared now have ended, but not for later ones.
pub(crate) async fn wait(run: &Run) -> Result<()> {
    if !has_xa(&run.context) {
        return Ok(());
    }
    let mut conn = run.context.source.connect().await?;
    // `check` has warned if the account may not list them.
    let mut pending = unless_refused(list(&mut conn).await)?.unwrap_or_default();
    if !pending.is_empty() {
        run.report("waiting for the XA transactions that are prepared on the source; XA RECOVER lists them")
            .await?;
    }
    // Only the user can decide that a transaction is abandoned, so the wait ends with it or with the job.
    while !pending.is_empty() {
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
