//! The kinds of schema change that the guide lists, each with an example.

use mysql_async::Conn;
use serde::Deserialize;

use super::{rows, run, value};

#[derive(Deserialize)]
pub(crate) struct ChangeKind {
    pub name: String,
    setup: Option<String>,
    pub statement: String,
}

#[derive(Deserialize)]
pub(crate) struct Section {
    pub title: String,
    #[serde(rename = "kind")]
    pub kinds: Vec<ChangeKind>,
}

pub(crate) fn sections() -> Vec<Section> {
    #[derive(Deserialize)]
    struct File {
        section: Vec<Section>,
    }
    toml::from_str::<File>(include_str!("change_kinds.toml"))
        .expect("the file is valid")
        .section
}

pub(crate) fn kinds() -> impl Iterator<Item = ChangeKind> {
    sections().into_iter().flat_map(|section| section.kinds)
}

impl ChangeKind {
    /// Returns the rows of the statement's preview.
    pub(crate) async fn preview(&self, conn: &mut Conn) -> Vec<Vec<String>> {
        let all = rows(conn, &format!("EXPLAIN FOR SCRIPT \"{}\"", self.statement)).await;
        all.into_iter().map(|row| row[2..].to_vec()).collect()
    }

    /// Creates the tables `t` and `other` in a new database, which becomes the connection's. Returns its name.
    pub(crate) async fn prepare(&self, conn: &mut Conn) -> String {
        let database = format!("d{}", conn.id());
        let script = format!(
            "CREATE DATABASE {database}; USE {database};
             CREATE TABLE t (id INT PRIMARY KEY, a INT NOT NULL, s VARCHAR(9), n INT, note VARCHAR(9),
                 e ENUM('x', 'y'), price DECIMAL(6, 2), hits INT DEFAULT 0, KEY k (a, s));
             CREATE TABLE other LIKE t;
             INSERT INTO t VALUES (1, 1, 'a', 1, 'p', 'x', 1.25, 0), (12, 2, 'B', 2, NULL, 'y', 2.99, 0);
             INSERT INTO other (id, a) VALUES (1, 5), (2, 6)"
        );
        for sql in script.split(';').chain(self.setup.as_deref()) {
            run(conn, sql).await;
        }
        database
    }
}

/// Returns the id of the newest job in the connection's database.
pub(crate) async fn newest_job(conn: &mut Conn) -> String {
    value(
        conn,
        "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs WHERE DB_NAME = DATABASE()",
    )
    .await
}

/// Checks both tables, and returns their definitions and rows.
pub(crate) async fn contents(conn: &mut Conn) -> Vec<Vec<String>> {
    let mut all = rows(
        conn,
        "SELECT DEFAULT_COLLATION_NAME FROM information_schema.schemata WHERE SCHEMA_NAME = DATABASE()",
    )
    .await;
    for table in ["t", "other"] {
        run(conn, &format!("ADMIN CHECK TABLE {table}")).await;
        all.extend(rows(conn, &format!("SHOW CREATE TABLE {table}")).await);
        all.extend(rows(conn, &format!("SELECT * FROM {table} ORDER BY a")).await);
    }
    all
}
