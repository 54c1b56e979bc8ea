//! Subcommands that connect to a running server over the MySQL protocol: `jobs`, `explain`, `backup`,
//! `restore`, `import`, `export` and `migrate`.

mod connection;
mod explain;
pub(crate) mod grid;
mod jobs;
mod migrate;
mod transfer;

use connection::ClientArgs;
pub(crate) use explain::{ExplainArgs, run as explain};
pub(crate) use jobs::{JobsArgs, run as jobs};
pub(crate) use migrate::{MigrateArgs, StartArgs, run as migrate, run_take_over_command};
pub(crate) use transfer::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs, backup, export, import, restore};

fn text(e: mysql_async::Error) -> String {
    match e {
        mysql_async::Error::Server(e) => format!("error {}: {}", e.code, e.message),
        // The library would put "Input/output error" before the cause twice.
        mysql_async::Error::Io(mysql_async::IoError::Io(cause)) => cause.to_string(),
        mysql_async::Error::Io(cause) => cause.to_string(),
        other => other.to_string(),
    }
}
