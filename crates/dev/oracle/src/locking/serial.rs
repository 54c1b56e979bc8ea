//! Checks that an outcome equals a serial execution of the committed locking statements.
//!
//! - Two-phase locking serializes transactions in commit order, so the embedded store must match that order.
//! - A remote store may order overlapping transactions in any way.
//! - At `READ COMMITTED`, a serial order of single statements is enough.
//!
//! Snapshot reads and `SKIP LOCKED` are left out, because InnoDB does not serialize them either.

use super::case::Interleaving;
use super::database::CaseDatabase;
use super::session::StatementResult;
use super::trace::Trace;
use super::verdict::LockVerdict;

/// The maximum number of orders that one search replays.
const MAX_REPLAYS: usize = 300;

/// Steps that are replayed together. They take effect at some time between two rounds, inclusive.
struct SerialUnit {
    steps: Vec<usize>,
    earliest: usize,
    latest: usize,
}

/// Returns `None` if a serial order gives the outcome of `trace`, and otherwise the verdict.
pub(super) async fn check(
    database: &mut CaseDatabase,
    case: &Interleaving,
    trace: &Trace,
    is_remote: bool,
) -> Result<Option<LockVerdict>, String> {
    let is_weak = case.levels.iter().any(|level| !level.locks_gaps());
    let (mut transactions, mut statements) = (Vec::new(), Vec::new());
    for transaction in trace
        .transactions(case)
        .into_iter()
        .filter(|transaction| transaction.is_committed)
    {
        let mut steps = transaction.steps;
        steps.retain(|at| {
            let step = &trace.steps[*at];
            let was_refused =
                [StatementResult::NOWAIT_FAILURE, StatementResult::LOCK_TIMEOUT].contains(&step.result);
            !(was_refused || transaction.undone.contains(at) || step.sql.ends_with("SKIP LOCKED"))
        });
        statements.extend(steps.iter().map(|at| SerialUnit {
            steps: vec![*at],
            earliest: trace.steps[*at].started,
            latest: trace.steps[*at].finished,
        }));
        let earliest = if is_remote || is_weak {
            transaction.started
        } else {
            transaction.finished
        };
        transactions.push(SerialUnit {
            steps,
            earliest,
            latest: transaction.finished,
        });
    }
    let verdict = search(database, case, trace, transactions).await?;
    if verdict.is_none() || !is_weak {
        return Ok(verdict);
    }
    // Without gap locks, even one statement is not atomic if it waits in the middle of a scan, or if it reads
    // committed versions of locked rows, as a semi-consistent UPDATE and the source of a write do.
    let is_not_atomic = statements.iter().flat_map(|unit| &unit.steps).any(|at| {
        let step = &trace.steps[*at];
        let reads_versions = step.sql.starts_with("UPDATE") || step.sql.rfind("SELECT") > Some(0);
        !case.levels[case.steps[*at].session].locks_gaps() && (step.waited() || reads_versions)
    });
    let verdict = search(database, case, trace, statements).await?;
    Ok(verdict.map(|verdict| {
        if is_not_atomic {
            LockVerdict::Inconclusive
        } else {
            verdict
        }
    }))
}

/// Searches the permitted orders depth first, and skips those that begin with a refuted prefix.
async fn search(
    database: &mut CaseDatabase,
    case: &Interleaving,
    trace: &Trace,
    mut units: Vec<SerialUnit>,
) -> Result<Option<LockVerdict>, String> {
    units.sort_by_key(|unit| unit.latest);
    let (mut prefixes, mut replays) = (vec![Vec::new()], 0);
    while let Some(order) = prefixes.pop() {
        if order.len() < units.len() {
            let remaining = || (0..units.len()).filter(|at| !order.contains(at));
            let ready =
                remaining().filter(|at| remaining().all(|other| units[other].latest >= units[*at].earliest));
            prefixes.extend(ready.rev().map(|at| [&order[..], &[at]].concat()));
            continue;
        }
        let ordered: Vec<_> = order.iter().map(|at| &units[*at]).collect();
        let Some(refuted) = replay(database, case, trace, &ordered).await? else {
            return Ok(None);
        };
        prefixes.retain(|prefix| !prefix.starts_with(&order[..refuted]));
        replays += 1;
        if replays == MAX_REPLAYS {
            return Ok(Some(LockVerdict::Inconclusive));
        }
    }
    Ok(Some(LockVerdict::NotSerializable))
}

/// Returns the number of units after which the replay first differs from `trace`, if it does.
async fn replay(
    database: &mut CaseDatabase,
    case: &Interleaving,
    trace: &Trace,
    units: &[&SerialUnit],
) -> Result<Option<usize>, String> {
    database.reset_for_replay(&case.setup).await?;
    for (position, unit) in units.iter().enumerate() {
        for step in unit.steps.iter().map(|at| &trace.steps[*at]) {
            let (_, result) = database.admin.run(&step.sql).await?;
            // A failed statement keeps no lock on the keys that it inserted, so it may fail earlier here.
            if result != step.result && !(result.is_error() && step.result.is_error()) {
                return Ok(Some(position + 1));
            }
        }
    }
    let (_, rows) = database.admin.run(&case.final_query).await?;
    Ok((rows != trace.final_rows).then_some(units.len()))
}
