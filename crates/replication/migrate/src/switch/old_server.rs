//! The statements that stop writes on the old server, and that make it a replica of this one.

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_error::{Result, code};
use ilmenite_replica::Position;
use ilmenite_source::LogPoint;
use mysql_async::{Conn, Row};

use crate::accounts::REVERSE_USER;
use crate::context::JobContext;
use crate::findings::unless_refused;
use crate::job::{WriteMode, interrupted, refused};
use crate::replica_status::{self, has_old_terms};
use crate::run::Run;
use crate::source_server::{Flavor, cell, execute, query, value};
use crate::sql_text::{literal, name};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time by which the old server's session outlives the switch's time limit if this node disappears.
const SESSION_GRACE_SECONDS: u64 = 30;

/// The state of the old server as a replica.
pub(super) struct ReverseStatus {
    /// The file of this server's log in which the old server is applying.
    file: String,
    pub lag: Option<u64>,
    /// The reason why the old server is not a healthy, read-only replica.
    pub problem: Option<String>,
    /// Whether the only problem is that replication has been stopped.
    pub is_only_stopped: bool,
    /// Whether the only problem is a lost connection, which the old server is trying to restore.
    is_reconnecting: bool,
    /// Whether the server has forgotten its filter for the migrated databases, as it does when it restarts.
    pub lacks_filter: bool,
}

/// The address and credentials with which the old server reads this server's log.
pub(super) struct ReverseSource<'a> {
    pub host: &'a str,
    pub port: u16,
    pub password: &'a str,
    pub start: &'a LogPoint,
}

pub(super) struct OldServer<'a> {
    context: &'a JobContext,
    pub conn: Conn,
}

impl<'a> OldServer<'a> {
    /// Connects in order to read the server's state.
    pub(super) async fn observe(context: &'a JobContext) -> Result<OldServer<'a>> {
        let conn = context.source.connect().await?;
        Ok(OldServer { context, conn })
    }

    /// Connects in order to change the server's state.
    ///
    /// The connection holds a named lock, and the runner's term is confirmed under it. A statement of an
    /// earlier runner therefore cannot take effect after one of this runner.
    pub(super) async fn control(run: &'a Run, timeout_seconds: u64) -> Result<OldServer<'a>> {
        let mut old = OldServer::observe(&run.context).await?;
        let idle_seconds = timeout_seconds + SESSION_GRACE_SECONDS;
        let limits = format!("SET lock_wait_timeout = {timeout_seconds}, wait_timeout = {idle_seconds}");
        old.execute(&limits).await?;
        let lock = format!("SELECT GET_LOCK('ilmenite_migration', {timeout_seconds})");
        if value(&mut old.conn, &lock).await? != "1" {
            return Err(interrupted(
                "another connection holds the lock ilmenite_migration on the source",
            ));
        }
        run.update(|_| {}).await?;
        Ok(old)
    }

    async fn execute(&mut self, sql: &str) -> Result<()> {
        execute(&mut self.conn, sql).await
    }

    fn replica(&self) -> &'static str {
        if has_old_terms(&self.context.source) {
            "SLAVE"
        } else {
            "REPLICA"
        }
    }

    /// Returns whether the server can use TLS with this one. Builds of MySQL before 5.7.28 may lack TLS 1.2.
    pub(super) fn supports_tls(&self) -> bool {
        let source = &self.context.source;
        source.flavor != Flavor::MySql || source.is_mysql_since((5, 7, 28))
    }

    fn can_persist(&self) -> bool {
        self.context.source.is_mysql_since((8, 0, 0))
    }

    pub(super) async fn position(&mut self) -> Result<Position> {
        self.context.source.position(&mut self.conn).await
    }

    pub(super) async fn uptime(&mut self) -> Result<Duration> {
        let rows = query(&mut self.conn, "SHOW GLOBAL STATUS LIKE 'Uptime'").await?;
        let seconds = rows.first().and_then(|row| cell(row, 1).parse().ok());
        Ok(seconds.map_or(Duration::MAX, Duration::from_secs))
    }

    pub(super) async fn write_mode(&mut self) -> Result<WriteMode> {
        let is_on = |text: String| matches!(text.as_str(), "1" | "ON");
        let read_only = is_on(value(&mut self.conn, "SELECT @@GLOBAL.read_only").await?);
        let super_read_only = self.context.source.flavor != Flavor::MariaDb
            && is_on(value(&mut self.conn, "SELECT @@GLOBAL.super_read_only").await?);
        Ok(WriteMode {
            read_only,
            super_read_only,
        })
    }

    /// Makes the server read-only. It returns once commits in progress have ended, and later ones fail.
    pub(super) async fn stop_writes(&mut self) -> Result<()> {
        let sql = match self.context.source.flavor {
            Flavor::MariaDb => "SET GLOBAL read_only = ON",
            _ if self.can_persist() => "SET PERSIST super_read_only = ON",
            _ => "SET GLOBAL super_read_only = ON",
        };
        let Err(error) = self.execute(sql).await else {
            return Ok(());
        };
        // A hosted server's administrator lacks the privilege, and sets read_only by other means beforehand.
        match error.code == code::specific_access_denied && self.write_mode().await?.read_only {
            true => Ok(()),
            false => Err(error),
        }
    }

    /// Restores the mode that the server had before the cut-over.
    pub(super) async fn restore(&mut self, former: WriteMode) -> Result<()> {
        if former.super_read_only {
            return Ok(());
        }
        if self.write_mode().await? != former {
            let variable = if former.read_only {
                "super_read_only"
            } else {
                "read_only"
            };
            self.execute(&format!("SET GLOBAL {variable} = OFF")).await?;
        }
        if self.can_persist() {
            match self.execute("RESET PERSIST IF EXISTS super_read_only").await {
                // An account that may not reset the variable has not persisted it either.
                Err(error) if error.code != code::specific_access_denied => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits until no transaction has uncommitted writes. Such a transaction can no longer commit, unless it
    /// is a prepared XA transaction, but its locks would block the reverse stream.
    pub(super) async fn wait_for_transactions(&mut self) -> Result<()> {
        // Ilmenite has already waited for them when it became read-only.
        if self.context.source.flavor == Flavor::Ilmenite {
            return Ok(());
        }
        let writers = "SELECT 1 FROM information_schema.INNODB_TRX WHERE trx_rows_modified > 0";
        while !query(&mut self.conn, writers).await?.is_empty() {
            // InnoDB refreshes this table only if it has not been read for 100 ms.
            tokio::time::sleep(Duration::from_millis(120)).await;
        }
        Ok(())
    }

    /// Returns the row of SHOW REPLICA STATUS, if the server is configured as a replica.
    pub(super) async fn replica_row(&mut self) -> Result<Option<Row>> {
        replica_status::row(&self.context.source, &mut self.conn).await
    }

    /// Returns the row of SHOW REPLICA STATUS, if the server is configured as a replica by a cut-over.
    pub(super) async fn reverse_row(&mut self) -> Result<Option<Row>> {
        replica_status::reverse_row(&self.context.source, &mut self.conn).await
    }

    /// Returns the applier's error, or an empty string. The status of a parallel applier has only the message
    /// of its coordinator, which omits the cause.
    async fn applier_error(&mut self, status: &Row) -> Result<String> {
        let (number, mut message) = (cell(status, "Last_SQL_Errno"), cell(status, "Last_SQL_Error"));
        // An applier that is starting still shows its previous error, and START REPLICA has no effect on one that is
        // stopping. The error therefore counts only once the applier has stopped.
        if message.is_empty() || replica_status::column(status, "Replica_SQL_Running") == "Yes" {
            return Ok(String::new());
        }
        if message.starts_with("Coordinator stopped") {
            let sql = "SELECT LAST_ERROR_MESSAGE FROM performance_schema.replication_applier_status_by_worker \
                 WHERE CHANNEL_NAME = '' AND LAST_ERROR_NUMBER <> 0 ORDER BY LAST_ERROR_TIMESTAMP";
            match unless_refused(value(&mut self.conn, sql).await)? {
                Some(cause) if !cause.is_empty() => message = cause,
                Some(_) => {}
                None => {
                    message +=
                        " To show the cause here, grant SELECT on performance_schema.* to the source account."
                }
            }
        }
        Ok(format!("error {number}: {message}"))
    }

    pub(super) async fn reverse_status(&mut self) -> Result<ReverseStatus> {
        let row = self.reverse_row().await?;
        let row = row.ok_or_else(|| refused("the old server is no longer a replica of this server"))?;
        let is_writable = !self.write_mode().await?.read_only;
        let applier_error = self.applier_error(&row).await?;
        let of = |name: &str| replica_status::column(&row, name);
        let errors = [applier_error, of("Last_IO_Error")];
        let is_stopped = of("Replica_SQL_Running") == "No" || of("Replica_IO_Running") == "No";
        let error = errors.into_iter().find(|error| !error.is_empty());
        let is_only_stopped = is_stopped && !is_writable && error.is_none();
        let problem = match error {
            _ if is_writable => Some("the old server is no longer read-only".to_owned()),
            Some(error) => Some(format!("the old server cannot replicate: {error}")),
            None => is_stopped.then(|| "replication is stopped on the old server".to_owned()),
        };
        Ok(ReverseStatus {
            file: of("Relay_Source_Log_File"),
            lag: of("Seconds_Behind_Source").parse().ok(),
            problem,
            is_only_stopped,
            lacks_filter: cell(&row, "Replicate_Do_DB").is_empty(),
            is_reconnecting: !is_stopped && !is_writable && of("Last_SQL_Error").is_empty(),
        })
    }

    /// Waits until the server has applied all files of this server's log that precede `file`. A failed
    /// connection ends the wait, unless the stream `has_worked` before.
    pub(super) async fn wait_for_file(&mut self, file: &str, has_worked: bool) -> Result<()> {
        let order = |file: &str| (file.len(), file.to_owned());
        loop {
            let status = self.reverse_status().await?;
            match status.problem {
                Some(_) if has_worked && status.is_reconnecting => {}
                Some(problem) => return Err(refused(problem)),
                None if order(&status.file) >= order(file) => return Ok(()),
                None => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Configures the server as a replica of this one. It replicates by file and position, so that its own GTID
    /// history needs no change.
    pub(super) async fn configure_reverse(&mut self, source: ReverseSource<'_>) -> Result<()> {
        let (verb, term) = match has_old_terms(&self.context.source) {
            true => ("CHANGE MASTER TO", "MASTER"),
            false => ("CHANGE REPLICATION SOURCE TO", "SOURCE"),
        };
        let by_position = match self.context.source.flavor {
            Flavor::MariaDb => ("USE_GTID", "no".to_owned()),
            _ => ("AUTO_POSITION", "0".to_owned()),
        };
        let options = [
            ("HOST", literal(source.host)),
            ("PORT", source.port.to_string()),
            ("USER", literal(REVERSE_USER)),
            ("PASSWORD", literal(source.password)),
            ("LOG_FILE", literal(&source.start.file)),
            ("LOG_POS", source.start.offset.to_string()),
            ("CONNECT_RETRY", "2".to_owned()),
            ("SSL", u8::from(self.supports_tls()).to_string()),
            by_position,
        ];
        let mut options: Vec<String> = options
            .iter()
            .map(|(name, value)| format!("{term}_{name} = {value}"))
            .collect();
        if !has_old_terms(&self.context.source) {
            // MySQL 8.4 gives up after ten attempts by default.
            options.push("SOURCE_RETRY_COUNT = 86400".to_owned());
        }
        let changed = self.execute(&format!("{verb} {}", options.join(", "))).await;
        changed.map_err(|mut error| {
            if error.code == code::syntax {
                error.message = format!("the source does not support this form of {verb}");
            }
            error
        })
    }

    /// Returns the statement that restricts replication to `databases`. A filter by table would let the routines
    /// and events of all other databases pass.
    fn filter_statement(&self, databases: &[String]) -> String {
        match self.context.source.flavor {
            Flavor::MariaDb => format!("SET GLOBAL replicate_do_db = {}", literal(&databases.join(","))),
            _ => {
                let names: Vec<String> = databases.iter().map(|database| name(database)).collect();
                format!(
                    "CHANGE REPLICATION FILTER REPLICATE_DO_DB = ({})",
                    names.join(", ")
                )
            }
        }
    }

    /// Returns whether a row of SHOW REPLICA STATUS has exactly the filter for the migrated databases.
    fn has_own_filter(&self, status: &Row) -> bool {
        let (rule, own) = (
            cell(status, "Replicate_Do_DB"),
            self.context.request.databases.join(","),
        );
        BTreeSet::from_iter(rule.split(',')) == BTreeSet::from_iter(own.split(','))
    }

    /// Starts the reverse stream, for the migrated databases only.
    pub(super) async fn start_reverse(&mut self) -> Result<()> {
        if self
            .reverse_row()
            .await?
            .is_some_and(|row| !self.has_own_filter(&row))
        {
            self.stop_reverse().await?;
            self.execute(&self.filter_statement(&self.context.request.databases))
                .await?;
        }
        self.execute(&format!("START {}", self.replica())).await
    }

    pub(super) async fn stop_reverse(&mut self) -> Result<()> {
        self.execute(&format!("STOP {}", self.replica())).await
    }

    /// Removes the reverse stream's configuration, if the server has it.
    pub(super) async fn end_reverse(&mut self) -> Result<()> {
        let Some(status) = self.reverse_row().await? else {
            return Ok(());
        };
        self.stop_reverse().await?;
        if self.has_own_filter(&status) {
            self.execute(&self.filter_statement(&[])).await?;
        }
        self.execute(&format!("RESET {} ALL", self.replica())).await
    }

    /// Returns the lines of a script that reopens the server while this one is down.
    pub(super) fn reopening_script(&self) -> Vec<String> {
        let replica = self.replica();
        let wait = match self.context.source.flavor {
            Flavor::MySql => "SELECT WAIT_FOR_EXECUTED_GTID_SET(RECEIVED_TRANSACTION_SET, 600) FROM \
                 performance_schema.replication_connection_status; -- Continue only if the result is not 1."
                .to_owned(),
            _ => format!(
                "SHOW {replica} STATUS; -- Repeat this until the executed position is the read position."
            ),
        };
        let mut script = vec![
            format!("STOP {replica} IO_THREAD;"),
            wait,
            format!("STOP {replica};"),
            self.filter_statement(&[]) + ";",
            format!("RESET {replica} ALL;"),
        ];
        if self.can_persist() {
            script.push("RESET PERSIST IF EXISTS super_read_only;".to_owned());
        }
        script.push("SET GLOBAL read_only = OFF;".to_owned());
        script
    }
}
