//! Pins the names and checksums that existing histories contain.

use super::{assert_states, history, states_of};
use crate::checksum;

#[test]
fn checksum_is_the_sha_256_of_the_lines() {
    for text in ["a\nb", "a\r\nb\r\n\r\n"] {
        assert_eq!(
            checksum(text.as_bytes()),
            "911169ddaaf146aff539f58c26c489af3b892dff0fe283c1c264c65ae5aa59a2"
        );
    }
}

#[test]
fn rows_of_the_first_format_are_recognized() {
    for (path, text, stored_name, stored_text) in [
        (
            "1_a.sql",
            "-- +goose Up\n-- +goose StatementBegin\nA;\n-- +goose StatementEnd\n-- +goose Down\nB;",
            "1_a.sql",
            Some("\n-- +goose StatementBegin\nA;\n-- +goose StatementEnd\n"),
        ),
        ("1.sql", "\u{feff}-- a\rA;\r", "1.sql", Some("-- a\nA;")),
        ("1.sql", "# --- !Ups\n  A;", "1.sql", None),
        ("V1__a.sql", "'${not a placeholder}'", "V1__a.sql", None),
        ("1_scale_down.sql", "-- Down\nA;", "1_scale_down.sql", None),
        ("1.0/01_a.sql", "A;", "01_a.sql", None),
        ("1.0/R__a.sql", "A;", "1.0/R__a.sql", None),
        ("7f3a/data.sql", "A;", "7f3a/data.sql", None),
        ("x/up.sql", "A;", "x/up.sql", None),
    ] {
        let history = history(&[(stored_name, stored_text.unwrap_or(text))]);
        assert_states(&[(path, text)], &history, "Applied", "");
    }
}

#[test]
fn row_without_its_directory_belongs_to_one_file() {
    let files = [("1.0/01.sql", "A;"), ("1.1/01.sql", "B;"), ("1.2/01.sql", "B;")];
    assert_states(
        &files,
        &history(&[("01.sql", "A;")]),
        "Applied Pending Pending",
        "",
    );
    assert_states(&files[1..], &history(&[("01.sql", "B;")]), "Applied Pending", "");
    let (states, error) = states_of(&files, &["1.1"], &history(&[("01.sql", "A;")]));
    assert!(
        states == "Edited" && error.contains("pass that one too"),
        "{error}"
    );
}

#[test]
fn file_that_was_cut_at_a_sentence_does_not_count_as_applied() {
    let files = [("1.sql", "A;\n-- migrate: down time is not expected\nB;")];
    assert_states(&files, &history(&[("1.sql", "A;")]), "Edited", "edited");
}
