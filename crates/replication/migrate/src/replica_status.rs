//! Reads SHOW REPLICA STATUS on the source, whose statement and column names depend on its version.

use ilmenite_error::Result;
use ilmenite_replica::Position;
use mysql_async::{Conn, Row};

use crate::accounts::REVERSE_USER;
use crate::source_server::{Flavor, SourceServer, cell, query};

/// Returns whether the server knows only the terms MASTER and SLAVE.
pub(crate) fn has_old_terms(source: &SourceServer) -> bool {
    source.flavor != Flavor::Ilmenite && !source.is_mysql_since((8, 0, 23))
}

/// Returns the status, if the server is configured as a replica.
pub(crate) async fn row(source: &SourceServer, conn: &mut Conn) -> Result<Option<Row>> {
    let sql = match source.flavor {
        Flavor::MariaDb => "SHOW ALL SLAVES STATUS",
        _ if has_old_terms(source) => "SHOW SLAVE STATUS",
        _ => "SHOW REPLICA STATUS",
    };
    Ok(query(conn, sql).await?.into_iter().next())
}

/// Returns the status, if a cut-over has configured the server as a replica.
pub(crate) async fn reverse_row(source: &SourceServer, conn: &mut Conn) -> Result<Option<Row>> {
    Ok(row(source, conn)
        .await?
        .filter(|row| column(row, "Source_User") == REVERSE_USER))
}

/// Returns a column of the status by its current name.
pub(crate) fn column(row: &Row, name: &str) -> String {
    match row.columns_ref().iter().any(|column| column.name_str() == name) {
        true => cell(row, name),
        false => cell(
            row,
            &*name.replace("Source", "Master").replace("Replica", "Slave"),
        ),
    }
}

/// Returns the file and offset up to which the server has applied its source's log.
pub(crate) fn applied_position(row: &Row) -> Position {
    Position {
        file: column(row, "Relay_Source_Log_File"),
        offset: column(row, "Exec_Source_Log_Pos").parse().unwrap_or(0),
        ..Position::default()
    }
}
