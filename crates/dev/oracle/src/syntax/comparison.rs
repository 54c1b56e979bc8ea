//! Creates the tables that the grammar names, runs a statement on both servers, and classifies the difference.

use regex::{Captures, Regex};

use super::derivation::Derivation;
use super::grammar::JOIN_TABLES;
use crate::client::{Client, Outcome, ServerEndpoint};
use crate::compare::{self, ComparisonMode, answer, falsified};

const SCHEMA: &str = r#"CREATE DATABASE syntax COLLATE utf8mb4_0900_ai_ci;
    USE syntax;
    CREATE TABLE t (id INT PRIMARY KEY DEFAULT 9, a INT, b INT DEFAULT 0, s VARCHAR(20), d DATETIME, j JSON,
        KEY ka (a));
    INSERT INTO t VALUES (1, 2, 0, 'a', '2020-01-31 01:02:03', '{"n": 1, "l": [1, 2]}'),
        (2, 0, 3, 'ab', '2020-02-01', '{"n": 5, "l": []}'), (3, 5, 3, 'B', '2021-12-31', '{"l": [3]}'),
        (4, NULL, 1, NULL, NULL, NULL);
    CREATE TABLE w LIKE t;
    INSERT INTO w SELECT * FROM t;
    CREATE VIEW t_view AS SELECT * FROM t;
    CREATE TABLE one (n INT);
    INSERT INTO one VALUES (1), (2), (2);
    CREATE TABLE parts (id INT PRIMARY KEY, a INT) PARTITION BY HASH (id) PARTITIONS 2;
    INSERT INTO parts VALUES (1, 1), (2, 2);
    CREATE TABLE docs (id INT PRIMARY KEY, body TEXT, stamp TIMESTAMP NULL, FULLTEXT (body));
    INSERT INTO docs VALUES (1, 'black ore', '2020-01-01'), (2, 'red ore', NULL), (3, 'sand', NULL);
    CREATE FUNCTION twice(x DOUBLE) RETURNS DOUBLE DETERMINISTIC RETURN x * 2"#;

/// The words that MySQL 8.4 reserves, and that MySQL 5.7 or MariaDB accepts as names.
const UNRESERVED_ELSEWHERE: &str = "\
    CUBE CUME_DIST DATABASE DENSE_RANK EMPTY FIRST_VALUE FUNCTION GENERATED GET GROUPING GROUPS IO_AFTER_GTIDS \
    IO_BEFORE_GTIDS JSON_TABLE LAG LAST_VALUE LEAD NTH_VALUE NTILE OF OPTIMIZER_COSTS OPTION OVER PERCENT_RANK RANK \
    RECURSIVE ROW ROWS ROW_NUMBER SCHEMA STORED SYSTEM VIRTUAL WINDOW MANUAL PARALLEL QUALIFY TABLESAMPLE _BINARY _LATIN1 _UTF8MB4";

/// Words that are keywords in other dialects or in Ilmenite's extensions, but not in MySQL.
const FOREIGN_KEYWORDS: &str = "top ilike minus semi anti apply pivot unnest nextval sequence excluded conflict \
    filter within sample asof struct try_cast overlay ceil floor substring trim position extract cast \
    count sum now admin export connect prior sort cluster distribute settings isnull notnull similar";

/// The settings under which MySQL evaluates a query as it is written.
const PLAIN_PLANS: &str = "SET optimizer_switch = 'derived_merge=off,semijoin=off,materialization=off,\
    derived_condition_pushdown=off,block_nested_loop=off'";

pub(super) enum Verdict {
    BothAccept,
    BothReject,
    Different(Difference),
}

pub(super) struct Difference {
    pub kind: String,
    /// The outcomes on both servers, as comment lines.
    pub details: String,
    /// The outcomes as an excuse records them.
    pub answers: String,
    /// The byte offset at which MySQL reports a syntax error.
    pub error_offset: Option<usize>,
}

struct Observation {
    outcome: Outcome,
    column_names: Vec<String>,
    /// The user variables and tables that the statement may have changed.
    state: Vec<Outcome>,
}

pub(super) struct Comparison {
    /// The connections to the server under test and to MySQL.
    clients: [Client; 2],
    pub keywords: Vec<String>,
    /// Whether Ilmenite's answers are replaced with wrong ones, to test the excuses.
    pub falsifies: bool,
    /// Matches a word, a string or a quoted name.
    word: Regex,
}

impl Comparison {
    pub(super) async fn new(ours: &ServerEndpoint, mysql: &ServerEndpoint) -> Result<Comparison, String> {
        let mut clients = [Client::ours(ours.clone()), Client::new(mysql.clone())];
        // Partitioned tables need this setting.
        clients[1]
            .run("SET GLOBAL innodb_file_per_table = ON")
            .await
            .into_rows()?;
        let keywords = clients[1]
            .run("SELECT LOWER(word) FROM information_schema.keywords")
            .await;
        let mut keywords: Vec<_> = keywords.into_rows()?.into_iter().flatten().flatten().collect();
        keywords.extend(FOREIGN_KEYWORDS.split(' ').map(String::from));
        keywords.sort();
        keywords.dedup();
        let columns = Vec::from_iter(keywords.iter().map(|word| format!("`{word}` TINYINT DEFAULT 3")));
        let mut script = format!(
            "DROP DATABASE IF EXISTS syntax; {SCHEMA}; CREATE TABLE words ({}); INSERT INTO words VALUES ()",
            columns.join(", ")
        );
        for n in 1..=JOIN_TABLES {
            let (left, right) = (n % 3, (n + 1) % 3);
            script += &format!(
                "; CREATE TABLE j{n} (k{left} INT, v{n} INT, k{right} INT); \
                 INSERT INTO j{n} VALUES (1, 1, 1), (2, {}, {})",
                2 + left,
                2 + n % 2
            );
        }
        for client in &mut clients {
            for sql in script.split(';') {
                client
                    .run(sql)
                    .await
                    .into_rows()
                    .map_err(|error| format!("{sql}: {error}"))?;
            }
        }
        let word = Regex::new(r#"\w+|('[^']*')+|("[^"]*")+|`[^`]*`"#).map_err(|error| error.to_string())?;
        Ok(Comparison {
            clients,
            keywords,
            falsifies: false,
            word,
        })
    }

    /// Starts new sessions, with `mode` in addition to the default SQL modes.
    pub(super) fn reconnect(&mut self, mode: &str) {
        let settings = format!(
            "SET NAMES utf8mb4 COLLATE utf8mb4_0900_ai_ci, default_collation_for_utf8mb4 = utf8mb4_0900_ai_ci, \
             time_zone = '+00:00', timestamp = 1600000000, sql_mode = CONCAT(@@sql_mode, ',{mode}')"
        );
        for client in &mut self.clients {
            client.greet(vec!["USE syntax".into(), settings.clone()]);
        }
    }

    /// Returns whether the servers agree when MySQL does not rewrite the statement.
    pub(super) async fn agrees_with_plain_plan(&mut self, sql: &str) -> bool {
        self.clients[1].run(PLAIN_PLANS).await;
        let verdict = self.run(sql).await;
        self.clients[1].run("SET optimizer_switch = DEFAULT").await;
        matches!(verdict, Verdict::BothAccept)
    }

    /// Returns whether MySQL agrees once the words at its syntax errors are written in backticks.
    pub(super) async fn agrees_with_quoted_names(&mut self, sql: &str, error_offset: usize) -> bool {
        // A statement has at most two such names: one from the grammar, and one from a mutation.
        let mut pending = vec![(sql.to_owned(), error_offset, true)];
        while let Some((text, offset, is_first)) = pending.pop() {
            for quoted in self.with_quoted_word(&text, offset) {
                match self.run_pair(sql, &quoted).await {
                    Verdict::BothAccept => return true,
                    Verdict::Different(Difference {
                        error_offset: Some(next),
                        ..
                    }) if is_first => pending.push((quoted, next, false)),
                    _ => {}
                }
            }
        }
        false
    }

    /// Returns the statements in which one of the last three words up to `offset` is quoted, there or everywhere.
    fn with_quoted_word(&self, sql: &str, offset: usize) -> Vec<String> {
        let words = Vec::from_iter(self.word.find_iter(sql).take_while(|word| word.start() <= offset));
        let is_reserved_by_mysql_8 = |word: &&regex::Match| {
            let mut names = UNRESERVED_ELSEWHERE.split(' ');
            names.any(|name| name.eq_ignore_ascii_case(word.as_str()))
        };
        let statements = words
            .iter()
            .rev()
            .take(3)
            .filter(is_reserved_by_mysql_8)
            .flat_map(|word| {
                let quoted = format!("`{}`", word.as_str());
                let everywhere =
                    self.word
                        .replace_all(sql, |other: &Captures| match &other[0] == word.as_str() {
                            true => quoted.clone(),
                            false => other[0].to_owned(),
                        });
                [
                    everywhere.into_owned(),
                    [&sql[..word.start()], &quoted, &sql[word.end()..]].concat(),
                ]
            });
        statements.collect()
    }

    pub(super) async fn run(&mut self, sql: &str) -> Verdict {
        self.run_pair(sql, sql).await
    }

    /// Returns whether a statement fails on only one server because of an expression that fails on both when
    /// it is evaluated alone, with the same error. See [`crate::evaluation_order`].
    pub(super) async fn fails_alike(&mut self, statement: &Derivation, difference: &Difference) -> bool {
        let Some(Ok(code)) = difference
            .kind
            .split_once(" fails, with ")
            .map(|(_, code)| code.parse::<u16>())
        else {
            return false;
        };
        let is_write = ["INSERT", "REPLACE", "UPDATE", "DELETE"]
            .iter()
            .any(|word| statement.tokens().contains(word));
        let write = if is_write { "INSERT INTO one " } else { "" };
        for node in statement
            .nodes()
            .into_iter()
            .filter(|node| node.tokens().len() > 1)
        {
            let probe = |rows: &str| format!("{write}SELECT LENGTH(( {} )) FROM t WHERE {rows}", node.sql());
            let mut fails_on_values = true;
            for client in &mut self.clients {
                // An error that also occurs without rows is one of syntax or of name resolution.
                fails_on_values = fails_on_values
                    && matches!(observe(client, &probe("TRUE")).await.outcome, Outcome::Error { code: own, .. } if own == code)
                    && matches!(client.run(&probe("FALSE")[write.len()..]).await, Outcome::Rows(_));
            }
            if fails_on_values {
                return true;
            }
        }
        false
    }

    pub(super) async fn run_pair(&mut self, sql: &str, mysql_sql: &str) -> Verdict {
        let [ours, mysql] = &mut self.clients;
        let (mut ours, mysql) = tokio::join!(observe(ours, sql), observe(mysql, mysql_sql));
        if self.falsifies {
            ours.outcome = falsified(ours.outcome);
        }
        let outcomes = [&ours.outcome, &mysql.outcome];
        let error_offset = syntax_error_offset(mysql_sql, &mysql.outcome);
        let different = |kind: &str, ours: String, mysql: String| {
            let details = format!("-- Ilmenite: {ours:.300}\n-- MySQL:    {mysql:.300}");
            let answers = match kind.starts_with("column") || kind.starts_with("the table") {
                true => format!("{ours:.300} versus {mysql:.300}"),
                false => outcomes.map(answer).join(" versus "),
            };
            Verdict::Different(Difference {
                answers,
                kind: kind.into(),
                error_offset,
                details,
            })
        };
        let differ = |ours, mysql| compare::difference(ours, mysql, ComparisonMode::ROWS);
        let kind = match (&ours.outcome, &mysql.outcome) {
            (_, Outcome::Broken(_)) => Some("MySQL does not answer".into()),
            (ours, mysql) => differ(ours, mysql),
        };
        if let Some(kind) = compare::fault(&ours.outcome).or(kind) {
            let kind = kind
                .replace("the first", "Ilmenite")
                .replace("the second", "MySQL");
            return different(&kind, describe(&ours.outcome), describe(&mysql.outcome));
        }
        if matches!(ours.outcome, Outcome::Error { .. }) {
            return Verdict::BothReject;
        }
        let mut states = ours.state.iter().zip(&mysql.state);
        if let Some((ours, mysql)) = states.find(|(ours, mysql)| differ(ours, mysql).is_some()) {
            return different("the table or variables", describe(ours), describe(mysql));
        }
        match ours.column_names == mysql.column_names || sql != mysql_sql {
            true => Verdict::BothAccept,
            false => different(
                "column names",
                format!("{:?}", ours.column_names),
                format!("{:?}", mysql.column_names),
            ),
        }
    }
}

fn syntax_error_offset(sql: &str, outcome: &Outcome) -> Option<usize> {
    let Outcome::Error { code: 1064, text } = outcome else {
        return None;
    };
    sql.rfind(text.split_once(" near '")?.1.rsplit_once("' at line")?.0)
}

fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Error { code, text } => format!(
            "error {code} {}",
            text.rsplit("syntax to use ").next().unwrap_or(text)
        ),
        other => other.to_string(),
    }
}

/// Gives equal numbers of different types the same text, with seven significant digits.
fn normalize(mut outcome: Outcome) -> Outcome {
    if let Outcome::Rows(rows) = &mut outcome {
        for value in rows.iter_mut().flatten().flatten() {
            let rounded = value
                .parse()
                .and_then(|number: f64| format!("{:.6e}", number + 0.0).parse::<f64>());
            if let Ok(number) = rounded {
                *value = number.to_string();
            }
        }
    }
    outcome
}

/// Runs a statement, and undoes its changes.
async fn observe(client: &mut Client, sql: &str) -> Observation {
    let (may_write, has_variables) = (!sql.starts_with("SELECT"), sql.contains('@'));
    if has_variables {
        client.run("SET @n = 2, @x = 0, @y = 0, @unread = 0").await;
    }
    if may_write {
        client.run("BEGIN").await;
    }
    let (outcome, column_names) = client.run_with_column_names(sql).await;
    let mut state = Vec::new();
    if matches!(outcome, Outcome::Done { .. }) {
        let is_table =
            |word: &&str| matches!(word.as_bytes(), b"w" | b"parts" | b"words" | [b'j', b'1'..=b'9']);
        for table in sql
            .split(|letter: char| !letter.is_alphanumeric())
            .filter(is_table)
        {
            state.push(client.run(&format!("SELECT * FROM {table}")).await);
        }
        if has_variables {
            state.push(normalize(client.run("SELECT @x, @y").await));
        }
    }
    if may_write {
        client.run("ROLLBACK").await;
    }
    Observation {
        outcome: normalize(outcome),
        column_names,
        state,
    }
}
