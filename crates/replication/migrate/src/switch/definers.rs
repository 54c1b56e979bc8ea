//! Checks that the definers of views and stored programs have accounts on the server that is about to take the
//! writes. A trigger without one makes every write to its table fail.

use ilmenite_auth::AccountKey;
use ilmenite_error::Result;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::job::{MigrationJob, ObjectName, Severity};
use crate::settings::database_list;
use crate::source_server::{Flavor, cell, query, value};

/// The tables of `information_schema` with definers, each with the prefix of its name columns and the
/// condition under which the definer is used.
const KINDS: [(&str, &str, &str); 4] = [
    ("TRIGGERS", "TRIGGER", "TRUE"),
    ("EVENTS", "EVENT", "TRUE"),
    ("ROUTINES", "ROUTINE", "SECURITY_TYPE = 'DEFINER'"),
    ("VIEWS", "TABLE", "SECURITY_TYPE = 'DEFINER'"),
];

/// Returns the old server's objects that run as their definer, each with that definer as `user@host`.
pub(super) async fn list(context: &JobContext, old: &mut Conn) -> Result<Vec<(ObjectName, String)>> {
    let (databases, mut objects) = (database_list(context), Vec::new());
    for (table, prefix, condition) in KINDS {
        let sql = format!(
            "SELECT {prefix}_SCHEMA, {prefix}_NAME, DEFINER FROM information_schema.{table} \
             WHERE {prefix}_SCHEMA IN ({databases}) AND {condition}"
        );
        for row in query(old, &sql).await? {
            objects.push((ObjectName::new(cell(&row, 0), cell(&row, 1)), cell(&row, 2)));
        }
    }
    Ok(objects)
}

/// Reports the definers that have no account here, and that are not among the accounts `to_be_copied`.
pub(super) async fn check_here(
    context: &JobContext,
    old: &mut Conn,
    to_be_copied: &[AccountKey],
    findings: &mut Findings,
) -> Result<()> {
    for (object, definer) in list(context, old).await? {
        let (user, host) = definer.rsplit_once('@').unwrap_or((&definer, "%"));
        let will_exist = to_be_copied.iter().any(|(copied, _)| copied == user);
        if !will_exist && context.services.accounts().definer(user, host).is_none() {
            let message =
                format!("its definer {definer} does not exist here; create the account with its privileges");
            findings.add(Severity::Obstacle, object, message);
        }
    }
    Ok(())
}

/// Reports the definers that have appeared since the cut-over, and that have no account on the old server.
pub(super) async fn check_on_old_server(
    context: &JobContext,
    job: &MigrationJob,
    old: &mut Conn,
    findings: &mut Findings,
) -> Result<()> {
    let own = value(old, "SELECT CURRENT_USER()").await?;
    let accounts = unless_refused(query(old, "SELECT CONCAT(User, '@', Host) FROM mysql.user").await)?;
    let unlocking = match context.source.flavor {
        Flavor::MariaDb => "",
        _ => " (turn super_read_only off meanwhile, but leave read_only on)",
    };
    for (object, definer) in list(context, old).await? {
        let message = match &accounts {
            _ if definer == own || job.switch.definers.contains(&definer) => continue,
            Some(rows) if rows.iter().any(|row| cell(row, 0) == definer) => continue,
            Some(_) => format!(
                "its definer {definer} does not exist on the old server; create the object again with another \
                 definer, or create the account there{unlocking}"
            ),
            None => format!(
                "cannot check that its definer {definer} exists on the old server; grant SELECT on mysql.* \
                 to the source account{unlocking}"
            ),
        };
        findings.add(Severity::Obstacle, object, message);
    }
    Ok(())
}
