//! Derives the stages that validate a statement's rows from the statement's dry run.

use ilmenite_alter::schema::{SubJob, copy_target};
use ilmenite_alter::{DdlError, DdlStatement, PartitionChange, Result, TableName};
use ilmenite_catalog::{ForeignKey, ForeignKeys, Name, RowNumbering, SchemaView, TableId, TableInfo};
use ilmenite_table::{RowExtender, SimpleDml};

use super::PlannedChange;
use super::checks::{ParentLookup, ReferenceViolation};
use super::findings::Phase;
use super::history::RowHistory;
use super::keys::{KeyRole, KeyRule, Reference};
use super::stage::{Pipeline, Stage};
use super::transform::{RowStep, Transform};
use crate::validate::value_checks;

#[derive(Default)]
pub(super) struct ValidationPlan {
    /// See `PreflightMeta::pipelines`. The list is empty if no row can fail the statement.
    pub pipelines: Vec<Pipeline>,
    pub key_rules: Vec<KeyRule>,
    /// The transformations that later statements see if this one succeeds.
    pub steps: Vec<RowStep>,
    /// See `ValidationOutcome::tables`.
    pub tables: Vec<TableId>,
}

pub(super) fn plan(history: &mut RowHistory, change: &PlannedChange<'_>) -> Result<ValidationPlan> {
    let mut planner = Planner {
        history,
        change,
        stages: Vec::new(),
        plan: ValidationPlan::default(),
    };
    let read_ids = match (&change.request.statement, change.table) {
        (
            DdlStatement::AlterPartitions {
                table,
                change:
                    PartitionChange::Exchange {
                        partition,
                        with,
                        validates,
                    },
                ..
            },
            _,
        ) => planner.exchange(table, partition, with, *validates)?,
        (DdlStatement::AlterPartitions { .. }, Some(table)) => planner.repartition(table),
        (DdlStatement::AlterTable { table: name, .. }, Some(table)) => planner.alter(name, table)?,
        // A job without a scan can still change the meaning of the rows' handles.
        (DdlStatement::AlterTable { table: name, .. }, None) => match find_table(change.before, name) {
            Ok(table) if table.has_rows() => planner.alter(name, &table.clone().without_pending_changes())?,
            _ => Vec::new(),
        },
        _ => Vec::new(),
    };
    if planner.stages.is_empty() {
        planner.plan.tables.clear();
    } else {
        let mut pipeline = planner.history.replay(read_ids);
        pipeline.stages.extend(planner.stages);
        planner.plan.pipelines.insert(0, pipeline);
    }
    Ok(planner.plan)
}

/// Plans the validation of an UPDATE or DELETE of `table`, which is in `view`.
pub(super) fn plan_dml(
    history: &mut RowHistory,
    view: &SchemaView,
    table: &TableInfo,
    dml: SimpleDml,
) -> ValidationPlan {
    history.register(view, table.id);
    let changes = |at: usize| {
        let mut assigned = dml.assignments.iter();
        assigned.any(|(column, _)| *column == at || table.columns[at].is_generated())
    };
    let unique = table.maintained_indexes().filter(|index| index.unique);
    let changed = unique.filter(|index| index.columns.iter().any(|part| changes(part.offset)));
    let key_rules = Vec::from_iter(changed.map(|index| KeyRule::Index(without_partitions(table), index.id)));
    let transform = Transform::Dml(Box::new((*without_partitions(table), dml)));
    let step = RowStep::between(table, table, transform);
    let mut pipeline = history.replay(table.physical_ids());
    pipeline.stages.push(Stage::Transform(step.clone()));
    let keys = (0..key_rules.len()).map(|rule| Stage::Keys(rule as u16, KeyRole::Checked));
    pipeline.stages.extend(keys);
    ValidationPlan {
        pipelines: vec![pipeline],
        key_rules,
        steps: vec![step],
        tables: vec![table.id],
    }
}

fn find_table<'v>(view: &'v SchemaView, name: &TableName) -> Result<&'v TableInfo> {
    let table = view
        .table(&name.schema.lower, &name.table.lower)
        .map(|table| &**table);
    table.ok_or_else(|| DdlError::bug(format!("table {name} is missing from the simulated schema")))
}

/// Copies a table for a stage that needs no partition definitions, of which there can be thousands.
fn without_partitions(table: &TableInfo) -> Box<TableInfo> {
    Box::new(TableInfo {
        partition: None,
        ..table.clone()
    })
}

/// The methods for each kind of statement return the tables or partitions whose rows enter `stages`.
struct Planner<'a> {
    history: &'a mut RowHistory,
    change: &'a PlannedChange<'a>,
    stages: Vec<Stage>,
    plan: ValidationPlan,
}

impl Planner<'_> {
    fn read_table(&mut self, id: TableId) {
        self.history.register(self.change.before, id);
        self.plan.tables.push(id);
    }

    fn transform(&mut self, step: RowStep) {
        self.stages.push(Stage::Transform(step.clone()));
        self.plan.steps.push(step);
    }

    fn compare_keys(&mut self, rule: KeyRule) -> u16 {
        let number = self.plan.key_rules.len() as u16;
        self.plan.key_rules.push(rule);
        self.stages.push(Stage::Keys(number, KeyRole::Checked));
        number
    }

    fn alter(&mut self, name: &TableName, table: &TableInfo) -> Result<Vec<TableId>> {
        let PlannedChange {
            subjobs,
            after,
            request,
            ..
        } = *self.change;
        let new_name = subjobs.iter().rev().find_map(|subjob| subjob.action.new_name());
        let finished = find_table(after, new_name.unwrap_or(name))?;
        self.read_table(table.id);
        let is_numbered = self.number_rows(table, finished);
        if !value_checks(table)?.is_empty() {
            self.stages.push(Stage::Values(without_partitions(table)));
        }
        if !RowExtender::for_new_columns(table)?.is_empty() {
            self.transform(RowStep::between(
                table,
                table,
                Transform::Rewrite(without_partitions(table)),
            ));
        }
        let mut phase = Phase::Scan;
        for index in subjobs
            .iter()
            .filter_map(|subjob| table.index_by_id(subjob.added_index()?))
        {
            phase = Phase::SecondScan;
            // The condition of a partial index can fail for a row, even if the index is not unique.
            if index.unique || !index.condition.is_empty() {
                self.compare_keys(KeyRule::Index(without_partitions(table), index.id));
            }
        }
        let has_common_handles = |table: &TableInfo| table.is_common_handle || table.has_common_row_ids();
        if table.id != finished.id && (table.partition.is_some() || finished.partition.is_some()) {
            let copied = TableInfo {
                repartition_target: Some(copy_target(table, finished.clone(), subjobs)?),
                ..table.clone()
            };
            self.transform(RowStep::between(
                table,
                finished,
                Transform::Repartition(Box::new(copied)),
            ));
        } else if table.id != finished.id
            || has_common_handles(table) != has_common_handles(finished)
            || (is_numbered && table.row_numbering.is_none())
        {
            let (from, to) = (without_partitions(table), without_partitions(finished));
            self.transform(RowStep::between(table, finished, Transform::Rekey { from, to }));
        }
        let new_keys = subjobs
            .iter()
            .filter_map(|subjob| finished.foreign_keys.by_id(subjob.added_foreign_key()?));
        for key in new_keys.filter(|_| request.settings.foreign_key_checks) {
            let schema = &self
                .history
                .stored_schema
                .schema(&name.schema.lower)
                .map_or(&name.schema, |schema| &schema.name);
            let violation = ReferenceViolation {
                constraint: key.name.original.clone(),
                error: DdlError::no_referenced_row(&schema.original, &table.name, key),
                phase,
            };
            self.foreign_key(finished, key, violation)?;
        }
        Ok(table.physical_ids().collect())
    }

    /// Numbers the rows for a new AUTO_INCREMENT column, unless their row ids become its values. Returns
    /// whether it does.
    fn number_rows(&mut self, table: &TableInfo, finished: &TableInfo) -> bool {
        let numbered = match self.change.subjobs.iter().find_map(SubJob::numbered_column) {
            _ if table.row_numbering.is_some() => without_partitions(table),
            // The dry run has checked only the row ids that are stored under the table's id.
            Some(column) if self.history.replay([table.id]).sources != [table.id] => Box::new(TableInfo {
                row_numbering: Some(RowNumbering {
                    column,
                    first: 1,
                    partition: None,
                    writers_allocate: false,
                }),
                ..finished.clone()
            }),
            _ => return false,
        };
        self.transform(RowStep::between(table, table, Transform::Number(numbered)));
        true
    }

    fn foreign_key(
        &mut self,
        child: &TableInfo,
        key: &ForeignKey,
        violation: ReferenceViolation,
    ) -> Result<()> {
        let unresolved = || {
            DdlError::bug(format!(
                "foreign key {} is not linked to its parent table",
                key.name
            ))
        };
        let target = key.parent.ok_or_else(unresolved)?;
        let parent = self
            .change
            .after
            .table_by_id(target.table)
            .ok_or_else(unresolved)?;
        let ids = |table: &TableInfo, names: &[Name]| {
            let ids = names.iter().map(|name| Some(table.column(&name.lower)?.id));
            ids.collect::<Option<Vec<_>>>().ok_or_else(unresolved)
        };
        let parent_columns = ids(parent, &key.ref_columns)?;
        self.read_table(parent.id);
        let mut parent_rows = self.history.replay(parent.physical_ids());
        let stored_parent = self.history.stored_schema.table_by_id(parent.id);
        let is_stored =
            stored_parent.is_some_and(|stored| stored.path_by(&parent_columns) == Some(target.path));
        if is_stored && parent_rows.stages.is_empty() {
            let foreign_keys = ForeignKeys {
                own: vec![key.clone()],
                ..ForeignKeys::default()
            };
            let child = TableInfo {
                foreign_keys,
                ..child.clone()
            };
            self.stages.push(Stage::ParentLookup(Box::new(ParentLookup {
                child,
                parent: target,
                violation,
            })));
            return Ok(());
        }
        let rule = self.compare_keys(KeyRule::Reference(Box::new(Reference {
            child: (child.clone(), ids(child, &key.columns)?),
            parent: (TableInfo::clone(parent), parent_columns),
            parent_types: key.parent_types.clone(),
            violation,
        })));
        if parent.id == child.id {
            self.stages.push(Stage::Keys(rule, KeyRole::Parent));
        } else {
            parent_rows.stages.push(Stage::Keys(rule, KeyRole::Parent));
            self.plan.pipelines.push(parent_rows);
        }
        Ok(())
    }

    fn repartition(&mut self, table: &TableInfo) -> Vec<TableId> {
        let Some(target) = table.after_repartitioning() else {
            return Vec::new();
        };
        self.read_table(table.id);
        let (from, to) = (table.ids_not_in(&target), target.ids_not_in(table));
        let transform = Transform::Repartition(Box::new(table.clone()));
        self.transform(RowStep {
            from: from.clone(),
            to,
            transform,
        });
        // Only an exchange without validation can have left equal keys in different partitions.
        if table
            .partition
            .as_ref()
            .is_some_and(|partition| partition.exchanged)
        {
            if target.has_clustered_key() {
                self.compare_keys(KeyRule::Merged(without_partitions(&target), None));
            }
            for index in target.maintained_indexes().filter(|index| index.unique) {
                self.compare_keys(KeyRule::Merged(without_partitions(&target), Some(index.id)));
            }
        }
        from
    }

    fn exchange(
        &mut self,
        name: &TableName,
        partition: &Name,
        with: &TableName,
        validates: bool,
    ) -> Result<Vec<TableId>> {
        let PlannedChange { before, after, .. } = *self.change;
        let exchange_sides = |view| {
            let (table, other) = (find_table(view, name)?, find_table(view, with)?);
            let id = table
                .partition
                .as_ref()
                .and_then(|info| Some(info.definitions[info.find(&partition.original)?].id));
            let id = id.ok_or_else(|| ilmenite_error::Error::unknown_partition(partition, &table.name))?;
            Ok::<_, DdlError>(((table, id), (other, other.id)))
        };
        let ((old_partition, old_other), (new_partition, new_other)) =
            (exchange_sides(before)?, exchange_sides(after)?);
        self.history.register(before, old_partition.0.id);
        self.read_table(old_other.1);
        // Tables with the same layout only swap their ids.
        for ((from, from_id), (to, to_id)) in [(old_other, new_partition), (old_partition, new_other)] {
            if from_id != to_id {
                let transform = Transform::Convert {
                    from: without_partitions(from),
                    to: without_partitions(to),
                };
                self.transform(RowStep {
                    from: vec![from_id],
                    to: vec![to_id],
                    transform,
                });
            }
        }
        match validates {
            true => self
                .stages
                .push(Stage::Placement(Box::new(new_partition.0.clone()))),
            false => self.stages.clear(),
        }
        Ok(vec![old_other.1])
    }
}
