//! Generates `functions.md` from the function registry and from examples that run on a server.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_expr::function_names;

use super::page::{Page, code};
use crate::support::{Server, run, value};

/// The functions that the parser or the expression builder handles, each with an example that returns one
/// value. The registry does not list them, so the examples prove that they exist.
const EXAMPLES: &[(&str, &str)] = &[
    ("ADDDATE", "SELECT ADDDATE('2024-01-31', 1)"),
    ("CAST", "SELECT CAST('12.5' AS DECIMAL(4,2))"),
    ("COALESCE", "SELECT COALESCE(NULL, NULL, 3)"),
    ("CONVERT", "SELECT CONVERT('42', SIGNED)"),
    ("DATE_ADD", "SELECT DATE_ADD('2024-01-31', INTERVAL 1 MONTH)"),
    ("DATE_SUB", "SELECT DATE_SUB('2024-03-01', INTERVAL 1 DAY)"),
    ("DEFAULT", "SELECT DEFAULT(a) FROM t"),
    ("EXTRACT", "SELECT EXTRACT(YEAR FROM '2024-01-31')"),
    (
        "GROUPING",
        "SELECT GROUPING(a) AS g FROM t GROUP BY a WITH ROLLUP HAVING g = 1",
    ),
    ("IF", "SELECT IF(1 < 2, 'yes', 'no')"),
    ("IFNULL", "SELECT IFNULL(NULL, 2)"),
    ("ISNULL", "SELECT ISNULL(NULL)"),
    (
        "JSON_TABLE",
        "SELECT SUM(n) FROM JSON_TABLE('[1, 2]', '$[*]' COLUMNS (n INT PATH '$')) AS j",
    ),
    (
        "JSON_VALUE",
        "SELECT JSON_VALUE('[5, 6]', '$[1]' RETURNING SIGNED)",
    ),
    ("MOD", "SELECT MOD(7, 4)"),
    ("NULLIF", "SELECT NULLIF(1, 1)"),
    ("POSITION", "SELECT POSITION('b' IN 'abc')"),
    ("ROW", "SELECT ROW(1, 2) < ROW(1, 3)"),
    ("SUBDATE", "SELECT SUBDATE('2024-03-01', 1)"),
    (
        "TIMESTAMPADD",
        "SELECT TIMESTAMPADD(HOUR, 2, '2024-01-31 23:00:00')",
    ),
    (
        "TIMESTAMPDIFF",
        "SELECT TIMESTAMPDIFF(DAY, '2024-01-01', '2024-03-01')",
    ),
    (
        "VALUES",
        "INSERT INTO t VALUES (1, 9) ON DUPLICATE KEY UPDATE a = VALUES(a); SELECT a FROM t",
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn functions_page_matches_the_registry() {
    let mut categories: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (category, name) in function_names() {
        categories.entry(category).or_default().insert(name);
    }
    let mut page = Page::default();
    for (category, names) in categories {
        page.block(&format!("## {category} functions"));
        page.names("", names);
    }

    let server = Server::start().await;
    let mut conn = server.connect().await;
    let setup = [
        "CREATE TABLE t (id INT PRIMARY KEY, a INT DEFAULT 7)",
        "INSERT INTO t VALUES (1, 2)",
    ];
    for sql in setup {
        run(&mut conn, sql).await;
    }
    let mut rows = Vec::new();
    for (name, example) in EXAMPLES {
        let mut statements: Vec<&str> = example.split("; ").collect();
        let query = statements.pop().expect("a statement");
        for sql in statements {
            run(&mut conn, sql).await;
        }
        rows.push([code(name), code(example), code(&value(&mut conn, query).await)]);
    }
    page.block("## Control flow, casts and special syntax");
    page.paragraph("The examples use this table:");
    page.block(&format!("```sql\n{};\n```", setup.join(";\n")));
    page.table(["Function", "Example", "Result"], rows);
    page.check("functions.md");
}
