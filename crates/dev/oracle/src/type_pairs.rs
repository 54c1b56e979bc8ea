//! Compares every function and comparison operator on every pair of types with MySQL or MariaDB. Random
//! statements rarely produce these combinations.

use std::path::Path;

use crate::check::{Case, CaseRunner, DATABASE, OracleKind};
use crate::client::Outcome;
use crate::compare::ComparisonMode;
use crate::excuses::Excuses;
use crate::generator::{Dialect, FUNCTION_TABLES, Function};
use crate::round::script;
use crate::server::Server;
use crate::tree::Tree;

/// The column types and their sample values. The table also has a final row of NULLs.
const COLUMNS: &[(&str, [&str; 6])] = &[
    ("INT", ["1", "-1", "0", "2020", "7", "20200101"]),
    (
        "BIGINT UNSIGNED",
        [
            "0",
            "1",
            "18446744073709551615",
            "9223372036854775808",
            "3",
            "101112",
        ],
    ),
    ("DECIMAL(12,3)", ["0", "1", "1.5", "-0.5", "2.500", "101112.5"]),
    ("DOUBLE", ["0", "1", "1.5", "-2.5", "1e17", "0.1"]),
    ("FLOAT", ["0", "1", "1.5", "0.1", "3", "255"]),
    (
        "VARCHAR(30) COLLATE utf8mb4_bin",
        ["'a'", "'A'", "'1'", "'2020-01-01'", "'1.5'", "'a,b'"],
    ),
    (
        "VARCHAR(30) COLLATE utf8mb4_general_ci",
        ["'A'", "'b'", "'01'", "'10:11:12'", "''", "'1e1'"],
    ),
    ("VARBINARY(10)", ["'a'", "x'00'", "'1'", "'x'", "''", "'ab'"]),
    (
        "TEXT",
        ["'a'", "'x'", "'3'", "'2020-01-01 10:11:12'", "'[1]'", "'b'"],
    ),
    (
        "DATE",
        [
            "'2020-01-01'",
            "'1970-01-01'",
            "'2000-02-29'",
            "'9999-12-31'",
            "'2020-01-31'",
            "'1999-12-31'",
        ],
    ),
    (
        "DATETIME(3)",
        [
            "'2020-01-01 10:11:12.5'",
            "'2020-01-01'",
            "'2037-12-31 23:59:59.999'",
            "'2000-02-29 01:02:03'",
            "'2020-01-31'",
            "'2021-03-28 02:30:00'",
        ],
    ),
    (
        "TIME(2)",
        [
            "'10:11:12.25'",
            "'00:00:00'",
            "'-00:00:01.5'",
            "'838:59:59'",
            "'24:00:00'",
            "'00:00:00.5'",
        ],
    ),
    ("YEAR", ["2020", "0", "1901", "2155", "2001", "1999"]),
    ("BIT(9)", ["0", "1", "65", "256", "49", "7"]),
    ("ENUM('a','b','1','')", ["'a'", "'b'", "'1'", "''", "'a'", "'b'"]),
    (
        "SET('a','b','1')",
        ["'a'", "'b'", "'a,b'", "''", "'1'", "'a,b,1'"],
    ),
    (
        "JSON",
        ["'1'", "'\"a\"'", "'[1, 2]'", "'{\"a\": 1}'", "'null'", "'1.5'"],
    ),
];

/// Runs the comparison and returns a report for each function that differs.
pub async fn pairs(program: &Path, peer: Option<&Path>) -> Result<Vec<String>, String> {
    let (other, dialect) = Server::peer(peer).await?;
    let ilmenite = Server::ilmenite(program).await?;
    // Leave out the JSON column for MariaDB, which treats JSON as text.
    let columns = COLUMNS.len() - usize::from(dialect == Dialect::MariaDb);
    let mut stand = TypePairRunner {
        runner: CaseRunner::new(&ilmenite, std::slice::from_ref(&other), DATABASE),
        excuses: Excuses::new()?,
        setup: setup(columns),
    };
    let session = SESSION.map(String::from);
    stand.runner.greet(&session, &session);
    stand.runner.fresh(&stand.setup).await;
    stand.runner.ours.run("SELECT 1 FROM t").await.into_rows()?;
    let mut found = Vec::new();
    for function in FUNCTION_TABLES.iter().copied().flatten() {
        let takes_two = function.1.chars().filter(|letter| *letter != 's').count() > 1;
        let mut differences = Vec::new();
        for one in 0..columns {
            for other in 0..if takes_two { columns } else { 1 } {
                differences.extend(stand.call(function, one, other, takes_two).await?);
            }
        }
        if !differences.is_empty() {
            let text = format!("-- {}\n{}", function.0, differences.join("\n"));
            println!("{text}");
            found.push(text);
        }
    }
    Ok(found)
}

const SESSION: [&str; 2] = [
    "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci",
    "SET time_zone = '+00:00', sql_mode = ''",
];

/// Returns the statements that create and fill a table with the first `count` columns.
fn setup(count: usize) -> Vec<Tree> {
    let columns = COLUMNS[..count].iter().enumerate();
    let columns: Vec<String> = columns.map(|(at, (ty, _))| format!("c{at} {ty} NULL")).collect();
    let mut statements = vec![format!(
        "CREATE TABLE t (id INT PRIMARY KEY, {})",
        columns.join(", ")
    )];
    for row in 0..=COLUMNS[0].1.len() {
        let values = COLUMNS[..count].iter().map(|(_, values)| values.get(row));
        let values: Vec<&str> = values.map(|value| value.copied().unwrap_or("NULL")).collect();
        statements.push(format!("INSERT INTO t VALUES ({row}, {})", values.join(", ")));
    }
    statements.into_iter().map(Tree::text).collect()
}

struct TypePairRunner {
    runner: CaseRunner,
    excuses: Excuses,
    setup: Vec<Tree>,
}

impl TypePairRunner {
    /// Compares one function on one pair of types, and describes an unexplained difference.
    async fn call(
        &mut self,
        function: &Function,
        one: usize,
        other: usize,
        takes_two: bool,
    ) -> Result<Option<String>, String> {
        let call = filled(function, &format!("x.c{one}"), &format!("y.c{other}"));
        let (second, from, order) = match takes_two {
            true => (format!("y.c{other}"), "t x, t y", "x.id, y.id"),
            false => ("NULL".to_owned(), "t x", "x.id"),
        };
        let sql = format!("SELECT x.c{one}, {second}, {call} FROM {from} ORDER BY {order}");
        let case = Case {
            way: OracleKind::Peer,
            given: ComparisonMode {
                order: true,
                ..ComparisonMode::ROWS
            },
            setup: self.setup.clone(),
            subject: vec![Tree::text(sql)],
        };
        let Some(found) = self.runner.differs(&case).await else {
            return Ok(None);
        };
        let script = script(&SESSION.map(String::from), &case, &found);
        let cause = self
            .excuses
            .cause(&mut self.runner, &case, &found, &script)
            .await?;
        self.runner.fresh(&self.setup).await;
        let detail = match &found.seen[..] {
            [(_, Outcome::Rows(ours)), (_, Outcome::Rows(theirs))] => {
                let rows = ours.iter().zip(theirs).find(|(ours, theirs)| ours != theirs);
                rows.map(|(ours, theirs)| {
                    format!("Ilmenite returns {ours:?} and the reference returns {theirs:?}")
                })
            }
            _ => None,
        };
        let (types, detail) = (
            format!("{}, {}", COLUMNS[one].0, COLUMNS[other].0),
            detail.unwrap_or(found.kind),
        );
        Ok(cause.is_none().then(|| format!("   {types}: {detail}")))
    }
}

/// Builds a call from a function template. The first argument is the column `one`, and the remaining
/// arguments are the column `other`. Arguments that must be integer literals get the value 2.
fn filled((form, arguments, _): &Function, one: &str, other: &str) -> String {
    let mut columns = std::iter::once(one).chain(std::iter::repeat(other));
    let mut call = (*form).to_owned();
    for letter in arguments.chars() {
        let argument = if letter == 's' {
            "2"
        } else {
            columns.next().unwrap_or(other)
        };
        call = call.replacen("{}", argument, 1);
    }
    call
}
