//! Tests the conversion of each tool's syntax.

use super::read;

/// Asserts that the lines of a file, which `|` separates here, are converted to `expected`.
#[track_caller]
fn assert_converts(name: &str, lines: &str, expected: &str) {
    let files = read(&[(name, &lines.replace('|', "\n"))], &["Admin=ann", "empty="]).unwrap();
    let text = String::from_utf8_lossy(&files.scripts[0].text).replace('\n', "|");
    assert_eq!(text.trim_end_matches('|'), expected);
}

#[track_caller]
fn assert_refuses(name: &str, lines: &str, line: usize, reason: &str) {
    let error = read(&[(name, &lines.replace('|', "\n"))], &[]).unwrap_err();
    assert!(
        error.contains(&format!("{name}:{line}: ")) && error.contains(reason),
        "{lines}: {error}"
    );
}

#[test]
fn plain_sql_is_unchanged() {
    for text in [
        "INSERT INTO t VALUES ('${admin}', 'a\\'|source x|-- Down', \"\\\\\", `\\`, \\N); -- \\G",
        "-- migrate: down time is not expected|A;|-- drop down menus|B;|-- Rollback: DROP TABLE b|C",
        "CREATE TABLE votes (|-- down|n INT);|A;",
        "-- Down: DROP TABLE a|A;|-- Rollback|-- DROP TABLE a;",
        "DELIMITER $$|CREATE PROCEDURE p() BEGIN A;|source = 1; END$$|DELIMITER ;|SELECT|source FROM t",
        "/*!999999\\- sandbox */|SET sql_mode = 'NO_BACKSLASH_ESCAPES';|SELECT '\\', '\\G', 1--1",
    ] {
        assert_converts("1.sql", text, text);
    }
}

#[test]
fn down_sections_are_blank() {
    for (up, down) in [
        ("-- migrate:up", "-- migrate:down transaction:false"),
        ("--migrate:up transaction:false", "-- migrate: down"),
        ("-- +goose Up", "-- +goose down"),
        ("-- +migrate Up notransaction", "-- +migrate Down"),
        ("# --- !Ups", "# --- !Downs"),
        ("-- !Ups", "-- !Downs"),
        ("--// create it", "--//@UNDO"),
        ("// create it", "-- // @UNDO"),
    ] {
        assert_converts("1.sql", &format!("{up}|A;|{down}|DROP 'a;|${{x}}"), "|A;");
    }
    let files = read(&[("1.sql", "-- migrate:up\nA;\n-- migrate:down\nB;")], &[]).unwrap();
    assert!(files.scripts[0].skipped[0].ends_with("1.sql:3: a down section"));
}

#[test]
fn unknown_down_headings_are_refused() {
    for heading in [
        "-- Down",
        "--down",
        "-- +down",
        "-- Down Migration",
        "# ==== ROLLBACK ====",
        "/* undo */",
        "-- //@undo",
        "-- +other Down now",
        "-- tool:down",
        "-- DOWN: removes the table",
    ] {
        assert_refuses(
            "1.sql",
            &format!("A;|{heading}|-- more|DROP TABLE a;"),
            2,
            "down migration",
        );
    }
    assert_refuses("1.sql", "A;|-- migrate:down time is short|B;", 2, "resembles");
}

#[test]
fn misplaced_markers_are_refused() {
    for (text, line, reason) in [
        ("-- +goose Up|SELECT '|-- +goose Down|';", 3, "inside a string"),
        ("A;|/*|-- migrate:down|*/|B;", 3, "block comment"),
        ("A;|-- +goose Up|B;", 2, "precede the up marker"),
        ("A;|# --- !Downs|B;", 1, "none starts an up section"),
        (
            "-- +goose Up|A;|-- +goose Down|-- +goose Up",
            4,
            "only one up section",
        ),
        ("-- +goose Up|A;|-- migrate:down|B;", 3, "two migration tools"),
        ("-- +goose Up|-- +goose Dwon|B;", 2, "resembles"),
        (
            "-- +goose Up|-- +goose StatementBegin|A|-- +goose Down",
            4,
            "no StatementEnd",
        ),
    ] {
        assert_refuses("1.sql", text, line, reason);
    }
}

#[test]
fn client_commands_are_refused() {
    for (command, name) in [
        ("source other.sql", "'source'"),
        ("B; SOURCE other.sql;", "'source'"),
        ("\\. other.sql", "'\\.'"),
        ("\\! date", "'\\!'"),
        ("SELECT 1\\G", "'\\G'"),
        ("exit;", "'exit'"),
    ] {
        assert_refuses("1.sql", &format!("A;|{command}"), 2, name);
    }
}

#[test]
fn goose_blocks_end_their_statements() {
    assert_converts(
        "1.sql",
        "-- +goose NO TRANSACTION|-- +goose Up|--note|-- +goose StatementBegin|A; END -- x|-- +goose StatementEnd|\
         -- +goose StatementBegin|B;|-- +goose StatementEnd|C;",
        "||||A; END -- x|;||B;||C;",
    );
}

#[test]
fn goose_substitutes_variables_only_where_it_is_told_to() {
    assert_converts(
        "1.sql",
        "-- +goose Up|'${admin}';|-- +goose ENVSUB ON|\
         '$admin ${admin} ${empty:-a}${empty-b} ${no_such_name-c} $$ $.a';|\
         -- +goose ENVSUB OFF|'$admin';",
        "|'${admin}';||'ann ann a c $ $.a';||'$admin';",
    );
    let start = "-- +goose Up|-- +goose ENVSUB ON";
    assert_refuses("1.sql", &format!("{start}|$no_such_name;"), 3, "--placeholder");
    assert_refuses("1.sql", &format!("{start}|${{a:1:2}};"), 3, "not supported");
}

#[test]
fn dbmate_runs_every_up_section() {
    assert_converts(
        "1.sql",
        "-- migrate:up|A|-- migrate:down|B|-- migrate:up|C",
        "|A|;|||C",
    );
}

#[test]
fn play_unescapes_semicolons_and_ignores_the_preamble() {
    assert_converts(
        "1.sql",
        "Users|# --- !Ups|  BEGIN A;; 'x;;y';; END;|'$evolutions{{{admin}}} !$evolutions{{{a}}} ${b}';|# --- !Downs|B;",
        "||BEGIN A; 'x;y'; END;|'ann $evolutions{{{a}}} ${b}';",
    );
}

#[test]
fn mybatis_changes_its_delimiter() {
    assert_converts(
        "1.sql",
        "-- @DELIMITER $|BEGIN '$'; END$|-- @DELIMITER ;|A $ '${admin}';|-- //@UNDO|-- @DELIMITER $|B",
        "|BEGIN '$'; END;||A $ 'ann';",
    );
}

#[test]
fn drizzle_breakpoints_end_statements() {
    assert_converts(
        "1.sql",
        "A;--> statement-breakpoint|B|--> statement-breakpoint|'--> statement-breakpoint'",
        "A;|B|;|'--> statement-breakpoint'",
    );
    let journal = ("meta/_journal.json", r#"{"entries": [{"tag": "0_a"}]}"#);
    let error = read(&[journal, ("0_a.sql", "'--> statement-breakpoint'")], &[]).unwrap_err();
    assert!(
        error.contains("0_a.sql:1: ") && error.contains("inside a string"),
        "{error}"
    );
}

#[test]
fn flyway_placeholders_need_values() {
    assert_converts("V1__a.sql", "-- ${note}|'${ADMIN}${empty}'", "-- ${note}|'ann'");
    assert_refuses("R__a.sql", "A;|'${admin}'", 2, "--placeholder 'admin=VALUE'");
    for text in ["name", "=value", "a=b\nc"] {
        assert!(text.parse::<crate::Placeholder>().is_err(), "{text}");
    }
}

#[test]
fn flyway_settings_apply_to_their_file() {
    let with = |settings| {
        read(
            &[
                ("V1__a.sql", "'${é}'"),
                ("V1__a.sql.conf", settings),
                ("V2__b.sql", "B"),
            ],
            &["env=test"],
        )
    };
    let files = with("# x\nplaceholderReplacement=false\nshouldExecute=${env}==test").unwrap();
    assert_eq!(files.scripts[0].text, "'${é}'".as_bytes());
    for settings in ["shouldExecute=false", "shouldExecute=${env}!=test"] {
        assert_eq!(super::names(&with(settings).unwrap()), ["V2__b.sql"]);
    }
    for settings in [
        "shouldExecute=a==a && b==c",
        "encoding=ISO-8859-1",
        "other=1",
        "shouldExecute=${x}==1",
    ] {
        assert!(
            with(settings).unwrap_err().contains("V1__a.sql.conf:1: "),
            "{settings}"
        );
    }
}

#[test]
fn liquibase_changesets_end_statements_and_rollbacks_are_blank() {
    for (lines, expected) in [
        (
            "--changeset a:1|A --x|--rollback DROP a|--changeset a:2|--comment: b|B",
            "|A -- x||;|-- comment: b|B",
        ),
        (
            "--changeset a:1|A;|/* liquibase rollback|DROP a;|*/|B|GO|C",
            "|A;||||B|;|C",
        ),
        (
            "--changeset a:1 endDelimiter://|A; END//|--changeset a:2|B//",
            "|A; END;||B//",
        ),
        (
            r"--changeset a:1 endDelimiter:\n/ splitStatements:false|4 / 2|/|B",
            "|4 / 2|;|B",
        ),
        (r"--changeset a:1 endDelimiter:\$\$|A$$", "|A;"),
        (
            "--changeset a:1 dbms:h2,oracle|A|--changeset a:2 dbms:!h2|B;|--changeset a:3 dbms:!mysql|C",
            "|||B;",
        ),
        (
            "--changeset a:1 ignore:true|A|--changeset a:2 context:@test|B|--changeset a:3 context:x|C",
            "|||||C",
        ),
        (
            "--property name:t value:x dbms:h2|--property name:t value:y|--changeset a:1|${t} ${admin}",
            "|||y ann",
        ),
        (
            "--changeset a:1|--ignoreLines:1|A|--ignoreLines:start|B|--ignoreLines:end|C",
            "||||||C",
        ),
    ] {
        let expected = format!("-- liquibase formatted sql|{expected}");
        assert_converts("1.sql", &format!("--liquibase formatted sql|{lines}"), &expected);
    }
}

#[test]
fn liquibase_features_without_an_equivalent_are_refused() {
    for (lines, line, reason) in [
        (
            "--changeset a:1|--preconditions onFail:MARK_RAN|--precondition-sql-check expectedResult:0 A",
            4,
            "preconditions",
        ),
        ("--changeset a:1 runAlways:true", 2, "runAlways"),
        ("--changeset a:1 runWith:mysql", 2, "runWith"),
        (r"--changeset a:1 endDelimiter:\s+x", 2, "endDelimiter"),
        ("--changeset nothing", 2, "author and id"),
        ("|A;|--changeset a:1", 3, "no changeset"),
        ("--changeset a:1|A;|--rollback|DROP a;", 4, "down migration"),
        ("--changeset a:1|/* liquibase rollback|DROP a;", 3, "not closed"),
        ("--changeset a:1|'|--rollback x|'", 4, "inside a string"),
        ("--include file:other.sql", 2, "--file"),
    ] {
        assert_refuses(
            "1.sql",
            &format!("--liquibase formatted sql|{lines}"),
            line,
            reason,
        );
    }
}

#[test]
fn atlas_directives_are_obeyed() {
    assert_converts("1.sql", "-- atlas:delimiter //||A; END//|B", "||A; END;|B");
    assert_converts("1.sql", r"-- atlas:delimiter \n\n||A;|END||B", "||A;|END|;|B");
    assert_converts("1.sql", "-- atlas:delimiter -- end|A|-- end|B", "|A|;|B");
    assert_converts(
        "1.sql",
        "-- atlas:txtar||-- down.sql --|B;|-- migration.sql --|A;",
        "|||||A;",
    );
    assert_refuses(
        "1.sql",
        "-- atlas:txtar|-- checks.sql --|B;|-- migration.sql --|A;",
        2,
        "checks.sql",
    );
    assert_refuses("1.sql", "-- atlas:txtar|A;", 1, "migration.sql");
    assert_refuses("1.sql", r"-- atlas:delimiter \n\n\n|A;", 1, "not supported");
}
