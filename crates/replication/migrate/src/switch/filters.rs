//! Finds the settings with which the old server would skip changes without an error.

use std::collections::BTreeMap;

use ilmenite_error::Result;

use super::old_server::OldServer;
use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::source_server::{Flavor, cell, query};

/// The filters, by their names in SHOW REPLICA STATUS. MariaDB also has variables of these names.
const FILTERS: [&str; 10] = [
    "Replicate_Do_DB",
    "Replicate_Ignore_DB",
    "Replicate_Do_Table",
    "Replicate_Ignore_Table",
    "Replicate_Wild_Do_Table",
    "Replicate_Wild_Ignore_Table",
    "Replicate_Rewrite_DB",
    "Replicate_Ignore_Server_Ids",
    "Replicate_Do_Domain_Ids",
    "Replicate_Ignore_Domain_Ids",
];
/// The variables that change how events are applied, each with its harmless value. MySQL 8 has each of them
/// under a second name, with `replica` for `slave`.
const APPLIER_MODES: [(&str, &str); 4] = [
    ("slave_skip_errors", "OFF"),
    ("slave_exec_mode", "STRICT"),
    ("sql_slave_skip_counter", "0"),
    ("slave_run_triggers_for_rbr", "NO"),
];

/// Reports the filters and modes that would make the reverse stream incomplete.
pub(super) async fn check_applier(
    context: &JobContext,
    old: &mut OldServer<'_>,
    findings: &mut Findings,
) -> Result<()> {
    let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE '%replica%' OR Variable_name LIKE '%slave%'";
    let shown = query(&mut old.conn, sql).await?;
    let mut values: BTreeMap<String, String> = shown.iter().map(|row| (cell(row, 0), cell(row, 1))).collect();
    for (name, harmless) in APPLIER_MODES {
        let found = values
            .get_key_value(&name.replace("slave", "replica"))
            .or(values.get_key_value(name));
        if let Some((name, value)) = found.filter(|(_, value)| !value.is_empty() && *value != harmless) {
            findings.obstacle(format!(
                "{name} is {value} on the old server, so it could silently differ from this server; set it \
                 to {harmless} there"
            ));
        }
    }
    if let Some(row) = old.replica_row().await? {
        values.extend(FILTERS.map(|name| (name.to_lowercase(), cell(&row, name))));
    } else if context.source.flavor == Flavor::MySql {
        let sql = "SELECT LOWER(FILTER_NAME), FILTER_RULE FROM performance_schema.replication_applier_global_filters";
        match unless_refused(query(&mut old.conn, sql).await)? {
            Some(rows) => values.extend(rows.iter().map(|row| (cell(row, 0), cell(row, 1)))),
            None => findings.warning(
                "the source's replication filters cannot be read in advance, which needs MySQL 8 and SELECT \
                 on performance_schema.*; a cut-over is reverted if it finds any",
            ),
        }
    }
    for name in FILTERS.map(str::to_lowercase) {
        let Some(rule) = values.get(&name).filter(|rule| !rule.is_empty()) else {
            continue;
        };
        let is_listed = |database: &String| format!(",{rule},").contains(&format!(",{database},"));
        if name != "replicate_do_db" || !context.request.databases.iter().all(is_listed) {
            findings.obstacle(format!(
                "the old server has the replication filter {} = {rule}, so it could skip writes; remove the \
                 filter there, and from its configuration file",
                name.replace('_', "-")
            ));
        }
    }
    Ok(())
}

/// Reports the filters of the old server's own log. They select a schema change by the client's current
/// database, so they can omit one even if they pass all migrated databases.
pub(super) async fn check_log(
    context: &JobContext,
    old: &mut OldServer<'_>,
    findings: &mut Findings,
) -> Result<()> {
    let sql = match context.source.is_mysql_since((8, 2, 0)) {
        true => "SHOW BINARY LOG STATUS",
        false => "SHOW MASTER STATUS",
    };
    for row in query(&mut old.conn, sql).await? {
        for (column, option) in [
            ("Binlog_Do_DB", "binlog-do-db"),
            ("Binlog_Ignore_DB", "binlog-ignore-db"),
        ] {
            let rule = cell(&row, column);
            if !rule.is_empty() {
                findings.obstacle(format!(
                    "the old server has the filter {option} = {rule}, so its log can omit statements such \
                     as TRUNCATE; restart it without the option"
                ));
            }
        }
    }
    Ok(())
}
