//! Decides whether the order of evaluation explains a statement that fails on only one side.
//!
//! SQL does not specify whether `a AND b` evaluates `b`, or whether a constant is evaluated if no row needs
//! it. A *probe* removes that freedom: it evaluates one expression of the statement for every row. The order
//! of evaluation explains the difference if a probe raises the statement's error on the side that failed, and
//! fails on the other side too. No error code is exempt from this test.

use std::sync::LazyLock;

use regex::Regex;

use crate::check::{Case, CaseRunner, Difference, OracleKind};
use crate::client::Outcome;
use crate::parameters;
use crate::tree::{Style, Tree};

pub(crate) const EVALUATION_ORDER: &str =
    "Only one side evaluates an expression that fails on both sides when it is evaluated alone.";

/// The expressions that evaluate their later operands only if the first one requires it.
const GUARDS: [&str; 4] = ["IF(", "CASE ", "COALESCE(", "IFNULL("];

static QUALIFIER: LazyLock<Result<Regex, regex::Error>> =
    LazyLock::new(|| Regex::new(r"\b([a-z]+[0-9]+)\.[a-z]"));

/// Returns whether the order of evaluation explains `found`. The runner must have the case's tables.
pub(crate) async fn explains(runner: &mut CaseRunner, case: &Case, found: &Difference) -> bool {
    let Some((side, code, text)) = found.one_sided_error() else {
        return false;
    };
    let views = case
        .setup
        .iter()
        .filter(|tree| tree.sql(Style::Plain).starts_with("CREATE VIEW"));
    let trees = Vec::from_iter(case.subject.iter().chain(views));
    let context = Vec::from_iter(trees.iter().map(|tree| tree.sql(Style::Plain))).join(" ; ");
    let mut expressions = Vec::new();
    for tree in trees {
        // A guard must protect an application's expression on Ilmenite wherever it does so on MySQL.
        collect(
            tree,
            "",
            case.way == OracleKind::Peer && side == 0,
            &mut expressions,
        );
    }
    if case.is_change() && has_one_row_and_one_predicate(runner, &context).await {
        expressions
            .retain(|expression| !context.contains(&format!(" WHERE {}", expression.sql(Style::Plain))));
    }
    for expression in expressions {
        for probe in probes(&expression, &context, case.is_change()) {
            let outcomes = run_probe(runner, case, &probe).await;
            let is_same = |outcome: &Outcome| {
                matches!(outcome, Outcome::Error { code: own, text: message }
                    if *own == code && without_expression(message) == without_expression(text))
            };
            let both_fail = outcomes
                .iter()
                .all(|outcome| matches!(outcome, Outcome::Error { .. }));
            let is_raised = match case.way {
                OracleKind::Peer => is_same(&outcomes[side]),
                _ => outcomes.iter().any(is_same),
            };
            if both_fail && is_raised {
                return true;
            }
        }
    }
    false
}

/// Removes the SQL text from an overflow's message, because that text depends on the plan.
fn without_expression(message: &str) -> &str {
    message.split(" out of range in ").next().unwrap_or(message)
}

/// Returns whether a write reads a single row of a single table, so that it must evaluate its WHERE clause.
async fn has_one_row_and_one_predicate(runner: &mut CaseRunner, sql: &str) -> bool {
    let is_simple = !["JOIN", "SELECT", "LIMIT", " AND ", " OR "]
        .iter()
        .any(|word| sql.contains(word));
    let Some(table) = sql
        .split(' ')
        .find(|word| word.starts_with('t'))
        .filter(|_| is_simple)
    else {
        return false;
    };
    matches!(runner.ours.run(&format!("SELECT 1 FROM {table}")).await, Outcome::Rows(rows) if rows.len() == 1)
}

/// Collects the expressions in `tree`, which follows the text `before`. A condition is also collected as a
/// truth value, because that conversion can fail too.
fn collect(tree: &Tree, before: &str, respects_guards: bool, found: &mut Vec<Tree>) {
    let sql = tree.sql(Style::Plain);
    if tree.is_value() {
        if !tree.is_leaf() {
            found.push(tree.clone());
        }
        if [" WHERE ", " ON ", " HAVING ", " AND ", " OR ", "NOT "]
            .iter()
            .any(|word| before.ends_with(word))
            && !before.contains("BETWEEN")
        {
            found.push(Tree::value("IF({}, 1, 0)", vec![tree.clone()]));
        }
    }
    let is_guard = respects_guards && tree.is_value() && GUARDS.iter().any(|guard| sql.starts_with(guard));
    let mut before = String::new();
    for child in tree.children() {
        collect(child, &before, respects_guards, found);
        match child {
            Tree::Text(text) => before.push_str(text),
            _ if is_guard => break,
            _ => before.push('_'),
        }
    }
}

/// Builds the statements that evaluate `expression` for every combination of rows of its tables. `context` is
/// the SQL that defines their aliases.
fn probes(expression: &Tree, context: &str, is_write: bool) -> Vec<Tree> {
    let own = expression.sql(Style::Plain);
    let mut tables: Vec<String> = Vec::new();
    for qualifier in QUALIFIER.iter().flat_map(|regex| regex.captures_iter(&own)) {
        let table = table_reference(context, &qualifier[1])
            .unwrap_or(&qualifier[1])
            .to_owned();
        if table_reference(&own, &qualifier[1]).is_none() && !tables.contains(&table) {
            tables.push(table);
        }
    }
    // Unqualified columns belong to the only table of a simple query.
    let first_table = context.split(" FROM ").skip(1).find(|rest| rest.starts_with('t'));
    if tables.is_empty() && own.contains(char::is_lowercase) {
        tables.extend(
            first_table
                .and_then(|rest| rest.split([' ', ')']).next())
                .map(String::from),
        );
    }
    // Strict mode turns warnings into errors only in writes.
    let write = match (is_write, context.contains(" IGNORE ")) {
        (false, _) => "",
        (true, false) => "INSERT INTO probe ",
        (true, true) => "INSERT IGNORE INTO probe ",
    };
    let select = format!("{write}{}SELECT ", common_table_expressions(context));
    let probe = |before: String, after: String| {
        Tree::fixed(
            "{}{}{}",
            vec![Tree::text(before), expression.clone(), Tree::text(after)],
        )
    };
    // The outer joins supply a row even if a table is empty.
    let joins = String::from_iter(tables.iter().map(|table| format!(" LEFT JOIN {table} ON TRUE")));
    let mut probes = vec![probe(
        format!("{select}LENGTH("),
        format!(") FROM (SELECT 1) AS one{joins}"),
    )];
    if !tables.is_empty() {
        // A filter can be pushed down to the store.
        probes.push(probe(
            format!("{select}1 FROM {} WHERE LENGTH(", tables.join(", ")),
            ") = 77".into(),
        ));
    }
    probes
}

/// Returns the table, view or derived table that `sql` calls `alias`, together with the alias.
fn table_reference<'a>(sql: &'a str, alias: &str) -> Option<&'a str> {
    let name = format!(" AS {alias}");
    let is_whole = |at: &usize| !sql[at + name.len()..].starts_with(|next: char| next.is_ascii_digit());
    let end = sql.match_indices(&name).map(|(at, _)| at).find(is_whole)?;
    let mut depth = 0;
    let start = sql[..end].rfind(|letter| {
        depth += i32::from(letter == ')') - i32::from(letter == '(');
        depth < 0 || (depth == 0 && letter == ' ')
    });
    Some(&sql[start.map_or(0, |at| at + 1)..end + name.len()])
}

/// Returns the first WITH clause of `sql`, or an empty string.
fn common_table_expressions(sql: &str) -> &str {
    let mut clauses = sql.match_indices("WITH ").map(|(at, _)| &sql[at..]);
    let clause = clauses
        .find(|clause| !clause.starts_with("WITH ROLLUP"))
        .unwrap_or_default();
    let mut depth = 0;
    let end = clause.char_indices().find(|&(at, letter)| {
        let is_query =
            depth == 0 && at > 0 && clause[..at].ends_with(") ") && !clause[at..].starts_with("AS ");
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        is_query
    });
    &clause[..end.map_or(0, |(at, _)| at)]
}

/// Runs a probe on the two sides that the case's oracle compares.
async fn run_probe(runner: &mut CaseRunner, case: &Case, probe: &Tree) -> [Outcome; 2] {
    let (sql, ours) = (probe.sql(Style::Plain), &mut runner.ours);
    match (case.way, runner.peers.first_mut()) {
        (OracleKind::Peer, Some(peer)) => {
            let mut outcomes = [Outcome::Done { affected: 0 }, Outcome::Done { affected: 0 }];
            for (client, outcome) in [ours, peer].into_iter().zip(&mut outcomes) {
                if case.is_change() {
                    client
                        .run("CREATE TEMPORARY TABLE IF NOT EXISTS probe (length BIGINT)")
                        .await;
                }
                *outcome = parameters::run(client, &sql).await;
            }
            outcomes
        }
        (OracleKind::Pushdown, _) => {
            ours.run("SET ilmenite_enable_pushdown = OFF").await;
            let local = ours.run(&sql).await;
            ours.run("SET ilmenite_enable_pushdown = ON").await;
            [local, ours.run(&sql).await]
        }
        (OracleKind::Prepared, _) => {
            let prepared = probe.map_leaves(&|leaf| match leaf {
                Tree::Literal(literal) => Tree::Parameter(literal.clone()),
                other => other.clone(),
            });
            [
                ours.run(&sql).await,
                parameters::run(ours, &prepared.sql(Style::Plain)).await,
            ]
        }
        _ => {
            let outcome = ours.run(&sql).await;
            [outcome.clone(), outcome]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaf(text: &str) -> Tree {
        Tree::leaf(Tree::text(text))
    }

    fn collected(tree: &Tree, respects_guards: bool) -> Vec<String> {
        let mut found = Vec::new();
        collect(tree, "", respects_guards, &mut found);
        found.iter().map(|tree| tree.sql(Style::Plain)).collect()
    }

    #[test]
    fn an_operand_of_a_comparison_is_never_probed_as_a_number() {
        let comparison = Tree::value("({} <> {})", vec![leaf("t0.c0"), leaf("'noon'")]);
        assert_eq!(collected(&comparison, false), ["(t0.c0 <> 'noon')"]);
    }

    #[test]
    fn a_guarded_branch_does_not_excuse_an_error_of_ilmenite() {
        let branch = Tree::value("EXP({})", vec![leaf("t0.c0")]);
        let guarded = Tree::value("IF({}, {}, 0)", vec![leaf("0"), branch]);
        assert_eq!(collected(&guarded, true), ["IF(0, EXP(t0.c0), 0)"]);
        assert_eq!(collected(&guarded, false), ["IF(0, EXP(t0.c0), 0)", "EXP(t0.c0)"]);
    }

    #[test]
    fn a_probe_reads_the_tables_of_its_expression() {
        let context =
            "WITH c (n) AS (SELECT 1) SELECT 1 FROM t0 AS a12 JOIN ((SELECT 1 AS x0) AS d2, c AS a1)";
        assert_eq!(
            probes(&leaf("a1.n + d2.x0"), context, false)[1].sql(Style::Plain),
            "WITH c (n) AS (SELECT 1) SELECT 1 FROM c AS a1, (SELECT 1 AS x0) AS d2 WHERE LENGTH(a1.n + d2.x0) = 77"
        );
    }
}
