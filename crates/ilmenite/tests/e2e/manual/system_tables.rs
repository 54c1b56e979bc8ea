//! Generates `system-tables.md` from a server's catalog and the descriptions in `system_tables.toml`.

use std::collections::BTreeMap;

use mysql_async::Conn;
use serde::Deserialize;

use super::page::{Page, code};
use crate::support::{Server, rows};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Descriptions {
    /// The system tables that also exist in MySQL. `always_empty` lists those of them that never have rows.
    mysql: Vec<String>,
    always_empty: Vec<String>,
    table: Vec<TableDescription>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TableDescription {
    name: String,
    about: String,
    /// The descriptions of the table's columns, by column name. If present, they must cover every column.
    columns: Option<BTreeMap<String, String>>,
}

/// Returns the name and type of the columns of every system table, keyed by `schema.table`.
pub(crate) async fn system_tables(conn: &mut Conn) -> BTreeMap<String, Vec<(String, String)>> {
    let query = "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME), COLUMN_NAME, COLUMN_TYPE \
                 FROM information_schema.columns WHERE TABLE_SCHEMA <> 'test' ORDER BY ORDINAL_POSITION";
    let mut tables: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in rows(conn, query).await {
        let [table, column, kind] = <[String; 3]>::try_from(row).expect("three columns");
        tables.entry(table).or_default().push((column, kind));
    }
    tables
}

#[tokio::test(flavor = "multi_thread")]
async fn system_tables_page_matches_the_server() {
    const FILE: &str = "system_tables.toml";
    let descriptions: Descriptions = toml::from_str(include_str!("system_tables.toml")).expect(FILE);
    let server = Server::start().await;
    let mut tables = system_tables(&mut server.connect().await).await;
    let mut take = |name: &str| {
        let columns = tables.remove(name);
        columns.unwrap_or_else(|| panic!("{FILE}: {name} does not exist or is listed twice"))
    };

    let mut page = Page::default();
    for table in descriptions.table {
        let (name, columns) = (&table.name, take(&table.name));
        page.block(&format!(
            "## {}",
            code(name.trim_start_matches("information_schema."))
        ));
        page.paragraph(&table.about);
        let Some(mut described) = table.columns else {
            page.names("Columns:", columns.iter().map(|(column, _)| column));
            continue;
        };
        let rows = columns.iter().map(|(column, kind)| {
            let description = described.remove(column);
            let description =
                description.unwrap_or_else(|| panic!("{FILE} does not describe {name}.{column}"));
            [code(column), code(kind), description]
        });
        page.table(["Column", "Type", "Description"], rows);
        assert!(
            described.is_empty(),
            "{FILE}: {name} has no columns {described:?}"
        );
    }

    page.block("## MySQL's tables");
    page.paragraph("The MySQL 8.0 manual describes these tables.");
    let rows = descriptions.mysql.iter().map(|name| {
        let columns: Vec<String> = take(name).into_iter().map(|(column, _)| column).collect();
        [code(name), columns.join(", ")]
    });
    page.table(["Table", "Columns"], rows);
    for name in &descriptions.always_empty {
        take(name);
    }
    page.names(
        "These tables are always empty. They exist because some clients query them:",
        &descriptions.always_empty,
    );
    assert!(tables.is_empty(), "{FILE} does not list {:?}", tables.keys());
    page.check("system-tables.md");
}
