//! Runs statements, and returns their results as text.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, ServerError, Value};

use super::Server;

/// Runs a statement that must succeed.
pub(crate) async fn run(conn: &mut Conn, sql: &str) {
    conn.query_drop(sql)
        .await
        .unwrap_or_else(|e| panic!("{}: {e}", shortened(sql)));
}

/// Runs a query that must succeed and returns all rows as text, with `NULL` for null values.
pub(crate) async fn rows(conn: &mut Conn, sql: &str) -> Vec<Vec<String>> {
    let rows: Vec<mysql_async::Row> = conn
        .query(sql)
        .await
        .unwrap_or_else(|e| panic!("{}: {e}", shortened(sql)));
    rows.into_iter()
        .map(|row| row.unwrap().iter().map(text).collect())
        .collect()
}

/// Runs a query and returns its column names.
pub(crate) async fn columns(conn: &mut Conn, sql: &str) -> Vec<String> {
    let result = conn
        .query_iter(sql)
        .await
        .unwrap_or_else(|e| panic!("{}: {e}", shortened(sql)));
    let names = result
        .columns_ref()
        .iter()
        .map(|c| c.name_str().into_owned())
        .collect();
    result
        .drop_result()
        .await
        .unwrap_or_else(|e| panic!("{}: {e}", shortened(sql)));
    names
}

/// Runs a query that must return exactly one value, and returns that value.
pub(crate) async fn value(conn: &mut Conn, sql: &str) -> String {
    let rows = rows(conn, sql).await;
    match &rows[..] {
        [row] if row.len() == 1 => row[0].clone(),
        other => panic!("{}: not one value: {other:?}", shortened(sql)),
    }
}

/// Runs a query that must return exactly one integer, and returns it.
pub(crate) async fn number(conn: &mut Conn, sql: &str) -> i64 {
    value(conn, sql).await.parse().expect("a number")
}

/// Runs a statement that must fail with a server error rather than a lost connection, and returns the error.
pub(crate) async fn error(conn: &mut Conn, sql: &str) -> ServerError {
    match conn.query_drop(sql).await {
        Err(Error::Server(e)) => e,
        Err(e) => panic!("{}: broken off: {e}", shortened(sql)),
        Ok(()) => panic!("{}: went through", shortened(sql)),
    }
}

/// Runs a statement that must fail and returns the error's code and message.
pub(crate) async fn code(conn: &mut Conn, sql: &str) -> (u16, String) {
    let e = error(conn, sql).await;
    (e.code, e.message)
}

/// Runs a statement that must fail and returns its error code.
pub(crate) async fn refused(conn: &mut Conn, sql: &str) -> u16 {
    error(conn, sql).await.code
}

/// Connects as a user without a password, and selects no database.
pub(crate) async fn connect_as(server: &Server, user: &str) -> Conn {
    let opts = server.opts().user(Some(user)).db_name(None::<&str>);
    server.connect_with(opts).await
}

/// Asserts that ADMIN CHECK TABLE succeeds and reports no inconsistency.
pub(crate) async fn admin_check(conn: &mut Conn, table: &str) {
    let found = rows(conn, &format!("ADMIN CHECK TABLE {table}")).await;
    assert!(found.is_empty(), "ADMIN CHECK TABLE {table}: {found:?}");
}

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::NULL => "NULL".into(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Int(n) => n.to_string(),
        Value::UInt(n) => n.to_string(),
        Value::Float(f) => f.to_string(),
        Value::Double(f) => f.to_string(),
        other => other.as_sql(true).trim_matches('\'').to_string(),
    }
}

fn shortened(sql: &str) -> String {
    match sql.char_indices().nth(300) {
        Some((at, _)) => format!("{}…", &sql[..at]),
        None => sql.to_string(),
    }
}
