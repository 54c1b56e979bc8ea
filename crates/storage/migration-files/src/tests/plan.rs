//! Tests the comparison with the history, and the changes that `--baseline` and `--accept` make.

use super::{assert_states, history, row, states_of, with_files};
use crate::{FileState, History, HistoryChange, JobStatus, Plan, RowState};

const A: (&str, &str) = ("V1__a.sql", "A;");
const B: (&str, &str) = ("V2__b.sql", "B;");
const C: (&str, &str) = ("V3__c.sql", "C;");

fn describe(changes: Result<Vec<HistoryChange>, String>) -> String {
    let describe = |change: &HistoryChange| match change {
        HistoryChange::Record(script) => format!("+{}", script.name()),
        HistoryChange::Forget(name) => format!("-{name}"),
    };
    changes.map_or_else(
        |error| error,
        |changes| Vec::from_iter(changes.iter().map(describe)).join(" "),
    )
}

fn baseline(files: &[(&str, &str)], history: &History, version: &str) -> String {
    with_files(files, &[""], &[], |files| {
        describe(Plan::baseline(&files.unwrap().scripts, history, version))
    })
}

pub(super) fn accept(files: &[(&str, &str)], history: &History, name: &str) -> String {
    with_files(files, &[""], &[], |files| {
        let files = files.unwrap();
        let plan = Plan::new(&files.scripts, history, false).unwrap();
        let by_name = describe(plan.accept(&[name.into()]));
        if let Some(script) = files.scripts.iter().find(|script| script.name() == name) {
            assert_eq!(describe(plan.accept(&[script.path.clone().into()])), by_name);
        }
        by_name
    })
}

#[test]
fn new_files_are_pending_and_old_ones_may_be_absent() {
    assert_states(&[A, B, C], &history(&[A, B]), "Applied Applied Pending", "");
    assert_states(&[C], &history(&[A, B]), "Missing Missing Pending", "");
    assert!(accept(&[A, B], &history(&[A]), B.0).contains("never been applied"));
    assert_eq!(accept(&[A], &history(&[A]), A.0), "");
}

#[test]
fn edited_file_is_an_error_unless_it_is_repeatable() {
    let history = history(&[A, ("R__v.sql", "old")]);
    assert_states(
        &[(A.0, "X;")],
        &history,
        "Missing Edited",
        "edited since job 7 applied it",
    );
    assert_eq!(accept(&[(A.0, "X;")], &history, A.0), "+V1__a.sql");
    assert_states(&[A, ("R__v.sql", "old")], &history, "Applied Applied", "");
    with_files(&[A, ("R__v.sql", "new")], &[""], &[], |files| {
        let files = files.unwrap();
        let plan = Plan::new(&files.scripts, &history, false).unwrap();
        let pending = Vec::from_iter(plan.pending().map(|(script, row)| (script.name(), row.is_some())));
        assert_eq!(pending, [("R__v.sql", true)]);
    });
}

#[test]
fn renamed_file_is_an_error() {
    for name in ["V1__b.sql", "v1__A.sql", "V5__a.sql", "a.sql"] {
        assert_states(
            &[(name, A.1)],
            &history(&[A]),
            "Renamed",
            "under the name V1__a.sql",
        );
        assert_eq!(
            accept(&[(name, A.1)], &history(&[A]), name),
            format!("+{name} -V1__a.sql")
        );
    }
    let renamed_and_edited = [("V1__b.sql", "X;")];
    assert_states(
        &renamed_and_edited,
        &history(&[A]),
        "Missing Duplicate",
        "renamed and edited",
    );
    assert_eq!(
        accept(&renamed_and_edited, &history(&[A]), "V1__b.sql"),
        "+V1__b.sql -V1__a.sql"
    );
}

#[test]
fn equal_text_in_another_version_is_another_file() {
    for [first, second] in [
        ["1.0/01_bump.sql", "1.1/01_bump.sql"],
        ["V1__bump.sql", "V2__bump.sql"],
    ] {
        let (files, history) = ([(first, "A;"), (second, "A;")], history(&[(first, "A;")]));
        assert_states(&files, &history, "Applied Pending", "");
        assert_eq!(
            states_of(&files, &[second], &history),
            ("Missing Pending".into(), String::new())
        );
    }
}

#[test]
fn second_file_of_a_version_is_an_error_unless_both_are_applied() {
    let files = [A, ("V1__z.sql", "Z;")];
    assert_states(
        &files,
        &history(&[]),
        "Pending Duplicate",
        "same version as V1__a.sql",
    );
    assert_states(
        &files,
        &history(&files[1..]),
        "Duplicate Applied",
        "same version as V1__z.sql",
    );
    assert_states(&files, &history(&files), "Applied Applied", "");
    let error = with_files(&[("a/x.sql", "A"), ("b/x.sql", "B")], &[""], &[], |files| {
        Plan::new(&files.unwrap().scripts, &history(&[]), false).unwrap_err()
    });
    assert!(error.contains("same name in the history"), "{error}");
}

#[test]
fn late_version_needs_out_of_order() {
    let applied = history(&[A, C]);
    assert_states(&[A, B, C], &applied, "Applied Late Applied", "--out-of-order");
    assert_states(&[B], &applied, "Missing Missing Late", "later version V3__c.sql");
    with_files(&[B], &[""], &[], |files| {
        let files = files.unwrap();
        let plan = Plan::new(&files.scripts, &applied, true).unwrap();
        assert_eq!((plan.verdict(), plan.pending().count()), (Ok(()), 1));
    });
    let journal = (
        "meta/_journal.json",
        r#"{"entries": [{"tag": "1_b"}, {"tag": "1_a"}]}"#,
    );
    let files = [journal, ("1_a.sql", "A"), ("1_b.sql", "B")];
    assert_states(&files, &history(&files[1..2]), "Late Applied", "--out-of-order");
    assert_states(&files, &history(&files[2..]), "Applied Pending", "");
}

#[test]
fn newest_baseline_runs_only_on_an_empty_history() {
    let all = ("B2__all.sql", "AB;");
    let files = [("B1__all.sql", "A1;"), A, all, B, C];
    assert_states(
        &files,
        &history(&[]),
        "Superseded Superseded Pending Superseded Pending",
        "",
    );
    assert_states(
        &files,
        &history(&[all]),
        "Superseded Superseded Applied Superseded Pending",
        "",
    );
    assert_states(
        &files,
        &history(&[A]),
        "Superseded Applied Superseded Pending Pending",
        "",
    );
    assert_states(
        &[A, B, C],
        &history(&[all]),
        "Missing Superseded Superseded Pending",
        "",
    );

    let files = [
        ("1.sql", "A;"),
        ("2.sql", "-- atlas:checkpoint\n\nA;"),
        ("3.sql", "C;"),
    ];
    assert_states(&files, &history(&[]), "Superseded Pending Pending", "");
    assert_states(&files, &history(&files[1..2]), "Superseded Applied Pending", "");
    assert_states(&files, &history(&files[..1]), "Applied Superseded Pending", "");
}

#[test]
fn incomplete_row_is_an_error_with_or_without_its_file() {
    let mut history = history(&[A]);
    history.rows[0].state = RowState::Incomplete;
    assert_states(&[A, B], &history, "Incomplete Pending", "ADMIN UNDO DDL JOBS 7");
    assert_states(&[B], &history, "Incomplete Pending", "ADMIN PURGE DDL JOBS 7");
    assert_eq!(accept(&[A], &history, A.0), "+V1__a.sql");
    assert!(baseline(&[A, B], &history, "2").contains("is incomplete"));
    history.rows[0].job = None;
    assert_states(&[A], &history, "Incomplete", "ADMIN FORGET FILE 'V1__a.sql'");
}

#[test]
fn missing_objects_are_an_error_with_or_without_their_file() {
    let mut history = history(&[A]);
    history.rows[0].missing_objects = Some("table t".into());
    assert_states(&[A], &history, "Drifted", "the schema lacks table t");
    assert_states(&[B], &history, "Drifted Pending", "--accept V1__a.sql");
    assert_eq!(accept(&[A], &history, A.0), "+V1__a.sql");
    assert!(accept(&[B], &history, A.0).contains("pass it with --file"));
}

#[test]
fn baseline_records_the_files_up_to_a_version() {
    let files = [A, (B.0, "'${x}'"), C, ("R__v.sql", "V;")];
    for version in ["2", "V2", "02.0", B.0] {
        assert_eq!(baseline(&files, &history(&[]), version), "+V1__a.sql +V2__b.sql");
    }
    assert_eq!(baseline(&files, &history(&[A, C]), "3"), "+V2__b.sql");
    assert!(baseline(&files, &history(&[]), "20").contains("no given file has the version 20"));
    assert_eq!(
        baseline(&[A, B, ("B3__all.sql", "X")], &history(&[]), "1"),
        "+V1__a.sql"
    );
    assert_eq!(
        baseline(&[("B2__all.sql", "X"), C], &history(&[]), "2"),
        "+B2__all.sql"
    );
    let nested = [("1.0/1.sql", "A"), ("1.0/2.sql", "B"), ("1.1/1.sql", "C")];
    assert_eq!(baseline(&nested, &history(&[]), "1.0"), "+1.0/1.sql +1.0/2.sql");
    assert_eq!(
        baseline(&[("V20240102__a.sql", "A")], &history(&[]), "20240102"),
        "+V20240102__a.sql"
    );
}

#[test]
fn unverified_history_needs_a_baseline() {
    let mut history = history(&[A, ("(recovery)", "")]);
    history.rows[1].state = RowState::Unverified;
    assert_states(
        &[A, B],
        &history,
        "Unverified Applied Pending",
        "--baseline VERSION",
    );
    assert_eq!(baseline(&[A, B, C], &history, "2"), "+V2__b.sql -(recovery)");
}

#[test]
fn large_file_is_refused_only_while_it_is_pending() {
    let text = format!("-- {}\nA;", "x".repeat(4 << 20));
    assert_states(&[(A.0, &text)], &history(&[]), "Refused", "at most 4 MiB");
    assert_states(&[(A.0, &text)], &history(&[(A.0, &text)]), "Applied", "");
}

#[test]
fn error_lists_a_limited_number_of_problems() {
    let names = Vec::from_iter((1..=25).map(|version| format!("{version}.sql")));
    let files = Vec::from_iter(names.iter().map(|name| (&**name, "A;")));
    let history = history(&[("99.sql", "Z;")]);
    with_files(&files, &[""], &[], |files| {
        let files = files.unwrap();
        let plan = Plan::new(&files.scripts, &history, false).unwrap();
        assert!(
            plan.entries[1..]
                .iter()
                .all(|entry| entry.state == FileState::Late)
        );
        assert!(plan.verdict().unwrap_err().ends_with("Further problems: 5"));
    });
}

#[test]
fn failed_job_with_an_incomplete_row_is_not_called_rolled_back() {
    let mut status = JobStatus {
        job: 7,
        state: "cancelled".into(),
        blocked_by: "connection 3".into(),
        ..JobStatus::default()
    };
    let mut rows = [row("1.sql", "")];
    assert!(status.progress().ends_with("; blocked by connection 3"));
    assert!(status.failure("1.sql", &[]).starts_with("1.sql was not applied"));
    status.state = "rollback done".into();
    assert!(status.failure("1.sql", &[]).starts_with("1.sql was rolled back"));
    rows[0].state = RowState::Incomplete;
    let message = status.failure("1.sql", &rows);
    assert!(
        message.starts_with("1.sql is incomplete") && message.contains("ADMIN UNDO DDL JOBS 7"),
        "{message}"
    );
}
