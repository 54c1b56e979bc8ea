//! Implements ADMIN SHOW UPGRADE and ADMIN FINALIZE UPGRADE.

use ilmenite_catalog::UpgradeStatus;
use ilmenite_error::Result;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_store::cluster_version::StandbyReports;
use ilmenite_types::Datum;

pub(super) async fn show(ctx: &SessionContext) -> Result<RowSet> {
    let status = ctx.engine.catalog.upgrade_status(StandbyReports::Cached);
    ctx.statement
        .until_stopped(async { Ok(rows(&status.await?)) })
        .await
}

pub(super) async fn finalize(ctx: &SessionContext) -> Result<RowSet> {
    let status = ctx.engine.catalog.finalize_upgrade();
    ctx.statement
        .until_stopped(async { Ok(rows(&status.await?)) })
        .await
}

fn rows(status: &UpgradeStatus) -> RowSet {
    let mut rows = RowSet::new(vec![
        text_column("STATE", 16),
        uint_column("CLUSTER_VERSION"),
        uint_column("TARGET_VERSION"),
        text_column("WAITING_FOR", 4096),
        text_column("ENABLES", 4096),
    ]);
    rows.rows.push(vec![
        Datum::text(if status.is_pending() {
            "pending"
        } else {
            "finalized"
        }),
        Datum::UInt(status.version.into()),
        Datum::UInt(status.target.into()),
        status.older_members().map_or(Datum::Null, Datum::text),
        status.pending_features().map_or(Datum::Null, Datum::text),
    ]);
    rows
}
