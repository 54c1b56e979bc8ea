//! Runs generated interleavings on both servers, and reduces and reports the failures.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::case::{Interleaving, ScriptedCase};
use super::divergence::TracePair;
use super::runner::InterleavingRunner;
use super::verdict::{LockVerdict, VerdictCounts};
use super::{LockingServers, LockingSettings, NEEDS_MYSQL, generator, script, serial};
use crate::search;

/// The number of failures of each class that are reduced. Only the seeds of further failures are printed.
const REDUCED_PER_CLASS: usize = 5;
/// MySQL 8.4.2 occasionally crashes in a query of `data_locks`. A run skips that many seeds before it fails.
const MAX_MYSQL_CRASHES: usize = 10;

/// Runs one interleaving for each seed until `duration` has passed. Prints and returns a report for each
/// failure. A single seed is printed even if it passes.
pub async fn random_interleavings(
    settings: &LockingSettings,
    seeds: Range<u64>,
    duration: Duration,
) -> Result<Vec<String>, String> {
    let mut servers = LockingServers::start(settings).await?;
    let mut runners = RunnerPair {
        ours: InterleavingRunner::new(&servers.tested, "interleavings").await?,
        mysql: reference_runner(&servers).await?,
        is_remote: servers.is_remote,
    };
    let (mut counts, mut reports, began) = (VerdictCounts::default(), Vec::new(), Instant::now());
    let is_single = seeds.end.saturating_sub(seeds.start) == 1;
    let run = async {
        for seed in seeds.take_while(|_| began.elapsed() < duration) {
            let (mut verdict, mut pair) = match runners.compare(generator::generate(seed)).await {
                Err(error) if reference_runner(&servers).await.is_err() => {
                    if counts.add(LockVerdict::MysqlCrash, &format!("seed {seed}")) > MAX_MYSQL_CRASHES {
                        return Err(error);
                    }
                    servers.restart_mysql(settings).await?;
                    runners.mysql = reference_runner(&servers).await?;
                    continue;
                }
                compared => compared?,
            };
            if matches!(verdict, LockVerdict::ExtraWait | LockVerdict::MissingWait) {
                pair.ours = runners.ours.confirm(&pair.case).await?;
                verdict = runners.judge(&pair).await?.max(LockVerdict::Unconfirmed);
            }
            let count = counts.add(verdict, &pair.case.name);
            if verdict.is_failure() {
                let report = match count <= REDUCED_PER_CLASS {
                    true => format_report(verdict, &runners.reduce(verdict, pair).await?),
                    false => format!("# {}: {}", verdict.description(), pair.case.name),
                };
                println!("{report}");
                reports.extend(search::record("locks", verdict.severity(), report)?);
            } else if is_single {
                println!("{}", format_report(verdict, &pair));
            }
        }
        runners.ours.database.stop_index_builds().await
    };
    let result = run.await;
    counts.print();
    println!("{} concurrent index builds", runners.ours.database.index_builds);
    result.map(|()| reports)
}

async fn reference_runner(servers: &LockingServers) -> Result<InterleavingRunner, String> {
    let mysql = servers.mysql.as_ref().ok_or(NEEDS_MYSQL)?;
    Ok(InterleavingRunner::new(mysql, "reference")
        .await?
        .recording_rows())
}

struct RunnerPair {
    ours: InterleavingRunner,
    mysql: InterleavingRunner,
    is_remote: bool,
}

impl RunnerPair {
    async fn compare(&mut self, case: Interleaving) -> Result<(LockVerdict, TracePair), String> {
        let (ours, mysql) = tokio::join!(self.ours.run(&case), self.mysql.run(&case));
        let mysql = mysql.map_err(|e| format!("on MySQL: {e}"))?;
        let pair = TracePair {
            case,
            ours: ours?,
            mysql,
            is_remote: self.is_remote,
        };
        Ok((self.judge(&pair).await?, pair))
    }

    async fn judge(&mut self, pair: &TracePair) -> Result<LockVerdict, String> {
        let verdict = pair.classify();
        if self.ours.database.is_mysql && verdict <= LockVerdict::SameWithWaits {
            // Checking MySQL's own trace shows whether the checks demand more than InnoDB guarantees.
            if pair.mysql_contradicts_model() {
                return Ok(LockVerdict::MissingWait);
            }
            let failure = serial::check(&mut self.mysql.database, &pair.case, &pair.mysql, false).await?;
            return Ok(failure.unwrap_or(verdict));
        }
        let mut steps = pair.ours.steps.iter().zip(&pair.mysql.steps);
        let has_same_results = steps.all(|(ours, mysql)| ours.result == mysql.result)
            && pair.ours.final_rows == pair.mysql.final_rows;
        if !verdict.needs_serial_check() || has_same_results {
            return Ok(verdict);
        }
        match serial::check(&mut self.mysql.database, &pair.case, &pair.ours, self.is_remote).await? {
            None => Ok(verdict),
            Some(_) if self.mysql_agrees_in_completion_order(pair).await? => Ok(verdict),
            // The waits were equal in this class, so nothing but a replay could justify the result.
            Some(_) if verdict == LockVerdict::ResumedStatement => Ok(LockVerdict::WrongResult),
            Some(other) => Ok(other),
        }
    }

    /// Returns whether MySQL gives Ilmenite's outcome if the sessions issue their statements in the order in
    /// which Ilmenite finished them. InnoDB can then give that outcome, even if it is not serializable.
    async fn mysql_agrees_in_completion_order(&mut self, pair: &TracePair) -> Result<bool, String> {
        let mut order: Vec<_> = pair.case.steps.iter().cloned().zip(&pair.ours.steps).collect();
        order.sort_by_key(|(_, ours)| {
            (
                ours.finished,
                !ours.result.is_deadlock(),
                ours.waited(),
                ours.started,
            )
        });
        for (step, _) in order.iter_mut().filter(|(_, ours)| ours.result.is_deadlock()) {
            step.sql = "ROLLBACK".to_owned();
        }
        let (steps, ours): (Vec<_>, Vec<_>) = order.into_iter().unzip();
        let replay = self
            .mysql
            .run(&Interleaving {
                steps,
                ..pair.case.clone()
            })
            .await?;
        let mut results = ours.iter().zip(&replay.steps);
        Ok(replay.final_rows == pair.ours.final_rows
            && results.all(|(ours, mysql)| ours.result.is_deadlock() || ours.result == mysql.result))
    }

    /// Removes sessions and then single steps, as long as the verdict stays the same.
    async fn reduce(&mut self, verdict: LockVerdict, mut pair: TracePair) -> Result<TracePair, String> {
        for session in 0..pair.case.levels.len() {
            let mut case = pair.case.clone();
            case.steps.retain(|step| step.session != session);
            self.adopt_if_failing(case, verdict, &mut pair).await?;
        }
        for at in (0..pair.case.steps.len()).rev() {
            let mut case = pair.case.clone();
            let session = case.steps.remove(at).session;
            let mut own = case
                .steps
                .iter()
                .filter(|step| step.session == session)
                .map(|step| step.sql.as_str());
            // A transaction that never ends would block the others until their timeout.
            if own.rfind(|sql| ["BEGIN", "COMMIT", "ROLLBACK"].contains(sql)) != Some("BEGIN") {
                self.adopt_if_failing(case, verdict, &mut pair).await?;
            }
        }
        Ok(pair)
    }

    async fn adopt_if_failing(
        &mut self,
        case: Interleaving,
        verdict: LockVerdict,
        smallest: &mut TracePair,
    ) -> Result<(), String> {
        let (found, pair) = self.compare(case).await?;
        if found == verdict {
            *smallest = pair;
        }
        Ok(())
    }
}

fn format_report(verdict: LockVerdict, pair: &TracePair) -> String {
    let mut report = format!("# {}\n", verdict.description());
    let (round, steps) = pair.first_difference().unwrap_or_default();
    for step in steps {
        report += &format!("# The first difference is in: {}\n", pair.case.steps[step].sql);
        for (server, trace) in [("MySQL", &pair.mysql), ("Ilmenite", &pair.ours)] {
            if let Some(lock) = trace.rounds[round].waiting.get(&step) {
                report += &format!(
                    "# {server} waits for {} on {}.{} ({})\n",
                    lock.mode, lock.table, lock.index, lock.data
                );
            }
        }
    }
    let scripted = ScriptedCase {
        case: pair.case.clone(),
        expected: (0..pair.case.steps.len())
            .map(|at| pair.mysql.observed(at))
            .collect(),
        final_rows: pair.mysql.final_rows.to_string(),
    };
    report + &script::format_difference(&scripted, &pair.ours)
}
