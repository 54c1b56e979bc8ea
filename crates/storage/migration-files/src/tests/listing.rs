//! Tests which files run, and in which order.

use super::{names, read, with_files};
use crate::MigrationFiles;

fn read_names(files: &[&str]) -> Result<MigrationFiles, String> {
    read(&Vec::from_iter(files.iter().map(|name| (*name, "A;"))), &[])
}

#[test]
fn files_run_in_version_order() {
    for ordered in [
        &[
            "V1__a.sql",
            "V1.1__a.sql",
            "V1_2__a.sql",
            "V2_b.sql",
            "V3__c.sql",
            "V10__d.sql",
            "R__a b.sql",
            "R__a_c.sql",
        ][..],
        &["V0001.A.up.sql", "V0002.sql", "3_x.sql"],
        &[
            "20240101120001_b.sql",
            "20240102_090000_c.sql",
            "202401021000_d.sql",
            "2024-01-02-10-00-01_e.sql",
        ],
        &["20240102_2_a.sql", "20240102_10_b.sql", "20240103_c.sql"],
        &[
            "20240101120001999_a.sql",
            "20240101120002000_b.sql",
            "20240101120002001_c.sql",
        ],
        &["V20240102.090000__a.sql", "V20240101120001__b.sql"],
        &[
            "1.0/01_bump.sql",
            "1.0/02_a.sql",
            "1.1/01_bump.sql",
            "1.10/01_bump.sql",
        ],
        &["001/step2.sql", "001/step10.sql", "002/a.sql"],
        &[
            "2018-01-14-171611_a/up.sql",
            "2024-03-13_170000_b/up.sql",
            "20240314000000_c/migration.sql",
        ],
        &["001_2fa.sql", "001a_x.sql", "001b_x.sql", "2.sql"],
        &["step_2.sql", "step_10.sql"],
    ] {
        assert_eq!(names(&read_names(ordered).unwrap()), ordered);
    }
    let files = read_names(&["2.0/V1__a.sql", "1.0/V2__b.sql"]).unwrap();
    assert_eq!(names(&files), ["V1__a.sql", "V2__b.sql"]);
}

#[test]
fn ambiguous_order_is_refused() {
    for (files, reason) in [
        (
            ["V20240103__a.sql", "20240102_b.sql"],
            "timestamps are written in different ways",
        ),
        (["1.0/tables/02.sql", "1.1/tables/01.sql"], "opposite orders"),
        (["V1__a.sql", "cleanup.sql"], "has no version"),
        (["V1__a.sql", "V01.0__b.sql"], "same version"),
    ] {
        let error = read_names(&files).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn arguments_are_sorted_if_all_have_versions() {
    for (given, expected) in [
        (
            ["R__v.sql", "V10__a.sql", "V2__b.sql"],
            ["V2__b.sql", "V10__a.sql", "R__v.sql"],
        ),
        (
            ["schema.sql", "data.sql", "1.sql"],
            ["schema.sql", "data.sql", "1.sql"],
        ),
    ] {
        with_files(&given.map(|name| (name, "A;")), &given, &[], |files| {
            assert_eq!(names(&files.unwrap()), expected)
        });
    }
}

#[test]
fn down_files_and_callbacks_are_skipped_also_when_named() {
    for (up, other) in [
        ("1_a.up.sql", "1_a.down.sql"),
        ("1_a.up.mysql.sql", "1_a.down.mysql.sql"),
        ("1-a-up.sql", "1-a-down.sql"),
        ("1_a_up.sql", "1_a_down.sql"),
        ("V1__a.sql", "V1__a_rollback.sql"),
        ("1.do.a.sql", "1.undo.a.sql"),
        ("1_a/up.sql", "1_a/down.sql"),
        ("up/1.sql", "down/1.sql"),
        ("1.sql", "Rollback/1.0/1.sql"),
        ("V1__a.sql", "U1__a.sql"),
        ("V1__a.sql", "afterMigrateError.sql"),
        ("V1__a.sql", "beforeEachMigrate__log.sql"),
    ] {
        for arguments in [&[""][..], &[other, up]] {
            let files = with_files(&[(up, "A;"), (other, "B;")], arguments, &[], Result::unwrap);
            assert!(
                files.scripts.len() == 1 && files.scripts[0].text == b"A;",
                "{other}"
            );
            assert!(
                files.skipped.len() == 1 && files.skipped[0].contains(other),
                "{other}"
            );
        }
    }
    let error = with_files(&[("1.down.sql", "B;")], &["1.down.sql"], &[], Result::unwrap_err);
    assert!(error.contains("no given file migrates up"), "{error}");
}

#[test]
fn unclear_name_needs_a_convention_or_a_marker() {
    for name in ["3_scale_down.sql", "rollback_3.sql", "3_undo_users.sql"] {
        assert!(
            read_names(&[name])
                .unwrap_err()
                .contains("suggests a down migration"),
            "{name}"
        );
        assert!(read(&[(name, "-- migrate:up\nA;")], &[]).is_ok());
    }
    for name in [
        "V3__scale_down.sql",
        "3_scale_down.up.sql",
        "3_scale_down/up.sql",
        "3_countdown.sql",
    ] {
        assert_eq!(names(&read_names(&[name]).unwrap()), [name]);
    }
}

#[test]
fn drizzle_journal_selects_and_orders_the_files() {
    let journal = (
        "meta/_journal.json",
        r#"{"entries": [{"tag": "0001_z_down"}, {"tag": "0001_a"}]}"#,
    );
    let files = [
        journal,
        ("0001_a.sql", "A"),
        ("0001_z_down.sql", "Z"),
        ("0000_old.sql", "O"),
    ];
    let found = read(&files, &[]).unwrap();
    assert_eq!(names(&found), ["0001_z_down.sql", "0001_a.sql"]);
    assert!(found.skipped.len() == 1 && found.skipped[0].contains("0000_old.sql"));
    assert!(
        read(&files[..2], &[])
            .unwrap_err()
            .contains("0001_z_down.sql, which is missing")
    );
}

#[test]
fn bootstrap_file_is_skipped_only_among_mybatis_files() {
    let files = [("bootstrap.sql", "A;"), ("1_a.sql", "B;\n-- //@UNDO")];
    assert_eq!(names(&read(&files, &[]).unwrap()), ["1_a.sql"]);
    assert_eq!(names(&read(&files[..1], &[]).unwrap()), ["bootstrap.sql"]);
}

#[test]
fn file_that_is_not_text_is_refused() {
    let error = read(&[("1.sql", "PK\x03\x04")], &[]).unwrap_err();
    assert!(
        error.ends_with("1.sql is not SQL text in UTF-8 or UTF-16; unpack or convert the file"),
        "{error}"
    );
}
