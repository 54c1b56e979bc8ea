//! Compares interleavings with the waits and results that were recorded from MySQL.

use std::path::Path;

use super::case::ScriptedCase;
use super::runner::InterleavingRunner;
use super::trace::Trace;
use super::verdict::{LockVerdict, VerdictCounts};
use super::{LockingServers, LockingSettings, NEEDS_MYSQL, json_cases, script, serial};

const BUILT_IN: &str = concat!(
    include_str!("cases/anomalies.txt"),
    include_str!("cases/uncommitted_rows.txt"),
    include_str!("cases/reads_of_writes.txt"),
    include_str!("cases/ranges.txt"),
    include_str!("cases/lock_extent.txt"),
    include_str!("cases/snapshots.txt"),
    include_str!("cases/deadlocks.txt"),
    include_str!("cases/foreign_keys_and_triggers.txt"),
);

fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|e| format!("cannot read {}: {e}", path.display()))
}

/// Runs the cases of a script or JSON file, or else the built-in cases. Prints a summary, and returns a
/// report for each failure. MySQL is needed only for a JSON file on a remote store.
pub async fn scripted_interleavings(
    settings: &LockingSettings,
    file: Option<&Path>,
) -> Result<Vec<String>, String> {
    let text = file.map_or_else(|| Ok(BUILT_IN.to_owned()), read)?;
    let is_json = text.trim_start().starts_with('[');
    let cases = if is_json {
        json_cases::parse(&text)
    } else {
        script::parse(&text)
    }?;
    let servers = LockingServers::start(settings).await?;
    let mut runner = InterleavingRunner::new(&servers.tested, "interleavings").await?;
    let mut mysql = match &servers.mysql {
        Some(endpoint) => Some(InterleavingRunner::new(endpoint, "reference").await?),
        None => None,
    };
    let (mut counts, mut reports) = (VerdictCounts::default(), Vec::new());
    for mut scripted in cases {
        let case = &scripted.case;
        if is_json && servers.is_remote {
            // The JSON format does not record which waits are for gaps.
            let reference = mysql.as_mut().ok_or(NEEDS_MYSQL)?.run(case).await?;
            for (at, expected) in scripted.expected.iter_mut().enumerate() {
                expected.waits_for_gap = reference.observed(at).waits_for_gap;
            }
        }
        let mut trace = runner.run(case).await?;
        if matches!(
            classify(&scripted, &trace, false),
            LockVerdict::ExtraWait | LockVerdict::MissingWait
        ) {
            trace = runner.confirm(case).await?;
        }
        let mut verdict = classify(&scripted, &trace, servers.is_remote);
        let mut results = scripted.expected.iter().zip(&trace.steps);
        let has_same_results = results.all(|(expected, step)| expected.result == step.result.to_string())
            && scripted.final_rows == trace.final_rows.to_string();
        if verdict.needs_serial_check() && !has_same_results {
            let replayer = mysql.as_mut().unwrap_or(&mut runner);
            verdict = serial::check(&mut replayer.database, case, &trace, true)
                .await?
                .unwrap_or(verdict);
        }
        counts.add(verdict, &case.name);
        let lacks_gap_marks = runner.database.is_mysql
            && !is_json
            && (0..case.steps.len()).any(|at| trace.observed(at) != scripted.expected[at]);
        if verdict >= LockVerdict::Inconclusive || lacks_gap_marks {
            reports.push(format!(
                "# {}\n{}",
                verdict.description(),
                script::format_difference(&scripted, &trace)
            ));
        }
    }
    counts.print();
    Ok(reports)
}

/// Classifies the first difference in waits, or else the difference in results.
fn classify(scripted: &ScriptedCase, trace: &Trace, is_remote: bool) -> LockVerdict {
    let steps = || scripted.expected.iter().zip(&trace.steps);
    let expects_deadlock = steps().any(|(expected, _)| expected.result == "error 1213");
    let new_victim =
        steps().find(|(expected, step)| step.result.is_deadlock() && expected.result != "error 1213");
    let other_wait = steps().filter(|(expected, step)| expected.waits != step.waited());
    let other_wait = other_wait.min_by_key(|(_, step)| step.started);
    let other_wait =
        other_wait.filter(|(_, step)| new_victim.is_none_or(|(_, victim)| step.started < victim.finished));
    let differs = steps().any(|(expected, step)| expected.result != step.result.to_string())
        || scripted.final_rows != trace.final_rows.to_string();
    match (other_wait, new_victim) {
        (Some((expected, _)), _) if is_remote && expected.waits_for_gap => LockVerdict::RemoteGap,
        (Some((expected, _)), _) if expected.waits => LockVerdict::MissingWait,
        (_, Some(_)) if is_remote && expects_deadlock => LockVerdict::OtherVictim,
        // A remote store locks a missing key exclusively, in place of its gap.
        (Some(_), Some((expected, victim)))
            if is_remote && victim.sql.starts_with("DELETE") && expected.result == "ok 0" =>
        {
            LockVerdict::MissingKeyLock
        }
        (_, Some((_, victim))) if victim.sql == "COMMIT" => LockVerdict::FailedCommit,
        (_, Some(_)) => LockVerdict::ExtraDeadlock,
        (Some(_), None) if is_remote => LockVerdict::RemoteWait,
        (Some(_), None) => LockVerdict::ExtraWait,
        _ if differs => LockVerdict::WrongResult,
        _ if steps().any(|(expected, _)| expected.waits) => LockVerdict::SameWithWaits,
        _ => LockVerdict::Same,
    }
}

/// Runs scripts on MySQL, and writes the observed waits and results into them.
pub async fn record_interleavings(
    settings: &LockingSettings,
    files: &[impl AsRef<Path>],
) -> Result<(), String> {
    let servers = LockingServers::start(settings).await?;
    let mut runner = InterleavingRunner::new(servers.mysql.as_ref().ok_or(NEEDS_MYSQL)?, "reference").await?;
    for file in files.iter().map(AsRef::as_ref) {
        let (text, mut traces) = (read(file)?, Vec::new());
        for scripted in script::parse(&text)? {
            traces.push(runner.run(&scripted.case).await?);
        }
        std::fs::write(file, script::with_expectations(&text, &traces))
            .map_err(|e| format!("cannot write {}: {e}", file.display()))?;
    }
    Ok(())
}
