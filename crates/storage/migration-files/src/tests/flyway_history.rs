//! Tests the adoption of a database that Flyway has migrated.

use super::plan::accept;
use super::{assert_states, history, with_files};
use crate::{FlywayRow, History, HistoryChange, Plan};

/// The CRC-32 of `123456789`, which is the check value of the algorithm, as a signed number.
const CHECKSUM: i64 = 0xCBF4_3926 - (1 << 32);
const TEXT: &str = "\u{feff}1234\r\n567\n89\n";
const FILES: [(&str, &str); 3] = [("V1__a.sql", TEXT), ("V1_1__b.sql", TEXT), ("V2__c.sql", TEXT)];

/// Builds Flyway's rows from their types and versions. The type `FAILED` stands for a failed SQL migration.
fn flyway(rows: &[(&str, &str)]) -> History {
    let row = |&(kind, version): &(&str, &str)| FlywayRow {
        version: (version != "R").then(|| version.into()),
        kind: kind.replace("FAILED", "SQL"),
        script: if version == "R" {
            "views/R__v.sql".into()
        } else {
            format!("V{version}__x.sql")
        },
        checksum: (kind != "BASELINE").then_some(CHECKSUM),
        success: kind != "FAILED",
    };
    History {
        rows: Vec::new(),
        flyway_rows: rows.iter().map(row).collect(),
    }
}

#[test]
fn successful_rows_are_adopted() {
    let history = flyway(&[("SCHEMA", "0"), ("SQL", "1"), ("SQL", "1.1")]);
    assert_states(&FILES, &history, "Adopted Adopted Pending", "");
    assert_states(&FILES[2..], &history, "Missing Missing Pending", "");
    with_files(&FILES, &[""], &[], |files| {
        let files = files.unwrap();
        let changes = Plan::new(&files.scripts, &history, false).unwrap().adoptions();
        assert!(
            matches!(changes[..], [HistoryChange::Record(_), HistoryChange::Record(last)] if last.name() == FILES[1].0)
        );
    });
}

#[test]
fn baseline_rows_cover_earlier_versions() {
    assert_states(
        &FILES,
        &flyway(&[("BASELINE", "1.1")]),
        "Adopted Adopted Pending",
        "",
    );
    assert_states(
        &[("1_other.sql", "A")],
        &flyway(&[("BASELINE", "1")]),
        "Pending",
        "",
    );
    let files = [FILES[0], ("B1.1__all.sql", TEXT), FILES[2]];
    assert_states(
        &files,
        &flyway(&[("SQL_BASELINE", "1.1")]),
        "Adopted Adopted Pending",
        "",
    );
    assert_states(&files, &flyway(&[("SQL", "1")]), "Adopted Superseded Pending", "");
}

#[test]
fn deleted_and_undone_migrations_are_pending() {
    for kind in ["DELETE", "UNDO_SQL"] {
        let mut rows = vec![("SQL", "1"), ("SQL", "1.1"), (kind, "1.1")];
        assert_states(&FILES, &flyway(&rows), "Adopted Pending Pending", "");
        rows.push(("SQL", "1.1"));
        assert_states(&FILES, &flyway(&rows), "Adopted Adopted Pending", "");
    }
}

#[test]
fn failed_row_is_an_error_until_our_history_has_the_file() {
    let mut failed = flyway(&[("FAILED", "1")]);
    assert_states(&FILES[..1], &failed, "Incomplete", "flyway repair");
    assert_states(&FILES[2..], &failed, "Incomplete Pending", "flyway repair");
    assert_eq!(accept(&FILES, &failed, FILES[0].0), "+V1__a.sql");
    failed.rows = history(&[(FILES[0].0, "other")]).rows;
    assert_states(&FILES[2..], &failed, "Missing Pending", "");
}

#[test]
fn checksums_and_order_are_verified() {
    let edited = [("V1__a.sql", "12345678")];
    assert_states(
        &edited,
        &flyway(&[("SQL", "1")]),
        "Edited",
        "since Flyway applied V1__x.sql",
    );
    assert_eq!(
        accept(&edited, &flyway(&[("SQL", "1")]), edited[0].0),
        "+V1__a.sql"
    );
    assert_states(
        &FILES,
        &flyway(&[("SQL", "1"), ("JDBC", "2")]),
        "Adopted Late Adopted",
        "--out-of-order",
    );
}

#[test]
fn repeatable_file_runs_if_its_substituted_text_has_changed() {
    let history = flyway(&[("SQL", "R")]);
    for (value, pending) in [("n=5", 0), ("n=0", 1)] {
        with_files(&[("R__v.sql", "1234${n}6789")], &[""], &[value], |files| {
            let files = files.unwrap();
            assert_eq!(
                Plan::new(&files.scripts, &history, false)
                    .unwrap()
                    .pending()
                    .count(),
                pending
            );
        });
    }
}
