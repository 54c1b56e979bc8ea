//! The oracle that compares a query's results with and without coprocessor push-down.

use std::collections::BTreeMap;

use super::{NO_SUCH_KEY, RunningOracleCheck, another, parameter};
use crate::client::Outcome;
use crate::compare::{ComparisonMode, difference};
use crate::generator::DEFAULT_SETTINGS;
use crate::tree::{Style, Tree};

/// Push-down keeps the plan and the order of the rows, so even unspecified aspects of a result must agree.
const IDENTICAL: ComparisonMode = ComparisonMode {
    order: true,
    ..ComparisonMode::ROWS
};

/// The numbers of compared queries.
#[derive(Debug, Default)]
pub(crate) struct PushdownCounts {
    pub(crate) compared: usize,
    /// The queries for which EXPLAIN shows any operator in the coprocessor.
    pub(crate) pushed: usize,
    /// The number of times that EXPLAIN shows each operator in the coprocessor.
    pub(crate) operators: BTreeMap<String, usize>,
}

impl RunningOracleCheck<'_> {
    /// Compares the query with push-down on and off: by several access paths, vectorized, and prepared.
    pub(super) async fn pushdown(
        &mut self,
        query: &Tree,
        counts: &mut PushdownCounts,
    ) -> Result<Option<String>, String> {
        let mut texts = Vec::new();
        for style in [Style::Plain, Style::NoIndex, Style::Index(1), Style::Index(2)] {
            let sql = query.sql(style);
            if !texts.contains(&sql) {
                if let Some(kind) = self.on_and_off(&sql, counts).await? {
                    return Ok(Some(kind));
                }
                texts.push(sql);
            }
        }
        if let Some(kind) = self.prepared_on_and_off(query).await? {
            return Ok(Some(kind));
        }
        self.ours.run("SET ilmenite_vectorized_min_rows = 0").await;
        let vectorized = self.on_and_off(&texts[0], counts).await;
        self.ours.run(DEFAULT_SETTINGS).await;
        Ok(vectorized?.map(|kind| format!("{kind} with ilmenite_vectorized_min_rows = 0")))
    }

    async fn switch(&mut self, value: &str) -> Result<(), String> {
        match self
            .ask(format!("SET ilmenite_enable_pushdown = {value}"))
            .await?
        {
            Outcome::Done { .. } => Ok(()),
            _ => Err("push-down cannot be switched".into()),
        }
    }

    async fn on_and_off(&mut self, sql: &str, counts: &mut PushdownCounts) -> Result<Option<String>, String> {
        self.seen.clear();
        self.switch("OFF").await?;
        let local = self.ask(sql.to_owned()).await;
        self.switch("ON").await?;
        let local = local?;
        // The hinted index may have been dropped.
        if matches!(
            local,
            Outcome::Error {
                code: NO_SUCH_KEY,
                ..
            }
        ) {
            return Ok(None);
        }
        let pushed = self.ask(sql.to_owned()).await?;
        if let Outcome::Rows(plan) = self.ours.run(&format!("EXPLAIN FORMAT = ROW {sql}")).await {
            let in_store = plan.iter().filter(|row| row[2].as_deref() == Some("cop[tikv]"));
            let ids = Vec::from_iter(in_store.filter_map(|row| row[0].as_deref()));
            counts.compared += 1;
            counts.pushed += usize::from(!ids.is_empty());
            for id in ids {
                let name = id.chars().filter(char::is_ascii_alphabetic).collect();
                *counts.operators.entry(name).or_default() += 1;
            }
        }
        Ok(difference(&local, &pushed, IDENTICAL))
    }

    async fn prepared_on_and_off(&mut self, query: &Tree) -> Result<Option<String>, String> {
        let (sql, literals) = query.with_parameters();
        if literals.is_empty() {
            return Ok(None);
        }
        let parameters = Vec::from_iter(literals.iter().map(|literal| parameter(literal)));
        let shown = format!("{sql} -- with {}", literals.join(", "));
        self.seen.clear();
        // Cache the plan for other values, which must not remain in the pushed-down predicates.
        self.ours
            .execute(&sql, parameters.iter().map(another).collect())
            .await;
        let pushed = self.ours.execute(&sql, parameters.clone()).await;
        let pushed = self.saw(shown.clone(), pushed)?;
        self.switch("OFF").await?;
        let local = self.ours.execute(&sql, parameters).await;
        let local = self.saw(shown, local);
        self.switch("ON").await?;
        Ok(difference(&pushed, &local?, IDENTICAL))
    }
}
