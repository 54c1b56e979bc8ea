//! Subcommands that connect to a running server over the MySQL protocol: `jobs`, `explain`, `backup`,
//! `restore`, `import`, `export`, `migrate` and `switchover`.

mod apply;
mod connection;
mod explain;
pub(crate) mod grid;
mod jobs;
mod migrate;
mod migration;
mod transfer;

use mysql_async::prelude::Queryable;

pub(crate) use apply::{ApplyArgs, run as apply};
pub(crate) use connection::ClientArgs;
pub(crate) use explain::{ExplainArgs, run as explain};
pub(crate) use jobs::{JobsArgs, run as jobs};
pub(crate) use migrate::{MigrateArgs, StartArgs, run as migrate, take_over};
pub(crate) use transfer::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs, backup, export, import, restore};

pub(crate) async fn switch_over(server: ClientArgs) -> Result<(), String> {
    let mut conn = server.connect(None).await?;
    let failed = |error| match error {
        mysql_async::Error::Server(_) => text(error),
        _ => format!(
            "lost the connection, so the switchover may or may not have happened; check /readyz of both servers \
             ({error})"
        ),
    };
    let leader: Option<String> = conn.query_first("ADMIN SWITCHOVER").await.map_err(failed)?;
    println!("{} has taken over", leader.unwrap_or_default());
    Ok(())
}

fn text(e: mysql_async::Error) -> String {
    match e {
        mysql_async::Error::Server(e) => format!("error {}: {}", e.code, e.message),
        // The TLS library's message describes its own API.
        mysql_async::Error::Io(mysql_async::IoError::Io(cause))
            if cause.kind() == std::io::ErrorKind::UnexpectedEof =>
        {
            "the server closed the connection".into()
        }
        // The library would put "Input/output error" before the cause twice.
        mysql_async::Error::Io(mysql_async::IoError::Io(cause)) => cause.to_string(),
        mysql_async::Error::Io(cause) => cause.to_string(),
        other => other.to_string(),
    }
}

#[cfg(test)]
#[test]
fn end_of_an_encrypted_connection_is_reported_without_the_librarys_advice() {
    let cause = std::io::Error::new(
        std::io::ErrorKind::UnexpectedEof,
        "peer closed connection without close_notify",
    );
    assert_eq!(text(cause.into()), "the server closed the connection");
}
