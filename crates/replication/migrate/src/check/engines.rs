//! Finds the tables that a job cannot follow because of their engines, or that it must lock for their copy.

use ilmenite_error::Result;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::job::{ObjectName, Severity};
use crate::source_server::{cell, query};
use crate::sql_text::literal;

/// The size of the largest table whose lock counts as brief.
const MAX_LOCKED_BYTES: u64 = 128 << 20;
/// The engines that store no rows of their own.
const INDIRECT_ENGINES: [&str; 5] = ["BLACKHOLE", "CONNECT", "FEDERATED", "MRG_MYISAM", "SPIDER"];

pub(super) async fn check(job: &JobContext, source: &mut Conn, findings: &mut Findings) -> Result<()> {
    for database in &job.request.databases {
        let of = literal(database);
        let sql = format!(
            "SELECT TABLE_NAME, ENGINE, DATA_LENGTH FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {of} AND TABLE_TYPE = 'BASE TABLE' AND ENGINE <> 'InnoDB'"
        );
        for row in query(source, &sql).await? {
            let (table, engine) = (ObjectName::new(database, cell(&row, 0)), cell(&row, 1));
            if INDIRECT_ENGINES.contains(&&*engine.to_uppercase()) {
                let message = format!(
                    "the binary log does not describe the rows of a table with the engine {engine}; drop the \
                     table or convert it to InnoDB"
                );
                findings.add(Severity::Obstacle, table, message);
                continue;
            }
            let message =
                format!("unlike with the engine {engine}, a rollback or an error undoes its changes here");
            findings.add(Severity::Warning, &table, message);
            let keys = unless_refused(query(source, &format!("SHOW INDEX FROM {}", table.quoted())).await)?;
            if keys.is_none_or(|keys| keys.iter().any(|key| cell(key, "Key_name") == "PRIMARY")) {
                continue;
            }
            let (severity, consequence) = match cell(&row, 2).parse().unwrap_or(0_u64) > MAX_LOCKED_BYTES {
                true => (Severity::Error, "would wait too long for its copy"),
                false => (Severity::Warning, "wait while it is copied or verified"),
            };
            let message = format!(
                "the table has no primary key and the engine {engine} has no snapshots, so its writers \
                 {consequence}; convert it to InnoDB or give it a primary key"
            );
            findings.add(severity, table, message);
        }
    }
    Ok(())
}
