//! Implements ADMIN CUT OVER MIGRATION and ADMIN FALL BACK MIGRATION.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_parser::SwitchOptions;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;
use ilmenite_types::Datum;

use super::{change, find, wrong_state};
use crate::context::{JobContext, SessionFactory};
use crate::job::{MigrationJob, Phase, SwitchStep, refused};
use crate::switch::plan::{self, SwitchPlan};
use crate::{records, status};

const DEFAULT_TIMEOUT_SECONDS: u64 = 60;
const MAX_TIMEOUT_SECONDS: u64 = 86_400;

/// Parses `host:port`, where an IPv6 address may be in brackets.
fn parse_address(address: &str) -> Result<(String, u16)> {
    let parts = address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    let parsed =
        parts.and_then(|(host, port)| Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?)));
    parsed.ok_or_else(|| {
        refused(format!(
            "the address '{address}' does not have the form HOST:PORT"
        ))
    })
}

/// Parses a list of accounts in the form `user@host`, separated by commas.
fn parse_accounts(list: Option<&str>) -> Result<Vec<String>> {
    let parse = |account: &str| match account.contains('@') {
        true => Ok(account.trim().replace(['\'', '`'], "")),
        false => Err(refused(format!(
            "the trusted account '{account}' does not have the form USER@HOST"
        ))),
    };
    list.into_iter()
        .flat_map(|list| list.split(','))
        .map(parse)
        .collect()
}

/// Plans a cut-over or fall-back, and starts it unless this is a dry run. Returns the plan.
pub(super) async fn switch(
    ctx: &SessionContext,
    sessions: &Arc<dyn SessionFactory>,
    id: Option<u64>,
    phase: Phase,
    options: &SwitchOptions,
) -> Result<RowSet> {
    let (services, mut job) = (&ctx.engine, find(ctx, id).await?);
    let timeout_seconds = options
        .timeout_seconds
        .unwrap_or(DEFAULT_TIMEOUT_SECONDS)
        .min(MAX_TIMEOUT_SECONDS);
    let is_cut_over = phase == Phase::CuttingOver;
    let before = if is_cut_over {
        Phase::Following
    } else {
        Phase::CutOver
    };
    let own_address = services.catalog.node_info().address;
    let reverse = match is_cut_over && !options.no_reverse {
        true => Some(parse_address(options.advertise.as_ref().unwrap_or(&own_address))?),
        false => None,
    };
    if is_cut_over {
        job.switch.reverse = reverse;
        job.switch.accepts_differences = options.accept_differences;
        job.switch.trusted_accounts = parse_accounts(options.trusted_accounts.as_deref())?;
    }
    let plan = if job.phase == phase {
        SwitchPlan {
            actions: vec!["Continue the switch that is in progress.".into()],
            ..SwitchPlan::default()
        }
    } else if job.phase != before {
        return Err(wrong_state(&job, before));
    } else {
        let url = records::url(services, job.id).await?;
        let context = JobContext::new(services, sessions, &job, url.as_deref())?;
        match is_cut_over {
            true => plan::cut_over(&context, &job).await?,
            false => plan::fall_back(&context, &job).await?,
        }
    };
    if plan.has_filter {
        // Removing the filter does not restore the writes that it has skipped.
        let mark = |stored: &mut MigrationJob| {
            stored.switch.may_lack_writes = true;
            Ok(())
        };
        change(services, job.id, &mark).await?;
    }
    let mut rows = status::findings(&plan.findings.0, &plan.actions);
    for line in &plan.recovery {
        rows.rows.push(["recovery", "", line].map(Datum::text).to_vec());
    }
    if options.dry_run {
        return Ok(rows);
    }
    if let Err(error) = plan.findings.refuse_obstacles() {
        return Err(refused(format!(
            "nothing was changed, because of obstacles: {}",
            error.message
        )));
    }
    let begin = |stored: &mut MigrationJob| {
        if stored.phase == phase {
            stored.is_stopped = false;
            return Ok(());
        }
        // The plan is valid only if no other statement has changed the job since.
        if stored.phase != before || stored.is_cancelling || stored.generation != job.generation {
            return Err(wrong_state(stored, before));
        }
        stored.enter(phase);
        (stored.switch.step, stored.switch.timeout_seconds) = (SwitchStep::Draining, timeout_seconds);
        stored.switch.verification = None;
        stored.switch.reverse.clone_from(&job.switch.reverse);
        stored
            .switch
            .trusted_accounts
            .clone_from(&job.switch.trusted_accounts);
        stored.switch.accepts_differences = job.switch.accepts_differences;
        Ok(())
    };
    change(services, job.id, &begin).await?;
    Ok(rows)
}
