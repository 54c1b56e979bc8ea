//! Reads the lists of accepted differences, called *excuses*, and decides whether one explains a difference.
//!
//! The header of `known.txt` describes the format. [`examples`] tests the entries against MySQL.

pub(crate) mod examples;

use regex::Regex;

use crate::check::{Case, CaseRunner, Difference, OracleKind};
use crate::client::Outcome;
use crate::rewrite::{Rewrite, regex};
use crate::tree::Tree;

/// The kinds of difference in which neither side fails. One cause can show up as any of them.
const ANSWER: &str = "(other values|more or fewer rows|affected rows|the table)";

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
}
