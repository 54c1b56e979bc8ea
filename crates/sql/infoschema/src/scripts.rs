//! The rows of DDL_FILES, and those of DDL_CONFLICTS that an incomplete backfill or migration file has left.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_catalog::file_history::{files_at, missing_objects};
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_store::KeyChange;
use ilmenite_table::{columns_text, handle_text, is_same_value, stored_values};
use ilmenite_types::{Datum, FieldFlags};

use crate::ddl::datetime;
use crate::define::maybe_text;
use crate::job_privileges::has_super;
use crate::job_visibility::sees_object;

pub(crate) fn files<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let (store, mut histories) = (&ctx.engine.store, BTreeMap::<_, Vec<_>>::new());
        for file in files_at(store, None, store.timestamp().await?).await? {
            histories.entry(file.schema_id).or_default().push(file);
        }
        // The schema must include the changes of the files that have been read.
        ctx.engine.catalog.refresh().await?;
        let (view, mut rows) = (ctx.engine.catalog.view(), Vec::new());
        let databases = view
            .schemas()
            .map(|schema| (schema.history_id(), &*schema.name.original));
        let visible = databases.filter(|(_, name)| sees_object(ctx, name, ""));
        for (history, database) in visible.chain(has_super(ctx).then_some((0, ""))) {
            let files = histories.remove(&history).unwrap_or_default();
            let missing = missing_objects(&view, &database.to_lowercase(), &files);
            // The names of objects need more than a privilege on some table.
            let sees_names = ctx.privileges.grants.has(Privilege::Alter, database, "");
            rows.extend(files.into_iter().zip(missing).map(|(file, missing)| {
                vec![
                    if file.job == 0 {
                        Datum::Null
                    } else {
                        Datum::Int(file.job)
                    },
                    Datum::text(database.to_owned()),
                    Datum::text(file.name),
                    Datum::text(file.checksum),
                    Datum::text(file.state.as_str()),
                    Datum::text(file.submitted_by),
                    datetime(ctx, file.submitted.millis()),
                    maybe_text((sees_names && !missing.is_empty()).then(|| missing.join(", "))),
                ]
            }));
        }
        Ok(rows)
    }
    .boxed()
}

/// Appends the conflicts of job `only`, or of all jobs, in the tables that the user may read.
pub(crate) async fn add_conflicts(
    ctx: &SessionContext,
    only: Option<i64>,
    rows: &mut Vec<Row>,
) -> Result<()> {
    let (view, mut held) = (ctx.engine.catalog.view(), ctx.memory.empty_reservation());
    for journal in ctx.engine.ddl.journals_with_conflicts(only).await? {
        let (mut definitions, mut last) = (BTreeMap::new(), None);
        loop {
            ctx.statement.check()?;
            let page = journal.conflicts_after(last.as_ref()).await?;
            last = page.last().map(|(key, _)| key.clone());
            if last.is_none() {
                break;
            }
            for ((first_id, _), conflict) in page {
                let table = view.table_by_lineage(first_id);
                let Some((schema, table)) = table.and_then(|table| Some((view.schema_of(table.id)?, table)))
                else {
                    continue;
                };
                let (database, name) = (&schema.name.original, &table.name.original);
                if !ctx.privileges.grants.has(Privilege::Select, database, name) {
                    continue;
                }
                let recorded = match definitions.entry(conflict.table) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(journal.definition(conflict.table).await?),
                };
                let change = &conflict.rows[0];
                let [present_row, old, new, present] = describe(ctx, (recorded, table), change).await?;
                let texts = [
                    Some(database.clone()),
                    Some(name.clone()),
                    Some(String::new()),
                    conflict.conflict.map(|reason| reason.as_str().to_owned()),
                    Some(handle_text(
                        recorded,
                        &decode_record_handle(&change.key)?.to_owned(),
                    )),
                    present_row,
                    None,
                    old,
                    new,
                    present,
                ];
                let bytes = texts
                    .iter()
                    .map(|text| size_of::<Datum>() + text.as_ref().map_or(0, String::len));
                held.grow(bytes.sum::<usize>() as u64)?;
                let job = Datum::Int(only.unwrap_or(journal.run.journal));
                rows.push(Vec::from_iter([job].into_iter().chain(texts.map(maybe_text))));
            }
        }
    }
    Ok(())
}

/// Formats the whole present row, and then the old, the job's and the present values of the columns in conflict.
async fn describe(
    ctx: &SessionContext,
    (recorded, table): (&TableInfo, &TableInfo),
    change: &KeyChange,
) -> Result<[Option<String>; 4]> {
    let is_its = table
        .physical_ids()
        .any(|id| Some(id) == decode_table_id(&change.key));
    let stored = match is_its {
        true => ctx.engine.store.newest(&change.key).await?,
        false => None,
    };
    let [old, new, present] =
        [(recorded, &change.old), (recorded, &change.new), (table, &stored)].map(|(table, row)| {
            let values = row
                .as_ref()
                .map(|row| stored_values(table, &change.key, row, &ctx.vars.time_zone));
            values.transpose()
        });
    let (old, new, present) = (old?, new?, present?);
    let pairs = old.iter().flatten().zip(new.iter().flatten());
    let changed = pairs.filter(|((_, old), (_, new))| !is_same_value(old, new));
    let changed = Vec::from_iter(changed.map(|((column, _), _)| column.lineage()));
    let whole = present.as_deref().map(columns_text);
    let text = |values: Option<Vec<(&ColumnInfo, Datum)>>| {
        let mut values = values?;
        // Such a handle is shown in hexadecimal.
        let is_key = |column: &ColumnInfo| {
            recorded.is_common_handle && column.field_type.flags.has(FieldFlags::PRI_KEY)
        };
        values.retain(|(column, _)| {
            let is_in_conflict = changed.is_empty() || changed.contains(&column.lineage());
            (is_in_conflict && !column.is_generated()) || is_key(column)
        });
        Some(columns_text(&values))
    };
    Ok([whole, text(old), text(new), text(present)])
}
