//! Fits a step to the source's dialect and to the current schema.

use ilmenite_catalog::{PartitionKind, SchemaView, TableInfo};
use ilmenite_error::Result;
use ilmenite_parser::{
    AlterAction, CharsetOptions, CheckDef, ColumnDef, ColumnPosition, CreateTable, Ddl, ForeignKeyDef,
    IndexDef, IndexKind, IndexPartDef, PartitionChange, TableName, TypeName, expression_text, literal_value,
    parse_expression, split_time_zone, sql, with_time_zone,
};
use ilmenite_types::{Datum, TypeCode};

use super::name_case::{differs_in_case, is_other, is_other_database, used_names};
use super::settings::{SourceSettings, nearest_collation};
use super::steps::{LINEAR_OPTION, database_of};
use super::text::SourceText;
use super::{cannot_follow, engines};
use crate::Flavor;

/// Returns the statement to run for `step`, or `None` if there is nothing to do.
pub(super) fn adapt(
    step: &Ddl,
    view: &SchemaView,
    text: &SourceText,
    settings: &SourceSettings,
) -> Result<Option<Ddl>> {
    let mut ddl = step.clone();
    let find = |name: &TableName| view.table(database_of(name), &name.name);
    let is_ours = |name: &TableName| !is_other(view, settings, name);
    let other = used_names(step).into_iter().find(|name| !is_ours(name));
    match &mut ddl {
        Ddl::DropDatabase { name, .. } if is_other_database(view, settings, name) => return Ok(None),
        Ddl::DropDatabase { if_exists, .. } => *if_exists = true,
        Ddl::CreateDatabase { name, .. } if is_other_database(view, settings, name) => {
            return Err(differs_in_case(name));
        }
        Ddl::CreateDatabase {
            name,
            if_not_exists,
            options,
        } => {
            if *options == CharsetOptions::default() {
                options.collate = Some(nearest_collation(&settings.server_collation)?.name().to_owned());
            }
            // A new server has an empty database `test`, which takes the place of the source's.
            let is_empty = view.schema(name).is_some() && view.tables(name).next().is_none();
            if is_empty && (!*if_not_exists || name == "test") {
                return Ok(Some(Ddl::AlterDatabase {
                    name: Some(name.clone()),
                    options: options.clone(),
                }));
            }
        }
        // The result is the same if an object is already missing, as a skipped view is.
        Ddl::DropTables {
            tables, if_exists, ..
        }
        | Ddl::DropViews {
            views: tables,
            if_exists,
        }
        | Ddl::DropSequences {
            sequences: tables,
            if_exists,
        } => {
            tables.retain(is_ours);
            *if_exists = true;
            if tables.is_empty() {
                return Ok(None);
            }
        }
        _ if other.is_some() => {
            return Err(differs_in_case(
                &other.map_or_else(String::new, |other| other.name),
            ));
        }
        Ddl::CreateTable(create) => adapt_create(create, settings),
        Ddl::AlterTable { table, actions, .. } => match find(table) {
            Some(table) => adapt_alter(actions, table, text, settings)?,
            None if text.clauses.is_conditional => return Ok(None),
            None => {}
        },
        _ => {}
    }
    Ok(Some(ddl).filter(|ddl| !matches!(ddl, Ddl::AlterTable { actions, .. } if actions.is_empty())))
}

/// Returns whether the index needs no FULLTEXT parser plugin that this server lacks, such as MeCab.
pub(super) fn is_supported(index: &IndexDef) -> bool {
    index
        .parser
        .as_ref()
        .is_none_or(|parser| parser.eq_ignore_ascii_case("ngram"))
}

/// Returns whether the index is MariaDB's ordinary key on a geometry column. It is left out, because it only finds equal
/// values, and the same clause would create a SPATIAL index here.
fn is_geometry_btree(
    index: &IndexDef,
    settings: &SourceSettings,
    is_geometry: impl Fn(&str) -> bool,
) -> bool {
    let is_of_geometry =
        |part: &IndexPartDef| matches!(part, IndexPartDef::Column { name, .. } if is_geometry(name));
    settings.is_mariadb() && index.kind == IndexKind::Plain && index.parts.iter().any(is_of_geometry)
}

/// Returns whether the source parses CHECK constraints and ignores them.
fn ignores_checks(settings: &SourceSettings) -> bool {
    settings.flavor == Flavor::Mysql && settings.version < (8, 0, 16)
}

fn adapt_create(create: &mut CreateTable, settings: &SourceSettings) {
    engines::adapt_create(create);
    let is_geometry = |name: &str| {
        let is_named = |column: &&ColumnDef| column.name.eq_ignore_ascii_case(name);
        let column = create.columns.iter().find(is_named);
        column.is_some_and(|column| matches!(column.data_type.name, TypeName::Geometry(_)))
    };
    create
        .indexes
        .retain(|index| is_supported(index) && !is_geometry_btree(index, settings, is_geometry));
    create.checks.retain(|_| !ignores_checks(settings));
    let mut taken: Vec<String> = create
        .checks
        .iter()
        .filter_map(|check| check.name.clone())
        .collect();
    for check in &mut create.checks {
        name_check(check, &mut taken, settings);
    }
    for key in &mut create.foreign_keys {
        name_foreign_key(key, settings);
    }
    let first = create
        .columns
        .iter()
        .position(|column| column.data_type.name == TypeName::Timestamp);
    for (at, column) in create.columns.iter_mut().enumerate() {
        adapt_column(column, first == Some(at), settings);
    }
}

/// Gives a CHECK constraint the name that MariaDB generates, by which a later statement may drop it.
fn name_check(check: &mut CheckDef, taken: &mut Vec<String>, settings: &SourceSettings) {
    if settings.is_mariadb() && check.name.is_none() {
        let numbered = (1..=taken.len() + 1).map(|number| format!("CONSTRAINT_{number}"));
        let mut names = check.column.clone().into_iter().chain(numbered);
        check.name = names.find(|name| !taken.iter().any(|other| other.eq_ignore_ascii_case(name)));
        taken.extend(check.name.clone());
    }
}

/// MariaDB names a foreign key after its index.
fn name_foreign_key(key: &mut ForeignKeyDef, settings: &SourceSettings) {
    if settings.is_mariadb() && key.name.is_none() {
        key.name.clone_from(&key.index_name);
    }
}

/// Makes the implied attributes of a source column explicit. `is_first_timestamp` is whether no TIMESTAMP
/// column precedes this one.
fn adapt_column(column: &mut ColumnDef, is_first_timestamp: bool, settings: &SourceSettings) {
    use TypeName as T;
    column.checks.retain(|_| !ignores_checks(settings));
    let ty = &mut column.data_type;
    if settings.is_mariadb() && ty.name == T::Json {
        // MariaDB stores JSON as text, with its spaces and duplicate keys.
        (ty.name, ty.charset, ty.collate) = (T::LongText, None, Some("utf8mb4_bin".to_owned()));
    }
    let fsp = ty.length.unwrap_or(0);
    if let Some(default) = &mut column.default
        && let Some(value) = literal_value(default).filter(|value| *value != Datum::Null)
    {
        let is_large = matches!(
            ty.name,
            T::TinyText
                | T::Text
                | T::MediumText
                | T::LongText
                | T::TinyBlob
                | T::Blob
                | T::MediumBlob
                | T::LongBlob
        );
        if is_large && settings.is_mariadb() {
            *default = default.clone().parenthesized();
        } else if matches!(ty.name, T::Time | T::DateTime | T::Timestamp)
            && settings.truncates_fractions()
            && let Datum::Bytes(bytes) = value
            && let Some((whole, fraction)) = String::from_utf8_lossy(&bytes).rsplit_once('.')
            && whole.contains(':')
        {
            let digits: String = fraction.chars().take(fsp as usize).collect();
            *default = sql::Expr::string(format!("{whole}.{digits}0"));
        }
    }
    let is_implicit = ty.name == T::Timestamp && !settings.explicit_defaults_for_timestamp;
    if is_implicit && column.generated.is_none() && column.nullable != Some(true) {
        column.nullable = Some(false);
        if column.default.is_none() && column.on_update.is_none() && is_first_timestamp {
            column.on_update = Some(sql::Expr::call("CURRENT_TIMESTAMP", vec![sql::Expr::number(fsp)]));
            column.default.clone_from(&column.on_update);
        } else if column.default.is_none() {
            column.default = Some(sql::Expr::string("0000-00-00 00:00:00"));
        }
    }
}

fn adapt_alter(
    actions: &mut Vec<AlterAction>,
    table: &TableInfo,
    text: &SourceText,
    settings: &SourceSettings,
) -> Result<()> {
    engines::adapt_alter(actions, table);
    let drops = |action: &AlterAction| {
        matches!(
            action,
            AlterAction::DropPrimaryKey
                | AlterAction::DropForeignKey { .. }
                | AlterAction::DropConstraint { .. }
        )
    };
    let drops_constraints = actions.iter().any(drops);
    for action in actions.iter_mut() {
        if let AlterAction::AddForeignKey(key) = action {
            name_foreign_key(key, settings);
        }
    }
    actions.retain_mut(|action| {
        is_needed(action, table, settings)
            && (!text.clauses.is_conditional || holds_condition(action, table, drops_constraints))
    });
    let mut taken: Vec<String> = table
        .checks
        .list
        .iter()
        .map(|check| check.name.original.clone())
        .collect();
    let mut timestamps = table
        .public_columns()
        .filter(|column| column.field_type.tp == TypeCode::Timestamp);
    let mut first_timestamp = timestamps.next().map(|column| column.offset);
    let mut replaced_checks = Vec::new();
    for action in actions.iter_mut() {
        let (column, position, old) = match action {
            AlterAction::AddColumn { column, position, .. } => (column, position, None),
            AlterAction::ModifyColumn {
                name,
                column,
                position,
            } => (column, position, table.column(name)),
            AlterAction::AddCheck(check) => {
                name_check(check, &mut taken, settings);
                continue;
            }
            AlterAction::Partitions(change) => {
                check_placement(change, table, settings)?;
                continue;
            }
            _ => continue,
        };
        // In MariaDB, a column's CHECK is part of its definition.
        let checks = table
            .checks
            .list
            .iter()
            .filter(|check| check.in_column && settings.is_mariadb());
        for check in checks.filter(|check| old.is_some_and(|old| check.columns.contains(&old.name))) {
            taken.retain(|name| *name != check.name.original);
            replaced_checks.push(AlterAction::DropCheck {
                name: check.name.original.clone(),
            });
        }
        for check in &mut column.checks {
            name_check(check, &mut taken, settings);
        }
        let offset = match position {
            Some(ColumnPosition::First) => 0,
            Some(ColumnPosition::After(name)) => table
                .column(name)
                .map_or(table.columns.len(), |before| before.offset + 1),
            None => old.map_or(table.columns.len(), |old| old.offset),
        };
        let is_first = column.data_type.name == TypeName::Timestamp
            && first_timestamp.is_none_or(|first| offset <= first);
        if is_first {
            first_timestamp = Some(offset.saturating_sub(1));
        }
        adapt_column(column, is_first, settings);
    }
    actions.append(&mut replaced_checks);
    if settings.is_mariadb() {
        rename_in_checks(actions, table)?;
    }
    Ok(())
}

/// Replaces the CHECK constraints that read a renamed column. MariaDB rewrites them, whereas MySQL and this
/// server reject the statement.
fn rename_in_checks(actions: &mut Vec<AlterAction>, table: &TableInfo) -> Result<()> {
    let new_name = |column: &str| {
        actions.iter().find_map(|action| {
            match action {
                AlterAction::RenameColumn { from, to } => Some((from, to)),
                AlterAction::ModifyColumn { name, column, .. } => Some((name, &column.name)),
                _ => None,
            }
            .filter(|(from, to)| from != to && from.to_lowercase() == column.to_lowercase())
        })
    };
    let is_dropped = |check: &str| {
        actions.iter().any(|action| {
            matches!(action, AlterAction::DropCheck { name } | AlterAction::DropConstraint { name } if name.eq_ignore_ascii_case(check))
        })
    };
    let mut replacements = Vec::new();
    for check in table
        .checks
        .list
        .iter()
        .filter(|check| !is_dropped(&check.name.original))
    {
        if check
            .columns
            .iter()
            .any(|column| new_name(&column.original).is_some())
        {
            let (condition, zone) = split_time_zone(&check.condition);
            let mut condition = parse_expression(condition)?;
            sql::walk_expressions_mut(&mut condition, &mut |expr| {
                if let sql::Expr::Column(column) = expr
                    && let Some((_, to)) = new_name(&column.name)
                {
                    column.name.clone_from(to);
                }
            });
            let name = check.name.original.clone();
            let column = check.columns.first().filter(|_| check.in_column);
            let column = column
                .and_then(|column| new_name(&column.original))
                .map(|(_, to)| to.clone());
            replacements.push(AlterAction::DropCheck { name: name.clone() });
            replacements.push(AlterAction::AddCheck(CheckDef {
                name: column.clone().or(Some(name)),
                condition: with_time_zone(&expression_text(&condition), zone),
                enforced: check.enforced,
                column,
            }));
        }
    }
    actions.append(&mut replacements);
    Ok(())
}

/// Returns whether the clause has anything to do here. An index can be missing because it was skipped.
fn is_needed(action: &AlterAction, table: &TableInfo, settings: &SourceSettings) -> bool {
    let has_index = |name: &str| {
        name.eq_ignore_ascii_case("PRIMARY") || table.index(name).is_some_and(|index| !index.local)
    };
    match action {
        AlterAction::AddIndex(index) => {
            let is_geometry = |name: &str| {
                table
                    .column(name)
                    .is_some_and(|column| column.field_type.geometry_type().is_some())
            };
            is_supported(index) && !is_geometry_btree(index, settings, is_geometry)
        }
        AlterAction::DropIndex { name, .. }
        | AlterAction::RenameIndex { from: name, .. }
        | AlterAction::IndexVisibility { name, .. } => has_index(name),
        AlterAction::AddCheck(_) => !ignores_checks(settings),
        AlterAction::Partitions(PartitionChange::Unite) => table.partition.is_some(),
        AlterAction::Nothing | AlterAction::OrderBy(_) | AlterAction::RebuildPartitions(_) => false,
        _ => true,
    }
}

/// Evaluates MariaDB's IF EXISTS or IF NOT EXISTS for the clause. A clause whose condition fails must have
/// had one, because the statement succeeded.
fn holds_condition(action: &mut AlterAction, table: &TableInfo, drops_constraints: bool) -> bool {
    let has_foreign_key = |name: &str| {
        table
            .foreign_keys
            .own
            .iter()
            .any(|key| key.name.lower == name.to_lowercase())
    };
    let has_constraint = |name: &str| has_foreign_key(name) || table.checks.find(name).is_some();
    let has_partition = |name: &str| table.partition.as_ref().is_some_and(|of| of.find(name).is_some());
    match action {
        AlterAction::ModifyColumn { name, .. }
        | AlterAction::RenameColumn { from: name, .. }
        | AlterAction::SetDefault { column: name, .. }
        | AlterAction::DropDefault { column: name } => table.column(name).is_some(),
        AlterAction::DropForeignKey { name } => has_foreign_key(name),
        AlterAction::DropConstraint { name } => has_constraint(name) || table.index(name).is_some(),
        AlterAction::AddForeignKey(ForeignKeyDef { name, .. })
        | AlterAction::AddCheck(CheckDef { name, .. }) => {
            drops_constraints || !name.as_deref().is_some_and(has_constraint)
        }
        AlterAction::AddIndex(index) if index.kind == IndexKind::Primary => {
            drops_constraints || (!table.pk_is_handle && table.primary_index().is_none())
        }
        AlterAction::Partitions(PartitionChange::Add(partitions)) => {
            partitions.retain(|partition| !has_partition(&partition.name));
            !partitions.is_empty()
        }
        AlterAction::Partitions(PartitionChange::Drop(names)) => {
            names.retain(|name| has_partition(name));
            !names.is_empty()
        }
        _ => true,
    }
}

/// Fails if the operation moves or removes the rows of a partition that has other rows on the source.
fn check_placement(change: &PartitionChange, table: &TableInfo, settings: &SourceSettings) -> Result<()> {
    let selects_rows = match change {
        PartitionChange::Truncate(names) => !names.is_empty(),
        change => matches!(change, PartitionChange::Exchange { .. }),
    };
    let is_placed_differently = table
        .partition
        .as_ref()
        .is_some_and(|partition| match partition.kind {
            PartitionKind::Key => settings.flavor != Flavor::Ilmenite,
            // A table from before cluster version 8 ignores LINEAR, and places NULL like 0.
            PartitionKind::Hash if partition.placement.is_none() => {
                let may_be_null = table.columns.iter().any(|column| {
                    !column.field_type.is_not_null()
                        && partition.expression.contains(&format!("`{}`", column.name))
                });
                may_be_null || table.options.iter().any(|(name, _)| name == LINEAR_OPTION)
            }
            _ => false,
        });
    match selects_rows && is_placed_differently {
        true => Err(cannot_follow(format!(
            "Table '{}' has KEY or HASH partitions, which can hold other rows here than on the source. Copy the table again",
            table.name
        ))),
        false => Ok(()),
    }
}
