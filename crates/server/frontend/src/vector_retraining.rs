//! Rebuilds the VECTOR indexes whose models no longer fit their rows. It runs on the DDL owner.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlStatement, JobRequest, JobSettings, TableName};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{
    IndexId, IndexInfo, OwnerTerm, PeriodicService, SchemaState, ServiceResult, TableId, TableInfo,
};
use ilmenite_error::Result;
use ilmenite_session::jobs::job_settings;
use ilmenite_session::{NodeServices, SessionContext};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const POLL: Duration = Duration::from_secs(2);
/// The multiple of a check's duration that passes before the next check, which bounds their share of the CPU.
const CHECK_REST: u32 = 100;
/// The time after which an index is checked again if its job has not replaced it, as after a cancellation.
const JOB_REST: Duration = Duration::from_secs(3600);

pub fn start_vector_retraining(engine: &Arc<NodeServices>) {
    let retrainer = Retrainer {
        engine: Arc::downgrade(engine),
        pause: POLL,
        submitted: HashMap::new(),
    };
    engine
        .catalog
        .spawn_periodic("vector retraining", &engine.shutdown_signal(), retrainer);
}

struct Retrainer {
    engine: Weak<NodeServices>,
    pause: Duration,
    /// The time at which a rebuild of each index was submitted.
    submitted: HashMap<(TableId, IndexId), Instant>,
}

#[boxed_async]
impl PeriodicService for Retrainer {
    fn pause(&self) -> Duration {
        self.pause
    }

    async fn run(&mut self, _: &OwnerTerm) -> ServiceResult {
        let is_enabled = |engine: &Arc<NodeServices>| engine.globals.flag("ilmenite_vector_auto_retrain");
        let Some(engine) = self.engine.upgrade().filter(is_enabled) else {
            self.pause = POLL;
            return Ok(());
        };
        let (began, view, stop) = (Instant::now(), engine.catalog.view(), engine.shutdown_signal());
        self.submitted.retain(|_, at| at.elapsed() < JOB_REST);
        let is_idle = |table: &TableInfo| {
            table
                .indexes
                .iter()
                .all(|index| index.state == SchemaState::Public)
        };
        let tables = view.all_tables().filter(|table| is_idle(table));
        let indexes = tables.flat_map(|table| table.indexes.iter().map(move |index| (table, index)));
        for (table, index) in Vec::from_iter(indexes.filter(|(table, index)| {
            index.is_vector() && !self.submitted.contains_key(&(table.id, index.id))
        })) {
            match retrain_if_stale(&engine, table, index, &stop).await {
                Ok(is_submitted) => self
                    .submitted
                    .extend(is_submitted.then_some(((table.id, index.id), began))),
                Err(error) => {
                    tracing::warn!(%error, table = %table.name, "cannot check a VECTOR index; will retry")
                }
            }
        }
        self.pause = (began.elapsed() * CHECK_REST).clamp(POLL, JOB_REST);
        Ok(())
    }
}

/// Returns whether it has submitted a job.
async fn retrain_if_stale(
    engine: &Arc<NodeServices>,
    table: &TableInfo,
    index: &IndexInfo,
    stop: &CancellationToken,
) -> Result<bool> {
    let reason = engine.node.ddl.backfill().staleness(table, index, stop).await?;
    let view = engine.catalog.view();
    let is_unchanged = view
        .table_by_id(table.id)
        .is_some_and(|now| now.update_ts == table.update_ts);
    let (Some(reason), Some(schema), true) = (reason, view.schema_of(table.id), is_unchanged) else {
        return Ok(false);
    };
    let table = TableName {
        schema: schema.name.clone(),
        table: table.name.clone(),
    };
    let request = JobRequest {
        query: format!(
            "(retraining of VECTOR index {} of {table}, because {reason})",
            index.name
        ),
        statement: DdlStatement::AlterTable {
            table,
            actions: vec![AlterAction::RebuildIndex {
                name: index.name.clone(),
            }],
        },
        settings: JobSettings {
            session: None,
            submitted_by: String::new(),
            postpones: false,
            undo_seconds: 0,
            ..job_settings(&SessionContext::internal(engine))?
        },
    };
    engine.node.ddl.submit(request).await?;
    Ok(true)
}
