//! Copies MariaDB's sequences. Their values are not followed: a switch carries them to the new primary instead.

use ilmenite_error::Result;
use ilmenite_parser::{LexMode, source_tokens};
use mysql_async::Conn;

use crate::context::JobContext;
use crate::definitions::{ObjectCreator, show_create};
use crate::job::{ObjectName, is_about_object, refused};
use crate::object::{MigrationObject, ObjectState, SEQUENCE};
use crate::run::Run;
use crate::source_server::{Flavor, cell, execute, value};

/// Returns the source's definition, or fails if the sequence cannot be migrated.
pub(crate) async fn definition(context: &JobContext, source: &mut Conn, name: &ObjectName) -> Result<String> {
    if context.source.flavor != Flavor::MariaDb {
        return Err(refused(
            "only MariaDB's sequences can be migrated; create this one here with its next value",
        ));
    }
    let text = cell(
        &show_create(source, &format!("SEQUENCE {}", name.quoted())).await?,
        1,
    );
    if options(&text).iter().any(|word| word == "cycle") {
        return Err(refused(
            "a sequence with CYCLE cannot be migrated, because its position cannot be carried back",
        ));
    }
    Ok(text)
}

/// Returns the words and numbers of a definition that determine the sequence's values.
pub(crate) fn options(definition: &str) -> Vec<String> {
    let tokens = source_tokens(definition.as_bytes(), LexMode::default());
    let (first, cache) = (
        tokens.iter().position(|token| token.is("start")),
        tokens
            .iter()
            .position(|token| token.is("cache") || token.is("nocache")),
    );
    let values = tokens[first.unwrap_or(0)..cache.unwrap_or(tokens.len())].iter();
    values
        .chain(tokens.iter().filter(|token| token.is("cycle")))
        .map(|token| token.text.to_lowercase())
        .collect()
}

/// Creates the sequences among `objects`. They precede the tables, whose defaults may use them.
pub(crate) async fn create(
    run: &Run,
    creator: &mut ObjectCreator<'_>,
    objects: &mut [MigrationObject],
) -> Result<()> {
    for sequence in objects
        .iter_mut()
        .filter(|object| object.kind == SEQUENCE && object.state != ObjectState::Failed)
    {
        let created = async {
            let definition = definition(&run.context, &mut creator.source, &sequence.name).await?;
            creator.create(sequence, &definition).await?;
            raise_here(&run.context, &mut creator.source, &sequence.name).await
        };
        match created.await {
            Ok(()) => sequence.set(ObjectState::Copied, "sequence created"),
            Err(error) if is_about_object(&error) => sequence.fail(&error.message),
            Err(error) => return Err(error),
        }
        run.save(sequence).await?;
    }
    Ok(())
}

/// Moves a sequence past all values that the source may have issued.
pub(crate) async fn raise_here(context: &JobContext, source: &mut Conn, name: &ObjectName) -> Result<()> {
    let next = value(
        source,
        &format!("SELECT next_not_cached_value FROM {}", name.quoted()),
    )
    .await?;
    let next = next
        .parse()
        .map_err(|_| refused(format!("the sequence {name} has the invalid position {next}")))?;
    let catalog = &context.services.catalog;
    catalog.refresh().await?;
    let id = catalog
        .view()
        .table(&name.database, &name.name)
        .map(|table| table.id);
    catalog
        .set_value(
            id.ok_or_else(|| refused(format!("the sequence {name} is missing")))?,
            next,
            false,
        )
        .await?;
    Ok(())
}

/// Moves the old server's sequence past all values that this server may have issued.
pub(crate) async fn send_back(context: &JobContext, old: &mut Conn, name: &ObjectName) -> Result<()> {
    let (catalog, view) = (&context.services.catalog, context.services.catalog.view());
    if let Some(sequence) = view
        .table(&name.database, &name.name)
        .and_then(|table| table.sequence.as_ref())
        && let taken @ 1.. = catalog.values_taken(sequence).await?.min(sequence.count())
    {
        execute(
            old,
            &format!("DO SETVAL({}, {})", name.quoted(), sequence.value(taken)),
        )
        .await?;
    }
    Ok(())
}

/// Returns the names of the sequences here that a switch must carry over.
pub(crate) fn migrated(context: &JobContext) -> Vec<ObjectName> {
    let (view, mut names) = (context.services.catalog.view(), Vec::new());
    for database in context
        .request
        .databases
        .iter()
        .filter(|_| context.source.flavor == Flavor::MariaDb)
    {
        let sequences = view.tables(database).filter(|table| table.sequence.is_some());
        names.extend(sequences.map(|table| ObjectName::new(database, &table.name.original)));
    }
    names
}
