//! Tests how the history recognizes a file, and how a difference is resolved.

use super::project::{Project, SCALE};
use crate::support::migration_files::{control, submit};

#[tokio::test(flavor = "multi_thread")]
async fn renamed_file_does_not_run_again() {
    let project = Project::new(&[("V1__scael.sql", SCALE)]).await;
    project.succeeds(&[], "").await;
    std::fs::rename(project.path("V1__scael.sql"), project.path("V1__scale.sql")).unwrap();
    project
        .fails(&[], "has been applied under the name V1__scael.sql")
        .await;
    project
        .succeeds(&["--accept", "V1__scale.sql"], "Files recorded: 1.")
        .await;
    project.succeeds(&[], "Nothing to apply").await;
    assert_eq!(project.history().await, ["V1__scale.sql"]);
    assert_eq!(project.value().await, "10");
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_file_can_be_accepted_and_an_edited_repeatable_file_runs_again() {
    let project = Project::new(&[("V1__a.sql", SCALE), ("R__b.sql", SCALE)]).await;
    project.succeeds(&[], "").await;
    let edited = format!("-- edited\n{SCALE}");
    project.write(&[("V1__a.sql", &edited), ("R__b.sql", &edited)]);
    project.fails(&[], "V1__a.sql has been edited").await;
    project
        .succeeds(&["--accept", project.path("V1__a.sql").to_str().unwrap()], "")
        .await;
    assert_eq!(project.value().await, "100");
    project.succeeds(&[], "R__b.sql: job").await;
    project.succeeds(&[], "Nothing to apply").await;
    assert_eq!(project.value().await, "1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_files_in_two_version_directories_both_run() {
    let project = Project::new(&[("1.0/01_bump.sql", SCALE), ("1.1/01_bump.sql", SCALE)]).await;
    project.apply_path("1.0", &[], 0, "").await;
    project.apply_path("1.1", &[], 0, "").await;
    project.succeeds(&[], "Nothing to apply").await;
    assert_eq!(project.value().await, "100");
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_and_late_versions_are_errors() {
    let project = Project::new(&[("V5__a.sql", SCALE)]).await;
    project.succeeds(&[], "").await;
    project.write(&[("V5__b.sql", "UPDATE u SET v = v + 1 WHERE id = 1;")]);
    project
        .fails(&["--out-of-order"], "has the same version as V5__a.sql")
        .await;
    std::fs::rename(project.path("V5__b.sql"), project.path("V4__b.sql")).unwrap();
    project
        .fails(&[], "would run after the later version V5__a.sql")
        .await;
    assert_eq!(project.value().await, "10");
    project.succeeds(&["--out-of-order"], "").await;
    assert_eq!(project.value().await, "11");
}

#[tokio::test(flavor = "multi_thread")]
async fn row_in_the_first_format_is_recognized() {
    let statement = format!("-- +goose StatementBegin\n{SCALE}\n-- +goose StatementEnd\n");
    let project = Project::new(&[("1.0/01_a.sql", &format!("-- +goose Up\n{statement}"))]).await;
    let conn = &mut project.server.connect().await;
    let job = submit(conn, "01_a.sql", &format!("\n{statement}")).await;
    assert_eq!(control(conn, "WAIT FOR", job).await, "successful");
    project.succeeds(&[], "Nothing to apply").await;
    assert_eq!(project.value().await, "10");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_object_stops_the_run_until_it_is_accepted_or_forgotten() {
    let project = Project::new(&[("V1__a.sql", "CREATE TABLE coupons (id INT);")]).await;
    project.succeeds(&[], "").await;
    project.run("DROP TABLE coupons").await;
    project.fails(&[], "ADMIN FORGET FILE 'V1__a.sql'").await;
    project.run("ADMIN FORGET FILE 'V1__a.sql'").await;
    project.succeeds(&[], "V1__a.sql: job").await;

    project.run("DROP TABLE coupons").await;
    project.write(&[("V2__b.sql", SCALE)]);
    project.fails(&[], "the schema lacks table coupons").await;
    project
        .apply_path("V2__b.sql", &["--accept", "V1__a.sql"], 1, "pass it with --file")
        .await;
    assert_eq!(project.value().await, "1");
    project.succeeds(&["--accept", "V1__a.sql"], "").await;
    project.succeeds(&[], "").await;
    assert_eq!(project.value().await, "10");
}
