//! Reports the progress of a schema change while its statement waits, for SHOW PROCESSLIST and for clients
//! that display progress.

use std::convert::Infallible;
use std::time::Duration;

use ilmenite_alter::JobId;
use ilmenite_ddl::Ddl;
use ilmenite_executor::{ResultSink, StatementContext};

const EVERY: Duration = Duration::from_secs(1);

/// Runs `work` to completion while also polling `meanwhile`, a future that never finishes.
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

/// Periodically copies the job's progress into the statement's context.
pub(super) async fn follow(ddl: &Ddl, id: JobId, statement: &StatementContext) -> Infallible {
    loop {
        tokio::time::sleep(EVERY).await;
        // Ignore store errors here. The wait for the job reports them.
        if let Ok(Some(job)) = ddl.job(id).await {
            *statement.progress.build.lock() = job.progress.map(|build| (build.phase, build.percent));
        }
    }
}

/// Periodically sends the statement's progress to the client.
pub(super) async fn report(statement: &StatementContext, sink: &mut dyn ResultSink) -> Infallible {
    loop {
        tokio::time::sleep(EVERY).await;
        let build = *statement.progress.build.lock();
        if let Some((phase, percent)) = build {
            sink.progress(phase, percent).await;
        }
    }
}
