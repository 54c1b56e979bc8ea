//! The operations with which a migration detaches tables and attaches their new copies. See `detached`.

use std::collections::BTreeSet;

use ilmenite_error::Result;
use ilmenite_parser::ReplicaThreads as Threads;

use super::{Channel, check_configured, start};
use crate::detached::{RewindPoint, TableKey};
use crate::errors::{SPOOL_READ_FAILED, transient};
use crate::filter::Filter;
use crate::state::{CatchUp, State, Until};

impl Channel {
    pub async fn detached_tables(&self) -> Result<BTreeSet<TableKey>> {
        Ok(State::read(&self.engine.store).await?.progress.detached.tables)
    }

    /// Makes the applier detach the tables of a schema change that it cannot follow, instead of stopping.
    pub async fn allow_detaching(&self) -> Result<()> {
        self.update(None, &|config, _| {
            config.may_detach = config.has_source();
            Ok(())
        })
        .await
    }

    /// Replaces the filter and detaches the tables. It leaves the applier stopped.
    pub async fn detach(&self, tables: &BTreeSet<TableKey>, filter: &Filter) -> Result<()> {
        // The commits of a running applier would conflict with the change.
        self.stop(Threads::Applier).await?;
        self.update(None, &|config, progress| {
            check_configured(config)?;
            (config.filter, config.may_detach) = (filter.clone(), true);
            progress
                .detached
                .extend(tables.clone(), &self.engine.catalog.view(), filter);
            Ok(())
        })
        .await
    }

    /// Retains the spool from the applied position on. The applier must be stopped.
    pub async fn set_rewind_point(&self) -> Result<()> {
        self.update(None, &|_, progress| {
            progress.detached.rewind_point = Some(RewindPoint {
                applied: progress.applied.clone(),
                spool: progress.spool.clone(),
                prepared: progress.prepared.clone(),
            });
            Ok(())
        })
        .await
    }

    /// Returns whether the spool since the rewind point still exists. A failover loses it.
    pub async fn can_rewind(&self) -> Result<bool> {
        Ok(State::read(&self.engine.store)
            .await?
            .progress
            .rewind_mark()
            .is_some())
    }

    /// Makes the stopped applier replay the log over new copies, and stop at the end of the copy. If only some
    /// tables were copied, this attaches them and returns to the rewind point.
    pub async fn begin_catch_up(&self, catch_up: CatchUp) -> Result<()> {
        self.update(None, &|config, progress| {
            if let Some(tables) = &catch_up.tables
                && config.catch_up != catch_up
            {
                let point = progress.rewind_mark().and(progress.detached.rewind_point.clone());
                let point = point.ok_or_else(|| {
                    transient(
                        SPOOL_READ_FAILED,
                        "the log that was received during the copy is lost",
                    )
                })?;
                let former = std::mem::replace(&mut progress.applied, point.applied);
                (progress.spool, progress.prepared) = (point.spool, point.prepared);
                let detached = &mut progress.detached;
                detached.rewind_point = None;
                detached.rewound_from =
                    Some(former.position).filter(|from| !progress.applied.position.has_reached(from));
                detached.tables.retain(|table| !tables.contains(table));
                // A table may have been connected with one of them meanwhile.
                detached.extend([], &self.engine.catalog.view(), &config.filter);
            }
            config.until = catch_up.idempotent_until.clone().map(Until::Reached);
            config.catch_up = catch_up.clone();
            start(config, Threads::Both)
        })
        .await
    }

    /// Ends or abandons a catch-up, releases the retained spool, and follows the source.
    pub async fn end_catch_up(&self) -> Result<()> {
        self.update(None, &|config, progress| {
            (config.catch_up, config.until) = (CatchUp::default(), None);
            progress.detached.rewind_point = None;
            start(config, Threads::Both)
        })
        .await
    }
}
