//! Translates CREATE TABLE.

use ilmenite_alter::schema::build_table;
use ilmenite_alter::{CreateTable as NewTable, DdlStatement, IndexPart, IndexSpec};
use ilmenite_catalog::{Checks, ColumnInfo, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_expr::declared_type::collation_said;
use ilmenite_parser::{CreateTable, PRE_SPLIT_REGIONS, TableOptions};
use ilmenite_session::Warnings;

use super::column::{check_info, declared_column};
use super::expiry::expiry_change;
use super::expression_zones::assign_in_new_table;
use super::foreign_key::foreign_key;
use super::generated_key::add_generated_key;
use super::id_sharding::{auto_random, pre_split_bits, row_id_bits};
use super::index::{check_primary_parts, column_keys, index_spec};
use super::partition::partition_info;
use super::{TranslateContext, check_engine};

/// Translates CREATE TABLE. For CREATE TABLE … SELECT, `selected` holds the query's output columns.
pub fn create_table(
    create: &CreateTable,
    selected: Vec<ColumnInfo>,
    ctx: &TranslateContext<'_>,
    warnings: &mut Warnings,
) -> Result<DdlStatement> {
    let target = ctx.target(&create.table)?;
    if let Some(like) = &create.like {
        return Ok(DdlStatement::CreateTableLike {
            table: target,
            like: ctx.target(like)?,
            if_not_exists: create.if_not_exists,
        });
    }
    refuse_unsupported(create)?;
    check_engine(&create.options, &create.table.name, ctx, warnings)?;
    let options = &create.options;
    let collation = collation_said(
        &options.charset,
        ctx.collations(ctx.collation_of(&target.schema.original)),
    )?;
    let column_ctx = ctx.columns(collation);
    let mut columns = Vec::with_capacity(create.columns.len());
    let mut indexes = Vec::new();
    let mut clustered = None;
    for (offset, def) in create.columns.iter().enumerate() {
        let mut column = declared_column(def, &column_ctx, warnings)?;
        column.offset = offset;
        columns.push(column);
        for (index, said) in column_keys(def) {
            clustered = clustered.or(said);
            indexes.push(index);
        }
    }
    let mut columns = with_selected(columns, selected);
    if columns.is_empty() {
        return Err(Error::table_must_have_columns());
    }
    let of_columns = indexes.len();
    for index in &create.indexes {
        clustered = clustered.or(index.clustered);
        indexes.push(index_spec(
            index,
            ctx.connection_collation,
            ctx.utf8mb4_collation,
        )?);
    }
    if ctx.generate_primary_key && !indexes.iter().any(|index| index.primary) {
        add_generated_key(create, &mut columns, &mut indexes, &column_ctx)?;
    }
    let primary: Vec<&IndexSpec> = indexes.iter().filter(|i| i.primary).collect();
    if primary.len() > 1 {
        return Err(Error::multiple_primary_key());
    }
    if ctx.require_primary_key && primary.is_empty() {
        return Err(Error::table_without_primary_key());
    }
    if let Some(primary) = primary.first() {
        check_primary_parts(primary, create.columns.iter())?;
        clustered = clustered.or_else(|| clustered_by_default(ctx, primary, &columns));
    }
    let keys = create.foreign_keys.iter();
    let keys = keys.map(|key| foreign_key(key, of_columns, &target, ctx));
    let foreign_keys = keys.collect::<Result<_>>()?;
    let partition = match &create.partition {
        Some(by) => Some(Box::new(partition_info(by, &columns, ctx)?)),
        None => None,
    };
    let table = TableInfo {
        name: target.table.clone(),
        charset: collation.charset().name.into(),
        collate: collation.name().into(),
        columns,
        comment: options.comment.clone().unwrap_or_default(),
        auto_inc_id: options.auto_increment.map_or(0, |n| n as i64),
        auto_id_cache: auto_id_cache(options),
        checks: Checks {
            list: create.checks.iter().map(check_info).collect(),
            max_id: 0,
        },
        partition,
        ends_with_transaction: create.global,
        ilmenite_byte_order: true,
        expression_collation: Some(ctx.utf8mb4_collation.name().into()),
        triggers: Vec::new(),
        ..TableInfo::default()
    };
    let mut new = Box::new(NewTable {
        schema: target.schema,
        table,
        indexes,
        foreign_keys,
        clustered,
        if_not_exists: create.if_not_exists,
    });
    apply_options(&mut new, create, warnings)?;
    let mut statement = DdlStatement::CreateTable(new);
    assign_in_new_table(&mut statement, ctx.expression_zone);
    super::mixed_encodings::checked_new_table(statement)
}

/// Sets the options that are only displayed, the TTL, and the options that shard the ids.
fn apply_options(new: &mut NewTable, create: &CreateTable, warnings: &mut Warnings) -> Result<()> {
    for (name, value) in &create.options.kept {
        new.table.set_option(name, value.as_deref());
    }
    if let Some(change) = expiry_change(&create.options.expiry, create.temporary)? {
        change.apply(&mut new.table);
        if new.table.expiry.is_none() {
            warnings.warn(&Error::option_ignored(change.option_name()));
        }
    }
    if let Some(column) = create.columns.iter().find(|column| column.auto_random.is_some()) {
        new.table.auto_random = auto_random(column)?;
    }
    // An invalid definition is reported later, unless IF NOT EXISTS makes it irrelevant.
    if let Some(bits) = create.options.shard_row_id_bits
        && let Ok(table) = build_table(new)
    {
        new.table.shard_row_id_bits = row_id_bits(bits, &table, warnings);
    }
    if new.table.shard_row_id_bits == 0 && !new.table.auto_random.is_set() && pre_split_bits(&new.table) > 0 {
        warnings.warn(&Error::option_ignored(PRE_SPLIT_REGIONS));
        new.table.set_option(PRE_SPLIT_REGIONS, None);
    }
    Ok(())
}

/// Merges the defined and selected columns of CREATE TABLE … SELECT. Columns that are only defined come
/// first. A column that is both defined and selected keeps its definition and takes its position in the
/// select list.
fn with_selected(mut defined: Vec<ColumnInfo>, selected: Vec<ColumnInfo>) -> Vec<ColumnInfo> {
    let mut behind = Vec::with_capacity(selected.len());
    for column in selected {
        let definition = defined.iter().position(|own| own.name.lower == column.name.lower);
        behind.push(definition.map_or(column, |at| defined.remove(at)));
    }
    defined.append(&mut behind);
    for (offset, column) in defined.iter_mut().enumerate() {
        column.offset = offset;
    }
    defined
}

pub(crate) fn auto_id_cache(options: &TableOptions) -> i64 {
    let size = options.auto_id_cache.unwrap_or(0);
    i64::try_from(size).unwrap_or(i64::MAX)
}

fn refuse_unsupported(create: &CreateTable) -> Result<()> {
    if create.partition.is_some() {
        if create.temporary {
            return Err(Error::partitioned_temporary());
        }
        if create.select.is_some() {
            return Err(Error::not_supported_yet("PARTITION BY in CREATE TABLE … SELECT"));
        }
    }
    if (create.temporary || create.global) && !create.foreign_keys.is_empty() {
        return Err(Error::cannot_add_foreign_key());
    }
    if create.select.is_some() && !create.foreign_keys.is_empty() {
        return Err(Error::not_supported_yet("foreign keys in CREATE TABLE … SELECT"));
    }
    Ok(())
}

/// Returns whether `tidb_enable_clustered_index` makes a primary key clustered when the key has no CLUSTERED
/// or NONCLUSTERED clause. `None` leaves the default.
fn clustered_by_default(
    ctx: &TranslateContext<'_>,
    primary: &IndexSpec,
    columns: &[ColumnInfo],
) -> Option<bool> {
    let is_integer = |part: &IndexPart| {
        columns
            .iter()
            .any(|c| c.name.lower == part.column.lower && c.field_type.is_integer())
    };
    match ctx.clustered_index {
        "OFF" => Some(false),
        "INT_ONLY" => Some(matches!(&primary.columns[..], [only] if is_integer(only))),
        _ => None,
    }
}
