//! Compares every function and comparison operator on every pair of types with MySQL or MariaDB. Random
//! statements rarely produce these combinations.

use std::path::{Path, PathBuf};

use crate::client::{Client, Outcome, Row};
use crate::compare::{ComparisonMode, difference, fault};
use crate::generator::{Dialect, FUNCTION_TABLES, Function};
use crate::known_differences::KnownDifferences;
use crate::server::Server;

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
pub async fn pairs(program: &Path, peer: Option<&Path>, arbiters: &[PathBuf]) -> Result<Vec<String>, String> {
    let mut others = Vec::new();
    for arbiter in arbiters {
        others.push(Server::peer(Some(arbiter)).await?);
    }
    let (other, dialect) = Server::peer(peer).await?;
    let ilmenite = Server::ilmenite(program).await?;
    let mut stand = TypePairRunner {
        ours: Client::ours(ilmenite.place.clone()),
        peer: Client::new(other.place.clone()),
        known: KnownDifferences::new()?,
        arbiters: others
            .iter()
            .map(|(server, dialect)| (Client::new(server.place.clone()), *dialect))
            .collect(),
        // Leave out the JSON column for MariaDB, which treats JSON as text.
        columns: COLUMNS.len() - usize::from(dialect == Dialect::MariaDb),
    };
    stand.fill().await?;
    let mut found = Vec::new();
    for function in FUNCTION_TABLES.iter().copied().flatten() {
        let differences = stand.function(function).await;
        if !differences.is_empty() {
            let text = format!("-- {}\n{}", function.0, differences.join("\n"));
            println!("{text}");
            found.push(text);
        }
    }
    Ok(found)
}

struct TypePairRunner {
    ours: Client,
    peer: Client,
    /// The additional reference servers. A difference is reported only if all of them that support the
    /// function agree with the main reference server.
    arbiters: Vec<(Client, Dialect)>,
    known: KnownDifferences,
    columns: usize,
}

impl TypePairRunner {
    async fn fill(&mut self) -> Result<(), String> {
        let columns = COLUMNS[..self.columns].iter().enumerate();
        let columns: Vec<String> = columns.map(|(at, (ty, _))| format!("c{at} {ty} NULL")).collect();
        let mut statements = vec![
            "CREATE DATABASE pairs COLLATE utf8mb4_bin".to_owned(),
            "USE pairs".to_owned(),
            format!("CREATE TABLE t (id INT PRIMARY KEY, {})", columns.join(", ")),
        ];
        for row in 0..=COLUMNS[0].1.len() {
            let values = COLUMNS[..self.columns].iter().map(|(_, values)| values.get(row));
            let values: Vec<&str> = values.map(|value| value.copied().unwrap_or("NULL")).collect();
            statements.push(format!("INSERT INTO t VALUES ({row}, {})", values.join(", ")));
        }
        let arbiters = self.arbiters.iter_mut().map(|(client, _)| client);
        for client in arbiters.chain([&mut self.ours, &mut self.peer]) {
            client.greet(vec![
                "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci".into(),
                "SET time_zone = '+00:00'".into(),
                "SET sql_mode = ''".into(),
            ]);
            for sql in &statements {
                if let Outcome::Error { text, .. } | Outcome::Broken(text) = client.run(sql).await {
                    return Err(format!("{text}: {sql}"));
                }
            }
        }
        Ok(())
    }

    /// Compares one function and returns a line for each pair of types on which the results differ.
    async fn function(&mut self, function: &Function) -> Vec<String> {
        let takes_two = function.1.chars().filter(|letter| *letter != 's').count() > 1;
        let mut differences = Vec::new();
        for one in 0..self.columns {
            for other in 0..if takes_two { self.columns } else { 1 } {
                differences.extend(self.call(function, one, other, takes_two).await);
            }
        }
        differences
    }

    async fn call(
        &mut self,
        function: &Function,
        one: usize,
        other: usize,
        takes_two: bool,
    ) -> Option<String> {
        let call = filled(function, &format!("x.c{one}"), &format!("y.c{other}"));
        let (second, from, order) = match takes_two {
            true => (format!("y.c{other}"), "t x, t y", "x.id, y.id"),
            false => ("NULL".to_owned(), "t x", "x.id"),
        };
        let sql = format!("SELECT x.c{one}, {second}, {call} FROM {from} ORDER BY {order}");
        let (ours, theirs) = (self.ours.run(&sql).await, self.peer.run(&sql).await);
        let given = ComparisonMode {
            order: true,
            ..ComparisonMode::ROWS
        };
        let kind = fault(&ours).or_else(|| difference(&ours, &theirs, given))?;
        let types = format!("{}, {}", COLUMNS[one].0, COLUMNS[other].0);
        if fault(&ours).is_some() {
            return Some(format!("   {types}: {kind}"));
        }
        let mut opinions = Vec::new();
        for (arbiter, dialect) in &mut self.arbiters {
            if *dialect != Dialect::MariaDb || !(call.contains("JSON") || call.contains("MEMBER")) {
                opinions.push(arbiter.run(&sql).await);
            }
        }
        // Format the case like the reproduction script of a minimized random test, so that the patterns in
        // `known.txt` match it.
        let case = |values: &str, ours: &str, theirs: &str| {
            format!(
                "Peer: {kind}\nCREATE TABLE t (a {types}); {values}, ); SELECT {call}\n--   {ours}\n-- the other server\n--   {theirs}\n"
            )
        };
        let (Outcome::Rows(ours), Outcome::Rows(theirs)) = (&ours, &theirs) else {
            let is_disputed = opinions
                .iter()
                .any(|opinion| difference(opinion, &theirs, given).is_some());
            let is_known = is_disputed || self.known.reason(&case("", "", "")).is_some();
            return (!is_known).then(|| format!("   {types}: {kind}"));
        };
        let cell = |row: &Row, at: usize| row[at].clone().unwrap_or_else(|| "NULL".to_owned());
        let is_agreed = |at: &usize| {
            opinions.iter().all(|opinion| matches!(opinion, Outcome::Rows(rows) if rows.get(*at).is_some_and(|row| row[2] == theirs[*at][2])))
        };
        let mut agreed = (0..ours.len().min(theirs.len()))
            .filter(is_agreed)
            .map(|at| (&ours[at], &theirs[at]));
        let unknown = agreed.find(|(ours, theirs)| {
            let values = format!("{}), {}", cell(ours, 0), cell(ours, 1));
            ours != theirs
                && self
                    .known
                    .reason(&case(&values, &cell(ours, 2), &cell(theirs, 2)))
                    .is_none()
        });
        unknown.map(|(ours, theirs)| {
            let (a, b) = (cell(ours, 0), cell(ours, 1));
            format!(
                "   {types}: for {a} and {b}, Ilmenite returns {} and the reference returns {}",
                cell(ours, 2),
                cell(theirs, 2)
            )
        })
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
