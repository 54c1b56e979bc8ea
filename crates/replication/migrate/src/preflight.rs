//! Runs all checks that precede the copy, including those of a later cut-over.

use ilmenite_error::{Result, code};

use crate::context::JobContext;
use crate::job::{Finding, Severity};
use crate::{accounts, check, prepared_xa, settings, switch};

/// The errors of a query on a table or column that the source has dropped or renamed since it was listed.
const VANISHED: [u16; 2] = [code::no_such_table, code::unknown_column];
const MAX_ATTEMPTS: usize = 5;

/// Returns the problems of the copy, and those that a later cut-over would have. The checks start again if a schema
/// change on the source disturbs them.
pub(crate) async fn run(job: &JobContext) -> Result<Vec<Finding>> {
    for _ in 1..MAX_ATTEMPTS {
        match Box::pin(attempt(job)).await {
            Err(error) if VANISHED.contains(&error.code) => {}
            result => return result,
        }
    }
    Box::pin(attempt(job)).await
}

async fn attempt(job: &JobContext) -> Result<Vec<Finding>> {
    let mut findings = check::of_copy(job).await?;
    if findings
        .0
        .iter()
        .any(|finding| finding.severity == Severity::Error)
    {
        return Ok(findings.0);
    }
    let mut source = job.source.connect().await?;
    accounts::check(job, &mut source, &[], &mut findings).await?;
    for change in settings::compare(job, &mut source, &mut findings).await? {
        findings.warning(match job.request.follow {
            true => format!("{change}; the cut-over adopts the source's value"),
            false => format!("{change}; set it here before you move the application"),
        });
    }
    prepared_xa::check(job, &mut source, &mut findings).await?;
    check::dialect::check(job, &mut source, false, &mut findings).await?;
    drop(source);
    if job.request.follow {
        switch::plan::preview(job, &mut findings).await?;
    }
    Ok(findings.0)
}
