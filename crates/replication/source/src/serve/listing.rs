//! Builds the results of SHOW BINARY LOGS, SHOW BINARY LOG STATUS and SHOW REPLICAS.

use ilmenite_error::Result;
use ilmenite_executor::Row;
use ilmenite_parser::BinaryLogListing;
use ilmenite_plan::{Privilege, ResultColumn};
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, int_column, text_column};
use ilmenite_types::Datum;

use crate::BinaryLog;

/// Returns a listing. While the log is off, every listing is empty and needs no privilege.
pub async fn listing(ctx: &SessionContext, what: BinaryLogListing) -> Result<RowSet> {
    let mut found = RowSet::new(columns(what));
    if let Some(log) = BinaryLog::of(&ctx.engine.catalog) {
        found.rows = match what {
            BinaryLogListing::Files => files(ctx, &log).await?,
            BinaryLogListing::Status => status(ctx, &log).await?,
            BinaryLogListing::Replicas => replicas(ctx, &log).await?,
        };
    }
    Ok(found)
}

fn columns(what: BinaryLogListing) -> Vec<ResultColumn> {
    match what {
        BinaryLogListing::Files => vec![
            text_column("Log_name", 255),
            int_column("File_size"),
            text_column("Encrypted", 3),
        ],
        BinaryLogListing::Status => vec![
            text_column("File", 255),
            int_column("Position"),
            text_column("Binlog_Do_DB", 255),
            text_column("Binlog_Ignore_DB", 255),
            text_column("Executed_Gtid_Set", 255),
        ],
        BinaryLogListing::Replicas => vec![
            int_column("Server_Id"),
            text_column("Host", 255),
            int_column("Port"),
            int_column("Source_Id"),
            text_column("Replica_UUID", 36),
        ],
    }
}

async fn files(ctx: &SessionContext, log: &BinaryLog) -> Result<Vec<Row>> {
    ctx.privileges.check_replication_client()?;
    let files = log.files().await?.into_iter();
    let rows = files.map(|file| {
        vec![
            Datum::text(file.name),
            Datum::Int(file.size as i64),
            Datum::text("No"),
        ]
    });
    Ok(rows.collect())
}

/// Returns the position after every transaction that has committed. While writes are blocked, as under FLUSH
/// TABLES WITH READ LOCK, this is exactly the position of any snapshot.
async fn status(ctx: &SessionContext, log: &BinaryLog) -> Result<Vec<Row>> {
    ctx.privileges.check_replication_client()?;
    let end = log.current().await?;
    Ok(vec![vec![
        Datum::text(end.file),
        Datum::Int(end.offset as i64),
        Datum::text(""),
        Datum::text(""),
        Datum::text(end.executed.to_string()),
    ]])
}

async fn replicas(ctx: &SessionContext, log: &BinaryLog) -> Result<Vec<Row>> {
    ctx.check(Privilege::ReplicationSlave, "", "")?;
    let processes = ctx.cluster_processes(None).await?.into_iter();
    let mut replicas = Vec::from_iter(processes.filter_map(|(_, process)| process?.replica));
    replicas.sort_by_key(|replica| replica.client.server_id);
    // A replica that is reconnecting briefly has two connections.
    replicas.dedup_by(|a, b| a.client == b.client);
    let rows = replicas.into_iter().map(|replica| {
        vec![
            Datum::Int(replica.client.server_id.into()),
            Datum::text(replica.host),
            Datum::Int(replica.port.into()),
            Datum::Int(log.info().server_id.into()),
            Datum::text(replica.client.uuid),
        ]
    });
    Ok(rows.collect())
}
