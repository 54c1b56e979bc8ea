//! Tests `ilmenite apply`: the check, the history, rollback and undo.

mod adoption;
mod file_formats;
mod file_identity;
mod interruptions;
mod project;

use std::path::Path;

use ilmenite_testkit::data_directory;
use serde_json::Value;

use crate::support::migration_files::{
    apply, assert_same, contents, control, fill, history, submit, submit_around,
};
use crate::support::{Server, connect_as, job, number, refused, rows, run, value};

fn write(directory: &Path, name: &str, text: &str) {
    std::fs::write(directory.join(name), text).unwrap();
}

/// Returns the list that `--json` has printed after the messages.
fn printed_list(said: &str) -> Vec<Value> {
    let start = said.rfind("\n[").map_or(0, |at| at + 1);
    let mut values = serde_json::Deserializer::from_str(&said[start..]).into_iter();
    values.next().unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_is_applied_once_and_an_edited_file_is_reported() {
    let (server, directory) = (Server::start().await, data_directory());
    let (conn, path) = (&mut server.connect().await, directory.path());
    write(
        path,
        "V1__a.sql",
        "CREATE TABLE t (id INT PRIMARY KEY, n INT);\nINSERT INTO t VALUES (1, 0);\n",
    );
    write(path, "V2__b.sql", "UPDATE t SET n = n + 1;");
    let (first, second) = tokio::join!(
        apply(&server, path, &["--json"]),
        apply(&server, path, &["--json"])
    );
    assert_eq!((first.0, second.0), (Some(0), Some(0)), "{first:?} {second:?}");
    let listed = [printed_list(&first.1), printed_list(&second.1)].concat();
    assert_eq!(listed.len(), 2, "{listed:?}");
    assert!(listed[1]["file"].as_str().unwrap().ends_with("V2__b.sql"));
    assert_eq!(value(conn, "SELECT n FROM t").await, "1");

    write(
        path,
        "V1__a.sql",
        "CREATE TABLE t (id INT PRIMARY KEY, n INT);\r\nINSERT INTO t VALUES (1, 0);\r\n",
    );
    assert_eq!(apply(&server, &path.join("V1__a.sql"), &[]).await.0, Some(0));
    write(path, "V2__b.sql", "UPDATE t SET n = n + 2;");
    let (code, said) = apply(&server, path, &[]).await;
    assert!(
        code == Some(1) && said.contains("V2__b.sql has been edited"),
        "{said}"
    );
    assert_eq!(
        control(conn, "UNDO", listed[1]["job_id"].as_i64().unwrap()).await,
        "successful"
    );
    let (code, said) = apply(&server, path, &["--detach", "--json"]).await;
    assert_eq!(code, Some(0), "{said}");
    control(
        conn,
        "WAIT FOR",
        printed_list(&said)[0]["job_id"].as_i64().unwrap(),
    )
    .await;
    assert_eq!(value(conn, "SELECT n FROM t").await, "2");
    let history = "SELECT FILE_NAME, STATE FROM information_schema.ddl_files";
    assert_eq!(
        rows(conn, history).await,
        [["V1__a.sql", "applied"], ["V2__b.sql", "applied"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_file_is_rolled_back_and_stops_the_later_ones() {
    let (server, directory) = (Server::start().await, data_directory());
    let (conn, path) = (&mut server.connect().await, directory.path());
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    run(conn, &fill("t", 3000, "id % 10")).await;
    let before = contents(conn).await;
    write(
        path,
        "1.sql",
        "ALTER TABLE t ADD b INT;\nUPDATE t SET b = a, a = 0;\nCREATE UNIQUE INDEX b ON t (b);",
    );
    write(path, "2.sql", "CREATE TABLE later (a INT);");
    let (code, said) = apply(&server, path, &[]).await;
    assert!(
        code == Some(1) && said.contains("1.sql was rolled back") && said.contains("line 3: Duplicate"),
        "{said}"
    );
    job::wait_for_all(conn, 120).await;
    assert_same(&contents(conn).await, &before, &said);
    assert_eq!(
        number(conn, "SELECT COUNT(*) FROM information_schema.ddl_files").await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn irreversible_statement_needs_to_be_allowed() {
    let (server, directory) = (Server::start().await, data_directory());
    let (conn, path) = (&mut server.connect().await, directory.path());
    write(path, "1.sql", "CREATE TABLE t (a INT);\nCREATE USER u;");
    let (code, said) = apply(&server, path, &[]).await;
    assert!(
        code == Some(1) && said.contains("1.sql:2: irreversible"),
        "{said}"
    );
    assert!(rows(conn, "SHOW TABLES").await.is_empty());
    write(
        path,
        "1.sql",
        "CREATE TABLE t (a INT);\n-- ilmenite: allow irreversible\nCREATE USER u;",
    );
    let (code, said) = apply(&server, path, &["--json"]).await;
    assert_eq!(code, Some(0), "{said}");
    let id = printed_list(&said)[0]["job_id"].as_i64().unwrap();
    run(conn, "GRANT ALL ON test.* TO u; INSERT INTO t VALUES (1)").await;
    assert_eq!(
        refused(
            &mut connect_as(&server, "u").await,
            &format!("ADMIN UNDO DDL JOBS {id}")
        )
        .await,
        1227
    );
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    let warnings = rows(conn, "SHOW WARNINGS").await.concat().concat();
    assert!(
        warnings.contains("line 3 cannot be undone") && warnings.contains("FLASHBACK TABLE"),
        "{warnings}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn not_null_never_repeats_an_update() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT); INSERT INTO t VALUES (1, 1)",
    )
    .await;
    let (late_row, not_null) = (
        "INSERT INTO t (id, a) VALUES (2, 5)",
        "ALTER TABLE t MODIFY b INT NOT NULL",
    );
    let (_, outcome) = submit_around(
        conn,
        "ALTER TABLE t ADD b INT; UPDATE t SET b = a * 2",
        late_row,
        not_null,
    )
    .await;
    assert!(
        outcome.contains("a DEFAULT that reads other columns"),
        "{outcome}"
    );
    assert_eq!(rows(conn, "SELECT * FROM t").await, [["1", "1"], ["2", "5"]]);

    let (late_row, add) = (
        "INSERT INTO t (id, a) VALUES (3, 7)",
        "ALTER TABLE t ADD b INT DEFAULT (a * 2)",
    );
    assert_eq!(submit_around(conn, add, late_row, not_null).await.1, "successful");
    assert_eq!(rows(conn, "SELECT b FROM t").await, [["2"], ["10"], ["14"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_rollback_is_reported_and_continued_by_an_undo() {
    let server = Server::start().await;
    let (conn, gate) = (&mut server.connect().await, &mut server.connect().await);
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a TINYINT); INSERT INTO t VALUES (1, 1)",
    )
    .await;
    let before = contents(conn).await;
    run(gate, "DO GET_LOCK('gate', 600)").await;
    let id = submit(
        conn,
        "widen.sql",
        "CREATE TABLE u (a INT); ALTER TABLE t MODIFY a INT; DO GET_LOCK('gate', 600)",
    )
    .await;
    job::wait_for(conn, id, 120, "the gate", |job| {
        job.comments.contains("statement 3 of 3")
    })
    .await;
    run(conn, "INSERT INTO t VALUES (2, 1000)").await;
    control(conn, "CANCEL", id).await;
    control(conn, "WAIT FOR", id).await;
    let comments = job::by_id(conn, id).await.comments;
    assert!(comments.contains("The rollback has stopped"), "{comments}");
    assert_eq!(
        value(conn, "SELECT STATE FROM information_schema.ddl_files").await,
        "incomplete"
    );
    run(conn, "DELETE FROM t WHERE id = 2").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, "the continued rollback");
    assert_eq!(
        number(conn, "SELECT COUNT(*) FROM information_schema.ddl_files").await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn key_is_widened_with_its_foreign_keys_enforced() {
    let (server, directory) = (Server::start().await, data_directory());
    let (conn, gate) = (&mut server.connect().await, &mut server.connect().await);
    run(
        conn,
        "CREATE TABLE p (id INT PRIMARY KEY AUTO_INCREMENT, up INT, FOREIGN KEY (up) REFERENCES p (id)); \
         CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON UPDATE CASCADE); \
         INSERT INTO p VALUES (1, NULL), (-2, 1); INSERT INTO c VALUES (1, -2)",
    )
    .await;
    let (before, parent) = (
        contents(conn).await,
        "ALTER TABLE p MODIFY id BIGINT AUTO_INCREMENT",
    );
    assert_eq!(refused(conn, parent).await, 3780);
    let parent = format!("{parent}; ALTER TABLE p MODIFY up BIGINT;");
    write(directory.path(), "1.sql", &parent);
    for allowed in [&[][..], &["--allow", "invalid"]] {
        let (code, said) = apply(&server, directory.path(), allowed).await;
        assert!(
            code == Some(1) && said.contains("tables c and p in the same file"),
            "{said}"
        );
        assert_same(&contents(conn).await, &before, &said);
    }

    run(gate, "DO GET_LOCK('gate', 600)").await;
    let text = format!("{parent} DO GET_LOCK('gate', 600); ALTER TABLE c MODIFY p BIGINT");
    let id = submit(conn, "1.sql", &text).await;
    job::wait_for(conn, id, 120, "the gate", |job| {
        job.comments.contains("statement 3 of 4")
    })
    .await;
    assert_eq!(refused(conn, "INSERT INTO c VALUES (2, 7)").await, 1452);
    assert_eq!(refused(conn, "DELETE FROM p WHERE id = -2").await, 1451);
    assert_eq!(
        refused(conn, "UPDATE p SET id = 1 << 40 WHERE id = -2").await,
        1451
    );
    run(
        conn,
        "UPDATE p SET id = 5 WHERE id = -2; INSERT INTO c VALUES (2, 1)",
    )
    .await;
    run(gate, "DO RELEASE_LOCK('gate')").await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    run(conn, "UPDATE p SET id = 1 << 40 WHERE id = 5").await;
    assert_eq!(number(conn, "SELECT p FROM c WHERE id = 1").await, 1 << 40);
    assert_eq!(refused(conn, "ALTER TABLE c MODIFY p INT").await, 3780);

    run(
        conn,
        "UPDATE p SET id = -2 WHERE id = 1 << 40; DELETE FROM c WHERE id = 2",
    )
    .await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, "the undo");
    run(conn, "INSERT INTO p VALUES ()").await;
    write(directory.path(), "1.sql", &text);
    let (code, said) = apply(&server, directory.path(), &[]).await;
    assert_eq!(code, Some(0), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_finds_unreadable_virtual_columns_and_ignores_one_time_writes() {
    let (server, directory) = (Server::start().await, data_directory());
    let (conn, path) = (&mut server.connect().await, directory.path());
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, s TEXT); INSERT INTO t (id, s) VALUES (1, '{')",
    )
    .await;
    write(
        path,
        "1.sql",
        "ALTER TABLE t ADD v JSON AS (JSON_EXTRACT(s, '$.a')); SELECT v FROM t",
    );
    let (code, said) = apply(&server, path, &["--validate"]).await;
    assert!(
        code == Some(1) && said.contains("1.sql:1: conflicts") && !said.contains("invalid:"),
        "{said}"
    );

    run(
        conn,
        "UPDATE t SET a = 0 WHERE a IS NULL; UPDATE t SET b = 0 WHERE id = 1",
    )
    .await;
    for (column, expected) in [("b", 1), ("a", 0)] {
        write(
            path,
            "1.sql",
            &format!("ALTER TABLE t RENAME COLUMN {column} TO other"),
        );
        let (code, said) = apply(&server, path, &[]).await;
        assert_eq!(code, Some(expected), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_restores_the_foreign_keys_of_dropped_tables() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE DATABASE other; CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1); \
         CREATE TABLE c (id INT PRIMARY KEY, up INT, FOREIGN KEY (id) REFERENCES p (id), FOREIGN KEY (up) REFERENCES c (id)); \
         CREATE TABLE other.c (id INT, FOREIGN KEY (id) REFERENCES test.p (id)); INSERT INTO c VALUES (1, 1)",
    )
    .await;
    let before = contents(conn).await;
    for text in [
        "DROP TABLE c",
        "TRUNCATE c",
        "DROP DATABASE other; DROP TABLE p, c",
    ] {
        let id = submit(conn, "drop.sql", &format!("{text}; SELECT nothing")).await;
        let outcome = control(conn, "WAIT FOR", id).await;
        assert!(outcome.contains("nothing"), "{outcome}");
        assert_same(&contents(conn).await, &before, text);
        assert_eq!(refused(conn, "INSERT INTO other.c VALUES (2)").await, 1452);
    }

    let id = submit(conn, "drop.sql", "DROP TABLE c").await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    run(conn, "DELETE FROM p").await;
    let outcome = control(conn, "UNDO", id).await;
    assert!(outcome.contains("on test.c has failed: Cannot add"), "{outcome}");
    assert_eq!(history(conn).await, ["drop.sql incomplete"]);
    run(conn, "INSERT INTO p VALUES (1)").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, "the continued undo");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_does_not_depend_on_the_path_or_the_line_ends() {
    let (server, directory) = (Server::start().await, data_directory());
    let (conn, path) = (&mut server.connect().await, directory.path());
    run(conn, "CREATE TABLE t (a INT)").await;
    for line_end in ["\n", "\r\n", ""] {
        for name in ["x/up.sql", "y/up.sql", "001/data.sql", "nested/V2.sql"] {
            let file = path.join(name);
            std::fs::create_dir_all(file.with_file_name("below")).unwrap();
            write(path, name, &format!("INSERT INTO t VALUES (1);{line_end}"));
            let indirect = file.with_file_name("below/..").join(file.file_name().unwrap());
            for spelling in [path, &file, &indirect] {
                let (code, said) = apply(&server, spelling, &[]).await;
                assert_eq!(code, Some(0), "{said}");
            }
        }
    }
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t").await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn orphans_of_a_file_do_not_block_its_reversal() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE p (id INT PRIMARY KEY, v INT); CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id)); \
         INSERT INTO p VALUES (1, 0); INSERT INTO c VALUES (1)",
    )
    .await;
    let text = "SET foreign_key_checks = 0; DELETE FROM p; SET foreign_key_checks = 1; \
                INSERT INTO p VALUES (1, 1), (2, 1), (3, 1)";
    let id = submit(conn, "1.sql", text).await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    run(conn, "INSERT INTO c VALUES (2)").await;
    assert!(control(conn, "UNDO", id).await.contains("is incomplete"));
    assert_eq!(rows(conn, "SELECT * FROM p").await, [["1", "0"], ["2", "1"]]);

    let before = contents(conn).await;
    let text = "SET foreign_key_checks = 0; DELETE FROM p; SET foreign_key_checks = 1; \
                ALTER TABLE c DROP FOREIGN KEY c_ibfk_1; SELECT nothing";
    let id = submit(conn, "2.sql", text).await;
    let outcome = control(conn, "WAIT FOR", id).await;
    assert_same(&contents(conn).await, &before, &outcome);
    let comments = job::by_id(conn, id).await.comments;
    assert!(comments.contains("restored without validation"), "{comments}");
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_warns_about_a_later_trigger_that_it_breaks() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE t (a INT); ALTER TABLE t RENAME COLUMN a TO b").await;
    let id = job::newest(conn).await.id;
    run(
        conn,
        "CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.b = 1",
    )
    .await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    let warnings = rows(conn, "SHOW WARNINGS").await.concat().concat();
    assert!(warnings.contains("has broken trigger test.r"), "{warnings}");
}
