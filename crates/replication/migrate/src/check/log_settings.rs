//! Checks that the source writes a log that can be followed, and that the account may read it.

use ilmenite_error::Result;
use mysql_async::Conn;

use super::has_global_privilege;
use crate::context::JobContext;
use crate::findings::Findings;
use crate::job::{Severity, is_about_object};
use crate::settings::Variables;
use crate::source_server::{Flavor, cell, execute, query};

/// The retention below which an outage of this server could outlast the source's log.
const SHORT_RETENTION_SECONDS: f64 = 86_400.0;

pub(super) async fn check(
    job: &JobContext,
    source: &mut Conn,
    grants: &[String],
    findings: &mut Findings,
) -> Result<()> {
    let flavor = job.source.flavor;
    if flavor == Flavor::TiDb {
        findings.add(
            Severity::Error,
            "",
            "TiDB has no MySQL binary log; migrate without --follow",
        );
        return Ok(());
    }
    let variables = Variables::read(source).await?;
    check_variables(&variables, findings);
    if variables.get("log_bin") != "ON" {
        return Ok(());
    }
    let (log_status, replicas, replica_status) = match job.source.is_mysql_since((8, 2, 0)) {
        true => ("SHOW BINARY LOG STATUS", "SHOW REPLICAS", "SHOW REPLICA STATUS"),
        false => ("SHOW MASTER STATUS", "SHOW SLAVE HOSTS", "SHOW SLAVE STATUS"),
    };
    let problem = "cannot read the position of the log; grant REPLICATION CLIENT to the source account";
    let status = findings.attempt(query(source, log_status).await, Severity::Error, "", problem)?;
    if let Some(status) = status.iter().flatten().next() {
        let (only, ignored) = (cell(status, "Binlog_Do_DB"), cell(status, "Binlog_Ignore_DB"));
        for database in job
            .request
            .databases
            .iter()
            .filter(|database| !is_logged(database, &only, &ignored))
        {
            let message = "the source does not log this database; change binlog-do-db or binlog-ignore-db";
            findings.add(Severity::Error, database, message);
        }
    }
    let problem = "cannot read the log; grant REPLICATION SLAVE to the source account";
    if flavor != Flavor::MariaDb {
        findings.attempt(execute(source, replicas).await, Severity::Error, "", problem)?;
    } else if !has_global_privilege(grants, &["REPLICATION SLAVE", "REPLICATION REPLICA"]) {
        // MariaDB has no statement that needs the same privilege as a dump.
        findings.add(Severity::Error, "", problem);
    }
    if flavor != Flavor::Ilmenite && variables.get("log_slave_updates") == "OFF" {
        let message = "does not log the changes that it replicates; turn log_slave_updates on";
        match query(source, replica_status).await {
            Ok(channels) if channels.is_empty() => {}
            Ok(_) => findings.add(
                Severity::Error,
                "",
                format!("the source is a replica and {message}"),
            ),
            Err(error) if is_about_object(&error) => {
                findings.add(
                    Severity::Warning,
                    "",
                    format!("if the source is a replica, it {message}"),
                );
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn check_variables(variables: &Variables, findings: &mut Findings) {
    if variables.get("log_bin") != "ON" {
        return findings.add(
            Severity::Error,
            "",
            "the source has no binary log; restart it with --log-bin",
        );
    }
    for (name, needed) in [
        ("binlog_format", "ROW"),
        ("binlog_row_image", "FULL"),
        ("binlog_row_value_options", ""),
    ] {
        let value = variables.get(name);
        if !value.is_empty() && value != needed {
            let message = format!(
                "{name} is {value} on the source; run SET GLOBAL {name} = '{needed}' there, and \
                 reconnect its clients"
            );
            findings.add(Severity::Error, "", message);
        }
    }
    if !matches!(variables.get("gtid_mode").as_str(), "" | "ON") {
        let message = "gtid_mode is not ON, so the migration cannot continue after a failover of the source";
        findings.add(Severity::Warning, "", message);
    }
    let number = |name: &str| {
        variables
            .get(name)
            .parse()
            .ok()
            .filter(|number: &f64| *number > 0.0)
    };
    let retention =
        number("binlog_expire_logs_seconds").or(number("expire_logs_days").map(|days| days * 86_400.0));
    if let Some(seconds) = retention.filter(|seconds| *seconds < SHORT_RETENTION_SECONDS) {
        let message = format!(
            "the source keeps its log for only {seconds:.0} seconds, so a longer interruption would end the \
             migration; raise binlog_expire_logs_seconds"
        );
        findings.add(Severity::Warning, "", message);
    }
    if variables.get("basedir").starts_with("/RDSDBBIN") {
        let message = "Amazon RDS deletes the log as soon as it can, unless you have run \
                       CALL mysql.rds_set_configuration('binlog retention hours', 168)";
        findings.add(Severity::Warning, "", message);
    }
}

/// Applies the source's `binlog-do-db` and `binlog-ignore-db` lists. The second counts only without the
/// first.
fn is_logged(database: &str, only: &str, ignored: &str) -> bool {
    let lists = |list: &str| list.split(',').any(|listed| listed == database);
    if only.is_empty() {
        !lists(ignored)
    } else {
        lists(only)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_lose_changes_are_errors_and_risky_ones_are_warnings() {
        for (settings, expected) in [
            (
                "binlog_format=ROW binlog_row_image=FULL gtid_mode=ON expire_logs_days=0",
                None,
            ),
            (
                "log_bin=OFF binlog_format=MIXED",
                Some((Severity::Error, "--log-bin")),
            ),
            (
                "binlog_format=MIXED",
                Some((Severity::Error, "binlog_format = 'ROW'")),
            ),
            (
                "binlog_row_image=minimal",
                Some((Severity::Error, "binlog_row_image = 'FULL'")),
            ),
            (
                "binlog_row_value_options=PARTIAL_JSON",
                Some((Severity::Error, "options = ''")),
            ),
            ("gtid_mode=OFF_PERMISSIVE", Some((Severity::Warning, "failover"))),
            (
                "binlog_expire_logs_seconds=600",
                Some((Severity::Warning, "600 seconds")),
            ),
            (
                "binlog_expire_logs_seconds=0 expire_logs_days=0.5",
                Some((Severity::Warning, "43200 seconds")),
            ),
            (
                "basedir=/rdsdbbin/mysql/",
                Some((Severity::Warning, "retention hours")),
            ),
        ] {
            let pairs = ["log_bin=ON"].into_iter().chain(settings.split(' '));
            let pairs = pairs.filter_map(|pair| pair.split_once('='));
            let mut findings = Findings::default();
            check_variables(
                &Variables(pairs.map(|(name, value)| (name.into(), value.into())).collect()),
                &mut findings,
            );
            assert_eq!(findings.0.len(), usize::from(expected.is_some()), "{settings}");
            if let Some((severity, text)) = expected {
                assert!(
                    findings.0[0].severity == severity && findings.0[0].message.contains(text),
                    "{settings}"
                );
            }
        }
    }

    #[test]
    fn a_database_that_the_source_filters_is_not_logged() {
        assert!(
            is_logged("shop", "", "")
                && is_logged("shop", "a,shop", "shop")
                && is_logged("shop", "", "shop2")
        );
        assert!(!is_logged("shop", "a", "") && !is_logged("shop", "", "a,shop"));
    }
}
