//! Defines a schema, and statements from which the tests build files.

use mysql_async::Conn;

use crate::support::migration_files::fill;
use crate::support::run;

const SCHEMA: &str = "
    CREATE TABLE p (id INT PRIMARY KEY, n INT, s VARCHAR(12), d DECIMAL(6,3), old INT, UNIQUE KEY s (s));
    CREATE TABLE c (id INT PRIMARY KEY, p INT, v INT, CONSTRAINT to_p FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE);
    CREATE TABLE h (id INT, v INT);
    CREATE TABLE r (id INT PRIMARY KEY, v INT) PARTITION BY HASH (id) PARTITIONS 2;
    CREATE VIEW w AS SELECT id, n FROM p;
    CREATE TRIGGER first AFTER UPDATE ON c FOR EACH ROW INSERT INTO h VALUES (NEW.id, NEW.v);
    CREATE TRIGGER second AFTER UPDATE ON c FOR EACH ROW SET @seen = 1;
    CREATE PROCEDURE steps() BEGIN UPDATE r SET v = v * 2; ALTER TABLE r ADD extra INT DEFAULT 4; INSERT INTO h VALUES (0, 0); END";

/// Groups of statements. Some fail after others, which is a failure like any other.
pub(super) const STEPS: &[&[&str]] = &[
    &[
        "ALTER TABLE p ADD b INT",
        "UPDATE p SET b = id * 2",
        "ALTER TABLE p MODIFY b INT NOT NULL",
        "CREATE INDEX b ON p (b)",
    ],
    &["UPDATE p SET n = n + 1"],
    &["BATCH LIMIT 300 UPDATE p SET n = n * 2, d = d + 1 WHERE id % 3 = 0"],
    &["BATCH LIMIT 40 UPDATE p SET n = n + id WHERE id % 4 > 0"],
    &[
        "BATCH LIMIT 3 UPDATE r JOIN p USING (id) SET v = v + n",
        "BATCH LIMIT 2 DELETE FROM h WHERE id % 3 = 0",
    ],
    &["DELETE FROM p WHERE id % 5 = 1"],
    &["ALTER TABLE p DROP old"],
    &["ALTER TABLE p MODIFY d DECIMAL(6,1)"],
    &["ALTER TABLE p MODIFY n VARCHAR(20)"],
    &["ALTER TABLE p DROP INDEX s"],
    &["ALTER TABLE p RENAME COLUMN old TO older"],
    &["UPDATE c SET v = v + 1 WHERE id < 20"],
    &["UPDATE c JOIN p ON p.id = c.p SET v = p.id"],
    &[
        "INSERT INTO p (id, n) VALUES (5000, 1)",
        "INSERT INTO c VALUES (5000, 5000, 1)",
    ],
    &["REPLACE INTO p (id, n, s) VALUES (2, 0, 's3')"],
    &["UPDATE r SET id = id + 1001"],
    &["ALTER TABLE r PARTITION BY HASH (id) PARTITIONS 3"],
    &["ALTER TABLE r REMOVE PARTITIONING"],
    &["ALTER TABLE c DROP FOREIGN KEY to_p"],
    &["DELETE FROM h WHERE v = 1", "INSERT INTO h SELECT id, v FROM r"],
    // A restart leaves a gap in generated values, so the comparison must not see them.
    &["ALTER TABLE h ADD k INT AUTO_INCREMENT PRIMARY KEY INVISIBLE"],
    &["TRUNCATE TABLE r", "INSERT INTO r (id) VALUES (1)"],
    &["DROP TABLE c"],
    &["DROP TABLE IF EXISTS nothing, c, p"],
    &["RENAME TABLE r TO r_old", "CREATE TABLE r LIKE r_old"],
    &["CREATE TABLE IF NOT EXISTS h (a INT)"],
    &[
        "CREATE TABLE made (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id))",
        "INSERT INTO made VALUES (1, 3)",
    ],
    &["CREATE TABLE copy AS SELECT * FROM r"],
    &["DROP VIEW w"],
    &[
        "CREATE OR REPLACE VIEW w AS SELECT id FROM r",
        "CREATE VIEW x AS SELECT 1 AS one",
    ],
    &["DROP TRIGGER first"],
    &["CREATE TRIGGER third BEFORE INSERT ON h FOR EACH ROW SET NEW.v = 9"],
    &["CALL steps()"],
    &[
        "DROP PROCEDURE steps",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
    ],
    &[
        "SET @m = (SELECT MAX(v) FROM r), @t = 'ALTER TABLE r ADD z INT'",
        "PREPARE s FROM @t",
        "EXECUTE s",
        "UPDATE r SET z = @m",
    ],
    &[
        "SET foreign_key_checks = 0",
        "DELETE FROM p WHERE id < 4",
        "SET foreign_key_checks = 1",
    ],
    &[
        "CREATE TRIGGER counts AFTER UPDATE ON p FOR EACH ROW UPDATE h SET v = v + 1 WHERE id = 1",
        "UPDATE p SET d = d + 1",
        "INSERT INTO h (v) VALUES (ROW_COUNT())",
    ],
    &["TRUNCATE TABLE c"],
    &["DELETE FROM p WHERE id + 5 NOT IN (SELECT p FROM c) AND id % 2 = 0"],
    &["UPDATE p JOIN (SELECT id % 9 AS k, COUNT(*) AS m FROM r GROUP BY k) g ON g.k = p.n SET p.d = g.m"],
    &["INSERT INTO h (id, v) SELECT id, 7 FROM p"],
];
pub(super) const FAILURES: [&str; 3] = [
    "INSERT INTO nowhere VALUES (1)",
    "UPDATE p SET id = id, n = IF(id < 1100, 0, (SELECT 1 UNION SELECT id))",
    "ALTER TABLE c ADD UNIQUE (p), ADD y INT",
];

pub(super) async fn create(conn: &mut Conn, database: &str) {
    run(
        conn,
        &format!("DROP DATABASE IF EXISTS {database}; CREATE DATABASE {database}; USE {database}; {SCHEMA}"),
    )
    .await;
    run(conn, &fill("p", 1200, "id % 9, CONCAT('s', id), id / 7, id")).await;
    for (table, values) in [("c", "id % 20 + 1, 0"), ("h", "id % 2"), ("r", "id")] {
        run(conn, &fill(table, 40, values)).await;
    }
}
