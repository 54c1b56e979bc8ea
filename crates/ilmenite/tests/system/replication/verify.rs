//! Tests the check and the verification of `ilmenite migrate`, with another Ilmenite as the source.

use mysql_async::Conn;
use tokio_util::sync::CancellationToken;

use crate::support::replication::{catch_up, start_source};
use crate::support::{Server, binary, output, run};

/// Runs `ilmenite migrate` as `user` of the source, checks its exit code, and returns its output.
async fn migrate(user: &str, source: &Server, target: &Server, args: &[&str], exit_code: i32) -> String {
    let mut command = binary();
    command.env("ILMENITE_FROM", format!("mysql://{user}@{}", source.address()));
    command.arg("migrate").args(args);
    command.args(["--port", &target.address().port().to_string()]);
    let (status, said) = output(command, 300).await;
    assert_eq!(status, Some(exit_code), "{args:?}: {said}");
    said
}

async fn run_all(conn: &mut Conn, statements: &[&str]) {
    for sql in statements {
        run(conn, sql).await;
    }
}

fn assert_contains(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "'{part}' is missing from:\n{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_names_the_rows_that_differ_and_no_others_while_the_source_is_written_to() {
    let (source, target) = tokio::join!(start_source(&[]), Server::start());
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    let digits = "(SELECT 0 n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4)";
    let fill = format!(
        "INSERT INTO wide SELECT ELT(1 + a.n, 'a', 'B', 'c', 'É', 'f'), \
         b.n + 5 * c.n + 25 * d.n + 125 * e.n + 625 * f.n, 0, 'x' \
         FROM {digits} a, {digits} b, {digits} c, {digits} d, {digits} e, {digits} f"
    );
    let schema = [
        "CREATE DATABASE shop",
        "USE shop",
        // The 15,625 rows make two chunks.
        "CREATE TABLE wide (a CHAR(1) COLLATE utf8mb4_general_ci, b INT, n INT, note TEXT, \
         PRIMARY KEY (a, b))",
        &fill,
        "CREATE TABLE typed (id BINARY(2) PRIMARY KEY, f FLOAT, j JSON, x VARCHAR(5), y VARCHAR(5), \
         b BIT(9))",
        "INSERT INTO typed VALUES (1, 1.1, '[1]', 'a,b', 'c', 1), (2, 1.1, '[1]', NULL, '', 2), \
         (3, 0, '1', 'a', 'a', 3)",
        "CREATE TABLE keyless (n INT, s VARCHAR(9), d DOUBLE)",
        "INSERT INTO keyless VALUES (1, 'twice', 0.5), (1, 'twice', 0.5), (2, NULL, 1)",
    ];
    run_all(old, &schema).await;
    migrate("root", &source, &target, &["--follow", "shop"], 0).await;

    let (stop, mut writing) = (CancellationToken::new(), source.connect().await);
    let stopped = stop.clone();
    let writer = tokio::spawn(async move {
        for n in (0_u32..).take_while(|_| !stopped.is_cancelled()) {
            let sql = format!(
                "UPDATE shop.wide SET n = n + 1 WHERE a IN ('a', 'f') AND b IN (0, {}); \
                 INSERT INTO shop.keyless VALUES ({n}, 'log', 0)",
                1000 + n % 1000
            );
            run(&mut writing, &sql).await;
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    });
    let said = migrate("root", &source, &target, &["verify"], 0).await;
    assert_contains(&said, &["shop.wide: 15625 rows"]);
    assert_eq!(said.matches(": equal").count(), 3, "{said}");
    stop.cancel();
    writer.await.unwrap();

    // The replica skips this transaction.
    catch_up(old, new).await;
    run(new, "STOP REPLICA").await;
    let planted = [
        "BEGIN",
        "UPDATE wide SET note = 'X' WHERE a = 'c' AND b = 7",
        "DELETE FROM wide WHERE a = 'f' AND b = 3124",
        "INSERT INTO wide VALUES ('é', 5000, 0, '')",
        "UPDATE typed SET x = 'a', y = 'b,c' WHERE b = 1",
        "UPDATE typed SET x = '', y = NULL WHERE b = 2",
        "UPDATE typed SET f = 1e-30, j = '\"1\"' WHERE b = 3",
        "INSERT INTO keyless VALUES (1, 'twice', 0.5)",
        "COMMIT",
    ];
    run_all(old, &planted).await;
    run_all(new, &["SET GLOBAL sql_replica_skip_counter = 1", "START REPLICA"]).await;
    let said = migrate("root", &source, &target, &["verify"], 1).await;
    let expected = [
        "shop.wide: DIFFERENT: 3 rows differ",
        "a = 'c' AND b = 7 has other values in note",
        "a = 'f' AND b = 3124 is not on the source",
        "a = 'é' AND b = 5000 is missing here",
        "id = X'3100' has other values in x, y; id = X'3200' has other values in x, y",
        "id = X'3300' has other values in f, j",
        "1 row differs: (1, 'twice', 0.5) occurs 3 times on the source and 2 times here",
    ];
    assert_contains(&said, &expected);

    let unprivileged = [
        "CREATE DATABASE other",
        "CREATE TABLE other.child (id BINARY(2), FOREIGN KEY (id) REFERENCES shop.typed (id))",
        "CREATE USER reader",
        "GRANT ALL ON other.* TO reader",
    ];
    run_all(old, &unprivileged).await;
    migrate("root", &source, &target, &["cancel"], 0).await;
    let said = migrate("reader", &source, &target, &["--check", "--follow", "other"], 1).await;
    let expected = [
        "grant REPLICATION CLIENT",
        "grant REPLICATION SLAVE",
        "other.child: the table has no primary key",
        "other.child: a foreign key references shop.typed",
    ];
    assert_contains(&said, &expected);
}
