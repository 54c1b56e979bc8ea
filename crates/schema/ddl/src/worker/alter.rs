//! The first step and the publish step of an ALTER TABLE job.

use ilmenite_alter::schema::{
    SubJob, apply_new_layout, begin_alter, begin_retention, check_foreign_key_values,
    check_referential_actions, drop_step, index_warnings, leaves_clustered_key, lossy_columns,
    needs_validation_scan, overwrites_new_values, publish_alter, repeats_dropped_key, set_conversion_rules,
    with_replaced_objects,
};
use ilmenite_alter::{AlterAction, JobOrigin, JobWarning, Result, TableName};
use ilmenite_catalog::{IndexInfo, LockMode, SchemaInfo, SchemaState, TableInfo};
use ilmenite_store::cluster_version::SAFE_DEFAULTS;

use super::local_indexes::begin_local_change;
use super::step::Step;
use crate::job::{JobPlan, StageJump};

impl Step<'_> {
    /// Validates the whole ALTER TABLE and creates its new objects. An ALTER TABLE without new objects is
    /// published in the same step.
    pub(super) async fn begin_alter(&mut self, name: &TableName, actions: &[AlterAction]) -> Result<()> {
        let (schema, mut table) = self.require_base_table(name).await?;
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        let before = table.clone();
        let actions = &mut Box::pin(self.without_needless_numbering(&table, actions)).await?;
        self.validate_new_expressions(&table, actions);
        if self.job.only_erases() {
            self.job.undo_seconds = 0;
        }
        self.begin_rebuild(&mut table, actions).await?;
        let (subjobs, mut preview) = match self.job.origin {
            JobOrigin::Local => begin_local_change(&mut table, self.job, name, actions)?,
            _ => begin_alter(&mut table, self.job.id, actions, &self.job.time_zone)?,
        };
        if table.has_time_zones() {
            self.require_version(
                SAFE_DEFAULTS,
                "a type change that depends on a time zone other than UTC",
            )
            .await?;
        }
        set_conversion_rules(
            &mut table,
            self.job.truncates_fractions,
            self.job.undoes().is_some(),
        );
        if self.job.undo_seconds > 0 {
            begin_retention(&mut table, (&before, &preview), &subjobs, self.job.id);
        }
        self.job.subjobs = subjobs;
        self.validate_checks_strictly(&mut table);
        Box::pin(self.check_no_zero_dates(&table)).await?;
        self.job.leaves_key = leaves_clustered_key(&before, &preview);
        self.relink_foreign_keys(&schema, &before, &mut preview).await?;
        if self.job.is_new_change() {
            check_referential_actions(&before, &preview)?;
        }
        if !self.job.loose_foreign_keys {
            check_foreign_key_values(&before, &preview)?;
        }
        let renamed = self.job.subjobs.iter().filter_map(|s| s.action.new_name());
        for to in renamed.cloned().collect::<Vec<_>>() {
            self.check_rename(&table, &to).await?;
        }
        self.delete_discarded_indexes(&before, &table)?;
        self.check_planned_table(&schema, &preview)?;
        let rekeys = self.plan_row_keys(&mut table, &preview).await?;
        let adds_index = self.job.builds_indexes();
        let adds_column = self.job.subjobs.iter().any(|s| s.added_column().is_some());
        for subjob in &self.job.subjobs {
            self.job.record.warnings.extend(subjob.skipped.clone());
        }
        let is_new = |index: &IndexInfo| before.index_by_id(index.id).is_none();
        self.job
            .warnings
            .extend(index_warnings(&schema.name, &preview, is_new));
        let rounded = lossy_columns(&before, &preview).into_iter();
        for column in rounded.filter(|column| !column.is_generated()) {
            self.job.warnings.push(JobWarning {
                code: ilmenite_error::code::data_truncated,
                message: format!(
                    "Data truncated for column '{}' in any row with more precision than the new type",
                    column.name
                ),
            });
        }
        // Foreign keys are added here only so that the existing rows can be validated. With
        // `foreign_key_checks` off there is no validation, and the publish step adds them.
        if self.job.validates_foreign_keys() && !adds_index {
            self.add_foreign_keys(&schema, &mut table).await?;
        }
        let adds_members = table
            .columns
            .iter()
            .any(|column| column.published_members().is_some());
        let (plan, state) = match (adds_index, ilmenite_table::rewrites_rows(&table)) {
            _ if rekeys => (JobPlan::Rekey, SchemaState::WriteOnly),
            (true, true) => (JobPlan::IndexedRewrite, SchemaState::DeleteOnly),
            (true, false) => (JobPlan::IndexBuild, SchemaState::DeleteOnly),
            (false, true) => (JobPlan::Rewrite, SchemaState::WriteOnly),
            _ if needs_validation_scan(&table) => (JobPlan::Scan, SchemaState::WriteOnly),
            _ if adds_column || adds_members || self.job.replaces_objects() => {
                (JobPlan::Prepared, SchemaState::WriteOnly)
            }
            _ => return self.publish_to(schema, table).await,
        };
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.schema_state = state;
        self.job.start_plan(plan);
        Ok(())
    }

    /// Makes the whole change visible in one schema version.
    pub(super) async fn publish_to(&mut self, schema: SchemaInfo, mut table: TableInfo) -> Result<()> {
        let before = table.clone();
        if table.lineage.erasing_columns.is_some() {
            ilmenite_stats::erase_expired_values(self.txn, &table).await?;
        }
        Box::pin(self.exclude_zero_dates(&table)).await?;
        self.change_row_keys(&schema, &mut table).await?;
        let copy = table.repartition_target.take_if(|target| target.layout.is_some());
        let copy = copy.and_then(|target| Some(target.layout?.table));
        self.finish_repartitioning(&mut table)?;
        let subjobs = std::mem::take(&mut self.job.subjobs);
        let published = publish_alter(&mut table, &subjobs);
        self.job.subjobs = subjobs;
        published?;
        self.set_readable_since(&mut table)?;
        if invalidates_old_rows(&before, &self.job.subjobs) {
            table.rows_since = self.txn.start_ts().0;
        }
        if overwrites_new_values(&before, &table) {
            self.names.locks.need(table.id, LockMode::Write);
        }
        if !self.job.replaces_objects() && repeats_dropped_key(&table) {
            for subjob in &mut self.job.subjobs {
                subjob.drops_when_published |= subjob.removed_column().is_some();
            }
        }
        if self.job.replaces_objects() {
            while !matches!(
                drop_step(&mut table, &self.job.subjobs)?,
                None | Some(SchemaState::None)
            ) {}
        }
        apply_new_layout(&mut table, &self.job.subjobs)?;
        if let Some(copy) = &copy {
            table.partition.clone_from(&copy.partition);
        }
        self.retain_for_undo(&schema, &before, &mut table)?;
        self.update_foreign_keys(&schema, &before, &mut table).await?;
        let blocking = self.job.replaces_objects() && !self.serve_previous_definition(&before, &mut table)?;
        if blocking {
            self.names.locks.need(table.id, LockMode::Write);
            let removed: Vec<_> = self
                .job
                .subjobs
                .iter()
                .flat_map(SubJob::removed_indexes)
                .collect();
            self.delete_indexes(&before, &removed)?;
        }
        let continued = self.continued_auto_id(&before).await?;
        if let Some(copy) = copy {
            self.switch_to_copy(&schema, (&before, &mut table), copy.id)
                .await?;
        }
        Box::pin(self.check_no_new_zero(&before, &table)).await?;
        // Update the state that is stored outside the table definition: the AUTO_INCREMENT counter and the
        // mapping from the table's name to its id.
        let subjobs = &self.job.subjobs;
        self.names
            .alter_auto_ids(self.txn, &schema, (&before, &mut table), subjobs)
            .await?;
        if continued.is_some() {
            self.names
                .set_auto_id(self.txn, &schema, &table, continued)
                .await?;
        }
        let moved = subjobs
            .iter()
            .rev()
            .find_map(|subjob| subjob.action.new_name())
            .cloned();
        match moved {
            Some(to) => {
                self.check_rename(&table, &to).await?;
                let target = self.require_schema(&to.schema).await?;
                let from = std::mem::replace(&mut table.name, to.table.clone());
                self.rename_in_foreign_keys(&from, &target, &mut table).await?;
                self.names.move_table(self.txn, &schema, &target, &table).await?;
                self.job.schema_id = target.id;
            }
            None => self.names.update_table(self.txn, &schema, &table).await?,
        }
        Box::pin(self.check_undo_leaves_no_orphan()).await?;
        let drops = self
            .job
            .subjobs
            .iter()
            .any(|s| s.removed_indexes().next().is_some() || s.removed_column().is_some());
        let adds = self.job.adds_index_or_column();
        if drops && !blocking {
            self.job.jump(StageJump::Drop);
            self.job.schema_state = if adds {
                SchemaState::Public
            } else {
                SchemaState::WriteOnly
            };
        } else {
            self.mark_done(SchemaState::Public);
        }
        Ok(())
    }

    /// Adds the objects that transactions on the definition `before` still read to the final definition `table`.
    /// Returns `false` if the two definitions cannot be in use concurrently.
    fn serve_previous_definition(&self, before: &TableInfo, table: &mut TableInfo) -> Result<bool> {
        if self.job.changes_row_keys() {
            return Ok(false);
        }
        let both = with_replaced_objects(before, table, &self.job.subjobs, &self.job.time_zone)?;
        Ok(both.map(|both| *table = both).is_some())
    }
}

/// Returns whether snapshots from before the publish step must not read the table. After a type change or a new
/// stored generated column, their row versions may lack the new values, or be invalid under the new definition.
fn invalidates_old_rows(before: &TableInfo, subjobs: &[SubJob]) -> bool {
    let writes_rows =
        |s: &SubJob| matches!(&s.action, AlterAction::AddColumn { column, .. } if column.generated.stored);
    before.columns.iter().any(|column| column.changing_type.is_some())
        || before.row_numbering.is_some()
        || subjobs
            .iter()
            .any(|s| writes_rows(s) || s.fills_from_default || s.fills_newer_rows)
}
