//! Tests the excuses against MySQL, so that none outlives its cause or covers more than its cause.
//!
//! - The *example* must still have both recorded answers, and its excuse must explain the difference.
//! - The *neighbour* is a similar statement on which the servers agree. The test falsifies Ilmenite's answer
//!   with [`crate::compare::falsified`], and no excuse may explain the resulting difference.

use std::path::Path;

use super::{Excuse, Excuses};
use crate::check::{Case, CaseRunner, DATABASE, OracleKind};
use crate::compare::{ComparisonMode, answer};
use crate::round::script;
use crate::server::Server;
use crate::tree::Tree;

const SESSION: [&str; 2] = [
    "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci",
    "SET time_zone = '+00:00', default_collation_for_utf8mb4 = utf8mb4_0900_ai_ci, sql_mode = \
     'STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,ERROR_FOR_DIVISION_BY_ZERO'",
];

/// Tests the excuses of the query and syntax generators, and returns a report for each one that fails.
pub async fn excuses(server: &Path, mysqld: Option<&Path>) -> Result<Vec<String>, String> {
    let (mysql, _) = Server::peer(mysqld).await?;
    let ilmenite = Server::ilmenite(server).await?;
    let mut runner = CaseRunner::new(&ilmenite, std::slice::from_ref(&mysql), DATABASE);
    let (all, mut failures) = (Excuses::new()?, Vec::new());
    for excuse in &all.0 {
        failures.extend(test(&mut runner, &all, excuse).await?);
    }
    failures.extend(crate::syntax::test_excuses(&ilmenite, &mysql).await?);
    Ok(failures)
}

impl Excuse {
    /// Returns the test failures of this excuse. `example` has the current answers, if they differ, and
    /// whether the excuse explains them. `neighbour` is `None` if the neighbour shows no usable difference,
    /// and otherwise whether it is excused.
    pub(crate) fn failures(&self, example: Option<(String, bool)>, neighbour: Option<bool>) -> Vec<String> {
        let mut problems = Vec::new();
        match example {
            None => problems.push("the servers agree on the example; delete the excuse".to_owned()),
            Some((answers, is_explained)) => {
                problems.extend((answers != self.answers).then(|| format!("the answers are now: {answers}")));
                problems
                    .extend((!is_explained).then(|| "the excuse does not explain its example".to_owned()));
            }
        }
        match neighbour {
            None => {
                problems.push("the servers must agree on the neighbour, and it must not be empty".to_owned())
            }
            Some(true) => problems.push("a wrong answer to the neighbour is excused".to_owned()),
            Some(false) => {}
        }
        problems
            .iter()
            .map(|problem| format!("{}\n  {problem}", self.example))
            .collect()
    }

    /// Builds the case for the example or the neighbour.
    fn case(&self, sql: &str) -> Case {
        // Backticks mark the literals that become parameters, or the index that a table may use.
        let marked = |mark: fn(&str) -> Tree| {
            let part = |(at, text)| if at % 2 == 0 { Tree::text(text) } else { mark(text) };
            vec![Tree::list(sql.split('`').enumerate().map(part).collect(), "", 0)]
        };
        let (way, subject) = match self.oracle {
            "Prepared" => (
                OracleKind::Prepared,
                marked(|literal| Tree::Literal(literal.to_owned())),
            ),
            "Paths" => (
                OracleKind::Paths,
                marked(|index| Tree::Keys(vec![index.to_owned()])),
            ),
            "Counted" => (OracleKind::Counted, sql.split("; ").map(Tree::text).collect()),
            _ => (OracleKind::Peer, vec![Tree::text(sql)]),
        };
        let setup = self
            .setup
            .split("; ")
            .filter(|sql| !sql.is_empty())
            .map(Tree::text)
            .collect();
        Case {
            way,
            given: ComparisonMode::ROWS,
            setup,
            subject,
        }
    }
}

async fn test(runner: &mut CaseRunner, all: &Excuses, excuse: &Excuse) -> Result<Vec<String>, String> {
    let session = SESSION.map(String::from);
    runner.greet(&session, &session);
    let (case, mut example) = (excuse.case(excuse.example), None);
    if let Some(found) = runner.judge(&case).await {
        let last = &found.seen[found.seen.len().saturating_sub(2)..];
        let answers = Vec::from_iter(last.iter().map(|(_, outcome)| answer(outcome))).join(" versus ");
        let script = script(&session, &case, &found);
        example = Some((answers, excuse.explains(runner, &case, &found, &script).await?));
    }
    let (case, mut neighbour) = (excuse.case(excuse.neighbour), None);
    runner.falsifies = runner.judge(&case).await.is_none();
    if runner.falsifies
        && let Some(found) = runner.judge(&case).await
    {
        let script = script(&session, &case, &found);
        neighbour = Some(all.cause(runner, &case, &found, &script).await?.is_some());
    }
    runner.falsifies = false;
    Ok(excuse.failures(example, neighbour))
}
