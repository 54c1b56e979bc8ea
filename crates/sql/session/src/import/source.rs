//! A job reads files, and reads them again after a failure. So what comes once, from a query or from the client, becomes files first.

use std::io::Write;

use ilmenite_backup::Layout;
use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_executor::ResultSink;
use ilmenite_formats::FileFormat;
use ilmenite_parser::{ImportInto, ImportSource, LoadData};
use ilmenite_sort::ObjectStorage;

use crate::context::SessionContext;
use crate::export::{max_file_bytes, write_query};
use crate::scratch::{Scratch, no_room};

/// Each is read by one core.
const FILE_BYTES: u64 = 32 << 20;
const BUFFER_BYTES: usize = 1 << 20;

/// The URI of the files, and the directory that has them if they were made here.
pub(super) async fn fetch(
    ctx: &mut SessionContext,
    import: &ImportInto,
    load: &LoadData,
    sink: &mut dyn ResultSink,
) -> Result<(Option<Scratch>, String)> {
    let scratch = match &import.source {
        ImportSource::Uri => return Ok((None, load.file.clone())),
        ImportSource::Client => receive(ctx, &load.file, &ending_of(&load.file), sink).await?,
        ImportSource::Query(text) => {
            let scratch = Scratch::new(&ctx.engine.spill_dir)?;
            let storage = ObjectStorage::local(scratch.path()).map_err(Error::import_cannot_read)?;
            let layout = Layout {
                // The one that has every value as it is.
                format: FileFormat::Sql,
                compression: None,
                file_bytes: FILE_BYTES.min(max_file_bytes()),
            };
            let spill_dir = Some(ctx.engine.spill_dir.clone());
            write_query(ctx, text, &layout, &storage, false, spill_dir).await?;
            // Without autocommit the query has begun a transaction, which the job would wait for.
            ctx.txn.commit().await?;
            scratch
        }
    };
    let uri = format!("{}*", scratch.uri);
    Ok((Some(scratch), uri))
}

/// A name for the client's file that ends as its own does, which says what it is.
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

/// A directory in which the client's file `name` is called `own`.
pub(crate) async fn receive(
    ctx: &SessionContext,
    name: &str,
    own: &str,
    sink: &mut dyn ResultSink,
) -> Result<Scratch> {
    if !ctx.engine.globals.flag("local_infile") {
        return Err(Error::local_infile_disabled());
    }
    let scratch = Scratch::new(&ctx.engine.spill_dir)?;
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
