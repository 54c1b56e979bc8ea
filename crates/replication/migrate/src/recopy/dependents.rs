//! Copies the objects that depend on the tables of a round: their triggers, and the views that could not be
//! created without them. It also copies the programs that the user has named.

use std::collections::BTreeSet;

use ilmenite_error::Result;
use ilmenite_replica::{SkippedObject, TableKey, Threads};
use mysql_async::Conn;

use crate::definitions::{self, ObjectCreator};
use crate::job::Recopy;
use crate::object::{MigrationObject, TRIGGER, VIEW};
use crate::run::Run;
use crate::source_server::{cell, query};
use crate::sql_text::literal;
use crate::{follow, programs};

pub(super) async fn copy(run: &Run, round: &Recopy) -> Result<()> {
    let (context, ddl) = (&run.context, &run.context.services.ddl);
    let mut creator = ObjectCreator::open(run).await?;
    // The definitions are read after the applied position, so the log has every later change.
    context.channel.stop(Threads::Applier).await?;
    let triggers = triggers(run, &mut creator.source, round).await?;
    let is_wanted = |object: &MigrationObject| {
        let key = object.name.key();
        object.is_program()
            && (round.programs.contains(&key) || (object.kind == TRIGGER && triggers.contains(&key)))
    };
    let listed = definitions::list(&mut creator.source, &context.request.databases).await?;
    let (mut wanted, mut views): (Vec<_>, Vec<_>) = listed.into_iter().partition(is_wanted);
    // A program that the replica has created has no record yet.
    let records = run.objects().await?;
    wanted.retain(|program| {
        !records
            .iter()
            .any(|record| record.is_same_object(program) && programs::is_name_taken(record))
    });
    wanted.iter_mut().for_each(|program| program.is_owned = true);
    run.write(|_| {}, &wanted, &[]).await?;
    programs::copy(run, is_wanted).await?;

    let mut skipped = ddl.skipped_objects().await?;
    let describes = |skipped: &SkippedObject, object: &MigrationObject| {
        skipped.kind.eq_ignore_ascii_case(&object.kind)
            && TableKey::new(&skipped.database, &skipped.name) == object.name.key()
    };
    views.retain(|view| view.kind == VIEW && skipped.iter().any(|known| describes(known, view)));
    follow::create_views(context, &mut creator, &mut views).await?;
    views.retain(|view| !view.state.is_problem());
    skipped.retain(|known| wanted.iter().chain(&views).any(|object| describes(known, object)));
    ddl.change_skipped(&skipped, &[]).await?;
    context.channel.start(Threads::Both).await
}

/// Returns the names of the source's triggers on the round's tables. A trigger that the user has named brings
/// the other triggers of its table, because their order is that of their creation.
async fn triggers(run: &Run, source: &mut Conn, round: &Recopy) -> Result<BTreeSet<TableKey>> {
    let mut all = Vec::new();
    for database in &run.context.request.databases {
        let sql = format!(
            "SELECT EVENT_OBJECT_TABLE, TRIGGER_NAME FROM information_schema.TRIGGERS \
             WHERE TRIGGER_SCHEMA = {}",
            literal(database)
        );
        for row in query(source, &sql).await? {
            all.push([0, 1].map(|column| TableKey::new(database, &cell(&row, column))));
        }
    }
    let named = all.iter().filter(|[_, trigger]| round.programs.contains(trigger));
    let tables: BTreeSet<&TableKey> = named.map(|[table, _]| table).chain(&round.tables).collect();
    let wanted = all.iter().filter(|[table, _]| tables.contains(table));
    Ok(wanted.map(|[_, trigger]| trigger.clone()).collect())
}
