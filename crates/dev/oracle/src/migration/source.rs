//! Starts the source server, resets it between seeds, and generates its global settings.

use std::path::Path;

use crate::client::{Client, ServerEndpoint};
use crate::rng::OracleRng;
use crate::server::{PeerMode, Server};

/// The password of the account `mover`, with which Ilmenite connects to the source.
pub(super) const PASSWORD: &str = "Mover-secret-1";
/// The privileges that the migration guide lists.
const PRIVILEGES: &str = "SELECT, SHOW VIEW, TRIGGER, EVENT, REPLICATION SLAVE, REPLICATION CLIENT, \
                          LOCK TABLES, SUPER, RELOAD, PROCESS, CREATE TEMPORARY TABLES";
/// The statements that create the application's account, which read-only mode applies to.
pub(super) const APPLICATION_ACCOUNT: [&str; 3] = [
    "CREATE USER app",
    "GRANT ALL ON shop.* TO app",
    "GRANT ALL ON staging.* TO app",
];

pub(super) const TIME_ZONES: &[&str] = &["'+09:00'", "'-03:30'", "'Europe/Berlin'", "'+00:00'"];
pub(super) const SQL_MODES: &[&str] = &[
    "''",
    "'NO_ENGINE_SUBSTITUTION'",
    "'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'",
    "'STRICT_ALL_TABLES,NO_ZERO_DATE,NO_ZERO_IN_DATE,ERROR_FOR_DIVISION_BY_ZERO'",
    "'ANSI_QUOTES,PIPES_AS_CONCAT'",
    "'NO_BACKSLASH_ESCAPES,STRICT_TRANS_TABLES'",
    "'NO_UNSIGNED_SUBTRACTION,ONLY_FULL_GROUP_BY'",
];
const ISOLATION_LEVELS: &[&str] = &["'READ-COMMITTED'", "'READ-COMMITTED'", "'SERIALIZABLE'"];

/// Each variable, the percentage of seeds that change it, and its values. A server refuses the variables
/// that its version lacks.
const VARIABLES: &[(&str, usize, &[&str])] = &[
    ("time_zone", 50, TIME_ZONES),
    ("sql_mode", 60, SQL_MODES),
    ("transaction_isolation", 30, ISOLATION_LEVELS),
    ("tx_isolation", 30, ISOLATION_LEVELS),
    ("div_precision_increment", 15, &["2", "8"]),
    ("default_week_format", 15, &["1", "3"]),
    ("group_concat_max_len", 15, &["16", "100000"]),
    ("lc_time_names", 5, &["'de_DE'"]),
    ("auto_increment_increment", 15, &["2", "5"]),
    ("explicit_defaults_for_timestamp", 10, &["OFF", "ON"]),
    ("event_scheduler", 50, &["ON", "ON", "OFF"]),
    ("binlog_row_metadata", 40, &["'FULL'"]),
    ("binlog_checksum", 15, &["'NONE'"]),
    ("binlog_rows_query_log_events", 15, &["ON"]),
    ("binlog_transaction_compression", 15, &["ON"]),
    ("log_bin_compress", 15, &["ON"]),
    ("max_binlog_size", 15, &["8192"]),
    ("sql_generate_invisible_primary_key", 10, &["ON"]),
    ("show_gipk_in_create_table_and_information_schema", 20, &["OFF"]),
    ("sql_quote_show_create", 5, &["OFF"]),
    ("binlog_format", 4, &["'MIXED'"]),
    ("binlog_row_image", 4, &["'MINIMAL'", "'NOBLOB'"]),
    ("binlog_row_value_options", 4, &["'PARTIAL_JSON'"]),
];

/// The statements that remove the table filter, in the syntax of MySQL and of MariaDB.
pub(super) const REMOVE_FILTER: [&str; 2] = [
    "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ()",
    "SET GLOBAL replicate_wild_ignore_table = ''",
];
const ADD_FILTER: [&str; 2] = [
    "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('shop.t%')",
    "SET GLOBAL replicate_wild_ignore_table = 'shop.t%'",
];
/// The statements that undo a cut-over, in the syntax of each version.
const END_REPLICATION: &str = "STOP REPLICA; STOP SLAVE; RESET REPLICA ALL; RESET SLAVE ALL; \
    CHANGE REPLICATION FILTER REPLICATE_DO_DB = (), REPLICATE_WILD_DO_TABLE = (); \
    SET GLOBAL replicate_do_db = ''; SET GLOBAL read_only = OFF; RESET PERSIST; \
    RESET BINARY LOGS AND GTIDS; RESET MASTER; SET GLOBAL enforce_gtid_consistency = ON; \
    SET GLOBAL gtid_mode = OFF_PERMISSIVE; SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = ON";

pub(super) struct SourceServer {
    server: Server,
    pub version: String,
}

impl SourceServer {
    pub(super) async fn start(program: &Path) -> Result<SourceServer, String> {
        let (server, _) = Server::peer_with(Some(program), PeerMode::MigrationSource).await?;
        let version = Client::new(server.place.clone()).run("SELECT VERSION()").await;
        let version = version.into_rows()?.into_iter().flatten().flatten().collect();
        Ok(SourceServer { server, version })
    }

    pub(super) fn endpoint(&self) -> &ServerEndpoint {
        &self.server.place
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.version.contains("MariaDB")
    }

    /// Restores the default settings and the accounts, and empties the databases `shop` and `staging`.
    pub(super) async fn reset(&self) -> Result<(), String> {
        let mut client = Client::new(self.endpoint().clone());
        for sql in END_REPLICATION.split("; ").chain(REMOVE_FILTER) {
            client.run(sql).await;
        }
        for (name, ..) in VARIABLES {
            client.run(&format!("SET GLOBAL {name} = DEFAULT")).await;
        }
        let additional = if self.is_mariadb() {
            ", READ_ONLY ADMIN"
        } else {
            ""
        };
        let script = format!(
            "SET GLOBAL binlog_format = 'ROW'; SET GLOBAL log_bin_trust_function_creators = ON; \
             SET foreign_key_checks = 0; DROP DATABASE IF EXISTS shop; DROP DATABASE IF EXISTS staging; \
             CREATE DATABASE shop; CREATE DATABASE staging; DROP USER IF EXISTS app, mover, root@'%'; \
             CREATE USER mover IDENTIFIED BY '{PASSWORD}'; GRANT {PRIVILEGES}{additional} ON *.* TO mover"
        );
        for sql in script.split("; ").chain(APPLICATION_ACCOUNT) {
            client
                .run(sql)
                .await
                .into_rows()
                .map_err(|error| format!("{sql}: {error}"))?;
        }
        Ok(())
    }
}

/// Returns the statements that give a server random global settings.
pub(super) fn settings(rng: &mut OracleRng) -> Vec<String> {
    let mut statements = Vec::new();
    for (name, share, values) in VARIABLES {
        if rng.percent(*share) {
            statements.push(format!("SET GLOBAL {name} = {}", rng.pick(values)));
        }
    }
    if rng.percent(35) {
        let modes = &["ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF"][..rng.between(2, 3)];
        statements.extend(modes.iter().map(|mode| format!("SET GLOBAL gtid_mode = {mode}")));
        statements.push("SET GLOBAL enforce_gtid_consistency = OFF".into());
    }
    if rng.percent(5) {
        statements.extend(ADD_FILTER.map(String::from));
    }
    statements
}
