//! Starts MySQL from conda-forge, or the installed MariaDB.

use std::path::Path;

use ilmenite_oracle::Mysqld;

use super::{CACHE_BYTES, Database, Process, Session, System, install};
use crate::machine;

const MAX_MYSQL_DDL_THREADS: usize = 64;

pub(crate) async fn start_mysql(base: &Path, logs: bool) -> Result<Database, String> {
    let threads = machine::cores().min(MAX_MYSQL_DDL_THREADS);
    let options = [
        // MySQL touches its whole buffer in every build, so a larger one can cost more time than it saves.
        "--innodb-ddl-buffer-size=64M",
        &format!("--innodb-ddl-threads={threads}"),
        &format!("--innodb-parallel-read-threads={threads}"),
        "--innodb-redo-log-capacity=512M",
        // MariaDB has neither of these by default. They cost CPU time that the clients share.
        "--innodb-log-writer-threads=OFF",
        "--performance-schema=OFF",
    ];
    start(
        System::Mysql,
        &install("scripts/mysqld").await?,
        base,
        &options,
        logs,
    )
    .await
}

pub(crate) async fn start_mariadb(base: &Path, logs: bool) -> Result<Database, String> {
    // This is the largest sort buffer that MariaDB accepts.
    let options = ["--innodb-sort-buffer-size=64M", "--innodb-log-file-size=512M"];
    start(System::Mariadb, &Mysqld::find_mariadb()?, base, &options, logs).await
}

/// Starts a durable server. `logs` is whether it writes a binary log.
async fn start(
    system: System,
    program: &Path,
    base: &Path,
    options: &[&str],
    logs: bool,
) -> Result<Database, String> {
    let common = [
        if logs {
            "--log-bin=binlog"
        } else {
            "--skip-log-bin"
        },
        "--binlog-format=ROW",
        "--sync-binlog=1",
        &format!("--innodb-buffer-pool-size={CACHE_BYTES}"),
        &format!("--secure-file-priv={}", base.display()),
        "--innodb-flush-log-at-trx-commit=1",
    ];
    let server = Mysqld::start(program, base, &[&common, options].concat()).await?;
    let (data_dir, session) = (server.dir().to_owned(), Session::mysql(server.port()).await?);
    Ok(Database::new(
        system,
        data_dir,
        session,
        vec![Process::Mysqld(server)],
    ))
}
