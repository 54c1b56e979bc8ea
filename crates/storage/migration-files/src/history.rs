//! The rows in which a database records the files that it has received.

use std::str::FromStr;

use crate::flyway_history::FlywayRow;

/// The column `STATE` of `information_schema.ddl_files`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowState {
    Running,
    Applied,
    Incomplete,
    /// The row is no file. It shows that a point-in-time recovery may have replayed files that the history lacks.
    Unverified,
}

impl FromStr for RowState {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "running" => Ok(RowState::Running),
            "applied" => Ok(RowState::Applied),
            "incomplete" => Ok(RowState::Incomplete),
            "unverified" => Ok(RowState::Unverified),
            _ => Err(format!(
                "the history has a file in the unknown state '{text}'; use a client of the server's version"
            )),
        }
    }
}

/// A row of `information_schema.ddl_files`.
#[derive(Debug, Clone)]
pub struct HistoryRow {
    /// `None` if the file was recorded without running, or restored from a backup.
    pub job: Option<i64>,
    pub name: String,
    pub checksum: String,
    pub state: RowState,
    /// The objects that the file has left and that the schema now lacks.
    pub missing_objects: Option<String>,
}

/// The history of one database, in the order of application.
#[derive(Debug, Default)]
pub struct History {
    pub rows: Vec<HistoryRow>,
    /// The rows of `flyway_schema_history`, if the database has that table.
    pub flyway_rows: Vec<FlywayRow>,
}

impl History {
    /// Returns the job and the name of each file that is being applied.
    pub fn running(&self) -> impl Iterator<Item = (i64, &str)> {
        let running = self.rows.iter().filter(|row| row.state == RowState::Running);
        running.filter_map(|row| Some((row.job?, &*row.name)))
    }
}

/// Returns the steps that resolve an incomplete file. `path` is the file's path, or else its name.
pub(crate) fn incomplete_remedy(job: Option<i64>, name: &str, path: &str) -> String {
    match job {
        Some(job) => format!(
            "look at information_schema.ddl_conflicts, and then continue the rollback with ADMIN UNDO DDL JOBS {job}, \
             or accept the present rows with ADMIN PURGE DDL JOBS {job}, which lets the file run again"
        ),
        None => format!(
            "repair the database manually, and then record the file as applied with --accept {path}, or let it run \
             again with {}",
            forget_statement(name)
        ),
    }
}

pub(crate) fn forget_statement(name: &str) -> String {
    format!(
        "ADMIN FORGET FILE '{}'",
        name.replace('\\', "\\\\").replace('\'', "''")
    )
}
