//! Generates `sql-support.md` from `information_schema.sql_features`.

use super::page::{Page, code};
use crate::support::{Server, rows};

/// The values of the KIND column, with their headings.
const KINDS: [(&str, &str); 8] = [
    ("statement", "Statements"),
    ("clause", "Clauses"),
    ("alteration", "`ALTER TABLE` actions and options"),
    ("table option", "Table options"),
    ("column option", "Column options"),
    ("index option", "Index options"),
    ("hint", "Optimizer hints"),
    ("sql_mode", "SQL modes"),
];

#[tokio::test(flavor = "multi_thread")]
async fn sql_support_page_matches_the_server() {
    let server = Server::start().await;
    let query = "SELECT KIND, FEATURE, SUPPORT, CODE, EXAMPLE FROM information_schema.sql_features \
                 ORDER BY FIELD(SUPPORT, 'done', 'warned', 'refused'), UPPER(FEATURE), EXAMPLE";
    let mut features = rows(&mut server.connect().await, query).await;
    let mut page = Page::default();
    for (kind, heading) in KINDS {
        page.block(&format!("## {heading}"));
        let supported = features.extract_if(.., |row| row[0] == kind && row[2] == "done");
        let mut supported = Vec::from_iter(supported.map(|row| row[1].clone()));
        supported.dedup();
        if !supported.is_empty() {
            page.paragraph(&format!("Supported: {}.", supported.join("; ")));
        }
        let rows = features.extract_if(.., |row| row[0] == kind).map(|row| {
            let support = match row[2].as_str() {
                "warned" => format!("Ignored ({})", row[3]),
                "refused" => format!("Rejected ({})", row[3]),
                other => panic!("unknown level of support: {other}"),
            };
            [row[1].clone(), support, code(&row[4])]
        });
        page.table(["Feature", "Support", "Example"], rows);
    }
    assert!(features.is_empty(), "KINDS has no heading for {features:?}");
    page.check("sql-support.md");
}
