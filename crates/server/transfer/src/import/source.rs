//! Stages the rows of a query or a client's upload as temporary files. These sources can be read only once,
//! but an import job must be able to reread its input after a failure.

use std::io::Write;

use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_executor::ResultSink;
use ilmenite_import::StagedRows;
use ilmenite_parser::{ImportInto, ImportSource, LoadData};
use ilmenite_session::SessionContext;
use ilmenite_session::scratch::{StatementTempDir, no_room};

use crate::export::run_whole_query;

const BUFFER_BYTES: usize = 1 << 20;

/// Returns the URI of the source files. If the source had to be staged, also returns the scratch directory
/// that holds the files.
pub(super) async fn fetch(
    ctx: &mut SessionContext,
    import: &ImportInto,
    load: &LoadData,
    sink: &mut dyn ResultSink,
) -> Result<(Option<StatementTempDir>, String)> {
    let scratch = match &import.source {
        ImportSource::Uri | ImportSource::Query(None) => return Ok((None, load.file.clone())),
        ImportSource::Client => receive(ctx, &load.file, &ending_of(&load.file), sink).await?,
        ImportSource::Query(Some(query)) => {
            let scratch = StatementTempDir::new(&ctx.engine.spill_dir)?;
            let (spill_dir, zone) = (ctx.engine.spill_dir.clone(), ctx.vars.time_zone.clone());
            let mut staged = StagedRows::new(scratch.path().to_owned(), spill_dir, zone, false);
            run_whole_query(ctx, query, &mut staged).await?;
            staged.close()?;
            // With autocommit off, the source query has started a transaction. Commit it, because it would
            // block the import job.
            ctx.txn.commit().await?;
            scratch
        }
    };
    let uri = format!("{}*", scratch.uri);
    Ok((Some(scratch), uri))
}

/// Returns a safe local name for the client's file. The name keeps the original extensions, because they
/// determine format and compression.
fn ending_of(name: &str) -> String {
    let letters = name.chars().rev().take_while(|letter| *letter != '/').take(100);
    let letters = letters.filter(|letter| letter.is_ascii_alphanumeric() || "._-".contains(*letter));
    let own: String = letters.collect::<Vec<_>>().into_iter().rev().collect();
    if own.starts_with('.') || own.is_empty() {
        format!("file{own}")
    } else {
        own
    }
}

/// Receives the client's file `name` and stores it under the name `own` in a new scratch directory.
pub(crate) async fn receive(
    ctx: &SessionContext,
    name: &str,
    own: &str,
    sink: &mut dyn ResultSink,
) -> Result<StatementTempDir> {
    if !ctx.engine.globals.flag("local_infile") {
        return Err(Error::local_infile_disabled());
    }
    let scratch = StatementTempDir::new(&ctx.engine.spill_dir)?;
    let file = std::fs::File::create(scratch.path().join(own)).map_err(no_room)?;
    let mut file = std::io::BufWriter::with_capacity(BUFFER_BYTES, file);
    sink.request_file(name).await?;
    loop {
        let piece = ctx.statement.cancel.run_until_cancelled(sink.read_file()).await;
        let piece = piece.ok_or_else(|| ctx.statement.stop_error())??;
        ctx.statement.progress.read(piece.len());
        ctx.engine.spill_dir.check_disk(piece.len() as u64)?;
        if piece.is_empty() {
            return file.flush().map(|()| scratch).map_err(no_room);
        }
        off_the_runtime(|| file.write_all(&piece)).map_err(no_room)?;
    }
}
