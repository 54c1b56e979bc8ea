//! Reads and changes the history of the connection's database.

use ilmenite_migration_files::{FlywayRow, History, HistoryChange, HistoryRow};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::client::text;

const ROWS: &str = "SELECT JOB_ID, FILE_NAME, CHECKSUM, STATE, MISSING_OBJECTS FROM information_schema.ddl_files \
                    WHERE LOWER(DB_NAME) = LOWER(COALESCE(DATABASE(), ''))";

const HAS_FLYWAY_TABLE: &str = "SELECT 1 FROM information_schema.tables \
                                WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'flyway_schema_history'";

/// The conversions give every column the type that the client expects, however the table is defined.
const FLYWAY_ROWS: &str = "SELECT `version`, COALESCE(`type`, ''), COALESCE(`script`, ''), \
                           CAST(`checksum` AS SIGNED), IF(`success`, 1, 0) \
                           FROM flyway_schema_history ORDER BY installed_rank";

type RowColumns = (Option<i64>, String, Option<String>, String, Option<String>);
type FlywayColumns = (Option<String>, String, String, Option<i64>, i64);

pub(super) async fn read(conn: &mut Conn) -> Result<History, String> {
    let rows = read_rows(conn).await?;
    let flyway_rows = read_flyway_rows(conn).await.map_err(|error| {
        format!(
            "cannot read flyway_schema_history, which lists the files that Flyway has applied: {}",
            text(error)
        )
    })?;
    Ok(History { rows, flyway_rows })
}

pub(super) async fn read_rows(conn: &mut Conn) -> Result<Vec<HistoryRow>, String> {
    let columns: Vec<RowColumns> = conn.query(ROWS).await.map_err(|error| {
        format!(
            "cannot read the history; the server may be older than this client: {}",
            text(error)
        )
    })?;
    let mut rows = Vec::with_capacity(columns.len());
    for (job, name, checksum, state, missing_objects) in columns {
        rows.push(HistoryRow {
            job,
            name,
            checksum: checksum.unwrap_or_default(),
            state: state.parse()?,
            missing_objects,
        });
    }
    Ok(rows)
}

async fn read_flyway_rows(conn: &mut Conn) -> mysql_async::Result<Vec<FlywayRow>> {
    let table: Option<i64> = conn.query_first(HAS_FLYWAY_TABLE).await?;
    if table.is_none() {
        return Ok(Vec::new());
    }
    let columns: Vec<FlywayColumns> = conn.query(FLYWAY_ROWS).await?;
    let rows = columns
        .into_iter()
        .map(|(version, kind, script, checksum, success)| FlywayRow {
            version,
            kind,
            script,
            checksum,
            success: success == 1,
        });
    Ok(rows.collect())
}

pub(super) async fn change(conn: &mut Conn, changes: &[HistoryChange<'_>]) -> Result<(), String> {
    for change in changes {
        match *change {
            HistoryChange::Record(script) => conn
                .exec_drop("ADMIN RECORD FILE ? FROM ?", (script.name(), &script.text))
                .await
                .map_err(|error| format!("cannot record {}: {}", script.path, text(error)))?,
            HistoryChange::Forget(name) => conn
                .exec_drop("ADMIN FORGET FILE ?", (name,))
                .await
                .map_err(|error| format!("cannot remove {name} from the history: {}", text(error)))?,
        }
    }
    Ok(())
}
