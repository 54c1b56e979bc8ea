//! Tests that a dump of each released version's data loads into a new server.

use std::process::Command;

use crate::support::upgrade::{texts, unpack};
use crate::support::{Server, output, required_program, run};

async fn run_client(program: &str, server: &Server, args: &[&str]) {
    let mut command = Command::new(required_program(&[program]));
    command
        .args(["--no-defaults", "--host=127.0.0.1", "--user=root"])
        .arg(format!("--port={}", server.address().port()))
        .args(args);
    let (code, text) = output(command, 120).await;
    assert_eq!(code, Some(0), "{text}");
}

/// Returns the rows of every table and view of the databases, and the names of their stored programs.
async fn contents(server: &Server, databases: &[&str]) -> Vec<String> {
    let (conn, mut found) = (&mut server.connect().await, Vec::new());
    for database in databases {
        let tables = format!(
            "SELECT table_name FROM information_schema.tables
             WHERE table_schema = '{database}' AND table_type <> 'SEQUENCE'"
        );
        for table in texts(conn, &tables).await {
            let rows = texts(conn, &format!("SELECT * FROM `{database}`.`{table}`")).await;
            found.extend(rows.iter().map(|row| format!("{database}.{table}: {row}")));
        }
        for kind in ["routine", "trigger", "event"] {
            let names = format!(
                "SELECT {kind}_name FROM information_schema.{kind}s WHERE {kind}_schema = '{database}'"
            );
            found.extend(texts(conn, &names).await);
        }
    }
    found.sort();
    found
}

/// Returns the tables that have generated columns, and the statements that insert their rows. The MariaDB
/// program would dump the generated values too, which MySQL's omits and both servers reject.
async fn dump_generated_tables(server: &Server, databases: &[&str]) -> (Vec<String>, Vec<String>) {
    let conn = &mut server.connect().await;
    let query = format!(
        "SELECT CONCAT(table_schema, '.', table_name),
                GROUP_CONCAT(IF(generation_expression = '', column_name, NULL))
         FROM information_schema.columns WHERE table_schema IN ('{}')
         GROUP BY table_schema, table_name HAVING MAX(generation_expression) <> ''",
        databases.join("', '")
    );
    let (mut tables, mut inserts) = (Vec::new(), Vec::new());
    for row in texts(conn, &query).await {
        let (table, columns) = row.split_once('|').expect("two columns");
        let values = format!(
            "SELECT CONCAT_WS(',', QUOTE({})) FROM {table}",
            columns.replace(',', "), QUOTE(")
        );
        for values in texts(conn, &values).await {
            inserts.push(format!("INSERT INTO {table} ({columns}) VALUES ({values})"));
        }
        tables.push(table.to_owned());
    }
    (tables, inserts)
}

async fn check(archive: &str, databases: &[&str]) {
    // The data directories of the fixtures ship their log.
    let mut old = Server::stopped(None, &["--ship=off"]);
    unpack(archive, old.dir());
    old.run_in_own_dir();
    old.restart().await;
    let new = Server::start().await;
    // An event would change the rows between the dump and the comparison.
    for server in [&old, &new] {
        run(&mut server.connect().await, "SET GLOBAL event_scheduler = OFF").await;
    }
    let (generated, inserts) = dump_generated_tables(&old, databases).await;
    let path = new.dir().join("dump.sql");
    let mut options = vec![format!("--result-file={}", path.display())];
    options.extend(
        generated
            .iter()
            .map(|table| format!("--ignore-table-data={table}")),
    );
    let mut options = Vec::from_iter(options.iter().map(String::as_str));
    options.extend(["--routines", "--events", "--single-transaction", "--databases"]);
    options.extend(databases);
    run_client("mariadb-dump", &old, &options).await;
    let source = format!("source {}", path.display());
    run_client(
        "mariadb",
        &new,
        &["--abort-source-on-error", "--comments", "-e", &source],
    )
    .await;
    let conn = &mut new.connect().await;
    for insert in inserts {
        run(conn, &insert).await;
    }
    let expected = contents(&old, databases).await;
    assert!(!expected.is_empty());
    assert_eq!(contents(&new, databases).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the MariaDB or MySQL client programs"]
async fn a_dump_of_each_released_fixture_loads() {
    check("released-522e1820.tar.zst", &["shop"]).await;
    check("released-4ed2b29b.tar.zst", &["shop", "library"]).await;
    check("released-9d3efb69.tar.zst", &["shop", "library", "atlas"]).await;
    check("released-a864b524.tar.zst", &["shop", "library", "atlas"]).await;
}
