//! Finds the columns of a MariaDB source whose values are copied exactly, but mean something else in MySQL's dialect.

use ilmenite_error::Result;
use ilmenite_types::GeometryType;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::job::{ObjectName, Severity};
use crate::source_server::{Flavor, cell, query};
use crate::sql_text::{literal, name};

/// Reports each such column as an obstacle, or as a warning if the user has accepted the differences.
pub(crate) async fn check(
    job: &JobContext,
    source: &mut Conn,
    are_accepted: bool,
    findings: &mut Findings,
) -> Result<()> {
    if job.source.flavor != Flavor::MariaDb {
        return Ok(());
    }
    let differs = |findings: &mut Findings, column: String, message: &str| match are_accepted {
        true => findings.add(Severity::Warning, column, message),
        false => findings.add(
            Severity::Obstacle,
            column,
            format!("{message}, and then cut over with --accept-differences"),
        ),
    };
    let types = GeometryType::ALL.map(|kind| literal(kind.name())).join(", ");
    for database in &job.request.databases {
        let of = literal(database);
        // MariaDB treats a text column with this constraint as JSON, however it was declared.
        let sql = format!(
            "SELECT TABLE_NAME, CONSTRAINT_NAME FROM information_schema.CHECK_CONSTRAINTS \
             WHERE CONSTRAINT_SCHEMA = {of} AND LEVEL = 'Column' AND CHECK_CLAUSE LIKE 'json\\_valid(%' ORDER BY 1, 2"
        );
        let checks = unless_refused(query(source, &sql).await)?;
        if checks.is_none() {
            let message =
                "the source does not list its JSON columns, which are plain text here; check their queries";
            differs(findings, database.clone(), message);
        }
        for row in checks.into_iter().flatten() {
            let message = "this JSON column is plain text here, so JSON_OBJECT, JSON_ARRAY and their aggregates quote its \
                           values, and JSON_VALUE returns 'true' instead of 1; wrap it in JSON_EXTRACT(column, '$') in those \
                           calls, and check comparisons with booleans";
            differs(
                findings,
                format!("{database}.{}.{}", cell(&row, 0), cell(&row, 1)),
                message,
            );
        }
        let sql = format!(
            "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_KEY FROM information_schema.COLUMNS \
             JOIN information_schema.TABLES USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA = {of} \
             AND TABLE_TYPE = 'BASE TABLE' AND DATA_TYPE IN ({types}, 'geometrycollection') ORDER BY 1, 2"
        );
        for row in query(source, &sql).await? {
            let (table, field) = (ObjectName::new(database, cell(&row, 0)), cell(&row, 1));
            let column = format!("{table}.{field}");
            let sql = format!(
                "SELECT DISTINCT ST_SRID({}) AS srid FROM {} HAVING srid >= 0",
                name(&field),
                table.quoted()
            );
            let Some(rows) = unless_refused(query(source, &sql).await)? else {
                let message = "the source does not show this column's SRIDs; check that none is geographic";
                differs(findings, column, message);
                continue;
            };
            let srids = Vec::from_iter(rows.iter().filter_map(|row| cell(row, 0).parse::<u32>().ok()));
            if let Some(srid) = srids
                .iter()
                .find(|srid| !ilmenite_spatial::is_planar_srid(**srid))
            {
                let message = format!(
                    "MariaDB treats its SRID {srid} as a plane, but here the system's own rules apply: in 4326, text has \
                     the latitude first, ST_X and ST_Y are swapped, and distances are in metres; either use SRID 0 on the \
                     source and in the application, or adapt the application's queries"
                );
                differs(findings, column.clone(), &message);
            } else if srids.is_empty() {
                let message = "this geometry column has no values yet; if the application gives them a geographic SRID such \
                               as 4326, their coordinates are swapped here";
                findings.add(Severity::Warning, &column, message);
            }
            if !cell(&row, 2).is_empty() {
                let message = "queries do not use its SPATIAL index here, because the column has no SRID attribute; add one \
                               with ALTER TABLE when the migration has ended";
                findings.add(Severity::Warning, &column, message);
            }
        }
    }
    Ok(())
}
