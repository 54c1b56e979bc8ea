//! Implements the ADMIN statements for migration jobs. A statement only changes the job's row and returns;
//! the owner's runner then does the work.

mod new_url;
mod recopy;
mod switch;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_catalog::Catalog;
use ilmenite_error::Result;
use ilmenite_parser::{CreateMigration, MigrationStatement};
use ilmenite_plan::Privilege;
use ilmenite_session::rowset::{RowSet, uint_column};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Transaction, TxnMode};
use ilmenite_types::Datum;

use crate::context::SessionFactory;
use crate::job::{MigrationJob, MigrationRequest, Phase, Recopy, Submitter, Switch, SwitchStep, refused};
use crate::records::{self, job_key, object_key};
use crate::source_server::SourceServer;
use crate::{relay, status};
use switch::switch;

const DEFAULT_THREADS: u64 = 4;
const MAX_THREADS: u64 = 256;
/// The number of ended jobs that are retained.
const HISTORY_JOBS: usize = 10;
/// The retries of a statement's write, which conflicts with the runner's progress reports.
const CONFLICTS: RetryPolicy = RetryPolicy {
    max_attempts: 100,
    max_elapsed: Duration::from_secs(30),
    base_delay: Duration::from_millis(2),
    max_delay: Duration::from_millis(200),
};

type StoredJob = StoredMetadataRow<MigrationJob>;

/// Runs a statement and returns its rows. The future may be dropped to interrupt it.
pub fn execute<'a>(
    ctx: &'a SessionContext,
    statement: &'a MigrationStatement,
    sessions: Arc<dyn SessionFactory>,
) -> BoxFuture<'a, Result<RowSet>> {
    Box::pin(async move {
        let services = &ctx.engine;
        match statement {
            MigrationStatement::Create(create) => self::create(ctx, create).await.map(id_row),
            MigrationStatement::Relay(statement) => relay::execute(ctx, statement).await,
            MigrationStatement::ShowJobs => status::jobs(ctx, &visible_jobs(ctx).await?).await,
            MigrationStatement::ShowObjects(id) => status::objects(services, find(ctx, *id).await?.id).await,
            MigrationStatement::ShowFindings(id) => {
                Ok(status::findings(&find(ctx, *id).await?.findings, &[]))
            }
            MigrationStatement::Verify(id) => change(services, find(ctx, *id).await?.id, &verify)
                .await
                .map(id_row),
            MigrationStatement::Cancel(id) => change(services, find(ctx, *id).await?.id, &cancel)
                .await
                .map(id_row),
            MigrationStatement::CancelOperation(id) => {
                change(services, find(ctx, *id).await?.id, &cancel_operation)
                    .await
                    .map(id_row)
            }
            MigrationStatement::Recopy(id, names) => {
                recopy::recopy(ctx, &sessions, *id, names).await.map(id_row)
            }
            MigrationStatement::CutOver(id, options) => {
                switch(ctx, &sessions, *id, Phase::CuttingOver, options).await
            }
            MigrationStatement::FallBack(id, options) => {
                switch(ctx, &sessions, *id, Phase::FallingBack, options).await
            }
        }
    })
}

fn id_row(id: u64) -> RowSet {
    let mut rows = RowSet::new(vec![uint_column("JOB_ID")]);
    rows.rows.push(vec![Datum::UInt(id)]);
    rows
}

/// Returns whether the session may see and control the job.
fn is_visible(ctx: &SessionContext, job: &MigrationJob) -> bool {
    let is_own =
        job.submitter.user == ctx.privileges.user && job.submitter.host == ctx.privileges.account_host;
    ctx.check(Privilege::Super, "", "").is_ok() || (is_own && !job.request.follow)
}

async fn visible_jobs(ctx: &SessionContext) -> Result<Vec<MigrationJob>> {
    let jobs = records::jobs(&ctx.engine.store)
        .await?
        .into_iter()
        .map(|row| row.value);
    Ok(jobs.filter(|job| is_visible(ctx, job)).collect())
}

/// Returns the job with the given id, or else the job that uses replication, or else the newest job.
async fn find(ctx: &SessionContext, id: Option<u64>) -> Result<MigrationJob> {
    let mut jobs = visible_jobs(ctx).await?.into_iter();
    match id {
        Some(id) => jobs
            .find(|job| job.id == id)
            .ok_or_else(|| records::no_such_job(id)),
        None => {
            let job = jobs.max_by_key(|job| (job.uses_replication(), job.id));
            job.ok_or_else(|| refused("there is no migration; start one with ilmenite migrate --from URL"))
        }
    }
}

/// Stores the job that `decide` returns for the current jobs, and wakes the owner. `url` replaces the
/// source's URL. The writes of statements are serialized by the settings version.
async fn write(
    services: &NodeServices,
    url: Option<&str>,
    decide: &(dyn Fn(&[StoredJob]) -> Result<MigrationJob> + Sync),
) -> Result<u64> {
    let mut attempts = CONFLICTS.begin();
    loop {
        let written: Result<u64> = async {
            let mut txn = Transaction::begin(&services.store, TxnMode::Optimistic).await?;
            let jobs = records::jobs(&services.store).await?;
            let job = decide(&jobs)?;
            if jobs.iter().any(|row| row.value == job) {
                return Ok(job.id);
            }
            txn.put(job_key(job.id), encode(&job)?, Check::Unchanged)?;
            let _sealed;
            if let Some(url) = url {
                _sealed = records::put_url(services, &mut txn, job.id, url)?;
                forget_old_jobs(services, &jobs, &mut txn).await?;
            }
            Catalog::touch_settings(&mut txn)?;
            txn.commit(services.catalog.commit_options()?).await?;
            services.catalog.announce_settings().await?;
            Ok(job.id)
        }
        .await;
        match written {
            Err(error) if error.class() == ErrorClass::Transient && attempts.wait_for_retry().await => {}
            written => return written,
        }
    }
}

async fn forget_old_jobs(services: &NodeServices, jobs: &[StoredJob], txn: &mut Transaction) -> Result<()> {
    let ended = jobs
        .iter()
        .rev()
        .map(|row| &row.value)
        .filter(|job| job.phase.is_final());
    for id in ended.skip(HISTORY_JOBS).map(|job| job.id).collect::<Vec<_>>() {
        for object in records::objects(&services.store, id).await? {
            txn.delete(object_key(id, &object), Check::None)?;
        }
        txn.delete(job_key(id), Check::None)?;
    }
    Ok(())
}

/// Applies `edit` to a job. If the job changes, its runner is replaced.
pub(crate) async fn change(
    services: &NodeServices,
    id: u64,
    edit: &(dyn Fn(&mut MigrationJob) -> Result<()> + Sync),
) -> Result<u64> {
    let decide = |jobs: &[StoredJob]| {
        let row = jobs
            .iter()
            .find(|row| row.value.id == id)
            .ok_or_else(|| records::no_such_job(id))?;
        let mut job = row.value.clone();
        edit(&mut job)?;
        job.generation += u64::from(job != row.value);
        Ok(job)
    };
    write(services, None, &decide).await
}

fn request_of(create: &CreateMigration) -> Result<MigrationRequest> {
    let threads = create.threads.unwrap_or(DEFAULT_THREADS);
    if threads > MAX_THREADS {
        return Err(refused(format!(
            "a migration can use at most {MAX_THREADS} threads"
        )));
    }
    let mut databases = create.databases.clone();
    databases.sort();
    databases.dedup();
    Ok(MigrationRequest {
        databases,
        follow: create.follow,
        accounts: create.accounts,
        skip_privilege_check: create.skip_privilege_check,
        check_only: create.check_only,
        threads: threads as u32,
    })
}

/// Creates a job. If the same migration is already in progress, returns that job, and resumes it if it has
/// stopped. The job then uses the new URL.
async fn create(ctx: &SessionContext, create: &CreateMigration) -> Result<u64> {
    let relay = create
        .relay
        .as_ref()
        .map(|token| relay::address(ctx, token))
        .transpose()?;
    match (create.follow, relay) {
        (true, Some(_)) => return Err(refused("a source cannot be followed through a relay")),
        (true, None) => ctx.check(Privilege::Super, "", "")?,
        // Like an import from a URI, the job makes the server contact any address.
        (false, None) => ctx.check(Privilege::File, "", "")?,
        (false, Some(_)) => {
            for database in &create.databases {
                ctx.check(Privilege::Create, database, "")?;
            }
        }
    }
    if !create.check_only {
        ctx.check_writable()?;
    }
    let (request, source) = (
        request_of(create)?,
        SourceServer::identify(&create.url, relay).await?,
    );
    if request.follow {
        source.channel_options(false)?;
    }
    let new = MigrationJob {
        id: 0,
        request,
        source: source.address.clone(),
        relay,
        flavor: source.flavor,
        version: source.version,
        submitter: Submitter {
            user: ctx.privileges.user.clone(),
            host: ctx.privileges.account_host.clone(),
            roles: ctx.privileges.roles.clone(),
        },
        created: ctx.engine.store.timestamp().await?,
        generation: 0,
        phase: Phase::Checking,
        activity: String::new(),
        error: None,
        is_stopped: false,
        is_cancelling: false,
        findings: Vec::new(),
        restarts: 0,
        copy_start: None,
        copy_end: None,
        verifications: 0,
        switch: Switch::default(),
        recopy: Recopy::default(),
    };
    create_or_resume(ctx, new, &source, &create.url).await
}

async fn create_or_resume(
    ctx: &SessionContext,
    new: MigrationJob,
    source: &SourceServer,
    url: &str,
) -> Result<u64> {
    let identity = |job: &MigrationJob| {
        (
            job.request.databases.clone(),
            job.request.follow,
            job.request.accounts,
        )
    };
    let is_same = |job: &MigrationJob| {
        conflicts(job, &new) && identity(job) == identity(&new) && is_visible(ctx, job) && !job.is_cancelling
    };
    let mut readdressed = None;
    if let Some(job) = visible_jobs(ctx).await?.into_iter().find(is_same)
        && (job.is_stopped
            || job.phase == Phase::Following
            || !records::url(&ctx.engine, job.id)
                .await
                .is_ok_and(|stored| stored.as_deref() == Some(url)))
    {
        new_url::adopt(&ctx.engine, &job, source).await?;
        readdressed = Some(job.id);
    }
    let decide = |jobs: &[StoredJob]| {
        let mut others = jobs.iter().map(|row| &row.value);
        let Some(other) = others.find(|other| conflicts(other, &new)) else {
            let id = jobs.last().map_or(0, |row| row.value.id) + 1;
            return Ok(MigrationJob { id, ..new.clone() });
        };
        let has_new_url = readdressed == Some(other.id);
        if !is_same(other) || (other.source != new.source && !has_new_url) {
            return Err(refused(format!(
                "migration {} is in progress with other options or databases; wait for it, or cancel it",
                other.id
            )));
        }
        let mut job = other.clone();
        if job.is_stopped {
            (job.is_stopped, job.restarts, job.submitter) = (false, 0, new.submitter.clone());
            job.enter(job.phase);
            job.generation += 1;
        }
        if job.relay != new.relay || has_new_url {
            (job.relay, job.source, job.version) = (new.relay, new.source.clone(), new.version);
            job.generation += 1;
        }
        Ok(job)
    };
    write(&ctx.engine, Some(url), &decide).await
}

/// Returns whether two jobs need the same database or the one replication channel.
fn conflicts(old: &MigrationJob, new: &MigrationJob) -> bool {
    let is_shared = |name: &String| {
        new.request
            .databases
            .iter()
            .any(|other| other.eq_ignore_ascii_case(name))
    };
    let writes = |job: &MigrationJob| !job.phase.is_final() && !job.request.check_only;
    let overlaps = old.request.databases.iter().any(is_shared) || (old.request.follow && new.request.follow);
    writes(old) && writes(new) && overlaps
}

fn wrong_state(job: &MigrationJob, needed: Phase) -> ilmenite_error::Error {
    let (id, state, needed) = (job.id, job.state(), needed.as_str());
    refused(format!(
        "migration {id} is in the state '{state}', but this needs the state '{needed}'"
    ))
}

fn verify(job: &mut MigrationJob) -> Result<()> {
    match job.phase {
        Phase::Verifying => {}
        Phase::Following | Phase::CutOver if !job.is_cancelling && !job.is_stopped => {
            job.enter(Phase::Verifying);
            job.verifications += 1;
        }
        _ => return Err(wrong_state(job, Phase::Following)),
    }
    Ok(())
}

/// Cancels the running verification, cut-over or fall-back, or else the whole job.
fn cancel(job: &mut MigrationJob) -> Result<()> {
    match job.phase {
        phase if phase.is_final() => return Err(refused(format!("migration {} has already ended", job.id))),
        Phase::Verifying => {
            job.enter(job.resting_phase());
            job.error = Some("the verification was cancelled".into());
        }
        Phase::CuttingOver | Phase::FallingBack if !job.is_stopped => match job.switch.step {
            SwitchStep::Draining => {
                job.switch.step = SwitchStep::Reverting;
                job.error = Some("it was cancelled".into());
            }
            SwitchStep::Reverting => {}
            SwitchStep::Opening => {
                return Err(refused("the switch is almost complete, and cannot be cancelled"));
            }
        },
        _ => (job.is_cancelling, job.is_stopped) = (true, false),
    }
    Ok(())
}

/// Cancels the running verification, cut-over or fall-back. Fails if it has ended meanwhile.
fn cancel_operation(job: &mut MigrationJob) -> Result<()> {
    cancel(job)?;
    match job.is_cancelling {
        true => Err(refused(format!(
            "migration {} has no running verification or switch, so nothing was cancelled",
            job.id
        ))),
        false => Ok(()),
    }
}
