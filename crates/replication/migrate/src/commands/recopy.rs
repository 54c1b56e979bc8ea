//! Implements ADMIN RECOPY MIGRATION.

use std::collections::BTreeSet;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_parser::TableName;
use ilmenite_replica::TableKey;
use ilmenite_session::SessionContext;

use super::{change, find, wrong_state};
use crate::context::{JobContext, SessionFactory};
use crate::job::{MigrationJob, Phase, refused};
use crate::object::{ObjectState, VIEW};
use crate::{definitions, records};

pub(super) async fn recopy(
    ctx: &SessionContext,
    sessions: &Arc<dyn SessionFactory>,
    id: Option<u64>,
    names: &[TableName],
) -> Result<u64> {
    let (services, job) = (&ctx.engine, find(ctx, id).await?);
    check_state(&job)?;
    let url = records::url(services, job.id).await?;
    let context = JobContext::new(services, sessions, &job, url.as_deref())?;
    let databases = &job.request.databases;
    let mut known = definitions::list(&mut context.source.connect().await?, databases).await?;
    known.extend(records::objects(&services.store, job.id).await?);
    let detached = context.channel.detached_tables().await?;
    let mut requested = BTreeSet::new();
    for name in names {
        let only = databases.first().filter(|_| databases.len() == 1);
        let database = name.database.as_ref().or(only).or(ctx.database.as_ref());
        let database = database.ok_or_else(|| refused(format!("name the database of {}", name.name)))?;
        let key = TableKey::new(database, &name.name);
        if !databases.iter().any(|name| name.to_lowercase() == key.database) {
            return Err(refused(format!(
                "migration {} does not include the database {database}",
                job.id
            )));
        }
        let exists_here = services.catalog.view().table(database, &name.name).is_some();
        let mut objects = known.iter().filter(|object| object.name.key() == key).peekable();
        if !exists_here && objects.peek().is_none() && !detached.contains(&key) {
            return Err(refused(format!("{key} exists on neither server")));
        }
        if exists_here
            && objects.any(|it| {
                (it.has_rows() || it.kind == VIEW) && it.state == ObjectState::Failed && !it.is_owned
            })
        {
            return Err(refused(format!(
                "the migration did not create {key} on this server; drop or rename it first"
            )));
        }
        requested.insert(key);
    }
    crate::check::check_replaceable(&context, &requested).await?;
    let request = |job: &mut MigrationJob| {
        check_state(job)?;
        job.recopy.requested.extend(requested.clone());
        (job.is_stopped, job.restarts) = (false, 0);
        job.enter(match job.phase {
            Phase::Following => Phase::Recopying,
            phase => phase,
        });
        Ok(())
    };
    change(services, job.id, &request).await
}

fn check_state(job: &MigrationJob) -> Result<()> {
    let is_possible = job.uses_replication() && (Phase::Copying..=Phase::Recopying).contains(&job.phase);
    match is_possible && !job.is_cancelling {
        true => Ok(()),
        false => Err(wrong_state(job, Phase::Following)),
    }
}
