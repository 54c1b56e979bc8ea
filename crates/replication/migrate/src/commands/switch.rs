//! Implements ADMIN CUT OVER MIGRATION and ADMIN FALL BACK MIGRATION.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_parser::SwitchOptions;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;

use super::{change, find, wrong_state};
use crate::context::{JobContext, SessionFactory};
use crate::job::{MigrationJob, Phase, SwitchStep, refused};
use crate::switch::plan::{self, SwitchPlan};
use crate::{records, status};

const DEFAULT_TIMEOUT_SECONDS: u64 = 60;
const MAX_TIMEOUT_SECONDS: u64 = 86_400;
/// The number of obstacles that an error message lists.
const SHOWN_OBSTACLES: usize = 5;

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

/// Plans a cut-over or fall-back, and starts it unless this is a dry run. Returns the plan.
pub(super) async fn switch(
    ctx: &SessionContext,
    sessions: &Arc<dyn SessionFactory>,
    id: Option<u64>,
    phase: Phase,
    options: &SwitchOptions,
) -> Result<RowSet> {
    let (services, job) = (&ctx.engine, find(ctx, id).await?);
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
    let plan = if job.phase == phase {
        SwitchPlan {
            findings: Vec::new(),
            actions: vec!["Continue the switch that is in progress.".into()],
        }
    } else if job.phase != before {
        return Err(wrong_state(&job, before));
    } else {
        let url = records::url(services, job.id).await?;
        let context = JobContext::new(services, sessions, &job, url.as_deref())?;
        match is_cut_over {
            true => plan::cut_over(&context, &job, reverse.as_ref()).await?,
            false => plan::fall_back(&context, &job).await?,
        }
    };
    let rows = status::findings(&plan.findings, &plan.actions);
    if options.dry_run {
        return Ok(rows);
    }
    let obstacles: Vec<String> = plan
        .obstacles()
        .take(SHOWN_OBSTACLES)
        .map(ToString::to_string)
        .collect();
    if !obstacles.is_empty() {
        return Err(refused(format!(
            "nothing was changed, because of obstacles: {}",
            obstacles.join("; ")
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
        if is_cut_over {
            stored.switch.reverse = reverse.clone();
        }
        Ok(())
    };
    change(services, job.id, &begin).await?;
    Ok(rows)
}
