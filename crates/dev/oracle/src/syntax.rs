//! Compares the syntax that Ilmenite accepts, and its meaning, with MySQL's.
//!
//! 1. [`grammar`] derives a statement from a grammar that shares nothing with Ilmenite's parser.
//! 2. [`derivation`] mutates it in one place, which usually makes it invalid.
//! 3. [`comparison`] runs the statement and its mutations. Both servers must reject a statement, or both must
//!    return the same rows and column names and make the same changes.
//! 4. A difference is minimized, and then either explained by `syntax/known.txt` or reported.

mod comparison;
mod derivation;
mod grammar;

use std::collections::BTreeMap;
use std::time::Instant;

use crate::known_differences::KnownDifferences;
use crate::rng::OracleRng;
use crate::seeded_run::SeededRunSettings;
use crate::server::Server;
use comparison::{Comparison, Difference, Verdict};
use derivation::Derivation;
use grammar::Grammar;

const STATEMENTS_PER_SEED: usize = 50;
const MUTATIONS_PER_STATEMENT: usize = 3;

/// The SQL modes that change the syntax.
const MODES: [&str; 5] = [
    "HIGH_NOT_PRECEDENCE",
    "ANSI_QUOTES",
    "PIPES_AS_CONCAT",
    "IGNORE_SPACE",
    "NO_BACKSLASH_ESCAPES",
];

struct SyntaxRun {
    comparison: Comparison,
    mysql: Server,
    known: KnownDifferences,
    /// The number of statements with each verdict or explanation.
    counts: BTreeMap<&'static str, usize>,
    /// The first report for each kind of difference and shape of statement.
    reports: BTreeMap<String, String>,
}

/// Runs the seeds, prints each group of differences and a summary, and returns a report for each group.
pub async fn syntax(settings: SeededRunSettings) -> Result<Vec<String>, String> {
    let (mysql, _) = Server::peer(settings.mysqld.as_deref()).await?;
    let servers = Server::start(&settings.server, &settings.store, 1).await?;
    let mut run = SyntaxRun {
        comparison: Comparison::new(&servers[servers.len() - 1].place, &mysql.place).await?,
        mysql,
        known: KnownDifferences::parse(include_str!("syntax/known.txt"))?,
        counts: BTreeMap::new(),
        reports: BTreeMap::new(),
    };
    let (grammar, end) = (Grammar::new(), Instant::now() + settings.duration);
    for seed in settings.seeds.take_while(|_| Instant::now() < end) {
        run.run_seed(&grammar, seed).await?;
    }
    for (verdict, count) in &run.counts {
        println!("{count:7} {verdict}");
    }
    println!("{:7} groups of unexplained differences", run.reports.len());
    Ok(run.reports.into_values().collect())
}

impl SyntaxRun {
    async fn run_seed(&mut self, grammar: &Grammar, seed: u64) -> Result<(), String> {
        let mut rng = OracleRng::new(seed);
        let mode = if rng.percent(25) { *rng.pick(&MODES) } else { "" };
        self.comparison.reconnect(mode);
        let origin = format!("seed {seed} {mode}");
        for _ in 0..STATEMENTS_PER_SEED {
            let keyword = rng.pick(&self.comparison.keywords).clone();
            let statement = grammar.statement(&mut rng, &keyword);
            let mutations = [(); MUTATIONS_PER_STATEMENT].map(|()| {
                let word = if rng.percent(15) {
                    &keyword
                } else {
                    *rng.pick(&grammar.tokens)
                };
                let mut mutation = statement.clone();
                mutation.mutate(&mut rng, word);
                mutation
            });
            if self.check(statement, &origin).await? {
                for mutation in mutations {
                    self.check(mutation, &origin).await?;
                }
            }
        }
        Ok(())
    }

    /// Runs and counts a statement, and returns whether it succeeded alike on both servers.
    async fn check(&mut self, statement: Derivation, origin: &str) -> Result<bool, String> {
        let verdict = self.comparison.run(&statement.sql()).await;
        let is_accepted = matches!(verdict, Verdict::BothAccept);
        let label = match verdict {
            Verdict::BothAccept => "Both servers accept the statement, with the same result.",
            Verdict::BothReject => "Both servers reject the statement.",
            Verdict::ValueError => {
                "Not compared: one server fails on a value, which depends on the order of evaluation."
            }
            Verdict::Different(_) if self.mysql.revive().await? => "Not compared: MySQL crashed.",
            Verdict::Different(difference) => self.explain_or_report(statement, difference, origin).await?,
        };
        *self.counts.entry(label).or_default() += 1;
        Ok(is_accepted)
    }

    async fn explain_or_report(
        &mut self,
        statement: Derivation,
        difference: Difference,
        origin: &str,
    ) -> Result<&'static str, String> {
        // A rule that depends on the position of a syntax error is precise without minimization.
        if difference.error_offset.is_some()
            && let Some(reason) = self.reason(&statement.sql(), &difference)
        {
            return Ok(reason);
        }
        let (sql, difference) = self.minimize(statement, difference).await;
        self.mysql.revive().await?;
        if let Some(reason) = self.reason(&sql, &difference) {
            return Ok(reason);
        }
        if let Some(offset) = difference.error_offset
            && self.comparison.agrees_with_quoted_names(&sql, offset).await
        {
            return Ok(
                "Extension: a reserved word or a string is a name. MySQL agrees if it is in backticks.",
            );
        }
        if self.comparison.agrees_with_plain_plan(&sql).await {
            return Ok("MySQL agrees with Ilmenite when its query rewrites are disabled.");
        }
        let Difference { kind, details, .. } = difference;
        let report = format!("-- {kind}; {origin}\n{sql};\n{details}\n");
        if kind.contains("no connection") {
            return Err(format!("the server under test has stopped\n{report}"));
        }
        self.reports
            .entry(kind + &crate::run::shape(&sql))
            .or_insert_with(|| {
                println!("{report}");
                report
            });
        Ok("Unexplained.")
    }

    fn reason(&self, sql: &str, difference: &Difference) -> Option<&'static str> {
        let Difference {
            kind,
            details,
            error_offset,
        } = difference;
        let mut sql = sql.to_owned();
        if let Some(offset) = error_offset {
            sql.insert(*offset, '§');
        }
        self.known
            .reason(&format!("{kind}\n{}\n{details}", sql.replace('\n', " ")))
    }

    /// Simplifies a statement while the kind of difference stays the same.
    async fn minimize(
        &mut self,
        mut statement: Derivation,
        mut difference: Difference,
    ) -> (String, Difference) {
        let mut nth = 0;
        while let Some(candidates) = statement.simplifications(nth) {
            nth += 1;
            for candidate in candidates {
                if let Verdict::Different(found) = self.comparison.run(&candidate.sql()).await
                    && found.kind == difference.kind
                {
                    (statement, difference, nth) = (candidate, found, nth - 1);
                    break;
                }
            }
        }
        (statement.sql(), difference)
    }
}
