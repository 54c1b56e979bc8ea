//! Generates the guide's tables of schema changes from their previews, and checks that each undo works.

use super::page::Page;
use crate::support::change_kinds::{ChangeKind, contents, newest_job, sections};
use crate::support::{Server, rows, run, value};

const START: &str =
    "<!-- These tables are generated. See the tests in crates/ilmenite/tests/e2e/manual. -->\n";
const END: &str = "\n<!-- End of the generated tables. -->";
/// A phrase in the first row of a preview, and the guide's name for that kind of work.
const WORK: [(&str, &str); 4] = [
    ("no row is", "Instant"),
    ("is validated", "Scan"),
    ("is indexed", "Index build"),
    ("is rewritten", "Rewrite"),
];

async fn row_of(server: &Server, kind: &ChangeKind) -> [String; 4] {
    let (conn, sql) = (&mut server.connect().await, &kind.statement);
    kind.prepare(conn).await;
    let preview = kind.preview(conn).await;
    let has = |how: &str| preview.iter().any(|row| row[1] == how);
    let (_, work) = WORK
        .iter()
        .find(|(phrase, _)| preview[0][4].contains(phrase))
        .expect(sql);
    let before = contents(conn).await;
    run(conn, sql).await;
    let id = newest_job(conn).await;
    let offers = value(
        conn,
        &format!("SELECT MAX(OFFERS) FROM information_schema.ddl_jobs WHERE JOB_ID = {id}"),
    )
    .await;
    assert_eq!(
        matches!(&*offers, "undo" | "recover"),
        has("can be undone"),
        "{sql}: {preview:?}"
    );
    if offers == "undo" {
        let after = contents(conn).await;
        assert_ne!(before, after, "{sql}");
        for expected in [before, after] {
            let id = newest_job(conn).await;
            assert_eq!(
                rows(conn, &format!("ADMIN UNDO DDL JOBS {id}")).await[0][1],
                "successful",
                "{sql}"
            );
            assert_eq!(contents(conn).await, expected, "{sql}");
        }
    }
    let undo = match &*offers {
        "undo" => "Yes",
        "recover" => "[Recover](#recover-a-table-or-database)",
        _ => "No",
    };
    [&*kind.name, *work, if has("locks") { "Yes" } else { "No" }, undo].map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guide_shows_the_work_lock_and_undo_of_each_change() {
    let (server, mut page) = (Server::start().await, Page::default());
    for section in sections() {
        let mut table = Vec::new();
        for kind in &section.kinds {
            table.push(row_of(&server, kind).await);
        }
        page.block(&format!("### {}", section.title));
        page.table(["Change", "Work", "Lock", "Undo"], table);
    }
    page.check_between("guides/schema-changes.md", START, END);
}
