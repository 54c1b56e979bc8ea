//! Deletes the expired rows of a table, as a backfill that records no rows.
//!
//! The job stores no statement. Every run derives one from the table's present TTL, and any change of the table ends a
//! run before its next batch commits. A batch locks its rows and evaluates the condition again, so a row whose time has
//! been extended since the selection stays. The next job deletes any row that this one misses.

use std::sync::Arc;

use ilmenite_auth::{Grants, PrivilegeSet, UserPrivileges};
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_parser::Statement;
use ilmenite_plan::Privilege;
use ilmenite_session::journal::JournalRecorder;

use super::Runner;
use crate::backfill_plan::BackfillPlan;
use crate::expired_rows::ExpiredRows;

impl Runner {
    pub(super) async fn expire_rows(&mut self) -> Result<()> {
        // Unlike an administrator, this session obeys `read_only`.
        let grants = Grants {
            global: PrivilegeSet::of([Privilege::Select, Privilege::Delete]),
            ..Grants::default()
        };
        self.session.act_as(UserPrivileges {
            grants: [grants].into_iter().collect(),
            ..UserPrivileges::internal()
        });
        let mut recorder = JournalRecorder::new(self.task.journal.clone());
        recorder.records_rows = false;
        self.session.txn.recorder = Some(recorder);
        self.session.renew_statement(Arc::default());
        let (view, table) = (self.session.engine.catalog.view(), self.task.job.table_id);
        let Some(rows) = ExpiredRows::of_table(&self.session, &view, table) else {
            return Ok(());
        };
        let statements = self.session.parse(rows.deletion().as_bytes()).await?;
        let Statement::Query(statement) = &statements[0].statement else {
            return Err(Error::bug("the statement of an expiry is no DELETE"));
        };
        let planned = self
            .plan_backfill(async |ctx| BackfillPlan::for_expiry(ctx, statement).await)
            .await;
        // The statement's names may have had other meanings by the time it was planned.
        if self.session.engine.catalog.view().table_by_id(table) != view.table_by_id(table) {
            return Err(Error::other(ErrorClass::Transient, "the table has changed"));
        }
        let plan = planned?;
        if self
            .checkpoint
            .backfill
            .clone()
            .is_some_and(|mut cursor| cursor.adopt(&plan).is_err())
        {
            return Ok(());
        }
        let max_rows = self.task.job.reorg.batch_size as usize;
        Box::pin(self.backfill(&statements[0], statement, plan, max_rows)).await
    }
}
