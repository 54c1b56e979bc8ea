//! Tests that files run as the tools that wrote them would run them.

use super::project::{Project, SCALE};

const ADD_ONE: &str = "UPDATE u SET v = v + 1 WHERE id = 1;";

#[tokio::test(flavor = "multi_thread")]
async fn down_sections_do_not_run() {
    let project = Project::new(&[
        ("1.sql", &format!("# --- !Ups\n{SCALE}\n# --- !Downs\n{ADD_ONE}")),
        ("2.sql", &format!("--// scale\n{SCALE}\n--//@UNDO\n{ADD_ONE}")),
        (
            "3.sql",
            &format!("-- migrate: down time is not expected\n{SCALE}"),
        ),
    ])
    .await;
    project.succeeds(&[], "1.sql:3: a down section").await;
    project.write(&[("4.sql", &format!("{SCALE}\n-- Down\n{ADD_ONE}"))]);
    project
        .fails(&[], "4.sql:2: this comment appears to start a down migration")
        .await;
    assert_eq!(project.value().await, "1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn down_files_do_not_run_even_if_they_are_named() {
    let project = Project::new(&[
        ("1-a-down.sql", ADD_ONE),
        ("1-a-up.sql", SCALE),
        ("2_b.down.sql", ADD_ONE),
        ("2_b.up.sql", SCALE),
        ("rollback/3.sql", ADD_ONE),
    ])
    .await;
    project
        .apply_path("2_b.down.sql", &[], 1, "no given file migrates up")
        .await;
    project.succeeds(&[], "1-a-down.sql: a down migration").await;
    assert_eq!(project.value().await, "100");
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_in_different_spellings_run_in_order() {
    let names = [
        "V1__a.sql",
        "V2_b.sql",
        "V3__c.sql",
        "20240101120001_d.sql",
        "20240102_090000_e.sql",
    ];
    let project = Project::new(&names.map(|name| (name, SCALE))).await;
    project.succeeds(&[], "").await;
    assert_eq!(project.history().await, names);
}

#[tokio::test(flavor = "multi_thread")]
async fn flyway_directory_starts_from_its_baseline_and_runs_no_callback() {
    let project = Project::new(&[
        ("V1__old.sql", ADD_ONE),
        ("B2__all.sql", SCALE),
        ("V3__scale.sql", "UPDATE u SET v = v * ${factor} WHERE id = 1;"),
        ("afterMigrateError.sql", ADD_ONE),
        ("beforeClean.sql", ADD_ONE),
    ])
    .await;
    project
        .fails(&[], "V3__scale.sql:1: the placeholder 'factor' has no value")
        .await;
    project
        .succeeds(&["--placeholder", "factor=7"], "a Flyway callback")
        .await;
    project
        .succeeds(&["--placeholder", "factor=7"], "Nothing to apply")
        .await;
    assert_eq!(project.value().await, "70");
    assert_eq!(project.history().await, ["B2__all.sql", "V3__scale.sql"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_of_other_tools_end_statements() {
    let open = SCALE.trim_end_matches(';');
    let block = |sql: &str| format!("-- +goose StatementBegin\n{sql}\n-- +goose StatementEnd\n");
    let procedure = |name: &str| format!("CREATE PROCEDURE {name}() BEGIN DO 1; DO 2; END");
    let project = Project::new(&[
        ("1.sql", &format!("{SCALE}--> statement-breakpoint\n{SCALE}")),
        (
            "2.sql",
            &format!(
                "--liquibase formatted sql\n--changeset a:1\n{open}\n--rollback {ADD_ONE}\n\
                 --changeset a:2 endDelimiter://\n{}//\n{open}//",
                procedure("a")
            ),
        ),
        (
            "3.sql",
            &format!("-- +goose Up\n{}{}", block(&procedure("b")), block(open)),
        ),
        (
            "4.sql",
            &format!("-- atlas:delimiter $$\n\n{}$$\n{open}$$", procedure("c")),
        ),
    ])
    .await;
    project.succeeds(&[], "").await;
    assert_eq!(project.value().await, "1000000");
    project.run("CALL a(); CALL b(); CALL c()").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_command_and_large_file_are_refused_before_the_check() {
    let large = format!("{SCALE}\n-- {}", "x".repeat(4 << 20));
    let project = Project::new(&[
        ("1.sql", &format!("{SCALE}\nsource other.sql")),
        ("2.sql", &large),
    ])
    .await;
    let said = project
        .fails(
            &["--allow", "invalid"],
            "1.sql:2: 'source' is a command of the mysql client",
        )
        .await;
    assert!(
        said.contains("at most 4 MiB") && !said.contains("LOCATION"),
        "{said}"
    );
    assert_eq!(project.value().await, "1");
}
