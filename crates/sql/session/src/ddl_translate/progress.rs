//! How far a schema change is while its statement waits for it: for SHOW PROCESSLIST, and for clients that show it.

use std::convert::Infallible;
use std::time::Duration;

use ilmenite_ddl::{Ddl, JobId};
use ilmenite_executor::{ResultSink, StatementContext};

const EVERY: Duration = Duration::from_secs(1);

/// `work`, with something that has no end of its own done meanwhile.
pub(super) async fn beside<T>(
    work: impl Future<Output = T>,
    meanwhile: impl Future<Output = Infallible>,
) -> T {
    tokio::select! {
        biased;
        result = work => result,
        never = meanwhile => match never {},
    }
}

/// From the job to the statement.
pub(super) async fn follow(ddl: &Ddl, id: JobId, statement: &StatementContext) -> Infallible {
    loop {
        tokio::time::sleep(EVERY).await;
        // A store that fails is for the wait itself to report.
        if let Ok(Some(job)) = ddl.job(id).await {
            *statement.progress.build.lock() = job.progress.map(|build| (build.phase, build.percent));
        }
    }
}

/// From the statement to its client.
pub(super) async fn report(statement: &StatementContext, sink: &mut dyn ResultSink) -> Infallible {
    loop {
        tokio::time::sleep(EVERY).await;
        let build = *statement.progress.build.lock();
        if let Some((phase, percent)) = build {
            sink.progress(phase, percent).await;
        }
    }
}
