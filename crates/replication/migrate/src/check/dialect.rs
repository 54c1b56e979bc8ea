//! Finds the columns and keys of a MariaDB source whose values are copied exactly, but mean something else in MySQL's dialect.

use ilmenite_error::Result;
use ilmenite_types::GeometryType;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::findings::{Findings, unless_refused};
use crate::job::{ObjectName, Severity};
use crate::source_server::{Flavor, cell, query};
use crate::sql_text::{literal, name};

const SHORTENED_KEY: &str = "this unique key covers only a prefix of each TEXT or BLOB column here, of 768 characters \
    divided by the number of the key's columns, so values that differ only after it are duplicates; check that the \
    application writes none";
const OMITTED_KEY: &str = "this ordinary key on a geometry column does not exist here";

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
        for (key, is_unique) in rewritten_keys(source, database, &types).await? {
            match is_unique {
                true => differs(findings, key, SHORTENED_KEY),
                false => findings.add(Severity::Warning, key, OMITTED_KEY),
            }
        }
        let sql = format!(
            "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS \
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
            let sql = format!(
                "SHOW INDEX FROM {} WHERE Index_type = 'SPATIAL' AND Column_name = {}",
                table.quoted(),
                literal(&field)
            );
            if !query(source, &sql).await?.is_empty() {
                let message = "queries do not use its SPATIAL index here, because the column has no SRID attribute; add one \
                               with ALTER TABLE when the migration has ended";
                findings.add(Severity::Warning, &column, message);
            }
        }
    }
    Ok(())
}

/// Reports the tables in which MariaDB would look for a changed row by a hash key. That needs the key's hidden column,
/// which this server does not log.
pub(crate) async fn check_reverse(
    job: &JobContext,
    source: &mut Conn,
    findings: &mut Findings,
) -> Result<()> {
    if job.source.flavor != Flavor::MariaDb {
        return Ok(());
    }
    for database in &job.request.databases {
        let sql = format!(
            "SELECT TABLE_NAME FROM information_schema.STATISTICS JOIN information_schema.TABLES \
             USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA = {} AND ENGINE <> 'MEMORY' GROUP BY 1 \
             HAVING MAX(INDEX_TYPE = 'HASH') AND NOT MAX(INDEX_NAME = 'PRIMARY') ORDER BY 1",
            literal(database)
        );
        for row in query(source, &sql).await? {
            let message = "the old server could not follow changes of this table, which has a unique hash key and no \
                           primary key; add a primary key on the source, or use --no-reverse";
            findings.add(
                Severity::Obstacle,
                format!("{database}.{}", cell(&row, 0)),
                message,
            );
        }
    }
    Ok(())
}

/// Returns the names of the keys that `definitions::mariadb_keys` rewrites, and whether they are unique.
async fn rewritten_keys(
    source: &mut Conn,
    database: &str,
    geometry_types: &str,
) -> Result<Vec<(String, bool)>> {
    let sql = format!(
        "SELECT DISTINCT TABLE_NAME, INDEX_NAME, NON_UNIQUE FROM information_schema.STATISTICS \
         JOIN information_schema.COLUMNS USING (TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME) WHERE TABLE_SCHEMA = {} \
         AND IF(NON_UNIQUE, INDEX_TYPE = 'BTREE' AND DATA_TYPE IN ({geometry_types}, 'geometrycollection'), \
         SUB_PART IS NULL AND DATA_TYPE REGEXP '^(medium|long)?(text|blob)') ORDER BY 1, 2",
        literal(database)
    );
    let rows = query(source, &sql).await?;
    let key = |row| {
        (
            format!("{database}.{}.{}", cell(row, 0), cell(row, 1)),
            cell(row, 2) == "0",
        )
    };
    Ok(rows.iter().map(key).collect())
}
