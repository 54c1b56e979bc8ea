//! Compares the tables and stored programs of one database between the servers of a chain.

use super::programs::SEARCH;
use super::topology::{Endpoints, rows};
use crate::client::{Row, ServerEndpoint};

/// Returns the number of tables on the source, and a description of each difference.
pub(super) async fn compare(endpoints: &Endpoints, database: &str) -> Result<(usize, Vec<String>), String> {
    let names = tables(&endpoints.source, database).await?;
    // Views are compared only by name, because a random view may have no single right result.
    let base = names.iter().filter_map(|name| name.strip_prefix("BASE TABLE "));
    let base: Vec<&str> = base.collect();
    let is_old = !rows(&endpoints.source, "SELECT 1 FROM DUAL WHERE VERSION() LIKE '5.%'")
        .await?
        .is_empty();
    let mut differences = Vec::new();
    for (server, place) in [
        ("Ilmenite", &endpoints.middle),
        ("the replica", &endpoints.replica),
    ] {
        let found = tables(place, database).await?;
        if found != names {
            differences.push(format!("{server} has the tables {found:?} instead of {names:?}"));
            continue;
        }
        for query in program_queries(database, base.contains(&"doc")) {
            let (expected, found) = (rows(&endpoints.source, &query).await?, rows(place, &query).await?);
            if found != expected {
                differences.push(format!("{query}: {server} has {found:?} instead of {expected:?}"));
            }
        }
        for table in &base {
            let expected = contents(&endpoints.source, database, table, is_old).await?;
            let found = contents(place, database, table, is_old).await?;
            if found != expected {
                differences.push(format!(
                    "table {table}: only the source has {:?}, only {server} has {:?}",
                    surplus(&expected, &found),
                    surplus(&found, &expected)
                ));
            }
        }
    }
    for table in &base {
        let check = format!("ADMIN CHECK TABLE {database}.{table}");
        differences.extend(rows(&endpoints.middle, &check).await.err());
    }
    Ok((base.len(), differences))
}

/// Returns the queries that show the stored programs and the FULLTEXT indexes.
fn program_queries(database: &str, has_documents: bool) -> Vec<String> {
    let listings = [
        (
            "trigger",
            "action_timing, event_manipulation, action_order, action_statement",
        ),
        ("routine", "routine_definition, routine_comment"),
        ("event", "event_definition, event_comment, starts"),
    ];
    let listing = |(kind, columns): (&str, &str)| {
        format!(
            "SELECT {kind}_name, definer, {columns} FROM information_schema.{kind}s \
             WHERE {kind}_schema = '{database}' ORDER BY 1"
        )
    };
    let search = has_documents.then(|| format!("SELECT id FROM {database}.doc {SEARCH}"));
    listings.into_iter().map(listing).chain(search).collect()
}

/// Returns the type and the name of each table and view.
async fn tables(place: &ServerEndpoint, database: &str) -> Result<Vec<String>, String> {
    let list = format!(
        "SELECT CONCAT(table_type, ' ', table_name) FROM information_schema.tables \
         WHERE table_schema = '{database}'"
    );
    let mut names: Vec<String> = rows(place, &list)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    names.sort();
    Ok(names)
}

/// Returns a table's columns and rows, sorted. With `as_mysql_5`, a JSON double such as `1.0` is written as
/// `1`, which is how MySQL 5.7 prints the same stored value.
async fn contents(
    place: &ServerEndpoint,
    database: &str,
    table: &str,
    as_mysql_5: bool,
) -> Result<Vec<Row>, String> {
    let columns = format!(
        "SELECT column_name, ordinal_position, is_nullable, data_type FROM information_schema.columns \
         WHERE table_schema = '{database}' AND table_name = '{table}' ORDER BY ordinal_position"
    );
    let mut all = rows(place, &columns).await?;
    let selected = all.iter().map(|column| {
        let name = column[0].as_deref().unwrap_or_default();
        match as_mysql_5 && column[3].as_deref() == Some("json") {
            true => format!("REPLACE(`{name}`, '.0', '')"),
            false => format!("`{name}`"),
        }
    });
    let selected = selected.collect::<Vec<_>>().join(", ");
    all.extend(rows(place, &format!("SELECT {selected} FROM {database}.{table}")).await?);
    all.sort();
    Ok(all)
}

/// Returns the rows that `one` has more often than `other`.
pub(crate) fn surplus<'a>(one: &'a [Row], other: &[Row]) -> Vec<&'a Row> {
    let count = |rows: &[Row], row: &Row| rows.iter().filter(|each| *each == row).count();
    let is_surplus = |row: &&Row| count(one, row) > count(other, row);
    one.iter().filter(is_surplus).collect()
}
