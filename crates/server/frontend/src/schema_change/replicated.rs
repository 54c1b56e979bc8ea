//! Translates the DDL statements of a replication source for the replica, which submits the jobs itself.

use futures::future::BoxFuture;
use ilmenite_alter::JobRequest;
use ilmenite_error::Result;
use ilmenite_parser::Ddl;
use ilmenite_replica::StatementTranslator;
use ilmenite_session::SessionContext;

use super::run::{job_statement, request};

pub struct SourceTranslator;

impl StatementTranslator for SourceTranslator {
    fn translate<'a>(
        &'a self,
        ctx: &'a mut SessionContext,
        ddl: &'a Ddl,
    ) -> BoxFuture<'a, Result<JobRequest>> {
        Box::pin(async move {
            let statement = job_statement(ctx, ddl).await?;
            request(ctx, statement)
        })
    }
}
