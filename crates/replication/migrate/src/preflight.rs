//! Runs all checks that precede the copy, including those of a later cut-over.

use ilmenite_error::Result;

use crate::context::JobContext;
use crate::job::{Finding, Severity};
use crate::{accounts, check, prepared_xa, settings, switch};

/// Returns the problems of the copy, and those that a later cut-over would have.
pub(crate) async fn run(job: &JobContext) -> Result<Vec<Finding>> {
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
