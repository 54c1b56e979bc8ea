//! Tests `--status`, `--dry-run`, `--baseline` and the adoption of Flyway's history.

use super::printed_list;
use super::project::{Project, SCALE};

/// Flyway's checksum of `SCALE`.
const SCALE_CHECKSUM: i32 = 1_589_393_479;

const FLYWAY_TABLE: &str = "CREATE TABLE flyway_schema_history (installed_rank INT PRIMARY KEY, version VARCHAR(50), \
                            type VARCHAR(20) NOT NULL, script VARCHAR(1000) NOT NULL, checksum INT, \
                            success BOOL NOT NULL)";

fn states(said: &str) -> Vec<String> {
    let entries = printed_list(said);
    entries
        .iter()
        .map(|entry| entry["state"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_dry_run_change_nothing() {
    let project = Project::new(&[("V1__a.sql", "DO 1;"), ("V2__b.sql", "CREATE TABLE t (a INT);")]).await;
    project.succeeds(&[], "").await;
    std::fs::remove_file(project.path("V1__a.sql")).unwrap();
    project.write(&[("V3__c.sql", SCALE)]);
    let said = project.succeeds(&["--status", "--json"], "").await;
    assert_eq!(states(&said), ["missing", "applied", "pending"]);
    project.succeeds(&["--dry-run"], "Files to apply: 1.").await;
    project.write(&[("V3__c.sql", "ALTER TABLE nothing ADD a INT;")]);
    project.fails(&["--dry-run"], "V3__c.sql:1: invalid").await;
    project.write(&[("V2__b.sql", "DO 2;")]);
    let said = project.fails(&["--status", "--json"], "has been edited").await;
    assert_eq!(states(&said), ["missing", "edited", "pending"]);
    assert_eq!(project.history().await, ["V1__a.sql", "V2__b.sql"]);
    assert_eq!(project.value().await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn baseline_records_files_and_runs_none() {
    let project = Project::new(&[("V1__a.sql", SCALE), ("V2__b.sql", SCALE), ("V10__c.sql", SCALE)]).await;
    project
        .fails(&["--baseline", "3"], "no given file has the version 3")
        .await;
    project
        .succeeds(&["--baseline", "V2"], "Files recorded: 2.")
        .await;
    assert_eq!(project.history().await, ["V1__a.sql", "V2__b.sql"]);
    assert_eq!(project.value().await, "1");
    project.succeeds(&[], "").await;
    assert_eq!(project.value().await, "10");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_flyway_is_verified_and_adopted() {
    let project = Project::new(&[("V1__a.sql", SCALE), ("V2__b.sql", SCALE), ("V3__c.sql", SCALE)]).await;
    project
        .run(&format!(
            "{FLYWAY_TABLE}; INSERT INTO flyway_schema_history VALUES \
             (1, '1', 'BASELINE', '<< Flyway Baseline >>', NULL, 1), (2, '2', 'SQL', 'V2__b.sql', 5, 1), \
             (3, '3', 'SQL', 'V3__c.sql', {SCALE_CHECKSUM}, 0)"
        ))
        .await;
    let said = project.fails(&[], "edited since Flyway applied V2__b.sql").await;
    assert!(said.contains("V3__c.sql has failed"), "{said}");

    project
        .run(&format!(
            "DELETE FROM flyway_schema_history WHERE NOT success; \
             UPDATE flyway_schema_history SET checksum = {SCALE_CHECKSUM} WHERE installed_rank = 2"
        ))
        .await;
    let said = project.succeeds(&["--status", "--json"], "").await;
    assert_eq!(states(&said), ["applied", "applied", "pending"]);
    project.succeeds(&["--dry-run"], "Files to apply: 1.").await;
    assert!(project.history().await.is_empty());

    project
        .succeeds(&[], "Files adopted from flyway_schema_history: 2.")
        .await;
    project.run("DROP TABLE flyway_schema_history").await;
    project.succeeds(&[], "Nothing to apply").await;
    assert_eq!(project.value().await, "10");
}
