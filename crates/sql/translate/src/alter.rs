//! Translates the clauses of ALTER TABLE into actions, preserving their order.

use ilmenite_alter::schema::{altered_table, begin_alter, clusters_key};
use ilmenite_alter::{
    AlterAction as Action, ColumnPosition as Position, DdlStatement, NewPartitioning, TableName as Target,
};
use ilmenite_catalog::{ColumnInfo, Name, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_expr::declared_type::{collation_said, max_varchar};
use ilmenite_parser::{
    AlterAction, CharsetOptions, ColumnDef, ColumnPosition, IndexKind, OnlineOptions, PartitionChange,
    TableName, TableOptions, sql,
};
use ilmenite_session::Warnings;
use ilmenite_types::{Collation, FieldFlags, TypeCode};

use super::column::{
    ColumnContext, ColumnDefault, check_converted_default, check_info, declared_column, default_of,
};
use super::create::auto_id_cache;
use super::expiry::expiry_change;
use super::foreign_key::foreign_key;
use super::generated_key::loses_key;
use super::id_sharding::{auto_random_action, existing_auto_random, row_id_bits};
use super::index::{check_primary_parts, column_keys};
use super::partition::{check_partitions_named, partition_change, partition_info};
use super::row_order::row_order;
use super::{TranslateContext, check_engine, check_online};

fn position(position: &Option<ColumnPosition>) -> Option<Position> {
    position.as_ref().map(|p| match p {
        ColumnPosition::First => Position::First,
        ColumnPosition::After(name) => Position::After(Name::new(name)),
    })
}

pub(crate) fn alter_table(
    table: &TableName,
    clauses: &[AlterAction],
    online: &OnlineOptions,
    ctx: &TranslateContext<'_>,
    warnings: &mut Warnings,
) -> Result<DdlStatement> {
    let target = ctx.target(table)?;
    let (clauses, division) = match clauses {
        [others @ .., AlterAction::Partitions(change)] => (others, Some(change)),
        _ => (clauses, None),
    };
    let builds = clauses.iter().any(|a| matches!(a, AlterAction::AddIndex(_)));
    check_online(online, !builds && division.is_none(), warnings)?;
    let collation = match ctx.table(&target) {
        Some(table) => Collation::stored(&table.charset, &table.collate),
        None => ctx.collation_of(&target.schema.original),
    };
    let column_ctx = ctx.columns(new_collation(clauses, &target, collation, ctx)?);
    let mut altering = AlterTableTranslator {
        target,
        column_ctx,
        ctx,
        warnings,
        actions: Vec::new(),
        drops_primary_key: clauses.iter().any(|clause| match clause {
            AlterAction::DropIndex { name, .. } | AlterAction::DropConstraint { name } => {
                name.eq_ignore_ascii_case("PRIMARY")
            }
            clause => matches!(clause, AlterAction::DropPrimaryKey),
        }),
    };
    for clause in clauses {
        altering.clause(clause)?;
    }
    let AlterTableTranslator {
        target, mut actions, ..
    } = altering;
    let existing = ctx.table(&target).map(|table| &**table);
    let sorts = clauses
        .iter()
        .any(|clause| matches!(clause, AlterAction::OrderBy(_)));
    if let Some(change) = division.filter(|_| sorts || !actions.is_empty()) {
        actions.push(repartition(change, existing, &actions, ctx)?);
    }
    actions.extend(row_order(existing, (clauses, &actions), warnings)?);
    if let Some(change) = division.filter(|_| matches!(actions[..], [] | [Action::Repartition(_)])) {
        return Ok(DdlStatement::AlterPartitions {
            change: partition_change(change, ctx.table(&target), ctx)?,
            indexes: index_scopes(change),
            table: target,
        });
    }
    refer_to_renamed_table(&target, &mut actions);
    actions.extend(rebuild(&target, clauses, online, ctx));
    for action in &mut actions {
        if let Action::AddColumn { column, .. } | Action::ModifyColumn { column, .. } = action {
            column.generated.pending_rules.validates = online.validates && column.is_virtual();
        }
    }
    for action in &actions {
        if let Action::AddIndex(index) = action
            && index.primary
        {
            let defined = clauses.iter().filter_map(|clause| match clause {
                AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => {
                    Some(column)
                }
                _ => None,
            });
            check_primary_parts(index, defined)?;
        }
    }
    if let Some(table) = ctx.table(&target) {
        check_converted_defaults(table, &actions)?;
        warn_of_ignored_clustering(table, clauses, &actions, warnings);
        if ctx.generate_primary_key && loses_key(table, &actions) {
            return Err(Error::not_supported_yet(
                "dropping a primary key without adding one while sql_generate_invisible_primary_key is ON",
            ));
        }
        if ctx.require_primary_key && loses_key(table, &actions) {
            return Err(Error::table_without_primary_key());
        }
    }
    Ok(DdlStatement::AlterTable {
        table: target,
        actions,
    })
}

/// Checks the defaults of the columns to which CONVERT TO gives another character set.
fn check_converted_defaults(table: &TableInfo, actions: &[Action]) -> Result<()> {
    let converts = |action: &Action| matches!(action, Action::Charset { columns: true, .. });
    if !actions.iter().any(converts) {
        return Ok(());
    }
    let keeps_charset = |new: &ColumnInfo| {
        let old = table.column_by_id(new.id);
        old.is_some_and(|old| old.field_type.charset().name == new.field_type.charset().name)
    };
    // The job reports an invalid clause.
    let after = altered_table(table, actions).unwrap_or_default();
    let mut converted = after.public_columns().filter(|column| !keeps_charset(column));
    converted.try_for_each(check_converted_default)
}

fn index_scopes(change: &PartitionChange) -> Vec<(Name, bool)> {
    let indexes = match change {
        PartitionChange::Divide(_, indexes) => &indexes[..],
        _ => &[],
    };
    indexes
        .iter()
        .map(|(name, global)| (Name::new(name), *global))
        .collect()
}

/// Translates the PARTITION BY or REMOVE PARTITIONING that follows the clauses `actions`.
fn repartition(
    change: &PartitionChange,
    table: Option<&TableInfo>,
    actions: &[Action],
    ctx: &TranslateContext<'_>,
) -> Result<Action> {
    let partition = match (change, table) {
        (PartitionChange::Divide(by, _), Some(table)) => {
            // The job reports an invalid clause, unless an earlier job makes it valid.
            let columns =
                altered_table(table, actions).map(|after| Vec::from_iter(after.public_columns().cloned()));
            let columns = columns.unwrap_or_else(|_| table.public_columns().cloned().collect());
            Some(Box::new(partition_info(by, &columns, ctx)?))
        }
        // The job reports a table that does not exist.
        (PartitionChange::Divide(..) | PartitionChange::Unite, _) => None,
        _ => return Err(beside_others()),
    };
    let indexes = index_scopes(change);
    Ok(Action::Repartition(NewPartitioning { partition, indexes }))
}

/// Returns the action for FORCE, ENGINE and REBUILD PARTITION, unless the table has nothing to erase. The job
/// decides again by the store's clock.
fn rebuild(
    target: &Target,
    clauses: &[AlterAction],
    online: &OnlineOptions,
    ctx: &TranslateContext<'_>,
) -> Option<Action> {
    let is_requested = online.rebuilds
        || clauses.iter().any(|clause| match clause {
            AlterAction::Options(options) => options.engine.is_some(),
            clause => matches!(clause, AlterAction::RebuildPartitions(_)),
        });
    // Every ALTER TABLE of a temporary table copies its rows anyway.
    let table = ctx
        .table(target)
        .filter(|_| is_requested && ctx.own_table(target).is_none())?;
    table
        .needs_rebuild(ctx.now.as_millisecond().max(0) as u64)
        .then_some(Action::REBUILD)
}

/// Adds a warning if a new primary key does not get the CLUSTERED or NONCLUSTERED option that it specifies.
/// ALTER TABLE clusters a key only if its column is a new AUTO_INCREMENT column, or if it copies the rows of a
/// clustered table anyway.
fn warn_of_ignored_clustering(
    table: &TableInfo,
    clauses: &[AlterAction],
    actions: &[Action],
    warnings: &mut Warnings,
) {
    let requested = clauses.iter().find_map(|clause| match clause {
        AlterAction::AddIndex(index) if index.kind == IndexKind::Primary => index.clustered,
        AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => {
            column.clustered.filter(|_| column.primary)
        }
        _ => None,
    });
    // Apply the actions to a copy of the table definition to see whether the key ends up clustered. Errors
    // are ignored here because the DDL job reports them.
    if let Some(clustered) = requested
        && let Ok((subjobs, after)) = begin_alter(&mut table.clone(), 0, actions, "UTC")
        && (after.has_clustered_key() || clusters_key(&subjobs)) != clustered
    {
        let option = if clustered { "CLUSTERED" } else { "NONCLUSTERED" };
        warnings.warn(&Error::option_ignored(option));
    }
}

/// Rewrites self-referencing foreign keys that use the table's new name from a RENAME clause in the same
/// statement. The job uses the old name until its last step, which renames both the table and the reference.
fn refer_to_renamed_table(target: &Target, actions: &mut [Action]) {
    let renamed = actions.iter().rev().find_map(|action| match action {
        Action::RenameTable(to) => Some(to.clone()),
        _ => None,
    });
    for action in actions {
        if let (Action::AddForeignKey(key), Some(to)) = (action, &renamed)
            && (&key.ref_schema.lower, &key.ref_table.lower) == (&to.schema.lower, &to.table.lower)
        {
            (key.ref_schema, key.ref_table) = (target.schema.clone(), target.table.clone());
        }
    }
}

/// Returns the table's default collation after the statement. All columns that the statement defines inherit
/// this collation, regardless of clause order.
fn new_collation(
    clauses: &[AlterAction],
    target: &Target,
    old: Collation,
    ctx: &TranslateContext<'_>,
) -> Result<Collation> {
    clauses.iter().try_fold(old, |so_far, clause| match clause {
        AlterAction::ConvertCharset(said) => {
            collation_said(said, ctx.collations(ctx.collation_of(&target.schema.original)))
        }
        AlterAction::Options(options) if options.charset != CharsetOptions::default() => {
            collation_said(&options.charset, ctx.collations(so_far))
        }
        _ => Ok(so_far),
    })
}

fn beside_others() -> Error {
    Error::not_supported_yet("partition changes combined with other ALTER TABLE clauses")
}

/// The state of translating one ALTER TABLE statement, clause by clause.
struct AlterTableTranslator<'a> {
    target: Target,
    column_ctx: ColumnContext,
    ctx: &'a TranslateContext<'a>,
    warnings: &'a mut Warnings,
    /// The actions of the clauses translated so far.
    actions: Vec<Action>,
    drops_primary_key: bool,
}

impl AlterTableTranslator<'_> {
    fn clause(&mut self, clause: &AlterAction) -> Result<()> {
        let action = match clause {
            AlterAction::AddColumn {
                column,
                position,
                if_not_exists,
            } => return self.add_column(column, position, *if_not_exists),
            AlterAction::ModifyColumn {
                name,
                column,
                position,
            } => return self.modify_column(name, column, position),
            AlterAction::Options(options) => return self.options(options),
            AlterAction::ConvertCharset(options) => return self.convert_charset(options),
            AlterAction::SetDefault { column, default } => self.set_default(column, default)?,
            AlterAction::DropColumn { name, if_exists } => Action::DropColumn {
                name: Name::new(name),
                if_exists: *if_exists,
            },
            AlterAction::RenameColumn { from, to } => Action::RenameColumn {
                from: Name::new(from),
                to: Name::new(to),
            },
            AlterAction::DropDefault { column } => Action::DropDefault {
                column: Name::new(column),
            },
            AlterAction::ColumnVisibility { column, invisible } => Action::ColumnVisibility {
                column: Name::new(column),
                invisible: *invisible,
            },
            AlterAction::AddIndex(index) => Action::AddIndex(self.ctx.added_index(&self.target, index)?),
            AlterAction::DropIndex { name, if_exists } => drop_index(name, *if_exists),
            AlterAction::DropPrimaryKey => Action::DropPrimaryKey,
            AlterAction::AddCheck(check) => Action::AddCheck(check_info(check)),
            AlterAction::DropCheck { name } => Action::DropCheck {
                name: Name::new(name),
            },
            AlterAction::DropConstraint { name } => Action::DropConstraint {
                name: Name::new(name),
            },
            AlterAction::EnforceCheck { name, enforced } => Action::EnforceCheck {
                name: Name::new(name),
                enforced: *enforced,
            },
            AlterAction::RenameIndex { from, to } => Action::RenameIndex {
                from: Name::new(from),
                to: Name::new(to),
            },
            AlterAction::RebuildIndex { name } => Action::RebuildIndex {
                name: Name::new(name),
            },
            AlterAction::IndexVisibility { name, invisible } => Action::IndexVisibility {
                name: Name::new(name),
                invisible: *invisible,
            },
            AlterAction::RenameTable(to) => {
                let mut to = to.clone();
                to.database
                    .get_or_insert_with(|| self.target.schema.original.clone());
                Action::RenameTable(self.ctx.target(&to)?)
            }
            AlterAction::AddForeignKey(key) => {
                Action::AddForeignKey(Box::new(foreign_key(key, 0, &self.target, self.ctx)?))
            }
            AlterAction::DropForeignKey { name } => Action::DropForeignKey {
                name: Name::new(name),
            },
            // The effect of ORDER BY depends on all other clauses. See `row_order`.
            AlterAction::Nothing | AlterAction::OrderBy(_) => return Ok(()),
            AlterAction::Partitions(_) => return Err(beside_others()),
            AlterAction::RebuildPartitions(names) => {
                // The names are only validated, because `rebuild` covers the whole table.
                let table = self.ctx.table(&self.target);
                return table.map_or(Ok(()), |table| check_partitions_named(table, names, "REBUILD"));
            }
            AlterAction::Unsupported(what) => return Err(Error::not_supported_yet(what)),
        };
        self.actions.push(action);
        Ok(())
    }

    fn add_column(
        &mut self,
        column: &ColumnDef,
        place: &Option<ColumnPosition>,
        if_not_exists: bool,
    ) -> Result<()> {
        let mut info = declared_column(column, &self.column_ctx, self.warnings)?;
        let ctx = self.ctx;
        let table = ctx.table(&self.target).cloned().unwrap_or_default();
        info.origin_default = ilmenite_table::default_value_at(&info, &table, ctx.now, ctx.time_zone)?;
        self.actions.push(Action::AddColumn {
            column: Box::new(info),
            position: position(place),
            if_not_exists,
        });
        self.actions
            .extend(auto_random_action(Default::default(), column)?);
        self.actions
            .extend(column_keys(column).map(|(index, _)| Action::AddIndex(index)));
        let checks = column.checks.iter().map(check_info);
        self.actions.extend(checks.map(Action::AddCheck));
        Ok(())
    }

    fn modify_column(
        &mut self,
        name: &str,
        column: &ColumnDef,
        place: &Option<ColumnPosition>,
    ) -> Result<()> {
        let auto_random = existing_auto_random(self.ctx.table(&self.target).map(|table| &**table), name);
        let mut info = declared_column(column, &self.column_ctx, self.warnings)?;
        let before = existing_column(self.ctx, &self.target, name);
        let in_primary = before
            .as_ref()
            .is_some_and(|c| c.field_type.flags.has(FieldFlags::PRI_KEY));
        if in_primary && !self.drops_primary_key && column.nullable == Some(true) {
            return Err(Error::primary_cant_have_null());
        }
        info.origin_default = None;
        let is_numbered = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
        if is_numbered(&info) && !before.as_ref().is_some_and(is_numbered) {
            let rules = &mut info.generated.pending_rules;
            (rules.numbers_nulls, rules.numbers_zeros) = (true, self.ctx.numbers_zeros);
        }
        self.actions.push(Action::ModifyColumn {
            name: Name::new(name),
            column: Box::new(info),
            position: position(place),
        });
        self.actions.extend(auto_random_action(auto_random, column)?);
        self.actions
            .extend(column_keys(column).map(|(index, _)| Action::AddIndex(index)));
        let checks = column.checks.iter().map(check_info);
        self.actions.extend(checks.map(Action::AddCheck));
        Ok(())
    }

    fn set_default(&mut self, column: &str, default: &sql::Expr) -> Result<Action> {
        let existing = existing_column(self.ctx, &self.target, column)
            .ok_or_else(|| Error::unknown_column(column, &self.target.table))?;
        if existing.is_generated() {
            return Err(Error::wrong_usage("DEFAULT", "generated column"));
        }
        let found = default_of(column, default, &existing.field_type, &self.column_ctx)?;
        let (default, is_expr) = match found {
            ColumnDefault::Literal(text) => (Some(text), false),
            ColumnDefault::Expression(text) => (Some(text), true),
            ColumnDefault::Null | ColumnDefault::None => {
                if existing.field_type.is_not_null() {
                    return Err(Error::invalid_default(column));
                }
                (None, false)
            }
        };
        Ok(Action::SetDefault {
            column: Name::new(column),
            default,
            is_expr,
        })
    }

    fn options(&mut self, options: &TableOptions) -> Result<()> {
        check_engine(options, &self.target.table.original, self.ctx, self.warnings)?;
        if let Some(comment) = &options.comment {
            self.actions.push(Action::Comment(comment.clone()));
        }
        if let Some(next) = options.auto_increment {
            self.actions.push(Action::AutoIncrement(next as i64));
        }
        if options.auto_id_cache.is_some() {
            self.actions.push(Action::AutoIdCache(auto_id_cache(options)));
        }
        if let Some((bits, table)) = options.shard_row_id_bits.zip(self.ctx.table(&self.target)) {
            let bits = row_id_bits(bits, table, self.warnings);
            if bits != table.shard_row_id_bits {
                self.actions.push(Action::ShardRowIds(bits));
            }
        }
        let expiry = expiry_change(&options.expiry, self.ctx.own_table(&self.target).is_some())?;
        self.actions.extend(expiry.map(Action::SetExpiry));
        if options.expiry.removes {
            self.actions.push(Action::RemoveExpiry);
        }
        if !options.kept.is_empty() {
            let kept = options.kept.iter();
            let kept = kept.map(|(name, value)| ((*name).to_owned(), value.clone()));
            self.actions.push(Action::Options(kept.collect()));
        }
        if options.charset.charset.is_some() || options.charset.collate.is_some() {
            let collation = collation_said(&options.charset, self.column_ctx.collations)?;
            self.actions.push(Action::Charset {
                charset: collation.charset().name.into(),
                collate: collation.name().into(),
                columns: false,
            });
        }
        Ok(())
    }

    /// Translates `CONVERT TO CHARACTER SET`, which changes the table's default and all its string columns.
    /// DEFAULT means the database's character set.
    fn convert_charset(&mut self, options: &CharsetOptions) -> Result<()> {
        let database = self.ctx.collation_of(&self.target.schema.original);
        let collation = collation_said(options, self.ctx.collations(database))?;
        let columns = self
            .ctx
            .table(&self.target)
            .into_iter()
            .flat_map(|t| t.public_columns());
        for column in columns.filter(|c| c.field_type.tp == TypeCode::Varchar) {
            let max = max_varchar(collation);
            let is_text = !column.field_type.is_binary_string();
            if is_text && u64::try_from(column.field_type.flen).is_ok_and(|len| len > max) {
                return Err(Error::column_too_long(&column.name.original, max));
            }
        }
        self.actions.push(Action::Charset {
            charset: collation.charset().name.into(),
            collate: collation.name().into(),
            columns: true,
        });
        Ok(())
    }
}

/// Returns the action for DROP INDEX. The name PRIMARY refers to the primary key.
pub(crate) fn drop_index(name: &str, if_exists: bool) -> Action {
    if name.eq_ignore_ascii_case("PRIMARY") {
        return Action::DropPrimaryKey;
    }
    Action::DropIndex {
        name: Name::new(name),
        if_exists,
    }
}

/// Looks up a public column of an existing table by name.
fn existing_column(ctx: &TranslateContext<'_>, target: &Target, name: &str) -> Option<ColumnInfo> {
    let lower = Name::new(name).lower;
    let mut columns = ctx.table(target)?.public_columns();
    columns.find(|column| column.name.lower == lower).cloned()
}
