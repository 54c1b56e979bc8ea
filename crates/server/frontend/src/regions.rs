//! Splits tables into regions in advance, for SPLIT TABLE and for the table option PRE_SPLIT_REGIONS.

mod split_keys;

use bytes::Bytes;
use ilmenite_alter::{DdlStatement, TableName};
use ilmenite_catalog::{IndexInfo, SchemaState, SchemaView, TableId, TableInfo, TableRef};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_expr::convert_for_column;
use ilmenite_parser::{SplitPoints, SplitTable, sql};
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, double_column, int_column};
use ilmenite_session::statement::{ExpressionPlan, with_eval_context};
use ilmenite_store::RegionSplit;
use ilmenite_translate::{check_partitions_named, pre_split_bits};
use ilmenite_types::Datum;

use split_keys::SplitTarget;

/// The maximum number of regions into which a statement splits one partition, as in TiDB.
const MAX_REGIONS: usize = 1000;
/// The maximum number of regions for all partitions together.
const MAX_TOTAL_REGIONS: usize = 10_000;

fn refused(reason: impl std::fmt::Display) -> Error {
    Error::other(
        ilmenite_base::ErrorClass::User,
        format!("cannot split the table: {reason}"),
    )
}

pub(crate) async fn split_table(
    ctx: &mut SessionContext,
    split: &SplitTable,
    table: TableRef,
) -> Result<RowSet> {
    if table.view.is_some() || table.sequence.is_some() {
        return Err(Error::wrong_object(&split.table.name, "BASE TABLE"));
    }
    let find = |name: &String| {
        let index = table
            .index(name)
            .filter(|index| index.state == SchemaState::Public);
        index.ok_or_else(|| Error::key_does_not_exist(name, &table.name))
    };
    let is_row_key = |name: &&String| name.eq_ignore_ascii_case("PRIMARY") && table.has_clustered_key();
    let index = split
        .index
        .as_ref()
        .filter(|name| !is_row_key(name))
        .map(find)
        .transpose()?;
    let target = SplitTarget::new(&table, index)?;
    let count = match &split.points {
        SplitPoints::By(points) => points.len(),
        SplitPoints::Between { regions, .. } => usize::try_from(*regions).unwrap_or(usize::MAX),
    };
    if !(1..=MAX_REGIONS).contains(&count) {
        return Err(refused(format_args!(
            "the number of regions must be from 1 to {MAX_REGIONS}"
        )));
    }
    let mut suffixes = Vec::new();
    match &split.points {
        SplitPoints::By(points) => {
            for point in points {
                suffixes.push(encode_point(ctx, &target, point).await?);
            }
        }
        SplitPoints::Between { lower, upper, .. } => {
            let (lower, upper) = (
                encode_point(ctx, &target, lower).await?,
                encode_point(ctx, &target, upper).await?,
            );
            let too_close = || refused("the first bound must precede the second, with room for the regions");
            suffixes = target.boundaries(&lower, &upper, count).ok_or_else(too_close)?;
        }
    }
    let ids = physical_ids(&table, index, &split.partitions)?;
    let done = split_at(ctx, &target, &ids, &suffixes).await?;
    if ctx.engine.store.exclusive() {
        let note = "The embedded store has no regions to split";
        ctx.warnings.push(WarningLevel::Note, code::unknown, note);
    }
    let mut rows = RowSet::new(vec![
        int_column("TOTAL_SPLIT_REGION"),
        double_column("SCATTER_FINISH_RATIO"),
    ]);
    let ratio = if done.regions == 0 {
        0.0
    } else {
        done.scattered as f64 / done.regions as f64
    };
    rows.rows
        .push(vec![Datum::Int(done.regions as i64), Datum::Double(ratio)]);
    Ok(rows)
}

fn physical_ids(table: &TableInfo, index: Option<&IndexInfo>, partitions: &[String]) -> Result<Vec<TableId>> {
    if partitions.is_empty() {
        return Ok(index.map_or_else(
            || table.physical_ids().collect(),
            |index| table.ids_of_index(index),
        ));
    }
    check_partitions_named(table, partitions, "SPLIT")?;
    if index.is_some_and(IndexInfo::is_global) {
        return Err(refused("a global index has no partitions"));
    }
    let all = table.partition.iter().flat_map(|of| &of.definitions);
    let named = all.filter(|one| {
        partitions
            .iter()
            .any(|name| name.to_lowercase() == one.name.lower)
    });
    Ok(named.map(|one| one.id).collect())
}

/// Evaluates the values of a key's leading columns, and encodes them.
async fn encode_point(
    ctx: &mut SessionContext,
    target: &SplitTarget<'_>,
    point: &[sql::Expr],
) -> Result<Vec<u8>> {
    if point.len() > target.columns.len() {
        return Err(refused(format_args!(
            "a boundary has {} values, but the key has only {}",
            point.len(),
            target.columns.len()
        )));
    }
    let (params, mut values) = (ctx.bound_params.clone(), Vec::new());
    for (expr, (name, field_type)) in point.iter().zip(&target.columns) {
        let (value, from) = ExpressionPlan::new(expr).evaluate(ctx, &params, None).await?;
        let value = with_eval_context(ctx, true, |eval| {
            convert_for_column(value, &from, field_type, name, eval)
        })?;
        if matches!(value, Datum::Null) && target.is_of_rows() {
            return Err(Error::column_cannot_be_null(name));
        }
        values.push(value);
    }
    target.encode(&values, &ctx.vars.time_zone)
}

/// Splits the target's range in each of the tables or partitions `ids`, at its start and at `suffixes`.
async fn split_at(
    ctx: &SessionContext,
    target: &SplitTarget<'_>,
    ids: &[TableId],
    suffixes: &[Vec<u8>],
) -> Result<RegionSplit> {
    if ids.len().saturating_mul(suffixes.len() + 1) > MAX_TOTAL_REGIONS {
        return Err(refused(format_args!(
            "its partitions would get more than {MAX_TOTAL_REGIONS} regions in one statement"
        )));
    }
    let mut keys: Vec<Bytes> = Vec::new();
    for prefix in ids.iter().map(|id| target.prefix(*id)) {
        keys.extend(
            suffixes
                .iter()
                .map(|suffix| [&prefix[..], suffix].concat().into()),
        );
        keys.push(prefix.into());
    }
    ctx.statement
        .until_stopped(async { Ok(ctx.engine.store.split_regions(keys).await?) })
        .await
}

/// Returns the table whose empty key range the statement creates.
pub(crate) fn new_table_of(statement: &DdlStatement, view: &SchemaView) -> Option<TableName> {
    let name = match statement {
        DdlStatement::TruncateTable { table, .. } => return Some(table.clone()),
        DdlStatement::CreateTableLike { table, .. } => table.clone(),
        DdlStatement::CreateTable(new) => TableName {
            schema: new.schema.clone(),
            table: new.table.name.clone(),
        },
        _ => return None,
    };
    view.table(&name.schema.original, &name.table.original)
        .is_none()
        .then_some(name)
}

/// Applies the PRE_SPLIT_REGIONS option of a new table. A failure is only a warning, because the table exists.
pub(crate) async fn pre_split(ctx: &mut SessionContext, name: &TableName) {
    let view = ctx.schema();
    let Some(table) = view
        .table(&name.schema.original, &name.table.original)
        .filter(|table| pre_split_bits(table) > 0)
    else {
        return;
    };
    let Some(layout) = table.auto_random_layout().or(table.row_id_layout()) else {
        return;
    };
    let regions = layout
        .shards()
        .min(1 << pre_split_bits(table).min(MAX_REGIONS.ilog2()));
    let splitting = async {
        let target = SplitTarget::new(table, None)?;
        let first_id = |region| layout.id(region * layout.shards() / regions, 0);
        let suffixes = (1..regions)
            .map(|region| target.encode(&[target.integer(first_id(region))], &ctx.vars.time_zone));
        let suffixes = suffixes.collect::<Result<Vec<_>>>()?;
        split_at(ctx, &target, &Vec::from_iter(table.physical_ids()), &suffixes).await
    };
    if let Err(error) = splitting.await {
        ctx.warnings.warn(&error);
    }
}
