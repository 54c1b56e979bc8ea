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

use crate::evaluation_order::EVALUATION_ORDER;
use crate::excuses::{Excuse, Excuses};
use crate::rng::OracleRng;
use crate::seeded_run::SeededRunSettings;
use crate::server::Server;
use comparison::{Comparison, Difference, Verdict};
use derivation::Derivation;
use grammar::Grammar;

const EXCUSES: &str = include_str!("syntax/known.txt");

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
    excuses: Excuses,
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
        excuses: Excuses::parse(EXCUSES)?,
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
    crate::search::record_severe("syntax", run.reports.into_values())
}

/// Returns the cause of the first excuse that explains a difference.
async fn cause(
    comparison: &mut Comparison,
    excuses: &[Excuse],
    sql: &str,
    difference: &Difference,
) -> Result<Option<&'static str>, String> {
    let mut marked = sql.to_owned();
    if let Some(offset) = difference.error_offset {
        marked.insert(offset, '§');
    }
    let report = format!(
        "{}\n{}\n{}",
        difference.kind,
        marked.replace('\n', " "),
        difference.details
    );
    for excuse in excuses.iter().filter(|excuse| excuse.matches(&report)) {
        let is_confirmed = match excuse.equivalent("")? {
            Some(rewrite) => match comparison.run_pair(sql, &rewrite.apply(sql)).await {
                Verdict::BothAccept => true,
                Verdict::BothReject => difference.kind.starts_with("only Ilmenite"),
                Verdict::Different(_) => false,
            },
            None => true,
        };
        if is_confirmed {
            return Ok(Some(excuse.cause));
        }
    }
    Ok(None)
}

/// Tests the example and the neighbour of each excuse, as [`crate::excuses::examples`] describes.
pub(crate) async fn test_excuses(ilmenite: &Server, mysql: &Server) -> Result<Vec<String>, String> {
    let mut comparison = Comparison::new(&ilmenite.place, &mysql.place).await?;
    let (Excuses(all), mut failures) = (Excuses::parse(EXCUSES)?, Vec::new());
    for excuse in &all {
        comparison.reconnect(excuse.setup);
        let (mut example, mut neighbour) = (None, None);
        if let Verdict::Different(found) = comparison.run(excuse.example).await {
            let cause = cause(
                &mut comparison,
                std::slice::from_ref(excuse),
                excuse.example,
                &found,
            )
            .await?;
            example = Some((found.answers, cause.is_some()));
        }
        comparison.falsifies = !matches!(comparison.run(excuse.neighbour).await, Verdict::Different(_));
        if comparison.falsifies
            && let Verdict::Different(found) = comparison.run(excuse.neighbour).await
        {
            neighbour = Some(
                cause(&mut comparison, &all, excuse.neighbour, &found)
                    .await?
                    .is_some(),
            );
        }
        comparison.falsifies = false;
        failures.extend(excuse.failures(example, neighbour));
    }
    Ok(failures)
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
            && let Some(reason) = cause(
                &mut self.comparison,
                &self.excuses.0,
                &statement.sql(),
                &difference,
            )
            .await?
        {
            return Ok(reason);
        }
        let (statement, difference) = self.minimize(statement, difference).await;
        let sql = statement.sql();
        self.mysql.revive().await?;
        if self.comparison.fails_alike(&statement, &difference).await {
            return Ok(EVALUATION_ORDER);
        }
        if let Some(reason) = cause(&mut self.comparison, &self.excuses.0, &sql, &difference).await? {
            return Ok(reason);
        }
        if let Some(offset) = difference.error_offset
            && self.comparison.agrees_with_quoted_names(&sql, offset).await
        {
            return Ok(
                "Extension: a word that only MySQL 8 reserves is a name. MySQL agrees if it is in backticks.",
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

    /// Simplifies a statement while the kind of difference stays the same.
    async fn minimize(
        &mut self,
        mut statement: Derivation,
        mut difference: Difference,
    ) -> (Derivation, Difference) {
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
        (statement, difference)
    }
}
