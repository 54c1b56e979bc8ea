//! Implements ADMIN SHOW STANDBYS and ADMIN SWITCHOVER.

use std::sync::atomic::Ordering;

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::Datum;

pub(super) async fn show(ctx: &SessionContext) -> Result<RowSet> {
    let mut rows = RowSet::new(vec![
        text_column("STANDBY", 255),
        text_column("STATE", 16),
        uint_column("LAG_MS"),
        uint_column("LAST_REPORT_MS"),
        text_column("VERSION", 32),
        text_column("LAST_ERROR", 1024),
    ]);
    let group = ctx
        .statement
        .until_stopped(async { Ok(ctx.engine.store.group().await?) })
        .await?;
    for standby in group.into_iter().flat_map(|group| group.standbys) {
        rows.rows.push(vec![
            Datum::text(standby.name),
            Datum::text(standby.state.as_str()),
            standby.lag_ms.map_or(Datum::Null, Datum::UInt),
            Datum::UInt(standby.silent_ms),
            Datum::text(standby.version),
            standby.last_error.map_or(Datum::Null, Datum::text),
        ]);
    }
    Ok(rows)
}

/// Clears `NodeServices::switchover_connection` when the statement ends.
struct WaitingConnection<'a>(&'a NodeServices);

impl Drop for WaitingConnection<'_> {
    fn drop(&mut self) {
        self.0.switchover_connection.store(0, Ordering::SeqCst);
    }
}

pub(super) async fn switch_over(ctx: &mut SessionContext) -> Result<RowSet> {
    // The other transactions, which must end first, could be waiting for this one's locks.
    ctx.txn.commit().await?;
    let (engine, order) = (&*ctx.engine, Ordering::SeqCst);
    let claimed = engine
        .switchover_connection
        .compare_exchange(0, ctx.connection_id, order, order);
    claimed.map_err(|other| {
        Error::other(
            ErrorClass::User,
            format!("connection {other} is already switching over"),
        )
    })?;
    let _waiting = WaitingConnection(engine);
    let switching = async {
        let switchover = engine.store.begin_switchover().await?;
        switchover.completion.await?;
        Ok(switchover.successor.name)
    };
    let mut rows = RowSet::new(vec![text_column("NEW_LEADER", 255)]);
    rows.rows
        .push(vec![Datum::text(ctx.statement.until_stopped(switching).await?)]);
    Ok(rows)
}
