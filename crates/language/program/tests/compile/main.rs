//! Tests of the compiler, together with the parser for compound statements.
//!
//! The golden files have definitions with their instructions or their errors. The error codes were compared
//! with MySQL 8.4's. `fuzz` mutates the same definitions, and `limits` tests deep and long programs.

mod fuzz;
mod limits;
mod listing;

use std::path::PathBuf;

use ilmenite_parser::{LexMode, TableName};
use ilmenite_program::{References, compile_definition};

fn golden() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

#[test]
fn compiled_programs_match_the_golden_files() {
    let programs = ilmenite_golden::check(&golden(), "program", |_: &mut (), input| {
        match compile_definition(input, LexMode::default()) {
            Ok(program) => listing::listing(&program),
            // The start of a syntax error's message never varies.
            Err(error) if error.code == 1064 => {
                let near = error.message.find("near '").unwrap_or_default();
                format!("ERROR 1064 {}", error.message[near..].replace('\n', " "))
            }
            Err(error) => format!("ERROR {error}"),
        }
    });
    assert!(programs >= 100, "only {programs} programs");
}

#[test]
fn references_list_the_objects_that_a_program_names() {
    let trigger = "CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW BEGIN
        DECLARE v INT DEFAULT (SELECT MAX(a) FROM r1);
        DECLARE c CURSOR FOR SELECT b FROM other.r2 WHERE r2.v = v;
        SET NEW.Total = OLD.total + tax(NEW.total), sql_mode = @@global.time_zone;
        INSERT INTO w1 (c) VALUES (v) ON DUPLICATE KEY UPDATE d = 1;
        UPDATE w2 JOIN w3 ON 1 SET w2.e = (SELECT 1 FROM r3);
        DELETE FROM w4;
        CREATE TEMPORARY TABLE x SELECT NEW.id, f FROM r4;
        CALL other.p(OLD.id);
    END";
    let names = |list: &str| -> Vec<String> { list.split(' ').map(str::to_owned).collect() };
    let objects = |list: &str| -> Vec<TableName> {
        let object = |text: &str| {
            let (database, name) = text.split_once('.').map_or((None, text), |(d, n)| (Some(d), n));
            TableName {
                database: database.map(str::to_owned),
                name: name.to_owned(),
            }
        };
        list.split(' ').map(object).collect()
    };
    let expected = References {
        tables: objects("r1 r3 r4 w1 w2 w3 w4 other.r2"),
        written_tables: objects("w1 w2 w3 w4"),
        columns: names("a b c d e f v"),
        new_columns: names("Total id"),
        old_columns: names("total id"),
        procedures: objects("other.p"),
        functions: objects("MAX tax"),
        system_variables: names("sql_mode time_zone"),
    };
    let program = compile_definition(trigger, LexMode::default()).expect("a valid trigger");
    assert_eq!(program.references(), expected);
}
