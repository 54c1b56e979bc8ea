//! Generates the test cases for one seed, which is called a round. A round creates tables and then checks
//! random statements on them.

use std::collections::VecDeque;
use std::fmt::Write;

use crate::check::{Case, CaseRunner, Difference, OracleKind};
use crate::client::Outcome;
use crate::compare::{BY_ORDER, ComparisonMode};
use crate::generator::{Dialect, GeneratedQuery, SqlGenerator, TIED_TABLES};
use crate::time_zones::ZONES;
use crate::tree::{Style, Tree};

/// The number of test statements per round.
const STATEMENTS: usize = 80;
/// The number of statements that test partial aggregation below a join. They run at the end of each round
/// that has a table with hundreds of rows, because random queries rarely trigger that optimization.
const REPORTS: usize = 6;

/// The name that `--without` uses to disable prepared statements in the comparison with another server.
const PARAMETERS: &str = "parameters";
/// Every n-th statement of that comparison is prepared. The number is odd because themes alternate statements.
const PREPARED_EVERY: usize = 5;

/// The name that `--without` uses to disable rounds with an AUTO_INCREMENT table.
pub(crate) const COUNTER: &str = "AUTO_INCREMENT";

/// The kind of tables and statements that a round uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Theme {
    /// A few tables with a few column types, and arbitrary queries and writes.
    Any,
    /// One table with all column types, and function calls on its columns.
    Matrix,
    /// One table with AUTO_INCREMENT, whose rows are compared after each write.
    Counter,
    /// One table of dates and times, in various time zones.
    Times,
    /// Tables linked by foreign keys, and writes to them.
    Ties,
}

pub(crate) struct Round {
    maker: SqlGenerator,
    dialect: Dialect,
    theme: Theme,
    /// The SET statements that all connections run.
    settings: Vec<String>,
    setup: Vec<Tree>,
    /// The number of tables still to create. The next two fields count the remaining views and test
    /// statements.
    tables_left: usize,
    views_left: usize,
    statements_left: usize,
    /// Whether tables get misleading statistics, by being analyzed before their rows are replaced.
    misleads: bool,
    /// The pending statements that populate the newest table.
    filling: VecDeque<Tree>,
    /// Whether queries are compared with push-down on and off, rather than with equivalent queries.
    pub(crate) switches_pushdown: bool,
}

impl Round {
    pub(crate) fn new(seed: u64, dialect: Dialect, theme: Option<Theme>, without: &[String]) -> Round {
        let mut maker = SqlGenerator::new(seed, dialect, without);
        let theme = match (dialect, theme) {
            (Dialect::Ilmenite, _) => Theme::Any,
            (_, Some(theme)) => theme,
            _ if seed.is_multiple_of(6) => Theme::Matrix,
            _ if seed % 12 == 3 => Theme::Times,
            _ if seed % 12 == 9 => Theme::Ties,
            _ if seed % 30 == 1 && maker.is_on(COUNTER) => Theme::Counter,
            _ => Theme::Any,
        };
        maker.has_large = dialect == Dialect::Ilmenite && seed.is_multiple_of(4);
        let tables_left = match theme {
            Theme::Any => maker.chance.between(1 + usize::from(maker.has_large), 3),
            Theme::Matrix | Theme::Counter | Theme::Times => 1,
            Theme::Ties => TIED_TABLES,
        };
        let has_zone = theme == Theme::Times || dialect == Dialect::Ilmenite;
        let zone = match has_zone && maker.chance.percent(60) {
            true => *maker.chance.pick_early(ZONES),
            false => "+00:00",
        };
        let views_left = usize::from(theme == Theme::Any && maker.chance.percent(30));
        Round {
            settings: settings(&mut maker, zone),
            maker,
            theme,
            dialect,
            setup: Vec::new(),
            tables_left,
            views_left,
            statements_left: STATEMENTS,
            misleads: dialect == Dialect::Ilmenite && seed.is_multiple_of(3),
            filling: VecDeque::new(),
            switches_pushdown: false,
        }
    }

    /// Returns the connection initialization statements for a server of the given dialect.
    pub(crate) fn greeting(&self, to: Dialect) -> Vec<String> {
        let mut statements = self.settings.clone();
        match to {
            // Make MariaDB match MySQL, which rounds fractional seconds and truncates GROUP_CONCAT at 1024
            // bytes.
            Dialect::MariaDb => {
                statements.push("SET sql_mode = CONCAT(@@sql_mode, ',TIME_ROUND_FRACTIONAL')".into());
                statements.push("SET group_concat_max_len = 1024".into());
            }
            Dialect::MySql => {}
            Dialect::Ilmenite => {
                // Make Ilmenite use the reference server's default collation, because that is the collation
                // of the result of `CONVERT … USING`.
                let collation = match self.dialect {
                    Dialect::MariaDb => "utf8mb4_general_ci",
                    Dialect::MySql | Dialect::Ilmenite => "utf8mb4_0900_ai_ci",
                };
                statements.push(format!(
                    "SET default_collation_for_utf8mb4 = {collation}, ilmenite_ddl_undo_hours = 0"
                ));
            }
        }
        statements
    }

    /// Returns the next test case, or `None` at the end of the round.
    pub(crate) fn next(&mut self) -> Option<Case> {
        let mut case = self.next_as_text()?;
        let is_due = self.statements_left < STATEMENTS && self.statements_left.is_multiple_of(PREPARED_EVERY);
        let is_ddl = case.subject[0].sql(Style::Plain).starts_with("ALTER");
        if case.way == OracleKind::Peer && is_due && !is_ddl && self.maker.is_on(PARAMETERS) {
            case.subject[0] = case.subject[0].with_typed_parameters();
        }
        Some(case)
    }

    fn next_as_text(&mut self) -> Option<Case> {
        let change = match self.dialect {
            Dialect::Ilmenite => OracleKind::Checked,
            Dialect::MySql | Dialect::MariaDb => OracleKind::Peer,
        };
        let exact = ComparisonMode::ROWS;
        if let Some(step) = self.filling.pop_front() {
            return Some(self.case(change, exact, vec![step]));
        }
        if self.tables_left > 0 {
            self.tables_left -= 1;
            let create = self.table();
            return Some(self.case(change, exact, vec![create]));
        }
        if self.views_left > 0 {
            self.views_left -= 1;
            let view = self.maker.view();
            return Some(self.case(change, exact, vec![view]));
        }
        self.statements_left = self.statements_left.checked_sub(1)?;
        match self.theme {
            Theme::Any => {}
            Theme::Matrix => {
                let made = self.maker.call_of_columns();
                return Some(self.query(OracleKind::Peer, made, None));
            }
            Theme::Times => {
                let made = self.maker.call_of_times();
                return Some(self.query(OracleKind::Peer, made, None));
            }
            Theme::Ties => {
                let tree = self.maker.tied_change();
                return Some(self.case(change, exact, vec![tree]));
            }
            Theme::Counter if self.statements_left.is_multiple_of(2) => {
                return Some(self.query(OracleKind::Peer, GeneratedQuery::counted_rows(), None));
            }
            Theme::Counter => {
                let tree = self.maker.counted_change();
                return Some(self.case(change, exact, vec![tree]));
            }
        }
        if self.maker.has_large && self.statements_left < REPORTS {
            return Some(self.report());
        }
        if self.maker.may("ALTER", 2) {
            let tree = self.maker.column_change();
            return Some(self.case(change, exact, vec![tree]));
        }
        if self.maker.chance.percent(15) {
            let tree = self.maker.change();
            return Some(self.case(change, exact, vec![tree]));
        }
        if self.dialect != Dialect::Ilmenite {
            let made = self.maker.statement();
            return Some(self.query(OracleKind::Peer, made, None));
        }
        if self.switches_pushdown && self.maker.chance.percent(95) {
            let query = match self.maker.chance.percent(75) {
                true => self.maker.scan_query(),
                false => self.maker.statement().tree,
            };
            return Some(self.case(OracleKind::Pushdown, exact, vec![query]));
        }
        Some(self.beside_itself(exact))
    }

    /// Generates the next table and returns its CREATE TABLE statement.
    fn table(&mut self) -> Tree {
        let (table, create) = match self.theme {
            Theme::Any => self.maker.table(self.maker.tables.len()),
            Theme::Matrix => self.maker.wide_table(),
            Theme::Counter => return self.maker.counted_table(),
            Theme::Ties => return self.maker.tied_table(TIED_TABLES - 1 - self.tables_left),
            Theme::Times => {
                let [create, rows] = self.maker.times_table();
                self.filling.push_back(rows);
                return create;
            }
        };
        if self.misleads {
            self.filling.extend(self.maker.wrong_statistics(&table));
        }
        self.filling.push_back(self.maker.fill(&table));
        self.maker.tables.push(table);
        create
    }

    /// Generates a case that tests partial aggregation. The first such case runs its query before and after
    /// ANALYZE, which collects the statistics that the remaining cases need.
    fn report(&mut self) -> Case {
        let made = self.maker.report();
        if self.statements_left == REPORTS - 1 {
            let analyze = Tree::text(format!("ANALYZE TABLE {}", self.maker.tables[0].name));
            return self.query(OracleKind::Altered, made, Some(analyze));
        }
        let settings = self.maker.settings();
        self.query(OracleKind::Paths, made, settings)
    }

    fn beside_itself(&mut self, exact: ComparisonMode) -> Case {
        match self.maker.chance.below(100) {
            0..8 => {
                let made = self.maker.statement();
                let changes = [self.maker.change(), self.maker.change()];
                let settings = self.maker.settings();
                self.query(OracleKind::Uncommitted, made, changes.into_iter().chain(settings))
            }
            8..35 => {
                let made = self.maker.statement();
                let settings = self.maker.settings();
                self.query(OracleKind::Paths, made, settings)
            }
            35..50 => {
                let made = self.maker.statement();
                self.query(OracleKind::Prepared, made, None)
            }
            50..68 => {
                let parts = self.maker.parts();
                self.case(OracleKind::Partition, exact, parts)
            }
            68..83 => {
                let parts = self.maker.parts();
                self.case(OracleKind::Counted, exact, parts)
            }
            83..92 => {
                let parts = self.maker.deletion();
                self.case(OracleKind::Deleted, exact, parts)
            }
            _ => {
                let made = self.maker.statement();
                let alteration = self.maker.alteration();
                self.query(OracleKind::Altered, made, Some(alteration))
            }
        }
    }

    fn case(&self, way: OracleKind, given: ComparisonMode, subject: Vec<Tree>) -> Case {
        Case {
            way,
            given,
            setup: self.setup.clone(),
            subject,
        }
    }

    fn query(&self, way: OracleKind, made: GeneratedQuery, then: impl IntoIterator<Item = Tree>) -> Case {
        // In MySQL, CASE and IF return a number with the scale of the chosen branch, unless a temporary table
        // converts it to the result type's scale. Trailing zeros are therefore not compared.
        let text = made.tree.sql(Style::Plain);
        let picks = ["CASE ", "IF("].iter().any(|word| text.contains(word));
        // Compare strings loosely if the query removes duplicates. An expression generated as a number may be
        // a string, because CASE and similar functions take their type from their branches.
        let merges = ["SELECT DISTINCT", " UNION ", " INTERSECT ", " EXCEPT "]
            .iter()
            .any(|word| text.contains(word));
        let given = ComparisonMode {
            order: made.is_ordered,
            strings: !made.is_loose() && !merges,
            zeros: way != OracleKind::Peer || !picks,
        };
        self.case(way, given, std::iter::once(made.tree).chain(then).collect())
    }

    /// Records the write or schema change of a passed case as part of the setup for later cases.
    pub(crate) fn keep(&mut self, case: &Case) {
        let change = match case.way {
            OracleKind::Checked => case.subject.first(),
            OracleKind::Peer => case.subject.first().filter(|_| !case.is_query()),
            OracleKind::Altered | OracleKind::Uncommitted => case.subject.get(1),
            _ => None,
        };
        self.setup.extend(change.cloned());
    }

    /// Restores the tables after a difference was found.
    pub(crate) async fn again(&mut self, stand: &mut CaseRunner) {
        stand.fresh(&self.setup).await;
    }
}

fn settings(maker: &mut SqlGenerator, zone: &str) -> Vec<String> {
    let collation = *maker
        .chance
        .pick(&["utf8mb4_bin", "utf8mb4_general_ci", "utf8mb4_unicode_ci"]);
    maker.is_strict = maker.chance.percent(70);
    let mode = match maker.is_strict {
        true => "STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,ERROR_FOR_DIVISION_BY_ZERO",
        false => "",
    };
    let mut settings = vec![format!("SET NAMES utf8mb4 COLLATE {collation}")];
    settings.extend(maker.set_variables());
    settings.push(format!("SET time_zone = '{zone}', sql_mode = '{mode}'"));
    settings
}

/// Builds a reproduction script for the `mysql` client, with the observed outcomes as comments.
pub(crate) fn script(greeting: &[String], case: &Case, found: &Difference) -> String {
    let mut text = String::new();
    let database = crate::check::DATABASE;
    let begin = format!("CREATE DATABASE IF NOT EXISTS {database}; USE {database};\n");
    text.push_str(&begin);
    // Omit the SET statements of user variables that the case does not read, because their values could make
    // the script match the pattern of an unrelated known difference.
    let is_unread = |sql: &str| {
        sql.starts_with("SET @") && sql.split(' ').nth(1).is_some_and(|name| !case.mentions(name))
    };
    greeting
        .iter()
        .filter(|sql| !is_unread(sql))
        .cloned()
        .chain(case.setup.iter().map(|tree| tree.sql(Style::Plain)))
        .for_each(|sql| text += &format!("{sql};\n"));
    let keeps_order = found.kind.contains(BY_ORDER);
    for (sql, outcome) in &found.seen {
        let end = if sql.starts_with("--") { "" } else { ";" };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{sql}{end}\n{}", shown(outcome, keeps_order));
    }
    text
}

const SHOWN: usize = 12;

fn shown(outcome: &Outcome, keeps_order: bool) -> String {
    match outcome {
        Outcome::Rows(rows) => {
            let mut rows = rows.clone();
            if !keeps_order {
                rows.sort();
            }
            let lines = rows.iter().take(SHOWN).map(|row| {
                let cells = row.iter().map(|cell| cell.as_deref().unwrap_or("NULL"));
                format!(
                    "--   {}\n",
                    cells.collect::<Vec<_>>().join(" | ").replace('\n', "\\n")
                )
            });
            format!("--   {} rows\n{}", rows.len(), lines.collect::<String>())
        }
        Outcome::Done { affected } => format!("--   done, {affected} rows\n"),
        Outcome::Error { code, text } => format!("--   error {code}: {}\n", text.replace('\n', " ")),
        Outcome::Broken(text) => format!("--   {text}\n"),
    }
}

#[cfg(test)]
#[test]
fn a_script_sets_only_the_variables_that_are_read() {
    let case = Case {
        way: OracleKind::Peer,
        given: ComparisonMode::ROWS,
        setup: Vec::new(),
        subject: vec![Tree::text("SELECT @v1")],
    };
    let found = Difference {
        kind: String::new(),
        seen: Vec::new(),
    };
    let greeting = Round::new(1, Dialect::MySql, None, &[]).greeting(Dialect::MySql);
    let script = script(&greeting, &case, &found);
    assert!(
        script.contains("SET @v1 = ") && !script.contains("@v0"),
        "{script}"
    );
}

#[cfg(test)]
#[test]
fn both_queries_and_writes_have_parameters_unless_they_are_disabled() {
    let prepared = |without: &[String]| {
        let mut round = Round::new(2, Dialect::MySql, None, without);
        let cases = std::iter::from_fn(|| round.next());
        Vec::from_iter(cases.filter(|case| case.mentions("?`")))
    };
    let cases = prepared(&[]);
    assert!(cases.iter().any(Case::is_query) && cases.iter().any(Case::is_change));
    assert!(prepared(&[PARAMETERS.to_owned()]).is_empty());
}
