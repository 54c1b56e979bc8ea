//! Tests `ilmenite take-over`, `migrate`, `import` and `export` against a real MariaDB server.

use std::fmt::Display;
use std::process::Command;

use ilmenite_oracle::Mysqld;
use ilmenite_testkit::{by_tier, data_root};
use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};

use crate::support::{Server, admin_check, binary, output, rows, run, wait_until};

const TPCH: &str = include_str!("../../../dev/bench/tpch/schema.sql");

const SCHEMA: &str = r#"
CREATE DATABASE films CHARACTER SET utf8mb4; USE films;
CREATE TABLE store (id TINYINT UNSIGNED PRIMARY KEY, manager INT);
CREATE TABLE staff (id INT AUTO_INCREMENT PRIMARY KEY, store TINYINT UNSIGNED, boss INT, name VARCHAR(45) CHARACTER SET latin1,
    changed TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP,
    FOREIGN KEY (store) REFERENCES store (id) ON UPDATE CASCADE, FOREIGN KEY (boss) REFERENCES staff (id));
ALTER TABLE store ADD FOREIGN KEY (manager) REFERENCES staff (id);
CREATE TABLE film (id INT PRIMARY KEY, title VARCHAR(128) NOT NULL, year YEAR, rate DECIMAL(4,2) DEFAULT 4.99,
    rating ENUM('G','PG','R') DEFAULT 'G', features SET('Trailers','Deleted Scenes'), KEY (title(10)))
    PARTITION BY HASH (id) PARTITIONS 3;
CREATE TABLE nothing (a INT);
CREATE TABLE zoo (u BIGINT UNSIGNED, f FLOAT, d DOUBLE, n DECIMAL(65,30), b BIT(10), y YEAR, day DATE, at DATETIME(6), t TIME(3),
    bytes BLOB, fixed BINARY(3), words TEXT, doc JSON, twice DOUBLE AS (f * 2) VIRTUAL);
CREATE VIEW rated AS SELECT rating, COUNT(*) AS films FROM film GROUP BY rating;
CREATE VIEW best AS SELECT MAX(films) AS most FROM rated;
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', foreign_key_checks = 0;
INSERT INTO store VALUES (1, 0);
INSERT INTO staff (id, store, boss, name) VALUES (0, 1, 7, 'Zoë'), (7, 1, NULL, 'O''Hara\\');
INSERT INTO film SELECT seq, CONCAT('film ', seq), 1990 + seq % 30, seq % 99, 1 + seq % 3, seq % 4 FROM seq_1_to_5000;
INSERT INTO zoo VALUES
    (18446744073709551615, 0.123456789, 1e0 / 3, -1 / 7, 0x227, 0, '0000-00-00', '9999-12-31 23:59:59.999999', '-838:59:59',
        0xff275c00, 'a', '😀\n"', '{"b":1, "a":2}', DEFAULT),
    (0, -3e38, 5e-324, 0, 0, 2155, '2020-00-00', '1000-01-01', '00:00:00.5', '', '', 'NULL', 'null', DEFAULT),
    (NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, DEFAULT);
"#;

struct MariaDb {
    server: Mysqld,
}

impl MariaDb {
    async fn start(options: &[&str]) -> MariaDb {
        let program = Mysqld::find_mariadb().unwrap();
        let server = Mysqld::start(&program, &data_root(), options).await;
        MariaDb {
            server: server.unwrap(),
        }
    }

    fn client(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args([
            "--no-defaults",
            "--default-character-set=utf8mb4",
            "-h127.0.0.1",
            "-uroot",
            "-P",
            &self.server.port().to_string(),
        ]);
        command.args(args);
        command
    }

    /// Creates the database `tpch` at scale factor 0.01, and returns the number of rows in `lineitem`. The
    /// fast tier loads only the first tenth of the orders.
    async fn make_tpch(&self) -> usize {
        fn lines(rows: impl Iterator<Item = impl Display>) -> String {
            rows.map(|row| row.to_string() + "\n").collect()
        }
        let parts = by_tier(10, 1);
        let line_items = lines(LineItemGenerator::new(0.01, 1, parts).iter());
        let count = line_items.lines().count();
        let mut script = format!("CREATE DATABASE tpch; USE tpch; {TPCH}");
        for (table, text) in [
            ("region", lines(RegionGenerator::new(0.01, 1, 1).iter())),
            ("nation", lines(NationGenerator::new(0.01, 1, 1).iter())),
            ("part", lines(PartGenerator::new(0.01, 1, 1).iter())),
            ("supplier", lines(SupplierGenerator::new(0.01, 1, 1).iter())),
            ("partsupp", lines(PartSuppGenerator::new(0.01, 1, 1).iter())),
            ("customer", lines(CustomerGenerator::new(0.01, 1, 1).iter())),
            ("orders", lines(OrderGenerator::new(0.01, 1, parts).iter())),
            ("lineitem", line_items),
        ] {
            let file = self.server.dir().join(table);
            std::fs::write(&file, text).unwrap();
            script += &format!(
                "LOAD DATA INFILE '{}' INTO TABLE {table} FIELDS TERMINATED BY '|' LINES TERMINATED BY '|\\n';",
                file.display()
            );
        }
        succeeds(self.client("mariadb", &["-e", &script])).await;
        count
    }
}

async fn succeeds(command: Command) -> String {
    let (status, said) = output(command, 300).await;
    assert_eq!(status, Some(0), "{said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MariaDB"]
async fn data_round_trips_from_and_back_to_mariadb() {
    let theirs = MariaDb::start(&[]).await;
    let server = Server::start().await;
    let (port, conn) = (server.address().port().to_string(), &mut server.connect().await);
    let ours = |args: &[&str]| {
        let mut command = binary();
        command.args(args).args(["--port", &port]);
        command
    };
    succeeds(theirs.client("mariadb", &["-e", SCHEMA])).await;
    let from = format!("mysql://root@127.0.0.1:{}", theirs.server.port());
    let said = succeeds(ours(&["take-over", "--from", &from, "films"])).await;
    assert_eq!(said.matches(": equal").count(), 5, "{said}");
    assert_eq!(rows(conn, "SELECT most FROM films.best").await, [["1667"]]);
    admin_check(conn, "films.film").await;
    let ignores_case = "SELECT id FROM films.staff WHERE name = 'ZOË'";
    assert_eq!(rows(conn, ignores_case).await, [["0"]]);
    let (status, said) = output(ours(&["take-over", "--from", &from, "films"]), 300).await;
    assert!(status == Some(1) && said.contains("NOT MIGRATED"), "{said}");

    let line_items = theirs.make_tpch().await;
    let said = succeeds(ours(&["take-over", "--from", &from, "tpch"])).await;
    assert_eq!(said.matches(": equal").count(), 8, "{said}");
    assert_eq!(
        rows(conn, "SELECT COUNT(*) FROM tpch.lineitem").await,
        [[line_items.to_string()]]
    );
    admin_check(conn, "tpch.lineitem").await;

    // Import files written by `mariadb-dump`.
    for table in ["staff", "zoo"] {
        let file = theirs.server.dir().join("dump.sql").display().to_string();
        succeeds(theirs.client("mariadb-dump", &["-r", &file, "films", table])).await;
        run(conn, &format!("CREATE TABLE {table} LIKE films.{table}")).await;
        succeeds(ours(&["import", &format!("test.{table}"), &file])).await;
    }
    // Skip the FLOAT column, because a dump keeps only six digits of it.
    for select in [
        "* FROM DB.staff",
        "u, d, n, b + 0, y, day, at, t, HEX(bytes), HEX(fixed), words, doc FROM DB.zoo",
    ] {
        let of = |database| format!("SELECT {} ORDER BY 1", select.replace("DB", database));
        assert_eq!(rows(conn, &of("test")).await, rows(conn, &of("films")).await);
    }

    let tables = "films.store, films.staff, films.film, films.zoo";
    let contents = || {
        theirs.client(
            "mariadb-dump",
            &["--compact", "--hex-blob", "--no-create-info", "films"],
        )
    };
    let before = succeeds(contents()).await;
    let dir = theirs.server.dir().join("export");
    succeeds(ours(&[
        "export",
        &format!("file://{}", dir.display()),
        "--database",
        "films",
        "--format",
        "sql",
    ]))
    .await;
    for table in tables.split(", ") {
        let empty = format!("SET foreign_key_checks = 0; TRUNCATE {table}");
        succeeds(theirs.client("mariadb", &["-e", &empty])).await;
        let load = format!("source {}/{table}.0000000000.sql", dir.display());
        succeeds(theirs.client("mariadb", &["films", "-e", &load])).await;
    }
    assert!(succeeds(contents()).await == before);
}

#[tokio::test(flavor = "multi_thread")]
async fn account_that_cannot_see_every_object_is_refused_before_anything_is_copied() {
    let (source, target) = tokio::join!(Server::start(), Server::start());
    let (theirs, ours) = (&mut source.connect().await, &mut target.connect().await);
    for sql in [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.`seen\tone` (`a\tb` INT)",
        "CREATE TABLE shop.hidden (a INT)",
        "CREATE USER reader",
        "GRANT SELECT ON shop.`seen\tone` TO reader",
    ] {
        run(theirs, sql).await;
    }
    // The target's account has no global privilege, so the server would not connect to the source for it.
    run(ours, "CREATE USER owner").await;
    run(ours, "GRANT ALL ON shop.* TO owner").await;
    let take_over = |flags: &[&str]| {
        let from = format!("mysql://reader@{}", source.address());
        let mut command = binary();
        command.args([
            "take-over",
            "shop",
            "--user=owner",
            "--from",
            &from,
            "--port",
            &target.address().port().to_string(),
        ]);
        command.args(flags);
        output(command, 300)
    };
    let (status, said) = take_over(&[]).await;
    assert!(
        status == Some(1) && said.contains("GRANT SELECT, SHOW VIEW, TRIGGER"),
        "{said}"
    );
    assert!(rows(ours, "SHOW DATABASES LIKE 'shop'").await.is_empty());
    let (status, said) = take_over(&["--skip-privilege-check"]).await;
    assert_eq!(status, Some(0), "{said}");
    assert_eq!(rows(ours, "SHOW TABLES FROM shop").await, [["seen\tone"]]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MariaDB"]
async fn migration_from_mariadb_waits_for_writers_and_can_fall_back() {
    let theirs = MariaDb::start(&["--log-bin=binlog", "--relay-log=relay", "--binlog-format=ROW"]).await;
    let server = Server::with_args(&["--log-bin"]).await;
    let from = format!("mysql://root@127.0.0.1:{}", theirs.server.port());
    let migrate = |args: &[&str]| {
        let mut command = binary();
        command.arg("migrate").args(args);
        command.args(["--port", &server.address().port().to_string()]);
        succeeds(command)
    };
    let old = &mut mysql_async::Conn::from_url(format!("{from}?prefer_socket=false"))
        .await
        .unwrap();
    run(old, "CREATE DATABASE shop").await;
    run(old, "CREATE TABLE shop.t (id INT PRIMARY KEY)").await;
    run(old, "BEGIN").await;
    run(old, "INSERT INTO shop.t VALUES (1)").await;

    // A file position can include a transaction that is not visible yet, so the copy waits for every writer.
    let commit = async {
        let locks = "SELECT 1 FROM information_schema.PROCESSLIST WHERE INFO LIKE 'LOCK TABLES%'";
        let is_waiting = || async {
            !succeeds(theirs.client("mariadb", &["-e", locks]))
                .await
                .is_empty()
        };
        wait_until(120, "the migration waits for the transaction", is_waiting).await;
        run(old, "COMMIT").await;
    };
    let (said, ()) = tokio::join!(migrate(&["--follow", "shop", "--from", &from]), commit);
    assert!(said.contains("shop.t: 1 row copied"), "{said}");

    // These accounts could write to a read-only MariaDB.
    let roots = rows(
        old,
        "SELECT CONCAT('root@', Host) FROM mysql.user WHERE User = 'root'",
    )
    .await
    .concat()
    .join(",");
    migrate(&["cut-over", "--yes", "--timeout=200", "--trust-accounts", &roots]).await;
    run(&mut server.connect().await, "INSERT INTO shop.t VALUES (2)").await;
    migrate(&["fall-back", "--yes", "--timeout=200"]).await;
    assert_eq!(
        rows(old, "SELECT id FROM shop.t ORDER BY id").await,
        [["1"], ["2"]]
    );
}
