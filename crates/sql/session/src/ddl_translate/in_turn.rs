//! ADD FOREIGN KEY next to other changes. It needs its columns, and a key on them, to be there: so those come in a job of their
//! own before it. Should it fail then, what that job has added goes again.

use ilmenite_catalog::{IndexInfo, Name, SchemaView, TableInfo, TableRef};
use ilmenite_ddl::schema::{begin_alter, needed_key, tie};
use ilmenite_ddl::{AlterAction as Action, DdlStatement, ForeignKeySpec, JobRequest, TableName as Target};
use ilmenite_error::{Error, Result};
use tokio_util::sync::CancellationToken;

use super::run::{job_settings, submit_and_wait};
use crate::context::SessionContext;

/// An ALTER TABLE with foreign keys, as two.
pub(super) struct Turns {
    pub table: Target,
    before: TableRef,
    /// May be none.
    pub first: Vec<Action>,
    pub keys: Vec<Action>,
}

/// `None`: it takes one job.
pub(super) fn turns(ctx: &SessionContext, statement: &DdlStatement) -> Result<Option<Turns>> {
    let DdlStatement::AlterTable { table, actions } = statement else {
        return Ok(None);
    };
    let is_key = |action: &Action| matches!(action, Action::AddForeignKey(_));
    let (keys, mut first): (Vec<Action>, Vec<Action>) = actions.iter().cloned().partition(is_key);
    let view = ctx.engine.catalog.view();
    let before = view.table(&table.schema.original, &table.table.original).cloned();
    let Some(before) = before.filter(|_| !keys.is_empty()) else {
        return Ok(None);
    };
    add_needed_keys(&before, &keys, &mut first)?;
    check(&view, table, &before, &first, &keys, ctx.vars.foreign_key_checks)?;
    if first.iter().any(|action| matches!(action, Action::AddIndex(_))) && job_settings(ctx)?.postpones {
        // It would wait for an index that waits itself.
        let what = "ilmenite_ddl_postpone_publish = ON where a foreign key is added with its index";
        return Err(Error::unsupported_ddl(what));
    }
    Ok(Some(Turns {
        table: table.clone(),
        before,
        first,
        keys,
    }))
}

/// `submit_and_wait`, in as many jobs as it takes.
pub(super) async fn submit(ctx: &mut SessionContext, statement: DdlStatement) -> Result<()> {
    let Some(Turns {
        table,
        before,
        first,
        keys,
    }) = turns(ctx, &statement)?
    else {
        return submit_and_wait(ctx, statement).await;
    };
    let renamed = first.iter().rev().find_map(|action| match action {
        Action::RenameTable(to) => Some(to.clone()),
        _ => None,
    });
    let asked = first.clone();
    if !first.is_empty() {
        let table = table.clone();
        submit_and_wait(
            ctx,
            DdlStatement::AlterTable {
                table,
                actions: first,
            },
        )
        .await?;
    }
    let table = renamed.unwrap_or(table);
    let keys = DdlStatement::AlterTable {
        table: table.clone(),
        actions: keys,
    };
    let result = submit_and_wait(ctx, keys).await;
    if result.is_err() {
        take_back(ctx, table, &before, &asked).await?;
    }
    result
}

fn specs(keys: &[Action]) -> impl Iterator<Item = &ForeignKeySpec> {
    keys.iter().filter_map(|action| match action {
        Action::AddForeignKey(spec) => Some(&**spec),
        _ => None,
    })
}

/// What the table is after these actions.
pub(super) fn after(table: &TableInfo, actions: &[Action]) -> Result<TableInfo> {
    let (_, after) = begin_alter(&mut table.clone(), 0, actions, "UTC")?;
    Ok(after)
}

fn add_needed_keys(before: &TableInfo, keys: &[Action], first: &mut Vec<Action>) -> Result<()> {
    for spec in specs(keys) {
        let table = after(before, first)?;
        let columns: Vec<_> = spec
            .columns
            .iter()
            .filter_map(|name| table.column(&name.original).map(|column| column.id))
            .collect();
        if columns.len() < spec.columns.len() || table.path_by(&columns).is_none() {
            first.push(Action::AddIndex(needed_key(spec)));
        }
    }
    Ok(())
}

/// What is wrong with the foreign keys is better known before anything is done for them.
fn check(
    view: &SchemaView,
    name: &Target,
    before: &TableInfo,
    first: &[Action],
    keys: &[Action],
    needs_parents: bool,
) -> Result<()> {
    let table = after(&after(before, first)?, keys)?;
    for key in &table.foreign_keys.own {
        if before.foreign_keys.by_id(key.id).is_some() {
            continue;
        }
        let itself = key.ref_schema.lower == name.schema.lower && key.ref_table.lower == name.table.lower;
        match view.table(&key.ref_schema.lower, &key.ref_table.lower) {
            _ if itself => drop(tie(&table, key, &table)?),
            Some(parent) => drop(tie(&table, key, parent)?),
            None if needs_parents => return Err(Error::foreign_key_no_parent(&key.ref_table)),
            None => {}
        }
    }
    Ok(())
}

/// Drops the columns and keys that `done` has added. Nothing stops that, not KILL either.
async fn take_back(ctx: &SessionContext, table: Target, before: &TableInfo, done: &[Action]) -> Result<()> {
    // A new id is not enough to tell: what is rewritten has one too.
    let adds_column = |name: &Name| {
        let adds = |action: &Action| matches!(action, Action::AddColumn { column, .. } if column.name.lower == name.lower);
        before.column(&name.lower).is_none() && done.iter().any(adds)
    };
    let stays = |index: &IndexInfo| {
        let lower = &index.name.lower;
        let renames =
            |action: &Action| matches!(action, Action::RenameIndex { to, .. } if to.lower == *lower);
        before.indexes.iter().any(|had| had.name.lower == *lower)
            || (index.primary && before.has_clustered_key())
            || done.iter().any(renames)
    };
    if !done
        .iter()
        .any(|action| matches!(action, Action::AddColumn { .. } | Action::AddIndex(_)))
    {
        return Ok(());
    }
    let view = ctx.engine.catalog.view();
    let Some(now) = view.table(&table.schema.original, &table.table.original) else {
        return Ok(());
    };
    // Without one of its columns a unique key would forbid what nobody has asked to be forbidden.
    let needed = now
        .indexes
        .iter()
        .filter(|index| stays(index))
        .flat_map(|index| &index.columns);
    let needed: Vec<usize> = needed.map(|part| part.offset).collect();
    let columns: Vec<_> = now
        .public_columns()
        .filter(|column| adds_column(&column.name) && !needed.contains(&column.offset))
        .collect();
    let indexes = now.indexes.iter().filter(|index| {
        let goes_with_column = index.columns.len() == 1
            && columns
                .iter()
                .any(|column| column.offset == index.columns[0].offset);
        !stays(index) && !goes_with_column
    });
    let indexes = indexes.map(|index| Action::DropIndex {
        name: index.name.clone(),
        if_exists: true,
    });
    let columns = columns.iter().map(|column| Action::DropColumn {
        name: column.name.clone(),
        if_exists: true,
    });
    let actions: Vec<Action> = indexes.chain(columns).collect();
    if actions.is_empty() {
        return Ok(());
    }
    let request = JobRequest {
        statement: DdlStatement::AlterTable { table, actions },
        query: ctx.statement.text.to_string(),
        settings: job_settings(ctx)?,
    };
    ctx.engine.ddl.run(request, &CancellationToken::new()).await?;
    Ok(())
}
