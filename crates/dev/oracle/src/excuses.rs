//! Reads the lists of accepted differences, called *excuses*, and decides whether one explains a difference.
//!
//! The header of `known.txt` describes the format. [`examples`] tests the entries against MySQL.

pub(crate) mod examples;

use regex::Regex;

use crate::check::{Case, CaseRunner, Difference, OracleKind};
use crate::client::Outcome;
use crate::tree::Tree;

/// The kinds of difference in which neither side fails. One cause can show up as any of them.
const ANSWER: &str = "(other values|more or fewer rows|affected rows|the table)";

/// Text with balanced parentheses, which may be nested four deep.
const BALANCED: &str = r"(?:[^()]|\((?:[^()]|\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*\))*\))*";

/// A literal, parameter, column, function call, CASE or parenthesized expression.
const OPERAND: &str =
    r"(?:\?`[^`]*`|[A-Za-z]*(?:'[^']*')+|CASE .*? END|[A-Z_0-9]*\({balanced}\)|[A-Za-z0-9.@]+)";

#[derive(Debug, Default)]
pub(crate) struct Excuse {
    pub(crate) cause: &'static str,
    pattern: Option<Regex>,
    /// The replacements that give an equivalent statement, on which MySQL must return Ilmenite's answer.
    equivalent: Vec<&'static str>,
    /// The replacements that remove the cause from both sides, after which the sides must agree.
    control: Vec<&'static str>,
    /// The oracle that the example and the neighbour use, if it is not the comparison with MySQL.
    oracle: &'static str,
    pub(crate) setup: &'static str,
    pub(crate) example: &'static str,
    pub(crate) answers: &'static str,
    pub(crate) neighbour: &'static str,
}

/// A sequence of replacements in SQL text.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rewrite(Vec<(Regex, &'static str)>);

impl Rewrite {
    /// Compiles lines of the form `pattern => replacement`. `schema` is the SQL that defines the columns.
    fn new(lines: &[&'static str], schema: &str) -> Result<Rewrite, String> {
        let compile = |line: &&'static str| {
            let (pattern, replacement) = line.split_once(" =>").ok_or(format!("no => in {line}"))?;
            let mut pattern = pattern
                .replace("{operand}", OPERAND)
                .replace("{balanced}", BALANCED);
            while let Some((before, rest)) = pattern.split_once("{column ") {
                let (types, after) = rest
                    .split_once('}')
                    .ok_or(format!("no closing brace in {line}"))?;
                let definitions = regex(&format!(r"\b(c[0-9]+|id) (?:{types})\b"))?;
                let names = String::from_iter(
                    definitions
                        .captures_iter(schema)
                        .map(|name| format!("{}|", &name[1])),
                );
                // The type of a derived table's column is unknown, so it may be the wanted one.
                pattern = format!(r"{before}(?:\b[a-z0-9]+\.(?:{names}x[0-9])\b){after}");
            }
            Ok((regex(&pattern)?, replacement.trim_start()))
        };
        lines
            .iter()
            .map(compile)
            .collect::<Result<_, String>>()
            .map(Rewrite)
    }

    pub(crate) fn apply(&self, sql: &str) -> String {
        let replace =
            |sql: String, (pattern, by): &(Regex, &str)| pattern.replace_all(&sql, *by).into_owned();
        self.0.iter().fold(sql.to_owned(), replace)
    }
}

fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| error.to_string())
}

impl Excuse {
    fn parse(entry: &'static str) -> Result<Excuse, String> {
        let mut excuse = Excuse::default();
        for line in entry
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            match line.split_once(": ").unwrap_or_default() {
                ("cause", text) => excuse.cause = text,
                ("match", text) => excuse.pattern = Some(regex(&text.replace("{answer}", ANSWER))?),
                ("equivalent", text) => excuse.equivalent.push(text),
                ("control", text) => excuse.control.push(text),
                ("oracle", text) => excuse.oracle = text,
                ("setup", text) => excuse.setup = text,
                ("example", text) => excuse.example = text,
                ("answers", text) => excuse.answers = text,
                ("neighbour", text) => excuse.neighbour = text,
                _ => return Err(format!("an excuse has an unknown line: {line}")),
            }
        }
        let required = [excuse.cause, excuse.example, excuse.answers, excuse.neighbour];
        match required.contains(&"") || excuse.pattern.is_none() {
            true => Err(format!(
                "an excuse needs a cause, match, example, answers and neighbour:\n{entry}"
            )),
            false => Ok(excuse),
        }
    }

    pub(crate) fn matches(&self, report: &str) -> bool {
        self.pattern
            .as_ref()
            .is_some_and(|pattern| pattern.is_match(report))
    }

    /// Returns the rewrite to an equivalent statement, if the excuse has one.
    pub(crate) fn equivalent(&self, schema: &str) -> Result<Option<Rewrite>, String> {
        (!self.equivalent.is_empty())
            .then(|| Rewrite::new(&self.equivalent, schema))
            .transpose()
    }

    /// Returns whether this excuse explains a difference. `script` is the report of the difference. This may
    /// change the runner's tables.
    async fn explains(
        &self,
        runner: &mut CaseRunner,
        case: &Case,
        found: &Difference,
        script: &str,
    ) -> Result<bool, String> {
        if found.is_fault() || !self.matches(&format!("{:?}: {}\n{script}", case.way, found.kind)) {
            return Ok(false);
        }
        if let Some(rewrite) = self.equivalent(script)? {
            return Ok(case.way == OracleKind::Peer && runner.confirms_rewritten(case, found, rewrite).await);
        }
        if self.control.is_empty() {
            return Ok(true);
        }
        let (rewrite, mut control) = (Rewrite::new(&self.control, script)?, case.clone());
        for tree in control.setup.iter_mut().chain(&mut control.subject) {
            *tree = tree.map_leaves(&|leaf| match leaf {
                Tree::Text(text) => Tree::Text(rewrite.apply(text)),
                Tree::Literal(text) => Tree::Literal(rewrite.apply(text)),
                Tree::Parameter(text) => Tree::Parameter(rewrite.apply(text)),
                other => other.clone(),
            });
        }
        if control.setup == case.setup && control.subject == case.subject {
            return Ok(false);
        }
        // A control that has become invalid on both sides proves nothing.
        Ok(runner.judge(&control).await.is_none()
            && (found.one_sided_error().is_some()
                || !matches!(runner.our_outcome, Some(Outcome::Error { .. }))))
    }
}

pub(crate) struct Excuses(pub(crate) Vec<Excuse>);

impl Excuses {
    /// Returns the excuses of the query generator.
    pub(crate) fn new() -> Result<Excuses, String> {
        Excuses::parse(include_str!("known.txt"))
    }

    pub(crate) fn parse(text: &'static str) -> Result<Excuses, String> {
        let entries = text
            .split("\n\n")
            .filter(|entry| entry.lines().any(|line| !line.starts_with('#')));
        entries.map(Excuse::parse).collect::<Result<_, _>>().map(Excuses)
    }

    /// Returns the cause of a difference, if an excuse explains it. This may change the runner's tables.
    pub(crate) async fn cause(
        &self,
        runner: &mut CaseRunner,
        case: &Case,
        found: &Difference,
        script: &str,
    ) -> Result<Option<&'static str>, String> {
        for excuse in &self.0 {
            if excuse.explains(runner, case, found, script).await? {
                return Ok(Some(excuse.cause));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excuse_without_an_example_is_rejected() {
        let error = Excuses::parse("cause: c\nmatch: m\nanswers: a\nneighbour: n").err();
        assert!(error.is_some_and(|error| error.contains("needs a cause")));
    }

    #[test]
    fn a_pattern_alone_never_excuses_a_lost_row() {
        for excuse in Excuses::new().unwrap().0 {
            let pattern = excuse.pattern.as_ref().unwrap().as_str();
            let has_evidence = !excuse.equivalent.is_empty() || !excuse.control.is_empty();
            assert!(
                has_evidence || !pattern.contains("fewer rows"),
                "{}",
                excuse.cause
            );
        }
    }

    #[test]
    fn a_rewrite_changes_only_the_columns_of_its_type() {
        let rewrite =
            Rewrite::new(&["({column YEAR}) = ({operand}) => $2 = $1"], "(c0 YEAR, c1 INT)").unwrap();
        assert_eq!(
            rewrite.apply("a.c0 = ABS((1)) OR a.c1 = 2"),
            "ABS((1)) = a.c0 OR a.c1 = 2"
        );
    }
}
