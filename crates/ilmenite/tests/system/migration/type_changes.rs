//! Tests that a replica follows a type change only if its rows get the source's values.

use super::fixture::{ServerPair, run_all};
use crate::support::replication::{assert_same_rows, follow, replica_status, stop_reason};
use crate::support::{rows, run, wait_until};

/// The old type of a column, its new type, a value that is converted as on the source, and one that is not.
type Case = (&'static str, &'static str, &'static str, Option<&'static str>);

const ON_MYSQL: &[Case] = &[
    ("BIGINT", "JSON", "-7", Some("1 << 40")),
    ("DECIMAL(9, 2)", "JSON", "NULL", Some("1.5")),
    ("FLOAT", "JSON", "NULL", Some("0.1")),
    ("INT(4) ZEROFILL", "ENUM('a', '1')", "NULL", Some("1")),
    ("INT(4) ZEROFILL", "CHAR(3)", "1", None),
    ("FLOAT", "INT", "2.25", Some("1e30")),
    ("DOUBLE", "YEAR", "2024", Some("69.5")),
    ("DOUBLE", "DATETIME", "20240301", Some("101112.5")),
    ("DOUBLE", "DOUBLE(9, 2)", "0.1", Some("0.123")),
    ("FLOAT(9, 4)", "FLOAT(9, 2)", "0.1", Some("0.123")),
    ("DOUBLE", "DOUBLE(9, 2), ALGORITHM = COPY", "0.123", None),
    ("VARCHAR(8)", "BIT(64)", "NULL", Some("'1'")),
    ("BLOB", "TEXT CHARSET utf8mb3", "'é'", Some("'é😀'")),
    ("BINARY(9)", "TIME", "NULL", Some("'1'")),
    ("DATE", "BIT(64)", "NULL", Some("'2024-03-01'")),
    ("TIME(6)", "DATE", "'10:11:12'", Some("'23:59:59.999999'")),
    ("JSON", "INT", "'2'", Some("'2.5'")),
    ("JSON", "DOUBLE", "'2.5'", Some("'true'")),
];
const ON_MARIADB: &[Case] = &[
    ("INT", "ENUM('a', '1')", "1", None),
    ("DOUBLE", "DOUBLE(9, 2)", "0.1", Some("0.123")),
    ("BIT(64)", "DOUBLE", "5", Some("~0")),
    ("VARCHAR(9)", "SET('a', 'b')", "'b'", Some("'255'")),
    ("TEXT", "TIME(6)", "NULL", Some("'20240301'")),
    ("BINARY(9)", "DATE", "NULL", Some("'20240301'")),
    ("INT", "INT, ADD w TEXT DEFAULT (CONCAT(v / 3e0))", "", Some("1")),
];

async fn check(pair: ServerPair, reset: &str, cases: &[Case]) {
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            reset,
            "SET NAMES utf8mb4",
            "SET sql_mode = ''",
            "CREATE DATABASE d",
        ],
    )
    .await;
    follow(new, pair.mysql.port()).await;
    for (number, (from, to, followed, refused)) in cases.iter().enumerate() {
        for (value, is_followed) in [(Some(*followed), true), (*refused, false)] {
            let Some(value) = value else { continue };
            let table = format!("d.t{number}_{is_followed}");
            run(old, &format!("CREATE TABLE {table} (v {from})")).await;
            if !value.is_empty() {
                run(old, &format!("INSERT INTO {table} VALUES ({value})")).await;
            }
            run(
                old,
                &format!("ALTER TABLE {table} MODIFY v {to}, COMMENT 'changed'"),
            )
            .await;
            if !is_followed {
                let reason = stop_reason(new).await;
                assert!(
                    reason.contains("Copy table") && reason.contains(&table),
                    "{from} to {to}: {reason}"
                );
                run_all(new, &["SET GLOBAL sql_replica_skip_counter = 1", "START REPLICA"]).await;
                continue;
            }
            let changed = format!(
                "SELECT 1 FROM information_schema.tables WHERE CONCAT('d.', table_name) = '{table}' AND table_comment = 'changed'"
            );
            wait_until(120, &format!("{from} has become {to}"), || async {
                let new = &mut pair.ilmenite.connect().await;
                let error = &replica_status(new).await["Last_SQL_Error"];
                assert!(!error.contains(&table), "{from} to {to}: {error}");
                !rows(new, &changed).await.is_empty()
            })
            .await;
            assert_same_rows(old, new, &table).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn type_change_on_mysql_gives_the_same_values_or_stops_the_replica() {
    check(
        ServerPair::start(&[]).await,
        "RESET BINARY LOGS AND GTIDS",
        ON_MYSQL,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MariaDB"]
async fn type_change_on_mariadb_gives_the_same_values_or_stops_the_replica() {
    check(super::mariadb::start().await, "RESET MASTER", ON_MARIADB).await;
}
