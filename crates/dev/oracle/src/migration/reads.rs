//! Compares the results that clients read from the two servers.
//!
//! Rows are read with the binary protocol, which carries the bits of floating-point numbers. Strings are read
//! as hexadecimal bytes, so that no character set conversion can hide a difference.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::WRITE_PROBE;
use super::transcript::Side;
use crate::chain::contents::surplus;
use crate::chain::programs::SEARCH;
use crate::client::{Client, Outcome, Row};

const ILLEGAL_MIX_OF_COLLATIONS: u16 = 1267;
const SHOWN_ROWS: usize = 3;
const BASE_COLUMNS: &str = "SELECT table_name, column_name, data_type \
    FROM information_schema.columns WHERE table_schema = 'shop' AND table_name NOT LIKE 'v%' \
    ORDER BY ordinal_position";
/// Selects the rows of [`SEARCH`] without the FULLTEXT index.
const SEARCH_BY_SCAN: &str = "SELECT id FROM shop.doc WHERE (title LIKE '%apple%' OR title LIKE '%caf%') \
    AND title NOT LIKE '%melon%'";
const VIEWS: &str = "SELECT table_name FROM information_schema.views WHERE table_schema = 'shop'";
const FUNCTIONS: &str = "SELECT routine_name FROM information_schema.routines WHERE routine_schema = 'shop' \
    AND routine_type = 'FUNCTION' AND routine_name LIKE 'f%'";
const DEFINITIONS: [&str; 7] = [
    "SELECT table_name, table_type FROM information_schema.tables WHERE table_schema = 'shop'",
    "SELECT table_name, column_name, ordinal_position, is_nullable, data_type, column_type LIKE '%unsigned%', \
     IF(data_type LIKE '%char', character_maximum_length, 0), REPLACE(collation_name, 'mb3', '') \
     FROM information_schema.columns WHERE table_schema = 'shop' AND table_name NOT LIKE 'v%'",
    "SELECT table_name, index_name, non_unique, seq_in_index, column_name \
     FROM information_schema.statistics WHERE table_schema = 'shop'",
    "SELECT table_name, referenced_table_name, REPLACE(update_rule, 'NO ACTION', 'RESTRICT'), \
     REPLACE(delete_rule, 'NO ACTION', 'RESTRICT') FROM information_schema.referential_constraints \
     WHERE constraint_schema = 'shop'",
    "SELECT trigger_name, event_object_table, action_timing, event_manipulation, action_order \
     FROM information_schema.triggers WHERE trigger_schema = 'shop'",
    "SELECT routine_name, routine_comment FROM information_schema.routines WHERE routine_schema = 'shop'",
    "SELECT event_name, event_definition, starts FROM information_schema.events WHERE event_schema = 'shop'",
];
/// The queries whose results depend on global settings, or on which server runs the events.
const SETTING_PROBES: [&str; 5] = [
    "SELECT FROM_UNIXTIME(1600000000), 1 / 3, WEEK('2021-01-03'), MONTHNAME('2021-01-03')",
    "SELECT '1' || '0', LENGTH('a\\\\b'), @@group_concat_max_len, @@auto_increment_increment",
    "SELECT CAST(0 AS UNSIGNED) - 1",
    "SELECT \"quoted\"",
    "SELECT event_name FROM information_schema.events WHERE event_schema = 'shop' AND status = 'ENABLED' \
     AND @@event_scheduler IN ('ON', '1') ORDER BY 1",
];

/// Returns the outcomes of statements that show how a primary treats a new connection of the application.
pub(super) async fn behaviour(primary: &Side) -> Vec<String> {
    let mut client = primary.client("app");
    client.greet(vec!["USE shop".into()]);
    let mut outcomes = Vec::new();
    for sql in SETTING_PROBES.into_iter().chain(WRITE_PROBE) {
        let outcome = match sql.starts_with("SELECT") {
            true => client.execute(sql, Vec::new()).await,
            false => client.run(sql).await,
        };
        outcomes.push(match outcome {
            Outcome::Error { code, .. } => format!("{sql}: error {code}"),
            other => format!("{sql}: {:?}", other.into_rows()),
        });
    }
    let mut isolation = client.run("SELECT @@transaction_isolation").await.into_rows();
    if isolation.is_err() {
        isolation = client.run("SELECT @@tx_isolation").await.into_rows();
    }
    outcomes.push(format!("isolation level: {isolation:?}"));
    outcomes
}

#[derive(Default)]
pub(super) struct Comparison {
    /// A description of each query whose results differ.
    pub differences: Vec<String>,
    /// The causes of the known differences, in the words with which `--check` must warn about them.
    pub required_warnings: BTreeSet<String>,
    /// Whether the old server's FULLTEXT index contradicts its own rows.
    pub has_stale_index: bool,
}

/// Runs the same queries on both servers. Neither server may be applying changes.
pub(super) async fn compare(old: &Side, new: &Side, source_version: &str) -> Result<Comparison, String> {
    let (mut old, mut new) = (reader(old).await, reader(new).await);
    let mut found = Comparison::default();
    for Query {
        sql,
        required_warning,
    } in queries(&mut old, source_version).await?
    {
        let (expected, actual) = tokio::join!(old.execute(&sql, Vec::new()), new.execute(&sql, Vec::new()));
        match (expected, actual) {
            (Outcome::Rows(mut expected), Outcome::Rows(mut actual)) => {
                if sql.ends_with(SEARCH) && expected != actual {
                    expected = old.execute(SEARCH_BY_SCAN, Vec::new()).await.into_rows()?;
                    found.has_stale_index = true;
                }
                if let Some(warning) = required_warning {
                    if !surplus(&expected, &actual).is_empty() {
                        found.required_warnings.insert(warning);
                    }
                    expected
                        .iter_mut()
                        .chain(&mut actual)
                        .for_each(|row| drop(row.pop()));
                }
                let (lost, added) = (surplus(&expected, &actual), surplus(&actual, &expected));
                if !lost.is_empty() || !added.is_empty() {
                    found.differences.push(format!(
                        "{sql}\n  only old: {}\n  only new: {}",
                        show(&lost),
                        show(&added)
                    ));
                }
            }
            // A query that mixes collations has no result on the source that an application could rely on.
            (
                Outcome::Error {
                    code: ILLEGAL_MIX_OF_COLLATIONS,
                    ..
                },
                _,
            ) => {}
            (expected, actual) => {
                let [expected, actual] = [expected, actual].map(|it| it.into_rows().map(|rows| rows.len()));
                found.differences.push(format!(
                    "{sql}\n  rows on old: {expected:?}\n  rows on new: {actual:?}"
                ));
            }
        }
    }
    Ok(found)
}

/// Connects with fixed settings, because the global ones differ until the cut-over.
async fn reader(side: &Side) -> Client {
    let mut client = side.client("app");
    client.greet(vec![
        "SET time_zone = '+00:00', sql_mode = '', div_precision_increment = 4".into(),
    ]);
    // Only MySQL 8 has this variable.
    client
        .run("SET show_gipk_in_create_table_and_information_schema = ON")
        .await;
    client
}

fn show(rows: &[&Row]) -> String {
    let cells =
        |row: &&Row| Vec::from_iter(row.iter().map(|cell| cell.as_deref().unwrap_or("NULL"))).join(" | ");
    let shown: Vec<String> = rows.iter().take(SHOWN_ROWS).map(cells).collect();
    format!("{} rows {shown:?}", rows.len())
}

struct Query {
    sql: String,
    /// The warning that explains a difference in the last column only.
    required_warning: Option<String>,
}

async fn queries(old: &mut Client, version: &str) -> Result<Vec<Query>, String> {
    let mut rankings = Vec::new();
    let mut queries = Vec::from(DEFINITIONS.map(String::from));
    let mut tables: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in old.run(BASE_COLUMNS).await.into_rows()? {
        let [table, column, data_type] = [0, 1, 2].map(|at| row[at].clone().unwrap_or_default());
        if version.contains("MariaDB")
            && column.starts_with("g_")
            && ["float", "double"].contains(&&*data_type)
        {
            // MariaDB drops the sign of a zero before it computes a generated column from it.
            let sql = format!("SELECT id, {column} + 0e0, ATAN2({column}, -1) < 0 FROM shop.{table}");
            rankings.push(Query {
                sql,
                required_warning: Some("written here as -0".into()),
            });
            continue;
        }
        let function = match data_type.as_str() {
            "longtext" => Some((
                format!("JSON_TYPE(JSON_EXTRACT(JSON_ARRAY({column}), '$[0]')) = 'STRING'"),
                "this JSON column",
            )),
            "point" => Some((format!("ST_X({column}) + 0e0"), "MariaDB treats its SRID")),
            _ => None,
        };
        if let Some((call, warning)) = function.filter(|_| version.contains("MariaDB")) {
            rankings.push(Query {
                sql: format!("SELECT HEX({column}), {call} FROM shop.{table}"),
                required_warning: Some(warning.into()),
            });
        }
        if ["uuid", "inet4", "inet6"].contains(&&*data_type) {
            queries.push(format!("SELECT a.{column}, HEX(a.{column}), SUM(a.{column} > b.{column}) FROM shop.{table} a, shop.{table} b GROUP BY 1, 2"));
        }
        if data_type.ends_with("char") || data_type.ends_with("text") {
            rankings.push(ranking(&table, &column));
            queries.push(format!(
                "SELECT HEX({column}) FROM shop.{table} WHERE {column} IN ('A', 'ss', 'y')"
            ));
        }
        tables
            .entry(table)
            .or_default()
            .push(exact(&column, &data_type, version));
    }
    if tables.contains_key("doc") {
        queries.push(format!("SELECT id FROM shop.doc {SEARCH}"));
    }
    queries.extend(
        tables
            .iter()
            .map(|(table, list)| format!("SELECT {} FROM shop.{table}", list.join(", "))),
    );
    for view in old.run(VIEWS).await.into_rows()?.iter().flatten().flatten() {
        queries.push(format!("SELECT *, state = LOWER(state) FROM shop.{view}"));
        queries.push(format!("SELECT id FROM shop.{view} WHERE state = 'open'"));
    }
    for function in old.run(FUNCTIONS).await.into_rows()?.iter().flatten().flatten() {
        queries.push(format!("SELECT shop.{function}('a')"));
    }
    let queries = queries.into_iter().map(|sql| Query {
        sql,
        required_warning: None,
    });
    Ok(queries.chain(rankings).collect())
}

/// Returns a query that counts the equal and the smaller strings for each string of a column. The first rank
/// omits the pairs with a control character.
fn ranking(table: &str, column: &str) -> Query {
    let (a, b) = (format!("a.{column}"), format!("b.{column}"));
    let sql = format!(
        "SELECT MD5({a}), MIN(HEX({a})), SUM({a} = {b}), \
         SUM({a} > {b} AND HEX(CONCAT({a}, {b})) NOT REGEXP '^(..)*[01]'), SUM({a} > {b}) \
         FROM shop.{table} a, shop.{table} b GROUP BY 1"
    );
    Query {
        sql,
        required_warning: Some("PAD SPACE".to_owned()),
    }
}

/// Returns the expressions that distinguish all values of a column.
fn exact(column: &str, data_type: &str, version: &str) -> String {
    match data_type {
        "json" => {
            let mut text = format!("CONCAT({column}, ',')");
            if version.starts_with("5.") {
                // MySQL 5.7 prints the double 1.0 as 1.
                for end in [',', ']', '}'] {
                    text = format!("REPLACE({text}, '.0{end}', '{end}')");
                }
            }
            let types =
                ["$[0]", "$[1]", "$.a[0]"].map(|path| format!("JSON_TYPE(JSON_EXTRACT({column}, '{path}'))"));
            format!("{text}, {}", types.join(", "))
        }
        // MariaDB sends a stored negative zero without its sign, so the sign is read separately.
        "float" | "double" if version.contains("MariaDB") => {
            format!("{column} + 0e0, ATAN2({column}, -1) < 0")
        }
        "enum" | "set" => format!("CAST({column} AS UNSIGNED), HEX(CONCAT({column}))"),
        name if ["char", "text", "binary", "blob"]
            .iter()
            .any(|end| name.ends_with(end)) =>
        {
            format!("HEX({column})")
        }
        _ => column.into(),
    }
}
