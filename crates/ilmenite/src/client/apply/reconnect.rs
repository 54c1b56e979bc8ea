//! Continues a run on a new connection after a restart or a failover.

use std::time::Duration;

use ilmenite_migration_files::MigrationFiles;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::time::{Instant, sleep, timeout};

use super::{ApplyArgs, Progress, deployment};
use crate::client::grid::printable;
use crate::client::text;

const MAX_RECONNECTIONS: usize = 10;
/// The time for which the server may be unreachable.
const OUTAGE_LIMIT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The time after which a server that does not answer a short query counts as lost. A host that fails sends no reset.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const NO_ANSWER: &str = "the server does not answer";

/// Runs `deployment::attempt` until it ends for another reason than a lost connection.
pub(super) async fn deploy(
    args: &ApplyArgs,
    files: &MigrationFiles,
    progress: &mut Progress,
) -> Result<(), String> {
    progress.activity = "connecting";
    let (mut conn, mut reconnections) = (args.connect().await?, 0);
    loop {
        let Err(error) = deployment::attempt(args, files, &mut conn, progress).await else {
            return Ok(());
        };
        // A server that shuts down fails statements with many different errors, so the connection is tested instead.
        if error != NO_ANSWER && probe(&mut conn).await.is_ok() {
            return Err(error);
        }
        drop(conn);
        if reconnections == MAX_RECONNECTIONS {
            return Err(abandoned(&error));
        }
        reconnections += 1;
        progress.activity = "reconnecting";
        args.say(&format!(
            "Lost the connection ({}). Reconnecting.\n",
            printable(&error)
        ))?;
        conn = reconnect(args).await?;
    }
}

fn abandoned(cause: &str) -> String {
    format!("lost the connection: {cause}; submitted jobs continue on the server, so run this command again")
}

/// Awaits a request that a working server answers immediately.
pub(super) async fn answered<T>(request: impl Future<Output = mysql_async::Result<T>>) -> Result<T, String> {
    match timeout(ANSWER_LIMIT, request).await {
        Ok(result) => result.map_err(text),
        Err(_) => Err(NO_ANSWER.into()),
    }
}

/// Fails unless the server can read its store.
async fn probe(conn: &mut Conn) -> Result<(), String> {
    answered(conn.query_drop("SELECT 1 FROM information_schema.ddl_files LIMIT 1")).await
}

async fn connect_and_probe(args: &ApplyArgs) -> Result<Conn, String> {
    let connected = timeout(ANSWER_LIMIT, args.connect()).await;
    let mut conn = connected.map_err(|_| NO_ANSWER.to_owned())??;
    probe(&mut conn).await?;
    Ok(conn)
}

async fn reconnect(args: &ApplyArgs) -> Result<Conn, String> {
    let deadline = Instant::now() + OUTAGE_LIMIT;
    loop {
        sleep(RETRY_PAUSE).await;
        match connect_and_probe(args).await {
            Ok(conn) => return Ok(conn),
            Err(error) if Instant::now() >= deadline => return Err(abandoned(&error)),
            Err(_) => {}
        }
    }
}
